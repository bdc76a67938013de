"""Faults on four validators with the default consensus. The tests share one network, and each leaves it healthy."""

from __future__ import annotations

import contextlib
import re
import shutil
import signal
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorumkit.engines.base import Binary
from quorumkit.errors import RpcError
from quorumkit.ethereum.accounts import TRANSFER_GAS, AccountKey, Transaction, sign
from quorumkit.util.files import sha256_of
from support.acknowledged_transactions import sending
from support.block_production import assert_halted, wait_for_blocks
from support.networks import TIMEOUT, RunningNetwork, begin, brought_up, eventually
from support.private_contracts import all_parties_agree, private_to, read

pytestmark = pytest.mark.network


@pytest.fixture(scope="module")
def network(bft: Binary, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningNetwork]:
    with brought_up(tmp_path_factory.mktemp("faults") / "bank", "-n", "4", "--private") as network:
        yield network


def wait_for_error(network: RunningNetwork, name: str, words: str) -> None:
    eventually(lambda: words in (network.reported()[name]["error"] or ""), f"{name} says: {words}")


def test_network_survives_one_paused_validator_and_halts_with_two(network: RunningNetwork) -> None:
    network.on_node("fault pause", "node4")
    wait_for_blocks(network, 1, 2, 3)
    network.on_node("fault pause", "node3")
    assert_halted(network, 1, 2)
    assert set(network.reported()["node3"]["faults"]) == {"pause"}
    network.on_node("fault heal")
    wait_for_blocks(network, 1, 2, 3, 4)
    network.assert_invariants()


def test_majority_partition_continues_and_halves_halt(network: RunningNetwork) -> None:
    network.on_node("fault partition", "node4")
    wait_for_blocks(network, 1, 2, 3)
    assert_halted(network, 4)
    network.on_node("fault heal")
    wait_for_blocks(network, 4)
    network.on_node("fault partition", "node1", "node2")
    assert_halted(network, 1, 2, 3, 4)
    network.on_node("fault heal")
    wait_for_blocks(network, 1, 2, 3, 4)
    network.assert_invariants()


def test_clock_that_is_an_hour_off_changes_nothing(network: RunningNetwork) -> None:
    """Nor does a second clock that is half a minute behind."""
    network.on_node("fault clock", "node1", "--by", "3600")
    network.on_node("fault clock", "node2", "--by", "-30")
    wait_for_blocks(network, 1, 2, 3, 4)
    wait_for_blocks(network, 1, 2, 3, 4)
    block = network.ask(3, "eth_getBlockByNumber", "latest", False)
    assert abs(int(block["timestamp"], 16) - time.time()) < 15
    network.on_node("fault heal")
    network.assert_invariants()


def test_node_with_a_failed_disk_gives_a_hint(network: RunningNetwork) -> None:
    network.on_node("fault disk-full", "node4")
    wait_for_error(network, "node4", "no space left on the disk")
    wait_for_blocks(network, 1, 2, 3)
    network.on_node("fault heal")
    wait_for_blocks(network, 1, 4)

    network.on_node("fault corrupt", "node4", "--yes")
    wait_for_error(network, "node4", "quorumkit node repair node4 chain")
    network.on_node("node repair node4 chain")
    wait_for_blocks(network, 1, 4)
    assert network.reported()["node4"]["faults"] == {}
    network.assert_invariants()


def test_blocks_continue_after_all_disks_were_full(network: RunningNetwork, tmp_path: Path) -> None:
    """After a failed write, each CometBFT used to keep running but never sign again."""
    with sending(network, tmp_path / "sent.txt"):
        network.on_node("fault disk-full", "1", "2", "3", "4", "--process", "cometbft", "--for", "6")
        wait_for_blocks(network, 1, 2, 3, 4)
    network.assert_invariants("--transactions", tmp_path / "sent.txt")


def test_transactions_acknowledged_during_shutdown_are_mined_later(network: RunningNetwork, tmp_path: Path) -> None:
    """The transaction journal used to stop before geth did.

    Transactions that wait for an earlier nonce were not stored if the pool had more than 250.
    """
    key = AccountKey.fresh()

    def send(nonce: int) -> str:
        transfer = Transaction(1337, nonce, TRANSFER_GAS, key.address, 0, b"", gas_price=0)
        return str(network.ask_http(1, "eth_sendRawTransaction", sign(transfer, key).raw))

    def reach(nonce: int) -> None:
        what = f"{nonce} transactions of the account are in blocks"
        eventually(lambda: network.ask(1, "eth_getTransactionCount", key.account, "latest") == hex(nonce), what)

    send(0)
    reach(1)
    with sending(network, tmp_path / "sent.txt"):
        wait_for_blocks(network, 1, 2, 3, 4)
        for nonce in range(2, 300):
            send(nonce)
        network.down()
    network.up()
    send(1)
    reach(300)
    network.assert_invariants("--transactions", tmp_path / "sent.txt")


