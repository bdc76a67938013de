"""Continues a chain that halts because validators must not risk a second vote: `quorumkit validators resume`."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from quorumkit.errors import NodeError, RpcError, WaitTimeoutError
from quorumkit.model.node_status import HALTED, NodeStatus
from quorumkit.operations.waiting import SYNC_TIMEOUT, check_halt_is_real
from quorumkit.platforms.handle import Nodes
from quorumkit.util.reporting import Progress

_SETTLE_TIMEOUT = 30.0  # seconds for nodes that are starting to report whether they can vote


@dataclass(frozen=True)
class Resumed:
    """A validator that votes again."""

    node: str
    height: int
    """First height at which it votes."""


async def resume_validators(
    nodes: Nodes, progress: Progress, *, force: bool = False, dry_run: bool = False
) -> list[Resumed]:
    """Lets as many validators vote again as the chain needs, one after the other, and restarts them. Returns once no
    node here halts the chain; an empty list if none did. `force` skips the checks. With `dry_run`, only runs the
    checks, and returns all validators that halt the chain.

    Raises:
        NodeError: a validator does not answer, or a node is or may be ahead.
        WaitTimeoutError: a restarted validator did not come back in time.
        NotRunningError: the network does not run.
    """
    progress("waiting for the nodes")
    await nodes.until(_have_started, timeout=_SETTLE_TIMEOUT)
    resumed: list[Resumed] = []
    asked: set[str] = set()

    def next_ones(statuses: Sequence[NodeStatus]) -> list[str]:
        """A validator that has lost a vote may notice that later than the others."""
        return [status.name for status in statuses if status.figures.get(HALTED) and status.name not in asked]

    def is_over(statuses: Sequence[NodeStatus]) -> bool:
        return bool(next_ones(statuses)) or _continue(statuses, {each.node for each in resumed})

    while names := next_ones(statuses := await nodes.status()):
        if not force:
            check_halt_is_real(statuses)
        asked.update(names)
        for name in names:
            progress(f"{name}: checking that all validators answer and none is ahead")
            resumed += await _resume(nodes, name, force=force, dry_run=dry_run)
        if dry_run or not resumed:
            break
        progress("waiting for blocks")
        if not await nodes.until(is_over, timeout=SYNC_TIMEOUT):
            who = ", ".join(sorted(each.node for each in resumed))
            raise WaitTimeoutError(
                f"{who} may vote again, but blocks have not continued after {SYNC_TIMEOUT:g} s",
                hint="see `quorumkit status`; if other operators run validators, they may have to run this command too",
            )
    return resumed


async def _resume(nodes: Nodes, name: str, *, force: bool, dry_run: bool) -> list[Resumed]:
    try:
        height = await nodes.at(name).resume_voting(force=force, dry_run=dry_run)
    except RpcError as error:
        raise NodeError(
            error.message,
            hint="start all validators, or restore a backup. --force skips the checks, and can split the chain",
        ) from None
    return [] if height is None else [Resumed(name, height)]


def _have_started(statuses: Sequence[NodeStatus]) -> bool:
    return not any(status.state in ("starting", "restarting", "waiting", "syncing") for status in statuses)


def _continue(statuses: Sequence[NodeStatus], resumed: set[str]) -> bool:
    return all(status.ready if status.name in resumed else not status.figures.get(HALTED) for status in statuses)
