"""The node program's extension that makes the backups of the spec's section `backup`, and reports their problems."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import hashlib
import json
import sys
import time
from collections.abc import Callable
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from subprocess import DEVNULL

from filelock import FileLock, Timeout

from quorumkit.backup.contents import RESTORED_COPY
from quorumkit.errors import CorruptFileError, QuorumkitError
from quorumkit.membership.start_check import check_start
from quorumkit.model.backup_spec import BackupSpec
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.key_files import key_files
from quorumkit.model.node_directory import NodeDirectory
from quorumkit.model.problems import Problem
from quorumkit.model.seal import SEAL_NAME
from quorumkit.node.control import Methods
from quorumkit.node.log import restart_on_error
from quorumkit.node.methods import validators_by
from quorumkit.node.node import Node
from quorumkit.util.amounts import duration_words
from quorumkit.util.commands import reason_in, running, start
from quorumkit.util.files import private_directory, to_json, write_atomic

_INTERVAL = 2.0
"""Seconds between two looks at the time, the keys and the validators."""
_FIRST_PAUSE, _MAX_PAUSE = 5.0, 900.0
"""Seconds before the next attempt after a failure. The pause doubles each time."""
_GRACE = 3600.0
"""Seconds after its time from which a backup is overdue, in addition to twice the duration of the last one."""
_STOP_TIMEOUT = 5.0  # seconds
_NOTES, _LOCK = "backups.json", "backups.lock"

DAMAGED = 3
"""Exit code of a job whose node could not start from its backup."""


def home_of(node: Path) -> NetworkDirectory:
    """Returns the directory that a node's scheduled backups save: its network's, or else its own, as in a container."""
    network = NetworkDirectory(node.parent.parent)
    return network if network.nodes == node.parent and network.exists() else NodeDirectory(node)


@dataclass(frozen=True)
class Arrival:
    """The job's report on a backup that counts."""

    address: str = ""
    not_deleted: str = ""
    """The reason why old backups, or pieces of unfinished ones, are still there."""
    is_apart: bool = False
    """Whether it is in the folder of a restored copy."""
    payloads: dict[str, int] = field(default_factory=dict)
    """The number of each node's last payload. A store that has only higher ones later is another store."""
    spared: list[str] = field(default_factory=list)
    """The last backup of each payload store that was lost. Only it has the payloads without another party."""


@dataclass(frozen=True)
class Notes:
    """State of a directory's scheduled backups. It is a file, as the directory's nodes may run in several programs."""

    since: float = field(default_factory=time.time)
    """The first time that a node had the schedule. All times are in seconds since 1970."""
    made: float | None = None
    """Start of the last backup that has arrived."""
    seconds: float = 0.0
    """Its duration."""
    covers: str = ""
    """Digest of the keys, the validators and the settings at its start."""
    arrival: Arrival = field(default_factory=Arrival)
    failure: str = ""
    """The reason why the last attempt failed; empty if it succeeded."""
    failures: int = 0
    failed: float = 0.0
    is_damaged: bool = False
    """Whether it failed because of the node's own files."""

    def due(self, settings: BackupSpec) -> float:
        """Returns the time of the next backup by the schedule. The first is due at once, to show wrong settings."""
        return self.since if self.made is None else settings.next_time(self.made)

    def wants_backup(self, settings: BackupSpec, covers: str, now: float) -> bool:
        if self.failure:
            pause: float = min(_FIRST_PAUSE * 2 ** min(self.failures - 1, 10), _MAX_PAUSE)
            return not self.failed <= now < self.failed + pause
        # A backup from the future means that the clock was set back.
        return covers != self.covers or now >= self.due(settings) or now < (self.made or 0)

    def problems(self, settings: BackupSpec, now: float) -> list[Problem]:
        last = "there is none yet" if self.made is None else f"the last one is {duration_words(now - self.made)} old"
        found = []
        if self.failure:
            remedy = (
                "the node tries again by itself; check `backup.to`, and a bucket's credentials, which the node program "
                "reads only when it starts"
            )
            if self.is_damaged:
                remedy = "repair the node, or restore its last backup; no backup is deleted meanwhile"
            found.append(Problem("backup_failed", f"its backup failed ({self.failure})", remedy))
        elif self.arrival.not_deleted:
            text = f"its old or unfinished backups cannot be deleted ({self.arrival.not_deleted})"
            remedy = "let the node delete, or let a rule of the store remove them and raise `backup.keep`"
            found.append(Problem("backups_not_deleted", text, remedy))
        if self.arrival.is_apart:
            text = f"it is a restored copy, so its backups go to {self.arrival.address.rpartition('/')[0]}"
            remedy = "unless this is a drill, run `quorumkit backup take-over`"
            found.append(Problem("backups_apart", text, remedy))
        if now > self.due(settings) + _GRACE + 2 * self.seconds:
            remedy = "see the node's log; a node makes backups only while it runs and has its chain"
            found.append(Problem("backup_overdue", f"its backup is overdue, and {last}", remedy))
        return found


