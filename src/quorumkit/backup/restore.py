"""Checks backups, and restores a network or single nodes, also to another platform.

Files are written to a temporary directory, which is renamed once all files match their digests. So a damaged backup
leaves no files, and the next call removes the files of a killed one.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path, PurePosixPath

from quorumkit.backup.backup import is_temporary
from quorumkit.backup.choice import Owner
from quorumkit.backup.contents import (
    CHAIN,
    NODES,
    RESTORED_COPY,
    TOP_LEVEL,
    BackupSummary,
    first_summary,
    genesis_digest,
    is_hidden,
)
from quorumkit.backup.file import DecryptionKeys, Location, open_encrypted, read_backup_header
from quorumkit.backup.outline import Outline
from quorumkit.backup.places import copy_folder_name
from quorumkit.backup.relocation import relocate
from quorumkit.engines.base import engine_of
from quorumkit.engines.transaction_managers import manager_of
from quorumkit.errors import CorruptFileError, QuorumkitError, UsageError
from quorumkit.model.consensus import consensus_of
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.directory_lock import locked
from quorumkit.model.network import node_name, node_names
from quorumkit.model.network_id import read_network_id
from quorumkit.model.node_directory import NodeDirectory
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import SPEC_NAME
from quorumkit.operations.lifecycle.chain_copies import copy_chain, is_worth_copying
from quorumkit.operations.network import full_name
from quorumkit.platforms.copies import copies_of
from quorumkit.platforms.launch import COPIES, read_launch
from quorumkit.platforms.nodes import OpenNetwork, open_nodes
from quorumkit.util.commands import reason_in
from quorumkit.util.files import (
    PARTIAL,
    PUBLIC_MODE,
    SECRET_MODE,
    mark_in_use,
    private_directory,
    remove_abandoned,
    remove_leftovers,
    remove_tree,
    staged_directory,
    sync_trees,
    write_atomic,
)
from quorumkit.util.reporting import Progress
from quorumkit.util.tar import Entry, entries

_MEGABYTE = 1_000_000
_ROOM_LEFT = 64 * _MEGABYTE
"""Free disk space to leave, in bytes."""

Place = Callable[[PurePosixPath], Path | None]
"""Returns the target of a file in a backup; None to only check the file."""


@dataclass(frozen=True)
class Checked:
    """Result of checking a backup: all files match their digests."""

    backed_up: BackupSummary
    files: int
    content: int
    """Total size of the files in bytes."""
    fault: str | None = None
    """The reason why a node could not start from the backup, which then does not count."""

    def require_start(self, path: Location) -> None:
        """Raises CorruptFileError unless the backup counts."""
        if self.fault:
            raise CorruptFileError(
                f"{path}: a node could not start from it: {self.fault}",
                hint="make or use another backup; `quorumkit restore FILE DIR` still unpacks this one",
            )


@dataclass(frozen=True)
class RestoreResult:
    """Restored network or nodes."""

    checked: Checked
    spec: NetworkSpec
    nodes: Sequence[str]
    copies: Sequence[Path]
    """Other directories on this machine with the same network and keys."""


def check_backup(path: Location, opening: DecryptionKeys, progress: Progress) -> Checked:
    """Checks all files of a backup, and whether its nodes could start from them.

    Raises:
        UsageError: the key or passphrase is wrong.
        CorruptFileError: the file is damaged, or not a backup.
        NewerFormatError: a newer Quorumkit created the backup.
    """
    room = Path(tempfile.gettempdir())
    if room == Path("/tmp") and is_temporary(room):  # noqa: S108 - a pod that fills it is evicted
        room = Path("/node")
    return _read(path, opening, progress, "checking", lambda backed_up: lambda file: None, room)


def restore_network(
    path: Location,
    opening: DecryptionKeys,
    directory: NetworkDirectory,
    progress: Progress,
    *,
    runtime: str | None = None,
    must_count: bool = False,
) -> RestoreResult:
    """Restores a network, or a member's node, to a new directory; starts nothing.
    `runtime` selects another platform for the nodes. `must_count` refuses a backup from which a node could not start.

    Raises:
        UsageError: the directory exists, the backup lacks nodes, or the nodes cannot run on the platform (`relocate`).
        CorruptFileError, NewerFormatError: see `check_backup`.
    """
    target = directory.path.absolute()
    if target.exists() and (not target.is_dir() or any(target.iterdir())):
        raise UsageError(
            f"{directory.path} already exists, and is not overwritten",
            hint="name a new directory; to restore one node of an existing network, use --node NODE",
        )
    read_backup_header(path)  # check it before creating files
    target.parent.mkdir(parents=True, exist_ok=True)
    with staged(target) as stage:
        checked = _read(path, opening, progress, "restoring", lambda backed_up: lambda file: stage / file, stage)
        if must_count:
            checked.require_start(path)
        made, names = NetworkDirectory(stage), checked.backed_up.nodes
        if checked.backed_up.node_directory:
            made = NodeDirectory(stage / NODES / names[0])
        if not made.exists():
            raise CorruptFileError(f"the backup has no {SPEC_NAME}", hint="take another backup")
        spec = made.read_spec()
        if spec.member:
            _check_restorable_alone(spec, names[0])
        if missing := [name for name in node_names(spec) if name not in names]:
            raise UsageError(
                f"the backup has only {', '.join(names)} of {spec.name}, not {missing[0]}",
                hint=f"restore single nodes to the network's directory: --node {names[0]}",
            )
        _copy_chain_to_nodes(stage, names, progress)
        apart = copy_folder_name(datetime.now(UTC))
        for name in names:
            if checked.backed_up.chain_of:  # other nodes have no schedule
                write_atomic(stage / NODES / name / RESTORED_COPY, f"{apart}\n".encode())
            # The other members went on, and a member's validator has voted since its backup.
            _write_additional_files(stage / NODES / name, spec, alone=spec.member is not None)
        if isinstance(made, NodeDirectory):
            _unpack_node(made.path, stage, runtime)
        else:
            spec = relocate(made, names, runtime)
        progress("writing to the disk")
        sync_trees([stage])
        stage.chmod(0o700 if isinstance(made, NodeDirectory) else 0o755)
    return RestoreResult(checked, spec, names, copies_of(directory))


def owner_in(directory: NetworkDirectory, names: Sequence[str]) -> Owner:
    """Returns the owner of the backups of lost nodes; any owner if no node is named."""
    if not names:
        return Owner()
    spec, genesis = directory.read_spec(), ""
    with contextlib.suppress(CorruptFileError):  # it was lost with the node
        genesis = genesis_digest(directory)
    return Owner(spec.name, genesis, tuple(full_name(spec, name) for name in names))


def restore_first(
    backups: Iterator[Location], restore: Callable[[Location], RestoreResult], warn: Callable[[str], None]
) -> RestoreResult:
    """Restores the first of the backups that is not damaged. Raises the last one's error if all are."""
    path = next(backups)
    while True:
        try:
            return restore(path)
        except CorruptFileError as error:
            if (older := next(backups, None)) is None:
                raise
            warn(f"{error.message}; trying the older {older}")
            path = older


