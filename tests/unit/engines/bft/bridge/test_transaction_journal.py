"""The journal that stores acknowledged transactions and resubmits them to a geth that lost them."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from quorumkit.engines.bft.bridge import transaction_journal
from quorumkit.engines.bft.bridge.transaction_journal import (
    JOURNAL,
    Journal,
    PoolTransaction,
    TransactionKeeper,
    store_pool,
)
from support.geth_pool import ALICE, BOB, TO, Pool, beside_pool, notification, signed
from support.waiting import until

ACCESS = [{"address": TO, "storageKeys": ["0x" + "22" * 32]}]


@pytest.mark.parametrize(
    "fields",
    [
        {},
        {"to": "", "data": "0x6000", "gas": 60000},
        {"accessList": ACCESS},
        {"maxFeePerGas": 5, "maxPriorityFeePerGas": 0},
        {"maxFeePerGas": 5, "maxPriorityFeePerGas": 1, "accessList": ACCESS, "data": "0x" + "ab" * 100},
    ],
)
def test_raw_transaction_is_rebuilt_from_json(fields: dict[str, Any]) -> None:
    reported, raw = signed(3, **fields)
    one = PoolTransaction.of(reported).with_raw()
    assert one is not None
    assert (one.raw, one.nonce, one.sender) == (raw, 3, ALICE.address.lower())
    assert PoolTransaction.read(one.line) == one


def test_set_code_transaction_is_rebuilt_too() -> None:
    allowed = BOB.sign_authorization({"chainId": 1337, "address": TO, "nonce": 0})
    asked = {"maxFeePerGas": 1, "maxPriorityFeePerGas": 0, "gas": 90000, "authorizationList": [allowed]}
    reported, raw = signed(0, **asked)
    reported["authorizationList"] = [
        {
            "chainId": "0x539",
            "address": TO,
            "nonce": "0x0",
            "yParity": hex(allowed.y_parity),
            "r": hex(allowed.r),
            "s": hex(allowed.s),
        }
    ]
    one = PoolTransaction.of(reported).with_raw()
    assert one is not None
    assert one.raw == raw


def test_unknown_transaction_is_skipped() -> None:
    reported, _ = signed(0)
    assert PoolTransaction.of(reported | {"type": "0x3", "chainId": "0x1"}).with_raw() is None
    assert PoolTransaction.of(reported | {"value": "0x8"}).with_raw() is None  # the transaction does not match its hash
    assert PoolTransaction.of({"hash": "0x1", "from": "0x2", "nonce": "0x0"}).with_raw() is None
    for line in (
        b"",
        b"\n",
        b"{",
        b"[]\n",
        b"[1,2]\n",
        b"7\n",
        b'{"id":1,"result":"0x1"}\n',
        notification(reported)[:99],
    ):
        assert PoolTransaction.read(line) is None


def hashes(journal: Journal, **nonces: int) -> list[int]:
    """Returns the nonces of the pending transactions."""
    journal.rotate()
    return [one.nonce for one in journal.waiting({"0x" + name: nonce for name, nonce in nonces.items()})]


def test_split_lines_are_joined_across_files(tmp_path: Path) -> None:
    journal = Journal(tmp_path / "j")
    text = b"".join(notification(signed(nonce)[0]) for nonce in range(6))
    size = len(text) // 6
    journal.append(text[: 2 * size + 100])
    journal.rotate()
    assert [one.nonce for one in journal.waiting({})] == [0, 1]
    journal.append(text[2 * size + 100 : 5 * size - 7])
    journal.replace_kept(journal.waiting({}))
    assert hashes(journal) == [0, 1, 2, 3]
    journal.append(text[5 * size - 7 :])
    journal.replace_kept(journal.waiting({}))
    # After a kill at this point, the next journal finds every transaction.
    assert hashes(Journal(tmp_path / "j")) == list(range(6))
    assert hashes(Journal(tmp_path / "j"), **{ALICE.address[2:].lower(): 4}) == [4, 5]


def test_entries_are_held_in_memory_while_the_disk_is_full(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    lines = [notification(signed(nonce)[0]) for nonce in range(5)]
    journal = Journal(tmp_path / "j")
    journal.append(lines[0] + lines[1][:50])
    room = iter([70])  # bytes

    def write(file: int, data: bytearray, write: Any = os.write) -> int:
        if (size := next(room, None)) is None:
            raise OSError(errno.ENOSPC, "no space left on device")
        return int(write(file, data[:size]))

    def refuse(*arguments: object, **options: object) -> None:
        raise OSError(errno.ENOSPC, "no space left on device")

    with monkeypatch.context() as full:
        full.setattr(os, "write", write)
        full.setattr(transaction_journal, "write_atomic", refuse)
        journal.append(lines[1][50:])
        with pytest.raises(OSError, match="no space"):
            journal.append(lines[2] + lines[3][:10])
        with pytest.raises(OSError, match="no space"):
            transaction_journal.note(tmp_path / "j", [PoolTransaction.of(signed(4)[0])])
        assert sorted(hashes(journal)) == [0, 1, 2, 4]
        with pytest.raises(OSError, match="no space"):
            journal.replace_kept(journal.waiting({}))
        assert sorted(hashes(journal)) == [0, 1, 2, 4]
    journal.append(lines[3][10:])
    assert sorted(hashes(journal)) == [0, 1, 2, 3, 4]
    journal.replace_kept(journal.waiting({}))
    assert sorted(hashes(Journal(tmp_path / "j"))) == [0, 1, 2, 3, 4]


def test_finished_transactions_leave_nothing_on_disk(tmp_path: Path) -> None:
    journal = Journal(tmp_path / "j")
    journal.append(notification(signed(0)[0]))
    journal.rotate()
    assert journal.senders() == {ALICE.address.lower()}
    journal.replace_kept(journal.waiting({ALICE.address.lower(): 1}))
    assert not list((tmp_path / "j").iterdir())
    journal.rotate()
    journal.replace_kept([])


def test_flood_is_bounded_and_drops_large_transactions_first(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(transaction_journal, "MAX_NEW_BYTES", 20_000)
    monkeypatch.setattr(transaction_journal, "MAX_KEPT_BYTES", 8_000)
    journal = Journal(tmp_path / "j")
    journal.append(notification(signed(0, BOB)[0]))
    for nonce in range(20):
        journal.append(notification(signed(nonce, data="0x" + "ff" * 2000, gas=200000)[0]))
    assert journal.is_full
    journal.append(notification(signed(1, BOB)[0]))
    size = sum(path.stat().st_size for path in (tmp_path / "j").iterdir())
    assert size < 25_000
    journal.rotate()
    assert not journal.is_full
    journal.replace_kept(journal.waiting({}))
    journal.append(notification(signed(2, BOB)[0]))
    journal.rotate()
    kept = journal.waiting({})
    assert [one.nonce for one in kept if one.sender == BOB.address.lower()] == [0, 2]
    assert len(kept) == 3


@contextlib.asynccontextmanager
async def kept(directory: Path, messages: list[str]) -> AsyncIterator[Pool]:
    pool = Pool(directory)
    keeping = TransactionKeeper(directory, lambda level, text: messages.append(f"{level} {text}"))
    async with beside_pool(pool, keeping.run()):
        yield pool


@pytest.fixture(autouse=True)
def _quick(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in (
        "_BUSY_INTERVAL",
        "_IDLE_INTERVAL",
        "_SETTLED_AFTER",
        "_SHORT_DELAY",
        "_MAX_RESEND_DELAY",
        "GETH_RETRY",
    ):
        monkeypatch.setattr(transaction_journal, name, 0.02)


def written(directory: Path, one: tuple[dict[str, Any], str] | None = None) -> bool:
    """Returns whether the disk has any transaction, or the given transaction."""
    found = b""
    for path in (directory / JOURNAL).glob("[kt]*"):
        with contextlib.suppress(FileNotFoundError):  # the file was just compacted
            found += path.read_bytes()
    return (one[0]["hash"].encode() if one else b"") in found and bool(found)


async def test_unmined_transactions_are_resubmitted_after_pool_loss(tmp_path: Path) -> None:
    messages: list[str] = []
    early, late, gapped, mined = signed(0), signed(1), signed(9, BOB), signed(0, BOB)

    async with kept(tmp_path, messages) as pool:
        await pool.followed.wait()
        pool.take(early, mined)
        pool.queued[gapped[0]["hash"]] = gapped
        await until(lambda: written(tmp_path) and not pool.offered)
        pool.take(late)
        journal = tmp_path / JOURNAL / "kept"
        await until(lambda: journal.exists() and len(journal.read_bytes().splitlines()) == 4)
        assert not pool.offered  # it has them
        # geth was asked only for transactions that its counts do not explain
        assert pool.looked_for <= {gapped[0]["hash"]}
        await pool.end()
        pool.nonces[BOB.address.lower()] = "0x1"
        await pool.start()
        await until(lambda: len(set(pool.offered)) == 3)
        assert set(pool.offered) == {early[1], late[1], gapped[1]}
        pool.nonces |= {BOB.address.lower(): "0xa", ALICE.address.lower(): "0x2"}
        await until(lambda: not written(tmp_path))
    assert any("that it had lost: 3" in line for line in messages)


async def test_queued_transactions_of_a_large_pool_are_stored_within_account_limits(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(transaction_journal, "_MAX_QUERIED_POOL", 2)
    small = [signed(nonce) for nonce in range(1, 6)]
    large = [signed(nonce, BOB, gas=1_000_000) for nonce in range(1, 4)]

    async with kept(tmp_path, []) as pool:
        pool.queued = {one[0]["hash"]: one for one in large + small}
        await until(lambda: all(written(tmp_path, one) for one in small))
        assert not any(written(tmp_path, one) for one in large)
        assert "txpool_content" not in pool.asked


async def test_state_syncing_geth_is_not_asked_for_nonces(tmp_path: Path) -> None:
    """It has no nonces then, and logs a warning for each request."""

    async with kept(tmp_path, []) as pool:
        pool.fetches = True
        await pool.followed.wait()
        pool.take(signed(0))
        await until(lambda: "eth_syncing" in pool.asked and written(tmp_path))
        await asyncio.sleep(0.1)
        assert "eth_getTransactionCount" not in pool.asked
        pool.fetches = False
        await until(lambda: "eth_getTransactionCount" in pool.asked)


async def test_last_notifications_of_geth_are_stored(tmp_path: Path) -> None:
    last = signed(0)

    async with kept(tmp_path, []) as pool:
        await pool.followed.wait()
        await pool.shut_down_after(last)
        await until(lambda: written(tmp_path, last))


async def test_pool_is_stored_before_geth_stops(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    unreported, reported = signed(0), signed(1)

    async with kept(tmp_path, []) as pool:
        await pool.followed.wait()
        await until(lambda: "txpool_status" in pool.asked)
        pool.take(unreported, notify=False)
        await store_pool(tmp_path)
        assert written(tmp_path, unreported)
        monkeypatch.setattr(transaction_journal, "_MAX_QUERIED_POOL", 1)
        pool.take(reported)
        await store_pool(tmp_path)
        assert written(tmp_path, reported)
        await pool.end()
        await store_pool(tmp_path)  # geth is not running
        await pool.start()


async def test_earlier_transactions_are_found_and_rejected_ones_expire(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(transaction_journal, "_MAX_REFUSALS", 3)

    async with kept(tmp_path, []) as pool:
        early = signed(0)
        pool.take(early, notify=False)
        await until(lambda: written(tmp_path, early))
        pool.refuses = True
        pool.pending.clear()
        await until(lambda: not written(tmp_path))
        assert 3 <= len(pool.offered) <= 5


async def test_full_disk_is_reported_once_and_writing_resumes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(transaction_journal, "_MAX_RESEND_DELAY", 60.0)
    messages: list[str] = []
    (tmp_path / JOURNAL.parent).mkdir()
    (tmp_path / JOURNAL).write_text("in the way")

    async with kept(tmp_path, messages) as pool:
        await until(lambda: messages)
        await asyncio.sleep(0.1)
        (tmp_path / JOURNAL).unlink()
        await pool.followed.wait()
    assert len(messages) == 1
    assert "cannot be stored on disk" in messages[0]
