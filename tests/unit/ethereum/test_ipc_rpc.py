"""JSON-RPC over unix sockets, against a server that can misbehave."""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import IpcRpc, result_of
from quorumkit.util.unix_sockets import short_socket_path

pytestmark = pytest.mark.virtual_time

Handler = Callable[[dict[str, Any], asyncio.StreamWriter], Awaitable[None]]


@contextlib.asynccontextmanager
async def server(path: Path, handle: Handler) -> AsyncIterator[None]:
    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError):
            while line := await reader.readline():
                await handle(json.loads(line), writer)
        writer.close()

    with short_socket_path(path) as name:
        listener = await asyncio.start_unix_server(serve, name)
    try:
        yield
    finally:
        listener.close()


def send(writer: asyncio.StreamWriter, value: Any) -> None:
    writer.write(json.dumps(value).encode() + b"\n")


async def echo(request: dict[str, Any], writer: asyncio.StreamWriter) -> None:
    send(writer, {"id": request["id"], "result": request["params"]})


@contextlib.asynccontextmanager
async def connected(path: Path, handle: Handler, timeout: float = 20) -> AsyncIterator[IpcRpc]:
    """Starts the server and yields a connection to it."""
    async with server(path, handle), asyncio.timeout(timeout), await IpcRpc.connect(path, where="node1") as rpc:
        yield rpc


async def test_call_returns_the_result(tmp_path: Path) -> None:
    async with connected(tmp_path / "s", echo) as rpc:
        assert await rpc.call("eth_x", 1, "two", None) == [1, "two", None]


@pytest.mark.parametrize("depth", [1, 10, 40])
async def test_socket_in_a_deep_directory_is_reached(depth: int, tmp_path: Path) -> None:
    directory = tmp_path.joinpath(*["some-directory"] * depth)
    directory.mkdir(parents=True)
    async with connected(directory / "geth.ipc", echo) as rpc:
        assert await rpc.call("eth_x", 7) == [7]


async def test_missing_deep_socket_is_reported(tmp_path: Path) -> None:
    directory = tmp_path.joinpath(*["some-directory"] * 12)
    for _ in range(2):  # without the directory, and with it
        with pytest.raises(RpcError, match="node1: not reachable over its socket"):
            await IpcRpc.connect(directory / "geth.ipc", where="node1")
        directory.mkdir(parents=True, exist_ok=True)


async def test_answers_in_any_order_reach_their_callers(tmp_path: Path) -> None:
    held: list[dict[str, Any]] = []

    async def backwards(request: dict[str, Any], writer: asyncio.StreamWriter) -> None:
        held.append(request)
        if len(held) == 5:
            for one in reversed(held):
                send(writer, {"id": one["id"], "result": one["params"][0]})

    async with connected(tmp_path / "s", backwards) as rpc:
        assert await asyncio.gather(*(rpc.call("eth_x", number) for number in range(5))) == [0, 1, 2, 3, 4]


async def test_error_names_node_and_method(tmp_path: Path) -> None:
    async def refuse(request: dict[str, Any], writer: asyncio.StreamWriter) -> None:
        send(writer, {"id": request["id"], "error": {"code": -32601, "message": "the method does not exist"}})

    with pytest.raises(RpcError, match="node1: personal_x: the method does not exist"):
        async with connected(tmp_path / "s", refuse) as rpc:
            await rpc.call("personal_x")


async def test_silent_client_is_given_up(tmp_path: Path) -> None:
    async def nothing(request: dict[str, Any], writer: asyncio.StreamWriter) -> None:
        pass

    with pytest.raises(RpcError, match=r"node1: eth_x: no answer in 0\.05 s"):
        async with connected(tmp_path / "s", nothing) as rpc:
            await rpc.call("eth_x", timeout=0.05)


async def hang_up(request: dict[str, Any], writer: asyncio.StreamWriter) -> None:
    writer.close()


async def test_lost_connection_ends_every_call(tmp_path: Path) -> None:
    async with connected(tmp_path / "s", hang_up) as rpc:
        errors = await asyncio.gather(*(rpc.call("eth_x") for _ in range(3)), return_exceptions=True)
    assert len(errors) == 3
    assert all(isinstance(error, RpcError) and "connection" in str(error) for error in errors)


async def test_call_after_the_loss_fails_at_once(tmp_path: Path) -> None:
    with pytest.raises(RpcError, match="the connection is closed"):
        async with connected(tmp_path / "s", hang_up) as rpc:
            with pytest.raises(RpcError):
                await rpc.call("eth_x")
            await rpc.closed()
            await rpc.call("eth_x")


@pytest.mark.parametrize(
    "line",
    [
        b"nonsense\n",
        b"\xff\xfe\n",
        b"{\n",
        b'{"id": [1], "result": 1}\n',
        b'{"id": {}, "result": 1}\n',
        b'{"params": {"subscription": []}}\n',
        b'{"params": {"subscription": {}, "result": 1}}\n',
    ],
)
async def test_garbage_closes_the_connection_with_an_error(line: bytes, tmp_path: Path) -> None:
    async def babble(request: dict[str, Any], writer: asyncio.StreamWriter) -> None:
        writer.write(line)

    with pytest.raises(RpcError, match="connection lost"):
        async with connected(tmp_path / "s", babble) as rpc:
            await rpc.call("eth_x")


