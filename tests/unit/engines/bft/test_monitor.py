"""The monitor of geth with CometBFT: peers and the node's part in consensus."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import socket
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from typing import Any, cast

import pytest

from quorumkit.engines.base import ClientEvents, ConsensusStatus
from quorumkit.engines.bft import cometbft
from quorumkit.engines.bft.catch_up import CATCHING_UP, has_write_buffer
from quorumkit.engines.bft.cometbft import CometRpc, PeerDialer, Progress
from quorumkit.engines.bft.keys import node_id, validator_address
from quorumkit.engines.bft.peers import names_of, peers_of
from quorumkit.engines.node_files import record_of
from quorumkit.errors import RpcError
from quorumkit.model.node_record import NodeRecord
from support.fake_comet import FakeComet
from support.samples import planned, spec_of
from support.waiting import until

pytestmark = pytest.mark.virtual_time


def record(hosts: dict[int, str] | None = None, *, members: int = 4, **consensus: Any) -> NodeRecord:
    """Returns the record of node 1.

    Its peers are node 2 and up, at those hosts or 127.0.0.1, with their numbers as keys. Its own key is 6, which sorts
    its id between theirs.
    """
    network = planned(spec_of(members))
    plain = record_of(network, network.node(1))
    peers = []
    for number, peer in enumerate(plain.peers, 2):
        enode = replace(peer.enode.with_host((hosts or {}).get(number, "127.0.0.1")), query=f"bft={5000 + number}")
        keys = {"bft": key(number), "validator": key(10 + number)}
        peers.append(peer.model_copy(update={"enode": enode, "further_keys": keys}))
    changed = plain.consensus.model_copy(update=consensus)
    own = replace(plain.node, identity=replace(plain.identity, further_keys={"bft": key(6), "validator": key(11)}))
    return plain.model_copy(update={"node": own, "peers": tuple(peers), "consensus": changed})


def key(number: int) -> str:
    return f"{number:064x}"


def peer(number: int) -> str:
    return node_id(key(number))


def test_members_are_read_out_of_a_record() -> None:
    assert {each: str(place) for each, place in peers_of(record({3: "bank-2.bank"})).items()} == {
        peer(2): "127.0.0.1:5002",
        peer(3): "bank-2.bank:5003",
        peer(4): "127.0.0.1:5004",
    }
    assert names_of(record())[validator_address(key(12))] == "node2"
    assert validator_address(key(12)) == hashlib.sha256(bytes.fromhex(key(12))).hexdigest()[:40].upper()


async def test_cometbft_error_is_raised(tmp_path: Path) -> None:
    async with FakeComet().listening(tmp_path / "rpc.sock"):
        with pytest.raises(RpcError, match="CometBFT: nonsense: Method not found"):
            await CometRpc(tmp_path / "rpc.sock").call("nonsense", text="a b&c=d")
    with pytest.raises(RpcError, match="not reachable"):
        await CometRpc(tmp_path / "rpc.sock").call("status")


class Dialled:
    """Dials through a fake CometBFT and records the results."""

    def __init__(self, socket: Path, comet: FakeComet, own: NodeRecord) -> None:
        self.comet = comet
        self.counts: list[int] = []
        self.messages: list[str] = []
        self.dialing = PeerDialer(
            CometRpc(socket), own, on_peers=self.counts.append, log=lambda _, text: self.messages.append(text)
        )

    @property
    def peers(self) -> list[set[str]]:
        """Returns the peers of each dial request, except the first request after the start."""
        return [set(each["peers"]) for each in self.comet.dialled if "persistent" in each]


@pytest.fixture
def names(monkeypatch: pytest.MonkeyPatch) -> dict[str, str]:
    """Addresses of the names that resolve."""
    known: dict[str, str] = {}

    async def looked_up(self: object, host: str, port: object, **_: object) -> list[Any]:
        if host not in known:
            raise socket.gaierror(socket.EAI_NONAME, "unknown")
        return [(0, 0, 0, "", (known[host], 0))]

    monkeypatch.setattr("asyncio.base_events.BaseEventLoop.getaddrinfo", looked_up)
    return known


@contextlib.asynccontextmanager
async def dialing_peers(tmp_path: Path, own: NodeRecord) -> AsyncIterator[Dialled]:
    comet = FakeComet()
    dialled = Dialled(tmp_path / "rpc.sock", comet, own)
    keeping = asyncio.create_task(dialled.dialing.maintain())  # before CometBFT listens
    async with comet.listening(tmp_path / "rpc.sock"):
        try:
            yield dialled
        finally:
            keeping.cancel()
            await asyncio.gather(keeping, return_exceptions=True)


@pytest.mark.usefixtures("names")
async def test_connected_peers_are_counted_and_not_dialled(tmp_path: Path) -> None:
    async with dialing_peers(tmp_path, record()) as dialled:
        dialled.comet.connected = {peer(2), peer(3), peer(4), "a stranger"}
        await asyncio.sleep(2 * cometbft.REDIAL_DELAY)
        assert set(dialled.counts) == {3}
        assert dialled.comet.dialled == []


async def test_moved_peer_is_dialled_at_its_new_address(tmp_path: Path, names: dict[str, str]) -> None:
    """As a pod does, under the same name."""
    names["bank-2.bank"] = "10.0.0.7"

    async with dialing_peers(tmp_path, record({3: "bank-2.bank"})) as dialled:
        dialled.comet.connected = {peer(2), peer(4)}
        await until(lambda: dialled.peers)
        both = {f"{peer(2)}@127.0.0.1:5002", f"{peer(4)}@127.0.0.1:5004"}
        # Each request lists all peers, because it replaces CometBFT's list for redialling.
        assert dialled.peers == [both | {f"{peer(3)}@10.0.0.7:5003"}]
        assert dialled.comet.dialled[-1]["persistent"] is True
        assert dialled.comet.dialled[-1]["unconditional"] is True
        assert dialled.messages == []
        del names["bank-2.bank"]
        looks = len(dialled.counts)
        await until(lambda: len(dialled.counts) > looks + 2)
        names["bank-2.bank"] = "10.0.0.8"
        await until(lambda: len(dialled.peers) == 2)
        assert dialled.peers[1] == both | {f"{peer(3)}@10.0.0.8:5003"}
        await until(lambda: dialled.messages == ["updated peer addresses in CometBFT: 10.0.0.8:5003"])


async def test_two_starting_nodes_connect_quickly(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, names: dict[str, str]
) -> None:
    """A pod's name resolves only while the pod runs."""
    monkeypatch.setattr(cometbft, "FIRST_DIAL_AFTER", 1000.0)
    monkeypatch.setattr(cometbft, "REDIAL_DELAY", 1000.0)
    early, late = (number for number in (2, 3, 4) if peer(6) < peer(number))

    async with dialing_peers(tmp_path, record({late: "late.bank"})) as dialled:
        await until(lambda: len(dialled.counts) > 20)
        names["late.bank"] = "10.0.0.7"
        await until(lambda: len(dialled.comet.dialled) == 2)
        await until(lambda: len(dialled.counts) > 40)
        assert dialled.comet.dialled == [
            {"peers": [f"{peer(early)}@127.0.0.1:{5000 + early}"] * cometbft.DIAL_REQUESTS},
            {"peers": [f"{peer(late)}@10.0.0.7:{5000 + late}"] * cometbft.DIAL_REQUESTS},
        ]


