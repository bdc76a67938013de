"""Runs one node: starts, stops, and restarts it after a failure."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import shutil
import sys
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Protocol

from quorumkit import __version__
from quorumkit.engines.storage import storage_of
from quorumkit.errors import CorruptFileError, EngineError, QuorumkitError
from quorumkit.model.health import label_of
from quorumkit.model.last_role import last_role, note_role
from quorumkit.model.node_record import NodeRecord, read_record
from quorumkit.model.node_status import NodeStatus, State
from quorumkit.model.problems import ProblemList
from quorumkit.model.seal import KeysSpec
from quorumkit.model.stores import for_node
from quorumkit.node.group import Group, GroupExit, TaskServices, explained
from quorumkit.node.link import LinkProcess
from quorumkit.node.log import ErrorReporter, LogSink, format_log_line, restart_on_error
from quorumkit.node.prepare import Preparation, Prepared, chain_reset_problem, companion_parts
from quorumkit.node.process import RestartPolicy
from quorumkit.node.programs import lost_program, not_restarted, stamps_of
from quorumkit.node.roster import LiveRoster
from quorumkit.node.sealing import wait_for_seal
from quorumkit.node.state import RunningState, Watch
from quorumkit.node.upkeep import Upkeep, explain_disk_problem
from quorumkit.util.reporting import one_line


class StartCondition(Protocol):
    """A condition for the client's first start: nodes that create their own keys must first agree on the genesis."""

    locked: asyncio.Event
    """Set once the node's files exist."""


class StartHook(Protocol):
    """An extension's part in each start of a node's client. The node's record has been read when it is called."""

    async def may_start(self) -> bool:
        """Waits until the client may start (see `Node.wait_in_state`). Returns False if the node should stop first."""
        ...

    def client_arguments(self) -> tuple[str, ...]:
        """Returns additional arguments for the client."""
        ...


