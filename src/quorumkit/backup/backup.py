"""Writes a backup: of stopped nodes for the command, and of snapshots for the schedule.

The command works with every client and platform, so it stops nodes one at a time for the copy; a network with enough
validators continues to make blocks. If the chain is the same on every node, only one node is stopped.
"""

from __future__ import annotations

import asyncio
import contextlib
import io
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path, PurePosixPath
from typing import Annotated

from pydantic import BaseModel, ConfigDict, Field, ValidationError

from quorumkit import __version__
from quorumkit.backup.file import About, Location, Lock, Pipe, write_encrypted
from quorumkit.backup.objects import Bucket
from quorumkit.backup.places import Series, as_folder, delete_unfinished
from quorumkit.backup.snapshot import Snapshot
from quorumkit.engines.base import BackupRules, engine_of
from quorumkit.errors import CorruptFileError, NodeError, NotRunningError, UsageError
from quorumkit.model.directory import (
    GENESIS_VALIDATORS_NAME,
    NETWORK_ID_NAME,
    NetworkDirectory,
    locked,
    read_network_id,
)
from quorumkit.model.genesis_state import STATE_NAME
from quorumkit.model.network import Network, node_name
from quorumkit.model.node_directory import NODE_VARIABLE, NodeDirectory
from quorumkit.model.node_record import read_record
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.spec_file import SPEC_NAME
from quorumkit.node.prepare import genesis_of, read_genesis, state_file_of
from quorumkit.operations.governance.validators import load_seats
from quorumkit.operations.lifecycle.pins import PINS_NAME
from quorumkit.operations.waiting import SYNC_TIMEOUT
from quorumkit.platforms.identities import JOIN_SECRET
from quorumkit.platforms.launch import COPIES, read_launch, start_files
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.files import PARTIAL, private_directory, to_json, write_atomic
from quorumkit.util.reporting import Progress, silent
from quorumkit.util.tar import Files, Tree, Writer, entries
from quorumkit.util.text import read_path_variable

TOP_LEVEL = (
    SPEC_NAME,
    NETWORK_ID_NAME,
    "genesis.json",
    STATE_NAME,
    GENESIS_VALIDATORS_NAME,
    PINS_NAME,
    JOIN_SECRET,
    "mnemonic",
)
"""Files in the network's directory to back up; others can be generated again."""

LOST_AND_FOUND = "lost+found"
"""Belongs to a volume's file system, and not to the node on it."""

_MEGABYTE = 1_000_000
_ROOM_IN_TMP = 60 * _MEGABYTE
"""The chart limits a pod's /tmp to 64 MiB. The disk does not show that limit, and a pod that exceeds it is evicted."""


@dataclass(frozen=True)
class BackupResult:
    """Result of a backup that is complete and on disk."""

    path: Location
    size: int
    """Size of the backup file in bytes."""
    content: int
    """Total size of the files in the backup, in bytes."""
    seconds: float
    backed_up: BackupSummary
    stopped: Sequence[str]
    """Nodes that were stopped for the backup, one after the other."""
    stood_still: bool
    """Whether no blocks were made during the backup."""
    warning: str | None = None
    """Warning about a node that is not in sync again, or about files that the backup lacks."""


