"""Starts, finds and stops node programs in the background."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import math
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Collection, Coroutine, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from quorumkit.engines.process_spec import MARK, STOP_TIMEOUT
from quorumkit.engines.transaction_managers import managers
from quorumkit.errors import NodeError, NotRunningError, RpcError
from quorumkit.ethereum.rpc import IpcRpc
from quorumkit.model.directory import NetworkDirectory
from quorumkit.node.control import INFO_NAME, SOCKET_NAME, read_info
from quorumkit.platforms.base import CONTROL_POLL, CONTROL_TIMEOUT, PROGRAMS_POLL
from quorumkit.util.commands import without_secrets
from quorumkit.util.files import SECRET_MODE, private_directory, state_directory
from quorumkit.util.reporting import Progress
from quorumkit.util.tasks import result_of, retry

if TYPE_CHECKING:
    import psutil

    from quorumkit.model.control_methods import ControlMethod


PROGRAM_LOG = "supervisor.log"

_STATE = "--state"
_SUBCOMMAND = ["node", "run", _STATE]

_LEGACY_FLAGS = {"--datadir", *(manager.config for manager in managers())}
"""Flags of clients and transaction managers. They identify processes that an earlier version started, without `MARK` in
their environment."""


class NodeProgram:
    """A node program, running or not."""

    def __init__(self, state: Path, nodes: Sequence[Path], *, network: Path, former: Sequence[Path] = ()) -> None:
        """Describes the node program with the state directory `state`. `nodes` are the directories of its nodes,
        `former` those of removed nodes. `network` names the network in messages."""
        self.state = state
        self._nodes = nodes
        self._former = former
        self._network = network

    @property
    def log_path(self) -> Path:
        return self.state / PROGRAM_LOG

    def process(self) -> psutil.Process | None:
        """Returns the running process, if there is one. Checks its creation time too, as another process may have its
        pid by now. If `supervisor.json` is missing or outdated (a backup was restored over the directory), finds the
        process by its open log file."""
        info, is_there = read_info(self.state), self._control_socket.exists()
        if info is None and not is_there:
            return None
        import psutil  # `status` of a stopped network starts faster without it

        if info is not None:
            with contextlib.suppress(psutil.Error):
                process = psutil.Process(info["pid"])
                alive = abs(process.create_time() - info["created"]) < 1 and process.status() != psutil.STATUS_ZOMBIE
                if alive and not self._uses_another_directory(process):
                    return process
        # Without a control socket the process cannot be reached, and may belong to an earlier directory of the same
        # path.
        return process_writing(self.log_path, _SUBCOMMAND) if is_there else None

    def last_error(self) -> str:
        """Returns the last error in the node program's log, with its remedy."""
        # A program removes the files that `process` looks for before it writes its error.
        if exiting := process_writing(self.log_path, _SUBCOMMAND):
            _ends(exiting, CONTROL_TIMEOUT)
        lines = self.log_path.read_text(encoding="utf-8", errors="replace").strip().splitlines()
        error = next((line for line in reversed(lines) if line.startswith("error: ")), f"see {self.log_path}")
        hint = f" ({lines[-1].removeprefix('  try: ')})" if lines[-2:-1] == [error] and "  try: " in lines[-1] else ""
        return error.removeprefix("error: ") + hint

    def is_orphaned(self) -> psutil.Process | None:
        """Returns the process of a node program whose state directory was deleted, for example by `rm -rf`. Such a
        process can only be killed. A process whose directory was moved does not count."""
        return None if self.process() else process_writing(self.log_path, _SUBCOMMAND, only_removed=True)

    def _uses_another_directory(self, process: psutil.Process) -> bool:
        """Returns whether the process uses another existing state directory, of which this one is a copy. A process
        whose directory was moved has a path that no longer exists."""
        arguments = process.cmdline()
        if _STATE not in arguments[:-1]:
            return False
        used = Path(arguments[arguments.index(_STATE) + 1])
        return used.exists() and not (self.state.exists() and used.samefile(self.state))

    async def connect(self, *, wait_for_start: bool = False) -> IpcRpc:
        """Connects to the control socket. With `wait_for_start`, waits for a node program that is still starting.

        Raises:
            NotRunningError: the node program is not running.
            RpcError: the node program cannot be reached.
        """

        async def reach() -> IpcRpc:
            runs = self.process() is not None
            try:
                # Try even if no process was found: a node program in a container has another pid there.
                return await IpcRpc.connect(self._control_socket, where="the node program")
            except RpcError:
                if runs:
                    raise
                hint = "start it: quorumkit up"
                raise NotRunningError(f"{self._network}: not running", hint=hint) from None

        return await retry(reach, every=CONTROL_POLL, timeout=CONTROL_TIMEOUT if wait_for_start else 0)

    async def call(self, method: ControlMethod, *params: Any, wait_for_start: bool = False) -> Any:
        """Calls a method of the node program. Raises the errors of `connect`, and RpcError if the node program
        refuses."""
        async with await self.connect(wait_for_start=wait_for_start) as control:
            return await control.call(method, *params, timeout=CONTROL_TIMEOUT)

    @contextlib.contextmanager
    def starting_or_stopping(self) -> Iterator[None]:
        """Prevents two commands from starting or stopping the node program at the same time.

        Raises:
            NodeError: another command has been doing so for too long.
        """
        from filelock import FileLock, Timeout

        state_directory(self.state)
        try:
            with FileLock(self.state / "start.lock", mode=SECRET_MODE, timeout=2 * CONTROL_TIMEOUT):
                self._wait_for_abandoned_start()
                yield
        except Timeout:
            raise NodeError(
                f"{self._network}: another command is starting or stopping this network",
                hint="wait until it has finished, or stop it",
            ) from None

    def _wait_for_abandoned_start(self) -> None:
        """Waits until a node program has come up whose command was killed. Until then, only its log file shows it."""
        if not self.log_path.exists() or self.process():
            return
        if (starting := process_writing(self.log_path, _SUBCOMMAND)) and not self.is_orphaned():
            deadline = time.monotonic() + CONTROL_TIMEOUT
            while not self.process() and time.monotonic() < deadline:
                if _ends(starting, CONTROL_POLL):
                    return

    def spawn(self, arguments: Sequence[str]) -> None:
        """Starts the node program and waits until its control socket listens. `arguments` are added to those of `node
        run` for the state directory and the nodes.

        Raises:
            NodeError: the node program exited; the message is its own.
        """
        private_directory(self.state)
        reader, writer = os.pipe()
        # -P: don't import modules from the current directory.
        command = [sys.executable, "-P", "-m", "quorumkit", *_SUBCOMMAND, str(self.state.absolute())]
        command += ["--ready-descriptor", str(writer), *arguments]
        try:
            with self.log_path.open("ab") as log:
                start = log.tell()
                process = subprocess.Popen(
                    [*command, *(str(node.absolute()) for node in self._nodes)],
                    stdin=subprocess.DEVNULL,
                    stdout=log,
                    stderr=log,
                    pass_fds=[writer],
                    start_new_session=True,
                    env=without_secrets(os.environ),
                )
            os.close(writer)
            writer = -1
            with os.fdopen(reader, "rb") as pipe:
                reader = -1
                if pipe.readline():
                    return
            process.wait()
        finally:
            for descriptor in (reader, writer):
                if descriptor >= 0:
                    os.close(descriptor)
        with self.log_path.open("rb") as log:
            log.seek(start)
            output = log.read().decode("utf-8", "replace").strip()
        if not output and shutil.disk_usage(self.log_path.parent).free == 0:  # the error could not be written either
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), str(self.log_path.parent))
        reason, *more = output.removeprefix("error: ").splitlines() or [f"exit code {process.returncode}"]
        hints = [line.removeprefix("  try: ") for line in more if line.startswith("  try: ")]
        raise NodeError(f"the node program did not start: {reason}", hint=(hints or [f"see {self.log_path}"])[0])

    async def end(self, report: Callable[[list[dict[str, Any]]], None]) -> bool:
        """Ends the node program and all its processes. Passes the nodes' statuses to `report` meanwhile. Returns
        whether anything ran."""
        import psutil

        process = self.process() or self.is_orphaned()
        if process is None:
            return bool(await asyncio.to_thread(self.end_orphans))
        with contextlib.suppress(RpcError, psutil.Error, NotRunningError):
            # A signal works even before the control socket listens.
            process.terminate()
            async with (
                await self.connect() as control,
                contextlib.aclosing(control.subscribe(namespace="status")) as statuses,
            ):
                async for nodes in statuses:
                    report(nodes)
        if not await asyncio.to_thread(_ends, process, CONTROL_TIMEOUT):
            with contextlib.suppress(psutil.NoSuchProcess):
                process.kill()
            await asyncio.to_thread(_ends, process, math.inf)
        await asyncio.to_thread(self.end_orphans)
        return True

    def end_orphans(self) -> int:
        """Ends clients that outlived a killed node program. Returns their number."""
        import psutil

        orphans = self.orphans()
        for process in orphans:
            with contextlib.suppress(psutil.Error):
                process.terminate()
                process.resume()  # a paused process handles no other signal before it continues
        _, alive = psutil.wait_procs(orphans, STOP_TIMEOUT)
        for process in alive:
            with contextlib.suppress(psutil.Error):
                process.kill()
        psutil.wait_procs(alive)
        (self.state / INFO_NAME).unlink(missing_ok=True)
        self._control_socket.unlink(missing_ok=True)
        return len(orphans)

    def orphans(self) -> list[psutil.Process]:
        """Returns clients and their helper processes that still run although their node program does not. Their working
        directory is a node's directory or the state directory."""
        if self.process():
            return []
        directories = {directory.resolve() for directory in (self.state, *self._nodes, *self._former)}
        return [process for process in processes_in(directories) if _was_started_by_node_program(process)]

    @property
    def _control_socket(self) -> Path:
        return self.state.absolute() / SOCKET_NAME


