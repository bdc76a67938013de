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
    resumed, statuses = [], await nodes.status()
    if not force:
        check_halt_is_real(statuses)
    for name in [status.name for status in statuses if status.figures.get(HALTED)]:
        progress(f"{name}: checking that all validators answer and none is ahead")
        try:
            height = await nodes.at(name).resume_voting(force=force, dry_run=dry_run)
        except RpcError as error:
            raise NodeError(
                error.message,
                hint="start all validators, or restore a backup. --force skips the checks, and can split the chain",
            ) from None
        if height is not None:
            resumed.append(Resumed(name, height))
    if resumed and not dry_run:
        progress("waiting for blocks")
        names = {each.node for each in resumed}
        if not await nodes.until(lambda statuses: _continue(statuses, names), timeout=SYNC_TIMEOUT):
            raise WaitTimeoutError(
                f"{', '.join(sorted(names))} may vote again, but blocks have not continued after {SYNC_TIMEOUT:g} s",
                hint="see `quorumkit status`; if other operators run validators, they may have to run this command too",
            )
    return resumed


def _have_started(statuses: Sequence[NodeStatus]) -> bool:
    return not any(status.state in ("starting", "restarting", "waiting", "syncing") for status in statuses)


def _continue(statuses: Sequence[NodeStatus], resumed: set[str]) -> bool:
    return all(status.ready if status.name in resumed else not status.figures.get(HALTED) for status in statuses)
