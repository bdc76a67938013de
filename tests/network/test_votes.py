"""Voting validators in and out with real clients. The GoQuorum cases need a binary in QUORUMKIT_GOQUORUM."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from quorumkit.engines.base import Binary
from support.clique import CLIQUE
from support.goquorum import GOQUORUM, needs_goquorum
from support.networks import RunningNetwork, brought_up, eventually, quorumkit

pytestmark = pytest.mark.network


def arguments(consensus: str) -> list[str]:
    if consensus == "geth":
        return ["--engine", "geth", *CLIQUE]
    return ["--engine", "goquorum", "--consensus", consensus, "--engine-binary", str(GOQUORUM)]


def author(network: RunningNetwork, consensus: str, block: int) -> str:
    """Returns a block's proposer."""
    if consensus in ("qbft", "ibft"):
        return str(network.ask(1, "istanbul_getSignersFromBlock", hex(block))["Author"]).lower()
    return str(network.ask(1, "clique_getSnapshot", hex(block))["recents"][str(block)]).lower()


def makes_a_block(network: RunningNetwork, consensus: str, address: str, after: int) -> bool:
    return any(author(network, consensus, block) == address for block in range(after + 1, network.height() + 1))


def role(network: RunningNetwork, name: str) -> Any:
    return network.status()[name]["role"]


@pytest.mark.parametrize(
    "consensus",
    ["geth", *(pytest.param(kind, marks=needs_goquorum) for kind in ("clique", "qbft", "ibft"))],
)
def test_voted_in_observer_makes_blocks_until_voted_out(tmp_path: Path, geth: Binary, consensus: str) -> None:
    namespace = "istanbul" if consensus in ("qbft", "ibft") else "clique"
    with brought_up(tmp_path / "bank", "-n", "3", "--observers", "1", *arguments(consensus)) as network:
        address = network.status()["node4"]["validator_address"].lower()
        assert role(network, "node4") == "observer"
        (change,) = network.on_node("validators add node4", "--json").json["changes"]
        assert (change["validates"], change["changed"]) == (True, True)
        assert len(change["voters"]) >= 2  # the third validator too, if two votes were not mined in time
        eventually(lambda: role(network, "node4") == "validator", "the chain has made it a validator")
        began = network.height()
        eventually(lambda: makes_a_block(network, consensus, address, began), "it makes a block")

        network.on_node("node restart", "node4")
        eventually(lambda: network.status()["node4"]["state"] == "running", "it is back")
        began = network.height()
        eventually(lambda: makes_a_block(network, consensus, address, began), "it makes a block after a restart")
        assert role(network, "node4") == "validator"

        # Of four istanbul validators one may fail, of three none.
        removal = network.on_node("validators remove node4", "--force", "--json").json["changes"][0]
        assert removal["validates"] is False
        proposals = "candidates" if namespace == "istanbul" else "proposals"
        assert [network.ask(voter, f"{namespace}_{proposals}") for voter in (1, 2, 3, 4)] == [{}] * 4
        eventually(lambda: role(network, "node4") == "observer", "the chain has made it an observer")
        eventually(lambda: network.ask(4, "eth_mining") is False, "it stops sealing")
        before = network.height(4)
        eventually(lambda: network.height(4) > before + 2, "it goes on following")


def orders_differ(path: Path) -> bool:
    """Returns whether sorting the validators by bytes and by checksummed text gives different orders."""
    nodes = quorumkit("init", path, "-n", "3", *arguments("qbft")[:4], "--json").json["nodes"]
    addresses = [node["validator_address"] for node in nodes]
    return sorted(addresses) != sorted(addresses, key=str.lower)


@needs_goquorum
def test_restarted_qbft_validator_can_propose(tmp_path: Path) -> None:
    """It then reads the validators from its disk, and GoQuorum sorts those differently."""
    path = next(each for each in (tmp_path / f"bank{number}" for number in range(50)) if orders_differ(each))
    with brought_up(path, "--engine-binary", str(GOQUORUM)) as network:
        address = network.status()["node3"]["validator_address"].lower()
        network.on_node("node restart", "node3")
        eventually(lambda: network.status()["node3"]["state"] == "running", "it is back")
        began = network.height()
        eventually(lambda: network.height() >= began + 9, "three rounds of turns")
        turns = [author(network, "qbft", block) for block in range(began + 1, began + 10)]
        assert turns.count(address) >= 2, turns