class Node:
    """Runs one node. `run` lasts as long as the node program; `start` and `stop` change whether the node should run."""

    def __init__(
        self,
        directory: Path,
        *,
        override: Path | None,
        tm_override: Path | None = None,
        log: LogSink,
        changed: Callable[[], None],
    ) -> None:
        """`override` is a client binary to run instead of the cached one, `tm_override` a transaction manager."""
        self.directory = directory
        self.status = NodeStatus(name=directory.name, version=__version__)
        self.reporter = ErrorReporter(log, self._set_trouble)
        self._override = override
        self._tm_override = tm_override
        self._log = log
        self.changed = changed
        """To be called when the status changes."""
        self.problems = ProblemList(changed)
        """Problems that the node's parts report, in addition to those that follow from the status."""
        self.roster = LiveRoster(self.status, self.problems)
        self.processes_changed: list[Callable[[], None]] = []
        """Called when one of the node's processes starts or ends."""
        self.keys_changed: Callable[[], None] = lambda: None
        """To be called when the node has got a further key."""
        self.network = ""
        """Name of the node's network, once known."""
        self.further_names: frozenset[str] = frozenset()
        """Names of the node's host in addition to those in its record."""
        self.certificate: Path | None = None
        """The certificate that the node shows its peers, if it has one."""
        self._desired = DesiredState()
        self._retry_now = asyncio.Event()
        self._restarts = RestartPolicy()
        self._created = time.time()
        self.gate: StartCondition | None = None
        """If set, the client starts only after this condition is met."""
        self.before_removing: Callable[[], Awaitable[None]] | None = None
        """Awaited before the node votes a validator out. Its welcomes count only while it is one, so the exchange
        fetches them first."""
        self.probe: Callable[[], Awaitable[None]] = lambda: asyncio.sleep(0)
        """Probes the node's stores now, and updates its problems."""
        self.upkeep = Upkeep(directory, self.log)
        self.start_hooks: list[StartHook] = []
        self._programs: dict[Path, int | None] = {}
        """See `stamps_of`; from the last time that the programs were found."""
        self._preparation: Preparation | None = None
        self._group: Group | None = None
        self._watch: Watch | None = None
        self._state = RunningState(
            self.status,
            self._set_state,
            log=self.log,
            on_new_role=lambda role: note_role(self.directory, role),
            roster=self.roster,
        )

    def link_process(self, find_program: Callable[[Path | None], Path]) -> LinkProcess:
        """Returns the process for the node's link. `find_program` gets the client that the user has chosen."""
        return LinkProcess(lambda: find_program(self._override), self.directory, self._log, self.reporter)

    def set_waiting(self, text: str) -> None:
        """Shows in the status what the node waits for before its client can start."""
        if self._desired.is_to_run and self._group is None:
            self._set_state("exchanging", error=text)

    def reload(self) -> None:
        """Applies new files of the node: gives the running client its current peers, and makes the transaction manager
        read the current members."""
        with contextlib.suppress(QuorumkitError, OSError):
            self.load()
            if self._group is not None:
                self._group.reload()
            self.changed()
        if self._watch is not None:
            self._watch.update_record(self.record)

    @property
    def wanted_seal(self) -> KeysSpec | None:
        """The spec's section `keys`, if the node's record has been read."""
        return self.record.keys if self.has_record else None

    def interrupt(self, reason: str) -> None:
        """Ends the node's processes, if they run. They start again as soon as the start condition allows it."""
        if self._preparation is not None:
            self._preparation.stop()
        if self._group is not None:
            self._group.lost = self._group.lost or reason  # the node must not look ready while its processes stop
            self._group.refuse(reason)
            self._set_state(self.status.state, self.status.error)

    def restart_for_keys(self) -> None:
        """See `Group.restart_for_keys`."""
        if self._group is not None:
            self._group.restart_for_keys()

    async def wait_in_state(self, state: State, reason: str, event: asyncio.Event) -> bool:
        """Shows the state and its reason until the event lets the start continue. Returns False if the node should stop
        first."""
        self._set_state(state, error=reason)
        if not await self._desired.wait_for(event):
            return False
        self._set_state("starting")
        return True

    @property
    def is_to_run(self) -> bool:
        """Whether the node should run."""
        return self._desired.is_to_run

    @property
    def record(self) -> NodeRecord:
        """The node's record, as read for the current start."""
        return self._record

    @property
    def has_record(self) -> bool:
        """Whether the record could be read. A node that makes its own keys has none until it is admitted."""
        return hasattr(self, "_record")

    @property
    def host_names(self) -> frozenset[str]:
        """The host names of the node, if its record could be read."""
        record = self.record if self.has_record else None
        known = [record.endpoints.p2p.host, *record.endpoints.rpc_names] if record else []
        return self.further_names.union(known)

    def load(self) -> None:
        """Reads the node's record; done for each start, as the files may have been created again or restored. A client
        that crashed restarts with the same build, even if the record now names another: only an explicit stop and start
        changes the build.

        Raises:
            CorruptFileError: the record is missing or invalid.
        """
        self.upkeep.keep_configuration()
        record = read_record(self.directory)
        self.upkeep.storage = storage_of(record)
        self._record = record.with_client(self.status.build) if self.status.build else record
        self.network = record.network
        self.status.describe(self._record)
        self.status.role = last_role(self.directory) or self.status.role
        self.roster.see_record(self._record)

    def check_programs(self, record: NodeRecord | None = None) -> None:
        """Checks that the programs for the next start are there: those of `record`, or by default those that run.
        Blocks for a second if a file has changed.

        Raises:
            EngineError: a program is missing, or is another one now.
        """
        record, stamps = record or self.record, stamps_of(self._programs)
        companion_parts(record, self.directory, override=self._tm_override)
        if stamps == self._programs and record.engine == self.record.engine:
            return
        try:
            Preparation(self.directory, record, self._log, self.reporter).find_binary(self._override)
        except EngineError as error:
            raise (
                lost_program(error, record.engine.version) if self._override or record.engine.binary else error
            ) from None
        if record.engine == self.record.engine:
            self._programs = stamps

    async def check_restart(self) -> None:
        """Raises NodeError if a restart would stop a running node for good, as a program is missing."""
        if self.status.started:
            try:
                await asyncio.to_thread(lambda: self.check_programs(read_record(self.directory)))
            except EngineError as error:
                raise not_restarted(label_of(self.status), error) from None
            except CorruptFileError:
                pass  # the start puts the record back

    def start(self) -> None:
        """Makes the node run and restart after failures. If the node waits for a retry, starts it immediately and
        forgets earlier failures."""
        if self._desired.is_to_run:
            self._restarts.forget()
            if self.status.state in ("restarting", "failed"):
                self._set_state("starting")
                self._retry_now.set()
        self._desired.start()

    async def stop(self) -> None:
        """Stops all processes and waits until they have ended, even if the node has been asked to start again in the
        meantime."""
        if self._desired.stop():
            if self._preparation is not None:
                self._preparation.stop()
            if self._group is not None:
                self._group.stop()
            await self._desired.stopped()

    async def run(self) -> None:
        """Never returns; cancel it after `stop`."""
        self._restarts.forget()
        while True:
            await self._desired.started()
            started = time.monotonic()
            exit_ = await self._start_once()
            was_ready = self._state.was_ready
            self._group = self._watch = None
            self._state.forget()
            if exit_.restarts_at_once and not self._desired.stop_requested and self._restarts.at_once():
                self.log("INFO", f"{self.status.name} restarts: {exit_.reason}")
            elif not self._desired.stop_requested:
                # A hung client ran only until its last answer. Having been in sync does not reset the back-off then:
                # otherwise a client on an overloaded machine would be killed again and again.
                ran_for = (exit_.silent_since or time.monotonic()) - started
                pause = self._restarts.died(ran_for=ran_for, was_ready=was_ready and exit_.silent_since is None)
                self.status.restarts += 1
                reason = self._explain_disk_problem(exit_.reason)
                self.log("WARN", f"{self.status.name} exited: {reason}; next start in {pause:g} s")
                self._set_state("failed" if self._restarts.failed else "restarting", error=reason)
                await self._desired.wait_for(self._retry_now, timeout=pause)
                self._retry_now.clear()
            if self._desired.stop_requested:
                self._restarts.forget()
                self.status.build = None
                self._set_state("stopped")
                self._desired.has_stopped()

    async def _start_once(self) -> GroupExit:
        """Starts the node once, and returns when all its processes have ended. Never raises."""
        try:
            # A node that keeps failing stays `failed` until its client is up.
            state: State = "failed" if self._restarts.failed else "starting"
            self._set_state(state, error=self.status.error if self._restarts.any else None)
            if not await self._may_start():
                return GroupExit("stopped before it started")
            self.load()
            prepared = await self._prepare()
            if prepared is None:
                return GroupExit("stopped before it started")
            exit_ = await self._run_group(prepared)
        except QuorumkitError as error:
            return GroupExit(explained(error))
        except OSError as error:
            return GroupExit(f"{error.filename or self.directory}: {error.strerror or error}")
        except Exception as error:
            self.reporter.report_until_ready("the supervision of the node", error)
            return GroupExit(one_line(f"{type(error).__name__}: {error}"))
        return exit_

    async def _may_start(self) -> bool:
        """Waits for the start condition, the keys and the start hooks. Returns False if the node should stop."""
        if self.gate is not None and not self.gate.locked.is_set():
            if not await self._desired.wait_for(self.gate.locked):
                return False
            self._set_state("starting")
        self.load()
        if not await wait_for_seal(self.directory, self.record.keys, self._report_seal, self._pause):
            return False
        for hook in self.start_hooks:
            if not await hook.may_start():
                return False
        return not self._desired.stop_requested

    def _report_seal(self, text: str) -> None:
        self.log("WARN", f"{self.status.name} is {text}")
        self._set_state("starting", error=text)

    async def _pause(self, seconds: float) -> bool:
        """Waits, and returns whether the node should still run."""
        await self._desired.wait_for(self._retry_now, timeout=seconds)
        self._retry_now.clear()
        return not self._desired.stop_requested

    async def _prepare(self) -> Prepared | None:
        """Prepares the start; raises the errors of `Preparation.run`."""
        self.upkeep.keep_configuration()
        self.upkeep.note_lost_payloads()
        await asyncio.to_thread(self.upkeep.allow_writing)
        if self._restarts.any:
            await asyncio.to_thread(self.upkeep.clear_scratch)
        record = self.record
        for hook in self.start_hooks:
            record = record.with_client_arguments(hook.client_arguments())
        self._preparation = Preparation(
            self.directory, record, self._log, self.reporter, on_progress=lambda text: self._set_state("syncing", text)
        )
        try:
            return await self._preparation.run(override=self._override, tm_override=self._tm_override)
        finally:
            self._preparation = None

    async def _run_group(self, prepared: Prepared) -> GroupExit:
        """Runs the node's parts until a required one exits, or until the node should stop."""
        client = prepared.client
        self.status.build, self._programs = prepared.build, stamps_of(prepared.programs)
        # Nodes with their own keys receive the spec when the node program starts; other nodes read it here.
        self.status.configured = self._created if self.gate else time.time()
        group = Group(
            prepared.parts,
            self.directory,
            self._log,
            self.reporter,
            main=client,
            changed=self._update_processes,
            services=TaskServices(record=lambda: self.record, publish=self._state.publish),
        )
        watch = Watch(self.directory, self.record, prepared.genesis, self._state)
        self._client, self._group, self._watch = client, group, watch
        if self._desired.stop_requested:  # requested during the preparation
            group.stop()
        self._state.begin(self.record, group.refuse, all_ready=False)
        work = functools.partial(watch.run, group[client].ready)
        watching = asyncio.create_task(
            restart_on_error(work, "the monitoring of its client", self.reporter), name=f"watch {self.record.name}"
        )
        waiting = asyncio.create_task(self._note_ready(group, watch))
        try:
            return await group.run()
        finally:
            watching.cancel()
            waiting.cancel()
            await asyncio.gather(watching, waiting, return_exceptions=True)

    async def _note_ready(self, group: Group, watch: Watch) -> None:
        await group.ready()
        await watch.is_checked.wait()  # a client that is about to be refused must not count as started
        self.reporter.on_ready()
        self._state.on_all_ready()

    def _update_processes(self) -> None:
        if self._group is not None:
            self.status.processes = self._group.pids
            self.status.pid = self._group.pids.get(self._client)
            self._state.on_outages([(spec, self._explain_disk_problem(text)) for spec, text in self._group.outages])
            for notify in self.processes_changed:
                notify()
            self._set_state(self.status.state, self.status.error)

    def _set_state(self, state: State, error: str | None = None) -> None:
        if self._group is not None and self._group.lost and self._state.was_ready:
            state, error = "restarting", self._explain_disk_problem(self._group.lost)
        self.status.state = state
        self.status.error = error
        self.changed()

    def _explain_disk_problem(self, reason: str) -> str:
        record = self.record if self.has_record else None
        can_sync = record is not None and not chain_reset_problem(self.directory, record, had_chain=True)
        free = _free_bytes(self.directory)
        reason = explain_disk_problem(reason, self.directory, self.upkeep.storage, free=free, can_sync=can_sync)
        return for_node(reason, label_of(self.status))

    def _set_trouble(self, text: str | None) -> None:
        self.status.trouble = text
        self.changed()

    def log(self, level: str, text: str) -> None:
        """Writes a line of the node program into the node's log."""
        self._log.line(format_log_line(level, text))


