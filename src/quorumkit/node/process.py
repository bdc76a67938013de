"""Runs one process: readiness, log output, hangs, restart delays."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import signal
import time
from collections import deque
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from pathlib import Path
from typing import Any

from quorumkit.engines.process_spec import (
    MARK,
    HttpReadinessProbe,
    LogReadinessProbe,
    ProcessSpec,
    RepeatedLine,
)
from quorumkit.errors import EngineError, NodeError
from quorumkit.model.node_status import FAILED_AFTER
from quorumkit.node import liveness
from quorumkit.node.log import ErrorReporter, LogSink, format_log_line, restart_on_error
from quorumkit.node.sealing import handed_over
from quorumkit.util.tasks import Backoff
from quorumkit.util.unix_sockets import is_answered

_POLL = 0.02

_OUTPUT_TIMEOUT = 3.0
"""Seconds within which the output must close after the process has ended. Otherwise a child process still holds it, and
is stopped too."""

HANG_STOP_TIMEOUT = 10.0
"""Seconds that a hung client gets to exit after SIGTERM before it is killed. A hang mostly also blocks a clean exit."""

_LOG_SAYS = "see its lines in the log"


class Process:
    """A process from its start to its end, including restarts if it restarts on its own. `live` runs for that time;
    most methods are steps of it."""

    def __init__(
        self,
        spec: ProcessSpec,
        directory: Path,
        log: LogSink,
        reporter: ErrorReporter,
        *,
        changed: Callable[[], None] = lambda: None,
    ) -> None:
        """`changed` is called when the process starts or ends, and when `outage` changes."""
        self.spec = spec
        self.ready = asyncio.Event()
        """Set once the process is ready; stays set during restarts."""
        self.failure: NodeError | None = None
        """The reason for which the process was given up, if it was."""
        self.exit_message: str | None = None
        """The reason for the exit that the process logged, if any."""
        self.silent_since: float | None = None
        """Time of the last answer (`time.monotonic`), if the process was ended because it hung."""
        self._directory = directory
        self._log = log
        self._reporter = reporter
        self._changed = changed
        self._process: asyncio.subprocess.Process | None = None
        self._stop_requested = asyncio.Event()
        self._stop_timeout = spec.stop_timeout
        self._max_stop_timeout = float("inf")
        self._ending: asyncio.Timeout | None = None
        self._has_ended = False
        self._deaths = 0
        self._recent_crashes = 0
        self._restart_reason = ""
        self._is_restarting = self._is_late = False

    @property
    def outage(self) -> str | None:
        """What is wrong with a process that was ready, while its group runs, as the end of a sentence."""
        if not self.ready.is_set() or not (self.spec.restarts_alone or self._is_late):
            return None
        if self._recent_crashes >= ALONE_MAX_CRASHES:
            return f"keeps exiting ({self._restart_reason})"
        if self._is_restarting:
            return f"is restarting ({self._restart_reason})"
        return "does not answer" if self._is_late else None

    @property
    def pid(self) -> int | None:
        """The pid, while the process runs."""
        return self._process.pid if self._process is not None and self._process.returncode is None else None

    @property
    def returncode(self) -> int | None:
        """Exit code of the last run; negative for a signal."""
        return self._process.returncode if self._process is not None else None

    @property
    def has_ended(self) -> bool:
        """Whether the process was started, has ended for any reason and does not restart on its own. True as soon as
        the exit is noticed."""
        return self._has_ended or (self._process is not None and self.pid is None and not self.spec.restarts_alone)

    @property
    def restarts_at_once(self) -> bool:
        """Always False: only tasks can request an immediate restart."""
        return False

    @property
    def reason(self) -> str:
        """The reason for the exit."""
        code = self.returncode
        if self.exit_message or code is None:
            return self.exit_message or "stopped"
        return f"killed by {_signal_name(-code)}" if code < 0 else f"exit code {code}"

    async def live(self) -> str:
        """Runs the process until it is stopped, or until it ends if it does not restart on its own; returns the reason.
        When this returns or is cancelled, the process has ended.

        Raises:
            EngineError: the process cannot be run.
            NodeError: the process was not ready in time, or keeps exiting before it is ready.
            OSError: files of a killed process cannot be removed.
        """
        with self._ready_timeout():
            if self._stop_requested.is_set():
                pass
            elif self.spec.is_external:
                await self._wait_for_external()
            elif self.spec.restarts_alone:
                about = f"the supervision of its {self.spec.words}"
                await restart_on_error(self._keep, about, self._reporter, until=self._stop_requested)
            else:
                await self._run_once()
        self._has_ended = True
        if self.failure is not None:
            raise self.failure
        return self.reason

    def stop(self, timeout: float = float("inf")) -> None:
        """Makes `live` end the process and return, in any phase. `timeout` can shorten the process's own stop timeout;
        in seconds."""
        self._stop_requested.set()
        self._max_stop_timeout = min(self._max_stop_timeout, timeout)
        if self._ending is not None and (until := self._ending.when()) is not None:
            self._ending.reschedule(min(until, asyncio.get_running_loop().time() + timeout))

    def reload(self) -> None:
        """Makes the process read its files again, if it can do so while it runs."""
        if self.spec.reload is not None and self._process is not None:
            _send(self._process, self.spec.reload)

    def restart_for_keys(self) -> None:
        """Ends the process if it restarts on its own and reads keys, so that it gets the current ones."""
        if self.spec.restarts_alone and self.spec.keys and self._process is not None:
            self._note_restart("it reads its keys again")
            _send(self._process, self.spec.stop)

    def _note_restart(self, reason: str) -> None:
        if not self._stop_requested.is_set():
            self._restart_reason, self._is_restarting = reason, True
        self._changed()

    def _note_ready(self) -> None:
        self.ready.set()
        if self._is_restarting:
            self._is_restarting = False
            self._changed()

    def _note_late(self, is_late: bool) -> None:
        if is_late != self._is_late:
            self._is_late = is_late
            self._changed()

    async def run_to_end(self) -> str | None:
        """Runs a command that is expected to end. Returns the error if it failed.

        Raises:
            EngineError: the command cannot be run.
        """
        await self._run_once()
        return None if self.returncode == 0 else self.reason

    async def _wait_for_external(self) -> None:
        """Waits for a process that another program starts and restarts, possibly later."""
        looking = asyncio.create_task(self._wait_until_ready())
        try:
            await self._stop_requested.wait()
        finally:
            await _cancelled(looking)

    async def _keep(self) -> None:
        """Restarts the process whenever it ends."""
        backoff = Backoff(ALONE_FIRST_RESTART_DELAY, ALONE_MAX_RESTART_DELAY)
        while not self._stop_requested.is_set():
            began = time.monotonic()
            try:
                await self._run_once()
                how = f"ended with {self.returncode}"
            except EngineError as error:
                self.exit_message = how = error.message
                self._note_restart(how)
            if self._stop_requested.is_set():
                return
            if time.monotonic() - began > ALONE_MAX_RESTART_DELAY:
                backoff.start_over()
            self._deaths += 1
            if self._deaths >= ALONE_MAX_CRASHES and not self.ready.is_set():
                self._give_up(f"the {self.spec.words} keeps exiting before it is ready: {self.reason}", hint=_LOG_SAYS)
                return
            pause = backoff.next()
            self._write_log("WARN", f"the {self.spec.words} {how}; next start in {pause:g} s")
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(pause):
                    await self._stop_requested.wait()

    async def _run_once(self) -> None:
        """Runs the process once. In every case the process has ended when this returns."""
        self.exit_message, self._stop_timeout = None, self.spec.stop_timeout
        for path in self.spec.unlink_first:
            (self._directory / path).unlink(missing_ok=True)
        async with output_pipe() as (write_end, output):
            try:
                process = self._process = await self._spawn(write_end)
            finally:
                os.close(write_end)
            self._changed()
            if self.spec.ready is None:
                self._note_ready()
            # After an error the same iterator is read on, so that only the failing line is lost.
            copy = functools.partial(self._copy_output, lines_of(output))
            read = restart_on_error(copy, f"the log of its {self.spec.words}", self._reporter)
            reading = asyncio.create_task(read, name=f"log of {self.spec.name}")
            silent = asyncio.Event()
            watches = [asyncio.create_task(watch) for watch in self._watches(process.pid, silent)]
            ends = [asyncio.create_task(end) for end in (process.wait(), self._stop_requested.wait(), silent.wait())]
            try:
                await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
            finally:
                await _cancelled(*watches, *ends)
                await self._end(process, reading)
                self._is_late = False
                if process.returncode and self.ready.is_set() and not self._stop_requested.is_set():
                    self._recent_crashes += 1
                self._note_restart(self.reason)

    async def _spawn(self, output: int) -> asyncio.subprocess.Process:
        try:
            with handed_over(self._directory, self.spec.keys) as keys:
                return await asyncio.create_subprocess_exec(
                    self.spec.stored_program(self._directory) or self.spec.argv[0],
                    *self.spec.argv[1:],
                    *self.spec.stored_arguments(self._directory),
                    *keys.arguments,
                    cwd=self._directory,
                    pass_fds=keys.descriptors,
                    env=keys.environment(os.environ) | {MARK: self.spec.name} | dict(self.spec.environment),
                    stdin=asyncio.subprocess.DEVNULL,
                    stdout=output,
                    stderr=asyncio.subprocess.STDOUT,
                    # Ctrl-C in the terminal then reaches only the node program, which stops its processes in order.
                    start_new_session=True,
                )
        except OSError as error:
            raise EngineError(f"{self.spec.argv[0]}: cannot be run ({error.strerror or error})") from None

    async def _copy_output(self, lines: AsyncIterator[str]) -> None:
        """Copies the process's output to the log. Detects from the lines when the process is ready and why it exits."""
        spec = self.spec
        noise = RepeatedLineFilter(spec.noise)
        async for line in lines:
            is_starting = self._is_restarting or not self.ready.is_set()
            if is_starting and isinstance(spec.ready, LogReadinessProbe) and spec.ready.matches(line):
                self._note_ready()
            if not noise.matches(line):
                self._log.line(spec.log_prefix + line)
            spec.on_line(self._directory, line)
            self.exit_message = spec.exit_reason(line) or self.exit_message
            if spec.is_hang_message(line):
                self._stop_timeout = min(self._stop_timeout, HANG_STOP_TIMEOUT)  # the hang may also block a clean exit
                self._give_up(f"its {spec.words} has stopped working: {self.exit_message or _LOG_SAYS}")
        if noise.left_out and spec.noise is not None:
            self._write_log("INFO", f"omitted {noise.left_out} of the lines of the {spec.words}: {spec.noise.what}")

    def _watches(self, pid: int, silent: asyncio.Event) -> Iterator[Coroutine[Any, Any, None]]:
        """Coroutines that monitor the process while it runs."""
        if isinstance(self.spec.ready, HttpReadinessProbe):
            yield self._wait_until_ready()
        if self.spec.liveness is not None:
            watch = functools.partial(self._stop_if_unresponsive, pid, silent)
            yield restart_on_error(watch, "the liveness check", self._reporter)
        if self._recent_crashes:
            yield self._forget_crashes()

    async def _forget_crashes(self) -> None:
        await asyncio.sleep(ALONE_MAX_RESTART_DELAY)
        self._recent_crashes = 0
        self._changed()

    async def _wait_until_ready(self) -> None:
        if isinstance(check := self.spec.ready, HttpReadinessProbe):
            while not await is_answered(self._directory / check.socket, check.path, check.word):  # noqa: ASYNC110
                await asyncio.sleep(_POLL)
        self._note_ready()

    async def _stop_if_unresponsive(self, pid: int, silent: asyncio.Event) -> None:
        """Ends a process that runs but no longer answers. It restarts on its own or together with its group."""
        sign = self.spec.liveness
        assert sign is not None
        await self.ready.wait()
        await liveness.until_unresponsive(self._directory, sign, pid, self._note_late)
        if self._stop_requested.is_set():
            return
        self._stop_timeout = HANG_STOP_TIMEOUT
        reason = f"its {self.spec.words} has not answered for {liveness.SILENT_AFTER:g} s"
        self._write_log("WARN", f"{reason}: stopping it")
        if not self.spec.restarts_alone:
            self.silent_since = time.monotonic() - liveness.SILENT_AFTER
            self._give_up(reason)
        silent.set()

    @contextlib.contextmanager
    def _ready_timeout(self) -> Iterator[None]:
        """Gives the process up if it is not ready in time."""
        timeout = self.spec.ready_timeout
        if timeout is None:
            yield
            return

        def look() -> None:
            if not self.ready.is_set():
                where = "see its container's log" if self.spec.is_external else _LOG_SAYS
                self._give_up(f"the {self.spec.words} was not ready in {timeout:g} s", hint=where)

        timer = asyncio.get_running_loop().call_later(timeout, look)
        try:
            yield
        finally:
            timer.cancel()

    def _give_up(self, reason: str, hint: str | None = None) -> None:
        if not self._stop_requested.is_set():
            self.failure = NodeError(reason, hint=hint)
            self.stop()

    async def _end(self, process: asyncio.subprocess.Process, reading: asyncio.Task[None]) -> None:
        """Stops the process if it still runs, and waits until its output has closed."""
        spec = self.spec
        if process.returncode is None:
            began = time.monotonic()
            _send(process, spec.stop)
            _send(process, signal.SIGCONT)  # a paused process handles no other signal before it continues
            try:
                async with asyncio.timeout(min(self._stop_timeout, self._max_stop_timeout)) as self._ending:
                    await process.wait()
            except TimeoutError:
                took = time.monotonic() - began
                self._write_log("WARN", f"the {spec.words} did not end in {round(took, 1):g} s and is killed")
                _send(process, signal.SIGKILL)
                await process.wait()
            finally:
                self._ending = None
        for number in (spec.stop, signal.SIGKILL):
            if (await asyncio.wait([reading], timeout=_OUTPUT_TIMEOUT))[0]:
                break
            # For example, a program that a script ran without `exec`. It still holds the output, files and ports.
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, number)
                self._write_log("WARN", f"the {spec.words} left a child process behind, which is stopped")
        await _cancelled(reading)

    def _write_log(self, level: str, text: str) -> None:
        self._log.line(format_log_line(level, text))