def _unpack_node(node: Path, to: Path, runtime: str | None) -> None:
    """Makes `to` the directory of the single node that was restored below it.

    Raises:
        UsageError: another platform was requested.
    """
    if runtime:
        raise UsageError("--runtime: this is the backup of a single node's directory", hint="leave --runtime out")
    if launch := read_launch(node):
        launch.restored().write(node)
    for path in [*node.iterdir()]:
        path.rename(to / path.name)
    remove_tree(to / NODES)


def restore_nodes(
    path: Location,
    opening: DecryptionKeys,
    directory: NetworkDirectory,
    requested: Sequence[str],
    progress: Progress,
    *,
    must_count: bool = False,
) -> RestoreResult:
    """Restores lost nodes to their network's directory; does not start them. The network may be running. If the chain
    is the same on all nodes, the restored nodes get the backup's public chain, and fetch the rest from the others.

    Raises:
        NotANetworkError: the directory has no network.
        UsageError: the backup belongs to another network or lacks the node, or the node exists or cannot be restored
            alone.
        CorruptFileError, NewerFormatError: see `check_backup`.
    """
    spec = directory.read_spec()
    names = [*dict.fromkeys(full_name(spec, name) for name in requested)]
    with locked(directory):
        _check_lost(directory, spec, names)

        def begin(backed_up: BackupSummary) -> Place:
            _check_same(backed_up, directory, path)
            if missing := [name for name in names if name not in backed_up.nodes]:
                raise UsageError(f"{path}: does not contain {missing[0]}, only {', '.join(backed_up.nodes)}")
            chosen = [CHAIN, *(NODES / name for name in names)]
            return lambda file: stage / file if any(file.is_relative_to(each) for each in chosen) else None

        remove_leftovers(private_directory(directory.nodes))
        with tempfile.TemporaryDirectory(dir=directory.nodes, prefix=".restored.", suffix=PARTIAL) as folder:
            stage = Path(folder)
            checked = _read(path, opening, progress, "restoring", begin, stage, names)
            if must_count:
                checked.require_start(path)
            for name in names:
                if is_worth_copying(spec, stage / CHAIN):
                    copy_chain(spec, stage / CHAIN, stage / NODES / name, progress, move=name == names[-1])
                _write_additional_files(stage / NODES / name, spec, alone=True)
            sync_trees([stage])
            for name in names:
                (stage / NODES / name).rename(directory.node(name))
        directory.last_check.unlink(missing_ok=True)
    return RestoreResult(checked, spec, names, copies_of(directory))