def program_of(node: Path) -> NodeProgram:
    """Returns the program of the node in this directory: its own, or the one that runs its whole network directory."""
    path = node.absolute()
    network = NetworkDirectory(path.parent.parent)
    shared = NodeProgram(network.state, [path], network=network.path)
    if network.exists() and network.nodes == path.parent and shared.process():
        return shared
    return NodeProgram(path / ".state", [path], network=node)


def _ends(process: psutil.Process, timeout: float) -> bool:
    """Waits until a process has exited, even if its parent, which may be any program, does not collect its status."""
    import psutil

    deadline = time.monotonic() + timeout
    while time.monotonic() < deadline:
        with contextlib.suppress(psutil.TimeoutExpired):
            process.wait(PROGRAMS_POLL)
            return True
        with contextlib.suppress(psutil.NoSuchProcess):
            if process.status() == psutil.STATUS_ZOMBIE:
                return True
    return False


def _was_started_by_node_program(process: psutil.Process) -> bool:
    """Returns whether a node program started the process."""
    import psutil

    with contextlib.suppress(psutil.Error, OSError):
        return MARK in process.environ() or not _LEGACY_FLAGS.isdisjoint(process.cmdline())
    return False


# The node programs of a network on this machine: one for all nodes, or one for each.


_T = TypeVar("_T")


