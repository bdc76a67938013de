"""Every kind of vote, as the owner of all nodes, as members with one node each, and with a node that is stopped.

Votes on validators and rules run in the real contracts.
"""

from __future__ import annotations

import asyncio
import re
from dataclasses import dataclass, replace

import pytest

from quorumkit.cli import questions
from quorumkit.errors import METHOD_NOT_FOUND, NotRunningError, RpcError
from quorumkit.model.node_status import KEYS_OUTDATED
from quorumkit.model.problems import Problem
from quorumkit.operations.membership import identity_approval
from support.fake_parties import FakeParties
from support.operators import World, on_chain
from support.voting_chain import Chain

pytestmark = pytest.mark.costly

ADMIN = "0x" + "ad" * 20
NEW_KEY = "5e" * 64


def with_parties(monkeypatch, capsys, path):
    parties = FakeParties(path / "bank", monkeypatch)
    parties.deploy("node1", "node2")
    parties.platform.directory = type(parties.platform.directory)(path / "mynet")
    monkeypatch.chdir(path)
    Chain(parties.platform, 4)
    parties.platform.clients = {name: lambda name=name: parties.nodes[name] for name in parties.nodes}
    return World(parties.platform, monkeypatch, capsys)


def with_lost_node(monkeypatch, capsys, path):
    """node6, an observer, has new keys, for which three of the five validators must sign."""
    world, signed = on_chain(monkeypatch, capsys, path), []
    network, call = world.platform, world.platform.call
    network.spec = network.spec.model_copy(update={"identities": "exchanged"})
    monkeypatch.setattr(identity_approval, "_RECORD_TIMEOUT", 0)

    async def with_signatures(name, method, *params):
        if method not in ("node_replace", "node_replacements"):
            return await call(name, method, *params)
        if name in world.stopped:
            raise NotRunningError(f"{name} does not run")
        if method == "node_replace" and name not in signed:
            signed.append(name)
        missing = [f"node{number}" for number in range(1, 6) if f"node{number}" not in signed]
        tally = {"name": "node6", "enode_key": NEW_KEY, "signed": [*signed], "missing": missing, "needed": 3}
        if method == "node_replacements":
            return [tally] if 0 < len(signed) < 3 else []
        return tally | {"replaced": len(signed) >= 3, "account": ADMIN, "counts": True}

    async def not_recorded(_):
        return False

    monkeypatch.setattr(identity_approval, "record_nodes", not_recorded)
    network.call = with_signatures
    return world


@dataclass(frozen=True)
class Case:
    command: str
    id: str
    """The start of the decision's id."""
    done: str
    """Words in the output once the change is in effect."""
    create: object = on_chain
    with_stopped: int = 0
    """The exit code for the owner of all nodes while node2 is stopped."""


CASES = [
    Case("validators add node6", "add-node6", "validator"),
    Case("validators remove node5 --force", "remove-node5", "validator"),
    Case("rules set --gas-limit 50000000", "gas-limit-50000000", "50,000,000", with_stopped=1),
    Case("rules set --fork amsterdam --at 2099-01-01T00:00Z", "amsterdam-4070908800", "2099-01-01"),
    Case("permissions enable", "enable-permissions-", "are on", with_stopped=1),
    Case(f"permissions grant {ADMIN} --role admin", "add-admin-adadadadadad", "admin"),
    Case("members expel node6", "expel-node6", "expelled"),
    Case(f"private add-party node3 0x{1:040}", "parties-", "are now node1, node2, node3", with_parties, with_stopped=1),
    Case("node replace node6", "replace-node6-5e5e5e5e5e5e", "replaced", with_lost_node),
]
every_vote = pytest.mark.parametrize("case", CASES, ids=[case.id.strip("-") for case in CASES])