async def take_over(network: OpenNetwork) -> None:
    """Lets restored nodes continue the scheduled backups of their originals. The nodes need not run.

    Raises:
        QuorumkitError: a node's directory cannot be reached.
    """
    async with network.platform.storage([node.name for node in network.plan.nodes]) as storages:
        for name, storage in storages.items():
            if storage.run:
                command = storage.run(["busybox", "rm", "-f", f"/node/{RESTORED_COPY}"])
                done = await asyncio.to_thread(subprocess.run, command, input=b"", capture_output=True, check=False)
                if done.returncode:
                    raise QuorumkitError(f"{name}: {reason_in(done.stderr)}")
            elif storage.path:
                (storage.path / RESTORED_COPY).unlink(missing_ok=True)


def _check_restorable_alone(spec: NetworkSpec, name: str) -> None:
    if problem := engine_of(spec).backup_rules(spec.consensus.kind).single_restore_problem:
        raise UsageError(
            f"{name} cannot be restored alone: {problem}",
            hint="restore the whole network to a new directory; or replace the node: quorumkit node replace NODE",
        )


def _check_lost(directory: NetworkDirectory, spec: NetworkSpec, names: Sequence[str]) -> None:
    """Checks that nodes can be restored alone.

    Raises:
        UsageError: a node is not lost, or cannot be restored alone.
    """
    _check_restorable_alone(spec, names[0])
    if there := [name for name in names if directory.node(name).exists()]:
        raise UsageError(
            f"{directory.node(there[0])} already exists, and is not overwritten",
            hint="if the node is damaged, move its directory away first",
        )
    runs = {status.name for status in asyncio.run(open_nodes(directory, spec).look()) if status.pid is not None}
    if still := [name for name in names if name in runs]:
        raise UsageError(
            f"{still[0]} is still running, although its directory is gone",
            hint=f"quorumkit node stop {still[0]}",
        )
    validators = [node_name(ordinal) for ordinal in spec.nodes.ordinals if ordinal <= spec.nodes.validators]
    left = [name for name in validators if directory.node(name).exists()]
    quorum = consensus_of(spec.consensus.kind).quorum(len(validators)) if validators else 0
    if engine_of(spec).backup_rules(spec.consensus.kind).shared and len(left) < quorum and not spec.member:
        raise UsageError(
            f"{len(left)} of {len(validators)} validators are left, but blocks need {quorum}, and restored "
            "validators do not know what they signed after the backup",
            hint="restore the whole network to a new directory: it continues from the backup",
        )


def _check_same(backed_up: BackupSummary, directory: NetworkDirectory, path: Location) -> None:
    has_nodes = any(directory.nodes.glob("node[0-9]*"))  # a member that lost its node has no genesis to compare
    # A backup that was made in a container has no id, and so needs the genesis.
    is_marked = backed_up.mark == read_network_id(directory.path)
    genesis = genesis_digest(directory) if has_nodes else None
    if genesis not in (None, backed_up.genesis) or not (is_marked or (backed_up.node_directory and genesis)):
        raise UsageError(
            f"{path}: a backup of another network ({backed_up.network}) than {directory.path}",
            hint="name that network's directory, or a new directory to restore the whole network",
        )


@contextlib.contextmanager
def staged(target: Path) -> Iterator[Path]:
    """Creates a temporary directory that is renamed to `target` at the end. First removes those of killed calls."""
    remove_abandoned(target)
    with staged_directory(target) as stage:
        held = mark_in_use(stage)
        try:
            yield stage
        finally:
            os.close(held)


