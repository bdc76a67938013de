"""Small nodes for the tests of backups, which need no clients."""

from __future__ import annotations

import contextlib
import sqlite3
from pathlib import Path


def write_payloads(node: Path, first: int = 1, count: int = 40) -> Path:
    """Gives a node a payload store of some dozen pages, and the folder that shows that it has run."""
    (node / "data/private").mkdir(exist_ok=True)
    (node / "data/private/LOCK").touch()
    with contextlib.closing(sqlite3.connect(path := node / "tm/payloads.sqlite")) as store, store:
        store.executescript("PRAGMA journal_mode=WAL; CREATE TABLE payload (id INTEGER PRIMARY KEY, encoded BLOB)")
        store.executemany("INSERT INTO payload VALUES (?, randomblob(3000))", zip(range(first, first + count)))
    return path