@pytest.fixture
def create(monkeypatch, capsys, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("QUORUMKIT_NODE_DIR", raising=False)
    return lambda how=on_chain, **options: how(monkeypatch, capsys, tmp_path, **options)


@every_vote
def test_owner_of_all_nodes_decides_at_once(case, create):
    world = create(case.create)
    assert case.done in world.run(None, case.command)
    assert world.decisions(None) == {}


@every_vote
def test_members_decide_one_after_the_other(case, create):
    world = create(case.create)
    world.run("node1", case.command, code=3)
    world.run("node1", case.command, code=3)  # a second run adds no vote
    ((name, decision),) = world.decisions("node2").items()
    assert name.startswith(case.id)
    assert (decision["approved"], decision["needed"], decision["waits_for"]) == (["node1"], 3, ["node2"])
    assert world.decisions("node1")[name]["waits_for"] == []
    assert f"waits for you: quorumkit votes approve {name}" in world.run("node2", "votes")
    assert f"a decision waits for you: {decision['subject']}" in world.run("node2", "status")
    assert "decisions" not in world.run("node1", "status --json")

    assert "2 of 3 votes; for: node1, node2; no answer: node3" in world.run("node2", f"votes approve {name}", code=3)
    assert world.run("node3", f"votes approve {name} --json")["passed"]
    assert world.run("node1", "votes") == "no open decisions\n"
    if case.create is not with_lost_node:  # whose fake never takes the new key
        assert "passed already" in world.run("node1", f"votes approve {name}")
        assert "cannot be declined any more" in world.run("node1", f"votes decline {name}", code=2)
    assert "no open decision has the id" in world.run("node4", f"votes approve x{name}", code=2)
    assert "node repair NODE private-state" in world.run("node4", "votes approve void-97f534e7cd64", code=2)


@pytest.mark.parametrize("method", ["node_rules", "node_replacements"])
@pytest.mark.parametrize("code", [METHOD_NOT_FOUND, -32000, None])
def test_only_a_missing_method_means_an_earlier_release(method, code, create):
    world = create()
    world.run("node1", "validators add node6", code=3)
    call, error = world.platform.call, RpcError("the disk is full")
    error.code = code

    async def failing(name, asked, *params):
        if asked == method:
            raise error
        return await call(name, asked, *params)

    world.platform.call, is_broken = failing, code != METHOD_NOT_FOUND
    shown = world.run("node2", "votes", code=int(is_broken))
    assert ("add-node6" in shown, "the disk is full" in shown) == (True, is_broken)
    world.run("node2", "votes approve gas-limit-50000000", code=1 if is_broken else 2)
    assert "2 of 3 votes" in world.run("node2", "votes approve add-node6", code=3)


@every_vote
def test_stopped_node_is_passed_over_or_named(case, create):
    world = create(case.create)
    world.stopped.add("node2")
    output = world.run(None, case.command, code=case.with_stopped)
    assert ("node2" if case.with_stopped else case.done) in output
    assert not re.search(r"\bnode_", output + world.run("node2", case.command, code=1))


@pytest.mark.parametrize("case", CASES[:5:2], ids=["validators", "parameter", "permissions"])
def test_declined_decision_no_longer_waits_and_can_still_be_approved(case, create):
    world = create()
    world.run("node1", case.command, code=3)
    (name,) = world.decisions("node2")
    assert "against: node2" in world.run("node2", f"votes decline {name}")
    assert world.decisions("node2")[name]["waits_for"] == []
    assert world.run("node2", f"votes approve {name} --json", code=3)["approved"] == ["node1", "node2"]
    assert world.run("node1", f"votes decline {name} --json")["approved"] == ["node2"]
    assert "the decision is closed" in world.run("node2", f"votes decline {name}")


def test_majority_against_closes_a_vote_on_rules(create):
    world = create()
    world.run(None, "permissions enable")
    world.run("node1", "permissions disable", code=3)
    for operator in ("node2", "node3"):
        world.run(operator, "votes decline disable-permissions")
    assert world.decisions("node1")["disable-permissions"]["declined"] == ["node2", "node3"]
    world.run("node4", "votes decline disable-permissions")
    assert (world.decisions("node1"), world.run("node1", "permissions --json")["enabled"]) == ({}, True)


def test_one_party_ends_a_change_of_parties(create):
    world = create(with_parties)
    world.run("node1", CASES[-2].command, code=3)
    (name,) = world.decisions("node3")
    assert "the decision is closed" in world.run("node3", f"votes decline {name}")


def test_signature_cannot_be_taken_back(create):
    world = create(with_lost_node)
    world.run("node1", "node replace node6", code=3)
    assert "cannot be taken back" in world.run("node1", f"votes decline {CASES[-1].id}", code=1)
    assert "cannot approve its own" in world.run("node6", "node replace node6", code=2)


def test_vote_with_own_lists_must_be_repeated_with_them(create):
    world = create()
    world.run("node1", f"permissions enable --admin {ADMIN}", code=3)
    (name,) = world.decisions("node2")
    assert "permissions enable --admin" in world.run("node2", f"votes approve {name}", code=2)


def test_only_validator_adds_a_second_one_by_name_once_it_is_in_sync(create):
    world = create(validators=1)
    world.platform.plan = replace(world.platform.plan, aliases={"node2": "insurer"})
    world.chain.behind["node2"] = 500
    assert "insurer is syncing" in world.run("node1", "validators add insurer", code=1)
    world.stopped.add("node2")
    assert "insurer is not known to run" in world.run("node1", "validators add insurer", code=1)
    world.stopped.clear()
    world.chain.behind.clear()
    world.platform.put({"node2": "running"})
    assert "no running node here has a vote" in world.run("node2", "validators add node2", code=1)
    assert "by the votes of node1" in world.run("node1", "validators add insurer")
    assert "insurer  0x" in world.run("node1", "validators")
    listed = world.run("node1", "members list --json")["members"]
    assert [(each["member"], each["own"], each["role"]) for each in listed][1] == ("insurer", False, "validator")
    assert world.run("node1", "members list").splitlines()[2].split()[-1] == listed[1]["enode"], "scripts read it"


def test_final_decision_is_confirmed_on_a_terminal(create, monkeypatch):
    world, asked = create(), []
    world.run("node1", "members expel node6", code=3)
    monkeypatch.setattr(questions, "is_terminal", lambda _: True)
    monkeypatch.setattr(questions.click, "confirm", lambda text, **_: asked.append(text))
    world.run("node2", "votes approve expel-node6", code=3)
    world.run("node3", "members expel node6 --yes")
    assert asked == ["Vote to expel node6? There is no way back once the vote has passed"]


@pytest.mark.parametrize("group", ["votes", "private"])
@pytest.mark.parametrize("option", ["--yes", "--json", "no terminal"])
def test_offer_names_its_witnesses_and_only_a_terminal_asks(create, monkeypatch, group, option):
    world, warning = create(with_parties), "node1, node2 vouch for the offered state"
    [change] = world.run("node1", f"private add-party node3 0x{1:040} --json", code=3)["changes"]
    ((name, decision),) = world.decisions("node3").items()
    assert [text.partition(", which")[0] for text in decision["warnings"]] == [warning]
    assert f"  warning: {warning}" in world.run("node3", "votes")

    def refuse(*_, **__):
        raise questions.click.exceptions.Exit(9)

    monkeypatch.setattr(questions, "is_terminal", lambda _: True)
    monkeypatch.setattr(questions.click, "confirm", refuse)
    command = f"{group} approve {name if group == 'votes' else change['address']}"
    assert "warning" not in world.run("node2", command, code=3)
    assert warning in world.run("node3", command, code=9)
    assert world.decisions("node3")[name]["waits_for"] == ["node3"]
    monkeypatch.setattr(questions, "is_terminal", lambda _: option != "no terminal")
    assert warning in str(world.run("node3", f"{command} {option.removeprefix('no terminal')}"))
    assert world.decisions("node3") == {}


def test_expelled_validator_and_only_admin_loses_everything_by_one_decision(create):
    world = create()
    world.run(None, "permissions enable")
    preview = world.run("node2", "members expel node1 --dry-run")
    assert "node1 stops being a validator" in preview
    assert "as it is the only admin, node2 becomes the admin" in preview
    world.stopped.add("node5")
    for operator, code in (("node2", 3), ("node3", 3), ("node4", 0)):
        world.run(operator, "members expel node1 --force", code=code)
    for _ in range(3):
        asyncio.run(world.chain.let_nodes_act())
    assert "node1" not in [each["node"] for each in world.run("node2", "validators --json")["validators"]]
    roles = {each["node"]: each["roles"] for each in world.run("node2", "permissions --json")["accounts"]}
    assert ("node1" in roles, roles["node2"]) == (False, ["send", "deploy", "admin"])
    assert world.decisions("node2") == {}

    assert world.platform.figures["node5"] == {}
    world.stopped.clear()
    asyncio.run(world.chain.let_nodes_act())
    assert world.platform.figures["node5"] == {"expelled": [1]}


def test_empty_seat_of_one_of_four_goes_when_a_fifth_is_added(create):
    world = create(validators=4)
    world.stopped.add("node3")
    assert "2 other validators run, but blocks would need 3" in world.run("node1", "members expel node4", code=1)
    world.stopped.clear()
    world.platform.put({"node3": "running"})
    assert "seat as a validator stays empty" in world.run(None, "members expel node4")
    assert world.run(None, "members expel node4 --json")["keeps_seat"]
    world.run(None, "validators add node5")
    seats = sorted(each["node"] for each in world.run(None, "validators --json")["validators"])
    assert seats == ["node1", "node2", "node3", "node5"]


def test_last_validator_cannot_be_expelled(create):
    assert "is the last validator" in create(validators=1).run(None, "members expel node1", code=1)


def test_node_with_outdated_keys_is_offered_no_private_decision(create):
    world = create(with_parties)
    world.run("node1", "private add-party node3 --parties node1,node2", code=3)
    assert world.decisions("node2")
    world.platform.problems["node2"] = [Problem(KEYS_OUTDATED, "the other members refuse its keys", "replace them")]
    assert world.decisions("node2") == {}
    assert [each["waits_for"] for each in world.decisions(None).values()] == [["node3"]]