@pytest.mark.usefixtures("names")
async def test_absent_peer_is_redialled_periodically(tmp_path: Path) -> None:

    async with dialing_peers(tmp_path, record()) as dialled:
        await until(lambda: len(dialled.peers) == 2)
        assert len(dialled.counts) > 8


@pytest.mark.usefixtures("names")
async def test_new_member_is_dialled_at_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cometbft, "FIRST_DIAL_AFTER", 1000.0)
    monkeypatch.setattr(cometbft, "REDIAL_DELAY", 1000.0)
    monkeypatch.setattr(cometbft, "MAX_PAUSE", 1000.0)

    async with dialing_peers(tmp_path, record(members=3)) as dialled:
        dialled.comet.connected = {peer(2), peer(3)}
        await until(lambda: dialled.counts)
        dialled.dialing.update_record(record())
        await until(lambda: dialled.peers)
        assert f"{peer(4)}@127.0.0.1:5004" in dialled.peers[0]
        await until(lambda: dialled.messages == ["updated peer addresses in CometBFT: 127.0.0.1:5004"])


class Reported:
    """Records the monitor's reports."""

    def __init__(self) -> None:
        self.is_stalled = False
        self.figures: dict[str, Any] = {}
        self.standings: list[ConsensusStatus] = []

    def on_consensus_status(self, standing: ConsensusStatus) -> None:
        if self.standings[-1:] != [standing]:
            self.standings.append(standing)

    def publish(self, name: str, value: Any) -> None:
        self.figures[name] = value


@contextlib.asynccontextmanager
async def following_progress(
    tmp_path: Path, comet: FakeComet, own: NodeRecord, **options: Any
) -> AsyncIterator[tuple[Reported, Progress]]:
    reported = Reported()
    following = Progress(CometRpc(tmp_path / "rpc.sock"), own, cast("ClientEvents", reported), **options)
    task = asyncio.create_task(following.follow())
    async with comet.listening(tmp_path / "rpc.sock"):
        try:
            yield reported, following
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)


@pytest.fixture
def comet() -> FakeComet:
    comet = FakeComet()
    comet.addresses = [validator_address(key(10 + number)) for number in (2, 3, 4)] + ["DD"]
    return comet


async def test_node_with_a_write_buffer_is_behind_even_before_its_first_block(tmp_path: Path, comet: FakeComet) -> None:
    """After state sync, CometBFT may say that it has caught up before it has any block."""
    (tmp_path / CATCHING_UP).parent.mkdir()
    (tmp_path / CATCHING_UP).touch()

    async with following_progress(tmp_path, comet, record(), restarts_soon=lambda: has_write_buffer(tmp_path)) as (
        reported,
        _,
    ):
        await until(lambda: reported.standings)
        assert reported.standings[0].fetches


