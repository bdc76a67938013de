"""Status, watch, call, connect and console, on any platform."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import re
from asyncio.subprocess import PIPE, STDOUT, Process
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cached_property, partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from quorumkit.engines.base import engine_of, installer_of
from quorumkit.errors import (
    METHOD_NOT_FOUND,
    NodeError,
    NotRunningError,
    QuorumkitError,
    RpcError,
    RuntimeUnavailableError,
    UsageError,
    is_unknown_method,
)
from quorumkit.ethereum.contracts import console_script
from quorumkit.ethereum.rpc import HttpRpc, IpcRpc, KeySource, Rpc
from quorumkit.model.directory import NetworkDirectory, not_running
from quorumkit.model.last_role import last_role
from quorumkit.model.members import Member
from quorumkit.model.network import Network, Node, node_names
from quorumkit.model.node_record import (
    RECORD_NAME,
    ClientBuild,
    read_record,
    recorded_build,
    unknown_to_first_release,
)
from quorumkit.model.node_status import NodeStatus, lacks_private_details, of_spec, stopped_status
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import SPEC_NAME
from quorumkit.platforms.base import (
    CALL_TIMEOUT,
    CONTROL_TIMEOUT,
    PORT_FORWARD_TIMEOUT,
    RECONNECT,
    STATUS_TIMEOUT,
    Command,
    Platform,
    Tunnel,
    Unit,
    open_platform,
)
from quorumkit.platforms.handle import Nodes
from quorumkit.platforms.ports import HEALTH_PORT, RPC_PORT
from quorumkit.platforms.storage import (
    VolumeFiles,
    copy_local,
    copy_through,
    copy_to_storage,
    read_command,
    restored_nodes,
)
from quorumkit.util.addresses import LOOPBACK
from quorumkit.util.commands import end, output_of, running, start
from quorumkit.util.files import SECRET_MODE, cache_directory, private_directory, write_atomic
from quorumkit.util.reporting import Progress
from quorumkit.util.tar import Files, Tree
from quorumkit.util.tasks import background_tasks, poll
from quorumkit.util.text import read_path_variable

if TYPE_CHECKING:
    from quorumkit.model.control_methods import ControlMethod

_MAX_NEW_TUNNELS = 8
"""Tunnels that may be opened at the same time."""


def open_nodes(directory: NetworkDirectory, spec: NetworkSpec | None = None, **programs: Path | None) -> OpenNetwork:
    """Opens the nodes of a directory, by default with the spec in it. `programs` are those of `OpenNetwork`."""
    return OpenNetwork(directory, spec or directory.read_spec(), **programs)


class OpenNetwork(Nodes):
    """The nodes of a directory, on any platform: a whole network's, a member's, or a single node's."""

    def __init__(
        self,
        directory: NetworkDirectory,
        spec: NetworkSpec,
        *,
        binary: Path | None = None,
        tm_binary: Path | None = None,
    ) -> None:
        """`binary` replaces the spec's client for this command, and `tm_binary` its transaction manager."""
        self.directory = directory
        self.spec = spec
        self.binary, self.tm_binary = binary, tm_binary
        self.platform = open_platform(directory, spec, binary=binary, tm_binary=tm_binary)
        self._new_tunnels = asyncio.Semaphore(_MAX_NEW_TUNNELS)
        self._operator_keys: dict[str, str] = {}

    @cached_property
    def plan(self) -> Network:  # type: ignore[override]
        """The nodes with their identities and addresses. Read from the directory at its first use.

        Raises:
            NotRunningError: the nodes have not agreed on a genesis yet.
            QuorumkitError: see `NetworkDirectory.load_available`.
        """
        return self.directory.load_available()

    @property
    def members(self) -> tuple[Member, ...]:
        if self.controls_all and (self.spec.identities, self.spec.runtime) != ("exchanged", "process"):
            return super().members
        from quorumkit.platforms.members import invited_by, members_known_to  # `status` starts faster without it

        if self.controls_all:
            return (*super().members, *invited_by(self.directory, self.plan))
        return members_known_to(self.directory.node(self.plan.nodes[0].name), self.plan)

    # Status.

    async def is_running(self) -> bool:
        """Returns whether anything of the network runs. Raises the errors of `look`."""
        return bool(await self.platform.units())

    async def require_running(self) -> None:
        """Raises `NotRunningError` unless something of the network runs."""
        if not await self.is_running():
            raise not_running(self.directory, self.spec.name)

    async def status(self) -> list[NodeStatus]:
        """Returns the current status of every node, by ordinal. Raises the errors of `plan` and `look`."""
        return await self._look(self.plan)

    async def look(self) -> list[NodeStatus]:
        """Returns the current status of every node, by ordinal, even if the network directory has no records of the
        nodes.

        Raises:
            RuntimeUnavailableError: the platform cannot be reached, or another network has this one's name there.
        """
        return await self._look(None)

    async def _look(self, plan: Network | None) -> list[NodeStatus]:
        programs = self._programs()
        units: Mapping[str, Unit] = {}
        if programs:
            answers = await asyncio.gather(*(_statuses_at(socket, names) for socket, names in programs.items()))
            reported = {name: status for answer in answers if answer for name, status in answer.items()}
            if None in answers:
                units = await self.platform.units()
        else:
            units = await self.platform.units()
            reported = await ask_through(self.platform, {name: each.host for name, each in units.items() if each.host})
        return self._merged(plan, reported, units)

    async def watch(self) -> AsyncGenerator[list[NodeStatus]]:
        """Yields the status of every node, first at once and then at each change.

        Raises:
            NotRunningError: the network does not run, or has stopped.
        """
        if not await self.platform.units():
            raise not_running(self.directory)
        every = self.platform.terms.poll_interval
        changes = self._follow() if self._programs() else poll(self._while_running, every=every, changes_only=True)
        async with contextlib.aclosing(changes):
            async for statuses in changes:
                yield statuses

    async def _while_running(self) -> list[NodeStatus]:
        await self._check_runs(statuses := await self.status())
        return statuses

    async def _check_runs(self, statuses: Sequence[NodeStatus]) -> None:
        """Raises:
        NotRunningError: the network has stopped.
        """
        if all(status.state == "stopped" for status in statuses) and not await self.platform.units():
            see = self.platform.terms.see
            raise NotRunningError(f"{self.directory.path}: the nodes have stopped", hint=f"see {see}")

    async def _follow(self) -> AsyncGenerator[list[NodeStatus]]:
        """Receives the statuses over the control sockets. Polls the units of node programs that do not answer."""
        statuses = {status.name: status for status in await self.status()}
        silent, change = {*statuses}, asyncio.Event()

        def put(present: Iterable[NodeStatus]) -> None:
            for status in present:
                if status.name in statuses and statuses[status.name] != status:
                    statuses[status.name] = status
                    change.set()

        async def follow(socket: Path, names: Sequence[str]) -> None:
            def report(nodes: list[dict[str, Any]]) -> None:
                silent.difference_update(names)
                merged = self._merged(self.plan, _by_name(names, nodes), {})
                put(status for status in merged if status.name in names)

            while True:
                with contextlib.suppress(RpcError):
                    async with (
                        await IpcRpc.connect(socket) as control,
                        contextlib.aclosing(control.subscribe(namespace="status")) as reports,
                    ):
                        async for nodes in reports:
                            report(nodes)
                silent.update(names)
                await asyncio.sleep(RECONNECT)

        async def inspect() -> None:
            while True:
                await asyncio.sleep(self.platform.terms.poll_interval)
                # Docker reports an error if a container is removed between listing and inspecting.
                with contextlib.suppress(RuntimeUnavailableError):
                    if silent:
                        units = await self.platform.units()
                        merged = self._merged(self.plan, {}, units)
                        put(status for status in merged if status.name in silent and status.state != "unknown")
                        if not units:
                            change.set()

        crashes: list[Exception] = []

        async def guarded(work: Callable[[], Awaitable[None]]) -> None:
            try:
                await work()
            except Exception as error:  # the watcher would otherwise show the last statuses for ever
                crashes.append(error)
                change.set()

        followers = (partial(follow, socket, names) for socket, names in self._programs().items())
        async with background_tasks(guarded(inspect), *map(guarded, followers)):
            while not crashes:
                change.clear()
                yield [statuses[node.name] for node in self.plan.nodes]
                await change.wait()
                await self._check_runs([*statuses.values()])
            raise crashes[0]

    def _programs(self) -> dict[Path, list[str]]:
        """Returns the nodes of each node program, by control socket; none if the sockets cannot be reached from
        here."""
        programs: dict[Path, list[str]] = {}
        for name in node_names(self.spec):
            if socket := self.platform.route(name).control_socket:
                programs.setdefault(socket, []).append(name)
        return programs

    def _merged(
        self, plan: Network | None, reported: Mapping[str, NodeStatus], units: Mapping[str, Unit]
    ) -> list[NodeStatus]:
        """Returns every node's status, by ordinal: as its node program reports it, or else from its unit."""
        known = [stopped_status(plan, node) for node in plan.nodes] if plan else of_spec(self.spec)
        return [self._status(each, reported.get(each.name), units.get(each.name)) for each in known]

    def _status(self, known: NodeStatus, reported: NodeStatus | None, unit: Unit | None) -> NodeStatus:
        """Completes a node's status. `known` has the facts from the network directory."""
        status, route = reported or known, self.platform.route(known.name)
        # The node program may not be able to read the node's record.
        status.name, status.ordinal, status.role = known.name, known.ordinal, status.role or known.role
        if reported is None:
            status.role = last_role(self.directory.node(known.name)) or status.role
        if unit and reported is None:
            status.state, status.error, status.restarts = unit.state, unit.error, unit.restarts
        if unit and reported and not route.control_socket:
            status.restarts += unit.restarts
        if route.tunnel:
            status.pid = None  # on another machine
        if self.platform.terms.node_path:
            status.rpc_url = known.rpc_url or status.rpc_url
            self._check_record(status, is_silent=bool(unit) and reported is None)
        elif not route.control_socket and known.enode:
            _identify(status, known)
        elif unit and unit.rpc_url:
            status.rpc_url = unit.rpc_url
        status.rpc_url = self.spec.rpc.for_users(status.rpc_url)
        return status

    def _check_record(self, status: NodeStatus, *, is_silent: bool) -> None:
        """Reports a missing record of a node in a container whose directory is on this machine, and replaces paths
        inside the container. `is_silent`: its container exists, but its node program does not answer."""
        directory, inside = self.directory.node(status.name), re.escape(str(self.platform.terms.node_path))
        if status.error:
            status.error = re.sub(rf"(?<![\w./-]){inside}(?![\w.-])", lambda _: str(directory), status.error)
        path = directory / RECORD_NAME
        if (status.ready or is_silent) and not path.exists():
            if status.ready:
                status.error = f"{path}: missing; the node keeps running, but cannot restart without it"
            else:
                status.state = "failed"
                status.error = f"{directory}: the node's files are gone; restore them from a backup"

    async def builds(self) -> dict[str, ClientBuild]:
        """Returns the client build that each node runs, by name, without stopped nodes.

        Raises:
            UsageError: on this platform, nodes get another client in another way; the hint says how.
            NodeError: the nodes run a client that was given for this start only.
            NotRunningError: a running node program is too old to report its build.
        """
        strategy = self.spec.kubernetes.values.get("updateStrategy")
        if isinstance(strategy, dict) and strategy.get("type") == "RollingUpdate":
            raise UsageError(
                "kubernetes.values.updateStrategy: with RollingUpdate, Kubernetes upgrades the pods itself",
                hint=f"set kubernetes.image to the new image in {SPEC_NAME}, then run quorumkit up"
                f"; or remove updateStrategy",
            )
        units = await self.platform.units()
        restart = "quorumkit down, then quorumkit up"
        if self.spec.runtime == "process" and any(unit.build for unit in units.values()):
            raise NodeError(
                f"{self.directory.path}: the nodes run a client that was given for this start only",
                hint=f"restart without that client: {restart}",
            )
        builds = {}
        for status in await self.look():
            unit, name = units.get(status.name), status.name
            if unit and unit.build:
                version = unit.build.version or (status.build.version if status.build else self.spec.engine.version)
                builds[name] = replace(unit.build, version=version)
            elif status.state != "stopped" and self.spec.runtime == "process":
                if status.started and status.build is None:
                    raise NotRunningError(
                        f"{self.directory.path}: the node program is from an earlier Quorumkit and cannot report its "
                        "clients",
                        hint=f"restart the network: {restart}",
                    )
                build = status.build or recorded_build(self.directory.node(name))
                # Each node program gets the path of its client in the same way, so it cannot tell a client that
                # Quorumkit installed from the user's own.
                installed = build.binary and build.binary.startswith(str(cache_directory().absolute()))
                builds[name] = replace(build, binary=None) if installed else build
        return builds

    # Calls and connections.

    def is_near(self, name: str) -> bool:
        """Whether calls reach a node's program over its socket, and need no command in a container or pod."""
        return self.platform.route(name).control_socket is not None

    async def call(self, name: str, method: ControlMethod, *params: Any) -> Any:
        try:
            return await call_program(self.platform, name, method, *params)
        except RpcError as error:
            if error.code is None:  # no answer
                unit = (await self.platform.units()).get(name)
                if unit is None or unit.state == "stopped":
                    raise not_running(self.directory) from None
            raise

    async def connect(self, node: Node) -> Rpc:
        route = self.platform.route(node.name)
        if route.client_socket:
            return await IpcRpc.connect(route.client_socket, where=node.name)
        if route.tunnel:
            async with self._new_tunnels:
                return await TunnelRpc.open(route.tunnel, where=node.name, key_source=partial(self._key, node.name))
        return self.over_http(node)

    def over_http(self, node: Node) -> HttpRpc:
        """Returns a connection to a node's own URL. It uses the operator's key if the node requires a key."""
        return HttpRpc(node.endpoints.rpc_url, where=node.name, key_source=partial(self._key, node.name))

    async def _key(self, name: str, refused: str | None) -> str:
        """Returns a node's operator key, which changes when the node restarts."""
        if self._operator_keys.get(name, refused) == refused:
            self._operator_keys[name] = await self.call(name, "node_operator_key", name)
        return self._operator_keys[name]

    def tunnel(self, node: Node) -> Tunnel | None:
        """Returns the command that forwards the node's JSON-RPC to this machine; None if the node's URL can be reached
        from here."""
        tunnel = self.platform.route(node.name).tunnel
        url = self.spec.rpc.for_users(f"http://{LOOPBACK}:{RPC_PORT}")
        return Tunnel([*tunnel, str(RPC_PORT)], url) if tunnel else None

    # Commands for the user's terminal. Each first checks that the network's name is not another network's.

    def logs(self, names: Sequence[str], *, follow: bool, lines: int) -> Command:
        """Returns a command that prints the nodes' logs."""
        asyncio.run(self.platform.units())
        return self.platform.logs(names, follow=follow, lines=lines)

    def execute(self, node: Node, arguments: Sequence[str]) -> Command:
        """Returns a command that runs `arguments` where the node runs."""
        asyncio.run(self.platform.units())
        ipc = self.platform.route(node.name).client_socket
        environment = {
            "QUORUMKIT_NODE": node.name,
            "QUORUMKIT_ENODE": str(node.enode),
            "QUORUMKIT_ACCOUNT": node.identity.account,
            "QUORUMKIT_RPC_URL": self.spec.rpc.for_users(
                node.endpoints.rpc_url if ipc else f"http://{LOOPBACK}:{RPC_PORT}"
            ),
            "QUORUMKIT_IPC": str(ipc or Path("/node") / self.spec.engine_profile.ipc),
        }
        # `exec` can only allocate a terminal if we have one.
        return self.platform.command(node.name, arguments, environment, terminal=os.isatty(0) and os.isatty(1))

    def console(self, node: Node, *, execute: str | None) -> Command:
        """Returns the command that opens the client's console, or with `execute` evaluates this JavaScript."""
        if self.platform.route(node.name).client_socket:
            directory, binary = self.directory.node(node.name), self.directory.engine_override(self.spec)
            binary = binary or read_path_variable("QUORUMKIT_ENGINE_BINARY")  # set in a container
            return client_console(directory, state=self.directory.state, binary=binary, execute=execute)
        return self.execute(node, ["quorumkit", "console", *(["--exec", execute] if execute is not None else [])])

    # Files.

    async def copy(self, name: str, path: str, to: Path) -> None:
        """Copies a file of any size out of a node's directory; `path` is relative to that directory. `to` is a new file
        that only its owner can read. It appears once it is complete.

        Raises:
            UsageError: the path leads out of the node's directory.
            NodeError: the file does not exist, or cannot be read now.
        """
        async with self.platform.storage([name]) as storages:
            storage = storages[name]
            if storage.path:
                await asyncio.to_thread(copy_local, storage.path, path, to)
            elif storage.run:
                await copy_through(storage.run(read_command(path)), to, what=f"{name}: {path}")

    @contextlib.contextmanager
    def files(self, name: str) -> Iterator[Files]:
        """Opens a node's directory to read many files, whether the node runs or not. Not asynchronous, as reading the
        files is not.

        Raises:
            NodeError: the node's storage is gone.
            RuntimeUnavailableError: the platform cannot be reached.
        """
        with asyncio.Runner() as runner:  # a single event loop for both ends of the context
            context = self.platform.storage([name])
            storage = runner.run(context.__aenter__())[name]
            try:
                if storage.run:
                    yield VolumeFiles(storage.run, name)
                elif storage.path:
                    yield Tree(storage.path, follows_links=storage.follow_links)
            finally:
                runner.run(context.__aexit__(None, None, None))

    async def copy_restored(self, progress: Progress) -> Sequence[str]:
        """Copies restored nodes from the network directory to their storage, if the platform uses separate storage.
        Leaves nodes that an earlier call copied as they are. Returns the names of the nodes.

        Raises:
            NodeError: the storage of a node holds another node.
        """
        names = restored_nodes(self.directory)
        if not names or self._programs():
            return []
        progress("creating the nodes' storage")
        async with self.platform.storage(names, create=True) as storages:
            for done, (name, storage) in enumerate(storages.items()):
                progress("copying nodes to their storage", done, len(names))
                if storage.run:
                    await copy_to_storage(storage.run, self.directory.node(name), name=name, volume=storage.name)
        return names


