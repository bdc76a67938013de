"""Compares a member's chain with those of the other members, and has them connect back."""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import dataclass, field

from quorumkit.engines.base import ChainComparison
from quorumkit.errors import QuorumkitError
from quorumkit.platforms.handle import Nodes
from quorumkit.util.tasks import poll

_POLL = 0.5  # seconds


@dataclass
class OtherChains:
    """The result for the members that other operators run, by the names that users know."""

    same: list[str] = field(default_factory=list)
    different: dict[str, int] = field(default_factory=dict)
    """A consensus height at which the member has decided another block."""
    not_checked: list[str] = field(default_factory=list)
    """Sentences about what is left open, and why."""


async def connect_back(nodes: Nodes) -> str | None:
    """Has other members connect to the ports of a member's node, which then has each closed port among its problems.
    Returns the reason if none has tried."""
    try:
        if all(member.own or member.denied for member in nodes.members):
            return None
        node = nodes.at(nodes.plan.nodes[0].name)
        if not await node.ask("node_has_exchange"):
            return "nodes whose keys were made in one directory do not try each other's ports"
        tried = await node.ask("node_connect_back")
    except QuorumkitError as error:
        return error.message
    return None if tried else "no other member has tried them, as none answers, or all run an earlier release"


async def compare_with_others(nodes: Nodes, *, wait: float = 0) -> OtherChains:
    """Has a member's node compare its chain with its peers'. With `wait`, a peer counts only if it gets the node's
    present blocks within that many seconds. A peer that is away is no failure: its operator may have stopped it."""
    others = {member.name: member.label for member in nodes.members if not member.own and not member.denied}
    if not others:
        return OtherChains()
    comparisons = poll(nodes.at(nodes.plan.nodes[0].name).compare_chains, every=_POLL)
    try:
        found: ChainComparison | None = await anext(comparisons)
    except QuorumkitError as error:
        return OtherChains(not_checked=[f"the other members' chains: {error.message}"])
    if found is None:
        kind = nodes.spec.consensus.kind
        return OtherChains(not_checked=[f"the other members' chains: with {kind}, nodes do not show them"])
    needed = found.height if wait else 0
    with contextlib.suppress(TimeoutError, QuorumkitError):
        async with asyncio.timeout(wait):
            while any(height < needed for height in found.same.values()):
                found = await anext(comparisons) or found
    result = OtherChains(
        [label for name, label in others.items() if found.same.get(name, -1) >= needed],
        {label: found.different[name] for name, label in others.items() if name in found.different},
    )
    if left := [label for label in others.values() if label not in (*result.same, *result.different)]:
        result.not_checked.append(f"the chain of {', '.join(left)}: not reached, or too far behind")
    return result
