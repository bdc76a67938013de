"""The nodes that the dashboard has in view, and their current statuses.

A directory's nodes are reached through the handle `Nodes`: all nodes of a network, or one member's own node. Nodes at
given URLs come without the spec and the keys that the handle needs. Their node programs report the statuses, and their
clients the rest, so the dashboard can run as a container or pod without Docker or kubectl.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import time
from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

from quorumkit.dashboard.changes import ChangeCounter
from quorumkit.dashboard.health import IncidentLog
from quorumkit.engines.base import ValidatorSet
from quorumkit.errors import NotRunningError, QuorumkitError, RpcError
from quorumkit.ethereum.rpc import HttpRpc, Rpc
from quorumkit.model.consensus import consensus_of
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.members import NO_ACCOUNT, Member
from quorumkit.model.node_status import NodeStatus, names_by_key, without_private_details
from quorumkit.model.spec import NetworkSpec
from quorumkit.operations.decisions import list_decisions
from quorumkit.operations.network import statuses_of, watch_statuses
from quorumkit.operations.validators import ValidatorOverview, load_validators, overview_from
from quorumkit.operations.voting import Decision
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.platforms.remote import HealthClient, port_of
from quorumkit.platforms.reservations import read_reservations
from quorumkit.util.addresses import shown_urls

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

    @property
    def kind(self) -> str:
        """The engine's kind."""
        return self.engine.partition(" ")[0]


class View(ABC):
    """State of a network's nodes, which `follow` keeps up to date."""

    def __init__(self) -> None:
        self.changes = ChangeCounter()
        self.statuses: Sequence[NodeStatus] = ()
        self.incidents = IncidentLog()
        self.trouble: str | None = None
        """Error if the nodes' statuses are unknown."""
        self.is_partial = False
        """Whether the network may have nodes that are not in view."""
        self.members: Sequence[Member] = ()
        """All members, also those that are not in view; empty if only the statuses are known."""
        self.idle_period: int | None = None
        """See `NodeStatus.idle_period`. It is kept while no node runs."""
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

    async def decisions(self) -> list[Decision] | None:
        """Loads the open decisions; None unless the dashboard acts as the nodes' operator.

        Raises:
            QuorumkitError: no node answers.
        """
        return None

    @property
    def option(self) -> str:
        """See `Nodes.option`."""
        return ""

    @property
    def labels(self) -> dict[str, str]:
        """The members' own names, such as `insurer`, by the names of their nodes."""
        reported = {name: alias for status in self.statuses for name, alias in status.aliases.items()}
        return reported | {member.name: member.alias for member in self.members if member.alias}

    @property
    def party_names(self) -> dict[str, str]:
        """The names of all known nodes, by TM public key."""
        members = {member.identity.tm_key: member.name for member in self.members if member.identity.tm_key}
        return members | names_by_key(self.statuses)

    @property
    def account_names(self) -> dict[str, str]:
        """The names of all known nodes, by account and by validator address, in lower case."""
        addresses = {member.identity.account: member.name for member in self.members}
        for status in self.statuses:
            addresses |= dict.fromkeys((status.account, status.validator_address or ""), status.name)
        return {address.lower(): name for address, name in addresses.items() if address not in ("", NO_ACCOUNT)}

    @property
    def unseen_validators(self) -> int:
        """Number of the chain's validators that are not in view."""
        return max(0, self._chain_validators - sum(status.role == "validator" for status in self.statuses))

    def node_called(self, text: str) -> str | None:
        """Returns the name of the node that has this name, member's name or TM public key."""
        names = {status.name for status in self.statuses} | {member.name for member in self.members}
        by_label = {label: name for name, label in self.labels.items()}
        return text.lower() if text.lower() in names else by_label.get(text.lower()) or self.party_names.get(text)

    def _take(self, statuses: Sequence[NodeStatus]) -> None:
        # Nodes read the validators from the chain. The node with the highest block has the current number.
        counted = [status for status in statuses if status.started and status.figures.get("validators")]
        if counted:
            self._chain_validators = max(counted, key=lambda status: status.block or 0).figures["validators"]
        elif not self.is_partial:
            self._chain_validators = 0
        if ready := [status for status in statuses if status.ready]:
            self.idle_period = next((status.idle_period for status in ready if status.idle_period), None)
        self.statuses, self.trouble = statuses, None
        self.incidents.look(statuses, time.time())
        self.changes.notify()

    def _fail(self, error: Exception) -> None:
        self.trouble = str(error)
        self.changes.notify()