_FORWARDING = re.compile(rb"Forwarding from 127\.0\.0\.1:(\d+) ")


class TunnelRpc(HttpRpc):
    """JSON-RPC through a command that forwards a local port, which ends when the connection is closed."""

    def __init__(self, process: Process, port: int, *, where: str, key_source: KeySource) -> None:
        super().__init__(f"http://{LOOPBACK}:{port}", where=where, key_source=key_source)
        self._process = process

    @classmethod
    async def open(cls, tunnel: Sequence[str], *, where: str, key_source: KeySource) -> TunnelRpc:
        """Starts the command and connects. `tunnel` is as in `Route`.

        Raises:
            RpcError: the node cannot be reached.
        """
        process = await start([*tunnel, f":{RPC_PORT}"], stderr=STDOUT)
        assert process.stdout is not None
        try:
            async with asyncio.timeout(PORT_FORWARD_TIMEOUT):
                line = await process.stdout.readline()
        except BaseException as error:
            await end(process)
            if isinstance(error, TimeoutError):
                raise RpcError(f"{where}: not reached in {PORT_FORWARD_TIMEOUT:g} s") from None
            raise
        match = _FORWARDING.match(line)
        if match is None:
            await end(process)
            raise RpcError(f"{where}: {line.decode('utf-8', 'replace').strip() or 'port-forward ended'}")
        return cls(process, int(match[1]), where=where, key_source=key_source)

    async def close(self) -> None:
        await super().close()
        await end(self._process)


