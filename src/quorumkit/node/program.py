"""The node program: runs nodes until SIGTERM, with optional extensions."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import signal
import socket
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

import psutil
from filelock import FileLock, Timeout

from quorumkit.errors import NodeError, PortError, QuorumkitError
from quorumkit.model.health import problems_of
from quorumkit.model.node_status import NodeStatus
from quorumkit.node.access import access_methods
from quorumkit.node.control import (
    INFO_NAME,
    LOCK_NAME,
    SOCKET_NAME,
    ControlServer,
    Methods,
    write_info,
)
from quorumkit.node.disk import follow_disks
from quorumkit.node.gateway import Gateway
from quorumkit.node.log import Sinks, format_log_line, restart_on_error
from quorumkit.node.memory import MemoryUsage, clients_limit
from quorumkit.node.methods import state_methods, validators_by, voting_methods
from quorumkit.node.node import Node
from quorumkit.node.recovery import recovery_methods
from quorumkit.node.rules import rules_methods
from quorumkit.util.files import state_directory

if TYPE_CHECKING:
    from quorumkit.model.control_methods import ControlMethod
    from quorumkit.node.remote_control import Remote


class Extension(Protocol):
    """Adds a feature to the node program."""

    def attach(self, node: Node) -> None:
        """Called for each node before its first start. May set the node's `gate`, add to its `start_hooks`, and
        register callbacks for changes of its processes.

        Raises:
            QuorumkitError: the node program cannot run with the extension.
        """
        ...

    def methods(self, node_of: Callable[[str], Node]) -> Methods:
        """Additional methods of the control socket, by name. They override the node program's own methods. `node_of`
        finds a node by name."""
        ...

    async def run(self) -> None:
        """Runs as long as the node program: if this returns or raises, the node program ends."""
        ...


@dataclass(frozen=True)
class Options:
    """Options of the node program. They do not change the nodes themselves."""

    nodes: Sequence[Path]
    """Node directories."""
    state: Path
    """Directory for the control socket, the lock and other runtime state."""
    binary: Path | None = None
    """The client to run. Default: the cached one."""
    tm_binary: Path | None = None
    """The transaction manager to run if it is not Quorumkit's own. Default: the one on PATH."""
    logs: Path | None = None
    """Directory for rotated logs, one file per node. Default: standard output."""
    health: tuple[str, int] | None = None
    """Address and port of /healthz, /readyz and /metrics."""
    health_names: frozenset[str] = frozenset()
    """Accepted host names of that address, in addition to those of the nodes; `*` accepts all."""
    remote: Remote | None = None
    """Address on which the operator can send votes over HTTP."""
    gateway: Path | None = None
    """HAProxy's configuration, if HAProxy should run next to the nodes."""
    stopped: frozenset[str] = frozenset()
    """Nodes that do not start until requested."""
    extensions: Sequence[Extension] = ()
    ready_descriptor: int | None = None
    """File descriptor that receives a line and is closed once the control socket listens."""


def run(options: Options) -> None:
    """Runs nodes until SIGTERM or SIGINT, or until the control socket requests the end.

    Raises:
        QuorumkitError: the node program cannot start at all. Errors of single nodes are shown in their status instead.
    """
    if sys.version_info < (3, 12) and hasattr(os, "pidfd_open"):
        # Otherwise Python uses a thread for each client to wait for its exit.
        asyncio.set_child_watcher(asyncio.PidfdChildWatcher())
    if limit := clients_limit():
        os.environ.setdefault("GOMEMLIMIT", limit)
    # Go listens with Multipath TCP by default, which no peer uses, and whose sockets `quorumkit fault` cannot cut.
    os.environ["GODEBUG"] = f"multipathtcp=0,{os.environ.get('GODEBUG', '')}".rstrip(",")  # the last setting counts
    asyncio.run(_run(options))


async def _run(options: Options) -> None:
    with contextlib.ExitStack() as stack:
        try:
            state_directory(options.state)
            stack.enter_context(FileLock(options.state / LOCK_NAME, timeout=0, mode=0o600))
        except Timeout:
            raise NodeError(f"{options.state}: another node program already runs these nodes") from None
        await Program(options).run()


