"""Failure scenarios on each GoQuorum consensus kind, with four validators and an observer.

Each test leaves the network healthy. Needs a binary in QUORUMKIT_GOQUORUM.
"""

from __future__ import annotations

import contextlib
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorumkit.errors import RpcError
from support.acknowledged_transactions import sending
from support.block_production import assert_halted, wait_for_blocks
from support.goquorum import GOQUORUM, needs_goquorum
from support.networks import RunningNetwork, brought_up, quorumkit
from support.private_contracts import private_to, read

pytestmark = [pytest.mark.network, needs_goquorum]

ALL = (1, 2, 3, 4, 5)


class ScenarioNetwork(RunningNetwork):
    """A network of one consensus kind."""

    kind = "qbft"

    def ask_for_a_block(self) -> None:
        """Sends a transaction, without which raft's leader makes no block."""
        if self.kind != "raft":
            return
        for number in ALL:
            with contextlib.suppress(RpcError):
                account = self.ask(number, "eth_accounts")[0]
                self.ask(number, "eth_sendTransaction", {"from": account, "to": account, "gas": hex(21000)})
                return

    def goes_on(self, *numbers: int, blocks: int = 3) -> None:
        wait_for_blocks(self, *numbers, blocks=blocks, ask=self.ask_for_a_block)


@pytest.fixture(scope="module", params=["qbft", "ibft", "raft", "clique"])
def network(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ScenarioNetwork]:
    arguments = ["--engine", "goquorum", "--consensus", request.param, "--engine-binary", str(GOQUORUM)]
    with brought_up(tmp_path_factory.mktemp("kind") / "bank", "-n", "4", "--observers", "1", *arguments) as running:
        tried = ScenarioNetwork(running.path)
        tried.kind = request.param
        yield tried


def test_blocks_continue_without_one_validator_and_halt_without_two(network: ScenarioNetwork) -> None:
    network.on_node("node stop", "node4")
    network.goes_on(1, 2, 3, 5)
    network.on_node("node stop", "node3")
    assert_halted(network, 1, 2, 5, ask=network.ask_for_a_block)
    network.on_node("node start", "node3", "node4")
    network.goes_on(*ALL)


def test_full_restart_keeps_heights_and_invalid_input_is_refused(network: ScenarioNetwork) -> None:
    before = [network.height(number) for number in ALL]
    network.down()
    spec, key = network.path / "quorumkit.yaml", network.node(2) / "data/geth/nodekey"
    for file, wrong, message in (
        (spec, spec.read_bytes().replace(b"chain_id: 1337", b"chain_id: 1338"), "chain_id: 1338 "),
        (key, (network.node(1) / "data/geth/nodekey").read_bytes(), "does not match the enode"),
    ):
        right = file.read_bytes()
        file.write_bytes(wrong)
        refused = quorumkit("up", network.path)
        file.write_bytes(right)
        assert refused.code == 1
        assert message in refused.err
    network.up()
    assert all(network.height(number) >= least for number, least in zip(ALL, before, strict=True))


def test_returning_node_catches_up_with_all_it_missed(network: ScenarioNetwork) -> None:
    network.on_node("node stop", "node4")
    missed = private_to(network, 1, 2)
    network.goes_on(1, 2, 3, blocks=50)
    network.on_node("node start", "node4")
    network.goes_on(*ALL)
    assert [read(network, number, *missed) for number in (1, 2, 3, 4)] == [42, 42, None, None]
    new = private_to(network, 1, 4)
    assert [read(network, number, *new) for number in (1, 2, 3, 4)] == [42, None, None, 42]
    network.assert_invariants()


def test_restoring_an_old_disk_loses_no_block_or_payload(network: ScenarioNetwork, tmp_path: Path) -> None:
    if network.kind == "raft":
        return  # a backup of a running raft network is refused
    passphrase = {"QUORUMKIT_PASSPHRASE": "correct horse"}
    made = quorumkit("backup", network.path, "--node", "node4", "--to", tmp_path / "yesterday", env=passphrase)
    assert made.code == 0, made.err
    got, sent = private_to(network, 1, 4), private_to(network, 4, 1)
    network.on_node("node stop", "node4")
    shutil.rmtree(network.node(4))
    back = quorumkit("restore", tmp_path / "yesterday", network.path, "--node", "node4", env=passphrase)
    assert back.code == 0, back.err
    network.on_node("node start", "node4")
    network.goes_on(*ALL)
    assert [read(network, number, *each) for each in (got, sent) for number in (1, 2, 4)] == [42, None, 42] * 2
    network.assert_invariants()


def test_observer_cannot_seal(network: ScenarioNetwork) -> None:
    if network.kind == "raft":
        assert network.ask(5, "raft_role") == "learner"
        with pytest.raises(RpcError, match="learner node can't"):
            network.ask(5, "raft_promoteToPeer", 5)
    else:
        network.ask(5, "miner_start")
    network.goes_on(*ALL, blocks=5)
    listed = network.on_node("validators", "--json").json["validators"]
    assert sorted(one["node"] for one in listed) == ["node1", "node2", "node3", "node4"]
    network.on_node("node restart", "node5")
    network.assert_invariants()  # an observer that had sealed would be on its own fork


def test_upgrade_under_load_loses_nothing(network: ScenarioNetwork, tmp_path: Path) -> None:
    build = Path(shutil.copy(str(GOQUORUM), tmp_path / "geth"))
    with build.open("ab") as file:
        file.write(b"\n")
    with sending(network, tmp_path / "sent.txt"):
        assert len(network.run("upgrade", "--engine-binary", build, "--json").json["nodes"]) == 5
    network.assert_invariants("--transactions", tmp_path / "sent.txt")


def test_clock_that_is_an_hour_off_stops_nobody(network: ScenarioNetwork) -> None:
    network.on_node("fault clock", "node1", "--by", "3600")
    network.goes_on(2, 3, 4, 5, blocks=6)
    network.on_node("fault heal")
    network.goes_on(*ALL)
    network.assert_invariants()