def _send(process: asyncio.subprocess.Process, number: signal.Signals) -> None:
    """Sends a signal unless the process has exited. Does not use `send_signal`, which collects the exit code of a
    process that has just exited, so that asyncio reports 255 in its place (`subprocess.Popen.send_signal`)."""
    if process.returncode is None:
        with contextlib.suppress(ProcessLookupError):
            os.kill(process.pid, number)


async def _cancelled(*tasks: asyncio.Task[Any]) -> None:
    """Cancels the tasks, waits until they have ended, and ignores their errors."""
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


def _signal_name(number: int) -> str:
    try:
        return signal.Signals(number).name
    except ValueError:
        return f"signal {number}"


# Output of a process: its pipe, its lines, and the filter for repeated lines.


MAX_LINE_LENGTH = 2**16
"""Maximum bytes that are kept of one line. The number of omitted bytes is appended."""

_CHUNK = 2**16


@contextlib.asynccontextmanager
async def output_pipe() -> AsyncIterator[tuple[int, asyncio.StreamReader]]:
    """Creates a pipe for the output of one process. Yields the write end, which the caller closes with `os.close` after
    starting the process, and a reader for the output. With a pipe created by `asyncio`, a process would count as
    running as long as a child process holds that pipe."""
    read_end, write_end = os.pipe()
    reader = asyncio.StreamReader()
    transport, _ = await asyncio.get_running_loop().connect_read_pipe(
        lambda: asyncio.StreamReaderProtocol(reader), os.fdopen(read_end, "rb", buffering=0)
    )
    try:
        yield write_end, reader
    finally:
        transport.close()


