"""Payload store (SQLite).

One SQLite file (write-ahead log, synchronous = FULL). Payloads are stored encrypted, as received. A single thread
writes. Requests that arrive while it waits for the disk share the next transaction, and so one sync.

Rows are numbered by the time in microseconds, so that numbers keep rising if the store is lost or restored from a
backup. Readers use the last number they have seen as a cursor. A payload gets a new number if its recipients change.
"""

# ruff: noqa: S608  queries are composed of constants only

from __future__ import annotations

import asyncio
import contextlib
import os
import sqlite3
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

from nacl.exceptions import CryptoError

from quorumkit.errors import CorruptFileError, NewerFormatError
from quorumkit.tm.errors import PayloadNotFoundError, StoreError, WireError
from quorumkit.tm.row_cipher import ENCRYPTED_FORMAT, RowCipher
from quorumkit.tm.salvage import copy_all, copy_readable
from quorumkit.tm.wire import HASH_BYTES, TRANSACTION_BYTES, EncryptedPayload, decode_payload, encode_payload
from quorumkit.util.files import SECRET_MODE, private_directory

_APPLICATION_ID = 0x514B544D  # "QKTM"
_FORMAT = 1
_PAGE = 100
"""Payloads per query when `Store.all` iterates over the store."""
_SHORT = 65_536
"""Bytes up to which payloads are read together with others, to bound the memory."""

_VERIFIED_BYTES = 256 * 1024
"""Size after which `Store.verify_after` reads no further payload."""
_DAMAGE = (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB, sqlite3.SQLITE_IOERR_SHORT_READ)

REPAIR = "repair"
"""Name of a file beside the store. If it exists at a start, the readable rows are copied into a new store."""

_PUT = "INSERT INTO payload (id, hash, awaits_parties, encoded) VALUES (?, ?, ?, ?) ON CONFLICT (hash) DO NOTHING"
_PUT_WHOLE = _PUT.replace("NOTHING", "UPDATE SET id = excluded.id, encoded = excluded.encoded")
_PUT_RENUMBERED = _PUT.replace("NOTHING", "UPDATE SET id = excluded.id")
_PUT_SETTING = "REPLACE INTO setting (name, value) VALUES (?, ?)"
_IS_SENT = "(awaits_parties = 0 OR EXISTS (SELECT 1 FROM holder WHERE holder.hash = payload.hash))"
"""A store from an old backup learns from a recipient that a payload was sent."""

_SCHEMA = f"""
BEGIN;
CREATE TABLE payload (
    id INTEGER PRIMARY KEY,
    hash BLOB NOT NULL UNIQUE,
    awaits_parties INTEGER NOT NULL, -- 1: stored for a transaction yet to be signed, no party has it
    encoded BLOB NOT NULL
);
CREATE TABLE recovered (url TEXT PRIMARY KEY) WITHOUT ROWID;
PRAGMA application_id = {_APPLICATION_ID};
PRAGMA user_version = {_FORMAT};
COMMIT;
"""

