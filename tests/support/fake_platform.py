"""A platform without real nodes, for tests of operations. They reach it through the real handle, `OpenNetwork`."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import json
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest

from quorumkit.engines.node_files import record_of
from quorumkit.errors import METHOD_NOT_FOUND, NotRunningError, QuorumkitError, RpcError
from quorumkit.ethereum.rpc import IpcRpc, Rpc
from quorumkit.membership.store import MEMBERS_FORMAT, ExchangeStore
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.members import MemberNetwork
from quorumkit.model.network import Network, Node, NodeEndpoints
from quorumkit.model.node_keys import PublicIdentity
from quorumkit.model.node_record import RECORD_NAME, ClientBuild, record_bytes
from quorumkit.model.node_status import DiskUsage, NodeStatus, State, stopped_status
from quorumkit.model.problems import Problem
from quorumkit.model.spec import MemberSpec, NetworkSpec
from quorumkit.platforms.base import Command, PlatformTerms, Route, Storage, Unit
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.platforms.storage import Inventory
from quorumkit.util.reporting import Progress
from support.exchange_samples import document_of
from support.fake_rpc import refusal
from support.paths import ROOT

_DOCUMENT = document_of(1).model_dump()


def open_with(opener: Callable[..., FakePlatform], monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes commands use the platform that `opener` returns for a directory and a spec, during one test."""
    monkeypatch.setattr("quorumkit.platforms.nodes.open_platform", opener)


def echo_console(directory: Path, *, execute: str | None, **_: Any) -> Command:
    """Replaces `client_console`, which needs a client."""
    return Command(["echo", directory.name, execute or "-"], Path())


