"""Runs nodes as processes on this machine.

Detached node programs run the nodes: one for all nodes, or one for each if the nodes create their own keys. Each of
these works on its own node directory only, and agrees with the others over HTTP. The network directory then has only
the user's files and the join secret.
"""

from __future__ import annotations

import asyncio
import contextlib
import shutil
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from quorumkit.engines.base import Binary, Installer, engine_of
from quorumkit.engines.binaries import installer_for, only_for
from quorumkit.engines.node_files import client_of
from quorumkit.engines.transaction_managers import manager_of
from quorumkit.errors import (
    CorruptFileError,
    EngineError,
    NodeError,
    NotRunningError,
    QuorumkitError,
    RuntimeUnavailableError,
)
from quorumkit.model.consensus import consensus_of
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.directory_owner import check_may_start
from quorumkit.model.network import Network, NodeEndpoints, node_name, node_names
from quorumkit.model.node_keys import load_identity
from quorumkit.model.node_record import (
    RECORD_NAME,
    ClientBuild,
    has_first_format,
    read_record,
    record_build,
)
from quorumkit.model.seal import if_sealing
from quorumkit.model.spec import NetworkSpec, gateway_endpoint
from quorumkit.model.spec_file import SPEC_NAME
from quorumkit.node.control import HEALTH_PORT_VARIABLE, SOCKET_NAME
from quorumkit.node.programs import lost_program, not_restarted
from quorumkit.platforms.addons import CONFIG, gateway_config
from quorumkit.platforms.base import CONTROL_TIMEOUT, PROGRAMS_POLL, Command, PlatformTerms, Route, Storage, Unit
from quorumkit.platforms.credentials import pass_credentials
from quorumkit.platforms.founder import prepare_founding_mark
from quorumkit.platforms.identities import ensure_join_secret
from quorumkit.platforms.node_program import NodeProgram, NodePrograms, all_of, spawn
from quorumkit.platforms.ports import choose_each, held_ports, lost_records, port_error, port_is_free
from quorumkit.platforms.reservations import open_reservations
from quorumkit.platforms.storage import Inventory
from quorumkit.util.addresses import LOOPBACK, Endpoint
from quorumkit.util.files import private_directory, read_json, to_json, write_atomic, write_if_changed
from quorumkit.util.reporting import Progress
from quorumkit.util.systems import require_linux, require_linux_for_link

if TYPE_CHECKING:
    from quorumkit.platforms.member_ports import MemberPorts


