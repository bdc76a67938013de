"""The acceptance scenarios of the field on each of GoQuorum's consensus kinds: four validators and an observer go
through them, and each test leaves them in order. Needs a binary in QUORUMKIT_GOQUORUM."""

from __future__ import annotations

import contextlib
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorumkit.errors import RpcError
from support.acknowledged_transactions import sending
from support.block_production import goes_on, stands_still
from support.goquorum import GOQUORUM, needs_goquorum
from support.networks import RunningNetwork, brought_up, quorumkit
from support.private_contracts import private_to, read

pytestmark = [pytest.mark.network, needs_goquorum]

ALL = (1, 2, 3, 4, 5)


class Tried(RunningNetwork):
    """A network of one kind."""

    kind = "qbft"

    def ask_for_a_block(self) -> None:
        """Raft's leader makes one when there is a transaction."""
        if self.kind != "raft":
            return
        for number in ALL:
            with contextlib.suppress(RpcError):
                account = self.ask(number, "eth_accounts")[0]
                self.ask(number, "eth_sendTransaction", {"from": account, "to": account, "gas": hex(21000)})
                return

    def goes_on(self, *numbers: int, blocks: int = 3) -> None:
        goes_on(self, *numbers, blocks=blocks, ask=self.ask_for_a_block)


@pytest.fixture(scope="module", params=["qbft", "ibft", "raft", "clique"])
def network(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Tried]:
    arguments = ["--engine", "goquorum", "--consensus", request.param, "--engine-binary", str(GOQUORUM)]
    with brought_up(tmp_path_factory.mktemp("kind") / "bank", "-n", "4", "--observers", "1", *arguments) as running:
        tried = Tried(running.path)
        tried.kind = request.param
        yield tried


def test_blocks_go_on_without_one_of_four_validators_and_not_without_two(network: Tried) -> None:
    network.on_node("node stop", "node4")
    network.goes_on(1, 2, 3, 5)
    network.on_node("node stop", "node3")
    stands_still(network, 1, 2, 5, ask=network.ask_for_a_block)
    network.on_node("node start", "node3", "node4")
    network.goes_on(*ALL)


def test_all_stopped_and_started_have_no_lower_heights_and_what_is_wrong_is_refused(network: Tried) -> None:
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


def test_a_node_that_was_away_comes_back_to_all_that_it_missed(network: Tried) -> None:
    network.on_node("node stop", "node4")
    missed = private_to(network, 1, 2)
    network.goes_on(1, 2, 3, blocks=50)
    network.on_node("node start", "node4")
    network.goes_on(*ALL)
    assert [read(network, number, *missed) for number in (1, 2, 3, 4)] == [42, 42, None, None]
    new = private_to(network, 1, 4)
    assert [read(network, number, *new) for number in (1, 2, 3, 4)] == [42, None, None, 42]
    network.all_holds()


def test_a_disk_restored_from_yesterday_costs_no_block_and_no_payload(network: Tried, tmp_path: Path) -> None:
    if network.kind == "raft":
        return  # refused: `test_backups::test_raft_is_copied_as_one_or_not_at_all`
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
    network.all_holds()


def test_an_observer_that_is_told_to_seal_makes_no_block(network: Tried) -> None:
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
    network.all_holds()  # one that had sealed would be on a chain of its own


def test_an_upgrade_under_load_loses_nothing(network: Tried, tmp_path: Path) -> None:
    build = Path(shutil.copy(str(GOQUORUM), tmp_path / "geth"))
    with build.open("ab") as file:
        file.write(b"\n")
    with sending(network, tmp_path / "sent.txt"):
        assert len(network.run("upgrade", "--engine-binary", build, "--json").json["nodes"]) == 5
    network.all_holds("--transactions", tmp_path / "sent.txt")


def test_a_clock_that_is_an_hour_off_stops_nobody(network: Tried) -> None:
    network.on_node("fault clock", "node1", "--by", "3600")
    network.goes_on(2, 3, 4, 5, blocks=6)
    network.on_node("fault heal")
    network.goes_on(*ALL)
    network.all_holds()