def _identify(status: NodeStatus, known: NodeStatus) -> None:
    """Sets the URL for this machine, and the identity that is recorded here."""
    for field in ("rpc_url", "enode", "account", "tm_key", "validator_address", "further_keys"):
        setattr(status, field, getattr(known, field))
    status.expected_peers = status.expected_peers or known.expected_peers


def _by_name(names: Sequence[str], nodes: Sequence[dict[str, Any]]) -> dict[str, NodeStatus]:
    """Parses a node program's answer to `node_status`. A program of a single node may not know the node's name."""
    statuses = [NodeStatus.from_json(value) for value in nodes]
    return {names[0]: statuses[0]} if len(names) == len(statuses) == 1 else {each.name: each for each in statuses}


async def _statuses_at(socket: Path, names: Sequence[str]) -> dict[str, NodeStatus] | None:
    """Returns the statuses that a node program reports, by node; None if it does not answer."""
    with contextlib.suppress(RpcError):
        async with await IpcRpc.connect(socket) as control:
            return _by_name(names, await control.call("node_status"))
    return None


# Status of nodes in containers or pods, which only another node can reach.


async def ask_through(platform: Platform, hosts: Mapping[str, str]) -> dict[str, NodeStatus]:
    """Returns the statuses that running node programs report, by node. One node asks all of them, so that this takes a
    single command. `hosts` are the nodes' addresses for each other."""
    for name in [*hosts][:3]:  # the first one may be about to stop
        command = await asyncio.to_thread(platform.command, name, ["sh", "-c", status_script(hosts.values())], {})
        with contextlib.suppress(RuntimeUnavailableError):
            statuses = parse_statuses(await output_of(command.arguments, directory=command.directory))
            await asyncio.gather(*(_add_private_details(platform, each) for each in statuses.values()))
            return statuses
    return {}