async def lines_of(stream: asyncio.StreamReader) -> AsyncIterator[str]:
    """Yields each line without its line end. Invalid UTF-8 is replaced."""
    kept, left_out = bytearray(), 0

    def keep(piece: bytes) -> int:
        room = MAX_LINE_LENGTH - len(kept)
        kept.extend(piece[:room])
        return max(0, len(piece) - room)

    def line() -> str:
        text = kept.decode("utf-8", "replace").rstrip()
        return f"{text} … and {left_out} more bytes" if left_out else text

    while chunk := await stream.read(_CHUNK):
        *ended, rest = chunk.split(b"\n")
        for piece in ended:
            left_out += keep(piece)
            yield line()
            kept.clear()
            left_out = 0
        left_out += keep(rest)
    if kept or left_out:
        yield line()


class RepeatedLineFilter:
    """Logs a known repeated line only once per run of a process, and counts the others, which would hide important
    lines."""

    def __init__(self, noise: RepeatedLine | None) -> None:
        self._pattern = noise.pattern if noise is not None else None
        self.left_out = 0
        self._seen = False

    def matches(self, line: str) -> bool:
        """Whether to omit the line, because the same message was logged before."""
        if self._pattern is None or not self._pattern.match(line):
            return False
        before, self._seen = self._seen, True
        self.left_out += before
        return before


