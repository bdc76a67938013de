"""Injects and heals faults across a network."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Collection, Iterable, Mapping, Sequence

from quorumkit.errors import NotRunningError, QuorumkitError, RpcError, UsageError
from quorumkit.faults.fault import Fault
from quorumkit.model.consensus import consensus_of
from quorumkit.model.network import Network
from quorumkit.model.node_status import NodeStatus
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.reporting import Progress

_AHEAD_TOGETHER = 50
"""Maximum seconds that the clocks of all validators may be ahead."""

Links = Mapping[str, Iterable[tuple[str, str]]]
"""Connections of each node, by node name: local and remote host and port."""


async def put_fault(network: OpenNetwork, fault: Fault, names: Sequence[str]) -> list[str]:
    """Injects a fault into all these nodes, or on an error into none. Returns their full names. `partition` disconnects
    them from all others, but not from each other.

    Raises:
        UsageError: there is no such node, there are no other nodes, or healing could not undo the fault.
        NotRunningError, RpcError: a node program does not answer, or refuses.
    """
    chosen = network.chosen(names)
    if fault.ahead > _AHEAD_TOGETHER:
        _check_time_stays(network.plan, await network.status(), chosen)
    if fault.kind == "partition":
        await _partition(network, fault, chosen)
    else:
        await _put(network, dict.fromkeys(chosen, fault))
    return chosen


async def heal(network: OpenNetwork, names: Sequence[str] = ()) -> dict[str, list[str]]:
    """Heals all faults of these nodes, or of all nodes, and returns their kinds by node. A partition always ends on all
    nodes, as both sides must be healed.

    Raises:
        UsageError: there is no such node.
        NotRunningError: no node program runs.
    """
    chosen = {network.node(name).name for name in names}
    statuses = {status.name: status for status in await network.status()}
    if any("partition" in statuses[name].faults for name in chosen):
        chosen |= {name for name, status in statuses.items() if "partition" in status.faults}
    nodes = [node.name for node in network.plan.nodes if not chosen or node.name in chosen]
    answers = await asyncio.gather(*(network.call(name, "node_heal", [name]) for name in nodes), return_exceptions=True)
    healed: dict[str, list[str]] = {}
    for answer in answers:
        if isinstance(answer, dict):
            healed |= {name: kinds for name, kinds in answer.items() if kinds}
        elif not isinstance(answer, NotRunningError | RpcError):
            raise answer
    if all(isinstance(answer, BaseException) for answer in answers):
        raise next(answer for answer in answers if isinstance(answer, BaseException))
    return healed


def connections_to_keep(groups: Sequence[Iterable[str]], links: Links) -> dict[str, frozenset[tuple[str, str]]]:
    """Returns the connections of each node to other nodes of its group, which a partition keeps."""
    kept = {}
    for group in groups:
        members = [*group]
        for name in members:
            others = {(remote, local) for other in members if other != name for local, remote in links.get(other, ())}
            kept[name] = frozenset(others.intersection(links.get(name, ())))
    return kept


def _check_time_stays(network: Network, statuses: Iterable[NodeStatus], chosen: Collection[str]) -> None:
    """Refuses wrong clocks that would move the chain's time, which follows the validators' clocks and never goes back.

    Raises:
        UsageError: too many validators' clocks would be ahead.
    """
    validators = [status for status in statuses if status.role == "validator"]
    ahead = [
        each
        for each in validators
        if each.name in chosen or each.faults.get("clock", {}).get("ahead", 0) > _AHEAD_TOGETHER
    ]
    maximum = consensus_of(network.spec.consensus.kind).tolerated_faults(len(validators))
    if len(ahead) > maximum:
        few = f"no more than {maximum} ahead, or all " if maximum else "them ahead "
        raise UsageError(
            f"with {len(ahead)} of {len(validators)} validators' clocks so far ahead, the chain's time "
            "would follow them, and stay ahead after healing",
            hint=f"set {few}by {_AHEAD_TOGETHER} s at most, or behind",
        )


async def _partition(network: OpenNetwork, fault: Fault, chosen: list[str]) -> None:
    network.require_all("fault partition", "both sides must drop each other's connections")
    others = [node.name for node in network.plan.nodes if node.name not in chosen]
    if not others:
        raise UsageError(f"{', '.join(chosen)}: these are all nodes", hint="name only the nodes of one side")

    async def ask(name: str) -> list[tuple[str, str]] | None:
        try:
            return [(local, remote) for local, remote in await network.call(name, "node_links", name)]
        except NotRunningError:  # a stopped node is already disconnected
            return None

    names = [*chosen, *others]
    answers = dict(zip(names, await asyncio.gather(*map(ask, names)), strict=True))
    links = {name: answer for name, answer in answers.items() if answer is not None}
    if not links:
        raise NotRunningError(f"{network.spec.name}: not running", hint="start it: quorumkit up")
    kept = connections_to_keep([chosen, others], links)
    await _put(
        network,
        {
            name: Fault(
                "partition", seconds=fault.seconds, kept=kept[name], apart=tuple(others if name in chosen else chosen)
            )
            for name in links
        },
    )


async def _put(network: OpenNetwork, faults: Mapping[str, Fault]) -> None:
    """Injects the faults into all nodes, or after an error or cancellation into none."""

    async def put(name: str) -> None:
        await network.call(name, "node_fault", name, faults[name].to_json())

    try:
        (await network.each(put, faults)).of_all()
    except (QuorumkitError, asyncio.CancelledError):
        await network.each(lambda name: network.call(name, "node_heal", [name]), faults)
        raise


async def hold_fault(network: OpenNetwork, fault: Fault, names: Sequence[str], progress: Progress) -> list[str]:
    """Puts a fault on nodes like `put_fault`, waits for the fault's `seconds`, and returns once it is healed. If
    cancelled, it heals the fault at once."""
    assert fault.seconds is not None
    chosen = await put_fault(network, fault, names)
    loop = asyncio.get_running_loop()
    until = loop.time() + fault.seconds
    try:
        while (left := until - loop.time()) > 0:
            progress(f"{fault.kind} of {', '.join(chosen)}: {round(left)} s left")
            await asyncio.sleep(min(1.0, left))
    finally:
        with contextlib.suppress(NotRunningError, RpcError):  # the network was stopped meanwhile
            await heal(network, chosen)
    return chosen
