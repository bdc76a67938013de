"""Starts a node's processes and tasks in order, and stops them in reverse order.

A part of the group is a process, or a task that runs inside the node program.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from quorumkit.engines.process_spec import GROUP_STOP_TIMEOUT, PartSpec, ProcessSpec, TaskSpec, in_order, stop_share
from quorumkit.errors import NodeError, QuorumkitError
from quorumkit.model.node_record import NodeRecord
from quorumkit.node.log import ErrorReporter, LogSink, format_log_line
from quorumkit.node.process import Process
from quorumkit.util.reporting import one_line

ORPHANS_STOP_TIMEOUT = 5.0
"""Grace period, in seconds, for the dependents of a part that exited. They may be waiting for that part or for each
other."""


@dataclass(frozen=True)
class GroupExit:
    """The reason for which a group ended."""

    reason: str
    silent_since: float | None = None
    """Time of the last answer (`time.monotonic`), if the group ended because a process hung."""
    restarts_at_once: bool = False
    """Whether the group ended in order to be restarted, without a failure."""


class Group:
    """The parts of a node, from one start to their end; `run` runs for that time."""

    def __init__(
        self,
        specs: Sequence[PartSpec],
        directory: Path,
        log: LogSink,
        reporter: ErrorReporter,
        *,
        main: str,
        changed: Callable[[], None] = lambda: None,
        services: TaskServices | None = None,
    ) -> None:
        """`main` is the name of the client's process; messages about it omit the name. `changed` is called when a
        process starts or ends, or `outages` change. `services` is required if there are tasks.

        Raises:
            ValueError: see `in_order`.
        """
        self._main = main
        self._changed = changed
        self.lost: str | None = None
        """The reason why a required part has ended, from the moment it did. Stopping the others takes seconds."""

        def part(spec: PartSpec) -> Part:
            if isinstance(spec, TaskSpec):
                assert services is not None
                return NodeTask(spec, directory, log, reporter, services)
            return Process(spec, directory, log, reporter, changed=self._note_change)

        self._parts = {spec.name: part(spec) for spec in in_order(specs)}
        self._stop_requested = asyncio.Event()
        self._refusal: str | None = None
        self._waiting: set[str] = set()
        """Names of the parts that have not started, because parts before them are not ready yet."""

    def __getitem__(self, name: str) -> Part:
        return self._parts[name]

    @property
    def pids(self) -> dict[str, int]:
        """Pids of the running processes, by name."""
        return {name: part.pid for name, part in self._parts.items() if part.pid is not None}

    @property
    def outages(self) -> list[tuple[ProcessSpec, str]]:
        """The processes that are down while the others run; see `Process.outage`."""
        return [(part.spec, part.outage) for part in self._parts.values() if isinstance(part, Process) and part.outage]

    async def run(self) -> GroupExit:
        """Starts all parts, each as soon as the parts before it are ready. Returns when all have ended: after a part
        exited that does not restart on its own, or after `stop` or `refuse`.

        Raises:
            EngineError: a process cannot be run.
            NodeError: a part was given up.
            OSError: files of a killed process cannot be removed.
        """
        if self._stop_requested.is_set():
            return GroupExit("stopped before it started")
        lives = {name: asyncio.create_task(self._live(part), name=name) for name, part in self._parts.items()}
        stopping = asyncio.create_task(self._stop_requested.wait())
        ended: str | None = None
        try:
            await asyncio.wait([stopping, *lives.values()], return_when=asyncio.FIRST_COMPLETED)
            unready = next((each for each in self._parts.values() if not each.ready.is_set()), None)
            ended = next((name for name, life in lives.items() if life.done()), None)
        finally:
            stopping.cancel()
            ended = await self._stop_all(lives, ended)
        if ended is None:
            stopped = f"stopped before its {unready.spec.words} was ready" if unready else "stopped"
            main = self._parts.get(self._main)
            return GroupExit((main and main.exit_message) or self._refusal or stopped)
        return self._exit_of(self._parts[ended], lives[ended])

    async def _stop_all(self, lives: dict[str, asyncio.Task[str]], ended: str | None) -> str | None:
        """Stops all parts in reverse order, within `GROUP_STOP_TIMEOUT` in total. Returns the part that ended first, if
        any did before the stop. That can be another part than `ended`: a part that `ended` depends on may have exited
        earlier, but was noticed later."""
        deadline = time.monotonic() + GROUP_STOP_TIMEOUT
        remaining = list(self._parts)
        orphans = [name for name in remaining if ended in self._dependencies(name)]
        is_planned = ended is not None and self._parts[ended].restarts_at_once
        if not is_planned:
            for name in reversed(orphans):
                self._parts[name].stop(ORPHANS_STOP_TIMEOUT)
        while remaining:
            name = remaining.pop()
            part = self._parts[name]
            if ended is not None and part.has_ended and name in self._dependencies(ended):
                ended = name
            others = [self._parts[each].spec.stop_timeout for each in remaining if not lives[each].done()]
            part.stop(stop_share(deadline - time.monotonic(), part.spec.stop_timeout, others))
            if is_planned and name in orphans and name != self._main:  # the client needs its time to write its state
                part.stop(ORPHANS_STOP_TIMEOUT)
            if name in self._waiting:
                lives[name].cancel()
            await asyncio.gather(lives[name], return_exceptions=True)
        return ended

    def _dependencies(self, name: str) -> set[str]:
        """All parts that this part depends on, directly or indirectly."""
        found: set[str] = set()
        pending = [name]
        while pending:
            new = set(self._parts[pending.pop()].spec.after) - found
            found |= new
            pending += new
        return found

    async def ready(self) -> None:
        """Waits until all parts are ready."""
        for part in self._parts.values():
            await part.ready.wait()

    def stop(self) -> None:
        """Makes `run` stop all parts and return, in any phase."""
        self._stop_requested.set()

    def refuse(self, reason: str) -> None:
        """Stops all parts because they are not as they should be. `reason` is reported unless the client itself logs a
        reason for its end."""
        self._refusal = self._refusal or reason
        self.stop()

    def reload(self) -> None:
        """Makes the parts that support it read their files again while they run."""
        for part in self._parts.values():
            part.reload()

    def restart_for_keys(self) -> None:
        """Restarts the processes that read keys and can restart while the client runs."""
        for part in self._parts.values():
            if isinstance(part, Process):
                part.restart_for_keys()

    async def _live(self, part: Part) -> str:
        self._waiting.add(part.spec.name)
        for name in part.spec.after:
            await self._parts[name].ready.wait()
        self._waiting.discard(part.spec.name)
        return await part.live()

    def _note_change(self) -> None:
        ended = [part for part in self._parts.values() if part.has_ended]
        is_planned = self._stop_requested.is_set() or any(part.restarts_at_once for part in ended)
        if ended and not is_planned and self.lost is None:
            first = ended[0]
            self.lost = self._about(
                first, first.reason if isinstance(first, Process) else first.exit_message or "ended"
            )
        self._changed()

    def _about(self, part: Part, reason: str) -> str:
        return reason if part.spec.name == self._main else f"its {part.spec.words}: {reason}"

    def _exit_of(self, part: Part, life: asyncio.Task[str]) -> GroupExit:
        if part.silent_since is not None and part.failure is not None:
            return GroupExit(part.exit_message or part.failure.message, part.silent_since)
        return GroupExit(self._about(part, life.result()), restarts_at_once=part.restarts_at_once)


# Tasks that run inside the node program.


@dataclass(frozen=True)
class TaskServices:
    """Functions that the node program offers to all tasks of a node."""

    record: Callable[[], NodeRecord]
    """Returns the node's current record."""
    publish: Callable[[str, Any], None]
    """Publishes a figure in the node's status."""


