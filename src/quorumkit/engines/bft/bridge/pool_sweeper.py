"""Keeps forbidden transactions from filling geth's pool, and finds the allowed ones for a proposer.

Forbidden transactions come from peers that do not filter, or were sent before a revocation. geth can neither filter its
pool nor drop one transaction, and keeps transactions that could run for ever. So the whole pool is cleared, and the
allowed transactions are sent to geth again. The journal restores those that arrive in between.
"""

from __future__ import annotations

import asyncio
import random
import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from quorumkit.engines.bft.bridge.engine_api import GETH_RETRY, geth_rpc
from quorumkit.engines.bft.bridge.permissions import Caller, Permissions, accounts_of, missing_role, read_roles
from quorumkit.engines.bft.bridge.pool_transaction import PoolTransaction, encoded
from quorumkit.engines.bft.rules_contract import VALIDATOR
from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import IpcRpc, expecting
from quorumkit.ethereum.signed import Addresses, addresses_in
from quorumkit.util.reporting import LogFunction

_INTERVAL = 0.5  # seconds between two checks of new transactions
_QUEUED_INTERVAL = 10.0
"""Seconds between two checks of the transactions that wait for an earlier nonce, of which geth sends no events."""
_BATCH_SIZE = 500  # requests


@dataclass
class SortedPool:
    """The transactions in geth's pool, sorted by their permission. The allowed ones have geth's fields."""

    forbidden: int = 0
    pending: list[list[dict[str, Any]]] = field(default_factory=list)
    """Allowed transactions that can run now: a list for each sender, by nonce. Validators come first."""
    waiting: list[dict[str, Any]] = field(default_factory=list)
    """Allowed transactions that wait for an earlier nonce."""


def addresses_of(fields: Any) -> Addresses:
    """Returns the accounts of a transaction in geth's JSON form."""
    if fields["type"] == "0x4":  # geth does not report who signed its authorizations
        return addresses_in(encoded(fields))
    return Addresses(fields["from"], fields["to"])


async def sort_pool(geth: Caller, rules: str) -> SortedPool:
    """Reads the pool. The transactions of accounts without any role are only counted, as they can be large."""
    pool = SortedPool()
    with expecting("geth: the transaction pool"):
        summaries = await geth.call("txpool_inspect")
        counts: dict[str, int] = {}
        for part in summaries.values():
            for sender, transactions in part.items():
                counts[sender.lower()] = counts.get(sender.lower(), 0) + len(transactions)
        if (roles := await read_roles(geth, rules, counts, "latest")) is None:
            return pool
        pool.forbidden = sum(count for sender, count in counts.items() if not roles[sender])
        # A random order, so that a transaction that cannot run does not hold back the same others in every block.
        senders = sorted(filter(roles.get, counts), key=lambda sender: (-(roles[sender] & VALIDATOR), random.random()))  # noqa: S311
        for sender in senders:
            content = await geth.call("txpool_contentFrom", sender)
            runnable: list[dict[str, Any]] = []
            has_gap = False
            for part in ("pending", "queued"):
                for _, fields in sorted(content[part].items(), key=lambda item: int(item[0])):
                    addresses = addresses_of(fields)
                    if unknown := accounts_of([addresses]) - roles.keys():
                        roles |= await read_roles(geth, rules, unknown, "latest") or {}
                    if missing_role(addresses, roles, rules):
                        pool.forbidden, has_gap = pool.forbidden + 1, True
                    else:
                        (pool.waiting if has_gap or part == "queued" else runnable).append(fields)
            pool.pending.append(runnable)
    return pool


def raw_of(fields: dict[str, Any]) -> str:
    """Returns the raw form of a transaction in geth's JSON form."""
    return f"0x{encoded(fields).hex()}"


class PoolSweeper:
    """Watches one geth's pool."""

    def __init__(self, ipc: Path, permissions: Permissions, log: LogFunction) -> None:
        self._ipc = ipc
        self._permissions = permissions
        self._log = log
        self._is_enforced = False
        self._partial_line = b""
        self._new: set[Addresses] = set()

    def on_pool_event(self, notification: bytes) -> None:
        """Reads geth's events about new transactions, in pieces of any size."""
        if not self._is_enforced:
            return
        *lines, self._partial_line = (self._partial_line + notification).split(b"\n")
        for transaction in filter(None, map(PoolTransaction.read, lines)):
            try:
                addresses = addresses_of(transaction.fields)
            except (ValueError, LookupError, TypeError):
                continue
            self._permissions.remember(transaction.hash, addresses)
            self._new.add(addresses)

    async def run(self) -> None:
        """Sweeps the pool whenever it has forbidden transactions, until it is cancelled."""
        while True:
            try:
                async with await geth_rpc(self._ipc) as geth:
                    await self._watch(geth)
            except RpcError:
                await asyncio.sleep(10 * GETH_RETRY)  # geth is starting or stopping, which the node program reports

    async def _watch(self, geth: IpcRpc) -> None:
        rules, changes, checked_queue_at = self._permissions.rules, -1, 0.0
        while True:
            is_due = changes != self._permissions.changes
            if is_due:
                changes = self._permissions.changes
                self._is_enforced = await read_roles(geth, rules, (), "latest") is not None
            if self._is_enforced:
                new, self._new = self._new, set()
                if new and (roles := await read_roles(geth, rules, accounts_of(new), "latest")):
                    is_due = is_due or any(missing_role(addresses, roles, rules) for addresses in new)
                if time.monotonic() - checked_queue_at > _QUEUED_INTERVAL:
                    checked_queue_at = time.monotonic()
                    is_due = is_due or (await geth.call("txpool_status"))["queued"] != "0x0"
                if is_due:
                    await self._sweep(geth)
            await asyncio.sleep(_INTERVAL)

    async def _sweep(self, geth: IpcRpc) -> None:
        pool = await sort_pool(geth, self._permissions.rules)
        if not pool.forbidden:
            return
        allowed = [(raw_of(fields),) for group in (*pool.pending, pool.waiting) for fields in group]
        await geth.call("debug_clearTxpool")
        for start in range(0, len(allowed), _BATCH_SIZE):
            await geth.call_each("eth_sendRawTransaction", allowed[start : start + _BATCH_SIZE])
        self._log("INFO", f"dropped transactions of accounts without permission: {pool.forbidden}")
