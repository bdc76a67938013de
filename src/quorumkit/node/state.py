"""Derives a node's state from its blocks, peers and consensus status."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Collection, Iterable, Iterator
from pathlib import Path
from typing import Any

from quorumkit.engines.base import ClientEvents, ConsensusStatus, driver_of
from quorumkit.engines.process_spec import ProcessSpec
from quorumkit.errors import GenesisMismatchError, RpcError
from quorumkit.ethereum.rpc import Rpc
from quorumkit.model.health import PROCESS_DOWN, label_of
from quorumkit.model.node_record import NodeRecord
from quorumkit.model.node_status import (
    CHECKPOINT_INTERVAL,
    HALTED,
    IDLE_PERIOD,
    PRIVATE_SYNCING,
    REJOINING,
    NodeStatus,
    State,
)
from quorumkit.model.problems import Problem, ProblemList
from quorumkit.model.roster import UNSIGNED
from quorumkit.model.rules import EXPELLED
from quorumkit.node.prepare import Genesis, check_first_block
from quorumkit.node.roster import LiveRoster
from quorumkit.util.reporting import LogFunction, one_line

_REPLAYED = 2
"""Blocks that a node may add from its own files at a start."""


def stall_after(period: int) -> float:
    """Seconds without a block after which a node counts as stalled. Each validator that is down costs some periods."""
    return 10.0 + 5.0 * period


class RunningState:
    """The state of a node, from the reports of its current client. Call `begin` when a client starts and `forget` when
    it has ended. The engine's driver reports to this class (`engines.base.ClientEvents`)."""

    def __init__(
        self,
        status: NodeStatus,
        set_state: Callable[[State, str | None], None],
        *,
        log: LogFunction = lambda level, text: None,
        on_new_role: Callable[[str], None] = lambda role: None,
        roster: LiveRoster | None = None,
    ) -> None:
        self._sources: set[str] = set()
        """Sources of the problems that the current client's driver has reported."""
        self._roster = roster or LiveRoster(status, ProblemList())
        self._roster.on_change = self._on_new_roster
        self._on_new_role = on_new_role
        self.log = log
        self.refuse: Callable[[str], None] = lambda reason: None
        self._status = status
        self._set_state = set_state
        self._record: NodeRecord | None = None
        self._consensus: ConsensusStatus | None = None
        self._is_silent = False
        self._first_block: int | None = None
        self._highest = -1
        self._account_open = False
        self._is_port_down = False
        self._hanging: str | None = None
        self._was_ready = False
        self._is_stalled = False
        self._is_held = False
        self._stall_timer: asyncio.TimerHandle | None = None
        self._peers_changed = asyncio.Event()
        self._head_changed = asyncio.Event()

    def begin(
        self, record: NodeRecord, refuse: Callable[[str], None] = lambda reason: None, *, all_ready: bool = True
    ) -> None:
        """Notes that a client starts. `refuse` stops the client again. `all_ready` is False if other parts of the node
        must also become ready; `on_all_ready` reports that they are."""
        self._record = record
        self._status.opening = not all_ready
        self.refuse = refuse

    def forget(self) -> None:
        """Notes that the client has ended."""
        self._record = self._consensus = self._first_block = self._hanging = None
        self._highest = -1
        self._account_open = self._was_ready = self._is_stalled = self._is_silent = self._is_port_down = False
        if self._stall_timer is not None:
            self._stall_timer.cancel()
        status = self._status
        status.pid = status.peers = status.block = status.block_hash = status.block_seen = status.checkpoint = None
        status.processes, status.memory = {}, {}
        status.figures, status.opening = {}, False
        self._roster.see_connected(None)
        while self._sources:
            self._roster.problems.set(self._sources.pop(), ())

    @property
    def was_ready(self) -> bool:
        """Whether the current client has ever been in sync with its peers."""
        return self._was_ready

    @property
    def is_stalled(self) -> bool:
        return self._is_stalled

    @property
    def expected_peers(self) -> int:
        return self._status.expected_peers

    @property
    def head(self) -> str | None:
        return self._status.block_hash

    def publish(self, name: str, value: Any) -> None:
        """Publishes a figure. Changed texts notify subscribers immediately; numbers are sent with the next
        notification."""
        if self._record is None:
            return
        is_new_text = (isinstance(value, str) or value is None) and self._status.figures.get(name) != value
        is_new_period = name == IDLE_PERIOD and value != self._status.idle_period
        self._status.figures[name] = value
        if name == UNSIGNED and self._consensus is not None and not self._consensus.fetches:
            self._roster.see_height(node for node, heights in value.items() if heights)
        if is_new_period and self._status.block is not None:  # the block with the vote may have been reported first
            self._restart_stall_timer(self._record)
        if is_new_text and name in (PRIVATE_SYNCING, REJOINING):
            self._update_state()
        elif is_new_text:
            self._set_state(self._status.state, self._status.error)

    def on_problems(self, source: str, problems: Iterable[Problem]) -> None:
        if self._record is not None:
            self._sources.add(source)
            self._roster.problems.set(source, problems)

    def on_seats(self, seats: dict[str, str]) -> None:
        self._roster.see_seats(seats, self._status.block or 0)

    def on_expelled(self, ordinals: Collection[int]) -> None:
        self.publish(EXPELLED, sorted(ordinals))  # for commands of earlier releases
        self._roster.see_expelled(ordinals)

    def on_voting_peers(self, names: Collection[str]) -> None:
        if self._record is not None:
            self._roster.see_connected(names)

    def _on_new_roster(self) -> None:
        if self._status.started:
            self._update_state()

    @contextlib.contextmanager
    def pause_stall_check(self) -> Iterator[None]:
        self._is_held = True
        try:
            yield
        finally:
            self._is_held = False

    def on_account_unlocked(self) -> None:
        self._account_open = True
        self._update_state()

    def on_all_ready(self) -> None:
        """Notes that all parts of the node are ready, such as the JSON-RPC server."""
        self._status.opening = False
        self._update_state()

    def on_outages(self, outages: Collection[tuple[ProcessSpec, str]]) -> None:
        """Notes the processes that are down while the client runs; see `Process.outage`."""
        name = label_of(self._status)
        remedy = f"see `quorumkit logs {name}`; if it lasts, run `quorumkit node restart {name}`"
        problems = [
            Problem(PROCESS_DOWN, f"its {spec.words} {outage}", remedy)
            for spec, outage in outages
            if spec.restarts_alone
        ]
        self.on_problems("processes", problems)
        before = self._is_port_down, self._hanging
        self._is_port_down = any(spec.serves_json_rpc for spec, _ in outages)
        self._hanging = next(
            (f"its {spec.words} {outage}" for spec, outage in outages if not spec.restarts_alone), None
        )
        if before != (self._is_port_down, self._hanging) and self._status.started:
            self._update_state()

    def on_consensus_status(self, consensus: ConsensusStatus) -> None:
        """Applies the node's consensus status. The chain decides the node's current role; the node's files only contain
        its first role."""
        role = "validator" if consensus.validates else "observer"
        peers = self._status.expected_peers if consensus.members is None else max(0, consensus.members - 1)
        unchanged = (self._status.role, self._status.expected_peers) == (role, peers)
        if consensus == self._consensus and not self._is_silent and unchanged:
            return
        self._consensus, self._is_silent = consensus, False
        self.publish("validators", consensus.validators)
        if consensus.halted or HALTED in self._status.figures:
            self.publish(HALTED, consensus.trouble if consensus.halted else None)
        if role != self._status.role:
            self._on_new_role(role)
        self._status.role, self._status.expected_peers = role, peers
        self._update_state()

    def on_no_answer(self) -> None:
        self._is_silent = True
        self._update_state()

    def on_first_head(self, number: int, block_hash: str) -> None:
        if not self._was_ready:  # a new connection to the same client need not wait for an idle chain's next block
            self._first_block = number
        self.on_head(number, block_hash)

    def on_head(self, number: int, block_hash: str) -> None:
        """Notes the client's newest block. Only a block higher than all earlier ones ends a stall, as a client may
        switch between branches."""
        if self._record is None:
            return
        self._status.block, self._status.block_hash, self._status.block_seen = number, block_hash, time.time()
        if number % CHECKPOINT_INTERVAL == 0:
            self._status.checkpoint = number, block_hash
        self._head_changed.set()
        self._head_changed = asyncio.Event()
        if not self._is_stalled or (number > self._highest and not self._is_held):
            self._is_stalled = False
            self._restart_stall_timer(self._record)
        self._highest = max(self._highest, number)
        self._update_state()

    def on_peers(self, count: int) -> None:
        self._status.peers = count
        self._peers_changed.set()
        self._peers_changed = asyncio.Event()
        self._update_state()

    async def wait_for_peers(self, count: int) -> None:
        while (self._status.peers or 0) < count:
            await self._peers_changed.wait()

    async def wait_for_head(self, timeout: float) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout):
                await self._head_changed.wait()

    def _restart_stall_timer(self, record: NodeRecord) -> None:
        if self._stall_timer is not None:
            self._stall_timer.cancel()
        if not record.consensus.blocks_on_demand:
            seconds = stall_after(record.consensus.period) + (self._status.idle_period or 0)
            self._stall_timer = asyncio.get_running_loop().call_later(seconds, self._stalled)

    def _stalled(self) -> None:
        self._is_stalled = True
        self._update_state()

    def _update_state(self) -> None:
        """Derives the node's state. A node counts as running only with its account unlocked, as it cannot seal or send
        otherwise."""
        if self._record is None:
            return
        status, consensus = self._status, self._consensus
        alone = bool(status.expected_peers) and not status.peers
        advanced = status.block is not None and status.block != self._first_block
        on_demand = self._record.consensus.blocks_on_demand
        in_sync = consensus is not None and status.block is not None and not alone if on_demand else advanced
        problem = "its client does not answer" if self._is_silent else consensus.trouble if consensus else None
        problem = self._hanging or problem
        is_joining = consensus is not None and consensus.fetches and not self._was_ready
        if advanced and not self._was_ready and self._roster.lacks_quorum:
            # After a crash, a validator finishes its last block alone. That does not show that blocks continue.
            in_sync = in_sync and (status.block or 0) > (self._first_block or 0) + _REPLAYED
        if self._record.denied and self._record.ordinal in self._roster.current.expelled:
            self._set_state("removed", "the validators have shut it out, which cannot be undone")
        elif self._record.denied:
            self._set_state("removed", "the other nodes deny its connections (to undo: quorumkit members allow NODE)")
        elif consensus is not None and consensus.removed:
            self._set_state("removed", problem)
        elif (self._is_stalled and not is_joining) or (problem and self._was_ready) or (consensus and consensus.halted):
            self._set_state("stalled", problem)
        elif in_sync and self._account_open and not status.opening and not problem:
            self._was_ready = True
            progress = status.figures.get(PRIVATE_SYNCING) or (None if alone else status.figures.get(REJOINING))
            progress = "it does not serve JSON-RPC" if self._is_port_down else progress
            self._set_state("syncing" if progress else "running", progress)
        else:
            self._set_state("waiting" if alone else "syncing", problem)


