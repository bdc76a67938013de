"""The relay of transactions that blocks left out to the other nodes."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorumkit.engines.bft.bridge import mempool
from quorumkit.engines.bft.bridge.mempool import (
    MARK,
    MAX_PACK_SIZE,
    Relay,
    pack_transactions,
    request_after,
    unpack_transactions,
)
from quorumkit.engines.bft.bridge.service import BridgeSettings, run_bridge
from support.geth_pool import BOB, Pool, beside_pool, notification, signed
from support.waiting import until

ALL = 10_000
BUSY = [f"0x{number:064x}" for number in range(mempool.BUSY_BLOCK)]


@given(st.lists(st.binary(min_size=1, max_size=200_000), max_size=8))
def test_packs_hold_all_transactions_in_order(transactions: list[bytes]) -> None:
    made = list(pack_transactions(transactions))
    assert all(len(pack) <= MAX_PACK_SIZE for pack in made)
    assert [raw for pack in made for raw in unpack_transactions(pack, maximum=ALL) or ()] == transactions


def test_oversized_transaction_is_left_out() -> None:
    [pack] = pack_transactions([b"one", bytes(MAX_PACK_SIZE), b"two"])
    assert unpack_transactions(pack, maximum=ALL) == [b"one", b"two"]


@pytest.mark.parametrize(
    "data",
    [
        b"",
        MARK,
        bytes(8),
        b"txs2" + b"\0\0\0\1a",
        MARK + b"\0\0\0",
        MARK + b"\0\0\0\2a",
        MARK + b"\0\0\0\0",
        MARK + b"\xff\xff\xff\xffa",
        MARK + b"\0\0\0\1ab",
        (MARK + b"\0\0\0\1a").ljust(MAX_PACK_SIZE + 5, b"\0"),
    ],
)
def test_invalid_pack_is_empty(data: bytes) -> None:
    assert unpack_transactions(data, maximum=ALL) is None


class FakeMempool:
    """A fake CometBFT mempool, which can be unreachable."""

    def __init__(self) -> None:
        self.packs: list[bytes] = []

    async def put(self, data: bytes) -> None:
        self.packs.append(data)

    @property
    def given(self) -> list[str]:
        return ["0x" + raw.hex() for pack in self.packs for raw in unpack_transactions(pack, maximum=ALL) or ()]


@pytest.fixture(autouse=True)
def _at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mempool, "_SPREAD", 0.01)
    monkeypatch.setattr(mempool, "_FORWARD_ALL_FOR", 0.0)


@contextlib.asynccontextmanager
async def relaying(directory: Path) -> AsyncIterator[tuple[Pool, Relay, FakeMempool]]:
    pool, others = Pool(directory), FakeMempool()
    relay = Relay(pool.socket, others.put, time.monotonic)
    async with beside_pool(pool, relay.run()):
        yield pool, relay, others


async def test_left_out_transactions_are_relayed_repeatedly(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mempool, "GOSSIP", 0.1)
    monkeypatch.setattr(mempool, "_FIRST_RESEND_DELAY", 0.3)
    included, late, gone, fresh = signed(0), signed(0, BOB), signed(1), signed(1, BOB)

    async with relaying(tmp_path) as (pool, relay, others):
        reported = b"".join(notification(one[0]) for one in (included, late, gone))
        for at in range(0, len(reported), 50):  # in pieces
            relay.on_pool_event(reported[at : at + 50])
        pool.take(late, fresh)
        await asyncio.sleep(0.12)
        relay.on_pool_event(notification(fresh[0]))
        pool.blocks.append([included[0]["hash"]])
        relay.decided(1, released=time.monotonic())
        await until(lambda: others.packs)
        assert others.given == [late[1]]

        pool.blocks += [[], [fresh[0]["hash"]], []]  # it is in a block that was not examined
        await asyncio.sleep(0.35)
        relay.decided(2, released=time.monotonic())
        await until(lambda: len(others.packs) > 1)
        assert others.given == [late[1], late[1]]


async def test_successors_of_a_left_out_transaction_are_relayed_at_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mempool, "GOSSIP", 0.05)
    monkeypatch.setattr(mempool, "_FORWARD_ALL_FOR", 5.0)
    late, fresh = signed(0), signed(0, BOB)

    async with relaying(tmp_path) as (pool, relay, others):
        pool.take(late, fresh)
        relay.on_pool_event(notification(late[0]))
        await asyncio.sleep(0.06)
        assert others.packs == []
        pool.blocks.append([])
        relay.decided(1, released=time.monotonic())
        await until(lambda: others.packs)
        relay.on_pool_event(notification(fresh[0]))
        await until(lambda: len(others.packs) > 1)
        assert others.given == [late[1], fresh[1]]


async def test_rare_miss_of_a_large_block_is_relayed_alone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mempool, "GOSSIP", 0.0)
    monkeypatch.setattr(mempool, "_FORWARD_ALL_FOR", 5.0)
    late, fresh = signed(0), signed(0, BOB)

    async with relaying(tmp_path) as (pool, relay, others):
        pool.take(late, fresh)
        relay.on_pool_event(notification(late[0]))
        pool.blocks.append(BUSY)
        relay.decided(1, released=time.monotonic())
        await until(lambda: others.packs)
        relay.on_pool_event(notification(fresh[0]))
        await asyncio.sleep(0.05)
        assert others.given == [late[1]]


def three_waiting(pool: Pool, relay: Relay) -> list[tuple[dict, str]]:
    several = [signed(nonce) for nonce in range(3)]
    pool.take(*several)
    relay.on_pool_event(b"".join(notification(reported) for reported, _ in several))
    return several


async def test_nothing_is_relayed_while_blocks_are_full(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mempool, "GOSSIP", 0.0)
    monkeypatch.setattr(mempool, "_MAX_LATE", 2)

    async with relaying(tmp_path) as (pool, relay, others):
        several = three_waiting(pool, relay)
        pool.blocks.append(BUSY)
        relay.decided(1, released=time.monotonic())
        await until(lambda: "eth_getBlockByNumber" in pool.asked)
        await asyncio.sleep(0.05)
        assert others.packs == []
        pool.blocks.append([several[0][0]["hash"], *BUSY])
        relay.decided(2, released=time.monotonic())
        await until(lambda: others.packs)
        assert others.given == [raw for _, raw in several[1:]]


async def test_large_backlog_is_relayed_after_a_small_block(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mempool, "GOSSIP", 0.0)
    monkeypatch.setattr(mempool, "_MAX_LATE", 2)
    monkeypatch.setattr(mempool, "_MAX_SENT", 2)

    async with relaying(tmp_path) as (pool, relay, others):
        several = three_waiting(pool, relay)
        pool.blocks.append([])
        relay.decided(1, released=time.monotonic())
        await until(lambda: others.packs)
        assert others.given == [raw for _, raw in several[:2]]


@pytest.mark.parametrize("is_behind", [False, True])
async def test_request_is_answered_after_a_full_block(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_behind: bool
) -> None:
    monkeypatch.setattr(mempool, "GOSSIP", 0.0)
    monkeypatch.setattr(mempool, "_MAX_LATE", 2)

    async with relaying(tmp_path) as (pool, relay, others):
        several = three_waiting(pool, relay)
        pool.blocks.append(BUSY)
        relay.decided(1, released=time.monotonic(), is_full=True)
        await until(lambda: "eth_getBlockByNumber" in pool.asked)
        await asyncio.sleep(0.05)
        assert others.packs == []

        assert relay.take(request_after(2 if is_behind else 1))
        if is_behind:
            relay.decided(2, released=time.monotonic(), is_full=True)

        await until(lambda: others.packs)
        assert others.given == [raw for _, raw in several]


async def test_request_for_another_height_is_refused(tmp_path: Path) -> None:
    async with relaying(tmp_path) as (_, relay, _):
        relay.decided(5, released=time.monotonic())
        assert [relay.take(request_after(height)) for height in (4, 5, 6, 7)] == [False, True, True, False]


async def test_request_waits_for_the_first_transaction(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mempool, "_REQUEST_TIMEOUT", 600.0)

    async with relaying(tmp_path) as (_, relay, others):
        relay.on_pool_event(notification(signed(0)[0]))
        relay.decided(5, released=time.monotonic(), is_full=True)
        request = asyncio.create_task(relay.request())
        await until(lambda: others.packs)
        assert (others.packs, request.done()) == ([request_after(5)], False)

        relay.on_pool_event(notification(signed(1)[0]))
        await until(request.done)


async def test_unanswered_request_ends(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mempool, "_REQUEST_TIMEOUT", 0.01)

    async with relaying(tmp_path) as (_, relay, others), asyncio.timeout(30):
        await relay.request()
        assert others.packs == [request_after(0)]


async def test_transaction_relayed_by_a_peer_is_not_relayed_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mempool, "GOSSIP", 0.0)
    first, second = signed(0), signed(0, BOB)

    async with relaying(tmp_path) as (pool, relay, others):
        pool.take(first, second)
        relay.on_pool_event(notification(first[0]) + notification(second[0]))
        [pack] = pack_transactions([bytes.fromhex(first[1][2:])])
        assert relay.take(pack)
        pool.blocks.append([])
        relay.decided(1, released=time.monotonic())
        await until(lambda: others.packs)
        assert others.given == [second[1]]
        pool.offered.clear()
        assert relay.take(others.packs[0]), "CometBFT asks about its own, too"
        await asyncio.sleep(0.05)
        assert pool.offered == []


async def test_received_transactions_go_to_geth_at_bounded_cost(tmp_path: Path) -> None:
    async with relaying(tmp_path) as (pool, relay, _):
        [pack] = pack_transactions([b"one", b"two"])
        assert relay.take(pack)
        assert not relay.take(b"else")
        await until(lambda: pool.offered)
        assert pool.offered == ["0x" + raw.hex() for raw in (b"two", b"one")]  # the fake pool starts at the end

        [many] = pack_transactions([b"a"] * 1000)
        assert [relay.take(many) for _ in range(3)] == [True, False, False]
        relay.decided(1, released=time.monotonic())
        assert relay.take(many)
        nonsense = MARK + b"\0\0\0\1a" * 5000
        assert not any(relay.take(nonsense) for _ in range(10))
        assert not relay.take(pack), "the limit for this height is reached"


async def test_relay_waits_for_a_restarting_geth(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mempool, "_RETRY_DELAY", 0.02)

    async with relaying(tmp_path) as (pool, relay, _):
        [pack] = pack_transactions([b"one"])
        relay.take(pack)
        await until(lambda: pool.offered)
        await pool.end()
        relay.take(pack)
        await asyncio.sleep(0.1)
        await pool.start()
        relay.take(pack)
        await until(lambda: len(pool.offered) > 1)


async def test_stopped_bridge_unsubscribes_from_the_pool(tmp_path: Path) -> None:
    settings = BridgeSettings(
        directory=tmp_path,
        period=1,
        empty_blocks=True,
        fee_recipient="0x" + "00" * 20,
        pruned=True,
        members=frozenset,
        free_gas=True,
    )

    listeners: list[Callable[[bytes], None]] = []
    bridge = asyncio.create_task(run_bridge(settings, listeners, log=lambda level, text: None, ready=lambda: None))
    await until(lambda: listeners)
    bridge.cancel()
    await asyncio.wait({bridge})
    assert listeners == []
