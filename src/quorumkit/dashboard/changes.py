"""Wakes the tasks that wait for changes, and reloads values that no node announces."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable
from typing import Generic, TypeVar

from quorumkit.errors import QuorumkitError
from quorumkit.util.reporting import one_line

T = TypeVar("T")

RELOAD_INTERVAL = 3.0
"""Minimum seconds between two loads of a value."""

_IDLE_INTERVAL = 10.0
"""Seconds after which a value is loaded again although no change was counted."""

_SHARE = 20
"""Pause between loads, as a multiple of their duration: containers need a slow command for each, and a node may have
many contracts. Failed loads do not count, as they may have waited for a starting node."""


class ChangeCounter:
    """Counts changes, so that a busy task notices later that it missed some. Needs no queues."""

    def __init__(self) -> None:
        self.count = 0
        self._came = asyncio.Event()

    def notify(self) -> None:
        """Counts a change, and wakes waiting tasks."""
        self.count += 1
        self._came.set()
        self._came = asyncio.Event()

    async def after(self, count: int) -> None:
        """Waits until the count is higher than `count`."""
        while self.count <= count:
            await self._came.wait()


class Reloaded(Generic[T]):
    """A value that `follow` loads again after changes, once for all viewers."""

    def __init__(self, changes: ChangeCounter, load: Callable[[], Awaitable[T | None]]) -> None:
        """`load` returns None if the network has no such value."""
        self._changes = changes
        self._load = load
        self.current: T | None = None
        self.error: str | None = None
        """The error of the last load, if it failed; `current` is None then."""

    async def follow(self) -> None:
        """Updates the value until it is cancelled."""
        seen = 0
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_IDLE_INTERVAL):
                    await self._changes.after(seen)
            seen, began = self._changes.count, time.monotonic()
            try:
                current, error = await self._load(), None
            except QuorumkitError as failure:
                current, error = None, one_line(failure.message)
            took = 0.0 if error else time.monotonic() - began
            if (current, error) != (self.current, self.error):
                self.current, self.error = current, error
                self._changes.notify()
            await asyncio.sleep(max(RELOAD_INTERVAL, _SHARE * took))
