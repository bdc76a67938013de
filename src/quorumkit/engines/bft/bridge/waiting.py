"""Decides whether the transactions in geth's pool are a reason to wake the chain.

The pool can hold a transaction that no block takes: its price is too low, its sender has no role, or the proposers
refuse it for a reason that this node does not know. So a node goes by the outcome, and asks less and less often for a
transaction that has waited through heights without any. Each block that is made anyway can still take it.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Set
from typing import Final

from quorumkit.engines.bft.bridge.engine_api import Payload

EAGER_HEIGHTS: Final = 6
"""Number of heights without transactions after which the pauses begin. Several proposers have had their turn by then,
and the relay has sent them the transaction."""
FIRST_PAUSE, LONGEST_PAUSE = 4.0, 3600.0
"""Limits of the pause after a height, in seconds. It doubles with each further height without transactions."""
_MAX_DOUBLINGS = 16


class WaitingTransactions:
    """Follows how long the transactions in one node's pool have waited in vain."""

    def __init__(
        self,
        *,
        count: Callable[[], Awaitable[int]],
        listed: Callable[[], Awaitable[Set[str]]],
        now: Callable[[], float],
    ) -> None:
        """`count` counts the pending transactions. `listed` describes each of them, so that a replacement differs.
        `now` returns the time of a monotonic clock."""
        self._count, self._listed, self._now = count, listed, now
        self._empty_heights = 0
        self._first_seen: dict[str, int] = {}
        """Value of `_empty_heights` when each pending transaction was first seen."""
        self._decided_at = now()
        self._is_busy = False
        self._base_fee = 0

    def decided(self, payload: Payload | None) -> None:
        """Notes a height, and its block if it has one."""
        self._decided_at = self._now()
        self._is_busy = payload is not None and bool(payload.fields["transactions"])
        self._empty_heights += not self._is_busy
        if payload is not None:
            before, self._base_fee = self._base_fee, int(payload.fields["baseFeePerGas"], 16)
            if self._base_fee < before:  # further blocks may lower it to a transaction's price; it stops at 7 wei
                self._first_seen = {}

    async def due(self) -> int:
        """Returns the number of pending transactions; 0 while all of them pause."""
        count = await self._count()
        if count and self._is_busy:  # listing a full pool would be slow
            return count
        listed = await self._listed() if count else ()
        self._first_seen = {each: self._first_seen.get(each, self._empty_heights) for each in listed}
        overdue = self._empty_heights - max(self._first_seen.values(), default=self._empty_heights) - EAGER_HEIGHTS
        pause = min(FIRST_PAUSE * 2.0 ** min(overdue, _MAX_DOUBLINGS), LONGEST_PAUSE) if overdue >= 0 else 0.0
        return count if self._now() >= self._decided_at + pause else 0
