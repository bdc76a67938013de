"""Injects faults into a node's processes, and heals them."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
import os
import resource
import signal
import time
from collections.abc import Awaitable, Callable, Collection, Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary

from quorumkit.errors import NodeError
from quorumkit.faults.fault import KINDS, LINUX_KINDS, Fault, Kind
from quorumkit.faults.linux import Delay, Link, cut, let_through, links_of, reached, shift_clock
from quorumkit.faults.private_stores import hide_private_stores, restore_private_stores
from quorumkit.model.node_status import NodeStatus
from quorumkit.util.files import to_json, write_atomic
from quorumkit.util.systems import require_linux
from quorumkit.util.tasks import run_in_thread

if TYPE_CHECKING:
    from quorumkit.node.control import Methods
    from quorumkit.node.node import Node


_POLL_INTERVAL, _LOOK_SELDOM = 0.2, 2.0
"""Seconds between searches for new processes and connections. They appear only after a process has started, so the
longer interval is used `_NEW_FOR` seconds after the last start."""

_NEW_FOR = 15.0

_LOSS_CYCLE = 0.4
_LOSS_SHARES = (0.7, 1.3, 1.0, 1.6, 0.4)
"""Seconds of a packet loss cycle, and factors that vary it, so that regular retries are not lost each time."""


@dataclass
class FaultTarget:
    """Node to inject a fault into, and the functions that control it."""

    status: NodeStatus
    ports: Callable[[], Collection[int]]
    """Returns the ports on which the node accepts peers."""
    stop: Callable[[], Awaitable[None]]
    start: Callable[[], None]
    is_to_run: Callable[[], bool]
    """Whether the node is meant to run, as nobody has stopped it."""
    directory: Path
    database: Callable[[], Path]
    """Returns the client's database, as a path below the directory."""
    changed_at: float = float("-inf")
    """Time of the last start or end of a process (`time.monotonic`)."""

    def pids(self, names: Collection[str] = ()) -> frozenset[int]:
        """Returns the process ids of the named processes, or of all running ones.

        Raises:
            NodeError: a named process does not run.
        """
        running = self.status.processes
        if unknown := [name for name in names if name not in running]:
            raise NodeError(
                f"{self.status.name}: no process {', '.join(unknown)} runs, but {', '.join(running) or 'none'}"
            )
        return frozenset(running[name] for name in names or running)

    def links(self) -> list[Link]:
        """Returns the node's sockets for other nodes."""
        pids = self.status.processes.values()
        return links_of(pids, self.ports()) if pids else []  # ports may be unknown before the first start

    @property
    def look_again_in(self) -> float:
        """Seconds until the next search for new processes and connections."""
        return _POLL_INTERVAL if time.monotonic() - self.changed_at < _NEW_FOR else _LOOK_SELDOM


class Effect:
    """Effect of one fault on one node."""

    def __init__(self, subject: FaultTarget, fault: Fault) -> None:
        self._subject = subject
        self._fault = fault

    async def begin(self) -> None:
        """Injects the fault.

        Raises:
            NodeError: this system does not support or allow the fault.
        """

    async def end(self) -> None:
        """Heals the fault, even if `begin` failed or was cancelled."""

    @property
    def is_over(self) -> bool:
        """Whether the fault ended because the node's processes changed."""
        return False

    def details(self) -> dict[str, Any]:
        """Details for the node's status that are known only once the fault is active."""
        return {}


class _Killed(Effect):
    async def begin(self) -> None:
        _signal(self._subject.pids(self._fault.processes), signal.SIGKILL)
        if self._fault.lasts:  # otherwise the node program restarts it, as usual
            await self._subject.stop()

    async def end(self) -> None:
        self._subject.start()

    @property
    def is_over(self) -> bool:
        return bool(self._subject.status.processes)