def test_upgrade_under_load_loses_nothing(network: RunningNetwork, bft: Binary, tmp_path: Path) -> None:
    """The rolling upgrade is killed half-way and repeated.

    Transactions acknowledged meanwhile are mined, and private contracts keep one state.
    """
    build = Path(shutil.copy(bft.path, tmp_path / "geth"))
    with build.open("ab") as file:
        file.write(b"\n")
    shutil.copy(bft.helpers["cometbft"].path, tmp_path / "cometbft")

    def builds() -> list[str]:
        return [(node["build"] or {}).get("digest") for node in network.reported().values()]

    load = ("load", "--kind", "private", "--rate", "5", "--seconds", "120", "--accounts", "8", "--timeout", "120")
    with sending(network, tmp_path / "sent.txt"), begin(*load, network.path) as private:
        assert private.stderr is not None
        assert any("sending private calls" in line for line in private.stderr), "the contracts are created"
        with begin("upgrade", "--engine-binary", build, network.path) as killed:
            eventually(lambda: sha256_of(build) in builds(), "the first node with the other build")
            killed.kill()
        upgraded = network.run("upgrade", "--json").json
        private.send_signal(signal.SIGINT)
        reported, failure = private.communicate(timeout=TIMEOUT)
    assert upgraded["resumed"] is True
    assert set(builds()) == {sha256_of(build)}
    network.assert_invariants("--transactions", tmp_path / "sent.txt")
    assert re.match(r"(\d+) of \1 in final blocks", reported), reported + failure
    assert all_parties_agree(network) > 8


def test_private_load_waits_for_a_party_that_is_away(network: RunningNetwork) -> None:
    """The party is away for longer than a transaction manager retries."""
    load = ("load", "--kind", "private", "--rate", "10", "--seconds", "6", "--accounts", "4", "--timeout", "120")
    before = all_parties_agree(network)
    with begin(*load, network.path) as private:
        assert private.stderr is not None
        assert any("sending private calls" in line for line in private.stderr), "the contracts are created"
        network.on_node("node stop", "node4")
        with pytest.raises(RpcError, match="did not take the payload"):
            private_to(network, 3, 4)
        network.on_node("node start", "node4")
        reported, failure = private.communicate(timeout=TIMEOUT)
    assert reported.startswith("60 of 60 in final blocks"), reported + failure
    assert all_parties_agree(network) == before + 4


def test_party_recovers_missed_and_lost_private_data(network: RunningNetwork) -> None:
    """It recovers private calls made while its client was down, its payloads, and its private state."""
    contract, block = private_to(network, 3, 4)
    network.on_node("fault pause", "node4", "--process", "geth", "--process", "rpc")
    # The other party is node4, whose transaction manager still takes payloads.
    network.run("load", "--kind", "private", "--to", "node3", "--burst", "500", "--accounts", "10", "--json")
    network.on_node("fault heal")
    assert all_parties_agree(network) > 10
    contracts = network.ask(4, "quorumkit_privateStatus")["contracts"]

    def has_all() -> bool:
        with contextlib.suppress(RpcError):  # it is still starting
            status = network.ask(4, "quorumkit_privateStatus")
            if status["reason"]:  # its state is whole before it has fetched the lost payloads, but it refuses reads
                return False
            return (status["contracts"], status["stopped"]) == (contracts, []) and status["block"] >= int(block, 16)
        return False

    for lost in ("tm/payloads.sqlite*", "data/private/*"):
        network.on_node("node stop", "node4")
        for path in [*network.node(4).glob(lost)]:
            path.unlink()
        network.on_node("node start", "node4")
        eventually(has_all, f"the private contracts without {lost}")
        assert read(network, 4, contract, block) == 42
        all_parties_agree(network)
    network.assert_invariants()


def test_nothing_is_lost_in_a_rehearsal(network: RunningNetwork) -> None:
    # Two of four are killed, one has a wrong clock, and one is partitioned.
    answer = network.run("rehearse", "--rounds", "3", "--seed", "367", "--json").json
    assert answer["ok"] is True
    assert [round["round"] for round in answer["rounds"]] == [1, 2, 3]
    assert answer["rounds"][-1]["transactions"] > 0
