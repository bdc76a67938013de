"""Nodes that lost files say why they cannot continue, and the way out that they name works."""

from __future__ import annotations

import shutil

import pytest

from quorumkit.engines.bft.keys import SIGNED
from support.networks import eventually, quorumkit
from support.pasting import run_pasted

pytestmark = [pytest.mark.network, pytest.mark.usefixtures("bft")]

REASON = "blocks cannot continue"
REMEDY = "quorumkit validators resume"


def expect_halt(network):
    result = quorumkit("up", network.path)
    assert result.code != 0
    assert REASON in result.err and REMEDY in result.err, result.err


def resume(network, *arguments):
    return [each["node"] for each in network.on_node("validators resume", "--json", *arguments).json["resumed"]]


def test_one_of_two_validators_with_an_empty_record_halts_the_chain_until_it_is_resumed(new_network):
    network = new_network()
    network.up("-n", "2")
    network.on_node("node stop", "node2")
    (network.node(2) / SIGNED).write_text("")
    expect_halt(network)
    node2 = network.status()["node2"]
    assert node2["state"] == "stalled"
    assert "needs the vote of node2" in node2["error"]
    check = quorumkit("check", network.path, "--timeout", "1")
    assert check.code != 0
    assert REMEDY in check.out + check.err

    record = (network.node(2) / SIGNED).read_bytes()
    assert resume(network, "--dry-run") == ["node2"]
    assert (network.node(2) / SIGNED).read_bytes() == record
    assert resume(network) == ["node2"]
    network.verify()
    assert resume(network) == []


@pytest.mark.slow
def test_two_of_four_validators_without_their_stores_resume_only_if_all_validators_answer(new_network):
    network = new_network()
    network.up("-n", "4")
    for name in ("node3", "node4"):
        network.on_node("node stop", name)
    for number in (3, 4):
        shutil.rmtree((network.node(number) / SIGNED).parent)
    expect_halt(network)
    eventually(lambda: all(REASON in (network.reported()[name]["error"] or "") for name in ("node3", "node4")), "halt")
    network.on_node("node stop", "node1")
    assert "no answer from node1" in network.on_node("validators resume", code=1).err
    expect_halt(network)
    assert resume(network) == ["node3"]
    network.assert_invariants()


@pytest.mark.slow
@pytest.mark.parametrize(("validators", "empty_blocks"), [(1, "true"), (2, "false")])
def test_chain_resumes_after_all_validators_lost_their_records(new_network, validators, empty_blocks):
    network = new_network()
    network.path.mkdir()
    spec = f"name: bank\nnodes: {{validators: {validators}}}\nconsensus: {{empty_blocks: {empty_blocks}}}\n"
    (network.path / "quorumkit.yaml").write_text(spec)
    network.up("--verify")
    network.down()
    for number in range(1, validators + 1):
        (network.node(number) / SIGNED).unlink()
    expect_halt(network)
    assert resume(network)
    network.verify()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("deleted", "store"),
    [
        ("data/geth/chaindata/ancient", "chain"),
        ("data/geth/chaindata/ancient/state", "chain"),
        ("cometbft/data/state.db", "consensus"),
    ],
)
def test_node_with_a_damaged_database_runs_again_after_the_advice_is_followed(new_network, deleted, store):
    network = new_network()
    network.up("-n", "2", "--verify")
    network.down()
    shutil.rmtree(network.node(2) / deleted)
    error = quorumkit("up", network.path).err
    advice = f"quorumkit node repair node2 {store} -d {network.path}"
    assert f"`{advice}`" in error and "created with" not in error, error
    repaired = run_pasted(advice)
    # If node2 had voted at the next height when it stopped, it has lost that vote, and two validators need both.
    if store == "consensus" and "needs a vote that node2 has given and lost" in repaired.err:
        assert repaired.code == 1 and f"`{REMEDY} -d {network.path}`" in repaired.err
        repaired = run_pasted(f"{REMEDY} -d {network.path}")
    assert repaired.code == 0, repaired.err
    network.up("--verify")
