"""Votes on the common switch to a release of CometBFT. Nodes vote by themselves once all members have the release."""

from __future__ import annotations

import time
from collections.abc import Sequence

from quorumkit.errors import NodeError, UsageError, WaitTimeoutError
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.rules import AT_ONCE, COMETBFT, switch_name
from quorumkit.model.software import versions_in
from quorumkit.model.values import minor_line
from quorumkit.model.versions import FIRST_COMETBFT, is_at_least
from quorumkit.operations.governance.rules_votes import Outcome, RuleMotion, require_feature, vote
from quorumkit.operations.waiting import SYNC_TIMEOUT
from quorumkit.platforms.handle import Nodes
from quorumkit.util.reporting import Progress

_REPORT_TIMEOUT = 6.0  # seconds for each member, in which a node asks all its peers for their versions again


async def set_cometbft(nodes: Nodes, version: str, at: int, progress: Progress, *, dry_run: bool = False) -> Outcome:
    """Votes for all nodes to switch to a version at a time in seconds since 1970, or `AT_ONCE`. If the switch is due,
    waits until this operator's nodes have made it. `dry_run` only runs the checks.

    Raises:
        UsageError: the version is of another minor line, or before the network's.
        NodeError: a node runs an earlier release, or too few validators have the version; or see `vote`.
        WaitTimeoutError: a node has not switched in time.
    """
    if minor_line(version) != (line := minor_line(FIRST_COMETBFT)):
        raise UsageError(f"--cometbft: {version} is not a patch release of {line}", hint="no node could run it")
    progress("asking the nodes")
    state, statuses = await require_feature(nodes, COMETBFT, allow_stopped=True), await nodes.status()
    started = {status.name for status in statuses if status.started and status.name in nodes.own}
    own = {name: each for name, each in versions_in(statuses).items() if name in started}
    if later := [each.agreed for each in own.values() if not is_at_least(version, each.agreed)]:
        raise UsageError(f"--cometbft: the network has switched to {later[0]}", hint="there is no way back")
    outcome, is_due = Outcome(state), AT_ONCE <= at <= max(time.time(), state.time)
    if not any(each.agreed == version for each in own.values()):
        if is_due:
            await _require_quorum(nodes, statuses, version)
        if not dry_run:
            outcome = await vote(nodes, RuleMotion(nodes, switch_name(version), at), progress)
    if is_due and outcome.passed and not dry_run:
        progress(f"switching to CometBFT {version}")
        await _wait_for_switch(nodes, [name for name, each in own.items() if each.has(version)], version)
    return outcome


async def _require_quorum(nodes: Nodes, statuses: Sequence[NodeStatus], version: str) -> None:
    roster = await nodes.roster(statuses)

    def lacking(statuses: Sequence[NodeStatus]) -> list[str]:
        ready = {name for name, each in versions_in(statuses).items() if each.has(version)}
        others = (seat for seat in roster.seats if not (seat.holder and seat.holder.name in ready))
        return [seat.holder.label if seat.holder else seat.account for seat in others]

    spare, timeout = len(roster.seats) - roster.quorum, _REPORT_TIMEOUT * len(roster.members)
    if not await nodes.until(lambda statuses: len(lacking(statuses)) <= spare, timeout=timeout):
        raise NodeError(
            f"blocks need {roster.quorum} validators with CometBFT {version}, and these do not report it: "
            + ", ".join(lacking(await nodes.status())),
            hint="have them install it first, or name a later time with --at; nothing was changed",
        )


async def _wait_for_switch(nodes: Nodes, names: Sequence[str], version: str) -> None:
    def has_switched(statuses: Sequence[NodeStatus]) -> bool:
        own = (versions_in([each]).get(each.name) if each.ready else None for each in statuses if each.name in names)
        return all(each and is_at_least(each.cometbft, version) for each in own)

    if not await nodes.until(has_switched, timeout=SYNC_TIMEOUT):
        raise WaitTimeoutError(
            f"the validators have decided on CometBFT {version}, but not all nodes run it yet",
            hint="see `quorumkit status`; a node follows by itself once it runs",
        )