class ProcessPlatform:
    """Runs nodes with node programs in the background. See `Platform`."""

    def __init__(
        self,
        directory: NetworkDirectory,
        spec: NetworkSpec,
        *,
        binary: Path | None = None,
        tm_binary: Path | None = None,
    ) -> None:
        """`binary` and `tm_binary` replace the client and the transaction manager of the spec."""
        self._directory = directory
        self._spec = spec
        self._engine = engine_of(spec)
        self._exchanged = spec.identities == "exchanged"
        self._programs = _programs(directory, spec)
        self._started: set[NodeProgram] = set()
        """Node programs that this object has started, if each node has one."""
        named = directory.engine_override(spec)
        self._binary = binary or named
        self._tm_binary = tm_binary or directory.manager_override(spec)
        is_in_spec = binary and named and binary.expanduser().absolute() == named.absolute()
        self._temporary_client = None if is_in_spec else binary
        """Client binary for this start only. The spec's client is in the nodes' records."""
        see = "`quorumkit logs NODE`" if self._exchanged else str(self._programs.distinct[0].log_path)
        self.terms = PlatformTerms("node program", see, PROGRAMS_POLL)

    def install(self, progress: Progress | None) -> ClientBuild:
        requested, installer = self._spec.engine, self._installer()
        if progress is None:
            return self._build(self._find(requested.version, override=self._binary, image=requested.image))
        check_may_start(self._directory)
        if self._spec.link.port:
            require_linux_for_link()
        if if_sealing(self._spec.keys):
            require_linux("a node with sealed keys", otherwise=f"remove keys.seal from {SPEC_NAME}")
        binary = installer.install(requested.version, override=self._binary, image=requested.image, progress=progress)
        if self._spec.gateway and shutil.which("haproxy") is None:
            raise RuntimeUnavailableError(
                "gateway: haproxy is not on PATH",
                hint=f"install it (apt-get install haproxy, brew install haproxy), or remove gateway from {SPEC_NAME}",
            )
        if self._spec.transaction_manager is not None:
            manager = manager_of(self._spec.transaction_manager.kind)
            manager.find(override=self._tm_binary)
            for name in self._programs:
                manager.check_place(self._directory.node(name))
        return self._build(binary)

    def _installer(self) -> Installer:
        return only_for(map(self._directory.node, self._programs), installer_for(self._spec))

    def _build(self, binary: Binary) -> ClientBuild:
        build = replace(client_of(self._spec), digest=binary.sha256, cometbft_digests=binary.cometbft_digests)
        return (
            replace(build, binary=str(self._binary.absolute()) if self._binary else None) if self._exchanged else build
        )

    def _find(self, version: str, *, override: Path | None = None, image: str | None = None) -> Binary:
        """Returns the installed client of that version.

        Raises:
            NotRunningError: the client is not installed.
        """
        binary = self._installer().find(version, override=override, image=image, alone=True)
        if binary is None:
            raise NotRunningError(f"{self._engine.kind} {version} is not built yet", hint="`quorumkit up` builds it")
        return binary

    def endpoints(self, present: Sequence[NodeEndpoints | None]) -> list[NodeEndpoints]:
        spec = self._spec
        if spec.member:
            return [self._member_ports().endpoints]
        runs = self._programs.any_runs()
        # `start` ends orphaned clients, so their ports count as free.
        is_free = not runs and not self._programs.any_orphan()
        running = frozenset() if is_free else _listening(present)
        if is_free:
            _check_free(spec)
        started = self._engine.has_chain(self._directory.node(node_name(1)))
        extra_ports = self._engine.ports(spec.consensus.kind)
        kept = {"p2p", *extra_ports} if started and consensus_of(spec.consensus.kind).has_fixed_addresses else set()
        total = spec.nodes.total

        with open_reservations(self._directory.path) as reservations:

            def choose(kind: str, port_of: Callable[[NodeEndpoints], int | None]) -> list[int]:
                return choose_each(
                    reservations,
                    kind,
                    getattr(spec.ports, kind, None),
                    total,
                    held=held_ports(present, port_of),
                    running=running,
                    fixed=runs or kind in kept,
                    gone=spec.nodes.removed,
                    lost=lost_records(present),
                )

            rpc = choose("rpc", lambda node: node.rpc_bind.port)
            p2p = choose("p2p", lambda node: node.p2p_bind.port)
            named = {name: choose(name, partial(_named_port, name)) for name in extra_ports}
            managed = spec.transaction_manager is not None
            tm = choose("tm", lambda node: node.tm.port if node.tm else None) if managed else [None] * total
        return [
            NodeEndpoints(
                p2p=Endpoint(LOOPBACK, p2p[index]),
                p2p_bind=Endpoint(LOOPBACK, p2p[index]),
                rpc_bind=Endpoint(spec.rpc_address(index + 1), rpc[index]),
                rpc_url=spec.rpc_url(index + 1, rpc[index]),
                ports={name: ports[index] for name, ports in named.items()},
                tm=_on_loopback(tm[index]),
                tm_bind=_on_loopback(tm[index]),
            )
            for index in range(total)
        ]

    def _member_ports(self) -> MemberPorts:
        from quorumkit.platforms.member_ports import member_ports  # `status` starts faster without it

        return member_ports(self._spec, self._directory.node(node_names(self._spec)[0]))

    def needs_first_format(self) -> bool:
        """Keeps the records in the format that a running node program can read."""
        return self._programs.any_runs() and any(has_first_format(self._directory.node(n)) for n in self._programs)

    def write_files(self, network: Network | None) -> None:
        """Writes the gateway's configuration, or the join secret."""
        if network is None:
            ensure_join_secret(self._directory.path)
            private_directory(self._directory.nodes)
        elif endpoint := gateway_endpoint(network.spec):
            nodes = {node.name: node.endpoints.rpc_bind.from_here for node in network.nodes}
            health = f'"${{{HEALTH_PORT_VARIABLE}}}"'
            path = self._directory.path / CONFIG
            path.parent.mkdir(exist_ok=True)
            write_if_changed(
                path, gateway_config(network.spec, endpoint, nodes, health_port=health, in_container=False)
            )

    async def check(self) -> Inventory:
        """Checks the directories of nodes that create their own keys. Such a directory is lost if the node's peers have
        another key on record than the node has now."""
        running = self._programs.any_runs()
        if not self._exchanged:
            return Inventory(running=running)
        records = {
            name: read_record(node)
            for name in self._programs
            if ((node := self._directory.node(name)) / RECORD_NAME).exists()
        }
        known = {peer.name: peer.enode.key for record in records.values() for peer in record.peers}
        lost = [
            name
            for name in self._programs
            if name in known.keys() - records.keys() and known[name] != _enode_key_in(self._directory.node(name))
        ]
        return Inventory(lost, running=running)

    async def units(self) -> dict[str, Unit]:
        units: dict[str, Unit] = {}
        for program in self._programs.distinct:
            if process := program.process():
                is_temporary = not self._exchanged and _BINARY in process.cmdline()
                unit = Unit("unknown", build=ClientBuild("") if is_temporary else None)
            elif program in self._started:
                unit = Unit("failed", f"the node program exited: {await asyncio.to_thread(program.last_error)}")
            else:
                continue
            units |= dict.fromkeys(self._programs.carried_by(program), unit)
        former = {program.state.parent.name: Unit("unknown") for program in self._programs.former if program.process()}
        return units | former

    async def start(self, names: Sequence[str] | None, progress: Progress) -> bool:
        await self._pass_credentials(is_up=names is None)
        if names is not None:
            await self._programs.call_each("node_start", names)
            return False
        check_may_start(self._directory)
        return await (self._start_each(progress) if self._exchanged else self._start_shared(progress))

    async def _pass_credentials(self, *, is_up: bool = False) -> None:
        nodes = [self._directory.node(name) for name in self._programs]
        await pass_credentials(self._spec, nodes, self._programs.distinct, is_up=is_up)

    async def _start_shared(self, progress: Progress) -> bool:
        (program,) = self._programs.distinct
        with program.starting_or_stopping():
            if program.process():
                await self._update_running(program)
                return False
            progress("starting the node program")
            try:
                await spawn(program, self._shared_arguments())
            except asyncio.CancelledError:  # Ctrl-C
                progress("interrupted: stopping what was started")
                await program.end(self._programs.stopping(progress))
                raise
            return True

    def _was_removed(self, name: str) -> bool:
        """Whether a command has removed the node. One that had lost its directory is only in the spec's list."""
        is_listed = int(name.removeprefix("node")) in self._spec.nodes.removed
        return (is_listed or (self._directory.removed / name).exists()) and not self._directory.node(name).exists()

    async def _update_running(self, program: NodeProgram) -> None:
        """Adds new nodes to the running node program, drops removed nodes, and starts stopped nodes."""
        names = [*self._programs]
        async with await program.connect(wait_for_start=True) as control:
            running_nodes = {status["name"] for status in await control.call("node_status")}
            if removed := sorted(filter(self._was_removed, running_nodes - {*names})):
                await control.call("node_drop", removed, timeout=CONTROL_TIMEOUT)
                running_nodes -= {*removed}
                await control.call("node_reload", sorted(running_nodes & {*names}))
            if not running_nodes <= set(names):
                raise NodeError(
                    f"{self._directory.path}: {len(running_nodes)} nodes are running, and the spec has {len(names)}",
                    hint="`quorumkit down`, then `quorumkit up`",
                )
            if new := [name for name in names if name not in running_nodes]:
                # Update the running nodes' peer lists before new nodes dial in.
                await control.call("node_reload", sorted(running_nodes))
                directories = [str(self._directory.node(name).absolute()) for name in new]
                await control.call("node_carry", directories)
            await control.call("node_start", names)

    def _shared_arguments(self) -> list[str]:
        """Returns the arguments for the node program that runs all nodes."""
        arguments = ["--logs", str(self._directory.logs.absolute())]
        arguments += ["--health", f"{LOOPBACK}:{self._spec.ports.health or 0}"]
        if self._spec.gateway:
            arguments += ["--gateway", str((self._directory.path / CONFIG).absolute())]
        if self._temporary_client:
            arguments += [_BINARY, str(self._temporary_client.absolute())]
        if self._tm_binary:
            arguments += ["--tm-binary", str(self._tm_binary.absolute())]
        return arguments

    async def _start_each(self, progress: Progress) -> bool:
        was_running = self._programs.any_runs()
        # Stop removed nodes first, as the others no longer accept them as peers.
        await self._programs.end([program for program in self._programs.former if program.process()], progress)
        arguments = self._own_arguments()
        started = 0

        async def start(name: str) -> None:
            nonlocal started
            program = self._programs[name]
            private_directory(self._directory.node(name))
            with program.starting_or_stopping():
                if program.process():
                    await program.call("node_start", [name], wait_for_start=True)
                else:
                    await spawn(program, arguments(name, self._binary, self._spec.engine.cometbft))
                    self._started.add(program)
            started += 1
            progress("starting node programs", started, len(self._programs))

        try:
            await all_of(start(name) for name in self._programs)
        except asyncio.CancelledError:  # Ctrl-C
            if not was_running:
                progress("interrupted: stopping what was started")
                await self.stop(None, progress)
            raise
        return not was_running

    def _own_arguments(self) -> Callable[[str, Path | None, Sequence[str]], list[str]]:
        """Chooses the ports. Returns a function that returns a node program's arguments, for a node's name, its
        client binary and its choice of CometBFT."""
        secret = ensure_join_secret(self._directory.path)
        places = (
            {name: self._member_ports().arguments for name in self._programs} if self._spec.member else self._places()
        )
        health = (self._spec.member and self._spec.health_bind) or f"{LOOPBACK}:0"
        mark = prepare_founding_mark(self._directory, self._spec)

        def arguments(name: str, binary: Path | None, cometbft: Sequence[str]) -> list[str]:
            return [
                *("--logs", str(self._logs_of(name).absolute()), "--health", str(health), "--exchange"),
                *("--spec", str(self._directory.spec.absolute()), "--join-secret-file", str(secret.absolute())),
                *places[name],
                *(["--founded", str(mark.absolute())] if mark else []),
                *([_BINARY, str(binary.absolute())] if binary else []),
                *(["--cometbft", ",".join(cometbft)] if cometbft else []),
            ]

        return arguments

    def _places(self) -> dict[str, list[str]]:
        """Returns the arguments with each node's ordinal, ports and peers, in a directory that has all nodes."""
        from quorumkit.membership.store import ExchangeStore  # `status` starts faster without these
        from quorumkit.platforms.member_ports import MemberPorts

        names = [*self._programs]
        endpoints = self.endpoints([self._endpoints_on_disk(name) for name in names])
        exchanges = [Endpoint(LOOPBACK, port) for port in self._choose_exchange_ports()]
        agreed = next(
            (nodes for name in names if (nodes := ExchangeStore(self._directory.node(name)).locked_nodes())), 0
        )
        """Number of nodes that agreed on the genesis; 0 before that."""
        return {
            name: [
                *("--ordinal", str(index + 1), "--peers", ",".join(map(str, exchanges))),
                *MemberPorts(exchanges[index], endpoints[index]).arguments,
                *(["--agreed-nodes", str(agreed)] if agreed and index >= agreed else []),
            ]
            for index, name in enumerate(names)
        }

    def _choose_exchange_ports(self) -> list[int]:
        """Chooses a port for each node's key exchange. Keeps the ports from before if possible, so that peers find each
        other without a search."""
        path = self._directory.state / "exchange-ports.json"
        held: list[int] = []
        with contextlib.suppress(FileNotFoundError, QuorumkitError, KeyError, TypeError, ValueError):
            saved = read_json(path, what="list of ports")
            existing = [name for name in self._programs if self._directory.node(name).exists()]
            held = [int(port) for port in saved.get("all") or range(saved["first"], saved["first"] + len(existing))]
        running = frozenset(held if self._programs.any_runs() else ())
        with open_reservations(self._directory.path) as reservations:
            requested_port = self._spec.ports.exchange
            ports = choose_each(
                reservations, "exchange", requested_port, len(self._programs), held=held, running=running
            )
        write_atomic(path, to_json({"first": ports[0], "all": ports}), durable=False)
        return ports

    def _endpoints_on_disk(self, name: str) -> NodeEndpoints | None:
        directory = self._directory.node(name)
        return read_record(directory).endpoints if (directory / RECORD_NAME).exists() else None

    async def stop(self, names: Sequence[str] | None, progress: Progress, *, delete_storage: bool = False) -> bool:
        """Stops nodes. There is no storage to delete, as all files are in the network directory."""
        if names is not None:
            await self._programs.call_each("node_stop", names)
            return True
        self._started.clear()
        return await self._programs.end([*self._programs.distinct, *self._programs.former], progress)

    async def restart(self, names: Sequence[str], build: ClientBuild | None = None) -> None:
        await self._pass_credentials()
        if build is None or not self._exchanged:
            for node in [self._directory.node(name) for name in names]:
                if build:
                    await asyncio.to_thread(record_build, node, build)
            await self._programs.call_each("node_restart", names)
            return
        # The node programs write their nodes' records themselves, from the spec and their arguments.
        check_may_start(self._directory)
        named = Path(build.binary) if build.binary else None
        try:
            binary = (await asyncio.to_thread(self._find, build.version, override=named, image=build.image)).path
        except EngineError as error:
            raise not_restarted(", ".join(names), lost_program(error, build.version)) from None
        arguments = await asyncio.to_thread(self._own_arguments)
        for name in names:
            program = self._programs[name]
            with program.starting_or_stopping():
                await program.end(lambda nodes: None)
                await spawn(program, arguments(name, binary, build.cometbft))
                self._started.add(program)

    def command(
        self, name: str, arguments: Sequence[str], environment: Mapping[str, str], *, terminal: bool = False
    ) -> Command:
        return Command([*arguments], self._directory.node(name).absolute(), dict(environment))

    def logs(self, names: Sequence[str], *, follow: bool, lines: int) -> Command:
        files = [self._logs_of(name) / f"{name}.log" for name in names]
        # A node that failed before its client started has only the log of its node program.
        files = [
            file if file.exists() else self._programs[name].log_path for name, file in zip(names, files, strict=True)
        ]
        missing = [name for name, file in zip(names, files, strict=True) if not file.exists()]
        if missing:
            raise NotRunningError(
                f"no log of {', '.join(missing)} yet",
                hint="start the network: quorumkit up",
            )
        # -F follows the new file when the log is rotated.
        arguments = ["tail", f"--lines={lines}", *(["-F"] if follow else [])]
        return Command([*arguments, *(str(file.absolute()) for file in dict.fromkeys(files))], self._directory.path)

    def _logs_of(self, name: str) -> Path:
        return self._programs[name].state / "logs"

    def route(self, name: str) -> Route:
        return Route(
            control_socket=self._programs[name].state.absolute() / SOCKET_NAME,
            client_socket=self._directory.node(name).absolute() / self._engine.ipc,
        )

    @contextlib.asynccontextmanager
    async def storage(self, names: Sequence[str], *, create: bool = False) -> AsyncGenerator[dict[str, Storage]]:
        yield {name: Storage(self._directory.node(name), follow_links=True) for name in names}