POLL_INTERVAL = 1.0
"""Seconds between requests to a node."""

_TIMEOUT = 3.0  # seconds


class UrlView(View):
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
        return overview_from(self.about.consensus, sets, self.statuses, self.account_names)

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


STOPPED_RETRY_DELAY = 0.2
"""Seconds until the first check after a network has stopped."""


class DirectoryView(View):
    """The nodes of a directory, followed through stops, starts and changes of the spec."""

    def __init__(self, directory: NetworkDirectory, only: Mapping[str, str] | None = None) -> None:
        """Opens the network. With `only`, just these nodes are in view; it has their URLs by name. If the user has
        given an API key for them, the dashboard shows what that key allows, and not all that their operator may see.

        Raises:
            QuorumkitError: the directory has no network, or its spec is invalid.
        """
        super().__init__()
        self._only = only
        self._uses_key = only is not None and _has_key(only.values())
        self.directory = directory
        self.network = OpenNetwork(directory, directory.read_spec())
        self.is_partial = only is not None or not self.network.controls_all
        self._members_read = float("-inf")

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
        if self._only and self._uses_key:
            return HttpRpc(self._only[name], where=name)
        return await self.network.connect(self.network.node(name))

    async def validator_overview(self) -> ValidatorOverview:
        return await load_validators(self.network)

    async def decisions(self) -> list[Decision] | None:
        # Changes of parties are private, and could be those of nodes that are not in view.
        return await list_decisions(self.network) if self._only is None else None

    @property
    def option(self) -> str:
        return self.network.option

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
        if time.monotonic() - self._members_read > RETRY_DELAY:  # a member's directory has them in files
            self._members_read = time.monotonic()
            with contextlib.suppress(QuorumkitError):  # the nodes have not agreed on a genesis yet
                self.members = self.network.members
        statuses = [status for status in statuses if self._only is None or status.name in self._only]
        super()._take([*map(without_private_details, statuses)] if self._uses_key else statuses)

    def _stamp(self) -> object:
        """Returns a value that changes when the spec is written, or when nodes are added or removed."""
        try:
            return self.directory.spec.stat().st_mtime_ns, self.directory.nodes.stat().st_mtime_ns
        except OSError:
            return None


def _has_key(urls: Iterable[str]) -> bool:
    in_url = any("key" in parse_qs(urlsplit(url).query) for url in urls)
    return in_url or bool(os.environ.get("QUORUMKIT_API_KEY", "").strip())


_ON_THIS_MACHINE = re.compile(r"https?://(127\.0\.0\.1|localhost):")


def local_view_at(urls: Sequence[str], directory: NetworkDirectory) -> DirectoryView | None:
    """Returns the nodes with these JSON-RPC URLs, if they belong to the network in `directory`, or to another network
    of this user on this machine."""
    if all(_ON_THIS_MACHINE.match(url) for url in urls):
        for candidate in (directory, *(NetworkDirectory(Path(path)) for path in read_reservations())):
            with contextlib.suppress(QuorumkitError, OSError):
                names = {port_of(node.endpoints.rpc_url): node.name for node in candidate.load().nodes}
                if all(port_of(url) in names for url in urls):
                    return DirectoryView(candidate, only={names[port_of(url)]: url for url in urls})
    return None
