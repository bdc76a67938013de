"""Hides a node's private payloads and state, as if they were lost, and puts them back without losing anything.

The files are only renamed: the node may be the only party of a contract, which nobody could give back.
"""

from __future__ import annotations

import contextlib
import shutil
import sqlite3
from collections.abc import Iterator
from pathlib import Path

from quorumkit.errors import NodeError
from quorumkit.util.files import private_directory

_PAYLOADS, _STATE = Path("tm/payloads.sqlite"), Path("data/private")

_MERGE = {
    "payload": "INSERT INTO payload SELECT * FROM meanwhile.payload WHERE true "
    "ON CONFLICT (hash) DO UPDATE SET awaits_parties = min(awaits_parties, excluded.awaits_parties)",
    "party_list": "INSERT OR IGNORE INTO party_list SELECT * FROM meanwhile.party_list",
    "holder": "INSERT OR IGNORE INTO holder SELECT * FROM meanwhile.holder",
}
"""Copies the tables of tm/store.py that other parties cannot always give back. Rows are numbered by the time."""


def _hidden(path: Path) -> Path:
    return path.with_name(f"{path.name}.hidden")


def hide_private_stores(directory: Path) -> None:
    """Renames the private stores of a stopped node.

    Raises:
        NodeError: the node has no payload store, or the store cannot be read.
        OSError: a file cannot be renamed.
    """
    restore_private_stores(directory)
    payloads, state = directory / _PAYLOADS, directory / _STATE
    if not payloads.exists():
        raise NodeError(f"{directory.name}: has no private payloads")
    with _opened(payloads) as store:
        store.execute("PRAGMA wal_checkpoint(TRUNCATE)")  # so that the store is a single file
    private_directory(state).rename(_hidden(state))
    payloads.rename(_hidden(payloads))


def restore_private_stores(directory: Path) -> bool:
    """Undoes `hide_private_stores` on a stopped node, and keeps the payloads that have arrived since. Returns False if
    nothing is hidden. After an interruption, the next call continues.

    Raises:
        NodeError: a store cannot be read or written.
        OSError: a file cannot be renamed.
    """
    payloads, state = directory / _PAYLOADS, directory / _STATE
    was_hidden = _hidden(state).exists()
    if _hidden(payloads).exists():
        if payloads.exists():
            _merge(payloads, into=_hidden(payloads))
        for suffix in ("", "-wal", "-shm"):
            Path(f"{payloads}{suffix}").unlink(missing_ok=True)
        _hidden(payloads).rename(payloads)
    if was_hidden:
        shutil.rmtree(state, ignore_errors=True)
        _hidden(state).rename(state)
    return was_hidden


def _merge(source: Path, *, into: Path) -> None:
    with _opened(into) as store:
        store.execute("ATTACH ? AS meanwhile", (str(source),))
        # A transaction manager that was stopped during its first start has not created all tables.
        tables = {name for (name,) in store.execute("SELECT name FROM meanwhile.sqlite_master")}
        with store:
            for table in tables & _MERGE.keys():
                store.execute(_MERGE[table])


@contextlib.contextmanager
def _opened(path: Path) -> Iterator[sqlite3.Connection]:
    try:
        with contextlib.closing(sqlite3.connect(path)) as store:
            yield store
    except sqlite3.Error as error:
        raise NodeError(f"{path}: {error}") from None
