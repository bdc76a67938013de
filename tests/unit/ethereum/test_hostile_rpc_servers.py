"""Hostile JSON-RPC servers can cause an RpcError and nothing else."""

from __future__ import annotations

import asyncio
import contextlib
import json
import sys
import tempfile
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web
from hypothesis import given, settings
from hypothesis import strategies as st

from quorumkit.errors import RpcError
from quorumkit.ethereum import rpc as http
from quorumkit.ethereum.rpc import HttpRpc, IpcRpc, expecting, quantity
from quorumkit.util import unix_sockets
from quorumkit.util.reporting import one_line

pytestmark = pytest.mark.virtual_time

values = st.recursive(
    st.none()
    | st.booleans()
    | st.integers()
    | st.floats()
    | st.text()
    | st.sampled_from(["0x", "0x-1", "0x1_0", "\ud800"]),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=5), inner, max_size=3),
    max_leaves=8,
)
messages = st.fixed_dictionaries(
    {},
    optional={
        "jsonrpc": values,
        "id": st.just(1) | st.just(2) | values,
        "result": values,
        "error": values,
        "params": values | st.fixed_dictionaries({"subscription": st.just("0x1") | values, "result": values}),
    },
)
answers = st.lists(st.binary(max_size=50) | messages.map(lambda message: json.dumps(message).encode()), max_size=5)


@contextlib.asynccontextmanager
async def replying_with(*lines: bytes) -> AsyncIterator[IpcRpc]:
    """Connects to a server that answers every request with those bytes and then closes."""

    async def babble(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError, ValueError):
            await reader.readline()
            for line in lines:
                writer.write(line + b"\n")
            await writer.drain()
        writer.close()

    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "s"
        server = await asyncio.start_unix_server(babble, path)
        try:
            async with asyncio.timeout(20), await IpcRpc.connect(path, where="node1") as rpc:
                yield rpc
        finally:
            server.close()


async def all_heads(rpc: Any) -> None:
    async with contextlib.aclosing(rpc.heads()) as heads:
        async for number in heads:
            assert isinstance(number, int)


@settings(max_examples=150, deadline=None)
@given(answers)
async def test_any_socket_response_causes_at_most_an_rpc_error(lines: list[bytes]) -> None:
    async with replying_with(*lines) as rpc:
        with contextlib.suppress(RpcError):
            await rpc.call("eth_x", timeout=5)
    async with replying_with(*lines) as rpc:
        with pytest.raises(RpcError):
            await all_heads(rpc)


@pytest.fixture
def pythons_own_recursion_limit() -> Iterator[None]:
    """Hypothesis raises it for the whole process, to more than the C stack holds."""
    before = sys.getrecursionlimit()
    sys.setrecursionlimit(1000)
    yield
    sys.setrecursionlimit(before)


def notification(result: Any, subscription: str = "0x1") -> bytes:
    return json.dumps({"params": {"subscription": subscription, "result": result}}).encode()


@pytest.mark.parametrize("head", [7, "x", [], {}, {"number": 7}, {"number": "0x"}, {"number": "0x" + "f" * 100}, True])
async def test_malformed_head_is_reported(head: Any) -> None:
    with pytest.raises(RpcError):
        answers = [b'{"id": 1, "result": "0x1"}', b'{"id": 2, "result": "0x5"}', notification(head)]
        async with replying_with(*answers) as rpc:
            await all_heads(rpc)


@pytest.mark.parametrize(
    "flood",
    [
        b"[" * 200_000,  # deeper than Python's stack
        b"x" * (unix_sockets.MAX_RESPONSE_SIZE + 10),
        b"\n".join([notification("x" * 100, "0x2")] * 5000),  # of a subscription that nobody asked for
    ],
    ids=["nested", "endless", "unasked"],
)
async def test_flood_ends_the_connection_and_nothing_else(flood: bytes, pythons_own_recursion_limit: None) -> None:
    with pytest.raises(RpcError, match="connection lost"):
        async with replying_with(flood) as rpc:
            await rpc.call("eth_x")


async def test_unread_notifications_are_bounded() -> None:
    with pytest.raises(RpcError, match="connection lost"):
        flood = b"\n".join([notification("0x1")] * 30_000)
        async with (
            replying_with(b'{"id": 1, "result": "0x1"}', flood) as rpc,
            contextlib.aclosing(rpc.subscribe("x")) as items,
        ):
            await anext(items)
            await rpc.closed()
            assert sum([1 async for _ in items]) <= 10_000


async def test_notifications_of_an_ended_subscription_are_dropped() -> None:
    first = asyncio.Event()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readline()
        writer.write(b'{"id": 1, "result": "0x1"}\n' + notification("0x1") + b"\n")
        await first.wait()
        writer.write(b"\n".join([notification("0x1")] * 1000) + b"\n")
        await reader.readline()
        writer.write(b'{"id": 2, "result": 7}\n')

    with tempfile.TemporaryDirectory() as folder:
        server = await asyncio.start_unix_server(serve, Path(folder) / "s")
        async with asyncio.timeout(20), await IpcRpc.connect(Path(folder) / "s") as rpc:
            async with contextlib.aclosing(rpc.subscribe("x")) as items:
                await anext(items)
            first.set()
            answer = await rpc.call("eth_x")
        server.close()
        assert answer == 7


async def over_http(content: bytes, **headers: str) -> Any:
    async def answer(request: web.BaseRequest) -> web.Response:
        return web.Response(body=content, headers=headers)

    runner = web.ServerRunner(web.Server(answer))
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", 0)
    await site.start()
    try:
        async with HttpRpc(f"http://127.0.0.1:{runner.addresses[0][1]}", where="node1") as rpc:
            with contextlib.suppress(RpcError):
                await rpc.call("eth_x")
            return await all_heads(rpc)
    finally:
        await runner.cleanup()


@settings(max_examples=60, deadline=None)
@given(answers)
async def test_any_http_response_causes_at_most_an_rpc_error(lines: list[bytes]) -> None:
    content = b"\n".join(lines)
    with contextlib.suppress(RpcError, TimeoutError):  # it may report the same block forever
        await asyncio.wait_for(over_http(content), 0.5)


@pytest.mark.parametrize("headers", [{"Content-Type": "application/json; charset=nonsense"}, {"Content-Type": "x"}])
async def test_malformed_headers_are_rpc_errors(headers: dict[str, str]) -> None:
    with pytest.raises(RpcError):
        await over_http(b"\xff", **headers)


async def test_http_answer_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http, "MAX_RESPONSE_SIZE", 1000)
    with pytest.raises(RpcError, match="more than 1000 bytes"):
        await over_http(b"1" * 2000)


@given(values)
def test_invalid_quantity_is_reported(value: Any) -> None:
    try:
        assert quantity(value, "m", "node1") >= 0
    except RpcError as error:
        assert one_line(error.message) == error.message


@pytest.mark.parametrize("wrong", ["x['a']", "{}['a']", "[][0]", "int('x')", "(1).x"])
def test_missing_response_field_is_reported(wrong: str) -> None:
    with pytest.raises(RpcError, match="node1: unexpected answer"), expecting("node1"):
        eval(wrong, {"x": "text"})
