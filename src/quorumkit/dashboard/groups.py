"""Arranges the private contracts of the nodes in view by their groups of parties."""

from __future__ import annotations

import contextlib
import hashlib
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from quorumkit.dashboard.health import Reason
from quorumkit.dashboard.view import About, View
from quorumkit.model.engine import engine_profile
from quorumkit.model.node_status import NodeStatus
from quorumkit.operations.privacy.private_contracts import Contract, Overview, Party, load_overview

MAX_GROUPS = 20
"""Number of groups on the start page; those with problems come first."""

_HARMLESS = ("active", "behind", "held", "left")
"""States that need no operator. A node that is behind, or stays paused, reports that in its status."""

_CAUSES = {
    "blocked": "a party is no longer a member",
    "stopped": "the parties' states differ",
    "waiting": "too few parties can be reached",
}


@dataclass(frozen=True)
class Group:
    """Contracts with the same parties."""

    id: str
    """The chain id, which outlasts changes of the parties; a digest of the parties if the nodes do not report it."""
    chain_id: int | None
    urls: Sequence[str]
    """The private URL that follows the group's parties, on each party in view."""
    parties: Sequence[str]
    contracts: tuple[Contract, ...]
    """Those with problems come first."""
    states: Mapping[str, int]
    """Number of contracts by state."""

    @property
    def problems(self) -> dict[str, int]:
        """Number of contracts that take no transactions, by state."""
        return {state: count for state, count in self.states.items() if state not in _HARMLESS}

    def to_json(self) -> dict[str, Any]:
        return {name: getattr(self, name) for name in ("id", "chain_id", "urls", "parties", "states")}


@dataclass(frozen=True)
class Groups:
    """The private contracts of the nodes in view."""

    overview: Overview
    by_id: Mapping[str, Group]
    by_contract: Mapping[str, tuple[Group, Contract]]
    """By address, in lower case."""

    def names(self, keys: Iterable[str]) -> list[str]:
        """Returns the parties with these TM public keys, as the page shows them."""
        return [*map(str, self.overview.parties_of(keys))]

    def reasons(self) -> list[Reason]:
        """Returns a line for the banner about each group whose contracts take no transactions."""
        return [
            Reason(_problem(group, state, count), (), f"#/group/{group.id}")
            for group in list(self.by_id.values())[:MAX_GROUPS]
            for state, count in group.problems.items()
        ]

    def headline(self) -> str | None:
        """Returns how many contracts take no transactions, in words; None if all do."""
        counts = sum((Counter(group.problems) for group in self.by_id.values()), Counter[str]())
        return f"{_contracts(counts.total())} {' or '.join(sorted(counts))}" if counts else None

    def to_json(self) -> dict[str, Any]:
        return {
            "groups": [group.to_json() for group in list(self.by_id.values())[:MAX_GROUPS]],
            "count": len(self.by_id),
            "unreachable": dict(self.overview.unreachable),
        }


async def load_groups(view: View) -> Groups | None:
    """Asks the nodes for their private contracts. Returns None if the network has none that can be listed.

    Raises:
        NodeError: no node answers.
    """
    started = [status.name for status in view.statuses if status.tm_key and status.started]
    if not started or not _lists_contracts(view.about):
        return None
    away = [status.name for status in view.statuses if status.tm_key and not status.started]
    async with view.nodes.connections(started) as clients:
        overview = await load_overview(clients, view.statuses)
    reasons = {name: f"{view.labels.get(name, name)} does not run" for name in away}
    return _arrange(replace(overview, unreachable={**overview.unreachable, **reasons}), view.statuses)


def _arrange(overview: Overview, statuses: Sequence[NodeStatus]) -> Groups:
    """Arranges contracts by their groups, also those of which the nodes report no chain id."""
    by_id: dict[str, list[Contract]] = {}
    for contract in sorted(overview.contracts.values(), key=lambda contract: contract.state in _HARMLESS):
        by_id.setdefault(str(contract.chain_id or _digest(contract.parties)), []).append(contract)
    groups = [_group(name, contracts, statuses) for name, contracts in by_id.items()]
    groups.sort(key=lambda group: (not group.problems, -len(group.contracts), group.parties))
    by_contract = {contract.address.lower(): (group, contract) for group in groups for contract in group.contracts}
    return Groups(overview, {group.id: group for group in groups}, by_contract)


def _group(name: str, contracts: Sequence[Contract], statuses: Sequence[NodeStatus]) -> Group:
    first = contracts[0]
    keys = {party.key for party in first.parties}
    urls = [status.rpc_url.rstrip("/") + first.path for status in statuses if first.path and status.tm_key in keys]
    states = Counter(contract.state for contract in contracts)
    return Group(name, first.chain_id, urls, [*map(str, first.parties)], tuple(contracts), states)


def _lists_contracts(about: About) -> bool:
    with contextlib.suppress(KeyError):  # an engine that this release does not know
        private = engine_profile(about.kind, about.consensus).private_transactions
        return private is not None and private.party_changes
    return False


def _digest(parties: Sequence[Party]) -> str:
    return hashlib.sha256(" ".join(sorted(party.key for party in parties)).encode()).hexdigest()[:16]


def _problem(group: Group, state: str, count: int) -> str:
    text = _contracts(count, f" of {', '.join(group.parties)}") + f" {state}"
    return f"{text}: {_CAUSES[state]}" if state in _CAUSES else text


def _contracts(count: int, whose: str = "") -> str:
    return f"A private contract{whose} is" if count == 1 else f"{count:,} private contracts{whose} are"
