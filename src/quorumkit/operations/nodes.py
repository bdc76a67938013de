"""Stops, starts and restarts single nodes of a running network."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Literal

from quorumkit.model.consensus import consensus_of
from quorumkit.model.node_status import NodeStatus
from quorumkit.operations.network import find_node
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.reporting import silent

# Stops, starts and restarts single nodes of a running network: `quorumkit node stop`, `start` and `restart`.


Change = Literal["stop", "start", "restart"]


async def change_nodes(change: Change, network: OpenNetwork, names: Sequence[str]) -> list[str]:
    """Stops, starts or restarts nodes, and returns their full names. Skips nodes that are already in that state.

    Raises:
        UsageError: there is no such node, or the platform does not support the change.
        NotRunningError: the network does not run.
    """
    chosen = [find_node(network.plan, name).name for name in names]
    match change:
        case "stop":
            await network.platform.stop(chosen, silent)
        case "start":
            await network.platform.start(chosen, silent)
        case "restart":
            await network.platform.restart(chosen)
    return chosen


def would_stop_blocks(consensus: str, statuses: Sequence[NodeStatus], without: Collection[str]) -> str | None:
    """Returns a warning if stopping these nodes would stop blocks; else None."""
    validators = sum(status.role == "validator" for status in statuses)
    up = [status.name for status in validators_up(statuses)]
    left = sum(name not in without for name in up)
    needed = consensus_of(consensus).quorum(validators) if validators else 0
    if not left < needed <= len(up):
        return None
    spare = validators - needed
    return (
        f"Blocks stop: {left} of {validators} validators would be up, but blocks need {needed}, "
        f"so {spare or 'none'} may be down."
    )


def validators_up(statuses: Sequence[NodeStatus]) -> list[NodeStatus]:
    """Returns the validators whose clients are running."""
    return [each for each in statuses if each.role == "validator" and each.started and each.state != "removed"]