# The connection to a node's client. The driver reconnects for as long as the client runs.


_RETRY_DELAY = 1.0  # seconds


class Watch:
    """Runs the driver's monitoring of a client, from its start to its end."""

    def __init__(self, directory: Path, record: NodeRecord, genesis: Genesis, events: ClientEvents) -> None:
        self._directory = directory
        self._record = record
        self._genesis = genesis
        self._events = events
        self._driver = driver_of(record.engine.kind, record.consensus.kind)
        self._chain = record.engine_profile.chain
        self._monitor = self._driver.monitor(directory, record, events)
        self.is_checked = asyncio.Event()
        """Set once the client has shown that it is on the network's chain."""

    def update_record(self, record: NodeRecord) -> None:
        """Gives the running client the peers in the new record."""
        self._monitor.update_record(record)

    async def run(self, ready: asyncio.Event) -> None:
        """Monitors the client from the moment it is ready until this is cancelled. Returns only if the client is
        refused."""
        await ready.wait()
        while True:
            with contextlib.suppress(RpcError):
                async with await self._driver.connect(self._directory, self._record) as rpc:
                    try:
                        await check_first_block(rpc, self._genesis, self._record.name, self._chain)
                    except GenesisMismatchError as error:
                        # Stops the client before it seals or sends anything.
                        self._events.refuse(f"{error.message} ({error.hint})")
                        return
                    self.is_checked.set()
                    await self._publish_version(rpc)
                    await self._monitor.run(rpc)
            # Reached if a running client closes a connection or answers too slowly.
            await asyncio.sleep(_RETRY_DELAY)

    async def _publish_version(self, rpc: Rpc) -> None:
        """Publishes the client's version. A client that does not report its version may still work."""
        with contextlib.suppress(RpcError):
            if isinstance(version := await rpc.call("web3_clientVersion"), str):
                self._events.publish("client_version", one_line(version))
