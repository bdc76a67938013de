"""Controls a node that Quorumkit did not start itself: a pod's, or one that its operator runs with `node run`."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import AsyncGenerator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

import psutil

from quorumkit.engines.base import Binary, installer_of
from quorumkit.engines.binaries import installer_for, only_for
from quorumkit.engines.node_files import client_of
from quorumkit.errors import CorruptFileError, NotRunningError, RpcError, UsageError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.network import Network, NodeEndpoints
from quorumkit.model.node_record import ClientBuild, NodeRecord, read_record, record_build
from quorumkit.model.spec import NetworkSpec
from quorumkit.node.control import SOCKET_NAME
from quorumkit.platforms.base import CONTROL_TIMEOUT, PROGRAMS_POLL, Command, PlatformTerms, Route, Storage, Unit
from quorumkit.platforms.credentials import pass_credentials
from quorumkit.platforms.launch import Launch, read_launch
from quorumkit.platforms.node_program import program_of, spawn
from quorumkit.platforms.storage import Inventory
from quorumkit.util.reporting import Progress
from quorumkit.util.tasks import run_in_thread, until

_IN_CONTAINER = Path("/node")
"""The node's directory in a container or pod."""


async def regain_record(directory: NetworkDirectory) -> None:
    """Starts a stopped member's node whose record is damaged, as by a loss of power, and waits until it has written
    the record again. No command can open the directory before."""
    node = directory.path.absolute()

    async def find_record() -> NodeRecord | None:
        with contextlib.suppress(CorruptFileError):
            return read_record(node)
        return None

    launch, program = None if await find_record() else read_launch(node), program_of(node)
    if launch and "exchange" in launch.options and node.stat().st_uid == os.geteuid():
        with program.starting_or_stopping():
            if not program.process():
                await spawn(program, launch.arguments(node))
        with contextlib.suppress(TimeoutError):  # the command then names the file
            async with asyncio.timeout(CONTROL_TIMEOUT):
                await until(find_record)