def back_up(
    network: OpenNetwork,
    to: Location | Bucket,
    lock: Lock,
    progress: Progress,
    *,
    names: Sequence[str] = (),
    online: bool = False,
) -> BackupResult:
    """Backs up the named nodes, or all, to a new file; `to` may be a directory. Synchronous, so that Ctrl-C ends the
    copy at once; a stopped node is started again even then.

    Raises:
        CorruptFileError: a node's record is lost.
        UsageError: the file already exists, or the nodes cannot be copied while they run, or not `online`.
        NodeError: a node is not in sync again, or another command started it during the copy.
        OSError: a file cannot be read or written.
    """
    began = time.monotonic()
    made = datetime.now(UTC).replace(microsecond=0)
    path = folder / Series(network.spec.name).name_at(made) if (folder := as_folder(to)) else to
    assert not isinstance(path, Bucket)
    _check_new(path)
    check_outside(path, network.directory)
    if isinstance(folder, Bucket):  # a newer upload may be another member's, and still running
        delete_unfinished(folder, Series(network.spec.name), before=made - timedelta(days=1))
    names = [node.name for node in network.plan.nodes if not names or node.name in names]
    for name in names:
        read_record(network.directory.node(name))  # fails if the record is lost: the backup would be incomplete
    backup_rules = engine_of(network.spec).backup_rules(network.spec.consensus.kind)
    directory = network.directory
    if isinstance(directory, NodeDirectory) and not (directory.path / "genesis.json").exists():
        raise UsageError(
            f"{directory.path}: this node cannot start without the files of its network's directory",
            hint=f"back it up there: quorumkit backup DIR --node {names[0]}",
        )
    with locked(directory), contextlib.ExitStack() as open_files:
        trees = {name: open_files.enter_context(network.files(name)) for name in names}
        pauses = NodePauses(network, progress)
        source = _source(network.plan, trees, pauses) if backup_rules.shared else None
        # A transaction manager that runs would change its payloads during the copy.
        stops_all = source is None or network.spec.transaction_manager is not None
        to_stop = [name for name in names if (stops_all or name == source) and name in pauses.running]
        stops_blocks = _check_pauses(network.plan, backup_rules, pauses, to_stop, online=online)

        @contextlib.contextmanager
        def still(name: str) -> Iterator[Files]:
            if stops_all and pauses.made:
                pauses.wait_for(pauses.made[-1])  # before the next one is stopped
            with pauses.stopped(name) if stops_all or name == source else contextlib.nullcontext():
                yield trees[name]

        backed_up = _summary(directory, network.spec.name, names, source, made)
        content = _write(directory, backed_up, backup_rules, still, path, lock, progress)
    # Nobody knows whether a backup in a pipe or in a container's /tmp ever arrives in a safe place.
    if len(names) == len(network.plan.nodes) and not isinstance(path, Pipe) and not is_temporary(path):
        directory.last_backup.touch()
    warning = None
    if backed_up.node_directory and not (read_launch(directory.path) or start_files(directory.path)):
        warning = "the spec and the join secret are outside the node's directory, and not in the backup: keep a copy"
    try:
        if pauses.made:
            pauses.wait_for(pauses.made[-1])
    except NodeError as error:
        warning = error.message
    seconds = time.monotonic() - began
    return BackupResult(path, _size_of(path), content, seconds, backed_up, pauses.made, stops_blocks, warning)


def back_up_running(
    directory: NetworkDirectory, names: Sequence[str], source: str, path: Location, lock: Lock, made: datetime
) -> None:
    """Backs up nodes with bft whose files are on this machine, with the chain of `source`. Stops none of them.

    Raises:
        QuorumkitError, OSError: see `back_up` and `Snapshot`.
    """
    _check_new(path)
    spec = directory.read_spec()
    rules = engine_of(spec).backup_rules(spec.consensus.kind)

    def snapshot(name: str) -> Snapshot:
        read_record(directory.node(name))  # fails if the node is lost: the backup would be incomplete
        tree = Tree(directory.node(name), follows_links=True)
        return Snapshot(tree, lambda path: _is_own(path, rules) or (name == source and _is_shared(path, rules)))

    _write(directory, _summary(directory, spec.name, names, source, made), rules, snapshot, path, lock, silent)


def check_outside(place: Location | Bucket, directory: NetworkDirectory) -> None:
    """Refuses a place that would become a part of the next backup, or get the node's pod evicted.

    Raises:
        UsageError: it is in a node's directory, or in a container's /tmp, and may not fit there.
    """
    if not isinstance(place, Path):
        return
    hint = "name another disk or an address such as s3://BUCKET/FOLDER; `--output -` writes to standard output"
    nodes = directory.path if isinstance(directory, NodeDirectory) else directory.nodes
    if place.resolve().is_relative_to(nodes.resolve()):
        raise UsageError(f"{place}: is in the directory that the backup saves", hint=hint)
    if is_temporary(place) and _bytes_in(nodes) + _bytes_in(Path(tempfile.gettempdir())) > _ROOM_IN_TMP:
        raise UsageError(f"{place}: a container has too little room there for this backup", hint=hint)


