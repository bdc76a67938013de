"""Lets processes take turns at SoftHSM.

Each login rewrites the token's file. Another process that reads it meanwhile finds no token, or gets a general error.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import time
from collections.abc import Iterator
from pathlib import Path

_PATIENCE = 2.0
"""Seconds after which a process goes on without its turn, as the other one may be frozen."""
_POLL = 0.002  # seconds


@contextlib.contextmanager
def turn_at(module: str) -> Iterator[None]:
    """Keeps our other processes from logging in if this library is SoftHSM. The lock is on a file that all of them
    can read, as a container may have none that it can write."""
    with contextlib.ExitStack() as stack:
        if "softhsm" in Path(module).name:
            with contextlib.suppress(OSError):  # the library reports a missing file
                _lock(stack.enter_context(Path(os.environ.get("SOFTHSM2_CONF") or module).open("rb")).fileno())
        yield


def _lock(descriptor: int) -> None:
    deadline = time.monotonic() + _PATIENCE
    while time.monotonic() < deadline:
        with contextlib.suppress(BlockingIOError):
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return
        time.sleep(_POLL)
