"""Tells a process that hangs from one that is slow or paused on purpose."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Self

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

    An error counts as an answer. If nothing listens on the socket, the client is still starting or already ending, and
    does not count as hung.
    """
    socket = directory / sign.socket
    has_answered = False
    while True:
        try:
            connection = await (_HttpConnection if sign.is_http else IpcRpc).connect(socket)
        except RpcError:
            await asyncio.sleep(POLL_INTERVAL)
            continue
        async with connection:
            while connection.is_open:
                answered = await _is_answered(connection, sign.method, pid, on_late)
                if has_answered and not answered:
                    return
                has_answered |= answered and connection.is_open
                await asyncio.sleep(PROBE_INTERVAL if connection.is_open else POLL_INTERVAL)


class _HttpConnection:
    """Connection to a process with HTTP probes. Each request opens its own connection."""

    def __init__(self, socket: Path) -> None:
        self._socket = socket
        self.is_open = True

    @classmethod
    async def connect(cls, socket: Path) -> Self:
        return cls(socket)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exc: object) -> None:
        pass

    async def call(self, method: str, *params: Any, timeout: float) -> Any:
        try:
            return await unix_http_get(self._socket, f"/{method}", timeout=None)
        except RpcError:
            self.is_open = False
            raise


async def _is_answered(rpc: IpcRpc | _HttpConnection, method: str, pid: int, on_late: Callable[[bool], None]) -> bool:
    """Whether the request is answered, or the connection closed, within `SILENT_AFTER`."""
    waiting, checks = AnswerTimer(time.monotonic()), 0
    request = asyncio.create_task(rpc.call(method, timeout=float("inf")))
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