class SingleNodePlatform:
    """The node in a `NodeDirectory`. See `Platform`.

    If the operator started the node program by hand, its options are noted (`Launch`), and it can be ended and started
    again. If something else runs the program, only the node in it is stopped and started.
    """

    def __init__(self, directory: NetworkDirectory, spec: NetworkSpec, *, binary: Path | None = None) -> None:
        self._directory = directory
        self._spec = spec
        self._path = directory.path.absolute()
        self._name = read_record(self._path).name
        self._binary = binary or directory.engine_override(spec)
        self._program = program_of(directory.path)
        self.terms = PlatformTerms("node program", "`quorumkit logs`", PROGRAMS_POLL)

    def manager(self) -> tuple[str, str] | None:
        """Returns what runs the node program, and the command that shows its log; None if the operator does."""
        network = NetworkDirectory(self._path.parent.parent)
        if self._path == _IN_CONTAINER:
            return "its container", "`kubectl logs` or `docker logs`"
        if network.exists() and network.nodes == self._path.parent:
            return f"the network in {network.path}", f"`quorumkit logs {self._name}`"
        with contextlib.suppress(psutil.Error):
            if (process := self._program.process()) and process.environ().get("SYSTEMD_EXEC_PID") == str(process.pid):
                return "systemd", "`journalctl -u UNIT`"
        return None

    def launch(self) -> Launch:
        """Returns how the operator starts the node program, and notes it if the program runs.

        Raises:
            UsageError: something else runs the program, or the directory is another user's.
            NotRunningError: no command has seen the program run.
        """
        if manager := self.manager():
            raise UsageError(
                f"{self._name}: {manager[0]} runs this node, and decides how it starts",
                hint="make the change there: in its image, its unit or its network directory",
            )
        if self._path.stat().st_uid != os.geteuid():  # its options can name any program
            raise UsageError(f"{self._directory.path}: belongs to another user", hint="run the command as its owner")
        if launch := self.noted_launch():
            return launch
        raise NotRunningError(
            f"{self._directory.path}: not running, and its options are not known",
            hint="start it with its `node run` command; `quorumkit up` then notes the options",
        )

    def noted_launch(self) -> Launch | None:
        """Notes the options of a running node program that has only this node. Returns the noted options."""
        if self._program.state.parent == self._path and self._path != _IN_CONTAINER:
            with contextlib.suppress(psutil.Error):
                if process := self._program.process():
                    Launch.of(process, self._path).write(self._path)
        return read_launch(self._path)

    def install(self, progress: Progress | None) -> ClientBuild:
        self.launch()
        named = str(self._binary.absolute()) if self._binary else None
        found = self._client(self._binary, progress)
        return replace(
            client_of(self._spec), binary=named, digest=found.sha256, cometbft_digests=found.cometbft_digests
        )

    def _client(self, override: Path | None, progress: Progress | None) -> Binary:
        """Returns the spec's client. With `progress`, installs what is missing of it and of its helper programs."""
        requested, installer = self._spec.engine, only_for([self._path], installer_for(self._spec))
        if progress:
            return installer.install(requested.version, override=override, image=requested.image, progress=progress)
        if found := installer.find(requested.version, override=override, image=requested.image, alone=True):
            return found
        raise NotRunningError(f"{requested.kind} {requested.version} is not built yet")

    def endpoints(self, present: Sequence[NodeEndpoints | None]) -> list[NodeEndpoints]:
        return [read_record(self._path).endpoints]

    def needs_first_format(self) -> bool:
        return False

    def write_files(self, network: Network | None) -> None:
        """Writes nothing: the node program writes the node's files."""

    async def check(self) -> Inventory:
        return Inventory(running=bool(await self.units()))

    async def units(self) -> Mapping[str, Unit]:
        """Asks the control socket, as a node program in a container has another pid there."""
        with contextlib.suppress(NotRunningError):
            with contextlib.suppress(RpcError):  # it is starting
                await (await self._program.connect()).close()
            return {self._name: Unit("unknown")}
        return {}

    async def start(self, names: Sequence[str] | None, progress: Progress) -> bool:
        await pass_credentials(self._spec, [self._path], [self._program], is_up=names is None)
        if names is not None or await self.units():
            self.noted_launch()
            await self._program.call("node_start", [self._name])
            return False
        if manager := self.manager():
            raise NotRunningError(f"{self._directory.path}: not running", hint=f"start {manager[0]}")
        launch = self.launch().with_client(self._binary) if self._binary else self.launch()
        await run_in_thread(self._client, self._path / launch.client if launch.client else None, progress)
        progress("starting the node program")
        with self._program.starting_or_stopping():
            if not self._program.process():
                await spawn(self._program, launch.arguments(self._path))
        return True

    async def stop(self, names: Sequence[str] | None, progress: Progress, *, delete_storage: bool = False) -> bool:
        if names is None and not self.manager():
            self.noted_launch()
            with self._program.starting_or_stopping():
                return await self._program.end(lambda _: progress("stopping"))
        if names is None and not await self.units():
            return False
        await self._program.call("node_stop", [self._name])
        return True

    async def restart(self, names: Sequence[str], build: ClientBuild | None = None) -> None:
        await pass_credentials(self._spec, [self._path], [self._program])
        if build is None:
            await self._program.call("node_restart", [self._name])
            return
        installer = installer_of(self._spec.engine.kind, self._spec.consensus.kind)
        override = Path(build.binary) if build.binary else None
        found = await asyncio.to_thread(installer.find, build.version, override=override, image=build.image, alone=True)
        launch = self.launch().with_client(found.path if found else override).with_cometbft(build.cometbft)
        with self._program.starting_or_stopping():
            await self._program.end(lambda _: None)
            launch.write(self._path)
            record_build(self._path, build)
            await spawn(self._program, launch.arguments(self._path))

    def command(
        self, name: str, arguments: Sequence[str], environment: Mapping[str, str], *, terminal: bool = False
    ) -> Command:
        return Command([*arguments], self._path, dict(environment))

    def logs(self, names: Sequence[str], *, follow: bool, lines: int) -> Command:
        """Shows the file that the node program writes: one of `--logs`, or the one that its output was sent to."""
        launch, manager = self.noted_launch(), self.manager()
        file = launch.log_file(self._path) if launch else self._program.state / "logs" / f"{self._name}.log"
        if not (file and file.is_file()):
            raise UsageError(
                f"{self._name} writes its log to standard output, which {manager[0] if manager else 'no file'} keeps",
                hint=f"see {manager[1]}" if manager else "restart it with `quorumkit down` and `quorumkit up`",
            )
        return Command(["tail", f"--lines={lines}", *(["-F"] if follow else []), str(file)], self._path)

    def route(self, name: str) -> Route:
        return Route(self._program.state / SOCKET_NAME, self._path / self._spec.engine_profile.ipc)

    @contextlib.asynccontextmanager
    async def storage(self, names: Sequence[str], *, create: bool = False) -> AsyncGenerator[dict[str, Storage]]:
        self.noted_launch()  # a copy of the directory needs it to start
        yield {self._name: Storage(self._path, follow_links=True)}