def _read(
    path: Location,
    opening: DecryptionKeys,
    progress: Progress,
    doing: str,
    begin: Callable[[BackupSummary], Place],
    room: Path,
    only: Sequence[str] = (),
) -> Checked:
    """Reads and checks all files of a backup. `begin` gets the summary first, and may refuse the backup. The
    outline is made below `room`, for `only` these nodes or else for all."""
    header = read_backup_header(path)
    files = 0
    with open_encrypted(header, opening) as stream, contextlib.ExitStack() as stack:
        # In earlier releases, a restored pod saved its present spec and secrets, and then those of its own backup.
        found = entries(stream, may_repeat=lambda file: file.match(f"{NODES}/*/{COPIES}/*"))
        backed_up, size = first_summary(found, path)
        place = begin(backed_up)
        outline = stack.enter_context(Outline(backed_up, room, needs_payloads=True, only=only))
        for entry in found:
            size, files = size + entry.size, files + 1
            if header.size is not None and size > header.about.size:
                raise CorruptFileError(
                    f"{path}: larger than declared", hint="do not trust this file: ask where it comes from"
                )
            file = PurePosixPath(entry.name)
            _check_place(file, backed_up)
            whole = f" of {header.about.size // _MEGABYTE}" if header.about.size else ""
            progress(f"{doing}: {size // _MEGABYTE}{whole} MB")
            # Backups of earlier releases may have hidden files.
            is_stray = file.is_relative_to(NODES) and is_hidden(PurePosixPath(*file.parts[2:]))
            if not is_stray:
                with outline.receiving(entry.name, entry.size, stored=(target := place(file))) as take:
                    for piece in _written(entry, target) if target else entry.pieces():
                        take(piece)
        progress("checking whether the nodes could start")
        fault = outline.fault()
    return Checked(backed_up, files, size, fault)


def _check_place(file: PurePosixPath, backed_up: BackupSummary) -> None:
    """Refuses files that Quorumkit does not write to backups.

    Raises:
        CorruptFileError: the path is not allowed.
    """
    top, *below = file.parts
    if not (
        (not below and top in TOP_LEVEL)
        or (top == str(CHAIN) and below)
        or (top == str(NODES) and len(below) > 1 and below[0] in backed_up.nodes and below[1] != ".state")
    ):
        raise CorruptFileError(
            f"the backup contains {str(file)!r}, which Quorumkit never writes",
            hint="restore nothing from it, and ask where it comes from",
        )


def _written(entry: Entry, target: Path) -> Iterator[bytes]:
    """Writes a file, and yields its pieces."""
    private_directory(target.parent)
    if entry.size > shutil.disk_usage(target.parent).free - _ROOM_LEFT:
        raise QuorumkitError(
            f"no space left on the disk for {entry.name} ({entry.size // _MEGABYTE} MB)",
            hint="free some space, or restore to another disk",
        )
    mode = SECRET_MODE if entry.private else PUBLIC_MODE
    with os.fdopen(os.open(target, os.O_WRONLY | os.O_CREAT | os.O_EXCL, SECRET_MODE), "wb") as file:
        os.fchmod(file.fileno(), mode)
        for piece in entry.pieces():
            file.write(piece)
            yield piece


def _copy_chain_to_nodes(stage: Path, names: Sequence[str], progress: Progress) -> None:
    """Copies the shared chain to every node; moves it to the last one."""
    chain = stage / CHAIN
    if not chain.exists():
        return
    for number, name in enumerate(names, start=1):
        progress("copying the chain to each node", number, len(names))
        last = number == len(names)
        for folder, _, files in os.walk(chain):
            target = stage / NODES / name / Path(folder).relative_to(chain)
            private_directory(target)
            for file in files:
                source = Path(folder) / file
                source.rename(target / file) if last else shutil.copy(source, target / file)
    remove_tree(chain)


def _write_additional_files(node: Path, spec: NetworkSpec, *, alone: bool) -> None:
    """Writes the additional files of a restored node: see `Engine.files_for_restored_node`. Also requests recovery of
    private payloads, as the backup lacks those of later blocks."""
    files = dict(engine_of(spec).files_for_restored_node(node, alone=alone))
    if spec.transaction_manager and (recover := manager_of(spec.transaction_manager.kind).recover):
        files[recover] = b""
    for path, content in files.items():
        private_directory((node / path).parent)
        write_atomic(node / path, content, mode=SECRET_MODE)
