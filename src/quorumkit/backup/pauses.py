"""Stops single nodes of a running network while their files are copied."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator, Mapping, Sequence

from quorumkit.errors import NodeError, NotRunningError
from quorumkit.model.node_status import NodeStatus
from quorumkit.operations.governance.validators import load_seats
from quorumkit.operations.waiting import SYNC_TIMEOUT
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.files import private_directory, write_atomic
from quorumkit.util.reporting import Progress, silent

_STATE_FILE = "paused"
"""State file with the name of the stopped node, so that the next call can start it if this one is killed."""


class NodePauses:
    """Stops one node at a time. Use it under the directory's lock. Synchronous, like the copying."""

    def __init__(self, network: OpenNetwork, progress: Progress) -> None:
        """Starts the node that a killed call may have left stopped.

        Raises:
            QuorumkitError: the node cannot be started, or the platform does not respond.
        """
        self._network = network
        self._progress = progress
        self._note = network.directory.state / _STATE_FILE
        self._start_forgotten_node()
        statuses = asyncio.run(network.status())
        self._statuses = {status.name: status for status in statuses}
        self.running: Mapping[str, NodeStatus] = {
            name: status for name, status in self._statuses.items() if status.state != "stopped"
        }
        """Initial statuses of the running nodes."""
        self._seats = asyncio.run(load_seats(network))
        self.made: list[str] = []
        """Nodes that have been stopped so far."""

    def makes_blocks(self, without: str | None = None) -> bool:
        """Whether enough validators are in sync for blocks to continue, optionally without one node."""
        return self._seats.stopping([without] if without else []).makes_blocks

    @contextlib.contextmanager
    def stopped(self, name: str) -> Iterator[None]:
        """Stops a node during the `with` block, and restarts it afterwards if it was running.

        Raises:
            NodeError: the node could not start again, or another command started it meanwhile.
            QuorumkitError: the node cannot be stopped or started.
        """
        if name not in self.running:
            yield
            return
        for problem in self._status_of(name).problems or ():
            if problem.code == "cannot_restart":
                raise NodeError(f"{name} is not stopped for the backup, as {problem.text}", hint=problem.remedy)
        self._progress(f"stopping {name}")
        write_atomic(private_directory(self._network.directory.state) / _STATE_FILE, name.encode(), durable=False)
        self.made.append(name)
        try:
            asyncio.run(self._network.platform.stop([name], silent))
            yield
            if self._status_of(name).state != "stopped":
                raise NodeError(
                    f"{name} was started by another command while it was copied", hint="run this command again"
                )
        finally:
            self._start(name)

    def wait_for(self, name: str) -> None:
        """Waits until a restarted node is in sync again, if it was before.

        Raises:
            NodeError: the node is not in sync after three minutes.
        """
        if name not in self.made or not self.running[name].ready:
            return
        self._progress(f"waiting until {name} is in sync again")
        if not asyncio.run(self._comes_back(name)):
            status = self._status_of(name)
            raise NodeError(
                f"{name} did not get back in sync after it was stopped: it is {status.state}"
                + (f" ({status.error})" if status.error else ""),
                hint=f"see `quorumkit logs {name}`",
            )

    async def _comes_back(self, name: str) -> bool:
        def is_back(statuses: Sequence[NodeStatus]) -> bool:
            return any(status.name == name and status.ready for status in statuses)

        with contextlib.suppress(NotRunningError):
            return await self._network.until(is_back, timeout=SYNC_TIMEOUT)
        return False

    def _status_of(self, name: str) -> NodeStatus:
        return next(status for status in asyncio.run(self._network.status()) if status.name == name)

    def _start_forgotten_node(self) -> None:
        with contextlib.suppress(FileNotFoundError):
            name = self._note.read_text(encoding="utf-8")
            if name in {node.name for node in self._network.plan.nodes}:
                self._progress(f"starting {name}, which a killed command left stopped")
                self._start(name)
                asyncio.run(self._comes_back(name))  # otherwise blocks may stop without the next node

    def _start(self, name: str) -> None:
        """Starts the node again, unless the whole network was stopped meanwhile."""
        with contextlib.suppress(NotRunningError):
            if asyncio.run(self._network.is_running()):
                asyncio.run(self._network.platform.start([name], silent))
        self._note.unlink(missing_ok=True)