class NodePrograms:
    """All node programs of one network."""

    def __init__(self, by_node: Mapping[str, NodeProgram], former: Sequence[NodeProgram] = ()) -> None:
        """Maps each node's name to its node program; several nodes may share one. `former` are the node programs of
        nodes that were removed from the spec."""
        self._by_node = by_node
        self.former = former
        self.distinct = [*dict.fromkeys(by_node.values())]

    def __getitem__(self, name: str) -> NodeProgram:
        """Returns the node program that runs the node `name`."""
        return self._by_node[name]

    def __iter__(self) -> Iterator[str]:
        """Iterates over the nodes' names, by ordinal."""
        return iter(self._by_node)

    def __len__(self) -> int:
        return len(self._by_node)

    def carried_by(self, program: NodeProgram) -> list[str]:
        """Returns the names of the nodes that a node program runs."""
        return [name for name, other in self._by_node.items() if other is program]

    def any_runs(self) -> bool:
        return any(program.process() for program in (*self.distinct, *self.former))

    def any_orphan(self) -> bool:
        """Returns whether any clients outlived their node program."""
        return any(program.orphans() for program in (*self.distinct, *self.former))

    async def call_each(self, method: ControlMethod, names: Sequence[str]) -> None:
        """Calls a method that takes a list of node names, on the node programs of these nodes."""
        by_program = [(program, [name for name in names if self[name] is program]) for program in self.distinct]
        await asyncio.gather(*(program.call(method, own) for program, own in by_program if own))

    async def end(self, programs: Sequence[NodeProgram], progress: Progress) -> bool:
        """Ends the given node programs and all their processes. Returns whether any of them ran."""
        stopping = self.stopping(progress)

        async def end(program: NodeProgram) -> bool:
            with program.starting_or_stopping():
                return await program.end(stopping)

        # Skip node programs that never ran, as locking would create their state directory. A node program whose
        # directory was deleted may still run.
        present = [each for each in programs if each.state.exists() or each.is_orphaned() or each.orphans()]
        return any(await all_of(map(end, present)))

    def stopping(self, progress: Progress) -> Callable[[list[dict[str, Any]]], None]:
        """Returns a function that turns the statuses of stopping nodes into progress."""
        total = len(self)
        stopped: set[str] = set()

        def report(nodes: list[dict[str, Any]]) -> None:
            stopped.update(node["name"] for node in nodes if node["state"] == "stopped")
            progress("stopping", min(len(stopped), total), total)

        return report


