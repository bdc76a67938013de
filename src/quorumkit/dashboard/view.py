"""The nodes that the dashboard has in view, and their current statuses.

They are reached through the handle `Nodes`: all nodes of a network, one member's own node, or nodes at URLs. With URLs
the dashboard can run as a container or pod without Docker or kubectl.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import time
from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

from quorumkit.dashboard.changes import ChangeCounter
from quorumkit.dashboard.health import IncidentLog
from quorumkit.errors import NotRunningError, QuorumkitError, RpcError
from quorumkit.model.advice import with_directory
from quorumkit.model.consensus import consensus_of
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.members import NO_ACCOUNT, Member
from quorumkit.model.node_status import NodeStatus, names_by_key, without_private_details
from quorumkit.model.spec import NetworkSpec
from quorumkit.operations.governance.validators import ValidatorOverview, load_validators, overview_from
from quorumkit.operations.governance.voting import Decision
from quorumkit.operations.membership.decisions import list_decisions
from quorumkit.operations.network import statuses_of, watch_statuses
from quorumkit.platforms.handle import Nodes
from quorumkit.platforms.nodes import OpenNetwork, open_nodes
from quorumkit.platforms.remote import UrlNodes, port_of
from quorumkit.platforms.reservations import read_reservations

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

    def __init__(self, nodes: Nodes) -> None:
        self.nodes = nodes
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
        """The names of all known nodes, by account, marker account and validator address, in lower case."""
        addresses = {member.identity.account: member.name for member in self.members}
        for status in self.statuses:
            addresses |= dict.fromkeys((status.account, status.validator_address or ""), status.name)
            addresses[str(status.figures.get("marker_account") or "")] = status.name
        return {address.lower(): name for address, name in addresses.items() if address not in ("", NO_ACCOUNT)}

    @property
    def unseen_validators(self) -> int:
        """Number of the chain's validators that are not in view."""
        return max(0, self._chain_validators - sum(status.role == "validator" for status in self.statuses))

    def with_directory(self, value: Any) -> Any:
        """Completes the commands in all texts of a JSON value. The directory is a placeholder if the nodes are known
        by their URLs."""
        if isinstance(value, Mapping):
            return {key: self.with_directory(each) for key, each in value.items()}
        if isinstance(value, list | tuple):
            return [*map(self.with_directory, value)]
        if isinstance(value, str) and "quorumkit " in value:
            return with_directory(value, self.nodes.directory.path if isinstance(self.nodes, OpenNetwork) else None)
        return value

    def node_called(self, text: str) -> str | None:
        """Returns the name of the node that has this name, member's name or TM public key."""
        names = {status.name for status in self.statuses} | {member.name for member in self.members}
        by_label = {label: name for name, label in self.labels.items()}
        return text.lower() if text.lower() in names else by_label.get(text.lower()) or self.party_names.get(text)

    def _update(self, statuses: Sequence[NodeStatus]) -> None:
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


class UrlView(View):
    """Nodes that are reached by URLs."""

    nodes: UrlNodes

    def __init__(self, nodes: UrlNodes) -> None:
        super().__init__(nodes)
        self.is_partial = True

    @property
    def about(self) -> About:
        first = next(iter(self.nodes.reported.values()), NodeStatus(""))
        return About(first.network, first.chain_id, first.client, first.consensus, first.period)

    async def validator_overview(self) -> ValidatorOverview:
        if not (started := [status.name for status in self.statuses if status.started]):
            raise NotRunningError("no node runs")
        if not (sets := (await self.nodes.each(lambda name: self.nodes.at(name).validators(), started)).answers):
            raise RpcError("no node reports the validators")
        return overview_from(self.about.consensus, sets, self.statuses, self.account_names)

    async def follow(self) -> None:
        async with contextlib.aclosing(self.nodes.watch()) as changes:
            async for statuses in changes:
                if self.nodes.reported:
                    self._update(statuses)
                else:
                    reason = self.nodes.errors[self.nodes.own[0]]
                    self._fail(RpcError(f"no node program reports a status; --health names its URL ({reason})"))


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
        self.network = open_nodes(directory)
        self._only = only
        self._uses_key = only is not None and _has_key(only.values())
        super().__init__(UrlNodes([*only.values()], names=[*only]) if only and self._uses_key else self.network)
        self.directory = directory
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

    async def validator_overview(self) -> ValidatorOverview:
        return await load_validators(self.network)

    async def decisions(self) -> list[Decision] | None:
        # Changes of parties are private, and could be those of nodes that are not in view.
        return await list_decisions(self.network) if self._only is None else None

    async def follow(self) -> None:
        """Follows the network, and tries again if it is stopped, changed or broken."""
        while True:
            pause = RETRY_DELAY
            try:
                read = self._stamp()
                self.network = open_nodes(self.directory)
                self.nodes = self.nodes if self._uses_key else self.network
                if await self.network.is_running():
                    watching = watch_statuses(self.network)
                    async with contextlib.aclosing(watching) as changes:
                        async for statuses in changes:
                            self._update(statuses)
                            if self._stamp() != read:
                                break
                    continue
                self._update(await statuses_of(self.network))
            except NotRunningError:  # it has just stopped; the next check shows it
                pause = STOPPED_RETRY_DELAY
            except (QuorumkitError, OSError) as error:
                self._fail(error)
            await asyncio.sleep(pause)

    def _update(self, statuses: Sequence[NodeStatus]) -> None:
        if time.monotonic() - self._members_read > RETRY_DELAY:  # a member's directory has them in files
            self._members_read = time.monotonic()
            with contextlib.suppress(QuorumkitError):  # the nodes have not agreed on a genesis yet
                self.members = self.network.members
        statuses = [status for status in statuses if self._only is None or status.name in self._only]
        super()._update([*map(without_private_details, statuses)] if self._uses_key else statuses)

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
_OWN_ADDRESS = re.compile(r"https?://127\.(?!0\.0\.1:)")
"""Members on one machine have the same ports at different loopback addresses."""


def local_view_at(urls: Sequence[str], directory: NetworkDirectory) -> DirectoryView | None:
    """Returns the nodes with these JSON-RPC URLs, if they belong to the network in `directory`, or to another network
    of this user on this machine."""
    if all(_ON_THIS_MACHINE.match(url) for url in urls):
        for candidate in (directory, *(NetworkDirectory(Path(path)) for path in read_reservations())):
            with contextlib.suppress(QuorumkitError, OSError):
                known = {node.endpoints.rpc_url: node.name for node in candidate.load().nodes}
                names = {port_of(url): name for url, name in known.items() if not _OWN_ADDRESS.match(url)}
                if all(port_of(url) in names for url in urls):
                    return DirectoryView(candidate, only={names[port_of(url)]: url for url in urls})
    return None
