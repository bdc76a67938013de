"""Runs the probes of each node, so that a node is healthy only while each of them has recently succeeded."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field

from quorumkit.duties.probes import Probes
from quorumkit.duties.repair import repair
from quorumkit.errors import RpcError, is_unknown_method
from quorumkit.model.health import label_of
from quorumkit.model.node_status import FETCHED
from quorumkit.model.problems import Problem
from quorumkit.model.stores import DAMAGE_FOUND, StoreName
from quorumkit.node.control import Methods
from quorumkit.node.log import restart_on_error
from quorumkit.node.node import Node
from quorumkit.util.files import write_if_changed
from quorumkit.util.tasks import wait_for_event

INTERVAL = 30.0
"""Seconds between two probes of a health check."""
_SOON = 1.0
"""The same while the node starts. Also the time before a second look at a new finding."""
_UNPROVEN_AFTER = 300.0
"""Seconds for which the probes of a health check may end without a result."""
_PATIENCE = 20.0
"""Seconds for which a command waits for the probes, which continue after that."""


@dataclass
class Duty:
    """One health check of one node."""

    node: Node
    words: str
    """Completes "it has not seen that"."""
    probe: Callable[[bool], Awaitable[Sequence[Problem]]]
    """Takes whether to be thorough. Raises RpcError if it gets no result."""
    wake: asyncio.Event = field(default_factory=asyncio.Event)
    _lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    _found: Sequence[Problem] = ()
    _unproven_since: float | None = None

    async def follow(self) -> None:
        while True:
            self.wake.clear()
            await self.look()
            await wait_for_event(self.wake, _SOON if self.node.is_to_run and not self._applies else INTERVAL)

    async def look(self, *, thorough: bool = False) -> None:
        async with self._lock:
            if not self._applies:
                self._unproven_since = None
                return
            began = time.monotonic()
            try:
                if (found := await self.probe(thorough)) and found != self._found:
                    await asyncio.sleep(_SOON)  # the probe may have met a file that was being replaced
                    found = await self.probe(thorough)
            except RpcError as error:
                if not is_unknown_method(error):  # the JSON-RPC server of an earlier release stays until an upgrade
                    self._note_no_result(error, began)
                return
            self._unproven_since = None
            if self._applies:
                self.report(found)

    def report(self, found: Sequence[Problem]) -> None:
        for problem in set(found).difference(self._found):
            self.node.log("ERROR", f"{label_of(self.node.status)}: {problem}")
        self._found = found
        self.node.problems.set(self.words, found)
        with contextlib.suppress(OSError):
            if damage := next((each for each in self.node.problems.all if each.kind.spoils_backups), None):
                write_if_changed(self.node.directory / DAMAGE_FOUND, str(damage).encode())
            else:
                (self.node.directory / DAMAGE_FOUND).unlink(missing_ok=True)

    @property
    def _applies(self) -> bool:
        """The stores of a node that starts or fetches the chain may be incomplete, and it is not healthy anyway."""
        status = self.node.status
        return self.node.is_to_run and status.started and not status.opening and not status.figures.get(FETCHED)

    def _note_no_result(self, error: RpcError, began: float) -> None:
        self._unproven_since = self._unproven_since or began
        if time.monotonic() - self._unproven_since >= _UNPROVEN_AFTER and not self._found:
            name = label_of(self.node.status)
            text = f"it has not seen for {_UNPROVEN_AFTER:g} s that {self.words} ({error.message})"
            self.report([Problem("unproven", text, f"see `quorumkit logs {name}`, and restart the node")])


class Duties:
    """An `Extension` of the node program. It also carries out `quorumkit node repair`."""

    def __init__(self) -> None:
        self._duties: dict[Node, list[Duty]] = {}
        self._attached: asyncio.Queue[Duty] = asyncio.Queue()
        self._looks: set[asyncio.Task[None]] = set()

    def attach(self, node: Node) -> None:
        probes = Probes(node)
        self._duties[node] = [
            Duty(node, "it stores payloads", probes.payloads),
            Duty(node, "it reads its past", probes.past),
            Duty(node, "it reads the history from before its migration", probes.history),
            Duty(node, "its databases are whole", probes.databases),
            Duty(node, "it could start again", probes.start),
        ]
        for duty in self._duties[node]:
            node.processes_changed.append(duty.wake.set)
            self._attached.put_nowait(duty)
        node.probe = functools.partial(self._probe, node)

    def methods(self, node_of: Callable[[str], Node]) -> Methods:
        async def repair_node(name: str, stores: Sequence[StoreName]) -> list[str]:
            kept = await repair(node_of(name), stores)
            for duty in self._duties[node_of(name)]:
                duty.report(())  # or the node would ask for another repair while it syncs
            return kept

        return {"node_probe": lambda name: self._probe(node_of(name)), "node_repair": repair_node}

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            while True:
                duty = await self._attached.get()
                tasks.create_task(restart_on_error(duty.follow, f"the check that {duty.words}", duty.node.reporter))

    async def _probe(self, node: Node) -> None:
        looks = {asyncio.create_task(duty.look(thorough=True)) for duty in self._duties[node]}
        self._looks = {each for each in self._looks if not each.done()} | looks
        for look in (await asyncio.wait(looks, timeout=_PATIENCE))[0]:
            look.result()
