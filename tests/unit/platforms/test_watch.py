"""Watching nodes by polling and by notifications."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable
from pathlib import Path
from typing import Any

import pytest

from quorumkit.errors import NotRunningError, RpcError
from quorumkit.ethereum.rpc import IpcRpc
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_status import NodeStatus, State
from quorumkit.platforms import nodes
from quorumkit.platforms.base import PlatformTerms, Route, Unit
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.tasks import poll
from support.samples import planned, spec_of

pytestmark = pytest.mark.virtual_time


def status(name: str, block: int = 0) -> NodeStatus:
    return NodeStatus(name, block=block)


async def test_polling_yields_only_changes_and_propagates_errors() -> None:
    blocks = iter([1, 1, 1, 2, 2, 3])

    async def look() -> list[NodeStatus]:
        if (block := next(blocks)) == 3:
            raise NotRunningError("gone")
        return [status("node1", block)]

    seen: list[int | None] = []

    with pytest.raises(NotRunningError):
        async with asyncio.timeout(10):
            async for statuses in poll(look, every=0, changes_only=True):
                seen.append(statuses[0].block)
    assert seen == [1, 2]


class Program:
    """Runs the three validators of a network, and reports their state."""

    def __init__(self) -> None:
        self.state: State = "running"
        self.runs = True
        """Whether its process exists."""
        self.answers = True
        self.reports = asyncio.Event()

    async def connect(self, path: Path, *, where: str = "") -> Program:
        if not self.answers:
            raise RpcError("no answer in 10 s")
        return self

    async def call(self, method: str, *params: Any, **_: Any) -> Any:
        assert method == "node_status"
        return [NodeStatus(f"node{number}", state=self.state).to_json() for number in (1, 2, 3)]

    async def subscribe(self, *, namespace: str) -> AsyncGenerator[Any]:
        while self.answers:
            yield await self.call("node_status")
            await self.reports.wait()
            self.reports.clear()

    async def __aenter__(self) -> Program:
        return self

    async def __aexit__(self, *_: object) -> None: ...


class Platform:
    """A platform with a local node program."""

    terms = PlatformTerms("node program", "its log", 0.001)

    def __init__(self, program: Program) -> None:
        self.program = program

    def route(self, name: str) -> Route:
        return Route(control_socket=Path("control.sock"))

    async def units(self) -> dict[str, Unit]:
        return dict.fromkeys(("node1", "node2", "node3"), Unit("unknown")) if self.program.runs else {}


async def watched(monkeypatch: pytest.MonkeyPatch, after: Callable[[Program, int], None]) -> list[str]:
    """Returns the states seen until the network stops, and calls `after` for each."""
    seen: list[str] = []

    with pytest.raises(NotRunningError):
        program = Program()
        monkeypatch.setattr(IpcRpc, "connect", program.connect)
        monkeypatch.setattr(nodes, "RECONNECT", 0.001)
        monkeypatch.setattr(nodes, "open_platform", lambda *arguments, **options: Platform(program))
        network = OpenNetwork(NetworkDirectory(Path("mynet")), spec_of(3))
        network.plan = planned(spec_of(3))
        async with asyncio.timeout(10):
            async for statuses in network.watch():
                seen.append("/".join(dict.fromkeys(status.state for status in statuses)))
                after(program, len(seen))
                program.reports.set()
    return seen


async def test_each_change_is_reported_until_the_network_stops(monkeypatch: pytest.MonkeyPatch) -> None:
    def go_on(program: Program, count: int) -> None:
        program.state = "stalled"
        if count == 2:
            program.runs = program.answers = False

    assert await watched(monkeypatch, go_on) == ["running", "stalled"]


async def test_busy_program_is_not_reported_as_exited(monkeypatch: pytest.MonkeyPatch) -> None:
    """On a busy machine, `up` used to report a starting program as exited."""

    def go_on(program: Program, count: int) -> None:
        if count == 1:
            program.answers = False
            asyncio.get_running_loop().call_later(0.05, answer_again, program)
        if count == 2:
            program.runs = program.answers = False

    def answer_again(program: Program) -> None:
        program.state, program.answers = "stalled", True

    assert await watched(monkeypatch, go_on) == ["running", "stalled"]
