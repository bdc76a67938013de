"""Decides when the transaction journal gives up a transaction that cannot run. Pure.

geth drops an account's transactions that wait for an earlier nonce after `--txpool.lifetime`, all at once
(core/txpool/legacypool/queue.go, `evictList`). The journal must not return them to geth: their sender has given them
up, and may use the missing nonce at any later time.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from quorumkit.engines.bft.bridge.transaction_journal import PoolTransaction

DEFAULT_LIFETIME: Final = 3 * 3600.0
"""geth's default for `--txpool.lifetime`, in seconds."""

_UNITS = {"ns": 1e-9, "us": 1e-6, "\u00b5s": 1e-6, "\u03bcs": 1e-6, "ms": 1e-3, "s": 1.0, "m": 60.0, "h": 3600.0}
_DURATION_PART = re.compile(rf"(\d+\.?\d*|\.\d+)({'|'.join(_UNITS)})")


def pool_lifetime(client_arguments: Sequence[str]) -> float:
    """Returns the lifetime in seconds that geth uses with these arguments. The value is a Go duration such as `1h30m`.
    geth does not start with an invalid value, and replaces a value that is not positive with its default."""
    values = [value for flag, _, value in (each.partition("=") for each in client_arguments) if _is_lifetime(flag)]
    if not values or values[-1].startswith("-"):
        return DEFAULT_LIFETIME
    return sum(float(number) * _UNITS[unit] for number, unit in _DURATION_PART.findall(values[-1])) or DEFAULT_LIFETIME


def _is_lifetime(flag: str) -> bool:
    return flag.lstrip("-") == "txpool.lifetime"


def expired(transactions: Iterable[PoolTransaction], *, before: float) -> set[str]:
    """Returns the hashes of all blocked transactions of the accounts that have had a blocked transaction since `before`
    or longer."""
    blocked = [(one, one.blocked_since) for one in transactions if one.blocked_since is not None]
    accounts = {one.sender for one, since in blocked if since <= before}
    return {one.hash for one, _ in blocked if one.sender in accounts}
