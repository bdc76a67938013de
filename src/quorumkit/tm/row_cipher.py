"""Encrypts the rows of the payload store on a sealed node. A payload's content is encrypted anyway; this hides its
sender and its recipients too."""

from __future__ import annotations

import hashlib
import sqlite3
from pathlib import Path

from nacl.secret import Aead

from quorumkit.errors import CorruptFileError
from quorumkit.model.key_files import read_key

ENCRYPTED_FORMAT = 2
"""Format of a store whose payloads are all encrypted. Earlier versions refuse it."""

_ENCRYPTED = b"\x01"
"""First byte of an encrypted row. An encoded payload begins with 0."""
_KEY_ID = "row_key"


class RowCipher:
    """Converts between encoded payloads and rows. Without a key file, they are the same."""

    def __init__(self, store: Path) -> None:
        """Reads the key next to the store, if there is one."""
        self._store, self._path = store, store.with_suffix(".secret")
        key = hashlib.sha256(read_key(self._path)).digest() if self._path.exists() else None
        self._box = Aead(key) if key else None
        self._id = int.from_bytes(hashlib.sha256(key).digest()[:7]) if key else None

    def to_row(self, encoded: bytes) -> bytes:
        return _ENCRYPTED + self._box.encrypt(encoded) if self._box else encoded

    def from_row(self, row: bytes) -> bytes:
        return self._box.decrypt(row[1:]) if self._box and row.startswith(_ENCRYPTED) else row

    def prepare(self, connection: sqlite3.Connection) -> None:
        """Encrypts the rows that are in the clear, and removes their traces from the files.

        Raises:
            CorruptFileError: the store has another key.
        """
        stored = connection.execute("SELECT value FROM setting WHERE name = ?", (_KEY_ID,)).fetchone()
        if stored and stored[0] != self._id:
            raise CorruptFileError(
                f"{self._store} is encrypted, and {self._path} is missing or another key",
                hint="restore the key from a backup; or run `quorumkit node repair NODE payloads`",
            )
        if self._box is None or connection.execute("PRAGMA user_version").fetchone()[0] == ENCRYPTED_FORMAT:
            return
        connection.create_function("to_row", 1, self.to_row)
        with connection:
            connection.execute("REPLACE INTO setting (name, value) VALUES (?, ?)", (_KEY_ID, self._id))
            connection.execute("UPDATE payload SET encoded = to_row(encoded) WHERE substr(encoded, 1, 1) = x'00'")
        connection.executescript(f"VACUUM; PRAGMA user_version = {ENCRYPTED_FORMAT}; PRAGMA wal_checkpoint(TRUNCATE);")