@pytest.mark.parametrize("extra", [[], 5, None, "x", {}, {"id": 999}, {"id": None}, {"params": 5}, {"params": {}}])
async def test_unexpected_messages_are_ignored(extra: Any, tmp_path: Path) -> None:
    async def chatty(request: dict[str, Any], writer: asyncio.StreamWriter) -> None:
        send(writer, extra)
        await echo(request, writer)

    async with connected(tmp_path / "s", chatty) as rpc:
        assert await rpc.call("eth_x", 1) == [1]


def notification(subscription: str, result: Any) -> dict[str, Any]:
    return {"method": "eth_subscription", "params": {"subscription": subscription, "result": result}}


async def first_items(rpc: IpcRpc, count: int) -> list[Any]:
    items = []
    async with contextlib.aclosing(rpc.subscribe("newHeads")) as notifications:
        async for item in notifications:
            items.append(item)
            if len(items) == count:
                break
    return items


async def test_notifications_that_come_before_the_answer_are_not_lost(tmp_path: Path) -> None:
    async def hasty(request: dict[str, Any], writer: asyncio.StreamWriter) -> None:
        for number in (1, 2):
            send(writer, notification("0xa", number))
        send(writer, {"id": request["id"], "result": "0xa"})
        send(writer, notification("0xa", 3))

    async with connected(tmp_path / "s", hasty) as rpc:
        assert await first_items(rpc, 3) == [1, 2, 3]


async def test_subscriptions_are_kept_separate(tmp_path: Path) -> None:
    async def two(request: dict[str, Any], writer: asyncio.StreamWriter) -> None:
        name = f"0x{request['id']}"
        send(writer, {"id": request["id"], "result": name})
        if request["id"] == 2:
            for number in range(3):
                for which in (1, 2):
                    send(writer, notification(f"0x{which}", (which, number)))

    async with connected(tmp_path / "s", two) as rpc:
        one, other = list(await asyncio.gather(first_items(rpc, 3), first_items(rpc, 3)))
    assert one == [[1, 0], [1, 1], [1, 2]]
    assert other == [[2, 0], [2, 1], [2, 2]]


async def test_subscription_ends_with_an_error_when_the_connection_does(tmp_path: Path) -> None:
    async def one_and_out(request: dict[str, Any], writer: asyncio.StreamWriter) -> None:
        send(writer, {"id": request["id"], "result": "0xa"})
        send(writer, notification("0xa", 1))
        writer.close()

    with pytest.raises(RpcError, match="node1: connection lost"):
        async with connected(tmp_path / "s", one_and_out) as rpc:
            await first_items(rpc, 2)


async def test_refused_subscription_is_reported(tmp_path: Path) -> None:
    async def refuse(request: dict[str, Any], writer: asyncio.StreamWriter) -> None:
        send(writer, {"id": request["id"], "error": {"message": "no such namespace"}})

    with pytest.raises(RpcError, match="eth_subscribe: no such namespace"):
        async with connected(tmp_path / "s", refuse) as rpc:
            await first_items(rpc, 1)


async def test_heads_start_with_the_current_block(tmp_path: Path) -> None:
    async def chain(request: dict[str, Any], writer: asyncio.StreamWriter) -> None:
        if request["method"] == "eth_subscribe":
            send(writer, {"id": request["id"], "result": "0xa"})
        else:
            send(writer, {"id": request["id"], "result": "0x10"})
            send(writer, notification("0xa", {"number": "0x11"}))

    async def client(rpc: IpcRpc) -> list[int]:
        numbers = []
        async with contextlib.aclosing(rpc.heads()) as heads:
            async for number in heads:
                numbers.append(number)
                if len(numbers) == 2:
                    return numbers
        return numbers

    async with connected(tmp_path / "s", chain) as rpc:
        assert await client(rpc) == [16, 17]


async def test_head_before_the_subscription_is_not_missed(tmp_path: Path) -> None:
    """With blocks on demand, no later block would reveal it."""
    height = iter(["0x10", "0x11"])

    async def chain(request: dict[str, Any], writer: asyncio.StreamWriter) -> None:
        answer = "0xa" if request["method"] == "eth_subscribe" else next(height)
        send(writer, {"id": request["id"], "result": answer})

    async with connected(tmp_path / "s", chain) as rpc, contextlib.aclosing(rpc.heads()) as heads:
        assert [await anext(heads), await anext(heads)] == [16, 17]


async def test_large_responses_are_accepted(tmp_path: Path) -> None:
    async def large(request: dict[str, Any], writer: asyncio.StreamWriter) -> None:
        send(writer, {"id": request["id"], "result": "x" * 5_000_000})

    async with connected(tmp_path / "s", large) as rpc:
        assert len(await rpc.call("debug_x")) == 5_000_000


@pytest.mark.parametrize("answer", [[], 5, None, "x"])
def test_invalid_response_is_reported(answer: Any) -> None:
    with pytest.raises(RpcError, match="not a JSON-RPC answer"):
        result_of(answer, "eth_x", "node1")


@pytest.mark.parametrize("error", ["words", {"code": 1}, ["x"], 5])
def test_errors_in_any_form_are_raised(error: Any) -> None:
    with pytest.raises(RpcError, match="node1: eth_x: "):
        result_of({"error": error, "result": None}, "eth_x", "node1")
