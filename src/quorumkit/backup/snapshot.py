"""Holds the files of a running node as they were at one moment, without a second copy of its databases.

The snapshot of a database is what its program would leave on the disk if it were killed, which it repairs at its start.
Tables never change, and large files other than write-ahead logs only grow, so an open descriptor and a size preserve
them, even if they are deleted. The other files are copied. All is repeated until only tables have changed meanwhile.
"""

from __future__ import annotations

import contextlib
import os
import resource
import shutil
import sqlite3
import tempfile
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import IO, Self

from quorumkit.errors import NodeError
from quorumkit.util.tar import Header, PathFilter, Tree, Writer, files_in

_DATABASES = tuple(map(PurePosixPath, ("data/private", "data/geth", "cometbft/data")))
"""Folders whose files must fit together, in the order of their snapshots. A node catches up if its private state is
older than geth's chain, and if that is older than CometBFT's. The payloads come last, so that no block lacks any."""
_PAYLOADS = PurePosixPath("tm/payloads.sqlite")
_TABLES = (".sst", ".ldb")
_REWRITTEN = (".log", ".sqlite-wal")
"""Suffixes of write-ahead logs, which Pebble and SQLite use again from their start."""
_SMALL = 1 << 20  # bytes
_TIMEOUT = 60.0  # seconds

_Version = tuple[int, int, int]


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

    def __enter__(self) -> Self:
        """Raises:
        NodeError: a database changes all the time.
        OSError: a file cannot be read, or there is no room for the write-ahead logs.
        """
        _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))  # a long chain has thousands of tables
        with contextlib.ExitStack() as on_error:
            on_error.push(self)
            self.callback(lambda: self._release([*self._held]))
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

    def _hold_payloads(self) -> None:
        """Holds SQLite's files under an open read transaction. Until it ends, SQLite changes only those pages of the
        database that the copy of the log has too (sqlite.org/wal.html, "Checkpointing")."""
        if not (path := self._tree.path / _PAYLOADS).is_file():
            return
        try:
            reader = self.enter_context(
                contextlib.closing(sqlite3.connect(f"{path.absolute().as_uri()}?mode=ro", uri=True))
            )
            reader.execute("BEGIN")
            reader.execute("SELECT count(*) FROM sqlite_master").fetchone()
        except sqlite3.Error as error:
            raise NodeError(f"{path}: cannot be read: {error}") from None
        self._hold_database([_PAYLOADS, PurePosixPath(f"{_PAYLOADS}-wal")])

    def _hold_database(self, tops: Sequence[PurePosixPath]) -> None:
        def is_inside(path: PurePosixPath) -> bool:
            return any(path.is_relative_to(top) or top.is_relative_to(path) for top in tops)

        deadline = time.monotonic() + _TIMEOUT
        while time.monotonic() < deadline:
            with contextlib.suppress(FileNotFoundError):  # a folder was deleted while it was listed
                before = self._versions(is_inside)
                seen = self._hold(is_inside)
                self._release([path for path in self._held if path not in seen and is_inside(path)])
                if self._versions(is_inside) == before:
                    return
        raise NodeError(f"{self._tree.path / tops[0]}: changes too fast for a copy")

    def _versions(self, is_inside: PathFilter) -> dict[PurePosixPath, _Version]:
        files = files_in(
            self._tree, lambda path: path.suffix not in _TABLES and is_inside(path) and self._is_included(path)
        )
        return {path: _version(os.fstat(descriptor)) for path, descriptor in files}

    def _hold(self, is_inside: PathFilter) -> set[PurePosixPath]:
        """Holds the files that are new or have changed. Returns the paths of all files."""
        seen = set()
        for path, descriptor in files_in(self._tree, lambda path: is_inside(path) and self._is_included(path)):
            seen.add(path)
            status = os.fstat(descriptor)
            if path in self._held and _version(self._held[path].status) == _version(status):
                continue
            self._release([path])
            if path.suffix in _REWRITTEN or (path.suffix not in _TABLES and status.st_size <= _SMALL):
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
