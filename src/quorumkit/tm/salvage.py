"""Copies the rows of a damaged payload store into a new one."""

# ruff: noqa: S608  the names of tables come from the new store

from __future__ import annotations

import contextlib
import sqlite3
from collections.abc import Callable, Iterable, Iterator
from typing import Any

Row = tuple[Any, ...]
IsIntact = Callable[[bytes, bytes], bool]
"""Takes the columns `hash` and `encoded` of a payload."""

_PROGRESS = frozenset({"offer", "compared", "recovered", "digest_received", "setting"})
"""Tables that say how much the store has. Without them, it compares everything with the other members again."""


def copy_all(old: sqlite3.Connection, new: sqlite3.Connection, is_intact: IsIntact) -> None:
    """Copies every row, which works if only an index is damaged, or if the open file was deleted.

    Raises:
        sqlite3.Error: a row would be lost.
    """
    with new:
        for table in _tables(new):
            _insert(new, table, old.execute(f"SELECT * FROM {table} NOT INDEXED"))
    if not all(is_intact(*row) for row in new.execute("SELECT hash, encoded FROM payload")):
        raise sqlite3.DatabaseError("a payload does not match its hash")
    # A page can be valid, and yet lack rows that the index knows.
    for row in _until_error(old, "SELECT id FROM payload ORDER BY hash"):
        if not new.execute("SELECT 1 FROM payload WHERE id = ?", row).fetchone():
            raise sqlite3.DatabaseError("a payload is missing")
    new.execute(f"PRAGMA user_version = {old.execute('PRAGMA user_version').fetchone()[0]}")


def copy_readable(old: sqlite3.Connection, new: sqlite3.Connection, is_intact: IsIntact) -> None:
    """Copies the rows that can be read from either end of a table, or through its index."""
    with new:
        for table in _tables(new) - _PROGRESS:
            for order in ("1", "1 DESC", *(["name"] if table == "party_list" else [])):
                _insert(new, table, _until_error(old, f"SELECT * FROM {table} ORDER BY {order}"))
        for (number,) in _until_error(old, "SELECT id FROM payload ORDER BY hash"):
            _insert(new, "payload", _until_error(old, "SELECT * FROM payload WHERE id = ?", number))
        new.create_function("is_intact", 2, is_intact)
        new.execute("DELETE FROM payload WHERE NOT is_intact(hash, encoded)")


def _tables(connection: sqlite3.Connection) -> set[str]:
    return {name for (name,) in connection.execute("SELECT name FROM sqlite_master WHERE type = 'table'")}


def _until_error(connection: sqlite3.Connection, query: str, *values: object) -> Iterator[Row]:
    with contextlib.suppress(sqlite3.DatabaseError):
        yield from connection.execute(query, values)


def _insert(connection: sqlite3.Connection, table: str, rows: Iterable[Row]) -> None:
    marks = ", ".join("?" for _ in connection.execute(f"PRAGMA table_info({table})"))
    connection.executemany(f"INSERT OR IGNORE INTO {table} VALUES ({marks})", rows)
