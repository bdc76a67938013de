"""Members pass on what lost keys had, by doing only what `quorumkit votes` offers. Runs in the real contracts."""

from __future__ import annotations

import asyncio

import pytest

from quorumkit.model.node_directory import NodeDirectory
from quorumkit.operations.membership.expulsion import check_expulsion
from support.consortium import Consortium

OUTSIDER = "0x" + "ad" * 20


@pytest.fixture
def world(monkeypatch, capsys, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("QUORUMKIT_NODE_DIR", raising=False)
    return Consortium(monkeypatch, capsys, tmp_path, validators=4)


def test_votes_leads_through_the_seat_and_the_roles_of_the_only_admin(world):
    world.run(None, "permissions enable")
    old = world.replace_keys("node1")
    world.stopped.add("node1")
    assert "node1 is not known to run" in world.run("node2", "votes approve hand-over-node1", code=1)
    world.stopped.clear()
    world.platform.put({"node1": "running"})
    assert "pass the seat and roles of node1's old keys on to its new ones" in world.run("node2", "votes")
    assert world.decisions("node5") == {}, "an observer has no part in it"
    assert "no answer: node3, node4\n" in world.run("node2", "votes approve hand-over-node1", code=3)
    subjects = world.settle()
    assert {"remove the validator node1's old account", "remove the admin node1's old account"} <= {*subjects}
    new, state = world.chain.accounts["node1"], world.rules()
    assert (old in state.validators, new in state.validators) == (False, True)
    assert (state.roles.get(old), state.roles[new]) == (None, ["send", "deploy", "admin"])
    assert "passed already" in world.run("node4", f"votes approve remove-{old[2:14]}")


def test_declined_step_no_longer_waits(world):
    world.replace_keys("node4")
    world.run("node1", "votes decline hand-over-node4")
    assert world.decisions("node1")["hand-over-node4"]["waits_for"] == []


@pytest.mark.parametrize(("name", "code"), [("node4", 3), ("node5", 0)], ids=["validator", "observer"])
def test_last_signature_ends_node_replace_only_if_nothing_is_left(world, name, code):
    world.replace_keys(name)
    world.stopped.add(name)
    assert ("the old keys still have" in world.run("node1", f"node replace {name}", code=code)) == bool(code)


def test_node_replace_is_not_finished_while_the_old_account_has_roles(world):
    world.run(None, "permissions enable")
    old = world.replace_keys("node5")
    new = world.chain.accounts["node5"]
    assert f"ask node1 to run `permissions grant {new} --role deploy`" in world.run(
        "node2", "node replace node5", code=3
    )
    world.run("node1", "node replace node5")
    assert (old in world.rules().roles, "warning" in world.run("node2", "node replace node5")) == (False, False)


def test_expulsion_is_not_finished_while_only_an_outside_admin_can_take_the_roles(world):
    world.run(None, f"permissions enable --admin {OUTSIDER}")
    assert f"ask {OUTSIDER} to call revoke" in world.run(None, "members expel node5", code=3)


@pytest.mark.parametrize("admission", ["secret", "invitation"])
async def test_expulsion_in_a_pod_warns_of_the_join_secret_only_if_that_admits(world, admission, tmp_path):
    nodes, call, notes = world.nodes_of("node1"), world.platform.call, []

    async def with_admission(name, method, *params):
        return admission if method == "node_admission" else await call(name, method, *params)

    nodes.directory, nodes.call = NodeDirectory(tmp_path / "node1"), with_admission
    await check_expulsion(nodes, "node5", force=False, notify=notes.append)
    assert any("join secret" in note for note in notes) == (admission == "secret")


def test_declined_decision_waits_again_only_if_it_is_proposed_again(world):
    world.run("node1", "validators add node5", code=3)
    world.run("node2", "votes decline add-node5")
    asyncio.run(world.let_nodes_read_votes())
    assert world.decisions("node2")["add-node5"]["waits_for"] == []
    world.run("node1", "votes decline add-node5")
    asyncio.run(world.let_nodes_read_votes())
    world.run("node1", "validators add node5", code=3)
    assert world.decisions("node2")["add-node5"]["waits_for"] == ["node2"]
