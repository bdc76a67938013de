"""Limits the size of a proposal by the time that this node needed to check recent blocks, and by geth's memory.

geth builds a block several times as fast as the validators check it, because the pool has already verified the
signatures. Without a limit, blocks under overload grow until a height takes many periods. The limit is the proposer's
own choice and no rule of consensus.

geth also keeps the changes of its last 128 blocks in memory, about 1.3 KB for each new account, and has no setting for
that (triedb/pathdb/config.go). Full blocks of new accounts would exceed a container's memory after two minutes. So
blocks get smaller as geth approaches its `GOMEMLIMIT`, until the large ones have left its memory. Pure.
"""

from __future__ import annotations

import re
import sys
from collections import deque
from typing import Final

MIN_GAS: Final = 2**24
"""Lowest limit: the gas of the largest transaction (EIP-7825), or 798 transfers."""

_MIN_MEASURED_GAS = 2_000_000
"""Smaller blocks are not measured, as most of their time does not depend on their size."""
_MEASURED_BLOCKS = 3
_GUESSED_SPEED = 2.0 * MIN_GAS  # gas a second
_CHECK_SHARE = 0.5  # of a period
_TOLERANCE = 1.5
"""Factor by which a block may exceed the limit, as a smaller block must be built a second time. The pool has up to that
much while one node sends a batch (`rpc/internal/outbox/share.go`)."""
_FULL_SHARE = 0.8  # of the limit

_ROOMY_HEAP, _FULL_HEAP = 0.5, 0.85
"""Shares of geth's memory limit between which the limit for blocks falls to `MIN_GAS`."""
_LITTLE_ROOM = 0.5


def check_time(period: float) -> float:
    """Returns the time in seconds that checking a block should take at most."""
    return _CHECK_SHARE * max(period, 1.0)


def go_memory_limit(text: str) -> int | None:
    """Returns the bytes in a value of `GOMEMLIMIT` (see Go's package runtime); None if it sets no limit."""
    found = re.fullmatch(r"([0-9]+)(?:([KMGT])iB|B)?", text)
    return int(found[1]) << 10 * " KMGT".index(found[2] or " ") if found else None


class BlockSize:
    """Gas that this node's geth can check within `check_time`, and keep within `memory_limit` bytes."""

    def __init__(self, period: float, memory_limit: int | None = None) -> None:
        self._memory_limit = memory_limit
        self._collections = 0
        self._room = 1.0
        """Share of the gas that geth's memory allows."""
        self._was_short = False
        self._seconds = check_time(period)
        self._measured: deque[tuple[int, float]] = deque(maxlen=_MEASURED_BLOCKS)

    def measure(self, gas: int, seconds: float) -> None:
        """Records that geth needed `seconds` to check a block that used `gas`."""
        if gas >= _MIN_MEASURED_GAS and seconds > 0:
            self._measured.append((gas, seconds))

    def needs_heap(self, gas: int) -> bool:
        """Returns whether to call `measure_heap` after a block that used `gas`."""
        return bool(self._memory_limit) and gas >= _MIN_MEASURED_GAS

    def measure_heap(self, size: int, collections: int) -> bool:
        """Records the bytes in geth's heap, and its number of garbage collections. Only the first size after a
        collection counts, as later ones are mostly garbage. Returns True the first time that memory halves blocks."""
        if self._memory_limit and collections != self._collections:
            self._collections = collections
            self._room = min(1.0, (_FULL_HEAP - size / self._memory_limit) / (_FULL_HEAP - _ROOMY_HEAP))
        is_news = self._room < _LITTLE_ROOM and not self._was_short
        self._was_short |= is_news
        return is_news

    @property
    def limit(self) -> int:
        """Gas that the next block should use at most. There is no limit until a block has been measured."""
        return max(MIN_GAS, self.expected) if self._measured else sys.maxsize

    @property
    def expected(self) -> int:
        """Gas that nodes should take in for the next block; a guess until a block has been measured. On a slow machine
        it is below the limit, which must have room for the largest transaction."""
        speed = _GUESSED_SPEED
        if self._measured:
            speed = sum(gas for gas, _ in self._measured) / sum(seconds for _, seconds in self._measured)
        return max(MIN_GAS // 2, int(speed * self._seconds * self._room))

    def fitting_count(self, count: int, gas: int) -> int:
        """Returns how many of a block's `count` transactions to keep, if together they use `gas`."""
        limit = self.limit
        return count if gas <= limit * _TOLERANCE else max(1, count * limit // gas)

    def is_full(self, gas: int) -> bool:
        """Returns whether a block that used `gas` has probably left transactions out for lack of room. Its proposer has
        its own limit, which is similar."""
        return gas >= _FULL_SHARE * self.limit
