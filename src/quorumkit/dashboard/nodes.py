"""Follows the nodes of a network directory, or at given URLs, and their pending votes.

With URLs, the node programs report their status, and the clients the rest. So the dashboard needs neither Docker nor
kubectl, and can run as a container or pod next to the nodes.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import time
from abc import ABC, abstractmethod
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from quorumkit.dashboard.health import IncidentLog
from quorumkit.engines.base import ValidatorSet
from quorumkit.errors import NotRunningError, QuorumkitError, RpcError
from quorumkit.ethereum.rpc import HttpRpc, Rpc
from quorumkit.model.consensus import consensus_of
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.spec import NetworkSpec
from quorumkit.operations.network import find_node, statuses_of, watch_statuses
from quorumkit.operations.validators import ValidatorOverview, load_validators, overview_from
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.platforms.remote import HealthClient, port_of
from quorumkit.platforms.reservations import read_reservations
from quorumkit.util.addresses import shown_urls

# Current state of the nodes, independent of how the dashboard reaches them.


RETRY_DELAY = 2.0
"""Seconds between checks of a network that does not run."""


@dataclass(frozen=True)
class About:
    """Static facts about a network."""

    name: str
    chain_id: int
    engine: str
    """Client and its version."""
    consensus: str
    period: int | None
    """Seconds between blocks; None if blocks are made only for transactions."""


class Nodes(ABC):
    """State of a network's nodes, which `follow` keeps up to date."""

    def __init__(self) -> None:
        self.changes = ChangeCounter()
        self.statuses: Sequence[NodeStatus] = ()
        self.incidents = IncidentLog()
        self.trouble: str | None = None
        """Error if the nodes' statuses are unknown."""
        self.is_partial = False
        """Whether the network may have nodes that are not in view."""
        self._chain_validators = 0

    @property
    @abstractmethod
    def about(self) -> About: ...

    @abstractmethod
    async def follow(self) -> None:
        """Updates the state until it is cancelled, even if the network stops."""

    @abstractmethod
    async def connect(self, name: str) -> Rpc:
        """Connects to the JSON-RPC of a node's client.

        Raises:
            QuorumkitError: the client cannot be reached.
        """

    @abstractmethod
    async def validator_overview(self) -> ValidatorOverview:
        """Loads the validators.

        Raises:
            QuorumkitError: no node answers.
        """

    @property
    def unseen_validators(self) -> int:
        """Number of the chain's validators that are not in view."""
        return max(0, self._chain_validators - sum(status.role == "validator" for status in self.statuses))

    def _take(self, statuses: Sequence[NodeStatus]) -> None:
        # Nodes read the validators from the chain. The node with the highest block has the current number.
        counted = [status for status in statuses if status.started and status.figures.get("validators")]
        if counted:
            self._chain_validators = max(counted, key=lambda status: status.block or 0).figures["validators"]
        elif not self.is_partial:
            self._chain_validators = 0
        self.statuses, self.trouble = statuses, None
        self.incidents.look(statuses, time.time())
        self.changes.notify()

    def _fail(self, error: Exception) -> None:
        self.trouble = str(error)
        self.changes.notify()


POLL_INTERVAL = 1.0
"""Seconds between requests to a node."""

_TIMEOUT = 3.0  # seconds


