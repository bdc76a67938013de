"""Adds nodes to the clients' own list of members (`MemberList`), and removes them. Only raft has such a list; with
other consensus kinds these functions do nothing.
"""

from __future__ import annotations

import contextlib
from collections.abc import Sequence

from quorumkit.errors import NodeError, QuorumkitError
from quorumkit.model.consensus import consensus_of
from quorumkit.model.network import Network, Node
from quorumkit.operations.waiting import wait_until_status
from quorumkit.platforms.handle import Nodes
from quorumkit.util.reporting import Progress
from quorumkit.util.tasks import background_tasks, poll

_ADMISSION_POLL = 0.3  # seconds; no status shows when a member can add a node


async def admit_newcomers(network: Nodes) -> None:
    """Adds waiting nodes to the member list, one after the other, as soon as a member can.

    Returns when no node waits, which may never happen, so the caller must cancel it. After an interruption, the next
    call continues.
    """
    if not _keeps_list(network.plan) or network.plan.spec.identities == "exchanged":
        return  # these nodes ask each other
    waiting = {node.name: node for node in network.plan.nodes}
    async for statuses in poll(network.status, every=_ADMISSION_POLL):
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


async def rejoin_member_list(network: Nodes, name: str) -> None:
    """Makes a node that was removed from the member list join again at its next start, as an observer with its chain.

    Raises:
        QuorumkitError: the node program does not respond.
    """
    if _keeps_list(network.plan):
        await network.call(name, "node_dismissed", name)


async def keep_as_observer(network: Nodes, name: str, progress: Progress) -> None:
    """Makes a node rejoin the member list as an observer. Restarts it if it is running, and waits until it is in sync.

    Raises:
        QuorumkitError: the node program does not respond, or the node is not in sync in time.
    """
    if not _keeps_list(network.plan):
        return
    runs = any(status.name == name and status.state != "stopped" for status in await network.status())
    await rejoin_member_list(network, name)
    if not runs:
        return
    await network.call(name, "node_restart", [name])
    await wait_until_synced(network, name, progress)


async def wait_until_synced(network: Nodes, name: str, progress: Progress) -> None:
    """Waits until a node that has just started is in sync. Adds it to the member list if needed.

    Raises:
        NotRunningError, WaitTimeoutError: see `wait_until_status`.
    """
    progress(f"waiting until {name} is in sync")
    async with background_tasks(admit_newcomers(network)):
        await wait_until_status(network, name, lambda status: status.ready, "not in sync", progress)


def _keeps_list(network: Network) -> bool:
    return consensus_of(network.spec.consensus.kind).has_fixed_addresses


async def _ask(network: Nodes, members: Sequence[Node], newcomer: Node) -> str | None:
    """Asks the members to add a node to the member list. Returns the first answer, or None if no member can."""
    for member in members:
        with contextlib.suppress(QuorumkitError):
            return str(await network.call(member.name, "node_admit", member.name, str(newcomer.enode)))
    return None
