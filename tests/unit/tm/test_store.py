"""The payload store: persistence, order, and files that it refuses."""

from __future__ import annotations

import asyncio
import contextlib
import sqlite3
import stat
from dataclasses import replace

import pytest

from quorumkit.errors import CorruptFileError, NewerFormatError
from quorumkit.tm import store as store_module
from quorumkit.tm.errors import StoreError
from quorumkit.tm.store import Store
from quorumkit.tm.wire import EncryptedPayload


def payload(number: int) -> EncryptedPayload:
    return EncryptedPayload(b"s" * 32, number.to_bytes(20, "big"), b"n" * 24, (b"b" * 48,), b"r" * 24, (b"k" * 32,))


@contextlib.asynccontextmanager
async def open_store(path):
    store = Store(path)
    try:
        yield store
    finally:
        await store.close()


@pytest.fixture
def path(tmp_path):
    return tmp_path / "new" / "payloads.sqlite"


async def test_payloads_survive_reopening(path):
    async def put(store):
        await asyncio.gather(*(store.put(payload(number)) for number in range(300)))

    async def read(store):
        assert store.get(b"x" * 64) is None
        assert all(store.get(payload(number).hash) == payload(number) for number in range(300))
        assert list(store.all()) == [payload(number) for number in range(300)]

    async with open_store(path) as store:
        await put(store)
    async with open_store(path) as store:
        await read(store)


@pytest.mark.parametrize("short", [0, 65_536])
async def test_batch_read_keeps_the_requested_order(path, monkeypatch, short):
    monkeypatch.setattr(store_module, "_SHORT", short)

    async with open_store(path) as store:
        await asyncio.gather(*(store.put(payload(number)) for number in range(5)))
        await store.put(payload(5), awaits_parties=True)
        hashes = [payload(number).hash for number in (3, 7, 0, 3, 5)]
        assert list(map(dict.get, store.starting_with(hashes), hashes)) == [
            payload(3),
            None,
            payload(0),
            payload(3),
            None,
        ]


async def test_complete_payload_replaces_a_resent_part(path):
    whole = replace(payload(1), recipient_boxes=(b"b" * 48, b"c" * 48), recipient_keys=(b"k" * 32, b"l" * 32))

    async def work(store):
        await store.put(payload(1))
        await store.put(whole, is_whole=True)
        await store.put(payload(1))
        return store.get(whole.hash), len(list(store.all()))

    async with open_store(path) as store:
        assert await work(store) == (whole, 1)


async def test_many_puts_share_a_commit(path):
    async with open_store(path) as store:
        commits = []
        commit = store._commit

        def counted(statements):
            commits.append(len(statements))
            return commit(statements)

        store._commit = counted
        await asyncio.gather(*(store.put(payload(number)) for number in range(100)))
    assert sum(commits) == 100
    assert len(commits) <= 3


async def test_first_payload_with_a_hash_wins(path):
    async with open_store(path) as store:
        await store.put(payload(1))
        other = EncryptedPayload(b"x" * 32, payload(1).cipher_text, b"n" * 24, (b"b" * 48,), b"r" * 24)
        await store.put(other)
        assert store.get(payload(1).hash) == payload(1)


async def test_payload_awaiting_its_parties_is_not_visible(path):
    async with open_store(path) as store:
        await store.put(payload(1), awaits_parties=True)
        assert store.get(payload(1).hash) is None
        assert list(store.all()) == []
        assert store.get_awaiting_parties(payload(1).hash) == payload(1)
        await store.complete(payload(1))
        assert store.get(payload(1).hash) == payload(1)
        assert store.get_awaiting_parties(payload(1).hash) is None


async def test_recovery_is_remembered_until_forgotten(path):
    async with open_store(path) as store:
        assert not store.recovered_from("http://b:1/")
        await store.mark_recovered_from("http://b:1/")
        await store.mark_recovered_from("http://b:1/")
    async with open_store(path) as store:
        assert store.recovered_from("http://b:1/")
        await store.forget_recovery()
        assert not store.recovered_from("http://b:1/")


async def test_failed_commit_fails_every_put_in_it(path):
    async with open_store(path) as store:
        store._writer.execute("DROP TABLE payload")
        outcomes = await asyncio.gather(*(store.put(payload(number)) for number in range(5)), return_exceptions=True)
        assert all(isinstance(outcome, StoreError) for outcome in outcomes)
        with pytest.raises(StoreError):
            store.get(payload(1).hash)


async def test_cancelled_put_is_kept_and_harms_no_other(path):
    async def put(store):
        gone = asyncio.create_task(store.put(payload(1)))
        stays = asyncio.create_task(store.put(payload(2)))
        await asyncio.sleep(0)
        gone.cancel()
        await stays
        return store.get(payload(1).hash), store.get(payload(2).hash)

    async with open_store(path) as store:
        assert await put(store) == (payload(1), payload(2))


async def test_files_are_private(path):
    async with open_store(path) as store:
        await store.put(payload(1))
        modes = {each.name: stat.S_IMODE(each.stat().st_mode) for each in path.parent.iterdir()}
    assert "payloads.sqlite-wal" in modes
    assert set(modes.values()) == {0o600}
    assert stat.S_IMODE(path.parent.stat().st_mode) == 0o700


async def test_every_commit_is_synced(path):
    async def ask(store):
        synchronous = store._writer.execute("PRAGMA synchronous").fetchone()[0]
        return synchronous, store._writer.execute("PRAGMA journal_mode").fetchone()[0]

    async with open_store(path) as store:
        assert await ask(store) == (2, "wal")


def test_another_programs_database_is_refused(path):
    path.parent.mkdir()
    with sqlite3.connect(path) as connection:
        connection.execute("CREATE TABLE payload (key TEXT PRIMARY KEY, bytes BLOB)")
    with pytest.raises(CorruptFileError, match="another program's database"):
        Store(path)


async def test_store_of_a_newer_version_is_refused(path, monkeypatch):
    async with open_store(path):
        pass
    monkeypatch.setattr(store_module, "ENCRYPTED_FORMAT", 0)
    with pytest.raises(NewerFormatError):
        Store(path)


def test_non_database_file_is_refused(path):
    path.parent.mkdir()
    path.write_bytes(b"not a database, but long enough to look at" * 100)
    with pytest.raises(StoreError, match="cannot be opened"):
        Store(path)


def test_unwritable_location_is_reported(tmp_path):
    (tmp_path / "file").touch()
    with pytest.raises(StoreError, match="cannot be opened"):
        Store(tmp_path / "file" / "payloads.sqlite")
