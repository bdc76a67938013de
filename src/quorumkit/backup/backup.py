"""Writes a backup, for the command and for the schedule. It appears only if its nodes could start from it.

Nodes with bft keep running, as their files come from a snapshot. Other nodes are stopped one at a time for the copy, so
a network with enough validators continues to make blocks.
"""

from __future__ import annotations

import asyncio
import contextlib
import io
import os
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path, PurePosixPath

from quorumkit import __version__
from quorumkit.backup.contents import (
    CHAIN,
    NODES,
    SUMMARY,
    TOP_LEVEL,
    BackupSummary,
    genesis_digest,
    is_hidden,
    is_own,
    is_shared,
)
from quorumkit.backup.file import About, Location, Lock, Pipe, write_encrypted
from quorumkit.backup.in_container import ContainerSnapshot, can_take_snapshot
from quorumkit.backup.objects import Bucket, StoreError
from quorumkit.backup.outline import Outline, OutlineWriter
from quorumkit.backup.pauses import NodePauses
from quorumkit.backup.places import Series, as_folder, delete_unfinished
from quorumkit.backup.snapshot import snapshot_of
from quorumkit.engines.base import BackupRules, engine_of
from quorumkit.errors import CorruptFileError, NodeError, UsageError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.directory_lock import locked
from quorumkit.model.network import Network
from quorumkit.model.network_id import read_network_id
from quorumkit.model.node_directory import NODE_VARIABLE, NodeDirectory
from quorumkit.model.node_record import read_record
from quorumkit.node.prepare import genesis_of, state_file_of
from quorumkit.platforms.launch import COPIES, read_launch, start_files
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.files import private_directory, write_atomic
from quorumkit.util.reporting import Progress, silent
from quorumkit.util.tar import Files, Tree, Writer, entries
from quorumkit.util.text import read_path_variable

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
    devices: Sequence[str] = ()
    """Addresses of the validator keys that are in a device, and so not in the backup."""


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
        CorruptFileError: a node could not start from the backup.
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
        with contextlib.suppress(StoreError):  # the store may forbid deletions
            delete_unfinished(folder, Series(network.spec.name), before=made - timedelta(days=1))
    names = [node.name for node in network.plan.nodes if not names or node.name in names]
    for name in names:
        read_record(network.directory.node(name))  # fails if the record is lost: the backup would be incomplete
    backup_rules = engine_of(network.spec).backup_rules(network.spec.consensus.kind)
    directory = network.directory
    if isinstance(directory, NodeDirectory) and not (directory.path / "genesis.json").exists():
        raise UsageError(
            f"{directory.path}: this node cannot start without the files of its network's directory",
            hint=f"back it up there: quorumkit backup -d DIR --node {names[0]} --output FILE",
        )
    with locked(directory), contextlib.ExitStack() as open_files:
        trees = {name: open_files.enter_context(network.files(name)) for name in names}
        pauses = NodePauses(network, progress)
        probed = [name for name in names if name in pauses.running]  # the backup then fails if they find damage
        asyncio.run(network.each(lambda name: network.call(name, "node_probe", name), probed))
        source = _source(network.plan, trees, pauses) if backup_rules.shared else None
        snapshots = _snapshots(network, trees, pauses, source) if source else {}
        # A transaction manager that runs would change its payloads during the copy.
        stops_all = source is None or network.spec.transaction_manager is not None
        changing = [name for name in names if (stops_all or name == source) and name in pauses.running]
        to_stop = [name for name in changing if name not in snapshots]
        stops_blocks = _check_pauses(network.plan, backup_rules, pauses, to_stop, online=online)

        @contextlib.contextmanager
        def still(name: str) -> Iterator[Files]:
            if name in to_stop:
                if pauses.made:
                    pauses.wait_for(pauses.made[-1])  # before the next one is stopped
                with pauses.stopped(name):
                    yield trees[name]
            else:
                with snapshots.get(name, contextlib.nullcontext(trees[name])) as files:
                    yield files

        backed_up = _summary(directory, network.spec.name, names, source, made)
        content, devices = _write(directory, backed_up, backup_rules, still, path, lock, progress)
    # Nobody knows whether a backup in a pipe or in a container's /tmp ever arrives in a safe place.
    if len(names) == len(network.plan.nodes) and not isinstance(path, Pipe) and not is_temporary(path):
        note_backup(directory, path, [tree.path for tree in trees.values() if isinstance(tree, Tree)])
    warning = None
    if backed_up.node_directory and not (read_launch(directory.path) or start_files(directory.path)):
        warning = "the spec and the join secret are outside the node's directory, and not in the backup: keep a copy"
    try:
        if pauses.made:
            pauses.wait_for(pauses.made[-1])
    except NodeError as error:
        warning = error.message
    seconds = time.monotonic() - began
    return BackupResult(path, _size_of(path), content, seconds, backed_up, pauses.made, stops_blocks, warning, devices)


