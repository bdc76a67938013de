"""Waits until the nodes of a network reach a state, or its gateway answers."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Sequence

from quorumkit.errors import (
    NodeError,
    WaitTimeoutError,
)
from quorumkit.model.health import (
    NOT_READY,
    PEERS_MISSING,
    SLOW_BLOCK,
    UNKNOWN_MEMBER,
    causes_in,
    label_of,
    problems_in,
)
from quorumkit.model.node_status import HALTED, NodeStatus, SyncProgress
from quorumkit.model.spec import NetworkSpec, gateway_url
from quorumkit.operations.admission import admit_newcomers
from quorumkit.platforms.handle import Nodes
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.platforms.remote import UrlNodes
from quorumkit.util.reporting import Progress, silent
from quorumkit.util.tasks import background_tasks

SYNC_TIMEOUT = 180.0
"""Seconds that a restarted node may take to be in sync, or to make progress towards it."""

_STATE_RATE = 300_000  # bytes a second on a slow machine
_SHORTCOMINGS = frozenset({NOT_READY, PEERS_MISSING, SLOW_BLOCK})
"""Problems that `_shortcoming` describes already."""
_NAMED = 4  # how many late nodes to name


def startup_timeout(nodes: int) -> float:
    """Default time limit of `up`, in seconds."""
    return 60.0 + 6.0 * nodes


def _state_seconds(network: OpenNetwork) -> float:
    """Time for a new node to write the accounts of `genesis.state` to its chain, which shows no progress."""
    state = network.directory.genesis_state
    return state.stat().st_size / _STATE_RATE if state.is_file() else 0.0


async def wait_until_complete(
    network: OpenNetwork, progress: Progress, *, timeout: float | None = None, answering: asyncio.Event | None = None
) -> list[NodeStatus]:
    """Waits until every node is connected to all its peers and has a new block. Sets `answering` earlier, when all
    clients answer. `timeout` is in seconds; by default, it is `startup_timeout`, counted from the last progress of a
    node that catches up. A single member's node need not have all its
    peers, as their operators may have stopped them.

    Raises:
        NodeError: a node cannot run, or blocks cannot continue; the message says why.
        WaitTimeoutError: the time is over; the message names the late nodes and what they lack.
    """
    statuses: list[NodeStatus] = []
    # A denied node with its own keys may be lost for good, or may not know that it is denied.
    denied = network.spec.nodes.denied if network.spec.identities == "exchanged" else ()
    total = sum(node.ordinal not in denied for node in network.plan.nodes)
    limit, syncing = timeout or startup_timeout(total) + total * _state_seconds(network), SyncProgress()
    clock = asyncio.get_running_loop().time
    began = clock()
    try:
        async with (
            background_tasks(admit_newcomers(network)),
            asyncio.timeout(limit) as end,
            contextlib.aclosing(network.watch()) as changes,
        ):
            async for reported in changes:
                statuses = [status for status in reported if status.ordinal not in denied]
                if syncing.has_advanced(statuses) and timeout is None:
                    end.reschedule(clock() + limit)
                ready = sum(_is_complete(status) or (status.ready and not network.controls_all) for status in statuses)
                if answering and all(status.block is not None or status.state == "removed" for status in statuses):
                    answering.set()
                stage, passed = _stage(statuses)
                progress(syncing.text or stage, passed, total)
                failed = [status for status in statuses if status.state == "failed"]
                if failed:
                    raise NodeError(
                        "; ".join(f"{status.name}: {status.error}" for status in failed),
                        hint=f"see `quorumkit logs {failed[0].name}`; `quorumkit down` stops the rest",
                    )
                if reason := next(filter(None, (status.figures.get(HALTED) for status in statuses)), None):
                    check_halt_is_real(statuses)
                    raise NodeError(reason, hint="the nodes keep running; `quorumkit down` stops them")
                for status, problem in problems_in(statuses):
                    if problem.kind.fails_up and (status.ready or not problem.needs_sync):
                        raise NodeError(f"{label_of(status)}: {problem.text}", hint=problem.remedy)
                if ready == total:
                    return reported
    except TimeoutError:
        pass
    missing: dict[str, list[str]] = {}
    for status in statuses:
        if not _is_complete(status):
            missing.setdefault(_shortcoming(status), []).append(status.name)
    late = [f"{', '.join(names)} {'is' if len(names) == 1 else 'are'} {text}" for text, names in missing.items()]
    late += dict.fromkeys(str(each) for _, each in causes_in(statuses) if each.code not in _SHORTCOMINGS)
    raise WaitTimeoutError(
        f"not complete after {timeout or round(clock() - began):g} s: {'; '.join(late) or 'no node answered'}",
        hint="the network keeps running: see `quorumkit status` and `quorumkit logs NODE`; `quorumkit down` stops it",
    )


def check_halt_is_real(statuses: Sequence[NodeStatus]) -> None:
    """Checks that no node sees a halt only because its backup is older than the other validators.

    Raises:
        NodeError: members that such a node does not know have contacted it, so its vote could begin a second chain.
    """
    for status, problem in problems_in(statuses):
        if problem.code == UNKNOWN_MEMBER and status.figures.get(HALTED):
            raise NodeError(
                f"{label_of(status)} must not vote, as the chain may have continued without it: {problem.text}",
                hint=f"{problem.remedy}. Only if that node is no member, run `quorumkit validators resume --force`",
            )


async def wait_until_synced(network: Nodes, name: str, progress: Progress) -> None:
    """Waits until a node that has just started is in sync. Adds it to the member list if needed.

    Raises:
        NotRunningError, WaitTimeoutError: see `wait_until_status`.
    """
    progress(f"waiting until {network.label(name)} is in sync")
    async with background_tasks(admit_newcomers(network)):
        await wait_until_status(network, name, lambda status: status.ready, "not in sync", progress)


async def wait_until_status(
    network: Nodes, name: str, is_so: Callable[[NodeStatus], bool], fallback: str, progress: Progress = silent
) -> None:
    """Waits until a node's status meets a condition; `fallback` describes the failure, such as "not in sync".

    Raises:
        NotRunningError: the network has stopped.
        WaitTimeoutError: the condition is not met in time.
    """
    status: NodeStatus | None = None

    def is_met(statuses: Sequence[NodeStatus]) -> bool:
        nonlocal status
        status = next(one for one in statuses if one.name == name)
        return is_so(status)

    if not await network.until(is_met, timeout=SYNC_TIMEOUT, progress=progress):
        raise WaitTimeoutError(
            f"{name}: {fallback} after {SYNC_TIMEOUT:g} s{f': {status.line()}' if status else ''}",
            hint=f"see `quorumkit logs {name}`; run the same command again to continue",
        )


def _is_complete(status: NodeStatus) -> bool:
    """Whether `up` need not wait for the node. A node that was removed from the member list never gets peers."""
    return status.complete or status.state == "removed"


def _stage(statuses: list[NodeStatus]) -> tuple[str, int]:
    """Returns the current stage with its late nodes, and how many nodes have passed it."""
    stages: list[tuple[str, Callable[[NodeStatus], bool]]] = [
        ("exchanging identities", lambda status: status.state == "exchanging"),
        ("admitting new members", lambda status: status.state == "admitting"),
        ("starting clients", lambda status: status.state in ("starting", "stopped", "restarting")),
        ("waiting for peers", lambda status: (status.peers or 0) < status.expected_peers),
        ("waiting for blocks", lambda status: not _is_complete(status)),
    ]
    for stage, is_late in stages:
        if late := [status.name for status in statuses if is_late(status)]:
            return stage + _names(late, len(statuses)), len(statuses) - len(late)
    return stages[-1][0], len(statuses)


def _names(late: list[str], total: int) -> str:
    """Lists the late nodes, unless all are late."""
    if len(late) == total:
        return ""
    return ": " + ", ".join(late if len(late) <= _NAMED else [*late[: _NAMED - 1], f"{len(late) - _NAMED + 1} more"])


def _shortcoming(status: NodeStatus) -> str:
    text = f"{status.state} with {status.peers or 0} of {status.expected_peers} peers"
    why = status.error or status.figures.get("waits_for")
    return f"{text} ({why})" if why else text


# Waits for the gateway, which answers once it has found a ready node.


_TIMEOUT = 30.0  # seconds


async def wait_for_gateway(spec: NetworkSpec) -> None:
    """Waits until the network's gateway answers, if it has one.

    Raises:
        NodeError: the gateway does not answer.
    """
    if url := gateway_url(spec):
        # The gateway keeps a client with its first node, which may be a validator if it has not seen the observers yet.
        # With a path of its own, this request does not make that choice for the programs on this machine.
        async with UrlNodes([f"{url}/quorumkit-up"]).connections(wait=_TIMEOUT) as clients:
            for reason in clients.reasons.values():
                log = "`docker compose logs gateway`" if spec.runtime == "compose" else ".state/logs/gateway.log"
                raise NodeError(
                    f"the nodes run, but their gateway does not answer: {reason}", hint=f"see its log: {log}"
                )