_BINARY = "--engine-binary"


def _programs(directory: NetworkDirectory, spec: NetworkSpec) -> NodePrograms:
    """Returns the node programs that run the spec's nodes."""
    nodes, former = {name: directory.node(name) for name in node_names(spec)}, directory.former_nodes(spec)
    if spec.identities == "exchanged":

        def own(node: Path) -> NodeProgram:
            return NodeProgram(node / ".state", [node], network=directory.path)

        return NodePrograms({name: own(node) for name, node in nodes.items()}, [own(node) for node in former])
    shared = NodeProgram(directory.state, [*nodes.values()], network=directory.path, former=former)
    return NodePrograms(dict.fromkeys(nodes, shared))


def _enode_key_in(node: Path) -> str | None:
    try:
        return load_identity(node).enode_key
    except CorruptFileError:  # missing or incomplete keys
        return None


def _check_free(spec: NetworkSpec) -> None:
    """Checks the ports that the network has only once.

    Raises:
        PortError: a port is taken.
    """
    gateway = gateway_endpoint(spec)
    for kind, port in {"health": spec.ports.health, "gateway": gateway.port if gateway else None}.items():
        if port and not port_is_free(port):
            raise port_error(kind, port, f"set another ports.{kind} in {SPEC_NAME}")


def _on_loopback(port: int | None) -> Endpoint | None:
    return Endpoint(LOOPBACK, port) if port else None


def _named_port(name: str, endpoints: NodeEndpoints) -> int | None:
    return endpoints.ports.get(name)


def _listening(present: Sequence[NodeEndpoints | None]) -> frozenset[int]:
    return frozenset(
        port
        for node in present
        if node
        for port in (
            node.rpc_bind.port,
            node.p2p_bind.port,
            *node.ports.values(),
            node.tm_bind.port if node.tm_bind else None,
        )
        if port
    )
