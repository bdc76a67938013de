"""Account permissions, from the operations through the node's methods to the contract."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from quorumkit.errors import NodeError, UsageError, WaitTimeoutError
from quorumkit.operations import rules_votes
from quorumkit.operations.permissions import change_role, enable, enforces_roles, temporary_roles
from quorumkit.operations.rules_votes import Voters
from quorumkit.util.reporting import silent
from support.rules_network import RulesNetwork
from support.samples import planned, spec_of

USERS = [f"0x{number:040x}" for number in range(0xA001, 0xA001 + 52)]
ALICE, BOB = USERS[:2]


@pytest.fixture
def network(monkeypatch):
    return RulesNetwork(monkeypatch, validators=3)


def opened(network):
    return SimpleNamespace(spec=network.plan.spec, plan=network.plan, call=network.call)


async def test_first_validator_becomes_admin_and_grants_what_the_vote_cannot_hold(network):
    outcome = await enable(network.voters(), [], [*USERS, ALICE], silent)
    assert (outcome.passed, outcome.voted, outcome.state.has_permissions) == (True, ["node1", "node2"], True)
    assert outcome.state.roles == {network.accounts["node1"]: ["admin"]} | {user: ["send", "deploy"] for user in USERS}
    assert (await enable(network.voters(), [], USERS, silent)).voted == ()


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
    await enable(voters, [], [], silent)
    with pytest.raises(NodeError, match="the network would have no admin"):
        await change_role(voters, [first], "admin", grant=False, progress=silent)
    assert (await change_role(voters, [ALICE], "admin", grant=True, progress=silent)).voted == ["node1", "node2"]
    assert (await change_role(voters, [first], "admin", grant=False, progress=silent)).state.roles == {ALICE: ["admin"]}
    with pytest.raises(NodeError, match="only an admin can grant roles") as refusal:
        await change_role(voters, [BOB], "send", grant=True, progress=silent)
    assert ALICE in refusal.value.hint


async def test_temporary_roles_end_with_their_block_also_after_an_error(network):
    async with temporary_roles(opened(network), [ALICE], silent):
        assert network.sent == []
    await enable(network.voters(), [network.accounts["node2"]], [], silent)
    network.stopped = {"node1"}

    async def work():
        async with temporary_roles(opened(network), [ALICE], silent):
            raise LookupError((await network.voters().state()).roles[ALICE])

    with pytest.raises(LookupError, match="deploy"):
        await work()
    assert ALICE not in (await network.voters().state()).roles
    network.stopped = {*network.accounts}
    assert not await enforces_roles(opened(network))


async def test_clique_has_no_rules():
    clique = SimpleNamespace(spec=spec_of(), plan=planned(spec_of()))
    assert not await enforces_roles(clique)
    with pytest.raises(UsageError, match="consensus kind clique has no rules"):
        Voters.of_network(clique)


async def test_node_that_stays_behind_ends_the_wait(network, monkeypatch):
    monkeypatch.setattr(rules_votes, "_SYNC_TIMEOUT", 0.01)
    with pytest.raises(WaitTimeoutError, match="node2 has not reached block 99"):
        await network.voters().state_of("node2", block=99)