def is_temporary(place: Location | Bucket) -> bool:
    """Returns whether a place is in the /tmp of a node's container, which is lost with the container."""
    in_container = read_path_variable(NODE_VARIABLE) == Path("/node")
    return in_container and isinstance(place, Path) and place.resolve().is_relative_to(tempfile.gettempdir())


def _bytes_in(folder: Path) -> int:
    total = 0
    for path in folder.rglob("*"):
        with contextlib.suppress(OSError):  # deleted meanwhile
            total += 0 if is_hidden(PurePosixPath(path.relative_to(folder))) else path.lstat().st_size
    return total


def _check_new(path: Location) -> None:
    if not isinstance(path, Pipe) and path.exists():
        raise UsageError(f"{path} already exists", hint="choose another file name")


def _size_of(path: Location) -> int:
    if isinstance(path, Pipe):
        return path.written
    return path.stat().st_size if isinstance(path, Path) else path.size()


def _summary(
    directory: NetworkDirectory, network: str, names: Sequence[str], source: str | None, made: datetime
) -> BackupSummary:
    return BackupSummary(
        network=network,
        mark=read_network_id(directory.path),
        genesis=genesis_digest(directory),
        nodes=tuple(names),
        chain_of=source,
        made=made.isoformat(),
        version=__version__,
        node_directory=isinstance(directory, NodeDirectory),
    )


def _write(
    directory: NetworkDirectory,
    backed_up: BackupSummary,
    rules: BackupRules,
    still: Callable[[str], contextlib.AbstractContextManager[Files]],
    path: Location,
    lock: Lock,
    progress: Progress,
) -> int:
    """Writes a backup, and returns the bytes of its files. `still` gives a node's files, which must not change."""
    copied, source = _Copied(progress), backed_up.chain_of
    with write_encrypted(path, lock, About(backed_up.network, backed_up.made), lambda: writer.size) as stream:
        writer = Writer(stream, copied.see)
        writer.add(SUMMARY, backed_up.to_bytes())
        if backed_up.node_directory:
            _add_launch_files(writer, directory.path, NODES / backed_up.nodes[0])
        else:
            home = Tree(directory.path, follows_links=True)
            home.add_to(writer, PurePosixPath(), lambda path: str(path) in TOP_LEVEL)
        # Payloads must not be older than the chain.
        for name in sorted(backed_up.nodes, key=lambda name: name != source):
            with still(name) as files:
                if name == source:
                    copied.begin(f"the chain of {name}")
                    files.add_to(writer, CHAIN, lambda path: _is_shared(path, rules))
                copied.begin(name)
                files.add_to(writer, NODES / name, lambda path: _is_own(path, rules))
        writer.finish()
    return writer.size


def _add_launch_files(writer: Writer, node: Path, place: PurePosixPath) -> None:
    """Adds the files outside a node's directory that the node is started with, such as the spec and the join secret."""
    for option, path in start_files(node).items():
        if path != node / COPIES / option:  # a restored node has it among its own files
            with path.open("rb") as file:
                writer.add_file(str(place / COPIES / option), file.fileno())
    for path in (genesis_of(node), state_file_of(node)):
        if path.parent != node and path.is_file():  # Compose mounts it beside the node
            with path.open("rb") as file:
                writer.add_file(str(place / path.name), file.fileno())


class _Copied:
    """Reports the progress of the copy."""

    def __init__(self, progress: Progress) -> None:
        self._progress = progress
        self._what = "spec and genesis"
        self._size = 0

    def begin(self, what: str) -> None:
        self._what = what
        self.see(0)

    def see(self, size: int) -> None:
        self._size += size
        self._progress(f"copying: {self._what}, {self._size // _MEGABYTE} MB so far")


def _source(network: Network, trees: Mapping[str, Files], pauses: NodePauses) -> str:
    """Chooses the node whose chain is copied. If the network runs: a synced observer, or else the last synced
    validator, as users mostly use the first node. If the network is stopped: the node with the most blocks."""
    ready = [status for name, status in pauses.running.items() if status.ready and name in trees]
    if ready:
        return max(ready, key=lambda status: (status.role != "validator", status.ordinal)).name
    return max(trees, key=lambda name: _reached(network, trees[name]))


