"""Waits for conditions by polling."""

from __future__ import annotations

import asyncio
import inspect
import time
from collections.abc import Callable
from typing import Any


def poll(check: Callable[[], Any], what: str, *, timeout: float, pause: float) -> Any:
    """Polls `check` and returns its first true result. `timeout` and `pause` are in seconds."""
    deadline = time.monotonic() + timeout
    while not (value := check()):
        assert time.monotonic() < deadline, f"not in {timeout:g} s: {what}; last: {value!r}"
        time.sleep(pause)
    return value


async def until(check: Callable[[], Any], what: str = "it is so", *, timeout: float = 60.0) -> None:
    """Returns once `check`, which may be a coroutine function, returns something true. `timeout` is in seconds."""
    deadline = time.monotonic() + timeout
    while True:
        found = check()
        if await found if inspect.isawaitable(found) else found:
            return
        assert time.monotonic() < deadline, f"not in {timeout:g} s: {what}"
        await asyncio.sleep(0.01)