class NodeTask:
    """A task from its start to its end; `live` runs for that time. The task's coroutine receives a `TaskContext`."""

    pid: int | None = None
    """Tasks have no process of their own."""
    silent_since: float | None = None
    """Tasks are not probed for liveness."""

    def __init__(
        self, spec: TaskSpec, directory: Path, log: LogSink, reporter: ErrorReporter, services: TaskServices
    ) -> None:
        self.spec = spec
        self.ready = asyncio.Event()
        """Set once the task is ready; stays set afterwards."""
        self.failure: NodeError | None = None
        """The reason for which the task was given up, if it was."""
        self.exit_message: str | None = None
        """The reason that the task gave when it ended without a stop request."""
        self.restarts_at_once = False
        """Whether the task ended to have its group restarted, which does not count as a failure."""
        self._context = _TaskContext(spec.words, directory, log, services, self.ready)
        self._reporter = reporter
        self._task: asyncio.Task[None] | None = None
        self._stop_requested = asyncio.Event()
        self._stop_timeout = spec.stop_timeout
        self._stop_timer: asyncio.Timeout | None = None

    @property
    def has_ended(self) -> bool:
        """Whether the task was started and has ended, for any reason."""
        return self._task is not None and self._task.done()

    async def live(self) -> str:
        """Runs the task until it is stopped or ends; returns the reason. When this returns or is cancelled, the task
        has ended, or was abandoned because it did not end in time.

        Raises:
            NodeError: the task was not ready in time.
        """
        if self._stop_requested.is_set():
            return "stopped"
        task = self._task = asyncio.create_task(self.spec.run(self._context), name=f"{self.spec.name} of a node")
        timeout = self.spec.ready_timeout
        timer = (
            asyncio.get_running_loop().call_later(timeout, self._check_ready, timeout) if timeout is not None else None
        )
        stopping = asyncio.create_task(self._stop_requested.wait())
        try:
            await asyncio.wait([task, stopping], return_when=asyncio.FIRST_COMPLETED)
        finally:
            if timer is not None:
                timer.cancel()
            stopping.cancel()
            if task.done():
                self._note_exit(task)
            else:
                await self._end(task)
        if self.failure is not None:
            raise self.failure
        return self.exit_message or "stopped"

    def stop(self, timeout: float = float("inf")) -> None:
        """Makes `live` end the task and return. `timeout` can shorten the task's own stop timeout; in seconds."""
        self._stop_requested.set()
        self._stop_timeout = min(self._stop_timeout, timeout)
        if self._stop_timer is not None and (until := self._stop_timer.when()) is not None:
            self._stop_timer.reschedule(min(until, asyncio.get_running_loop().time() + timeout))

    def reload(self) -> None:
        """Does nothing: tasks read the current record through their context."""

    def _check_ready(self, timeout: float) -> None:
        if not self.ready.is_set() and not self._stop_requested.is_set():
            self.failure = NodeError(f"the {self.spec.words} was not ready in {timeout:g} s")
            self.stop()

    def _note_exit(self, task: asyncio.Task[None]) -> None:
        """Notes why a task ended without a stop request."""
        error = None if task.cancelled() else task.exception()
        if isinstance(error, QuorumkitError):
            self.exit_message = explained(error)
            self.restarts_at_once = error.restarts_at_once
        elif error is not None:
            self._reporter.report_until_ready(f"its {self.spec.words}", error)
            self.exit_message = one_line(f"{type(error).__name__}: {error}")
        else:
            self.exit_message = "it ended unexpectedly"

    async def _end(self, task: asyncio.Task[None]) -> None:
        """Cancels the task, and waits until it has ended or the stop timeout is over."""
        task.cancel()
        began = asyncio.get_running_loop().time()
        try:
            async with asyncio.timeout(self._stop_timeout) as self._stop_timer:
                await asyncio.wait([task])
        except TimeoutError:
            seconds = asyncio.get_running_loop().time() - began
            self._context.log("WARN", f"did not end in {round(seconds, 1):g} s and is left behind")
            _abandon(task)
            return
        finally:
            self._stop_timer = None
        if not task.cancelled() and (error := task.exception()) is not None and not isinstance(error, QuorumkitError):
            self._reporter.report_until_ready(f"the end of its {self.spec.words}", error)


class _TaskContext:
    """Implements `engines.process_spec.TaskContext`."""

    def __init__(
        self, words: str, directory: Path, log: LogSink, services: TaskServices, is_ready: asyncio.Event
    ) -> None:
        self.directory = directory
        self.ready = is_ready.set
        self.record = services.record
        self.publish = services.publish
        self._words = words
        self._log = log

    def log(self, level: str, text: str) -> None:
        self._log.line(format_log_line(level, f"{self._words}: {text}"))


def explained(error: QuorumkitError) -> str:
    """An error and its hint in one line."""
    return error.message + (f" ({error.hint})" if error.hint else "")


_abandoned: set[asyncio.Task[None]] = set()
"""Keeps references to abandoned tasks, as an event loop alone does not prevent their garbage collection."""


def _abandon(task: asyncio.Task[None]) -> None:
    """Lets the task run on without anybody waiting for it. At its end, the event loop would otherwise wait for every
    registered task."""
    asyncio._unregister_task(task)
    _abandoned.add(task)
    task.add_done_callback(_forget)


def _forget(task: asyncio.Task[None]) -> None:
    _abandoned.discard(task)
    if not task.cancelled():
        task.exception()  # marks the exception as retrieved


Part = Process | NodeTask