class ScheduledBackups:
    """See `Extension`."""

    def __init__(self) -> None:
        self._new: asyncio.Queue[Node] = asyncio.Queue()

    def attach(self, node: Node) -> None:
        self._new.put_nowait(node)

    def methods(self, node_of: Callable[[str], Node]) -> Methods:
        return {}

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            while True:
                node = await self._new.get()
                tasks.create_task(restart_on_error(functools.partial(_follow, node), "its backups", node.reporter))


async def _follow(node: Node) -> None:
    while True:
        await asyncio.sleep(_INTERVAL)
        if settings := _report(node):
            await _back_up_if_due(node, settings)


def _report(node: Node) -> BackupSpec | None:
    """Puts the state of the backups into the node's status. Returns their settings; None if the node has none."""
    settings = node.record.backup if node.has_record else None
    if settings is None or not node.directory.is_dir():
        node.problems.set("backups", [])
        return None
    notes = read_notes(home_of(node.directory))
    node.status.last_backup, node.status.next_backup = notes.made, notes.due(settings)
    node.problems.set("backups", notes.problems(settings, time.time()))
    return settings


async def _back_up_if_due(node: Node, settings: BackupSpec) -> None:
    # Backups of a node that is broken, or has no chain yet, would displace the good ones.
    if node.status.state not in ("running", "stalled"):
        return
    home = home_of(node.directory)
    with contextlib.suppress(Timeout), FileLock(home.state / _LOCK, timeout=0, mode=0o600):
        try:
            covers = await _covered(node, home, settings)
        except (QuorumkitError, OSError):
            return  # the node is restarting; if that lasts, the backup becomes overdue
        notes, began = read_notes(home), time.time()
        if notes.arrival.is_apart and not any((each / RESTORED_COPY).exists() for each in _nodes_of(home)):
            notes = replace(notes, covers="")
        if not notes.wants_backup(settings, covers, began):
            return
        try:
            for directory in _nodes_of(home):  # only this process can decrypt sealed keys
                await asyncio.to_thread(_check_sealed, directory)
            await node.probe()
            arrival = await _run_job(node)
        except QuorumkitError as error:
            node.log("WARN", f"the backup failed: {error.message}")
            notes = replace(notes, failure=error.message, failures=notes.failures + 1, failed=time.time())
            notes = replace(notes, is_damaged=isinstance(error, CorruptFileError))
        else:
            node.log("INFO", f"the backup {arrival.address} has arrived")
            for name in arrival.spared[len(notes.arrival.spared) :]:
                node.log("WARN", f"{name} is the last backup of a payload store that was lost, and is never deleted")
            notes = Notes(notes.since, began, time.time() - began, covers, arrival)
        _write_notes(home, notes)
    _report(node)


def _nodes_of(home: NetworkDirectory) -> list[Path]:
    return [home.path] if isinstance(home, NodeDirectory) else sorted(home.nodes.glob("node[0-9]*"))


def _check_sealed(directory: Path) -> None:
    if (directory / SEAL_NAME).exists():
        check_start(directory, chain=False)


async def _covered(node: Node, home: NetworkDirectory, settings: BackupSpec) -> str:
    """Returns a digest of all whose change calls for a new backup."""
    validators = sorted((each["address"], each.get("key")) for each in (await validators_by(node))["validators"])
    digest = hashlib.sha256(json.dumps([validators, settings.to, settings.recipients]).encode())
    for directory in _nodes_of(home):
        for path in (*(path for _, path in key_files(directory)), *directory.glob(SEAL_NAME)):
            digest.update(path.read_bytes())
    return digest.hexdigest()


async def _run_job(node: Node) -> Arrival:
    """Runs `job`, and returns its report.

    Raises:
        QuorumkitError: the backup failed.
    """
    command = [sys.executable, "-P", "-m", "quorumkit.backup.job", str(node.directory)]
    async with running(await start(command, stdin=DEVNULL)) as process:
        ending = asyncio.create_task(process.communicate())
        try:
            while not (await asyncio.wait([ending], timeout=_INTERVAL))[0]:
                _report(node)  # a job that hangs becomes overdue
        finally:
            if process.returncode is None:
                process.terminate()
                if not (await asyncio.wait([ending], timeout=_STOP_TIMEOUT))[0]:
                    process.kill()  # the next backup deletes its parts
    output, errors = ending.result()
    if process.returncode:
        kind = CorruptFileError if process.returncode == DAMAGED else QuorumkitError
        raise kind(reason_in(errors or f"its process ended with {process.returncode}".encode()))
    return Arrival(**json.loads(output))


def read_notes(home: NetworkDirectory) -> Notes:
    """Reads the notes. Begins new ones if they are missing or damaged, which costs only an additional backup."""
    try:
        fields = dict(json.loads((home.state / _NOTES).read_bytes()))
        fields.pop("not_deleted", None)  # of earlier releases
        return Notes(**fields | {"arrival": Arrival(**fields.get("arrival", {}))})
    except (FileNotFoundError, ValueError, TypeError):
        _write_notes(home, notes := Notes())
        return notes


def _write_notes(home: NetworkDirectory, notes: Notes) -> None:
    write_atomic(private_directory(home.state) / _NOTES, to_json(asdict(notes)), durable=False)