class _Paused(Effect):
    _pids: frozenset[int] = frozenset()

    async def begin(self) -> None:
        self._pids = self._subject.pids(self._fault.processes)
        _signal(self._pids, signal.SIGSTOP)

    async def end(self) -> None:
        _signal(self._pids & set(self._subject.status.processes.values()), signal.SIGCONT)

    @property
    def is_over(self) -> bool:
        return self._pids.isdisjoint(self._subject.status.processes.values())


class _Damaged(Effect):
    """Stops the node while its files are changed. If a user stops the node meanwhile, it stays stopped."""

    _file: Path | None = None

    async def begin(self) -> None:
        await self._subject.stop()
        try:
            self._file = await run_in_thread(corrupt_database, self._subject.directory, self._subject.database())
        finally:
            self._subject.start()

    async def end(self) -> None:
        if not await run_in_thread(is_damaged, self._subject.directory):
            return
        runs = self._subject.is_to_run()
        await self._subject.stop()
        try:
            await run_in_thread(repair_database, self._subject.directory)
        finally:
            if runs:
                self._subject.start()

    @property
    def is_over(self) -> bool:
        """Whether a user has repaired the node as its status advises."""
        return not is_damaged(self._subject.directory)

    def details(self) -> dict[str, Any]:
        return {"file": str(self._file)}


class _LostPrivateData(Effect):
    """Restarts the node without its private payloads and state, and at the end with them."""

    async def begin(self) -> None:
        await self._subject.stop()
        try:
            await run_in_thread(hide_private_stores, self._subject.directory)
        finally:
            self._subject.start()

    async def end(self) -> None:
        runs = self._subject.is_to_run()
        await self._subject.stop()
        try:
            await run_in_thread(restore_private_stores, self._subject.directory)
        finally:
            if runs:
                self._subject.start()


class _Continuous(Effect):
    """Fault that must be applied repeatedly, to new processes and connections too."""

    _keeping: asyncio.Task[None] | None = None

    async def begin(self) -> None:
        await run_in_thread(self._set)
        self._keeping = asyncio.create_task(self._keep(), name=f"{self._fault.kind} of {self._subject.status.name}")

    async def end(self) -> None:
        if self._keeping is not None:
            self._keeping.cancel()
            await asyncio.wait([self._keeping])
        await run_in_thread(self._undo)

    async def _keep(self) -> None:
        while True:
            await asyncio.sleep(self._subject.look_again_in)
            await self._again(self._set)

    async def _again(self, work: Callable[[], None]) -> None:
        """Ignores errors: after a successful start, only ended processes and connections cause them."""
        with contextlib.suppress(NodeError, OSError):
            await run_in_thread(work)

    def _set(self) -> None:
        raise NotImplementedError

    def _undo(self) -> None:
        raise NotImplementedError


class _WrongClock(_Continuous):
    def __init__(self, subject: FaultTarget, fault: Fault) -> None:
        super().__init__(subject, fault)
        self._pids: set[int] = set()

    def _set(self) -> None:
        for pid in _named(self._subject, self._fault) - self._pids:
            shift_clock(pid, self._fault.ahead)
            self._pids.add(pid)

    def _undo(self) -> None:
        for pid in self._pids.intersection(self._subject.status.processes.values()):
            shift_clock(pid, 0)


class _FullDisk(_Continuous):
    """Sets the maximum file size to 0 (RLIMIT_FSIZE, getrlimit(2)). As on a full disk, writes fail, but files can be
    read and deleted. Healing restores the node program's own limit, from which processes inherit theirs."""

    def _set(self) -> None:
        for pid in _named(self._subject, self._fault):
            self._limit(pid, 0)

    def _undo(self) -> None:
        for pid in _named(self._subject, self._fault):
            self._limit(pid, resource.getrlimit(resource.RLIMIT_FSIZE)[0])

    async def end(self) -> None:
        await super().end()
        if self._subject.is_to_run():
            # Restart at once. The client may still fail once because of missing writes; a new start resets the count of
            # failures, so that the node is not marked as failed.
            self._subject.start()

    def _limit(self, pid: int, size: int) -> None:
        with contextlib.suppress(ProcessLookupError):
            try:
                maximum = resource.prlimit(pid, resource.RLIMIT_FSIZE)[1]
                resource.prlimit(pid, resource.RLIMIT_FSIZE, (size, maximum))
            except PermissionError as error:
                raise NodeError(
                    "a full disk cannot be simulated here: this system does not let the node program limit its client "
                    f"(prlimit: {error.strerror})"
                ) from None


