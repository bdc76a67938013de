"""The node program's control socket, with fake nodes."""

from __future__ import annotations

import asyncio
import contextlib
import json
import stat
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from quorumkit.errors import NodeError, RpcError
from quorumkit.ethereum.rpc import IpcRpc, result_of
from quorumkit.node.control import ControlServer, Methods, answer_to
from quorumkit.util.unix_sockets import short_socket_path


class Nodes:
    """A node program without clients."""

    def __init__(self) -> None:
        self.states = {"node1": "running", "node2": "running"}
        self.about = {"is": {"network": "bank"}}
        self.asked: list[str] = []
        self._change = asyncio.Event()

    def status(self) -> list[dict[str, Any]]:
        return [{"name": name, "state": state} for name, state in self.states.items()]

    def start(self, names: list[str]) -> None:
        self._set(names, "running")

    async def stop(self, names: list[str]) -> None:
        self._set(names, "stopped")

    def next_change(self) -> asyncio.Event:
        return self._change

    def _set(self, names: list[str], state: str) -> None:
        for name in names:
            if name not in self.states:
                raise NodeError(f"no node {name} here")
            self.states[name] = state
            self.asked.append(f"{name} {state}")
        self._change.set()
        self._change = asyncio.Event()


async def run(path: Path, client: Callable[[Nodes], Awaitable[Any]]) -> Any:
    nodes = Nodes()
    methods: Methods = {
        "node_status": nodes.status,
        "node_start": nodes.start,
        "node_stop": nodes.stop,
        "supervisor_info": lambda: nodes.about["is"],
    }
    server = ControlServer(path, methods, nodes.next_change)
    await server.listen()
    try:
        async with asyncio.timeout(20):
            return await client(nodes)
    finally:
        await server.close()


def asking(path: Path, *calls: tuple[Any, ...]) -> Callable[[Nodes], Awaitable[Any]]:
    async def client(nodes: Nodes) -> Any:
        async with await IpcRpc.connect(path, where="control") as rpc:
            return [await rpc.call(*call) for call in calls][-1], nodes

    return client


async def test_status_lists_every_node(tmp_path: Path) -> None:
    answer, _ = await run(tmp_path / "s", asking(tmp_path / "s", ("node_status",)))
    assert answer == [{"name": "node1", "state": "running"}, {"name": "node2", "state": "running"}]


async def test_sync_and_async_methods_are_executed(tmp_path: Path) -> None:
    path = tmp_path / "s"
    _, nodes = await run(path, asking(path, ("node_stop", ["node1"]), ("node_start", ["node1"])))
    assert nodes.asked == ["node1 stopped", "node1 running"]


async def test_unknown_node_is_reported(tmp_path: Path) -> None:
    with pytest.raises(RpcError, match="no node node9 here"):
        await run(tmp_path / "s", asking(tmp_path / "s", ("node_stop", ["node9"])))


async def test_refusal_keeps_its_hint_and_names_the_node_once_but_no_method() -> None:
    def refuse() -> None:
        raise NodeError("node1: this node is no validator", hint="see `quorumkit validators`")

    answer = await answer_to({"method": "node_change_rules"}, {"node_change_rules": refuse})
    with pytest.raises(RpcError) as refusal:
        result_of(answer, "node_change_rules", "node1")
    assert refusal.value.message == "node1: this node is no validator"
    assert refusal.value.hint == "see `quorumkit validators`"


@pytest.mark.parametrize("call", [("node_explode",), ("node_stop",), ("node_stop", ["node1"], 2), ("node_stop", 5)])
async def test_wrong_request_is_answered_with_an_error(call: tuple[Any, ...], tmp_path: Path) -> None:
    with pytest.raises(RpcError):
        await run(tmp_path / "s", asking(tmp_path / "s", call))


@pytest.mark.parametrize(
    "line",
    [
        "nonsense",
        "[]",
        "5",
        "null",
        "{}",
        '{"id": 1}',
        '{"method": "node_status"}',
        '{"id": 1, "method": ["x"]}',
        '{"id": 1, "method": null}',
        '{"id": 1, "method": "node_stop", "params": {"names": 1}}',
        "\xff",
    ],
)
async def test_garbage_does_not_affect_other_clients(line: str, tmp_path: Path) -> None:
    path = tmp_path / "s"
    trouble: list[dict[str, Any]] = []

    async def client(nodes: Nodes) -> Any:
        asyncio.get_running_loop().set_exception_handler(lambda loop, context: trouble.append(context))
        reader, writer = await asyncio.open_unix_connection(path)
        writer.write(line.encode("latin-1") + b"\n")
        writer.write_eof()
        await reader.read()
        writer.close()
        async with await IpcRpc.connect(path) as rpc:
            return await rpc.call("node_status")

    assert len(await run(path, client)) == 2
    assert trouble == []


async def test_subscriber_gets_the_current_state_and_each_change(tmp_path: Path) -> None:
    path = tmp_path / "s"

    async def client(nodes: Nodes) -> list[str]:
        seen = []
        async with (
            await IpcRpc.connect(path) as rpc,
            contextlib.aclosing(rpc.subscribe(namespace="status")) as statuses,
        ):
            async for status in statuses:
                seen.append(status[0]["state"])
                if len(seen) == 1:
                    await rpc.call("node_stop", ["node1"])
                elif len(seen) == 2:
                    await rpc.call("node_start", ["node1"])
                else:
                    break
        return seen

    assert await run(path, client) == ["running", "stopped", "running"]


async def test_disconnected_subscriber_is_removed(tmp_path: Path) -> None:
    path = tmp_path / "s"

    async def client(nodes: Nodes) -> Any:
        for _ in range(3):
            async with (
                await IpcRpc.connect(path) as rpc,
                contextlib.aclosing(rpc.subscribe(namespace="status")) as statuses,
            ):
                await anext(statuses)
        await nodes.stop(["node1"])
        async with await IpcRpc.connect(path) as rpc:
            return await rpc.call("node_status")

    assert (await run(path, client))[0]["state"] == "stopped"


async def test_socket_is_private(tmp_path: Path) -> None:
    async def client(nodes: Nodes) -> int:
        return stat.S_IMODE((tmp_path / "s").stat().st_mode)

    assert await run(tmp_path / "s", client) == 0o600
    assert not (tmp_path / "s").exists()


async def test_stale_socket_is_replaced(tmp_path: Path) -> None:
    (tmp_path / "s").write_text("left")
    answer, _ = await run(tmp_path / "s", asking(tmp_path / "s", ("supervisor_info",)))
    assert answer == {"network": "bank"}


async def test_socket_works_in_deep_directories(tmp_path: Path) -> None:
    directory = tmp_path.joinpath(*["some-directory"] * 20)
    directory.mkdir(parents=True)
    path = directory / "control.sock"

    async def client(nodes: Nodes) -> Any:
        with short_socket_path(path) as name:
            reader, writer = await asyncio.open_unix_connection(name)
        writer.write(b'{"id": 1, "method": "supervisor_info"}\n')
        answer = json.loads(await reader.readline())
        writer.close()
        return answer

    assert await run(path, client) == {"jsonrpc": "2.0", "id": 1, "result": {"network": "bank"}}


async def test_method_that_fails_answers_at_once(tmp_path: Path) -> None:
    async def client(nodes: Nodes) -> Any:
        nodes.about.clear()
        async with await IpcRpc.connect(tmp_path / "s", where="control") as rpc:
            with pytest.raises(RpcError, match="the node program failed: KeyError"):
                await rpc.call("supervisor_info")
            return await rpc.call("node_status")

    assert await run(tmp_path / "s", client)
