"""The monitor of geth: peers, heads, account and branches."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any, cast

import pytest

from quorumkit.engines.base import ClientEvents
from quorumkit.engines.clique import forks
from quorumkit.engines.clique.driver import CliqueDriver, CliqueMonitor
from quorumkit.engines.clique.forks import ForkDetector, ForkSearch, Head
from quorumkit.engines.geth_common import heads, peers
from quorumkit.engines.geth_common.heads import follow_heads
from quorumkit.engines.geth_common.peers import PeerUpdater, follow_peers
from quorumkit.engines.node_files import record_of
from quorumkit.errors import EngineError, RpcError
from quorumkit.ethereum.rpc import IpcRpc
from quorumkit.model.node_keys import PASSWORD
from quorumkit.model.node_record import NodeRecord
from quorumkit.util.addresses import Endpoint
from support.samples import planned, spec_of
from support.waiting import until

pytestmark = pytest.mark.virtual_time


def record() -> NodeRecord:
    network = planned(spec_of(3))
    return record_of(network, network.node(1))


class Reported:
    """Records the reports that these tests examine."""

    is_stalled = True

    def __init__(self) -> None:
        self.seen: list[tuple[str, object]] = []
        self.messages: list[str] = []
        self.held = False

    def __getattr__(self, name: str) -> Callable[..., None]:
        return lambda *values: self.seen.append((name, values))

    def log(self, level: str, text: str) -> None:
        self.messages.append(text)

    @contextlib.contextmanager
    def pause_stall_check(self) -> Iterator[None]:
        self.held = True
        yield
        self.held = False


class Client:
    """A client with a list of static peers, some of them connected."""

    dials_in_two_steps = False

    def __init__(self, *, knows_peers: bool = True) -> None:
        self.is_open = True
        self.knows_peers = knows_peers
        self.connected: set[str] = set()
        self.done: list[str] = []
        self.fails = 0

    def seals_before_peers(self, record: NodeRecord) -> bool:
        return not self.knows_peers

    async def connected_keys(self, rpc: object) -> frozenset[str]:
        if self.fails:
            self.fails -= 1
            raise RpcError("slow")
        return frozenset(self.connected)

    async def add_peer(self, rpc: object, enode: str) -> None:
        self.done.append(f"+{enode.rpartition('@')[2].partition('?')[0]}")

    async def drop_peer(self, rpc: object, enode: str) -> None:
        self.done.append(f"-{enode.rpartition('@')[2].partition('?')[0]}")


@contextlib.asynccontextmanager
async def doing(work: Awaitable[None]) -> AsyncGenerator[None]:
    task = asyncio.ensure_future(work)
    try:
        async with asyncio.timeout(60):
            yield
        assert not task.done(), task.exception()
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


def moved(before: NodeRecord, host: str) -> NodeRecord:
    """Returns the record with its first peer at another host."""
    first, *others = before.peers
    place = replace(first.enode.endpoint, host=host)
    peer = first.model_copy(update={"enode": replace(first.enode, endpoint=place)})
    return before.model_copy(update={"peers": (peer, *others)})


def maintain(client: Client, keeping: PeerUpdater, may_have: asyncio.Event) -> Any:
    return doing(keeping.maintain(cast("IpcRpc", client), may_have))


async def test_peers_are_added_after_sealing_starts_however_slow() -> None:
    client, messages, may_have = Client(knows_peers=False), list[str](), asyncio.Event()
    client.fails = 2

    async with maintain(
        client, PeerUpdater(cast("Any", client), record(), lambda _, text: messages.append(text)), may_have
    ):
        await asyncio.sleep(5 * peers.RETRY_DELAY)
        assert client.done == []
        may_have.set()
        await until(lambda: len(client.done) == 2)
        assert client.done == ["+127.0.0.1:20002", "+127.0.0.1:20003"]
        assert messages == []  # these are its first peers


async def test_remaining_peers_are_dialled_later_except_removed_peers() -> None:
    client, may_have, before = Client(), asyncio.Event(), record()
    client.dials_in_two_steps, client.fails = True, 1
    may_have.set()

    keeping, began = PeerUpdater(cast("Any", client), before, lambda *_: None), time.monotonic()
    async with maintain(client, keeping, may_have):
        keeping.update_record(before.model_copy(update={"peers": before.peers[1:]}))
        await until(lambda: len(client.done) == 2)
        assert client.done == ["-127.0.0.1:20002", "+127.0.0.1:20003"]
        assert time.monotonic() - began >= peers.SECOND_DIAL_DELAY


async def test_moved_peer_is_redialled_and_removed_peer_is_dropped() -> None:
    client, messages, may_have = Client(), list[str](), asyncio.Event()
    before = record()
    client.connected = {before.peers[0].enode.key}
    may_have.set()

    assert before.peers[0].enode.endpoint == Endpoint("127.0.0.1", 20002)
    keeping = PeerUpdater(cast("Any", client), before, lambda _, text: messages.append(text))
    async with maintain(client, keeping, may_have):
        keeping.update_record(moved(before, "10.0.0.9"))
        await asyncio.sleep(5 * peers.OLD_ADDRESS_INTERVAL)
        assert client.done == []  # it reconnected by itself
        client.connected = set()
        await until(lambda: client.done)
        assert client.done == ["-127.0.0.1:20002", "+10.0.0.9:20002"]
        assert messages == ["updated peer addresses in the running client: 10.0.0.9:20002"]
        keeping.update_record(before.model_copy(update={"peers": before.peers[1:]}))
        await until(lambda: len(client.done) == 3)
        assert client.done[2] == "-10.0.0.9:20002"


class Subscribed:
    """A connection with queued notifications."""

    def __init__(self, *changes: object) -> None:
        self.changes = changes
        self.counts = iter(["0x0", "0x2"])

    async def call(self, method: str, *params: object) -> object:
        if method == "net_peerCount":
            return next(self.counts, "0x3")
        return {"number": "0x5", "hash": "0x05"}

    async def subscribe(self, *params: object, namespace: str = "eth") -> AsyncGenerator[object]:
        for change in self.changes:
            yield change
            await asyncio.sleep(peers.MIN_PEER_PAUSE)
        raise RpcError("gone")


@pytest.mark.parametrize("torn", [{"number": "0x7"}, {"number": None, "hash": "0x07"}, None])
async def test_heads_are_followed_until_disconnect_or_garbage(torn: object) -> None:
    report = Reported()
    rpc = Subscribed({"number": "0x6", "hash": "0x06"}, torn, {"number": "0x8", "hash": "0x08"})
    await follow_heads(cast("IpcRpc", rpc), cast("ClientEvents", report))
    assert report.seen == [("on_first_head", (5, "0x05")), ("on_head", (6, "0x06"))]


async def test_peers_are_counted_on_events_and_periodically() -> None:
    report = Reported()
    await follow_peers(cast("IpcRpc", Subscribed("added", "dropped")), report.on_peers)
    assert [values for _, values in report.seen][:2] == [(0,), (2,)]


class Opening:
    """A client that unlocks its account on the second attempt with the right password."""

    is_open = True

    def __init__(self) -> None:
        self.tries = 0

    async def open_account(self, rpc: object, account: str, password: str) -> None:
        self.tries += 1
        if password != "right":
            raise EngineError("could not decrypt key")
        if self.tries == 1:
            raise RpcError("slow")


@pytest.mark.parametrize(
    ("password", "outcome"),
    [
        ("right\n", ("on_account_unlocked", ())),
        ("wrong", ("refuse", ("could not decrypt key",))),
    ],
)
async def test_account_is_unlocked_or_the_client_refused(
    password: str, outcome: tuple[str, object], tmp_path: Path
) -> None:
    (tmp_path / PASSWORD).parent.mkdir(parents=True, exist_ok=True)
    (tmp_path / PASSWORD).write_text(password)
    report, client = Reported(), Opening()
    caring = CliqueMonitor(CliqueDriver(), tmp_path, record(), cast("ClientEvents", report))
    caring._client = cast("Any", client)
    await caring._open_account(cast("IpcRpc", client))
    assert report.seen == [outcome]


class Search:
    """A validator with two connected peers, which may be on another branch."""

    is_unfinished = True

    def __init__(self, found: Head | None) -> None:
        self.found = found
        self.waits = True
        self.peers_now = ["a", "b"]
        self.did: list[str] = []

    async def turn(self) -> int:
        return 0

    async def peers(self) -> list[str]:
        return self.peers_now

    async def must_wait_for_others(self) -> bool:
        return self.waits

    async def search(self, peer: str) -> Head | None:
        self.did.append(f"search {peer}")
        return self.found

    async def finish(self) -> None:
        self.did.append("finish")


def watching(search: Search, report: Reported) -> ForkDetector:
    async def noted(what: str) -> None:
        search.did.append(what)

    return ForkDetector(
        cast("ForkSearch", search),
        cast("ClientEvents", report),
        stop_sealing=lambda: noted("stop"),
        seal=lambda: noted("seal"),
    )


@pytest.fixture
def at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(forks, "SEARCH_INTERVAL", 0.0)
    monkeypatch.setattr(forks, "REDIAL_DELAY", 0.0)


@pytest.mark.usefixtures("at_once")
@pytest.mark.parametrize("found", [None, Head(7, "0x07", 9)])
async def test_stalled_chain_checks_each_peers_branch_in_turn(found: Head | None) -> None:
    search, report = Search(found), Reported()
    watch = watching(search, report)

    await watch.finish()
    await watch.look(3, 1)
    await watch.look(3, 1)
    one = ["stop", "search b", "finish", "seal"]
    assert search.did == ["finish", *one, *(step.replace("b", "a") if "search" in step else step for step in one)]
    assert ("block 7, 0x07" in report.messages[1]) is (found is not None)
    assert not report.held


@pytest.mark.usefixtures("at_once")
async def test_validator_that_could_continue_restarts_sealing() -> None:
    search = Search(None)
    search.waits = False
    await watching(search, Reported()).look(3, 1)
    assert search.did == ["seal"]


@pytest.mark.usefixtures("at_once")
@pytest.mark.parametrize("case", ["it goes on", "too few peers", "not its turn"])
async def test_branches_are_not_checked_otherwise(case: str, monkeypatch: pytest.MonkeyPatch) -> None:
    search, report = Search(None), Reported()
    if case == "it goes on":
        report.is_stalled = False
    elif case == "not its turn":
        monkeypatch.setattr(forks, "SEARCH_INTERVAL", 60.0)
        monkeypatch.setattr(Search, "turn", lambda self: asyncio.sleep(0, 2))
    await watching(search, report).look(5, 3 if case == "too few peers" else 1)
    assert search.did == []


@pytest.mark.parametrize(("ahead", "reported"), [(7200, True), (3, False), (-7200, False), (10**18, False)])
async def test_future_block_is_reported_as_the_cause_of_a_stall(ahead: int, reported: bool) -> None:
    class Chain:
        is_open = True

        async def call(self, *_: object) -> dict[str, str]:
            return {"timestamp": hex(int(time.time()) + ahead)}

    report = Reported()
    async with doing(heads.report_future_block(cast("IpcRpc", Chain()), cast("ClientEvents", report))):
        await until(lambda: bool(report.seen))
    [(_, (name, text))] = report.seen
    assert name == "waits_for"
    assert ("no block can follow before" in str(text)) == reported