# Restart delays, for groups and for processes that restart on their own.


FIRST_RESTART_DELAY = 0.1
MAX_RESTART_DELAY = 30.0
"""Seconds: a crashed client restarts after 0.1 s. The delay doubles with each crash, up to 30 s."""

HEALTHY_AFTER = 60.0
"""Seconds after which a client's run resets the delay to 0.1 s."""

ALONE_FIRST_RESTART_DELAY = 0.2
ALONE_MAX_RESTART_DELAY = 10.0
"""Seconds: first and maximum restart delay of a process that restarts on its own. A run longer than the maximum delay
resets the delay."""

ALONE_MAX_CRASHES = 3
"""Number of exits before the process was ever ready, after which it is given up for this start of the node.
After so many later crashes in a row, it counts as down until a run has lasted for the maximum delay."""

MAX_CRASHES = 30
CRASH_WINDOW = 600.0
"""A client that was in sync with its peers also resets the delay when it crashes, as the cause is then external, and
other nodes may need the client soon. With more than 30 crashes within 600 s the client itself is the cause, and the
delay grows."""

MAX_IMMEDIATE_RESTARTS = 3
IMMEDIATE_RESTARTS_WINDOW = 600.0
"""A group that exits in order to be restarted restarts without delay up to 3 times within 600 s. After that restarting
does not help, and the exit counts as a crash."""