async def _add_private_details(platform: Platform, status: NodeStatus) -> None:
    """Asks the node program for the addresses and parties of private contracts, which its health port hides."""
    if lacks_private_details(status):
        with contextlib.suppress(QuorumkitError):
            [own] = await call_program(platform, status.name, "node_status")
            whole = NodeStatus.from_json(own)
            status.figures, status.problems = whole.figures, whole.problems


def status_script(hosts: Iterable[str]) -> str:
    """Returns a shell script that requests the status of all these node programs concurrently. Run on one node, it
    needs a single command for any number of nodes."""
    # wget's own -T crashes Debian's static busybox 1.35.
    ask = f"busybox timeout {STATUS_TIMEOUT} wget -q -O - http://$host:{HEALTH_PORT}/status"
    return f"for host in {' '.join(hosts)}; do {ask} & done 2>/dev/null; wait"


def parse_statuses(output: str) -> dict[str, NodeStatus]:
    """Returns the statuses by node, without nodes that did not answer."""
    statuses: dict[str, NodeStatus] = {}
    for line in output.splitlines():
        with contextlib.suppress(ValueError, LookupError, TypeError, AttributeError):
            status = NodeStatus.from_json(json.loads(line)[0])
            statuses[status.name] = status
    return statuses


# Calls to a node program. In most containers and pods its control socket is on a volume that only a command inside can
# reach, so `quorumkit node call` forwards the request there.