class _Partition(_Continuous):
    def _set(self) -> None:
        """Blocks the connections. Listening sockets come first, so that no new connections appear meanwhile."""
        for link in sorted(self._subject.links(), key=lambda link: link.remote is not None):
            if link.ends not in self._fault.kept:
                cut(link)

    def _undo(self) -> None:
        for link in sorted(self._subject.links(), key=lambda link: link.remote is not None):
            cut(link, through=True)


class _PacketLoss(_Partition):
    async def _keep(self) -> None:
        """Blocks the connections for a share of each cycle, with varying lengths."""
        down = _LOSS_CYCLE * self._fault.percent / 100
        for share in itertools.cycle(_LOSS_SHARES):
            await asyncio.sleep(share * down)
            if self._fault.percent < 100:
                await self._again(self._undo)
                await asyncio.sleep(share * (_LOSS_CYCLE - down))
            await self._again(self._set)


class _Latency(_Continuous):
    def __init__(self, subject: FaultTarget, fault: Fault) -> None:
        super().__init__(subject, fault)
        self._delay = Delay(fault.late / 1000)
        self._links: list[Link] = []

    async def begin(self) -> None:
        await run_in_thread(self._check_reach)
        await super().begin()

    def _check_reach(self) -> None:
        """Checks that sockets can be controlled, even without a connection, so that an impossible fault is refused."""
        for link in self._subject.links():
            with reached(link) as connection:
                if connection is not None:
                    let_through(connection)
                    return

    def _set(self) -> None:
        # Not listening sockets: new connections inherit their options, which would delay handshakes too long.
        self._links = [link for link in self._subject.links() if link.remote is not None]
        self._look()

    def _look(self) -> None:
        self._delay.look(self._links)

    def _undo(self) -> None:
        for link in self._subject.links():
            with reached(link) as connection:
                if connection is not None:
                    let_through(connection)

    async def _keep(self) -> None:
        while True:
            again_at = time.monotonic() + self._subject.look_again_in
            while time.monotonic() < again_at:
                await asyncio.sleep(self._delay.poll_interval)
                await self._again(self._look)
            await self._again(self._set)


EFFECTS: dict[Kind, type[Effect]] = {
    "kill": _Killed,
    "pause": _Paused,
    "partition": _Partition,
    "loss": _PacketLoss,
    "delay": _Latency,
    "clock": _WrongClock,
    "disk-full": _FullDisk,
    "corrupt": _Damaged,
    "lost-private-data": _LostPrivateData,
}


def _named(subject: FaultTarget, fault: Fault) -> set[int]:
    """Returns the ids of the running processes that the fault affects."""
    return {pid for name, pid in subject.status.processes.items() if not fault.processes or name in fault.processes}


def _signal(pids: Iterable[int], number: signal.Signals) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


# Manages the active faults of a node (`quorumkit fault`).
#
# The node program injects faults into its own child processes. So faults work on every platform and need no further
# rights. They end on time even if the command was killed, and also when the node program ends.


_CUTTING: tuple[Kind, ...] = ("partition", "loss")
"""Faults that use the same socket option, so that a node can have only one of them."""

_OF_LINES: tuple[Kind, ...] = (*_CUTTING, "delay")
"""Faults that can be injected while the node is stopped."""


_HEAL_AGAIN = 1.0
"""Seconds after which a fault that could not be healed in time is healed again."""


@dataclass
class _ActiveFault:
    fault: Fault
    effect: Effect
    until: float | None
    """Seconds since 1970."""
    ending: asyncio.TimerHandle | None = None

    def to_json(self) -> dict[str, Any]:
        return {"until": self.until} | self.fault.shown() | self.effect.details()


