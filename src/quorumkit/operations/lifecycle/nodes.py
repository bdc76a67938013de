"""Stops, starts and restarts single nodes of a running network."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Literal

from quorumkit.errors import NodeError, WaitTimeoutError
from quorumkit.model.node_status import NodeStatus
from quorumkit.operations.waiting import SYNC_TIMEOUT
from quorumkit.platforms.handle import Nodes
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.reporting import Progress, silent

# Stops, starts and restarts single nodes of a running network: `quorumkit node stop`, `start` and `restart`.


Change = Literal["stop", "start", "restart"]

_OPENING_TIMEOUT = 60.0
"""Seconds to wait for the JSON-RPC port of a client that runs. A node that has lost blocks opens it only when it has
them again, perhaps from nodes that are stopped, so it counts as started after this time."""


async def change_nodes(change: Change, network: OpenNetwork, names: Sequence[str]) -> list[str]:
    """Stops, starts or restarts nodes, and returns their full names. Skips nodes that are already in that state.

    Raises:
        UsageError: there is no such node, or the platform does not support the change.
        NotRunningError: the network does not run.
    """
    chosen = network.chosen(names)
    match change:
        case "stop":
            await network.platform.stop(chosen, silent)
        case "start":
            await network.platform.start(chosen, silent)
        case "restart":
            await network.platform.restart(chosen)
    return chosen


async def wait_until_started(network: Nodes, names: Sequence[str], progress: Progress) -> None:
    """Waits until these nodes answer, which need not be in sync yet.

    Raises:
        NodeError: a node cannot run, or exits again and again.
        WaitTimeoutError: a client did not answer in time.
    """
    late: list[NodeStatus] = []

    def are_decided(statuses: Sequence[NodeStatus]) -> bool:
        late[:] = [status for status in statuses if status.name in names and not status.started]
        progress("starting", len(names) - len(late), len(names))
        return all(status.state == "failed" for status in late)

    is_decided = await network.until(are_decided, timeout=SYNC_TIMEOUT)
    if late:
        problems = "; ".join(f"{network.label(each.name)} did not start: {each.error or each.state}" for each in late)
        hint = f"see `quorumkit logs {network.label(late[0].name)}`"
        raise (NodeError if is_decided else WaitTimeoutError)(problems, hint=hint)
    await network.until(
        lambda statuses: not any(each.opening for each in statuses if each.name in names), timeout=_OPENING_TIMEOUT
    )


def validators_up(statuses: Sequence[NodeStatus]) -> list[NodeStatus]:
    """Returns the validators whose clients are running."""
    return [each for each in statuses if each.role == "validator" and each.started and each.state != "removed"]