async def call_program(platform: Platform, name: str, method: ControlMethod, *params: Any) -> Any:
    """Calls a method of the node program that runs the node `name`: over its control socket, or else through a command
    beside it.

    Raises:
        NotRunningError: the container or pod does not run, or cannot be reached.
        RpcError: the node program refuses, or does not answer.
    """
    if socket := platform.route(name).control_socket:
        async with await IpcRpc.connect(socket, where=name) as control:
            try:
                return await control.call(method, *params, timeout=CONTROL_TIMEOUT)
            except RpcError as error:
                if not is_unknown_method(error):
                    raise
                message = f"{name}: the node runs an earlier Quorumkit, which has no method {method}"
                raise _no_such_method(message, unknown_to_first_release(name).hint) from None
    command = await asyncio.to_thread(platform.command, name, ["quorumkit", "node", "call", method, "--json"], {})
    async with running(await start(command.arguments, stdin=PIPE, directory=command.directory)) as process:
        try:
            async with asyncio.timeout(CALL_TIMEOUT):
                output, stderr = await process.communicate(json.dumps(params).encode())
        except TimeoutError:
            raise RpcError(f"{name}: no answer in {CALL_TIMEOUT:g} s") from None
    return _result(output, stderr, where=name)


def _no_such_method(message: str, hint: str | None) -> RpcError:
    """Returns the error by which callers recognise a node program that lacks a method, as earlier releases do."""
    error = RpcError(message, hint=hint)
    error.code = METHOD_NOT_FOUND
    return error


