"""Holds the files of a running node as they were at one moment, without a second copy of its databases.

The snapshot of a database is what its program would leave on the disk if it were killed, which it repairs at its start.
Tables never change, and large files other than write-ahead logs only grow, so an open descriptor and a size preserve
them, even if they are deleted. The other files are copied. All is repeated until only tables have changed meanwhile.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import IO, Self

from quorumkit.backup.contents import is_own, is_shared
from quorumkit.backup.resources import allow_all_descriptors, scratch_directory
from quorumkit.engines.base import BackupRules, engine_of
from quorumkit.errors import NodeError
from quorumkit.membership.start_check import PAYLOADS, check_start
from quorumkit.model.node_record import read_record
from quorumkit.util.commands import reason_in
from quorumkit.util.tar import Header, PathFilter, Tree, Writer, files_in

_DATABASES = tuple(map(PurePosixPath, ("data/private", "data/geth", "cometbft/data")))
"""Folders whose files must fit together, in the order of their snapshots. A node catches up if its private state is
older than geth's chain, and if that is older than CometBFT's. The payloads come last, so that no block lacks any."""
_PAYLOADS = PurePosixPath(PAYLOADS)
_TABLES = (".sst", ".ldb")
_REWRITTEN = (".log", ".sqlite-wal")
"""Suffixes of write-ahead logs, which Pebble and SQLite use again from their start."""
_SMALL = 1 << 20  # bytes
_TIMEOUT = 60.0  # seconds

_READER = """
import sqlite3, sys
reader = sqlite3.connect(sys.argv[1], uri=True)
reader.execute("BEGIN")
reader.execute("SELECT count(*) FROM sqlite_master").fetchone()
print(flush=True)
sys.stdin.read()
"""

_Version = tuple[int, int, int]


def rules_of(node: Path) -> BackupRules:
    record = read_record(node)
    return engine_of(record).backup_rules(record.consensus.kind)


@contextlib.contextmanager
def snapshot_of(node: Path, *, with_chain: bool) -> Iterator[Snapshot]:
    """Takes a snapshot of the files that belong in a node's backup. For errors, see also `check_start`."""
    check_start(node, chain=with_chain, thorough=True)  # so that no long upload is in vain
    rules, tree = rules_of(node), Tree(node, follows_links=True)
    with Snapshot(tree, lambda path: is_own(path, rules) or (with_chain and is_shared(path, rules))) as snapshot:
        yield snapshot


@dataclass(frozen=True)
class _Held:
    file: IO[bytes]
    status: os.stat_result
    size: int