@dataclass
class Faults:
    """Active faults of one node, at most one of each kind."""

    subject: FaultTarget
    changed: Callable[[], None]
    """Called when the faults in the node's status change."""
    _active: dict[Kind, _ActiveFault] = field(default_factory=dict)
    _healing: set[asyncio.Task[None]] = field(default_factory=set)
    _turn: asyncio.Lock = field(default_factory=asyncio.Lock)
    """Serialises fault commands, so that each fault has one owner that heals it."""

    async def put(self, fault: Fault) -> None:
        """Injects a fault, in place of one of the same kind. If cancelled, heals it.

        Raises:
            NodeError: the process does not run, or this system does not allow the fault.
        """
        async with self._turn:
            await self._put(fault)

    async def _put(self, fault: Fault) -> None:
        if fault.kind in LINUX_KINDS:
            require_linux(f"the fault {fault.kind}", otherwise="use the fault kill or pause")
        if fault.kind not in _OF_LINES and not self.subject.pids(fault.processes):
            raise NodeError(f"{self.subject.status.name}: not running")
        await self._heal(_CUTTING if fault.kind in _CUTTING else [fault.kind])
        effect = EFFECTS[fault.kind](self.subject, fault)
        try:
            await effect.begin()
        except (NodeError, OSError, asyncio.CancelledError):
            await effect.end()
            raise
        if not fault.lasts:
            return
        active = _ActiveFault(fault, effect, None if fault.seconds is None else time.time() + fault.seconds)
        self._active[fault.kind] = active
        if fault.seconds is not None:
            active.ending = asyncio.get_running_loop().call_later(fault.seconds, self._end, active)
        self._publish_status()

    async def heal(self, kinds: Iterable[Kind] = KINDS) -> list[Kind]:
        """Heals the active faults of these kinds, and returns their kinds."""
        async with self._turn:
            return await self._heal(kinds)

    async def _heal(self, kinds: Iterable[Kind]) -> list[Kind]:
        ended = [kind for kind in kinds if kind in self._active]
        for kind in ended:
            active = self._active[kind]
            await active.effect.end()  # if cancelled here, the fault stays active and can be healed again
            if active.ending is not None:
                active.ending.cancel()
            self._active.pop(kind, None)
        if ended:
            self._publish_status()
        return ended

    async def links(self) -> list[Link]:
        """Returns the node's current connections to other nodes."""
        found = await asyncio.to_thread(self.subject.links)
        return [link for link in found if link.remote is not None]

    def processes_changed(self) -> None:
        """Removes faults that ended with their process, such as the pause of a process that was killed."""
        self.subject.changed_at = time.monotonic()
        for kind, active in [*self._active.items()]:
            if active.effect.is_over:
                if active.ending is not None:
                    active.ending.cancel()
                del self._active[kind]
                self.subject.status.faults = {name: each.to_json() for name, each in self._active.items()}

    def _end(self, active: _ActiveFault) -> None:
        healing = asyncio.create_task(self._heal_one(active))
        self._healing.add(healing)
        healing.add_done_callback(self._healing.discard)

    async def _heal_one(self, active: _ActiveFault) -> None:
        async with self._turn:
            if self._active.get(active.fault.kind) is active:  # unless another fault has replaced it
                try:
                    await self._heal([active.fault.kind])
                except (NodeError, OSError):  # for example, the clock of a paused client
                    active.ending = asyncio.get_running_loop().call_later(_HEAL_AGAIN, self._end, active)

    def _publish_status(self) -> None:
        self.subject.status.faults = {kind: active.to_json() for kind, active in self._active.items()}
        self.changed()