async def all_of(coroutines: Iterable[Coroutine[Any, Any, _T]]) -> list[_T]:
    """Waits for all coroutines and returns their results. If one fails or the call is cancelled, raises only after all
    have ended, because a node program that is just starting cannot be found and stopped yet."""
    tasks = [asyncio.create_task(coroutine) for coroutine in coroutines]
    try:
        return await asyncio.gather(*tasks)
    except asyncio.CancelledError:  # this cancelled the tasks too
        await asyncio.wait(tasks)
        raise
    except Exception:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
        raise


async def spawn(program: NodeProgram, arguments: Sequence[str]) -> None:
    """Starts a node program. If cancelled, raises only once the node program can be found and stopped."""
    await program.end(lambda nodes: None)  # end leftovers, whose directory may have been deleted since
    spawning = asyncio.create_task(asyncio.to_thread(program.spawn, arguments))
    try:
        await result_of(spawning)
    except asyncio.CancelledError:  # the thread continues
        with contextlib.suppress(NodeError):
            await result_of(spawning)
        raise


# Finds processes by their open files, for when the files that record their pids are lost.


_PROC = Path("/proc")
"""Exists on Linux only."""

_DELETED = " (deleted)"
"""Suffix that Linux adds to the name of a deleted or replaced open file or working directory (proc(5))."""


def process_writing(log: Path, arguments: Sequence[str], *, only_removed: bool = False) -> psutil.Process | None:
    """Returns the process that writes its standard output to `log`, even if that file was deleted or replaced, and
    whose command line contains `arguments`. None on systems without /proc."""
    import psutil

    path = str(log.resolve())
    for pid, written in _links("fd/1"):
        if written.removesuffix(_DELETED) != path or (only_removed and written == path):
            continue
        with contextlib.suppress(psutil.Error):
            process = psutil.Process(pid)
            line = process.cmdline()
            slices = (line[first : first + len(arguments)] for first in range(len(line)))
            if [*arguments] in slices and process.status() != psutil.STATUS_ZOMBIE:
                return process
    return None


def processes_in(directories: Collection[Path]) -> list[psutil.Process]:
    """Returns the processes whose working directory is one of `directories`, even if it was deleted."""
    import psutil

    if not _PROC.exists():
        found = []
        for process in psutil.process_iter():
            with contextlib.suppress(psutil.Error, OSError):
                if Path(process.cwd()) in directories:
                    found.append(process)
        return found
    paths = {str(directory) for directory in directories}
    pids = [pid for pid, directory in _links("cwd") if directory.removesuffix(_DELETED) in paths]
    found = []
    for pid in pids:
        with contextlib.suppress(psutil.Error):
            found.append(psutil.Process(pid))
    return found


def _links(name: str) -> Iterator[tuple[int, str]]:
    """Yields each process's pid and the target of its link /proc/PID/`name`. psutil takes several times as long, and
    this runs for each node program of a network."""
    import psutil

    for pid in psutil.pids():
        with contextlib.suppress(OSError):
            yield pid, os.readlink(f"{_PROC}/{pid}/{name}")  # noqa: PTH115 - faster
