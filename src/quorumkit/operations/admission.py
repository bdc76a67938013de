"""Keeps the clients' own list of members (`MemberList`) up to date. Without such a list, these functions do nothing.

Operations call `remove_from_member_list` when a node leaves, and `rejoin_member_list` when it may return. The functions
that wait for nodes to start run `admit_newcomers` meanwhile.
"""

from __future__ import annotations

import contextlib
from collections.abc import Sequence

from quorumkit.errors import NodeError, QuorumkitError
from quorumkit.model.consensus import consensus_of
from quorumkit.model.network import Network, Node
from quorumkit.platforms.handle import Nodes
from quorumkit.util.tasks import poll


async def admit_newcomers(network: Nodes, *, every: float = 0.3) -> None:
    """Adds waiting nodes to the member list, one after the other, as soon as a member can. No status shows when that
    is, so the members are asked `every` so many seconds.

    Returns when no node waits, which may never happen, so the caller must cancel it. After an interruption, the next
    call continues.
    """
    if not _keeps_list(network.plan) or network.plan.spec.identities == "exchanged":
        return  # these nodes ask each other
    waiting = {node.name: node for node in network.plan.nodes}
    async for statuses in poll(network.status, every=every):
        for status in statuses:
            if status.started:
                waiting.pop(status.name, None)
        members = [node for node in network.plan.nodes if node.name not in waiting]
        for status in statuses:
            if status.state == "admitting" and (newcomer := waiting.get(status.name)):
                admission = await _ask(network, members, newcomer)
                if admission is None:
                    break
                with contextlib.suppress(QuorumkitError):  # tried again in the next round
                    await network.call(newcomer.name, "node_admitted", newcomer.name, admission)
        if not waiting:
            return


async def remove_from_member_list(network: Nodes, name: str) -> None:
    """Removes a node from the member list; does nothing with other consensus kinds. Safe to repeat.

    Raises:
        QuorumkitError: no member can remove it.
    """
    if not _keeps_list(network.plan):
        return
    gone = next(node for node in network.plan.nodes if node.name == name)
    address = consensus_of(network.plan.spec.consensus.kind).validator_address(gone.identity)
    failure: QuorumkitError = NodeError(
        f"{name}: no voting member is running that could remove it from the member list"
    )
    for status in await network.status():
        if status.name != name and status.started and status.role == "validator":
            try:
                await network.call(status.name, "node_propose", status.name, address, {}, False)
            except QuorumkitError as error:
                failure = error
            else:
                return
    raise failure


async def rejoin_member_list(network: Nodes, name: str) -> bool:
    """Makes a node that was removed from the member list join again at its next start, as an observer with its chain.
    Returns whether there is a member list.

    Raises:
        QuorumkitError: the node program does not respond.
    """
    if not _keeps_list(network.plan):
        return False
    await network.call(name, "node_dismissed", name)
    return True


def _keeps_list(network: Network) -> bool:
    return consensus_of(network.spec.consensus.kind).keeps_member_list


async def _ask(network: Nodes, members: Sequence[Node], newcomer: Node) -> str | None:
    """Asks the members to add a node to the member list. Returns the first answer, or None if no member can."""
    for member in members:
        with contextlib.suppress(QuorumkitError):
            return str(await network.call(member.name, "node_admit", member.name, str(newcomer.enode)))
    return None
