"""Account permissions, from the operations through the node's methods to the contract."""

from __future__ import annotations

import pytest

from quorumkit.errors import NodeError, UsageError, WaitTimeoutError
from quorumkit.operations.governance import rules_votes
from quorumkit.operations.governance.permissions import (
    change_role,
    describe_handover,
    disable,
    enable,
    enforces_roles,
    hand_over_roles,
    temporary_roles,
)
from quorumkit.operations.governance.rules_votes import current_rules, rules_at
from quorumkit.util.reporting import silent
from support.fake_platform import FakePlatform
from support.rules_network import RulesNetwork
from support.samples import planned, spec_of

pytestmark = [pytest.mark.usefixtures("in_tmp_path"), pytest.mark.virtual_time]

USERS = [f"0x{number:040x}" for number in range(0xA001, 0xA001 + 52)]
ALICE, BOB = USERS[:2]


@pytest.fixture
def network(monkeypatch):
    return RulesNetwork(monkeypatch, validators=3)


async def test_first_validator_becomes_admin_and_grants_what_the_vote_cannot_hold(network):
    outcome = await enable(network.voters(), [], [*USERS, ALICE], silent)
    assert (outcome.passed, outcome.voted, outcome.state.has_permissions) == (True, ["node1", "node2"], True)
    assert outcome.state.roles == {network.accounts["node1"]: ["admin"]} | {user: ["send", "deploy"] for user in USERS}
    assert (await enable(network.voters(), [], USERS, silent)).voted == []


async def test_too_many_accounts_need_an_admin_among_the_nodes(network):
    with pytest.raises(UsageError, match="a vote can allow 50 accounts, and there are 52"):
        await enable(network.voters(), [ALICE], USERS, silent)
    assert network.sent == []


async def test_votes_of_two_operators_agree_whatever_the_order_of_accounts(network):
    assert not (await enable(network.voters("node1"), [ALICE], [ALICE, BOB], silent)).passed
    assert (await enable(network.voters("node3"), [ALICE], [BOB, ALICE], silent)).passed


async def test_revoking_send_takes_deploy_too(network):
    async def roles_after(role, *, grant):
        outcome = await change_role(network.voters(), [ALICE], role, grant=grant, progress=silent)
        return outcome.state.roles.get(ALICE)

    with pytest.raises(NodeError, match="the network has no account permissions"):
        await roles_after("send", grant=True)
    await enable(network.voters(), [], [ALICE], silent)
    assert await roles_after("deploy", grant=False) == ["send"]
    assert await roles_after("deploy", grant=True) == ["send", "deploy"]
    assert await roles_after("send", grant=False) is None
    sent = len(network.sent)
    assert (await roles_after("send", grant=False), len(network.sent)) == (None, sent)


async def test_admins_change_by_vote_and_the_last_one_stays(network):
    voters, first = network.voters(), network.accounts["node1"]
    await enable(voters, [], [BOB], silent)
    await change_role(voters, [BOB], "send", grant=False, progress=silent)
    with pytest.raises(NodeError, match="the network would have no admin"):
        await change_role(voters, [first], "admin", grant=False, progress=silent)
    assert (await change_role(voters, [ALICE], "admin", grant=True, progress=silent)).voted == ["node1", "node2"]
    assert (await change_role(voters, [first], "admin", grant=False, progress=silent)).state.roles == {ALICE: ["admin"]}
    with pytest.raises(NodeError, match="only an admin can grant roles") as refusal:
        await change_role(voters, [BOB], "send", grant=True, progress=silent)
    assert ALICE in refusal.value.hint
    network.stopped = {"node1"}
    with pytest.raises(NodeError) as refusal:
        await change_role(network.voters(), [BOB], "send", grant=True, progress=silent)
    assert "permissions grant node2 --role admin" in refusal.value.hint


@pytest.mark.parametrize("operators", [[()], [("node1",), ("node2",)]], ids=["network", "members"])
async def test_revoked_roles_stay_revoked_when_permissions_are_enabled_again(network, operators):
    async def by_all(command, *arguments, **options):
        return [await command(network.voters(*names), *arguments, silent, **options) for names in operators][-1]

    await by_all(enable, [], [], developers=[ALICE])
    revoked = [ALICE, network.accounts["node3"]]
    before = (await change_role(network.voters(), revoked, "send", grant=False, progress=silent)).state.roles
    assert not (await by_all(disable)).state.has_permissions
    after = (await by_all(enable, [], [], developers=[ALICE])).state
    assert (after.has_permissions, after.roles) == (True, before)
    assert not after.roles.keys() & revoked


async def test_named_accounts_are_not_ignored_while_permissions_are_on(network):
    await enable(network.voters(), [], [ALICE], silent)
    with pytest.raises(UsageError, match=f"on already, and {BOB} lacks the role deploy"):
        await enable(network.voters(), [], [ALICE, BOB], silent)


async def test_validator_follows_the_only_admin_that_leaves(network):
    voters, (first, second, third) = network.voters(), network.accounts.values()
    assert await describe_handover(voters, "node1", replaced=False) is None
    await enable(voters, [], [], silent)
    assert await describe_handover(voters, "node1", replaced=False) == (
        "node1 loses its roles (send, deploy, admin); as it is the only admin, node2 becomes the admin"
    )
    network.stopped = {"node1"}
    for _ in range(2):  # the second call finds it done
        assert await hand_over_roles(network.voters(), [first], None, silent) is None
        roles = (await current_rules(network.voters())).roles
        assert roles == {second: ["send", "deploy", "admin"], third: ["send", "deploy"]}


async def test_successor_gets_the_roles_once_enough_operators_have_voted(network):
    first, second, _ = network.accounts.values()
    await enable(network.voters(), [], [first], silent)
    assert "gets the roles of its old one" in await describe_handover(network.voters(), "node1", replaced=True)
    network.stopped = {"node1"}
    assert "votes approve add-admin-node2" in await hand_over_roles(network.voters("node2"), [first], second, silent)
    assert "only an admin can grant" in await hand_over_roles(network.voters("node3"), [first], second, silent)
    assert "remove-admin-node1" in await hand_over_roles(network.voters("node2"), [first], second, silent)
    assert await hand_over_roles(network.voters("node3"), [first], second, silent) is None
    assert (await current_rules(network.voters())).roles == {second: ["send", "deploy", "admin"]}


async def test_temporary_roles_end_with_their_block_also_after_an_error(network):
    async with temporary_roles(network.voters(), [ALICE], silent):
        assert network.sent == []
    await enable(network.voters(), [network.accounts["node2"]], [], silent)
    network.stopped = {"node1"}

    async def work():
        async with temporary_roles(network.voters(), [ALICE], silent):
            raise LookupError((await current_rules(network.voters())).roles[ALICE])

    with pytest.raises(LookupError, match="deploy"):
        await work()
    assert ALICE not in (await current_rules(network.voters())).roles
    network.stopped = {*network.accounts}
    assert not await enforces_roles(network.voters())


async def test_clique_has_no_rules():
    clique = FakePlatform(planned(spec_of()))
    assert not await enforces_roles(clique.open())
    with pytest.raises(UsageError, match="consensus kind clique has no rules"):
        await current_rules(clique.open())


async def test_node_that_stays_behind_ends_the_wait(network, monkeypatch):
    monkeypatch.setattr(rules_votes, "_SYNC_TIMEOUT", 0.01)
    with pytest.raises(WaitTimeoutError, match="node2 has not reached block 99"):
        await rules_at(network.voters(), "node2", 99)