def _free_bytes(directory: Path) -> int:
    """Free disk space in bytes."""
    try:
        return shutil.disk_usage(directory).free
    except OSError:
        return sys.maxsize


# The desired state of a node: to run or not.


class DesiredState:
    """The desired state of one node; at first, not to run."""

    def __init__(self) -> None:
        self.stop_requested = False
        """Whether a requested stop is still in progress. If a start was requested since, it follows after the stop."""
        self._should_run = asyncio.Event()
        self._should_stop = asyncio.Event()
        self._should_stop.set()
        self._stopped = asyncio.Event()
        self._stopped.set()

    @property
    def is_to_run(self) -> bool:
        """Whether the node should run, immediately or after the current stop."""
        return self._should_run.is_set()

    def start(self) -> None:
        """Requests that the node runs."""
        self._should_stop.clear()
        self._stopped.clear()
        self._should_run.set()

    def stop(self) -> bool:
        """Requests that the node stops. Returns whether there is anything to stop."""
        self._should_run.clear()
        self._should_stop.set()
        if self._stopped.is_set():
            return False
        self.stop_requested = True
        return True

    async def stopped(self) -> None:
        """Waits until the node has stopped, even if it should start again afterwards."""
        await self._stopped.wait()

    async def started(self) -> None:
        """Waits until there is work: the node should run, or a stop was requested before anything started."""
        if not self.stop_requested:
            await self._should_run.wait()

    def has_stopped(self) -> None:
        """Notes that the node has stopped, and releases the callers of `stopped`. A start may have been requested
        meanwhile."""
        self.stop_requested = False
        self._stopped.set()
        if self.is_to_run:
            self._stopped.clear()

    async def wait_for(self, event: asyncio.Event, *, timeout: float | None = None) -> bool:
        """Waits for the event. Returns False if the node should stop first, or after `timeout` seconds."""
        either = [asyncio.create_task(event.wait()), asyncio.create_task(self._should_stop.wait())]
        try:
            await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED, timeout=timeout)
        finally:
            for task in either:
                task.cancel()
        return event.is_set()
