"""Compares the files of a running node's databases with what its processes have open.

A database goes on working with a file that was deleted or cut short, and fails only at its next start.
"""

from __future__ import annotations

import contextlib
import os
import re
import stat
import time
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from quorumkit.model.stores import Storage, StoreName

INDEXES = (".cidx", ".ridx")
_ENTRY = 6  # bytes
_TABLES = (".sst", ".ldb")
_LOG = re.compile(r"\d+\.log|MANIFEST-\d+")
_WITHOUT_DATA = re.compile(r"F?LOCK|LOG|wal|.*\.tmp")
_DELETED = " (deleted)"
_FINISHED_AFTER = 600.0
"""Seconds without a change after which a table counts as finished, if /proc does not show who writes it."""


class DatabaseFile(NamedTuple):
    """A file with checksums, or an index of geth's freezer."""

    store: StoreName
    path: str
    """Below the node's directory."""
    size: int
    """The bytes that are written. Pebble reuses its logs, so older ones may follow."""


@dataclass
class Survey:
    files: list[DatabaseFile] = field(default_factory=list)
    damage: dict[StoreName, str] = field(default_factory=dict)


def survey(directory: Path, storage: Storage, pids: Iterable[int]) -> Survey:
    """Lists the finished tables and the logs in use, and finds open files that are gone or too short. Blocks."""
    folders = {
        f"{(directory / path).resolve()}/": (store.name, path)
        for store in storage.stores
        for path in store.paths
        if store.marker is None
    }
    # Tables are listed first: one that nobody writes afterwards is finished.
    tables = {real + name: (*where, name) for real, where in folders.items() for name in _tables_in(real)}
    found, written = Survey(), set()
    for target, position in (each for pid in pids for each in _changing_files(pid)):
        real = next(filter(target.startswith, folders), None)
        if real is None:
            continue
        written.add(real)
        store, folder = folders[real]
        path = folder / target.removeprefix(real).removesuffix(_DELETED)
        if tables.pop(target, None) or _WITHOUT_DATA.fullmatch(path.name):
            continue
        with contextlib.suppress(FileNotFoundError):  # the database has dropped it meanwhile
            if target.endswith(_DELETED):
                found.damage.setdefault(store, f"{path} was deleted")
            elif Path(target).stat().st_size < position:
                found.damage.setdefault(store, f"{path} was cut short")
            elif _LOG.fullmatch(path.name) or path.suffix in INDEXES:
                found.files.append(DatabaseFile(store, str(path), position))
    for target, (store, folder, name) in tables.items():
        with contextlib.suppress(FileNotFoundError):
            facts = os.stat(target)  # noqa: PTH116  a chain has thousands of tables
            if target.removesuffix(name) in written or time.time() - facts.st_mtime > _FINISHED_AFTER:
                found.files.append(DatabaseFile(store, f"{folder}/{name}", facts.st_size))
    return found


def index_damage(path: Path) -> str | None:
    """Finds a hole in a freezer's index, where geth would cut the table at its next start. Its caches may hide that
    until then. The entries after the first are positions that never fall (core/rawdb/freezer_table.go). Blocks."""
    with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
        file.seek(_ENTRY)
        seen = b""
        while piece := file.read(1 << 20):
            seen = seen[-2 * _ENTRY :] + piece if seen else piece.lstrip(b"\0")  # the first items may be empty
            if bytes(2 * _ENTRY) in seen:
                return "it has zeros in place of entries"
    return None


def _tables_in(folder: str) -> list[str]:
    with contextlib.suppress(OSError), os.scandir(folder) as entries:
        return [each.name for each in entries if each.name.endswith(_TABLES)]
    return []


def _changing_files(pid: int) -> Iterator[tuple[str, int]]:
    """Yields the files that a process writes, with its position in them, and the deleted ones that it has open. psutil
    leaves those out."""
    with contextlib.suppress(OSError), os.scandir(f"/proc/{pid}/fd") as entries:
        for entry in entries:
            with contextlib.suppress(OSError):
                target = os.readlink(entry)  # noqa: PTH115
                if target.endswith(_DELETED):
                    yield target, 0
                elif target.startswith("/") and entry.stat(follow_symlinks=False).st_mode & stat.S_IWUSR:
                    yield target, int(Path(f"/proc/{pid}/fdinfo/{entry.name}").read_bytes().split()[1])
