"""Backup of a running network, and restore. A restored validator never votes twice."""

from __future__ import annotations

import asyncio
import json
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from quorumkit.engines.base import Binary
from quorumkit.engines.bft.cometbft import CometRpc
from quorumkit.engines.bft.keys import LAST_HEIGHT, SIGNED, VALIDATOR, validator_address
from quorumkit.engines.bft.paths import RPC_SOCKET
from quorumkit.model.node_record import read_record
from support.networks import RunningNetwork, brought_up, destroy, eventually, quorumkit

pytestmark = pytest.mark.network

ENVIRONMENT = {"QUORUMKIT_PASSPHRASE": "correct horse"}


@pytest.fixture(scope="module")
def bank(bft: Binary, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningNetwork]:
    with brought_up(tmp_path_factory.mktemp("backup") / "bank", "-n", "4") as network:
        yield network


@pytest.fixture(scope="module")
def backup(bank: RunningNetwork) -> tuple[Path, str, int]:
    """The backup file, a contract created before it, and the contract's block number."""
    verified = bank.verify()
    file = bank.path.parent / "bank.backup"
    before = bank.clients()
    made = quorumkit("backup", bank.path, "--to", file, "--online", "--json", env=ENVIRONMENT)
    assert made.code == 0, made.err
    assert (made.json["stopped"], made.json["stood_still"], made.json["warning"]) == ([], False, None)
    assert bank.clients() == before, "no client was restarted"
    # The backup can take less than two blocks, and the tests need one that is older than the chain.
    height = bank.height()
    eventually(lambda: bank.height() > height + 1, "blocks continue")
    return file, verified["contract"], verified["block"]


def signed(network: RunningNetwork) -> int:
    """Returns the last height that node 3 signed, from its signing state."""
    return int(json.loads((network.node(3) / SIGNED).read_text())["height"])


def comet(network: RunningNetwork, number: int, method: str, **parameters: Any) -> Any:
    return asyncio.run(CometRpc(network.node(number) / RPC_SOCKET).call(method, **parameters))


def latest(network: RunningNetwork) -> int:
    """Returns the last decided height according to node 1."""
    return int(comet(network, 1, "status")["sync_info"]["latest_block_height"])


def signs(network: RunningNetwork, address: str) -> bool:
    """Returns whether that validator signed the newest block."""
    commit = comet(network, 1, "commit")["signed_header"]["commit"]
    return any(each["validator_address"] == address for each in commit["signatures"])


def test_restored_validator_never_votes_twice(bank: RunningNetwork, backup: tuple[Path, str, int]) -> None:
    """Two of four are stopped, so consensus halts at a height where node 3 has voted.

    Then node 3 loses its disk. With the signing state from the backup it would vote there again, and its peers would
    log a conflicting vote.
    """
    address = validator_address(read_record(bank.node(3)).identity.further_keys[VALIDATOR])
    bank.on_node("node stop", "node2", "node4")
    eventually(lambda: signed(bank) == latest(bank) + 1, "it has voted")
    bank.on_node("node stop", "node3")
    last = signed(bank)
    shutil.rmtree(bank.node(3))

    back = quorumkit("restore", backup[0], bank.path, "--node", "3", env=ENVIRONMENT)
    assert back.code == 0, back.err
    assert signed(bank) == LAST_HEIGHT
    # Node 1 alone does not know enough: node 3 waits until another runs.
    bank.on_node("node start", "node3", "node2")
    log = bank.path / ".state/logs/node3.log"
    eventually(lambda: "failed signing vote" in log.read_text(), "it is asked to vote, and refuses")
    assert last <= signed(bank) < LAST_HEIGHT

    bank.up()  # with the fourth the others decide this height
    eventually(lambda: signs(bank, address), "it votes again")
    assert not [path for path in log.parent.glob("*.log") if "conflicting vote" in path.read_text()]


def test_whole_network_is_restored_elsewhere_and_continues(bank: RunningNetwork, backup: tuple[Path, str, int]) -> None:
    file, contract, block = backup
    copy = RunningNetwork(bank.path.parent / "copy")
    restored = quorumkit("restore", file, copy.path, env=ENVIRONMENT)
    assert restored.code == 0, restored.err
    assert {path.name for path in copy.path.iterdir()} | {".state"} == {path.name for path in bank.path.iterdir()}
    assert f"{bank.path} has the same network" in restored.err
    assert "which is running" in quorumkit("up", copy.path).err
    hash_then = bank.block_hash(1, block)
    bank.down()
    try:
        assert {node["state"] for node in copy.up()} == {"running"}
        assert {copy.block_hash(number, block) for number in (1, 2, 3, 4)} == {hash_then}
        assert len(copy.ask(2, "eth_getCode", contract, "latest")) > 2
        height = copy.height()
        eventually(lambda: copy.height(4) > height + 1, "it makes blocks")
    finally:
        destroy(copy.path)