class RestartPolicy:
    """Counts consecutive crashes of a node, and returns the delay after each."""

    def __init__(self, now: Callable[[], float] = time.monotonic) -> None:
        self._now = now
        self._consecutive = 0
        self._backoff = Backoff(FIRST_RESTART_DELAY, MAX_RESTART_DELAY)
        self._crash_times: deque[float] = deque(maxlen=MAX_CRASHES + 1)
        self._immediate_times: deque[float] = deque(maxlen=MAX_IMMEDIATE_RESTARTS)

    def forget(self) -> None:
        """Resets all counts after the user has stopped or started the node."""
        self._crash_times.clear()
        self._immediate_times.clear()
        self._start_over()

    def at_once(self) -> bool:
        """Whether a group that exited in order to be restarted may restart without delay."""
        now = self._now()
        if (
            len(self._immediate_times) == MAX_IMMEDIATE_RESTARTS
            and now - self._immediate_times[0] <= IMMEDIATE_RESTARTS_WINDOW
        ):
            return False
        self._immediate_times.append(now)
        return True

    def died(self, *, ran_for: float, was_ready: bool) -> float:
        """Seconds to wait before the restart of a client that ran for `ran_for` seconds; `was_ready` is whether it was
        ever in sync with its peers."""
        now = self._now()
        self._crash_times.append(now)
        too_often = len(self._crash_times) > MAX_CRASHES and now - self._crash_times[0] <= CRASH_WINDOW
        if ran_for > HEALTHY_AFTER or (was_ready and not too_often):
            self._start_over()
        self._consecutive += 1
        return self._backoff.next()

    @property
    def any(self) -> bool:
        """Whether the node is restarting after a crash."""
        return self._consecutive > 0

    @property
    def failed(self) -> bool:
        """Whether the node keeps crashing."""
        return self._consecutive >= FAILED_AFTER

    def _start_over(self) -> None:
        self._consecutive = 0
        self._backoff.start_over()