def _reached(network: Network, files: Files) -> int:
    """Returns the height of the node's chain."""
    engine = engine_of(network.spec)
    telling = engine.backup_rules(network.spec.consensus.kind).height_files
    stream = io.BytesIO()
    writer = Writer(stream)
    files.add_to(writer, PurePosixPath(), lambda path: any(Path(path) in (each, *each.parents) for each in telling))
    writer.finish()
    stream.seek(0)
    with tempfile.TemporaryDirectory() as folder:
        for entry in entries(stream):
            place = Path(folder) / entry.name
            private_directory(place.parent)
            place.write_bytes(entry.content())
        return engine.chain_height(Path(folder))


def _check_pauses(
    network: Network, backup_rules: BackupRules, pauses: NodePauses, names: Sequence[str], *, online: bool
) -> bool:
    """Returns whether blocks stop while one of these running nodes is stopped.

    Raises:
        UsageError: blocks would stop despite `online`, or the nodes' copies would be inconsistent.
    """
    if backup_rules.all_stopped and names:
        raise UsageError(
            f"with {network.spec.consensus.kind} the copies are consistent only if no node is running",
            hint="quorumkit down, then back up, then quorumkit up",
        )
    needed = [name for name in names if not pauses.makes_blocks(without=name)]
    if needed and online and pauses.makes_blocks():
        raise UsageError(
            f"{needed[0]} cannot be stopped for its copy, as blocks need every validator",
            hint="without --online blocks pause during the copy; they go on if four validators or more run",
        )
    return bool(needed)


def _is_shared(path: PurePosixPath, backup_rules: BackupRules) -> bool:
    """Whether a path belongs to the shared chain, or is one of its parent directories."""
    return any(
        path.is_relative_to(shared) or PurePosixPath(shared).is_relative_to(path) for shared in backup_rules.shared
    )


def is_hidden(path: PurePosixPath) -> bool:
    """Whether a path below a node's directory is hidden, and so no part of the node: its program's `.state`, or what
    other programs leave there. In a container, that directory is also their home."""
    return path.parts[0].startswith(".")


def _is_own(path: PurePosixPath, backup_rules: BackupRules) -> bool:
    """Whether a path belongs to this node only, and is to be backed up."""
    if is_hidden(path) or path.parts[0] == LOST_AND_FOUND or path.name.endswith(PARTIAL):
        return False
    return not any(path.is_relative_to(other) for other in (*backup_rules.shared, *backup_rules.excluded))


# Describes the network in a backup; encrypted like all other contents.


SUMMARY = "backup.json"
"""Name of the summary, the first file of a backup."""
CHAIN = PurePosixPath("chain")
"""Folder with the chain that all nodes share."""
NODES = PurePosixPath("nodes")

NodeName = Annotated[str, Field(pattern=r"^node[1-9][0-9]{0,3}$")]


class BackupSummary(BaseModel):
    """Summary of a backup, its first file."""

    model_config = ConfigDict(defer_build=True, frozen=True)

    network: str
    """Name of the network."""
    mark: str | None
    """Id of the network (`read_network_id`)."""
    genesis: str
    """See `genesis_digest`."""
    nodes: tuple[NodeName, ...]
    """Nodes in the backup, with their keys."""
    chain_of: str | None
    """Node whose chain was copied for all; None if each node's chain was copied."""
    made: str
    """Start time of the backup (ISO 8601, UTC)."""
    version: str
    """Version of Quorumkit."""
    node_directory: bool = False
    """Whether it is the backup of a single node's directory, which has no spec."""

    def to_bytes(self) -> bytes:
        return to_json(self.model_dump())


def genesis_digest(directory: NetworkDirectory) -> str:
    """Returns the digest of a network's genesis, read from a node's directory.

    Raises:
        CorruptFileError: the genesis is missing.
    """
    nodes = sorted(node for node in directory.nodes.glob("node[0-9]*") if node.is_dir())
    return read_genesis(nodes[0] if nodes else directory.node(node_name(1))).digest


