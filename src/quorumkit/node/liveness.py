"""Tells a process that hangs from one that is slow or paused on purpose."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from pathlib import Path

from quorumkit.engines.process_spec import LivenessProbe
from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import IpcRpc
from quorumkit.util.unix_sockets import unix_http_get

SILENT_AFTER = 120.0
"""Seconds after which an unanswered request counts as a hang. The request costs a client nothing (`LivenessProbe`):
with twenty busy processes next to four nodes on two cores, the slowest of 1482 answers took 0.3 s. So an answer that
takes this long is not due to load, but to a deadlock. For example, GoQuorum's raft takes a read lock twice
(raft/handler.go, NodeInfo), and hangs permanently if a writer comes in between."""

PROBE_INTERVAL = 10.0
"""Seconds between an answer and the next request."""

POLL_INTERVAL = 1.0
"""Seconds between two checks of an unanswered request."""

LATE_AFTER = 15
"""Number of such checks after which a request is reported as late, even if the process is paused."""

MAX_DELAY = 0.5
"""Maximum delay of a check, in seconds. If more time has passed, the machine was busy or suspended, perhaps with the
client, and that time is not counted."""


class AnswerTimer:
    """Measures the waiting time for one answer. Pure; times are in seconds of any one clock."""

    def __init__(self, now: float) -> None:
        """Starts measuring at `now`."""
        self._last = now
        self._seconds = 0.0

    def look(self, now: float, *, stopped: bool) -> float:
        """The waiting time that counts until now. A stopped process was paused on purpose, so its waiting time starts
        again at 0 when it continues."""
        elapsed, self._last = now - self._last, now
        if stopped:
            self._seconds = 0.0
        elif elapsed <= POLL_INTERVAL + MAX_DELAY:
            self._seconds += elapsed
        return self._seconds


async def until_unresponsive(
    directory: Path, sign: LivenessProbe, pid: int, on_late: Callable[[bool], None] = lambda is_late: None
) -> None:
    """Returns once the client in a node directory has answered at least once and then not for `SILENT_AFTER`; otherwise
    never. `on_late` is told whether an answer is late.

    Each request has a new connection, as a process can serve its old ones and accept no more. An error counts as an
    answer. Before the first answer, the client is still starting, and does not count as hung.
    """
    await until_answered(directory, sign)
    while True:
        await asyncio.sleep(PROBE_INTERVAL)
        if not await _ends_in_time(asyncio.create_task(until_answered(directory, sign)), pid, on_late):
            return


async def until_answered(directory: Path, sign: LivenessProbe) -> None:
    while True:
        try:
            if sign.is_http:
                await unix_http_get(directory / sign.socket, f"/{sign.method}", timeout=None)
            else:
                async with await IpcRpc.connect(directory / sign.socket) as rpc:
                    await rpc.call(sign.method, timeout=float("inf"))
        except RpcError as error:
            if error.code is None:
                await asyncio.sleep(POLL_INTERVAL)
                continue
        return


async def _ends_in_time(request: asyncio.Task[None], pid: int, on_late: Callable[[bool], None]) -> bool:
    """Whether the request is answered within `SILENT_AFTER`."""
    waiting, checks = AnswerTimer(time.monotonic()), 0
    try:
        while not (await asyncio.wait([request], timeout=POLL_INTERVAL))[0]:
            if waiting.look(time.monotonic(), stopped=_is_stopped(pid)) >= SILENT_AFTER:
                return False
            checks += 1
            if checks == LATE_AFTER:
                on_late(True)
        on_late(False)
        return True
    finally:
        request.cancel()
        await asyncio.gather(request, return_exceptions=True)


def _is_stopped(pid: int) -> bool:
    """Whether the process is stopped, by SIGSTOP or by a debugger."""
    import psutil

    try:
        return psutil.Process(pid).status() in (psutil.STATUS_STOPPED, psutil.STATUS_TRACING_STOP)
    except psutil.Error:
        return False
