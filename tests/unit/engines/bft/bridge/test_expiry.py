"""Transactions that cannot run expire in the journal as they do in geth."""

from __future__ import annotations

import contextlib
import json
import time

import pytest

from quorumkit.engines.bft.bridge import transaction_journal
from quorumkit.engines.bft.bridge.pool_transaction import PoolTransaction
from quorumkit.engines.bft.bridge.transaction_journal import JOURNAL, Journal, TransactionKeeper, note
from support.geth_pool import ALICE, BOB, Pool, beside_pool, notification, signed
from support.waiting import until

LIFETIME = 1000.0


@pytest.fixture(autouse=True)
def _short_intervals(monkeypatch):
    for name in ("_BUSY_INTERVAL", "_IDLE_INTERVAL", "_SETTLED_AFTER", "_SHORT_DELAY", "_MAX_RESEND_DELAY"):
        monkeypatch.setattr(transaction_journal, name, 0.02)


def store(directory, transaction, *, blocked_for=None):
    Journal(directory / JOURNAL)
    since = None if blocked_for is None else time.time() - blocked_for
    note(directory / JOURNAL, [PoolTransaction.of(transaction[0], blocked_since=since)])


def kept(directory):
    """Returns the processed transactions by hash."""
    with contextlib.suppress(FileNotFoundError):
        lines = (directory / JOURNAL / "kept").read_bytes().splitlines()
        return {one.hash: one for one in map(PoolTransaction.read, lines)}
    return {}


def keeping(directory, pool, lifetime=LIFETIME):
    return beside_pool(pool, TransactionKeeper(directory, lambda level, text: None, lifetime=lifetime).run())


async def test_evicted_transaction_is_not_sent_again_after_its_gap_is_closed(tmp_path):
    pool, gapped, first = Pool(tmp_path), signed(1), signed(0)
    pool.queued[gapped[0]["hash"]] = gapped
    async with keeping(tmp_path, pool, lifetime=0.001):
        await until(lambda: gapped[0]["hash"] in kept(tmp_path))  # kept for as long as geth has it
        pool.queued.clear()
        pool.take(first)
        await until(lambda: kept(tmp_path).keys() == {first[0]["hash"]})
    assert not pool.offered


async def test_only_accounts_that_were_blocked_too_long_expire_at_a_restart(tmp_path):
    old, newer, runnable, other = signed(5), signed(6), signed(0), signed(5, BOB)
    store(tmp_path, old, blocked_for=LIFETIME + 1)
    store(tmp_path, newer, blocked_for=1)
    store(tmp_path, runnable)
    store(tmp_path, other, blocked_for=LIFETIME / 2)
    pool = Pool(tmp_path)
    async with keeping(tmp_path, pool):
        await until(lambda: kept(tmp_path))
    assert set(pool.offered) == {runnable[1], other[1]}


async def test_rejected_transaction_expires(tmp_path, monkeypatch):
    monkeypatch.setattr(transaction_journal, "_MAX_REFUSALS", 10**9)
    store(tmp_path, signed(0))
    pool = Pool(tmp_path)
    pool.refuses = True
    async with keeping(tmp_path, pool, lifetime=0.001):
        await until(lambda: pool.offered and not any((tmp_path / JOURNAL).iterdir()))


def test_restart_does_not_renew_the_time_and_a_notification_ends_it(tmp_path):
    blocked, promoted = signed(5), signed(5, BOB)
    journal = Journal(tmp_path / JOURNAL)
    journal.append(notification(signed(0)[0]))  # opens the file that the notification below goes to
    store(tmp_path, blocked, blocked_for=500)
    store(tmp_path, blocked, blocked_for=0)
    store(tmp_path, promoted, blocked_for=500)
    journal.append(notification(promoted[0]))
    journal.rotate()
    since = {one.hash: one.blocked_since for one in journal.waiting({})}
    assert since[blocked[0]["hash"]] <= time.time() - 500
    assert since[promoted[0]["hash"]] is None


async def test_entry_without_a_time_is_sent_and_gets_a_time_once_it_is_seen_waiting(tmp_path):
    fields, raw = gapped = signed(5)
    (tmp_path / JOURNAL).mkdir(parents=True)
    (tmp_path / JOURNAL / "kept").write_text(json.dumps([fields["hash"], ALICE.address.lower(), 5, 7, raw]) + "\n")
    pool = Pool(tmp_path)
    async with keeping(tmp_path, pool):
        await until(lambda: raw in pool.offered)
        pool.queued[fields["hash"]] = gapped
        await until(lambda: kept(tmp_path)[fields["hash"]].blocked_since)
