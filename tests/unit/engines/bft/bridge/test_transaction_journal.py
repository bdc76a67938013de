"""Acknowledged transactions, written down and handed back to a geth that lost them."""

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
def test_the_raw_form_is_made_of_what_geth_tells(fields: dict[str, Any]) -> None:
    told, raw = signed(3, **fields)
    one = PoolTransaction.of(told).with_raw()
    assert one is not None
    assert (one.raw, one.nonce, one.sender) == (raw, 3, ALICE.address.lower())
    assert PoolTransaction.read(one.line) == one


def test_one_that_allows_code_too() -> None:
    allowed = BOB.sign_authorization({"chainId": 1337, "address": TO, "nonce": 0})
    asked = {"maxFeePerGas": 1, "maxPriorityFeePerGas": 0, "gas": 90000, "authorizationList": [allowed]}
    told, raw = signed(0, **asked)
    told["authorizationList"] = [
        {
            "chainId": "0x539",
            "address": TO,
            "nonce": "0x0",
            "yParity": hex(allowed.y_parity),
            "r": hex(allowed.r),
            "s": hex(allowed.s),
        }
    ]
    one = PoolTransaction.of(told).with_raw()
    assert one is not None
    assert one.raw == raw


def test_what_is_not_understood_is_left_out() -> None:
    told, _ = signed(0)
    assert PoolTransaction.of(told | {"type": "0x3", "chainId": "0x1"}).with_raw() is None
    assert PoolTransaction.of(told | {"value": "0x8"}).with_raw() is None  # another transaction than its hash says
    assert PoolTransaction.of({"hash": "0x1", "from": "0x2", "nonce": "0x0"}).with_raw() is None
    for line in (b"", b"\n", b"{", b"[]\n", b"[1,2]\n", b"7\n", b'{"id":1,"result":"0x1"}\n', notification(told)[:99]):
        assert PoolTransaction.read(line) is None


def hashes(journal: Journal, **nonces: int) -> list[int]:
    """The nonces of what waits."""
    journal.rotate()
    return [one.nonce for one in journal.waiting({"0x" + name: nonce for name, nonce in nonces.items()})]


def test_pieces_of_lines_are_whole_again_also_in_two_files(tmp_path: Path) -> None:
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
    # Killed now, the next one finds all.
    assert hashes(Journal(tmp_path / "j")) == list(range(6))
    assert hashes(Journal(tmp_path / "j"), **{ALICE.address[2:].lower(): 4}) == [4, 5]


def test_what_a_full_disk_refuses_is_held_until_there_is_room(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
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


def test_what_is_over_leaves_nothing_on_the_disk(tmp_path: Path) -> None:
    journal = Journal(tmp_path / "j")
    journal.append(notification(signed(0)[0]))
    journal.rotate()
    assert journal.senders() == {ALICE.address.lower()}
    journal.replace_kept(journal.waiting({ALICE.address.lower(): 1}))
    assert not list((tmp_path / "j").iterdir())
    journal.rotate()
    journal.replace_kept([])


def test_a_flood_is_bounded_and_large_ones_go_first(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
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
async def kept(directory: Path, said: list[str]) -> AsyncIterator[Pool]:
    pool = Pool(directory)
    keeping = TransactionKeeper(directory, lambda level, text: said.append(f"{level} {text}"))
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
    """Whether anything is on the disk, or that transaction."""
    found = b""
    for path in (directory / JOURNAL).glob("[kt]*"):
        with contextlib.suppress(FileNotFoundError):  # it was looked through just now
            found += path.read_bytes()
    return (one[0]["hash"].encode() if one else b"") in found and bool(found)


async def test_a_geth_that_lost_its_pool_is_given_what_is_in_no_block(tmp_path: Path) -> None:
    said: list[str] = []
    early, late, gapped, mined = signed(0), signed(1), signed(9, BOB), signed(0, BOB)

    async with kept(tmp_path, said) as pool:
        await pool.followed.wait()
        pool.take(early, mined)
        pool.queued[gapped[0]["hash"]] = gapped
        await until(lambda: written(tmp_path) and not pool.offered)
        pool.take(late)
        journal = tmp_path / JOURNAL / "kept"
        await until(lambda: journal.exists() and len(journal.read_bytes().splitlines()) == 4)
        assert not pool.offered  # it has them
        assert pool.looked_for <= {gapped[0]["hash"]}  # and was asked for those alone that its counts do not tell of
        await pool.end()
        pool.nonces[BOB.address.lower()] = "0x1"
        await pool.start()
        await until(lambda: len(set(pool.offered)) == 3)
        assert set(pool.offered) == {early[1], late[1], gapped[1]}
        pool.nonces |= {BOB.address.lower(): "0xa", ALICE.address.lower(): "0x2"}
        await until(lambda: not written(tmp_path))
    assert any("that it had lost: 3" in line for line in said)


async def test_queued_transactions_of_a_large_pool_are_stored_unless_their_account_may_have_too_much(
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


async def test_a_geth_that_fetches_a_state_is_not_asked_for_nonces(tmp_path: Path) -> None:
    """It has none then, and logs a warning for each."""

    async with kept(tmp_path, []) as pool:
        pool.fetches = True
        await pool.followed.wait()
        pool.take(signed(0))
        await until(lambda: "eth_syncing" in pool.asked and written(tmp_path))
        await asyncio.sleep(0.1)
        assert "eth_getTransactionCount" not in pool.asked
        pool.fetches = False
        await until(lambda: "eth_getTransactionCount" in pool.asked)


async def test_what_geth_tells_last_is_written_down_too(tmp_path: Path) -> None:
    last = signed(0)

    async with kept(tmp_path, []) as pool:
        await pool.followed.wait()
        await pool.end_and_tell(last)
        await until(lambda: written(tmp_path, last))


async def test_the_pool_is_stored_before_geth_stops(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    untold, told = signed(0), signed(1)

    async with kept(tmp_path, []) as pool:
        await pool.followed.wait()
        await until(lambda: "txpool_status" in pool.asked)
        pool.take(untold, tell=False)
        await store_pool(tmp_path)
        assert written(tmp_path, untold)
        monkeypatch.setattr(transaction_journal, "_MAX_QUERIED_POOL", 1)
        pool.take(told)
        await store_pool(tmp_path)
        assert written(tmp_path, told)
        await pool.end()
        await store_pool(tmp_path)  # there is nobody to be asked
        await pool.start()


async def test_what_came_before_it_followed_is_found_and_what_is_refused_for_long_given_up(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(transaction_journal, "_MAX_REFUSALS", 3)

    async with kept(tmp_path, []) as pool:
        early = signed(0)
        pool.take(early, tell=False)
        await until(lambda: written(tmp_path, early))
        pool.refuses = True
        pool.pending.clear()
        await until(lambda: not written(tmp_path))
        assert 3 <= len(pool.offered) <= 5


async def test_a_disk_that_takes_nothing_is_told_once_and_written_to_soon_after_there_is_room(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(transaction_journal, "_MAX_RESEND_DELAY", 60.0)
    said: list[str] = []
    (tmp_path / JOURNAL.parent).mkdir()
    (tmp_path / JOURNAL).write_text("in the way")

    async with kept(tmp_path, said) as pool:
        await until(lambda: said)
        await asyncio.sleep(0.1)
        (tmp_path / JOURNAL).unlink()
        await pool.followed.wait()
    assert len(said) == 1
    assert "cannot be stored on disk" in said[0]