_ADDED = """
BEGIN;
CREATE TABLE IF NOT EXISTS party_list (
    hash BLOB PRIMARY KEY, -- of the payload that holds the list
    name BLOB NOT NULL -- hash of the payload that the list belongs to, then the public transaction's hash
) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS party_list_name ON party_list (name);
CREATE TABLE IF NOT EXISTS digest_to_send (
    id INTEGER PRIMARY KEY,
    party BLOB NOT NULL,
    own_key BLOB NOT NULL,
    contract BLOB NOT NULL,
    block INTEGER NOT NULL,
    digest BLOB NOT NULL,
    delivered INTEGER NOT NULL DEFAULT 0,
    UNIQUE (party, contract)
);
CREATE INDEX IF NOT EXISTS undelivered ON digest_to_send (party, id) WHERE delivered = 0;
CREATE TABLE IF NOT EXISTS digest_received (
    id INTEGER PRIMARY KEY,
    party BLOB NOT NULL,
    contract BLOB NOT NULL,
    block INTEGER NOT NULL,
    digest BLOB NOT NULL,
    number INTEGER NOT NULL, -- the sender's
    UNIQUE (party, contract)
);
CREATE INDEX IF NOT EXISTS received_from ON digest_received (party, id);
CREATE TABLE IF NOT EXISTS holder ( -- members that have handed a bare payload back or on
    hash BLOB NOT NULL,
    party BLOB NOT NULL,
    PRIMARY KEY (hash, party)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS offer (id INTEGER PRIMARY KEY, party BLOB NOT NULL, hash BLOB NOT NULL);
CREATE INDEX IF NOT EXISTS offer_to ON offer (party, id);
CREATE TABLE IF NOT EXISTS compared (
    own_key BLOB NOT NULL,
    party BLOB NOT NULL,
    cursor INTEGER NOT NULL, -- the party's last offer that this store has taken
    PRIMARY KEY (own_key, party)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS member (
    key BLOB PRIMARY KEY,
    name TEXT NOT NULL DEFAULT '',
    version INTEGER NOT NULL DEFAULT 0
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS backlog ( -- this node's payloads that a party has not confirmed
    party BLOB PRIMARY KEY,
    payloads INTEGER NOT NULL,
    since INTEGER NOT NULL -- seconds since 1970
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS setting (name TEXT PRIMARY KEY, value INTEGER NOT NULL) WITHOUT ROWID;
COMMIT;
"""
"""Tables that stores of earlier versions lack. Earlier versions ignore them, so the format stays the same."""

MAX_CONTRACTS = 1_000_000
"""Contracts of each party whose digests are kept, some 200 MB. The latest digests stay."""
_TRIM_INTERVAL = 10_000
"""Digests of a party after which the excess is deleted again. Finding it reads all that are kept."""


class StoredDigest(NamedTuple):
    """Digest of a private contract's state at the end of a block."""

    number: int
    """Rises with time."""
    party: bytes
    """TM public key of the node that computed the digest."""
    contract: bytes
    block: int
    digest: bytes


_Statement = tuple[str, Sequence[tuple[object, ...]]]
"""SQL, and the values for each of its executions."""


