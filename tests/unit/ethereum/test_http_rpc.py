"""JSON-RPC over HTTP, against a server that can misbehave."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer, unused_port

from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import HttpRpc

pytestmark = pytest.mark.virtual_time

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


@contextlib.asynccontextmanager
async def connected(handle: Handler) -> AsyncIterator[HttpRpc]:
    app = web.Application()
    app.router.add_post("/", handle)
    async with TestServer(app) as server, HttpRpc(str(server.make_url("/")), where="node1") as rpc:
        yield rpc


async def echo(request: web.Request) -> web.Response:
    asked = await request.json()
    return web.json_response({"id": asked["id"], "result": [asked["method"], asked["params"]]})


async def test_call_returns_the_result() -> None:
    async with connected(echo) as rpc:
        assert await rpc.call("eth_x", 1, "two") == ["eth_x", [1, "two"]]


@pytest.mark.parametrize(
    "answer", [web.Response, lambda: web.Response(text="<html>"), lambda: web.Response(body=b"\xff")]
)
async def test_garbage_is_reported(answer: Callable[[], web.Response]) -> None:
    async def nonsense(request: web.Request) -> web.Response:
        return answer()

    with pytest.raises(RpcError, match="node1: eth_x: "):
        async with connected(nonsense) as rpc:
            await rpc.call("eth_x")


async def test_error_is_reported() -> None:
    async def refuse(request: web.Request) -> web.Response:
        return web.json_response({"id": 1, "error": {"code": -32601, "message": "not available"}})

    with pytest.raises(RpcError, match="node1: admin_x: not available"):
        async with connected(refuse) as rpc:
            await rpc.call("admin_x")


async def test_silent_client_is_given_up() -> None:
    async def slow(request: web.Request) -> web.Response:
        await asyncio.sleep(30)
        return web.Response()

    with pytest.raises(RpcError, match=r"no answer in 0\.05 s"):
        async with connected(slow) as rpc:
            await rpc.call("eth_x", timeout=0.05)


async def test_unreachable_server_is_reported() -> None:
    with pytest.raises(RpcError, match="node1: eth_x: "):
        async with HttpRpc(f"http://127.0.0.1:{unused_port()}", where="node1") as rpc:
            await rpc.call("eth_x")


async def test_heads_yield_each_block_once() -> None:
    numbers = iter(["0x1", "0x1", "0x2", "0x4"])

    async def chain(request: web.Request) -> web.Response:
        return web.json_response({"result": next(numbers)})

    async with connected(chain) as rpc:
        seen = []
        async for number in rpc.heads():
            seen.append(number)
            if len(seen) == 3:
                break
        assert seen == [1, 2, 4]
