"""GoQuorum raft members are promoted, demoted, denied, removed and replaced. Needs a binary in QUORUMKIT_GOQUORUM."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from support.goquorum import GOQUORUM, needs_goquorum
from support.networks import RunningNetwork, brought_up, eventually

pytestmark = [pytest.mark.network, needs_goquorum]


def roles(network: RunningNetwork) -> dict[int, str]:
    """Returns the roles by raft id, according to the first node."""
    members = eventually(lambda: network.ask(1, "raft_cluster"), "there is a leader")
    return {
        member["raftId"]: "voter" if member["role"] in ("minter", "verifier") else member["role"] for member in members
    }


def test_raft_members_are_managed_with_the_usual_commands(tmp_path: Path) -> None:
    arguments = ["--engine", "goquorum", "--consensus", "raft", "--engine-binary", str(GOQUORUM)]
    with brought_up(tmp_path / "bank", "-n", "3", "--observers", "1", *arguments) as network:
        clients = {name: process.pid for name, process in network.clients().items()}
        network.verify()
        network.on_node("validators add node4")
        assert roles(network) == dict.fromkeys(range(1, 5), "voter")
        network.on_node("validators remove node3")
        assert roles(network) == {1: "voter", 2: "voter", 4: "voter", 5: "learner"}
        assert network.status()["node3"]["role"] == "observer"

        refused = network.on_node("members deny node4", code=2)
        assert "vote it out first" in refused.err
        network.on_node("members deny node3")
        assert roles(network) == {1: "voter", 2: "voter", 4: "voter"}
        assert network.status()["node3"]["state"] == "removed"
        network.on_node("members allow node3")
        assert roles(network) == {1: "voter", 2: "voter", 4: "voter", 6: "learner"}
        assert len(network.verify()["reads"]) == 4

        network.on_node("node remove node2", "--force")
        assert roles(network) == {1: "voter", 4: "voter", 6: "learner"}
        # It can be without any peer for a while, now that node2 has left.
        eventually(lambda: network.reported()["node3"]["state"] == "running", "node3 has a peer")
        network.on_node("validators add node3")
        network.on_node("node stop node4")
        shutil.rmtree(network.node(4))
        assert network.on_node("node replace node4", "--json").json["voted_out"] is True
        assert roles(network) == {1: "voter", 6: "voter", 7: "voter"}
        assert network.clients()["node1"].pid == clients["node1"]

        # Each node keeps its raft id at the next start, although an earlier founder has left.
        network.down()
        network.up()
        assert roles(network) == {1: "voter", 6: "voter", 7: "voter"}
        assert network.verify()["private"]["ok"] is True
