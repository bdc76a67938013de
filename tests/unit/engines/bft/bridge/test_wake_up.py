"""Blocks on demand: wake-ups for CometBFT."""

from __future__ import annotations

import asyncio
import contextlib
from pathlib import Path

import pytest
from aiohttp import web

from quorumkit.engines.bft.bridge.mempool import Mempool, WakeUp, is_wake_up, wake_up
from quorumkit.errors import RpcError

pytestmark = pytest.mark.virtual_time


def test_wake_up_is_valid_for_two_heights() -> None:
    sent = wake_up(10)
    assert [is_wake_up(sent, height=height) for height in (8, 9, 10, 11, 12, 13)] == [False, True, True, True] + [
        False
    ] * 2


@pytest.mark.parametrize("data", [b"", b"\x00" * 8, b"\xff" * 8, wake_up(10)[1:], wake_up(10) + b"\x00"])
def test_other_transactions_are_not_wake_ups(data: bytes) -> None:
    assert not is_wake_up(data, height=10)


async def test_one_wake_up_is_sent_per_height_with_pending_transactions() -> None:
    pool, sent, arrived, waiting = [0], list[bytes](), asyncio.Event(), asyncio.Event()
    was_sent = asyncio.Event()

    async def put(data: bytes) -> None:
        sent.append(data)
        was_sent.set()

    async def pending() -> int:
        return pool[0]

    async def transaction() -> None:
        waiting.set()
        await arrived.wait()

    waker = WakeUp(pending=pending, put=put, transaction=transaction)
    task = asyncio.create_task(waker.run())
    async with asyncio.timeout(10):
        await waiting.wait()
        assert not sent
        pool[0] = 5
        arrived.set()
        await was_sent.wait()
        assert sent == [wake_up(0)]
        was_sent.clear()
        waker.decided(1)
        await was_sent.wait()
        assert sent[1:] == [wake_up(1)]
        waiting.clear()
        arrived.clear()
        pool[0] = 0
        waker.decided(2)
        await waiting.wait()
        assert len(sent) == 2
    task.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await task


async def test_wake_ups_resume_after_cometbft_returns() -> None:
    tries, was_sent = [0], asyncio.Event()

    async def put(_: bytes) -> None:
        tries[0] += 1
        if tries[0] == 1:
            raise RpcError("CometBFT: not there")
        was_sent.set()

    async def pending() -> int:
        return 1

    async def transaction() -> None:
        raise AssertionError

    task = asyncio.create_task(WakeUp(pending=pending, put=put, transaction=transaction).run())
    async with asyncio.timeout(10):
        await was_sent.wait()
    task.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await task


async def test_wake_up_is_sent_over_the_socket(tmp_path: Path) -> None:
    path = tmp_path / "rpc.sock"
    got = []

    async def answer(request: web.Request) -> web.Response:
        got.append(await request.json())
        return web.json_response({"error": {"message": "tx already exists in cache"}})

    app = web.Application()
    app.router.add_post("/", answer)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.UnixSite(runner, str(path)).start()
    await Mempool(path).put(b"\x00\x01")
    await runner.cleanup()
    with pytest.raises(RpcError, match="CometBFT"):
        await Mempool(path).put(b"\x00\x01")
    assert got == [{"jsonrpc": "2.0", "id": 1, "method": "broadcast_tx_async", "params": {"tx": "AAE="}}]
