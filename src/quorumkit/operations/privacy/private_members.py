"""Finds the private contracts of a node that is removed, replaced or denied, and updates their parties afterwards."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Literal

from quorumkit.errors import NodeError, QuorumkitError
from quorumkit.ethereum.rpc import Rpc
from quorumkit.operations.privacy.private import PartyChange, Request, Step, carry_out, plan_changes, removal_warnings
from quorumkit.operations.privacy.private_contracts import (
    Contract,
    Overview,
    Party,
    can_change_parties,
    counted,
    listed,
    load_overview,
    members_seen_by,
    nodes_of,
)
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.reporting import Progress
from quorumkit.util.tasks import until

_MEMBERS_TIMEOUT = 60.0
"""Seconds within which the transaction managers learn of a changed member."""

Action = Literal["remove", "replace", "deny"]

Notify = Callable[[str], None]
"""Tells the user about an effect of a command, before the command changes anything."""


@dataclass(frozen=True)
class Affected:
    """Private contracts of a node, before a command removes, replaces or denies it."""

    node: str
    contracts: tuple[Contract, ...] = ()
    unreachable: tuple[str, ...] = ()
    """Errors of other nodes, whose contracts are unknown."""
    removal_warnings: tuple[str, ...] = ()
    """Effects of the node's removal on the contracts' links and chain ids."""
    handovers: tuple[str, ...] = ()
    """Approved changes of the node whose contracts have not been handed over yet."""

    @property
    def addresses(self) -> tuple[str, ...]:
        return tuple(contract.address for contract in self.contracts)

    @property
    def has_former_key(self) -> bool:
        """Whether a contract still has a former key of the node."""
        return any(_is_former(party, self.node) for contract in self.contracts for party in contract.parties)

    def announce(self, action: Action, notify: Notify) -> None:
        """Describes the effect of a command on the contracts."""
        name = self.node
        shared = [contract for contract in self.contracts if any(each.name != name for each in contract.parties)]
        aliases = (each.alias for contract in self.contracts for each in contract.parties if each.name == name)
        label = next(filter(None, aliases), name)
        effects = {
            "remove": "the other parties continue without it",
            "replace": "its new key takes the place of the old key",
            "deny": f"they take no transactions until it is allowed again, or removed from them with `quorumkit "
            f"private remove-party {label} --all`",
        }
        if shared:
            notify(f"{label} is a party of {counted(shared)}; {effects[action]}")
        if shared and action == "deny":
            notify(f"if {label} is honest, void no transaction while it is denied, as it could keep other results")
        if action != "deny" and (
            alone := [each for each in self.contracts if {party.name for party in each.parties} == {name}]
        ):
            notify(f"{label} is the only party of {counted(alone)}, which the network loses")
        for warning in self.removal_warnings if action == "remove" else ():
            notify(warning)
        for address in self.handovers if action == "deny" else ():
            notify(
                f"the approved change {address} now ends without {label}, which can get other results if it is allowed "
                "again; if it is honest, let the change end first"
            )
        for error in self.unreachable:
            notify(f"further private contracts may be affected: {error}")

    def removal_obstacle(self, failed: Sequence[str]) -> str | None:
        """Returns the reason if the other parties could not remove the node from a contract. The nodes `failed` cannot
        run."""
        for contract in self.contracts:
            others = [party for party in contract.parties if party.name != self.node]
            if others and any(party.name == self.node for party in contract.mandatory):
                return f"it is a mandatory party of {contract.address}"
            if away := [party for party in others if party.membership != "member" or party.name in failed]:
                return f"{listed(away)} cannot approve its removal from {contract.address}"
        return None


def _is_former(party: Party, name: str) -> bool:
    return party.name == name and party.membership == "former"


def _contracts_of(overview: Overview, name: str) -> list[Contract]:
    return [
        contract
        for contract in overview.contracts.values()
        if contract.state != "left" and any(party.name == name for party in contract.parties)
    ]


def ignore(note: str) -> None:
    """Implements `Notify` without showing anything."""


async def affected_contracts(network: OpenNetwork, name: str) -> Affected:
    """Returns the contracts that have a present or former key of the node, as far as the running nodes know them."""
    if not can_change_parties(network.spec):
        return Affected(name)
    try:
        async with nodes_of(network) as clients:
            overview = await load_overview(clients)
            warnings = await removal_warnings(clients, overview, name)
    except NodeError as error:
        return Affected(name, unreachable=(error.message,))
    errors = tuple(error for other, error in overview.unreachable.items() if other != name)
    handovers = tuple(
        each.address
        for each in overview.proposals.values()
        if each.state == "approved" and any(party.name == name for party in (*each.before, *each.after))
    )
    return Affected(name, tuple(_contracts_of(overview, name)), errors, warnings, handovers)


@dataclass(frozen=True)
class PartyUpdates:
    """Changes of parties after a node was removed or replaced."""

    changes: tuple[PartyChange, ...] = ()
    failures: tuple[str, ...] = ()
    """Reasons why contracts still have the node's former key."""

    @property
    def complete(self) -> bool:
        return not self.failures and not any(change.missing for change in self.changes)

    def to_json(self) -> dict[str, Any]:
        changes = [change.to_json() for change in self.changes]
        return {"complete": self.complete, "changes": changes, "failures": self.failures}


async def update_parties(
    network: OpenNetwork, name: str, progress: Progress, *, gone: bool = False, keep_chain_id: bool | None = None
) -> PartyUpdates:
    """Takes the former keys of a node out of all contracts. If the node is still in the network, and not `gone`, its
    new key gets their places. A contract that cannot be changed does not stop the others. Safe to repeat."""
    if not can_change_parties(network.spec):
        return PartyUpdates()
    successor = next((each.identity.tm_key for each in network.members if each.name == name and not gone), None)
    steps: list[Step] = []
    failures: list[str] = []
    try:
        async with nodes_of(network) as clients:
            await clients.each(lambda _, rpc: _wait_for_members(rpc, name, successor))
            overview = await load_overview(clients)
            old = [party for party in overview.parties.values() if party.name == name and party.key != successor]
            if any(party.membership == "member" for party in old):
                raise NodeError(f"the other nodes still know {name} by its old key")
            former = [party.key for party in old]
            # A change must leave only members, so the expelled go in the same one.
            leaving = {each.name for each in network.members if each.expelled} | (set() if successor else {name})
            removed = tuple(party.key for party in overview.parties.values() if party.name in leaving)
            request = Request(remove=removed, replace=dict.fromkeys(former, successor) if successor else {})
            groups: dict[tuple[Party, ...], list[Contract]] = {}
            for contract in _contracts_of(overview, name):
                groups.setdefault(contract.parties, []).append(contract)
            for group in groups.values():
                try:
                    steps += await plan_changes(clients, overview, request, group, keep_chain_id)
                except QuorumkitError as error:
                    failures.append(error.message)
            failures += [f"not checked: {error}" for error in overview.unreachable.values()]
            changes = await carry_out(clients, steps, progress)
    except QuorumkitError as error:
        return PartyUpdates(failures=(*failures, error.message))
    return PartyUpdates(tuple(changes), tuple(dict.fromkeys(failures)))


async def _wait_for_members(rpc: Rpc, name: str, key: str | None) -> None:
    """Waits until a node knows the member `name` by this key, or no such member if the key is None. If it does not, the
    changes of its contracts fail with the reason."""

    async def is_known() -> bool:
        members = await members_seen_by(rpc)
        return [each.key for each in members if (each.name, each.membership) == (name, "member")] == [key] * bool(key)

    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(_MEMBERS_TIMEOUT):
            await until(is_known)