class NodesByUrl(Nodes):
    """Nodes that are reached by URLs."""

    def __init__(self, urls: Mapping[str, str]) -> None:
        """`urls` maps each node's JSON-RPC URL to the health URL of its node program."""
        super().__init__()
        self.is_partial = True
        self._urls = {rpc: health.rstrip("/") for rpc, health in urls.items()}
        self._display_names = shown_urls(self._urls)
        self._known: dict[str, NodeStatus] = {}
        """Last known status of each node, by JSON-RPC URL."""
        self._errors: dict[str, str | None] = {}
        """Error of the last request about each node; None if it succeeded."""

    @property
    def about(self) -> About:
        first = next(iter(self._known.values()), NodeStatus(""))
        return About(first.network, first.chain_id, first.client, first.consensus, first.period)

    async def connect(self, name: str) -> Rpc:
        url = next((at for at, status in self._known.items() if status.name == name), None)
        if url is None:
            raise RpcError(f"{name}: has not answered yet")
        return HttpRpc(url, where=name)

    async def validator_overview(self) -> ValidatorOverview:
        started = {at: status for at, status in self._known.items() if status.started}
        if not started:
            raise NotRunningError("no node runs")
        async with HealthClient(timeout=_TIMEOUT) as programs:
            answers = await asyncio.gather(
                *(programs.ask_if_there(f"{self._urls[at]}/validators", ValidatorSet.from_json) for at in started)
            )
        sets = {
            status.name: answer for status, answer in zip(started.values(), answers, strict=True) if answer is not None
        }
        if not sets:
            raise RpcError("no node reports the validators")
        names = {(status.validator_address or status.account).lower(): status.name for status in self._known.values()}
        return overview_from(self.about.consensus, sets, self.statuses, names)

    async def follow(self) -> None:
        async with HealthClient(timeout=_TIMEOUT) as programs, asyncio.TaskGroup() as tasks:
            for at in self._urls:
                tasks.create_task(self._follow_one(programs, at))

    async def _follow_one(self, programs: HealthClient, at: str) -> None:
        """Keeps asking one node. Each node has its own task, so that one that does not answer delays no other."""
        while True:
            try:
                self._known[at] = await programs.status_of(at, self._urls[at])
                self._errors[at] = None
            except RpcError as error:
                shown = shown_urls([self._urls[at]])[self._urls[at]]
                self._errors[at] = f"{shown}: {error.message.replace(self._urls[at], shown)}"
            if len(self._errors) == len(self._urls):
                self._look()
            await asyncio.sleep(POLL_INTERVAL)

    def _look(self) -> None:
        if self._known:
            statuses = merge_statuses(
                [(self._display_names[at], self._known.get(at), self._errors[at] is None) for at in self._urls]
            )
            if statuses != self.statuses or self.trouble:
                self._take(statuses)
        elif self.trouble is None:
            reason = self._errors[next(iter(self._urls))]
            self._fail(RpcError(f"no node program reports a status; --health names its URL ({reason})"))


def merge_statuses(nodes: Sequence[tuple[str, NodeStatus | None, bool]]) -> list[NodeStatus]:
    """Returns the statuses of all nodes, by ordinal. `nodes` has the URL, last known status, and whether it is current.

    A node that has never answered counts as a validator if the chain has more validators than are known.
    """
    known = [status for _, status, _ in nodes if status is not None]
    validators = max((int(status.figures.get("validators") or 0) for status in known), default=0)
    missing = validators - sum(status.role == "validator" for status in known)
    statuses = []
    for place, status, answers in nodes:
        if status is None:
            role = "validator" if missing > 0 else "observer"
            missing -= 1
            statuses.append(NodeStatus(place, ordinal=len(nodes), role=role, state="unknown"))
        else:
            gone = replace(status, state="unknown", peers=None, error=None, trouble=None, figures={})
            statuses.append(status if answers else gone)
    return sorted(statuses, key=lambda status: status.ordinal)


# Follows the nodes of a network directory through stops, starts and changes of the spec.


STOPPED_RETRY_DELAY = 0.2
"""Seconds until the first check after a network has stopped."""


