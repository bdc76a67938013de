"""Runs the link's process, gives it its configuration, and takes its reports; see `rpc/internal/link`.

It runs outside the group of the node's clients, as the exchange and a restored validator need the other members before
the clients start. The configuration has secrets, so it passes through a socket, and is never stored.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import signal
import socket
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from quorumkit.engines.process_spec import ProcessSpec
from quorumkit.errors import QuorumkitError
from quorumkit.node.log import ErrorReporter, LogSink
from quorumkit.node.process import Process
from quorumkit.util.files import private_directory
from quorumkit.util.tasks import background_tasks, wait_for_event
from quorumkit.util.unix_sockets import bound_socket

EXCHANGE_SOCKET = Path(".link/exchange.sock")
_CONTROL_SOCKET = Path(".link/control.sock")
"""Paths below the node's directory. They are hidden, so no backup has them."""

SILENT_AFTER = 15.0
"""Seconds without a report after which the link counts as hung. It reports every 2 s."""
_FIND_AGAIN = 3.0  # seconds
_MAX_REPORT = 2**22  # bytes


@dataclass(frozen=True)
class LinkReport:
    """The latest report of the running link."""

    error: str = ""
    """Why a part of its configuration is not in effect."""
    connected: frozenset[str] = frozenset()
    """The names of the members to which it is connected."""
    reasons: Mapping[str, str] = field(default_factory=dict)
    """Why it cannot dial members, by their names."""


def new_socket(path: Path) -> socket.socket:
    """Binds one of the link's sockets, in place of that of an earlier run."""
    private_directory(path.parent)
    path.unlink(missing_ok=True)
    return bound_socket(path)


class LinkProcess:
    """The link's process. It starts with its first configuration."""

    def __init__(
        self, find_program: Callable[[], Path], directory: Path, log: LogSink, reporter: ErrorReporter
    ) -> None:
        self._find_program, self._directory, self._log, self._reporter = find_program, directory, log, reporter
        self.report = LinkReport()
        self._config: dict[str, Any] = {}
        self._serial = 0
        self._is_needed, self._is_applied = asyncio.Event(), asyncio.Event()
        self._process: Process | None = None
        self._writer: asyncio.StreamWriter | None = None

    @property
    def is_in_use(self) -> bool:
        return self._is_needed.is_set()

    @property
    def failure(self) -> str | None:
        """What is wrong with the process itself."""
        outage = self._process and self._process.outage
        return f"the link {outage}" if outage else self.report.error or None

    async def configure(self, config: dict[str, Any]) -> None:
        """Gives the link a configuration. If it is a new one, waits until the link has applied it, or seems hung."""
        if config != self._config:
            self._config, self._serial = config, self._serial + 1
            self._is_needed.set()
            self._is_applied.clear()
            self._send()
            await wait_for_event(self._is_applied, SILENT_AFTER)

    async def run(self) -> None:
        """Keeps the process running, until cancelled."""
        await self._is_needed.wait()
        spec = ProcessSpec(
            "link",
            (str(await self._until_found()), "link", str(_CONTROL_SOCKET)),
            # With one thread, Go wakes no other for each message, and a flood of handshakes takes one core at most.
            environment={"GOMAXPROCS": "1"},
            restarts_alone=True,
            stop=signal.SIGKILL,  # it has nothing to save
            log_prefix="link: ",
        )
        self._process = Process(spec, self._directory, self._log, self._reporter)
        with new_socket(self._directory / _CONTROL_SOCKET) as listener:
            listener.listen()
            listener.setblocking(False)
            async with background_tasks(self._process.live()):
                while True:
                    connection, _ = await asyncio.get_running_loop().sock_accept(listener)
                    await self._follow(connection, self._process)

    async def _until_found(self) -> Path:
        while True:
            try:
                return await asyncio.to_thread(self._find_program)
            except QuorumkitError as error:
                self.report = LinkReport(f"the link cannot start, as {error.message}")
                self._is_applied.set()
            await asyncio.sleep(_FIND_AGAIN)

    async def _follow(self, connection: socket.socket, process: Process) -> None:
        """Takes the reports of one run of the process."""
        reader, self._writer = await asyncio.open_unix_connection(sock=connection, limit=_MAX_REPORT)
        try:
            self._send()
            while True:
                async with asyncio.timeout(SILENT_AFTER):
                    self._take(json.loads(await reader.readuntil()))
        except TimeoutError:
            with contextlib.suppress(ProcessLookupError):
                if process.pid is not None:
                    process.exit_message = f"it has not answered for {SILENT_AFTER:g} s"
                    os.kill(process.pid, signal.SIGKILL)
        except (asyncio.IncompleteReadError, ConnectionError):
            pass  # it has ended
        finally:
            self._writer.close()
            self._writer, self.report = None, LinkReport()

    def _send(self) -> None:
        if self._writer is not None:
            self._writer.write(json.dumps(self._config | {"serial": self._serial}).encode() + b"\n")

    def _take(self, report: Mapping[str, Any]) -> None:
        peers = report["peers"].items()
        connected = frozenset(name for name, peer in peers if peer["connected"])
        reasons = {name: peer["reason"] for name, peer in peers if peer["reason"]}
        self.report = LinkReport(report["error"], connected, reasons)
        if report["serial"] == self._serial:
            self._is_applied.set()
