"""Stops, starts and restarts single nodes of a running network."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Literal

from quorumkit.errors import NodeError, NotRunningError, QuorumkitError, RpcError, WaitTimeoutError
from quorumkit.model.consensus import consensus_of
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
        hint = f"see `quorumkit logs {network.label(late[0].name)}{network.option}`"
        raise (NodeError if is_decided else WaitTimeoutError)(problems, hint=hint)
    await network.until(
        lambda statuses: not any(each.opening for each in statuses if each.name in names), timeout=_OPENING_TIMEOUT
    )


_RECENT_BLOCKS = 5


@dataclass(frozen=True)
class OtherValidators:
    """The numbers of validators that other operators run."""

    total: int = 0
    active: int = 0
    """Those that signed one of the latest blocks, and still answer if these are old."""


async def other_validators(network: Nodes) -> OtherValidators:
    """Asks a member's node about the validators whose statuses a command cannot see. There are none in a directory
    with all nodes, and none are known while the member's node does not answer."""
    if network.controls_all:
        return OtherValidators()
    node = network.plan.nodes[0]
    try:
        count = len((await network.at(node.name).validators()).validators)
        chain = await network.at(node.name).validators(max(_RECENT_BLOCKS, count))  # some take turns to sign
    except (NotRunningError, RpcError):
        return OtherValidators()
    own = consensus_of(network.spec.consensus.kind).validator_address(node.identity).lower()
    others = [each for each in chain.validators if each.address.lower() != own]
    active = [each.address.lower() for each in others if each.signed or each.proposed or not chain.blocks]
    return OtherValidators(len(others), await _still_up(network, active))


async def _still_up(network: Nodes, signers: Sequence[str]) -> int:
    """Returns how many of the validators that signed the latest blocks can be up. On a chain that sleeps, these blocks
    may be minutes old, so the node asks its peers."""
    node = network.plan.nodes[0]
    with contextlib.suppress(QuorumkitError):  # only `bft` can ask
        (status,) = await network.status()
        if status.idle_period or not network.spec.consensus.empty_blocks:
            answering = {peer.validator for peer in await network.at(node.name).fork_support()}
            not_asked = sum(not each.denied for each in network.members) - 1 - len(network.plan.peers_of(node))
            return min(len(signers), len(answering.intersection(signers)) + max(0, not_asked))
    return len(signers)


def would_stop_blocks(
    consensus: str, statuses: Sequence[NodeStatus], without: Collection[str], others: OtherValidators | None = None
) -> str | None:
    """Returns a warning if stopping these nodes would stop blocks; else None."""
    others = others or OtherValidators()
    validators = sum(status.role == "validator" for status in statuses) + others.total
    up = [status.name for status in validators_up(statuses)]
    left = sum(name not in without for name in up) + others.active
    needed = consensus_of(consensus).quorum(validators) if validators else 0
    if not left < needed <= len(up) + others.active:
        return None
    spare = validators - needed
    return (
        f"Blocks stop: {left} of {validators} validators would be up, but blocks need {needed}, "
        f"so {spare or 'none'} may be down."
    )


def validators_up(statuses: Sequence[NodeStatus]) -> list[NodeStatus]:
    """Returns the validators whose clients are running."""
    return [each for each in statuses if each.role == "validator" and each.started and each.state != "removed"]