class LocalNodes(Nodes):
    """Nodes of a network directory, reached through the platform."""

    def __init__(self, directory: NetworkDirectory, only: Collection[str] | None = None) -> None:
        """Opens the network. With `only`, just the nodes with these names are in view.

        Raises:
            QuorumkitError: the directory has no network, or its spec is invalid.
        """
        super().__init__()
        self.is_partial = only is not None
        self._only = only
        self.directory = directory
        self.network = OpenNetwork(directory, directory.read_spec())

    @property
    def spec(self) -> NetworkSpec:
        return self.network.spec

    @property
    def about(self) -> About:
        spec = self.spec
        on_demand = consensus_of(spec.consensus.kind).blocks_on_demand(spec.consensus)
        return About(
            name=spec.name,
            chain_id=spec.chain_id,
            engine=f"{spec.engine.kind} {spec.engine.version}",
            consensus=spec.consensus.kind,
            period=None if on_demand else spec.consensus.period,
        )

    async def connect(self, name: str) -> Rpc:
        return await self.network.connect(find_node(self.network.plan, name))

    async def validator_overview(self) -> ValidatorOverview:
        return await load_validators(self.network)

    async def follow(self) -> None:
        """Follows the network, and tries again if it is stopped, changed or broken."""
        while True:
            pause = RETRY_DELAY
            try:
                read = self._stamp()
                self.network = OpenNetwork(self.directory, self.directory.read_spec())
                if await self.network.is_running():
                    watching = watch_statuses(self.network)
                    async with contextlib.aclosing(watching) as changes:
                        async for statuses in changes:
                            self._take(statuses)
                            if self._stamp() != read:
                                break
                    continue
                self._take(await statuses_of(self.network))
            except NotRunningError:  # it has just stopped; the next check shows it
                pause = STOPPED_RETRY_DELAY
            except (QuorumkitError, OSError) as error:
                self._fail(error)
            await asyncio.sleep(pause)

    def _take(self, statuses: Sequence[NodeStatus]) -> None:
        super()._take([status for status in statuses if self._only is None or status.name in self._only])

    def _stamp(self) -> object:
        """Returns a value that changes when the spec is written, or when nodes are added or removed."""
        try:
            return self.directory.spec.stat().st_mtime_ns, self.directory.nodes.stat().st_mtime_ns
        except OSError:
            return None


_ON_THIS_MACHINE = re.compile(r"https?://(127\.0\.0\.1|localhost):")


def local_nodes_at(urls: Sequence[str], directory: NetworkDirectory) -> LocalNodes | None:
    """Returns the nodes with these JSON-RPC URLs, if they belong to the network in `directory`, or to another network
    of this user on this machine."""
    if all(_ON_THIS_MACHINE.match(url) for url in urls):
        for candidate in (directory, *(NetworkDirectory(Path(path)) for path in read_reservations())):
            with contextlib.suppress(QuorumkitError, OSError):
                names = {port_of(node.endpoints.rpc_url): node.name for node in candidate.load().nodes}
                if all(port_of(url) in names for url in urls):
                    return LocalNodes(candidate, only={names[port_of(url)] for url in urls})
    return None


# Follows pending votes about validators.


VOTES_INTERVAL = 3.0
"""Minimum seconds between requests for votes."""

_SHARE = 50
"""Pause between requests, as a multiple of their duration, as containers need a slow command for each. Failed requests
do not count, as they may have waited for a starting node."""


class Votes:
    """Pending votes, updated by `follow`."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        self._changes = nodes.changes
        self.current: dict[str, Any] | None = None
        """Result of `summary`; None if no node answers."""

    async def follow(self) -> None:
        """Updates the votes until it is cancelled."""
        seen = -1
        while True:
            await self._changes.after(seen)
            seen, began = self._changes.count, time.monotonic()
            current = await self._look()
            if current != self.current:
                self.current = current
                self._changes.notify()
            took = time.monotonic() - began if current else 0.0
            await asyncio.sleep(max(VOTES_INTERVAL, _SHARE * took))

    async def _look(self) -> dict[str, Any] | None:
        try:
            return summary(await self._nodes.validator_overview())
        except QuorumkitError:
            return None  # the network is stopped or starting


def summary(validator_overview: ValidatorOverview) -> dict[str, Any]:
    """Returns the votes in the page's format."""
    return {
        "validators": len(validator_overview.chain.validators),
        "quorum": validator_overview.quorum,
        "tolerated": validator_overview.tolerated,
        "needed": validator_overview.chain.needed,
        "pending": [
            {"candidate": candidate, "admits": admits, "voters": voters}
            for (candidate, admits), voters in validator_overview.pending_votes.items()
        ],
    }


# Wakes all tasks that wait for changes.


class ChangeCounter:
    """Counts changes, so that a busy task notices later that it missed some. Needs no queues."""

    def __init__(self) -> None:
        self.count = 0
        self._came = asyncio.Event()

    def notify(self) -> None:
        """Counts a change, and wakes waiting tasks."""
        self.count += 1
        self._came.set()
        self._came = asyncio.Event()

    async def after(self, count: int) -> None:
        """Waits until the count is higher than `count`."""
        while self.count <= count:
            await self._came.wait()