class Snapshot(contextlib.ExitStack):
    """The files of a node with bft at the start of the `with` block. See `Files`."""

    def __init__(self, tree: Tree, is_included: PathFilter) -> None:
        super().__init__()
        self._tree, self._is_included = tree, is_included
        self._held: dict[PurePosixPath, _Held] = {}
        self._tables: dict[PurePosixPath, dict[str, int | Path]] = {}
        """The descriptor or the second link of each table, by folder and name."""
        self._links: Path | None = None
        self._reader: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Self:
        """Raises:
        NodeError: a database changes all the time.
        OSError: a file cannot be read, or there is no room for the write-ahead logs.
        """
        self._descriptors_left = allow_all_descriptors() // 2
        with contextlib.ExitStack() as on_error:
            on_error.push(self)
            self.callback(lambda: self._release([*self._held]))
            self.callback(lambda: [self._keep_tables(folder, set()) for folder in self._tables])
            for folder in _DATABASES:
                self._hold_database([folder])
            self._hold_payloads()
            apart = (*_DATABASES, *(PurePosixPath(f"{_PAYLOADS}{end}") for end in ("", "-wal", "-shm")))
            self._hold(lambda path: path not in apart)
            on_error.pop_all()
        return self

    def add_to(self, writer: Writer, below: PurePosixPath, is_included: PathFilter) -> None:
        for path, held in sorted(self._held.items()):
            if is_included(path):
                held.file.seek(0)
                private = not held.status.st_mode & 0o077
                writer.add_from(Header(str(below / path), held.size, private, held.status.st_mtime), held.file.read)
        for folder, tables in self._tables.items():
            for name, table in sorted(tables.items()) if is_included(folder) else ():
                with open(table, "rb", buffering=0, closefd=isinstance(table, Path)) as file:
                    writer.add_file(str(below / folder / name), file.fileno())
        if self._reader and self._reader.poll() is not None:
            raise NodeError(f"{self._tree.path / _PAYLOADS}: the process that kept it open for the copy has ended")

    def _hold_payloads(self) -> None:
        """Holds SQLite's files under an open read transaction. Until it ends, SQLite changes only those pages of the
        database that the copy of the log has too (sqlite.org/wal.html, "Checkpointing").

        A child process has the transaction, because a process that closes any descriptor of a file loses all its locks
        on it (sqlite.org/howtocorrupt.html, 2.2)."""
        if not (path := self._tree.path / _PAYLOADS).is_file():
            return
        command = [sys.executable, "-I", "-S", "-c", _READER, f"{path.absolute().as_uri()}?mode=ro"]
        pipe = subprocess.PIPE
        self._reader = self.enter_context(subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe))
        assert self._reader.stdout is not None
        if not self._reader.stdout.readline():
            raise NodeError(f"{path}: cannot be read: {reason_in(self._reader.communicate()[1])}")
        self._hold_database([_PAYLOADS, PurePosixPath(f"{_PAYLOADS}-wal")])

    def _hold_database(self, tops: Sequence[PurePosixPath]) -> None:
        def is_inside(path: PurePosixPath) -> bool:
            return any(path.is_relative_to(top) or top.is_relative_to(path) for top in tops)

        visited: set[PurePosixPath] = set()

        def visit(path: PurePosixPath) -> bool:
            if any(map(path.is_relative_to, tops)) and self._is_included(path):
                visited.add(path)
            return is_inside(path)

        deadline = time.monotonic() + _TIMEOUT
        while time.monotonic() < deadline:
            with contextlib.suppress(FileNotFoundError):  # a folder or a table was deleted since it was listed
                before = self._versions(is_inside)
                seen = self._hold(visit, without=_TABLES)
                for folder in (path for path in visited - seen if (self._tree.path / path).is_dir()):
                    names = os.listdir(self._tree.path / folder)  # noqa: PTH208 - paths would take ten times as long
                    self._keep_tables(folder, {name for name in names if name.endswith(_TABLES)})
                self._release([path for path in self._held if path not in seen and is_inside(path)])
                if self._versions(is_inside) == before:
                    return
        raise NodeError(f"{self._tree.path / tops[0]}: changes too fast for a copy")

    def _keep_tables(self, folder: PurePosixPath, names: set[str]) -> None:
        """Holds exactly these tables of a folder. Only the difference takes time, as an attempt must fit between two
        blocks, however long the chain is."""
        tables = self._tables.setdefault(folder, {})
        for name in tables.keys() - names:
            if isinstance(table := tables.pop(name), int):
                os.close(table)
        for name in names - tables.keys():
            tables[name] = self._hold_table(self._tree.path / folder / name)

    def _hold_table(self, path: Path) -> int | Path:
        """Prefers a descriptor, which a killed backup does not leave behind. An old archive has too many tables."""
        self._descriptors_left -= 1
        if self._descriptors_left < 0:
            self._links = self._links or self.enter_context(scratch_directory(self._tree.path / "tables"))
            with contextlib.suppress(OSError):  # the database is on another disk
                os.link(path, link := self._links / str(-self._descriptors_left))
                return link
        return os.open(path, os.O_RDONLY)

    def _versions(self, is_inside: PathFilter) -> dict[PurePosixPath, _Version]:
        files = files_in(self._tree, lambda path: is_inside(path) and self._is_included(path), without=_TABLES)
        return {path: _version(os.fstat(descriptor)) for path, descriptor in files}

    def _hold(self, is_inside: PathFilter, *, without: tuple[str, ...] = ()) -> set[PurePosixPath]:
        """Holds the files that are new or have changed. Returns the paths of all files."""
        seen = set()
        for path, descriptor in files_in(
            self._tree, lambda path: is_inside(path) and self._is_included(path), without=without
        ):
            seen.add(path)
            status = os.fstat(descriptor)
            if path in self._held and _version(self._held[path].status) == _version(status):
                continue
            self._release([path])
            if path.suffix in _REWRITTEN or status.st_size <= _SMALL:
                copy = _copied(descriptor, self._tree.path)
                self._held[path] = _Held(copy, status, copy.tell())
            else:
                self._held[path] = _Held(os.fdopen(os.dup(descriptor), "rb", buffering=0), status, status.st_size)
        return seen

    def _release(self, paths: Sequence[PurePosixPath]) -> None:
        for path in paths:
            if held := self._held.pop(path, None):
                held.file.close()


def _version(status: os.stat_result) -> _Version:
    return status.st_ino, status.st_size, status.st_mtime_ns


def _copied(descriptor: int, room: Path) -> IO[bytes]:
    """Copies a file to memory, or to a file without a name on the node's disk, as a pod has little room elsewhere."""
    copy = tempfile.SpooledTemporaryFile(_SMALL // 16, dir=str(room), prefix=".")  # noqa: SIM115 - see `_release`
    with os.fdopen(descriptor, "rb", buffering=0, closefd=False) as source:
        shutil.copyfileobj(source, copy, _SMALL)
    return copy
