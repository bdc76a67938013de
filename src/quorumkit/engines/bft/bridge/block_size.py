"""Limits the size of a proposal by the time that this node needed to check recent blocks. Pure.

geth builds a block several times as fast as the validators check it, because the pool has already verified the
signatures. Without a limit, blocks under overload grow until a height takes many periods. The limit is the proposer's
own choice and no rule of consensus.
"""

from __future__ import annotations

import sys
from collections import deque
from typing import Final

MIN_GAS: Final = 2**24
"""Lowest limit: the gas of the largest transaction (EIP-7825), or 798 transfers."""

_MIN_MEASURED_GAS = 2_000_000
"""Smaller blocks are not measured, as most of their time does not depend on their size."""
_MEASURED_BLOCKS = 3
_CHECK_SHARE = 0.5  # of a period
_TOLERANCE = 1.25
"""Factor by which a block may exceed the limit, as a smaller block must be built a second time."""


def check_time(period: float) -> float:
    """Returns the time in seconds that checking a block should take at most."""
    return _CHECK_SHARE * max(period, 1.0)


class BlockSize:
    """Gas that this node's geth can check within `check_time`."""

    def __init__(self, period: float) -> None:
        self._seconds = check_time(period)
        self._measured: deque[tuple[int, float]] = deque(maxlen=_MEASURED_BLOCKS)

    def measure(self, gas: int, seconds: float) -> None:
        """Records that geth needed `seconds` to check a block that used `gas`."""
        if gas >= _MIN_MEASURED_GAS and seconds > 0:
            self._measured.append((gas, seconds))

    @property
    def limit(self) -> int:
        """Gas that the next block should use at most. There is no limit until a block has been measured."""
        if not self._measured:
            return sys.maxsize
        gas_per_second = sum(gas for gas, _ in self._measured) / sum(seconds for _, seconds in self._measured)
        return max(MIN_GAS, int(gas_per_second * self._seconds))

    def fitting_count(self, count: int, gas: int) -> int:
        """Returns how many of a block's `count` transactions to keep, if together they use `gas`."""
        limit = self.limit
        return count if gas <= limit * _TOLERANCE else max(1, count * limit // gas)

    def is_full(self, gas: int) -> bool:
        """Returns whether a block that used `gas` has probably left transactions out for lack of room. Its proposer has
        its own limit, which is similar."""
        return gas * _TOLERANCE >= self.limit
