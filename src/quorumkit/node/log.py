"""Rotated logs, and reports of errors that must not stop the node program."""

from __future__ import annotations

import asyncio
import contextlib
import sys
import time
import traceback
from collections.abc import Awaitable, Callable
from datetime import datetime
from logging import LogRecord
from logging.handlers import RotatingFileHandler
from pathlib import Path
from typing import Protocol

from quorumkit.util.files import private_directory
from quorumkit.util.reporting import one_line
from quorumkit.util.tasks import Backoff

FILE_BYTES = 20_000_000
FILES_KEPT = 5


class LogSink(Protocol):
    """Writes whole lines; they are passed without line ends."""

    def line(self, text: str) -> None: ...

    def close(self) -> None: ...


class SafeSink:
    """Wraps a sink so that a failure, such as a full disk, only loses lines and never raises. Calls `troubled` with the
    error, and with None once lines can be written again; then also logs the number of lost lines."""

    def __init__(self, sink: LogSink) -> None:
        self._sink = sink
        self._lost_count = 0
        self.troubled: Callable[[str | None], None] = lambda _: None

    def line(self, text: str) -> None:
        try:
            if self._lost_count:
                self._sink.line(format_log_line("WARN", f"{self._lost_count} lines could not be written here"))
            self._sink.line(text)
        except Exception as error:
            self._lost_count += 1
            if self._lost_count == 1:
                self.troubled(getattr(error, "strerror", None) or f"{type(error).__name__}: {error}")
        else:
            if self._lost_count:
                self._lost_count = 0
                self.troubled(None)

    def close(self) -> None:
        with contextlib.suppress(Exception):
            self._sink.close()


class _Handler(RotatingFileHandler):
    def handleError(self, record: LogRecord) -> None:
        """Raises the error, and closes the file so that the lost line is not written again together with the next
        one."""
        with contextlib.suppress(Exception):
            if self.stream is not None:
                self.stream.close()
        self.stream = None
        error = sys.exc_info()[1]
        if error is not None:
            raise error


class RotatedFile:
    """A log file that is rotated at 20 MB (`.1`, `.2`, …); five old files are kept."""

    def __init__(self, path: Path) -> None:
        self._handler = _Handler(
            path, maxBytes=FILE_BYTES, backupCount=FILES_KEPT, encoding="utf-8", errors="backslashreplace", delay=True
        )

    def line(self, text: str) -> None:
        self._handler.emit(LogRecord("client", 0, "", 0, text, None, None))

    def close(self) -> None:
        self._handler.close()


class StandardOutput:
    """Writes to standard output, for containers: the container engine stores and rotates the output."""

    def __init__(self, prefix: str = "") -> None:
        self._prefix = prefix

    def line(self, text: str) -> None:
        sys.stdout.write(f"{self._prefix}{text}\n")
        sys.stdout.flush()

    def close(self) -> None:
        pass


class Sinks:
    """Creates the log sinks of all nodes: a rotated file for each in the directory, or standard output for all."""

    def __init__(self, directory: Path | None) -> None:
        self._directory = directory
        self._sinks: list[SafeSink] = []

    def sink(self, node: str, *, alone: bool) -> SafeSink:
        """The sink of a node. On standard output, lines begin with the node's name unless it is the only node."""
        if self._directory is None:
            sink = SafeSink(StandardOutput("" if alone else f"{node} | "))
        else:
            with contextlib.suppress(OSError):  # reported with the first line
                private_directory(self._directory)
            sink = SafeSink(RotatedFile(self._directory / f"{node}.log"))
        self._sinks.append(sink)
        return sink

    def close(self) -> None:
        for sink in self._sinks:
            sink.close()


def format_log_line(level: str, text: str) -> str:
    """A log line of the node program, in the format of the clients' log lines."""
    now = datetime.now().astimezone()
    return f"{level:<5}[{now:%m-%d|%H:%M:%S}.{now.microsecond // 1000:03d}] quorumkit: {text}"


# Unexpected errors of the supervisor. They never stop the node program.
#
# The traceback goes to the node's log, a one-line summary to the node's status (`trouble`). The failed work is retried
# with back-off.


FIRST_PAUSE = 0.2
MAX_PAUSE = 30.0
"""Seconds before a retry. The delay doubles with each retry."""

RESOLVED_AFTER = 10.0
"""Seconds without a failure after which an error counts as resolved."""


class ErrorReporter:
    """Collects the unexpected errors of one node. `on_change` receives them all in one line, or None when all are
    resolved."""

    def __init__(self, log: LogSink, on_change: Callable[[str | None], None]) -> None:
        self._log = log
        self._on_change = on_change
        self._errors: dict[str, str] = {}
        self._until_ready: set[str] = set()

    def report_until_ready(self, about: str, error: BaseException) -> None:
        """Like `report`, for an error of a start or an end of the node, which its next good start resolves."""
        self._until_ready.add(about)
        self.report(about, error)

    def on_ready(self) -> None:
        while self._until_ready:
            self.note(self._until_ready.pop(), None)

    def report(self, about: str, error: BaseException) -> None:
        """Logs an unexpected exception and notes it for the node's status."""
        text = one_line(f"{type(error).__name__}: {error}")
        self._log.line(format_log_line("ERROR", f"{about}: {text}"))
        for block in traceback.format_exception(error):
            for line in block.splitlines():
                indent = len(line) - len(line.lstrip(" "))
                self._log.line(" " * (2 + indent) + one_line(line))
        self.note(about, text)

    def note(self, about: str, text: str | None) -> None:
        """Sets the error of `about`; None if it is resolved."""
        before = dict(self._errors)
        if text is None:
            self._errors.pop(about, None)
        else:
            self._errors[about] = text
        if self._errors != before:
            self._on_change("; ".join(f"{about}: {text}" for about, text in self._errors.items()) or None)


async def restart_on_error(
    work: Callable[[], Awaitable[None]], about: str, reporter: ErrorReporter, *, until: asyncio.Event | None = None
) -> None:
    """Repeats the work whenever it fails. Returns when the work succeeds, or when `until` is set before a retry."""
    stop = until or asyncio.Event()
    backoff = Backoff(FIRST_PAUSE, MAX_PAUSE)
    while True:
        began = time.monotonic()
        resolved = asyncio.get_running_loop().call_later(RESOLVED_AFTER, reporter.note, about, None)
        try:
            await work()
        except Exception as error:
            reporter.report(about, error)
        except asyncio.CancelledError:
            reporter.note(about, None)
            raise
        else:
            reporter.note(about, None)
            return
        finally:
            resolved.cancel()
        if time.monotonic() - began > RESOLVED_AFTER:
            backoff.start_over()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(backoff.next()):
                await stop.wait()
                return
