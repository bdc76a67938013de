"""Decides when the transaction journal gives up a transaction that cannot run. Pure.

geth drops an account's transactions that wait for an earlier nonce after `--txpool.lifetime`, all at once
(core/txpool/legacypool/queue.go, `evictList`). The journal must not return them to geth: their sender has given them
up, and may use the missing nonce at any later time.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from quorumkit.engines.bft.bridge.transaction_journal import PoolTransaction


def expired(transactions: Iterable[PoolTransaction], *, before: float) -> set[str]:
    """Returns the hashes of all blocked transactions of the accounts that have had a blocked transaction since `before`
    or longer."""
    blocked = [(one, one.blocked_since) for one in transactions if one.blocked_since is not None]
    accounts = {one.sender for one, since in blocked if since <= before}
    return {one.hash for one, _ in blocked if one.sender in accounts}