class Store:
    """The payload store. Its methods are called from one event loop."""

    def __init__(self, path: Path) -> None:
        """Opens the store, and creates it if it does not exist.

        Raises CorruptFileError (another program's file), NewerFormatError, StoreError.
        """
        self.path = path
        self._until_trim: Counter[bytes] = Counter()
        self.damage: str | None = None
        """The first sign that the file is damaged. Only a rebuild ends it."""
        self.failure: str | None = None
        """Any other reason for which a read or write has failed since the last successful write."""
        self._writing = asyncio.Lock()
        self._cipher = RowCipher(path)
        try:
            self._folder = private_directory(path.parent).stat()
            if path.with_name(REPAIR).exists():
                self._repair()
            self._open()
        except (OSError, sqlite3.Error) as error:
            raise StoreError(f"{path}: the payload store cannot be opened: {error}") from error
        self._last_number: int = self._select(
            "SELECT max((SELECT coalesce(max(id), 0) FROM payload), (SELECT coalesce(max(id), 0) FROM digest_to_send), "
            "(SELECT coalesce(max(id), 0) FROM digest_received), (SELECT coalesce(max(id), 0) FROM offer))",
            (),
        )[0][0]
        self._thread = ThreadPoolExecutor(max_workers=1, thread_name_prefix="tm-store")
        self._waiting: list[tuple[Sequence[_Statement], asyncio.Future[None]]] = []
        self._flush: asyncio.Task[None] | None = None

    async def put(self, *payloads: EncryptedPayload, awaits_parties: bool = False, is_whole: bool = False) -> None:
        """Stores payloads; returns when they are on disk. Keeps an existing payload unchanged, unless the new one is
        whole: it has the boxes of all recipients, and one that another node resent has a single box. Raises
        StoreError."""
        await self._write(
            _PUT_WHOLE if is_whole else _PUT,
            *((self.next_number(), each.hash, int(awaits_parties), self._row(each)) for each in payloads),
        )

    async def put_named(self, payload: EncryptedPayload, name: bytes, *, is_whole: bool = False) -> None:
        """Stores a payload that is looked up by name: a list of parties, or a labelled payload. See `put`.

        The name of a list of parties is the hash of the payload that it belongs to, followed by the transaction's hash.
        Raises StoreError.
        """
        await self._write_all(
            ("INSERT OR IGNORE INTO party_list (hash, name) VALUES (?, ?)", [(payload.hash, name)]),
            (_PUT_WHOLE if is_whole else _PUT, [(self.next_number(), payload.hash, 0, self._row(payload))]),
        )

    async def put_with_holder(self, payload: EncryptedPayload, party: bytes) -> None:
        """Like `put`, and records that another party has the payload. Raises StoreError."""
        await self._write_all(
            ("INSERT OR IGNORE INTO holder (hash, party) VALUES (?, ?)", [(payload.hash, party)]),
            (_PUT_RENUMBERED, [(self.next_number(), payload.hash, 0, self._row(payload))]),
        )

    def holders(self, payload_hash: bytes) -> frozenset[bytes]:
        """Returns the parties from `put_with_holder`. Raises StoreError."""
        return frozenset(party for (party,) in self._select("SELECT party FROM holder WHERE hash = ?", (payload_hash,)))

    def named(self, name: bytes) -> list[EncryptedPayload]:
        """Returns the payloads stored under this name by `put_named`, the latest first. Raises StoreError."""
        rows = self._select(
            "SELECT encoded FROM party_list JOIN payload USING (hash) WHERE name = ? ORDER BY id DESC LIMIT ?",
            (name, _PAGE),
        )
        return [self._payload(encoded) for (encoded,) in rows]

    def party_lists_of(self, payload_hash: bytes) -> list[EncryptedPayload]:
        """Returns the lists of parties that refer to a payload, the latest first. Raises StoreError."""
        rows = self._select(
            "SELECT encoded FROM party_list JOIN payload USING (hash) WHERE name BETWEEN ? AND ? "
            "ORDER BY id DESC LIMIT ?",
            (payload_hash, payload_hash + b"\xff" * TRANSACTION_BYTES, _PAGE),
        )
        return [self._payload(encoded) for (encoded,) in rows]

    async def complete(self, payload: EncryptedPayload) -> None:
        """Replaces a payload that awaited its parties with the version sent to them. Raises StoreError."""
        await self._write(
            "UPDATE payload SET id = ?, awaits_parties = 0, encoded = ? WHERE hash = ?",
            (self.next_number(), self._row(payload), payload.hash),
        )

    def get(self, payload_hash: bytes) -> EncryptedPayload | None:
        """Returns the payload with this hash, or None if it is missing or awaits its parties. Raises StoreError."""
        return self._get(payload_hash, _IS_SENT)

    def starting_with(self, prefixes: Sequence[bytes]) -> Iterator[dict[bytes, EncryptedPayload]]:
        """Yields for each prefix the payloads of `get` whose hashes start with it, by hash. Reads all short payloads at
        once. Raises StoreError."""
        if not prefixes:
            return
        rows = self._select(
            f"SELECT column1, hash, CASE WHEN length(encoded) <= {_SHORT} THEN encoded END "
            f"FROM (VALUES {', '.join(['(?, ?)'] * len(prefixes))}) CROSS JOIN payload "
            f"WHERE hash BETWEEN column1 AND column2 AND {_IS_SENT}",
            tuple(end for prefix in prefixes for end in (prefix, prefix.ljust(HASH_BYTES, b"\xff"))),
        )
        found: dict[bytes, dict[bytes, bytes | None]] = {prefix: {} for prefix in prefixes}
        for prefix, payload_hash, encoded in rows:
            found[prefix][payload_hash] = encoded
        for prefix in prefixes:
            yield {name: self._payload(row) if row else self.require(name) for name, row in found[prefix].items()}

    def require(self, payload_hash: bytes) -> EncryptedPayload:
        """Like `get`, but raises PayloadNotFoundError if there is no such payload. Raises StoreError."""
        stored = self.get(payload_hash)
        if stored is None:
            raise PayloadNotFoundError("no such payload")
        return stored

    def get_awaiting_parties(self, payload_hash: bytes) -> EncryptedPayload | None:
        """Returns the payload with this hash if it awaits its parties, otherwise None. Raises StoreError."""
        return self._get(payload_hash, "awaits_parties = 1")

    def all(self) -> Iterator[EncryptedPayload]:
        """Yields all payloads except those that await their parties, oldest first. Raises StoreError."""
        return (payload for _, payload in self.numbered(0))

    def numbered(self, after: int) -> Iterator[tuple[int, EncryptedPayload]]:
        """Like `all`, with the payloads' numbers and from a number on. Holds only `_PAGE` payloads in memory."""
        query = f"SELECT id, encoded FROM payload WHERE id > ? AND {_IS_SENT} ORDER BY id LIMIT ?"
        while rows := self._select(query, (after, _PAGE)):
            for number, encoded in rows:
                yield number, self._payload(encoded)
            after = rows[-1][0]

    def last_payload(self) -> int:
        """Returns the number of the last payload of `all`, 0 if there is none. Raises StoreError."""
        rows = self._select(f"SELECT id FROM payload WHERE {_IS_SENT} ORDER BY id DESC LIMIT 1", ())
        return int(rows[0][0]) if rows else 0

    def hashes_after(self, number: int, limit: int) -> list[tuple[int, bytes]]:
        """Returns the number and hash of the next payloads after a number, except those that await their parties.

        For a payload with a name, returns the name's first 64 bytes: the hash of the payload that a list of parties
        belongs to. Raises StoreError.
        """
        return self._select(
            "SELECT id, coalesce(substr(name, 1, ?), hash) FROM payload LEFT JOIN party_list USING (hash) "
            f"WHERE id > ? AND {_IS_SENT} ORDER BY id LIMIT ?",
            (HASH_BYTES, number, limit),
        )

    def recovered_from(self, url: str) -> bool:
        """Whether the transaction manager at `url` has resent its payloads for this node to this store."""
        return bool(self._select("SELECT 1 FROM recovered WHERE url = ?", (url,)))

    async def mark_recovered_from(self, url: str) -> None:
        """Records that the transaction manager at `url` has resent its payloads. Raises StoreError."""
        await self._write("INSERT OR IGNORE INTO recovered (url) VALUES (?)", (url,))

    async def forget_recovery(self) -> None:
        """Clears these records and all cursors, so that all members are asked for everything. Raises StoreError."""
        await self._write_all(("DELETE FROM recovered", [()]), ("DELETE FROM compared", [()]))

    async def put_offers(self, offers: Iterable[tuple[bytes, bytes]]) -> None:
        """Records that parties may fetch payloads, each as party and payload hash. Raises StoreError."""
        rows = ((self.next_number(), *each) for each in offers)
        await self._write("INSERT INTO offer (id, party, hash) VALUES (?, ?, ?)", *rows)

    def offers(self, party: bytes, after: int, limit: int) -> list[tuple[int, bytes]]:
        """Returns the number and payload hash of the next offers to a party.

        Starts from the first offer if `after` is not the number of an offer: this store was then lost or restored, and
        its clock may have been set back. Raises StoreError.
        """
        if not self.is_offer(party, after):
            after = 0
        return self._select(
            "SELECT id, hash FROM offer WHERE party = ? AND id > ? ORDER BY id LIMIT ?", (party, after, limit)
        )

    def is_offer(self, party: bytes, number: int) -> bool:
        return bool(self._select("SELECT 1 FROM offer WHERE id = ? AND party = ?", (number, party)))

    def last_offer(self, party: bytes) -> int:
        return int(self._select("SELECT coalesce(max(id), 0) FROM offer WHERE party = ?", (party,))[0][0])

    def backlog(self) -> list[tuple[bytes, int, int]]:
        """Returns each party that lacks payloads, their number, and since when. Raises StoreError."""
        return self._select("SELECT party, payloads, since FROM backlog", ())

    async def add_backlog(self, party: bytes, count: int, now: int) -> None:
        await self._write(
            "INSERT INTO backlog VALUES (?, ?, ?) "
            "ON CONFLICT (party) DO UPDATE SET payloads = payloads + excluded.payloads",
            (party, count, now),
        )

    async def reduce_backlog(self, party: bytes, count: int, until: int) -> None:
        """Records that a party has the payloads that it had missed until some time. Raises StoreError."""
        await self._write_all(
            ("UPDATE backlog SET payloads = payloads - ?, since = ? WHERE party = ?", [(count, until, party)]),
            ("DELETE FROM backlog WHERE payloads <= 0", [()]),
        )

    def cursor(self, own_key: bytes, party: bytes) -> int:
        """Returns the party's last offer that this store has taken, or 0. Raises StoreError."""
        rows = self._select("SELECT cursor FROM compared WHERE own_key = ? AND party = ?", (own_key, party))
        return int(rows[0][0]) if rows else 0

    async def put_cursor(self, own_key: bytes, party: bytes, cursor: int) -> None:
        await self._write("REPLACE INTO compared (own_key, party, cursor) VALUES (?, ?, ?)", (own_key, party, cursor))

    def members(self) -> list[tuple[bytes, str, int]]:
        """Returns key, name and payload version of all keys that were ever recorded. Raises StoreError."""
        return self._select("SELECT key, name, version FROM member ORDER BY length(name), name", ())

    async def put_names(self, names: Mapping[bytes, str]) -> None:
        await self._write(
            "INSERT INTO member (key, name) VALUES (?, ?) ON CONFLICT (key) DO UPDATE SET name = excluded.name",
            *names.items(),
        )

    async def put_version(self, key: bytes, version: int) -> None:
        await self._write(
            "INSERT INTO member (key, version) VALUES (?, ?) "
            "ON CONFLICT (key) DO UPDATE SET version = excluded.version",
            (key, version),
        )

    def setting(self, name: str) -> int:
        """Returns the value of a setting, 0 by default. Raises StoreError."""
        rows = self._select("SELECT value FROM setting WHERE name = ?", (name,))
        return int(rows[0][0]) if rows else 0

    async def put_setting(self, name: str, value: int) -> None:
        await self._write(_PUT_SETTING, (name, value))

    async def put_digests_to_send(self, digests: Iterable[tuple[bytes, bytes, bytes, int, bytes]]) -> None:
        """Stores digests, each as party, own key, contract, block and digest. They replace earlier digests for the same
        party and contract. Raises StoreError."""
        await self._write(
            "INSERT INTO digest_to_send (id, party, own_key, contract, block, digest) VALUES (?, ?, ?, ?, ?, ?) "
            "ON CONFLICT (party, contract) DO UPDATE SET id = excluded.id, own_key = excluded.own_key, "
            "block = excluded.block, digest = excluded.digest, delivered = 0",
            *((self.next_number(), *each) for each in digests),
        )

    async def withdraw_digests(self, before: int) -> None:
        """Replaces the digests with lower numbers by the digest of no state at block 0. Raises StoreError."""
        stale = self._select("SELECT id FROM digest_to_send WHERE id < ? AND block > 0", (before,))
        await self._write(
            "UPDATE digest_to_send SET id = ?, block = 0, digest = zeroblob(32), delivered = 0 WHERE id = ?",
            *((self.next_number(), number) for (number,) in stale),
        )

    def parties_without_digests(self) -> list[bytes]:
        """Returns the parties that have not received all digests yet. Raises StoreError."""
        return [party for (party,) in self._select("SELECT DISTINCT party FROM digest_to_send WHERE delivered = 0", ())]

    def digests_to_send(self, party: bytes, limit: int) -> list[StoredDigest]:
        """Returns the first digests that the party has not received yet. Raises StoreError."""
        rows = self._select(
            "SELECT id, own_key, contract, block, digest FROM digest_to_send "
            "WHERE party = ? AND delivered = 0 ORDER BY id LIMIT ?",
            (party, limit),
        )
        return list(map(StoredDigest._make, rows))

    async def mark_delivered(self, numbers: Iterable[int]) -> None:
        """Records that a party has received these digests, except those replaced meanwhile. Raises StoreError."""
        await self._write("UPDATE digest_to_send SET delivered = 1 WHERE id = ?", *((number,) for number in numbers))

    def last_digest_to_send(self) -> int:
        """Returns the number of the latest digest for other parties, 0 if there is none. Raises StoreError."""
        return int(self._select("SELECT coalesce(max(id), 0) FROM digest_to_send", ())[0][0])

    async def forget_delivery(self, party: bytes, after: int) -> None:
        """Records that a party lacks the digests with higher numbers. Raises StoreError."""
        # The plus keeps SQLite from visiting all rows of the party by its index.
        await self._write("UPDATE digest_to_send SET delivered = 0 WHERE +party = ? AND id > ?", (party, after))

    def digests_complete_until(self, party: bytes) -> int:
        """Returns the party's number up to which the store has all its digests. Raises StoreError."""
        return self.setting(_complete_until(party))

    async def put_received_digests(self, digests: Sequence[StoredDigest], *, has_earlier: bool = False) -> None:
        """Stores digests, except those that are older than the stored ones. With `has_earlier` they are of one party,
        whose earlier digests are all here. Raises StoreError."""
        rows = [
            (self.next_number(), each.party, each.contract, each.block, each.digest, each.number) for each in digests
        ]
        put = (
            "INSERT INTO digest_received (id, party, contract, block, digest, number) VALUES (?, ?, ?, ?, ?, ?) "
            "ON CONFLICT (party, contract) DO UPDATE SET id = excluded.id, block = excluded.block, "
            "digest = excluded.digest, number = excluded.number WHERE excluded.number > digest_received.number"
        )
        last = [(_complete_until(each.party), each.number) for each in digests[-1:] if has_earlier]
        await self._write_all((put, rows), (_PUT_SETTING, last))
        for party, count in Counter(each.party for each in digests).items():
            self._until_trim[party] -= count
            if self._until_trim[party] < 0:
                self._until_trim[party] = _TRIM_INTERVAL
                await self._write(
                    "DELETE FROM digest_received WHERE party = ?1 AND id <= "
                    "(SELECT id FROM digest_received WHERE party = ?1 ORDER BY id DESC LIMIT 1 OFFSET ?2)",
                    (party, MAX_CONTRACTS),
                )

    def received_digests(self, number: int, limit: int) -> list[StoredDigest]:
        """Returns the next digests after a number, in the order of their arrival. Raises StoreError."""
        rows = self._select(
            "SELECT id, party, contract, block, digest FROM digest_received WHERE id > ? ORDER BY id LIMIT ?",
            (number, limit),
        )
        return list(map(StoredDigest._make, rows))

    def last_received_digest(self) -> int:
        """Returns the number of the latest digest, 0 if there is none. Raises StoreError."""
        return int(self._select("SELECT coalesce(max(id), 0) FROM digest_received", ())[0][0])

    async def try_writing(self) -> None:
        """Writes a payload's row and deletes it, in one transaction. Raises StoreError."""
        if _file_ids(self.path) != self._file_ids:
            raise self._damaged("its file was deleted or replaced")
        await self._write_all(
            (_PUT, [(number := self.next_number(), os.urandom(HASH_BYTES), 1, b"")]),
            ("DELETE FROM payload WHERE id = ?", [(number,)]),
        )

    def verify_after(self, number: int) -> int:
        """Checks that the next payloads are found by their hashes, and match them. Returns the number of the last
        one, or 0 at the end of the store. Raises StoreError."""
        rows = self._select("SELECT id, hash FROM payload WHERE id > ? ORDER BY id LIMIT ?", (number, _PAGE))
        size = 0
        for last, payload_hash in rows:
            found = self._select("SELECT encoded FROM payload WHERE hash = ?", (payload_hash,))
            if not found or not self._is_intact(payload_hash, found[0][0]):
                raise self._damaged("a payload does not match its hash")
            if (size := size + len(found[0][0])) > _VERIFIED_BYTES:
                return int(last)
        return int(rows[-1][0]) if len(rows) == _PAGE else 0

    async def rebuild(self) -> bool:
        """Replaces a damaged file with a copy of its rows, while writes wait. Returns False, and changes nothing, if a
        row would be lost, or if the folder was replaced: it then belongs to a restored or new node."""
        async with self._writing:
            try:
                if not os.path.samestat(self.path.parent.stat(), self._folder):
                    return False
                new = await asyncio.get_running_loop().run_in_executor(self._thread, self._copy, self._writer, copy_all)
            except (OSError, sqlite3.Error):
                return False
            self._reader.close()
            self._writer.close()
            for log in _files(self.path)[1:]:
                log.unlink(missing_ok=True)
            new.replace(self.path)
            self._open()
            self.damage = self.failure = None
            return True

    async def close(self) -> None:
        """Closes the store after pending writes have finished."""
        if self._flush is not None:
            await self._flush
        if _file_ids(self.path) != self._file_ids:
            await self.rebuild()  # a deleted file can be read only until now
        async with self._writing:
            self._thread.shutdown()
            self._reader.close()
            self._writer.close()

    def _open(self) -> None:
        self._writer = _create(self.path)
        self._cipher.prepare(self._writer)
        self._reader = _connect(self.path)
        self._file_ids = _file_ids(self.path)

    def _copy(self, old: sqlite3.Connection, copy: Callable[..., None]) -> Path:
        """Returns the path of a new store that `copy` has filled."""
        path = self.path.with_suffix(".new")
        for each in _files(path):
            each.unlink(missing_ok=True)
        try:
            with contextlib.closing(_create(path)) as new:
                new.execute("PRAGMA journal_mode = MEMORY")  # a log would need the same space again
                copy(old, new, self._is_intact)
        except BaseException:
            path.unlink(missing_ok=True)
            raise
        return path

    def _repair(self) -> None:
        """Keeps the damaged file, as it may have payloads that no other member has."""
        new = self.path.with_suffix(".new")
        if self.path.exists():
            with contextlib.closing(sqlite3.connect(self.path)) as old:
                new = self._copy(old, copy_readable)
            kept = self.path.with_suffix(f".damaged-{time.time_ns()}")
            for source, target in reversed([*zip(_files(self.path), _files(kept), strict=True)]):
                with contextlib.suppress(FileNotFoundError):
                    source.replace(target)
        with contextlib.suppress(FileNotFoundError):
            new.replace(self.path)
        self.path.with_name(REPAIR).unlink()

    def _is_intact(self, payload_hash: bytes, row: object) -> bool:
        try:
            return isinstance(row, bytes) and decode_payload(self._cipher.from_row(row)).hash == payload_hash
        except (WireError, CryptoError):
            return False

    def _damaged(self, sign: str) -> StoreError:
        self.damage = self.damage or sign
        return StoreError(f"the payload store is damaged: {sign}")

    def _failed(self, verb: str, error: sqlite3.Error) -> StoreError:
        """Notes an error. Its message has no path, as other members read it."""
        code = getattr(error, "sqlite_errorcode", 0)
        if code in _DAMAGE or code & 0xFF in _DAMAGE:
            return self._damaged(str(error))
        self.failure = f"cannot be {verb}: {error}"
        return StoreError(f"the payload store {self.failure}")

    def _row(self, payload: EncryptedPayload) -> bytes:
        return self._cipher.to_row(encode_payload(payload))

    def _payload(self, row: bytes) -> EncryptedPayload:
        try:
            return decode_payload(self._cipher.from_row(row))
        except (WireError, CryptoError) as error:
            raise self._damaged("a payload cannot be decoded") from error

    def _get(self, payload_hash: bytes, condition: str) -> EncryptedPayload | None:
        rows = self._select(f"SELECT encoded FROM payload WHERE hash = ? AND {condition}", (payload_hash,))
        return self._payload(rows[0][0]) if rows else None

    def next_number(self) -> int:
        """Returns a number that is higher than all earlier numbers."""
        self._last_number = max(self._last_number + 1, time.time_ns() // 1000)
        return self._last_number

    def _select(self, sql: str, values: tuple[object, ...]) -> list[tuple[Any, ...]]:
        # Reads run on the event loop: a read by key takes microseconds and does not wait for the writer.
        try:
            return self._reader.execute(sql, values).fetchall()
        except sqlite3.Error as error:
            raise self._failed("read", error) from error

    async def _write(self, sql: str, *rows: tuple[object, ...]) -> None:
        """Executes the statement once for each row, all in one transaction."""
        await self._write_all((sql, rows))

    async def _write_all(self, *statements: _Statement) -> None:
        """Executes several statements in one transaction."""
        done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.append((statements, done))
        if self._flush is None:
            self._flush = asyncio.create_task(self._flush_all())
        await done

    async def _flush_all(self) -> None:
        while self._waiting:
            batch, self._waiting = self._waiting, []
            statements = [statement for request, _ in batch for statement in request]
            async with self._writing:
                failure = await asyncio.get_running_loop().run_in_executor(self._thread, self._commit, statements)
            for _, done in batch:
                if done.done():  # the caller was cancelled
                    continue
                if failure is None:
                    done.set_result(None)
                else:
                    done.set_exception(failure)
        self._flush = None

    def _commit(self, statements: Sequence[_Statement]) -> StoreError | None:
        try:
            with self._writer:
                for sql, rows in statements:
                    self._writer.executemany(sql, rows)
        except sqlite3.Error as error:
            return self._failed("written", error)
        self.failure = None
        return None


def _complete_until(party: bytes) -> str:
    return f"digests of {party.hex()}"


def _files(path: Path) -> list[Path]:
    return [path.with_name(path.name + suffix) for suffix in ("", "-wal", "-shm")]


def _file_ids(path: Path) -> list[int] | None:
    try:
        return [each.stat().st_ino for each in _files(path)]
    except OSError:
        return None


def _create(path: Path) -> sqlite3.Connection:
    # SQLite gives its log files the mode of the database file, so all files are private from the start.
    os.close(os.open(path, os.O_CREAT | os.O_RDWR, SECRET_MODE))
    connection = _connect(path)
    _prepare(connection, path)
    return connection


def _connect(path: Path) -> sqlite3.Connection:
    connection = sqlite3.connect(path, check_same_thread=False, timeout=10)
    connection.execute("PRAGMA journal_mode = WAL")
    connection.execute("PRAGMA synchronous = FULL")
    connection.execute("PRAGMA cache_size = -1024")  # KiB
    return connection


def _prepare(connection: sqlite3.Connection, path: Path) -> None:
    def pragma(name: str) -> int:
        return int(connection.execute(f"PRAGMA {name}").fetchone()[0])

    empty = connection.execute("SELECT count(*) FROM sqlite_master").fetchone()[0] == 0
    if empty:
        connection.executescript(_SCHEMA)
    elif pragma("application_id") != _APPLICATION_ID:
        raise CorruptFileError(
            f"{path}: another program's database, not a payload store of this transaction manager",
            hint="name a new file in tm.conf: storage; the other parties resend what this node is a party to",
        )
    elif pragma("user_version") > ENCRYPTED_FORMAT:
        raise NewerFormatError(f"{path}: written by a newer version of Quorumkit")
    connection.executescript(_ADDED)