class FaultInjection:
    """Extension of the node program that injects faults into its nodes."""

    def __init__(self) -> None:
        self._faults: WeakKeyDictionary[Node, Faults] = WeakKeyDictionary()

    def attach(self, node: Node) -> None:
        """Also restores the files that an earlier node program damaged or hid, if that ended before it healed the
        fault."""
        try:
            if restore_private_stores(node.directory):
                node.log("INFO", "put back the private payloads and state that an injected fault had hidden")
        except (NodeError, OSError) as error:
            node.log("ERROR", f"private payloads that an injected fault had hidden cannot be put back: {error}")
        with contextlib.suppress(OSError, ValueError):
            if repair_database(node.directory):
                node.log(
                    "INFO", "repaired the database after an injected fault that was active when the node program ended"
                )
        subject = FaultTarget(
            node.status,
            ports=lambda: node.record.endpoints.peer_ports,
            stop=node.stop,
            start=node.start,
            is_to_run=lambda: node.is_to_run,
            directory=node.directory,
            database=lambda: node.record.engine_profile.chain,
        )
        faults = self._faults[node] = Faults(subject, node.changed)
        node.processes_changed.append(faults.processes_changed)

    def methods(self, node_of: Callable[[str], Node]) -> Methods:
        return requests_about_faults(lambda name: self._faults[node_of(name)])

    async def run(self) -> None:
        await asyncio.Event().wait()


def requests_about_faults(faults_of: Callable[[str], Faults]) -> Methods:
    """Returns the control socket's methods for faults, by name (`node.control`)."""

    async def put(name: str, fault: dict[str, Any]) -> None:
        await faults_of(name).put(Fault.from_json(fault))

    async def heal(names: list[str]) -> dict[str, list[Kind]]:
        return {name: await faults_of(name).heal() for name in names}

    async def links(name: str) -> list[tuple[str, str | None]]:
        return [link.ends for link in await faults_of(name).links()]

    return {"node_fault": put, "node_heal": heal, "node_links": links}


# Damages and repairs a client's database, like a disk that returns wrong data.
#
# Damages the manifest, which lists the database's files, as clients notice damage in other files only much later. Other
# nodes have the same chain; keys and the record of a validator's signatures are in other files.


_STATE_FILE = "damaged.json"
"""State file in the node's directory while the database is damaged, with the path and original start of the file."""

_SIZE = 4096
"""Bytes to damage: a typical block of a disk."""


def corrupt_database(directory: Path, database: Path) -> Path:
    """Inverts the first bytes of the newest manifest, after saving them. The client must be stopped. `database` and the
    returned path are relative to the node's directory.

    Raises:
        NodeError: there is no database yet.
        OSError: a file cannot be written.
    """
    lists = sorted((directory / database).glob("MANIFEST-*"))  # the same in LevelDB and Pebble, with padded numbers
    if not lists:
        raise NodeError(f"{directory.name}: its client has no database yet in {database}")
    repair_database(directory)
    file = lists[-1].relative_to(directory)
    with (directory / file).open("r+b") as opened:
        was = opened.read(_SIZE)
        write_atomic(directory / _STATE_FILE, to_json({"file": str(file), "was": was.hex()}))
        opened.seek(0)
        opened.write(_inverted(was))
    return file


def is_damaged(directory: Path) -> bool:
    """Whether the damage of `corrupt_database` is still there. If the file was removed or replaced, deletes the state
    file.

    Raises:
        OSError: a file cannot be read.
    """
    note = directory / _STATE_FILE
    with contextlib.suppress(FileNotFoundError):
        noted = json.loads(note.read_bytes())
        with contextlib.suppress(FileNotFoundError), (directory / noted["file"]).open("rb") as opened:
            if opened.read(_SIZE) == _inverted(bytes.fromhex(noted["was"])):
                return True
        note.unlink()
    return False


def repair_database(directory: Path) -> bool:
    """Undoes `corrupt_database`. Returns False if there is no damage. The client must be stopped.

    Raises:
        OSError: a file cannot be written.
    """
    if not is_damaged(directory):
        return False
    noted = json.loads((directory / _STATE_FILE).read_bytes())
    with (directory / noted["file"]).open("r+b") as opened:
        opened.write(bytes.fromhex(noted["was"]))
    (directory / _STATE_FILE).unlink()
    return True


def _inverted(content: bytes) -> bytes:
    return bytes(byte ^ 0xFF for byte in content)
