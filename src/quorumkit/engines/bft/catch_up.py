"""A node that catches up with a long chain: geth's write buffer, and the node's progress.

geth normally writes its state to disk with each block, so that a crash loses few blocks. That takes most of the time
and the disk writes of a node that executes a whole chain. Such a node runs geth with a write buffer, and restarts
without the buffer before it counts as in sync.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from quorumkit.util.amounts import duration_words

CATCHING_UP: Final = Path("data/catching-up")
"""File that exists while geth runs with the write buffer."""

MIN_BUFFERED_BLOCKS: Final = 3000
"""Number of blocks to execute from which the buffer saves more time than the restart takes."""

_BUFFER = 4
"""Size of the buffer in MiB. A crash loses its blocks, and empty blocks would never fill a much larger one."""

_DATABASE_CACHE = 256
"""Least size of geth's database cache in MiB while it catches up. An eighth of it is a table of new entries
(ethdb/pebble), and the larger these tables are, the less often the database rewrites its files."""

_RATE_WINDOW = 60.0  # seconds over which the rate is measured
_MIN_MEASURED = 3.0  # seconds


def has_write_buffer(directory: Path) -> bool:
    """Returns whether the node's geth runs with the write buffer, and so has a restart ahead of it."""
    return (directory / CATCHING_UP).exists()


def buffer_flags(directory: Path, cache: int) -> list[str]:
    """Returns geth's flags for the write buffer, if the node catches up. `cache` is geth's `--cache` in MiB."""
    if not has_write_buffer(directory):
        return []
    flags = [f"--cache.gc={math.ceil(100 * _BUFFER / cache)}"]  # geth takes percentages of `cache`
    if cache / 2 < _DATABASE_CACHE:  # geth's default is half
        flags.append(f"--cache.database={math.ceil(100 * _DATABASE_CACHE / cache)}")
    return flags


class Fetching:
    """Describes the progress of a node that is behind."""

    def __init__(self) -> None:
        self.done: dict[str, int] = {}
        """Amounts that grow only while the node makes progress (`node_status.FETCHED`)."""
        self._first_header = 0
        self._samples: deque[tuple[float, int]] = deque()
        """Times and block numbers of the last `_RATE_WINDOW` seconds."""

    def look(self, has: Mapping[str, int], *, height: int, now: float) -> str:
        """Returns what the node is doing. `has` is the result of `Geth.fetched`, and `height` is CometBFT's."""
        accounts, slots = has.get("syncedAccounts", 0), has.get("syncedStorage", 0)
        size = sum(has.get(name, 0) for name in ("syncedAccountBytes", "syncedStorageBytes", "syncedBytecodeBytes"))
        current, highest, header = (has.get(name, 0) for name in ("currentBlock", "highestBlock", "lowestHeader"))
        self._first_header = max(self._first_header, header)
        self.done = {
            "heights": height,
            "headers": self._first_header - header if header else 0,
            "blocks": current,
            "state_bytes": size + has.get("healedTrienodeBytes", 0),
        }
        if accounts:
            return f"fetching the state: {accounts:,} accounts and {slots:,} storage slots so far, {size / 1e6:,.0f} MB"
        if current < highest:
            return f"fetching blocks from other nodes: {current:,} of {highest:,}{self._pace(current, highest, now)}"
        if header > current + 1:
            return f"fetching block headers from other nodes, down to block {header:,} so far"
        return "fetching blocks from other nodes"

    def _pace(self, current: int, highest: int, now: float) -> str:
        samples = self._samples
        samples.append((now, current))
        while now - samples[0][0] > _RATE_WINDOW:
            samples.popleft()
        since, first = samples[0]
        if now - since < _MIN_MEASURED or current <= first:
            return ""
        rate = (current - first) / (now - since)
        return f", {rate:,.{0 if rate >= 10 else 1}f} a second, about {duration_words((highest - current) / rate)} left"