def read_backed_up(content: bytes) -> BackupSummary:
    """Parses the summary of a backup.

    Raises:
        CorruptFileError: the summary is invalid.
    """
    try:
        return BackupSummary.model_validate_json(content)
    except ValidationError as error:
        where = ".".join(str(part) for part in error.errors()[0]["loc"])
        raise CorruptFileError(f"the backup's {SUMMARY} is wrong: {where}: {error.errors()[0]['msg']}") from None


# Stops single nodes of a running network while their files are copied.


_STATE_FILE = "paused"
"""State file with the name of the stopped node, so that the next call can start it if this one is killed."""


class NodePauses:
    """Stops one node at a time. Use it under the directory's lock. Synchronous, like the copying."""

    def __init__(self, network: OpenNetwork, progress: Progress) -> None:
        """Starts the node that a killed call may have left stopped.

        Raises:
            QuorumkitError: the node cannot be started, or the platform does not respond.
        """
        self._network = network
        self._progress = progress
        self._note = network.directory.state / _STATE_FILE
        self._start_forgotten_node()
        statuses = asyncio.run(network.status())
        self._statuses = {status.name: status for status in statuses}
        self.running: Mapping[str, NodeStatus] = {
            name: status for name, status in self._statuses.items() if status.state != "stopped"
        }
        """Initial statuses of the running nodes."""
        self._seats = asyncio.run(load_seats(network))
        self.made: list[str] = []
        """Nodes that have been stopped so far."""

    def makes_blocks(self, without: str | None = None) -> bool:
        """Whether enough validators are in sync for blocks to continue, optionally without one node."""
        return self._seats.stopping([without] if without else []).makes_blocks

    @contextlib.contextmanager
    def stopped(self, name: str) -> Iterator[None]:
        """Stops a node during the `with` block, and restarts it afterwards if it was running.

        Raises:
            NodeError: another command started the node meanwhile.
            QuorumkitError: the node cannot be stopped or started.
        """
        if name not in self.running:
            yield
            return
        self._progress(f"stopping {name}")
        write_atomic(private_directory(self._network.directory.state) / _STATE_FILE, name.encode(), durable=False)
        self.made.append(name)
        try:
            asyncio.run(self._network.platform.stop([name], silent))
            yield
            if self._status_of(name).state != "stopped":
                raise NodeError(
                    f"{name} was started by another command while it was copied", hint="run this command again"
                )
        finally:
            self._start(name)

    def wait_for(self, name: str) -> None:
        """Waits until a restarted node is in sync again, if it was before.

        Raises:
            NodeError: the node is not in sync after three minutes.
        """
        if name not in self.made or not self.running[name].ready:
            return
        self._progress(f"waiting until {name} is in sync again")
        if not asyncio.run(self._comes_back(name)):
            status = self._status_of(name)
            raise NodeError(
                f"{name} did not get back in sync after it was stopped: it is {status.state}"
                + (f" ({status.error})" if status.error else ""),
                hint=f"see `quorumkit logs {name}{self._network.directory.as_option}`",
            )

    async def _comes_back(self, name: str) -> bool:
        def is_back(statuses: Sequence[NodeStatus]) -> bool:
            return any(status.name == name and status.ready for status in statuses)

        with contextlib.suppress(NotRunningError):
            return await self._network.until(is_back, timeout=SYNC_TIMEOUT)
        return False

    def _status_of(self, name: str) -> NodeStatus:
        return next(status for status in asyncio.run(self._network.status()) if status.name == name)

    def _start_forgotten_node(self) -> None:
        with contextlib.suppress(FileNotFoundError):
            name = self._note.read_text(encoding="utf-8")
            if name in {node.name for node in self._network.plan.nodes}:
                self._progress(f"starting {name}, which a killed command left stopped")
                self._start(name)
                asyncio.run(self._comes_back(name))  # otherwise blocks may stop without the next node

    def _start(self, name: str) -> None:
        """Starts the node again, unless the whole network was stopped meanwhile."""
        with contextlib.suppress(NotRunningError):
            if asyncio.run(self._network.is_running()):
                asyncio.run(self._network.platform.start([name], silent))
        self._note.unlink(missing_ok=True)