class FakePlatform:
    """Implements `Platform`, with node programs and clients that answer from memory.

    A started node is complete at once, unless `becomes` gives it another state.
    """

    terms = PlatformTerms("fake", "`quorumkit logs NODE`", 0.001)

    def __init__(self, plan: Network, *, running: bool = False) -> None:
        self.plan = plan
        self.spec = plan.spec
        self.directory = NetworkDirectory(Path("mynet"))
        """The network's directory, where a test has one."""
        self.calls: list[Any] = []
        """The calls in order: method names, with their arguments where they matter."""
        self.becomes: dict[str, State] = {}
        """The state of a node after its start, if not `running`."""
        self.states: dict[str, State] = dict.fromkeys((node.name for node in plan.nodes), "stopped")
        self.errors: dict[str, str] = {}
        self.figures: dict[str, dict[str, Any]] = {}
        self.problems: dict[str, list[Problem]] = {}
        self.clients: dict[str, Callable[[], Rpc]] = {}
        """Client factories for `connect`, by node."""
        self.tunnels: dict[str, list[str]] = {}
        """Commands that forward a port to nodes whose JSON-RPC URL is not reachable."""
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
        self.former: dict[str, tuple[PublicIdentity, ...]] = {}
        """The identities that nodes had before."""
        self._stored: dict[Path, object] = {}
        self._watchers: set[asyncio.Event] = set()
        if running:
            self._start(list(self.states))

    def open(self, *names: str) -> OpenNetwork:
        """Returns the handle of the operator of these nodes, by default of all. One node is a member's; the owner of
        several has invited the others. The handle's spec and plan need no files."""
        spec, plan = self.spec, self.plan
        if own := tuple(node for node in plan.nodes if node.name in names):
            member = None if own[1:] else MemberSpec(ordinal=own[0].ordinal)
            spec = spec.model_copy(update={"member": member, "identities": "exchanged"})
            self.store_members(own[0].name)
            if member:
                plan = MemberNetwork(spec, own, plan.genesis, (), aliases=plan.aliases, peers=plan.peers_of(own[0]))
            else:
                invited = {node.name: f"member{node.ordinal}" for node in plan.nodes if node not in own}
                record = record_of(replace(plan, aliases=invited | plan.aliases), own[0])
                (self.directory.node(own[0].name) / RECORD_NAME).write_bytes(record_bytes(record))
                plan = replace(plan, spec=spec, nodes=own)
        with pytest.MonkeyPatch.context() as patched:
            open_with(lambda *_, **__: self, patched)
            nodes = OpenNetwork(self.directory, spec)
        nodes.plan = plan
        return nodes

    def store_members(self, name: str) -> None:
        """Writes the list of members into a node's directory, as its exchange does. Commands check no signatures."""
        path = ExchangeStore(self.directory.node(name)).members_path
        expelled = self.figures.get(name, {}).get("expelled", [])
        if self._stored.get(path) == (self.plan.nodes, expelled):
            return
        assert Path.cwd() != ROOT or path.is_absolute(), "a member needs a directory: use the fixture `in_tmp_path`"
        self._stored[path] = self.plan.nodes, expelled
        documents = (_DOCUMENT | {"ordinal": node.ordinal, **vars(node.identity)} for node in self.plan.nodes)
        content = {
            "format": MEMBERS_FORMAT,
            "documents": [{"text": json.dumps({k: v for k, v in each.items() if v})} for each in documents],
            "former": {node.ordinal: [*map(vars, self.former.get(node.name, ()))] for node in self.plan.nodes},
            "expelled": expelled,
        }
        for folder in (self.directory.nodes, *path.parents[1::-1]):
            folder.mkdir(0o700, parents=True, exist_ok=True)
        path.write_text(json.dumps(content))

    def replace_all(self, monkeypatch: pytest.MonkeyPatch) -> None:
        """Makes commands use this platform, whichever network they name."""
        open_with(self.opened, monkeypatch)

    def opened(self, directory: NetworkDirectory, spec: NetworkSpec, **programs: Any) -> FakePlatform:
        self.directory, self.spec = directory, spec
        with contextlib.suppress(QuorumkitError, OSError):
            self.plan = directory.load_available()
        return self

    # The interface of a platform.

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
        self.plan = plan or self.plan

    async def check(self) -> Inventory:
        return Inventory(running=bool(await self.units()))

    async def units(self) -> Mapping[str, Unit]:
        builds = {} if self.spec.runtime == "process" else self.run_by  # an image has the client
        return {name: Unit(state, build=builds.get(name)) for name, state in self.states.items() if state != "stopped"}

    async def start(self, names: Sequence[str] | None, progress: Progress) -> bool:
        if names is not None:
            self.calls.append(("start", *names))
            self._start(names)
            return False
        ran = bool(await self.units())
        self.states = {node.name: self.states.get(node.name, "stopped") for node in self.plan.nodes}
        self.calls.append("start")
        self._start([name for name, state in self.states.items() if state == "stopped"])
        return not ran

    async def stop(self, names: Sequence[str] | None, progress: Progress, *, delete_storage: bool = False) -> bool:
        ran = bool(await self.units())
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

    def command(self, name: str, arguments: Sequence[str], environment: Mapping[str, str], **_: Any) -> Command:
        return Command([*arguments], Path(), {**environment})

    def logs(self, names: Sequence[str], *, follow: bool, lines: int) -> Command:
        return Command(["echo", *names, f"{follow=}", f"{lines=}"], Path())

    def route(self, name: str) -> Route:
        return Route(FakeSocket(self), FakeSocket(self, name), self.tunnels.get(name, ()))

    @contextlib.asynccontextmanager
    async def storage(self, names: Sequence[str], *, create: bool = False):
        yield {name: Storage(self.directory.node(name), follow_links=True) for name in names}

    # The answers of the node program and the clients.

    async def report(self) -> list[NodeStatus]:
        return [self._status(node) for node in self.plan.nodes]

    async def reports(self) -> AsyncGenerator[list[NodeStatus]]:
        self._watchers.add(change := asyncio.Event())
        try:
            while True:
                change.clear()
                yield await self.report()
                await asyncio.sleep(0)  # lets the watcher see each report
                self.when_watched()
                await change.wait()
        finally:
            self._watchers.remove(change)

    async def client(self, name: str) -> Rpc:
        if self.states[name] != "running" or name not in self.clients:
            raise RpcError(f"{name}: cannot be reached")
        return self.clients[name]()

    async def call(self, name: str, method: str, *params: Any) -> Any:
        self.calls.append((name, method, *params))
        if self.states[name] == "stopped":
            raise NotRunningError(f"{name}: not running")
        if method not in self.answers:
            raise refusal(f"no method {method}", METHOD_NOT_FOUND)
        answer = self.answers[method](name, *params)
        return await answer if inspect.isawaitable(answer) else answer

    def put(self, states: dict[str, State]) -> None:
        """Sets the nodes' states and notifies watchers."""
        self.states.update(states)
        for change in self._watchers:
            change.set()

    def _start(self, names: Sequence[str]) -> None:
        self.put({name: self.becomes.get(name, "running") for name in names})

    def _status(self, node: Node) -> NodeStatus:
        status = stopped_status(self.plan, node)
        status.state = self.states.get(node.name, "stopped")
        status.error = self.errors.get(node.name)
        status.figures = self.figures.get(node.name, {})
        status.expelled = status.figures.get("expelled", [])
        status.problems = self.problems.get(node.name, status.problems)
        status.build = self.run_by.get(node.name)
        if status.started:
            status.configured, status.disk = self.configured, self.disk
            status.peers, status.block, status.pid = status.expected_peers, 7, 100 + node.ordinal
        return status


@dataclass(frozen=True)
class FakeSocket:
    """Stands for the path of a fake platform's control socket, or of the socket of one node's client."""

    platform: FakePlatform
    node: str | None = None

    @staticmethod
    async def connect(socket, **options):
        """Replaces `IpcRpc.connect` in the handle; see the fixture `fake_sockets`."""
        if not isinstance(socket, FakeSocket):
            return await IpcRpc.connect(socket, **options)
        if socket.node:
            return await socket.platform.client(socket.node)
        return _Control(socket.platform, options.get("where"))


@dataclass
class _Control(contextlib.AbstractAsyncContextManager):
    """A connection to the node program, for one node."""

    platform: FakePlatform
    name: str | None

    async def call(self, method, *params, timeout=None):
        if method == "node_status":
            return _as_json(await self.platform.report())
        return await self.platform.call(self.name, method, *params)

    async def subscribe(self, namespace):
        async with contextlib.aclosing(self.platform.reports()) as reports:
            async for statuses in reports:
                yield _as_json(statuses)

    async def __aexit__(self, *_):
        pass


def _as_json(statuses):
    return json.loads(json.dumps(statuses, default=vars))