class Program:
    """Runs nodes, and executes the requests of its control socket."""

    def __init__(self, options: Options) -> None:
        self._options = options
        self._end_requested = asyncio.Event()
        self._change = asyncio.Event()
        self._health_port: int | None = None
        self._logs = Sinks(options.logs)
        self._memory = MemoryUsage()
        self._network = ""
        self._nodes: dict[str, Node] = {}
        self._running: dict[str, asyncio.Task[None]] = {}
        self._gateway: Gateway | None = None
        for directory in options.nodes:
            self._add(directory, alone=len(options.nodes) == 1)

    async def run(self) -> None:
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self._end_requested.set)
        # Written before any client starts: if this process is killed, later commands find its clients through this
        # file.
        write_info(self._options.state, self.info())
        for name, node in self._nodes.items():
            if name not in self._options.stopped:
                node.start()
            self._run(node)
        extensions = [asyncio.create_task(each.run(), name=type(each).__name__) for each in self._options.extensions]
        await asyncio.sleep(0)  # lets the clients start before further modules are loaded

        methods = self._methods()
        socket = self._options.state / SOCKET_NAME
        control = ControlServer(socket, methods, lambda: self._change)
        health = None
        ended = asyncio.create_task(self._end_requested.wait())
        disks = asyncio.create_task(
            follow_disks(lambda: [(each.directory, each.status) for each in self._nodes.values()])
        )
        try:
            await control.listen()
            _notify_parent(self._options.ready_descriptor)
            if self._options.health:
                health = await self._serve_health(*self._options.health)
                write_info(self._options.state, self.info())
            if self._options.gateway and self._health_port:
                log = self._logs.sink("gateway", alone=False)
                self._gateway = Gateway(self._options.gateway, self._options.state, self._health_port, log)
            async with self._serve_remote_control(methods):
                await asyncio.wait([ended, *extensions], return_when=asyncio.FIRST_COMPLETED)
        finally:
            ended.cancel()
            if self._gateway is not None:
                await self._gateway.close()
            await asyncio.gather(*(self._nodes[name].stop() for name, task in self._running.items() if not task.done()))
            tasks = [*self._running.values(), *extensions, disks]
            for task in tasks:
                task.cancel()
            results = await asyncio.gather(*tasks, return_exceptions=True)
            if health is not None:
                await health.close()
            await control.close()
            self._logs.close()
            (self._options.state / INFO_NAME).unlink(missing_ok=True)
        for result in results:
            if isinstance(result, Exception):
                raise result

    def _methods(self) -> Methods:
        """The methods of the control socket, by name."""

        def node_of(name: str) -> Node:
            return self._named([name])[0]

        methods: dict[ControlMethod, Callable[..., Any]] = {
            "node_status": self.status,
            "node_start": self._start,
            "node_stop": self._stop,
            "node_restart": self._restart,
            "node_drop": self._drop,
            "node_reload": self._reload,
            "node_carry": self._carry,
            "node_replace": _replace_unsupported,
            "node_let_in": _set_access_unsupported,
            "supervisor_info": self.info,
            "supervisor_clock": time.time,
            "supervisor_shutdown": self.shut_down,
            **voting_methods(node_of),
            **state_methods(node_of),
            **access_methods(node_of),
            **rules_methods(node_of),
            **recovery_methods(node_of),
        }
        for extension in self._options.extensions:
            methods.update(extension.methods(node_of))
        return methods

    def status(self) -> list[dict[str, Any]]:
        return [status.to_json() for status in self._statuses()]

    def info(self) -> dict[str, Any]:
        """Facts by which later commands find this node program, or clean up after it."""
        return {
            "pid": os.getpid(),
            "created": psutil.Process().create_time(),
            "network": self._network,
            "health_port": self._health_port,
        }

    def _start(self, names: list[str]) -> None:
        for node in self._named(names):
            node.start()

    async def _stop(self, names: list[str]) -> None:
        await asyncio.gather(*(node.stop() for node in self._named(names)))

    async def _restart(self, names: list[str]) -> None:
        for node in self._named(names):
            await node.check_restart()
        try:
            await self._stop(names)
        finally:  # even if the caller has disconnected
            self._start(names)

    async def _drop(self, names: list[str]) -> None:
        """Stops nodes and removes them from this node program."""
        await self._stop(names)
        for name in names:
            del self._nodes[name]
            self._running.pop(name).cancel()
        self._note_change()

    def _reload(self, names: list[str]) -> None:
        """Makes nodes read their files again, and apply the changes that need no restart."""
        for node in self._named(names):
            node.reload()
        if self._gateway is not None:
            self._gateway.reload()

    def _carry(self, directories: list[str]) -> None:
        """Adds and starts nodes. Ignores nodes that run here already."""
        known = {node.directory for node in self._nodes.values()}
        for directory in map(Path, directories):
            if directory.absolute() not in known:
                node = self._add(directory, alone=False)
                node.start()
                self._run(node)
        self._note_change()

    def shut_down(self) -> None:
        self._end_requested.set()

    def _add(self, directory: Path, *, alone: bool) -> Node:
        log = self._logs.sink(directory.absolute().name, alone=alone)
        node = Node(
            directory.absolute(),
            override=self._options.binary,
            tm_override=self._options.tm_binary,
            log=log,
            changed=self._note_change,
        )
        log.troubled = functools.partial(node.reporter.note, "its log")
        # A node's errors are shown in its status, and its next start may find its files repaired.
        try:
            node.load()
        except (QuorumkitError, OSError):
            pass
        except Exception as error:
            node.reporter.report_until_ready("its node file", error)
        for extension in self._options.extensions:
            extension.attach(node)
        self._network = node.network or self._network
        self._nodes[node.status.name] = node
        return node

    def _run(self, node: Node) -> None:
        name = node.status.name
        self._running[name] = asyncio.create_task(
            restart_on_error(node.run, "the supervision of the node", node.reporter), name=name
        )

    def _named(self, names: list[str]) -> list[Node]:
        unknown = [name for name in names if name not in self._nodes]
        if unknown:
            raise NodeError(f"no node {', '.join(unknown)} here")
        return [self._nodes[name] for name in names]

    def _note_change(self) -> None:
        """Wakes all waiting tasks, and creates the event for the next change."""
        self._change.set()
        self._change = asyncio.Event()

    async def _serve_health(self, host: str, port: int) -> Any:
        from quorumkit.node.http_api import HealthServer
        from quorumkit.node.metrics import NodeMetrics

        metrics = NodeMetrics(
            self._network,
            self._statuses,
            lambda: {name: node.directory for name, node in self._nodes.items()},
            next((node.certificate for node in self._nodes.values() if node.certificate), None),
        )
        server = HealthServer(self._network, self._statuses, self._host_names, metrics, self._validators)
        try:
            self._health_port = await server.listen(host, port)
        except OSError as error:
            await server.close()
            raise PortError(f"health endpoint: {host}:{port}: {error.strerror or error}") from None
        return server

    def _serve_remote_control(self, methods: Methods) -> contextlib.AbstractAsyncContextManager[None]:
        """Serves the remote control inside the block, if it is enabled."""
        if self._options.remote is None:
            return contextlib.nullcontext()
        from quorumkit.node.remote_control import remote_control

        log = self._logs.sink("control", alone=True)
        return remote_control(
            self._options.remote, methods, log=lambda level, text: log.line(format_log_line(level, text))
        )

    def _statuses(self) -> list[NodeStatus]:
        statuses = [node.status for node in self._nodes.values()]
        self._memory.fill(statuses)
        for node in self._nodes.values():
            node.status.problems = node.problems.all
            node.status.problems = problems_of(node.status)
        return statuses

    async def _validators(self) -> list[dict[str, Any]]:
        return [await validators_by(node) for node in self._nodes.values()]

    def _host_names(self) -> frozenset[str]:
        """The host names of the nodes and of this machine."""
        names = {socket.gethostname(), *self._options.health_names}
        return frozenset(names.union(*(node.host_names for node in self._nodes.values())))


def _replace_unsupported(name: str) -> None:
    raise NodeError(
        f"{name}: the identities of this network were generated together, not exchanged",
        hint="restore the node's directory from a backup",
    )


def _set_access_unsupported(name: str, allowed: bool) -> None:
    raise NodeError(
        f"{name}: in this network, the nodes' files decide which nodes are denied", hint="use quorumkit members"
    )


def _notify_parent(descriptor: int | None) -> None:
    """Notifies the program that started this one and waits for this line."""
    if descriptor is not None:
        with contextlib.suppress(OSError), os.fdopen(descriptor, "w") as pipe:
            pipe.write("ready\n")