def _result(output: bytes, stderr: bytes, *, where: str) -> Any:
    text = output.decode("utf-8", "replace")
    try:
        answer = json.loads(text)
    except ValueError:
        answer = None
    if isinstance(answer, dict) and "result" in answer:
        return answer["result"]
    error = answer.get("error") if isinstance(answer, dict) else None
    lines = stderr.decode("utf-8", "replace").strip().splitlines() or [text.strip() or "no reason given"]
    reason = str(error.get("message")) if isinstance(error, dict) else lines[-1]
    if "no such command" in reason.lower():  # releases before 0.2.0
        raise _no_such_method(
            f"{where}: the node's image is older than this Quorumkit and does not support this",
            "build a new image with `quorumkit image build`, and start the nodes with it",
        )
    if isinstance(error, dict):
        if error.get("kind") == NotRunningError.__name__:
            raise NotRunningError(f"{where}: the node program is not running")
        if re.search(r"\bno method node_\w+", reason):  # the command's output does not have the error's code
            raise _no_such_method(reason, error.get("hint"))
        raise RpcError(reason, hint=error.get("hint"))
    raise NotRunningError(f"{where}: cannot be reached: {lines[-1]}", hint="see `quorumkit status`")


# The console of a node on this machine, or inside the node's container.


def client_console(directory: Path, *, state: Path, binary: Path | None, execute: str | None) -> Command:
    """Returns the command that opens the client's console on the node in that directory. `state` is its node program's
    state directory, and `binary` the client, if it is not the one that Quorumkit installed.

    Raises:
        NotRunningError: the client is not running, or its binary is not found.
    """
    record = read_record(directory)
    requested, engine = record.engine, engine_of(record)
    found = installer_of(requested.kind, record.consensus.kind).find(
        requested.version, override=binary, image=requested.image, alone=True
    )
    if found is None or not (directory / engine.ipc).exists():
        raise NotRunningError(f"{record.name}: the client is not running", hint=f"see `quorumkit logs {record.name}`")
    # The script runs with the node's rights, so it must be in a directory that nobody else can write to, not in /tmp.
    script = private_directory(state).absolute() / f"console-{record.name}.js"
    write_atomic(script, console_script(str(directory.absolute())).encode(), mode=SECRET_MODE, durable=False)
    command = engine.console_command(found.path, script=str(script), execute=execute, folder=Path.cwd())
    return Command(command, directory, failure=None if execute is None else engine.console_failure)
