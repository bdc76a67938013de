"""A clock for event loops that does not depend on the machine's speed.

The clock stands still while code runs. Once the loop has nothing to do, the clock jumps to the next timer. So a limit
of 10 ms passes only if the call waits for it, and a pause of an hour takes no time.

The library `looptime` does not fit: its clock follows real time while a thread works, and Quorumkit reads and writes
its files in threads. It also leaves out `time.monotonic`.
"""

from __future__ import annotations

import asyncio
import selectors
import socket
import threading
import time

import pytest

_TURN = 1e-5
"""Seconds that each turn of the loop takes, so that a loop of `sleep(0)` reaches its deadline too."""

_real_monotonic = time.monotonic
_select = selectors.DefaultSelector.select
_run_in_executor = asyncio.BaseEventLoop.run_in_executor
_shutdown_executor = asyncio.BaseEventLoop.shutdown_default_executor


class VirtualClock:
    """Replaces `time.monotonic`, which event loops read too. `time.time` stays as it is.

    A test may use `asyncio.to_thread`, and sockets whose two ends are in its own loop. It cannot wait for another
    process or for a timer in another thread, as the clock would not wait for them.
    """

    def __init__(self) -> None:
        self._now = _real_monotonic()
        self._thread = threading.current_thread()
        self._jobs: set[asyncio.Future] = set()
        self._is_installed = False
        self.misuses: set[str] = set()

    def install(self, patch: pytest.MonkeyPatch) -> None:
        def run_in_executor(loop, *arguments):
            return self._stand_still_during(_run_in_executor(loop, *arguments))

        async def shutdown_executor(loop, *arguments):
            await self._stand_still_during(asyncio.ensure_future(_shutdown_executor(loop, *arguments)))

        def start_process(*_, **__):
            self.misuses.add("starts a process in its event loop")
            raise RuntimeError("a virtual clock does not wait for processes")

        patch.setattr(self, "_is_installed", True)
        patch.setattr(time, "monotonic", self.read)
        patch.setattr(selectors.DefaultSelector, "select", lambda selector, timeout=None: self._wait(selector, timeout))
        patch.setattr(asyncio.BaseEventLoop, "run_in_executor", run_in_executor)
        patch.setattr(asyncio.BaseEventLoop, "shutdown_default_executor", shutdown_executor)
        patch.setattr(asyncio.BaseEventLoop, "subprocess_exec", start_process)

    def read(self) -> float:
        # A module that is first imported during the test may keep this function.
        return self._now if self._is_installed else _real_monotonic()

    def _stand_still_during(self, job: asyncio.Future) -> asyncio.Future:
        self._jobs.add(job)
        job.add_done_callback(self._jobs.discard)
        return job

    def _wait(self, selector: selectors.BaseSelector, timeout: float | None) -> list:
        if threading.current_thread() is not self._thread:
            events = _select(selector, timeout)
            if timeout and not events:
                self.misuses.add("waits for a timer in another thread's event loop")
            return events
        if self._jobs and timeout != 0:
            return _select(selector, None)  # the end of a job wakes the loop
        if not self._jobs:
            self._now += _TURN
        if timeout is None:
            return _select(selector, None)
        events = _select(selector, 0)
        if timeout and not events:
            # Linux may deliver TCP's packets a moment after they were sent, also on loopback.
            events = _select(selector, timeout) if _has_tcp(selector) else []
            if not events:
                self._now += timeout
        return events


def _has_tcp(selector: selectors.BaseSelector) -> bool:
    for descriptor in selector.get_map():
        probe = socket.socket(fileno=descriptor)
        try:
            if probe.family != socket.AF_UNIX:
                return True
        finally:
            probe.detach()
    return False