@pytest.mark.parametrize("power", [1, 0])
async def test_consensus_status_comes_from_cometbft(tmp_path: Path, comet: FakeComet, power: int) -> None:
    comet.power = power

    async with following_progress(tmp_path, comet, record()) as (reported, _):
        await until(lambda: reported.standings)
        assert reported.standings == [ConsensusStatus(validates=power == 1, validators=4)]
        assert reported.figures["consensus_proposer"] == "node2"
        assert (reported.figures["consensus_height"], reported.figures["consensus_round"]) == (1, 0)
        assert reported.figures["waits_for"] is None
        assert "validators" not in comet.asked  # only where a height takes long


async def test_syncing_node_is_not_in_sync(tmp_path: Path, comet: FakeComet) -> None:
    comet.catching_up = True

    async with following_progress(tmp_path, comet, record()) as (reported, _):
        await until(lambda: reported.standings)
        comet.catching_up = False
        await until(lambda: len(reported.standings) == 2)
        assert [standing.trouble for standing in reported.standings] == [
            "fetching blocks from other nodes",
            None,
        ]


async def test_node_replaying_old_blocks_is_not_in_sync(tmp_path: Path, comet: FakeComet) -> None:
    comet.where, comet.block_age = "8/0/1", 300.0

    async def trouble_at(reported: Reported, where: str) -> str | None:
        comet.where = where
        height = int(where.partition("/")[0])
        await until(lambda: reported.figures.get("consensus_height") == height)
        return reported.standings[-1].trouble

    async def play(reported: Reported, _: Progress) -> None:
        assert await trouble_at(reported, "8/0/1") is None
        # The first block after a halt has the time of the votes before the halt.
        assert await trouble_at(reported, "9/0/1") is None
        assert await trouble_at(reported, "12/0/1") == "fetching blocks from other nodes"
        assert await trouble_at(reported, "13/0/1") == "fetching blocks from other nodes"
        comet.block_age = 1.0
        await until(lambda: reported.standings[-1].trouble is None)

    async with following_progress(tmp_path, comet, record(period=1)) as (reported, _):
        await play(reported, _)


async def test_new_blocks_with_old_timestamps_count_as_new(tmp_path: Path, comet: FakeComet) -> None:
    """The validators' clocks are slow, or were set back."""
    comet.where, comet.block_age = "8/0/1", 300.0

    async with following_progress(tmp_path, comet, record(period=1)) as (reported, _):
        for height in range(9, 150, 3):  # for longer than `GAIN_TIMEOUT` and three periods
            comet.where = f"{height}/0/1"
            await until(lambda height=height: reported.figures.get("consensus_height") == height)  # type: ignore[misc]
        assert reported.standings[-1].trouble is None


async def test_cause_of_a_slow_height_is_reported(
    tmp_path: Path, comet: FakeComet, monkeypatch: pytest.MonkeyPatch
) -> None:
    comet.where = "8/2/4"
    why = "consensus height 8, round 2: 2 of 4 validators have given their first vote, not node4, validator DD"

    async with following_progress(tmp_path, comet, record(period=1)) as (reported, following):
        await until(lambda: reported.figures.get("waits_for"))
        assert reported.figures["waits_for"] == why
        assert reported.standings[-1].trouble is None  # the node is in sync as far as anybody knows
        reported.is_stalled = True
        await until(lambda: reported.standings[-1].trouble == why)
        # The next block clears the problem before the next poll.
        monkeypatch.setattr(cometbft, "POLL_INTERVAL", 1000.0)
        asked = len(comet.asked)
        await until(lambda: len(comet.asked) > asked)
        reported.is_stalled, comet.where = False, "9/0/1"
        following.head_came()
        await until(lambda: reported.standings[-1].trouble is None and reported.figures["waits_for"] is None)


async def test_store_lost_on_all_nodes_is_reported(tmp_path: Path, comet: FakeComet) -> None:
    comet.where = "1/2/4"

    class Geth:
        async def call(self, method: str) -> str:
            assert method == "eth_blockNumber"
            return "0x12"

    async with following_progress(tmp_path, comet, record(period=1)) as (reported, following):
        following._geth = cast("Any", Geth())
        await until(lambda: "geth still has 18 blocks" in (reported.figures.get("waits_for") or ""))


async def test_idle_on_demand_chain_reports_no_problem(tmp_path: Path, comet: FakeComet) -> None:
    comet.where = "8/0/2"

    async with following_progress(tmp_path, comet, record(period=0, blocks_on_demand=True)) as (reported, _):
        await asyncio.sleep(2 * cometbft.HEIGHT_TIMEOUT)
        assert comet.asked.count("status") > 3
        assert [standing.trouble for standing in reported.standings] == [None]
        comet.where = "8/0/4"
        await until(lambda: reported.standings[-1].trouble)