def _snapshots(
    network: OpenNetwork, trees: Mapping[str, Files], pauses: NodePauses, source: str
) -> dict[str, contextlib.AbstractContextManager[Files]]:
    """Returns the snapshots that nodes can take. A container takes its own, as locks may not reach out of it."""
    found: dict[str, contextlib.AbstractContextManager[Files]] = {}
    for name, tree in trees.items():
        if isinstance(tree, Tree) and tree.follows_links:
            found[name] = snapshot_of(tree.path, with_chain=name == source)
        elif name in pauses.running and can_take_snapshot(network.platform, name):
            found[name] = ContainerSnapshot(network.platform, name, with_chain=name == source)
    return found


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

    def snapshot(name: str) -> contextlib.AbstractContextManager[Files]:
        return snapshot_of(directory.node(name), with_chain=name == source)

    _write(directory, _summary(directory, spec.name, names, source, made), rules, snapshot, path, lock, silent)


def note_backup(directory: NetworkDirectory, path: Location, nodes: Sequence[Path]) -> None:
    """Writes `last_backup` for `doctor`. `nodes` are the directories of the saved nodes that are on this machine."""
    shares_disk = isinstance(path, Path) and path.stat().st_dev in {node.stat().st_dev for node in nodes}
    write_atomic(directory.last_backup, os.fsencode(str(path)) if shares_disk else b"", durable=False)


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
) -> tuple[int, list[str]]:
    """Writes a backup, and returns the bytes of its files and `Outline.devices`. `still` gives a node's files, which
    must not change."""
    copied, source = _Copied(progress), backed_up.chain_of
    with (
        Outline(backed_up, private_directory(directory.state), needs_payloads=False) as outline,
        write_encrypted(path, lock, About(backed_up.network, backed_up.made), lambda: writer.size) as stream,
    ):
        writer = OutlineWriter(stream, copied.see, outline)
        writer.add(SUMMARY, backed_up.to_bytes())
        outdated: set[PurePosixPath] = set()
        if backed_up.node_directory:
            outdated = _add_launch_files(writer, directory.path, NODES / backed_up.nodes[0])
        else:
            home = Tree(directory.path, follows_links=True)
            home.add_to(writer, PurePosixPath(), lambda path: str(path) in TOP_LEVEL)
        # Payloads must not be older than the chain.
        for name in sorted(backed_up.nodes, key=lambda name: name != source):
            with still(name) as files:
                if name == source:
                    copied.begin(f"the chain of {name}")
                    files.add_to(writer, CHAIN, lambda path: is_shared(path, rules))
                copied.begin(name)
                files.add_to(writer, NODES / name, lambda path: is_own(path, rules) and path not in outdated)
        if fault := outline.fault():
            raise CorruptFileError(
                f"a node could not start from this backup: {fault}",
                hint="repair the node, or back up the others with --node; see quorumkit status",
            )
        devices = outline.devices()
        writer.finish()
    return writer.size, devices


def _add_launch_files(writer: Writer, node: Path, place: PurePosixPath) -> set[PurePosixPath]:
    """Adds the files outside a node's directory that the node is started with, such as the spec and the join secret.
    Returns their paths, at which a restored pod has older copies."""
    added = set()
    for option, path in start_files(node).items():
        if path != node / COPIES / option:  # a restored node has it among its own files
            added.add(PurePosixPath(COPIES / option))
            with path.open("rb") as file:
                writer.add_file(str(place / COPIES / option), file.fileno())
    for path in (genesis_of(node), state_file_of(node)):
        if path.parent != node and path.is_file():  # Compose mounts it beside the node
            with path.open("rb") as file:
                writer.add_file(str(place / path.name), file.fileno())
    return added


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
