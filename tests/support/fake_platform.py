"""A fake network without real nodes, for tests of operations."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path
from typing import Any

import pytest

from quorumkit.errors import METHOD_NOT_FOUND, NotRunningError, QuorumkitError, RpcError
from quorumkit.ethereum.rpc import Rpc
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.members import Member
from quorumkit.model.network import Network, Node, NodeEndpoints
from quorumkit.model.node_record import ClientBuild
from quorumkit.model.node_status import DiskUsage, NodeStatus, State, stopped_status
from quorumkit.model.spec import NetworkSpec
from quorumkit.platforms.base import Command, PlatformTerms, Tunnel, Unit
from quorumkit.platforms.handle import Nodes
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.platforms.storage import Inventory
from quorumkit.util.reporting import Progress
from quorumkit.util.tar import Files, Tree


def open_with(opener: Callable[..., FakeNetwork], monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes `open_nodes` return what `opener` returns for its arguments, during one test."""
    monkeypatch.setattr("quorumkit.platforms.nodes.OpenNetwork", opener)


class FakeNetwork(Nodes):
    """Implements both `OpenNetwork` and `Platform`.

    A started node is complete at once, unless `becomes` gives it another state.
    """

    terms = PlatformTerms("fake", "`quorumkit logs NODE`", 0.001)

    def __init__(self, plan: Network, *, running: bool = False) -> None:
        self.plan = plan
        self.spec = plan.spec
        self.directory = NetworkDirectory(Path("mynet"))
        """The network's directory, where a test has one."""
        self.platform = self
        self.binary: Path | None = None
        self.tm_binary: Path | None = None
        self.calls: list[Any] = []
        """The calls in order: method names, with their arguments where they matter."""
        self.becomes: dict[str, State] = {}
        """The state of a node after its start, if not `running`."""
        self.states: dict[str, State] = dict.fromkeys((node.name for node in plan.nodes), "stopped")
        self.errors: dict[str, str] = {}
        self.figures: dict[str, dict[str, Any]] = {}
        self.clients: dict[str, Callable[[], Rpc]] = {}
        """Client factories for `connect`, by node."""
        self.tunnels: dict[str, Tunnel] = {}
        """Tunnels to nodes whose JSON-RPC URL is not reachable."""
        self.answers: dict[str, Callable[..., Any]] = {}
        """Handlers for node program methods, called with the node's name and the parameters."""
        self.when_watched: Callable[[], None] = lambda: None
        """Called after each status that a watcher receives, for example to press Ctrl-C."""
        self.wanted = ClientBuild(plan.spec.engine.version, digest="pinned")
        """Build of the spec's client, once it is installed."""
        self.run_by: dict[str, ClientBuild] = dict.fromkeys(self.states, self.wanted)
        """The current or last build of each node."""
        self.configured: float | None = 4e9
        """When the nodes read their settings; in the year 2096, so after every edit."""
        self.disk: DiskUsage | None = None
        self.others: list[Member] = []
        """Other operators' members."""
        self._change = asyncio.Event()
        if running:
            self._start(list(self.states))

    def replace_all(self, monkeypatch: pytest.MonkeyPatch) -> None:
        """Makes commands open this network, whichever they name."""
        open_with(self.opened, monkeypatch)

    def opened(self, directory: NetworkDirectory, spec: NetworkSpec, **programs: Any) -> FakeNetwork:
        self.directory, self.spec = directory, spec
        with contextlib.suppress(QuorumkitError, OSError):
            self.plan = directory.load_available()
        return self

    # As a platform.

    def install(self, progress: Progress | None) -> ClientBuild:
        if progress:
            self.calls.append("install")
        return self.wanted

    def endpoints(self, present: Sequence[NodeEndpoints | None]) -> list[NodeEndpoints]:
        return [node.endpoints for node in self.plan.nodes]

    def needs_first_format(self) -> bool:
        return False

    def write_files(self, plan: Network | None) -> None:
        self.calls.append("write files")

    async def check(self) -> Inventory:
        return Inventory(running=await self.is_running())

    async def units(self) -> Mapping[str, Unit]:
        return {name: Unit(state) for name, state in self.states.items() if state != "stopped"}

    async def start(self, names: Sequence[str] | None, progress: Progress) -> bool:
        if names is not None:
            self.calls.append(("start", *names))
            self._start(names)
            return False
        ran = await self.is_running()
        self.states = {node.name: self.states.get(node.name, "stopped") for node in self.plan.nodes}
        self.calls.append("start")
        self._start([name for name, state in self.states.items() if state == "stopped"])
        return not ran

    async def stop(self, names: Sequence[str] | None, progress: Progress, *, delete_storage: bool = False) -> bool:
        ran = await self.is_running()
        self.calls.append("stop" if names is None else ("stop", *names))
        if delete_storage:
            self.calls.append("delete storage")
        self.put(dict.fromkeys(self.states if names is None else names, "stopped"))
        return ran

    async def restart(self, names: Sequence[str], build: ClientBuild | None = None) -> None:
        if build is None:
            self.calls.append(("restart", *names))
            self._start([name for name in names if self.states[name] == "stopped"])
            return
        for name in names:
            self.calls.append(("upgrade", name, build.version))
            self.run_by[name] = build
        self._start(names)

    # As an open network.

    @property
    def members(self) -> tuple[Member, ...]:
        return tuple(sorted([*super().members, *self.others], key=lambda member: member.ordinal))

    @property
    def controls_all(self) -> bool:
        return super().controls_all and not self.others

    @property
    def option(self) -> str:
        return self.directory.as_option

    async def is_running(self) -> bool:
        return any(state != "stopped" for state in self.states.values())

    require_running = OpenNetwork.require_running

    def is_near(self, name: str) -> bool:
        return self.spec.runtime == "process"

    async def look(self) -> list[NodeStatus]:
        return [self._status(node) for node in self.plan.nodes]

    async def status(self) -> list[NodeStatus]:
        return await self.look()

    async def watch(self) -> AsyncGenerator[list[NodeStatus]]:
        while True:
            if not await self.is_running():
                raise NotRunningError("bank: not running", hint="start it: quorumkit up")
            self._change.clear()
            yield await self.look()
            self.when_watched()
            await self._change.wait()

    async def builds(self) -> dict[str, ClientBuild]:
        return {name: self.run_by[name] for name, state in self.states.items() if state != "stopped"}

    async def copy_restored(self, progress: Progress) -> Sequence[str]:
        return []

    async def connect(self, node: Node) -> Rpc:
        if self.states[node.name] != "running" or node.name not in self.clients:
            raise RpcError(f"{node.name}: cannot be reached")
        return self.clients[node.name]()

    async def call(self, name: str, method: str, *params: Any) -> Any:
        self.calls.append((name, method, *params))
        if self.states[name] == "stopped":
            raise NotRunningError(f"{name}: not running")
        if method not in self.answers:
            error = RpcError(f"{name}: there is no method {method}")
            error.code = METHOD_NOT_FOUND
            raise error
        answer = self.answers[method](name, *params)
        return await answer if inspect.isawaitable(answer) else answer

    def logs(self, names: Sequence[str], *, follow: bool, lines: int) -> Command:
        return Command(["echo", *names, f"{follow=}", f"{lines=}"], Path())

    def console(self, node: Node, *, execute: str | None) -> Command:
        return Command(["echo", node.name, execute or "-"], Path())

    def tunnel(self, node: Node) -> Tunnel | None:
        return self.tunnels.get(node.name)

    def execute(self, node: Node, arguments: Sequence[str]) -> Command:
        return Command(list(arguments), Path(), {"QUORUMKIT_NODE": node.name})

    async def copy(self, name: str, path: str, to: Path) -> None:
        self.calls.append(("copy", name, path))
        to.touch()

    def files(self, name: str) -> AbstractContextManager[Files]:
        return nullcontext(Tree(self.directory.node(name), follows_links=True))

    def put(self, states: dict[str, State]) -> None:
        """Sets the nodes' states and notifies watchers."""
        self.states.update(states)
        self._change.set()

    def _start(self, names: Sequence[str]) -> None:
        self.put({name: self.becomes.get(name, "running") for name in names})

    def _status(self, node: Node) -> NodeStatus:
        status = stopped_status(self.plan, node)
        status.state = self.states.get(node.name, "stopped")
        status.error = self.errors.get(node.name)
        status.figures = self.figures.get(node.name, {})
        if status.started:
            status.configured, status.disk = self.configured, self.disk
            status.peers, status.block, status.pid = status.expected_peers, 7, 100 + node.ordinal
        return status
