"""Changes the rules of a running network by the validators' votes."""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections import Counter
from collections.abc import Mapping, Sequence

from quorumkit.errors import NodeError, QuorumkitError, UsageError, WaitTimeoutError
from quorumkit.model.rules import (
    AMSTERDAM,
    EMPTY_BLOCK_PERIOD,
    RESTART_TURN,
    Change,
    RulesState,
    format_time,
    switch_version,
)
from quorumkit.operations.governance.cometbft_switch import set_cometbft
from quorumkit.operations.governance.rules_votes import (
    Outcome,
    RuleMotion,
    current_rules,
    newest,
    require_feature,
    rules_of_each,
    vote,
)
from quorumkit.platforms.handle import Nodes
from quorumkit.util.reporting import Progress
from quorumkit.util.tasks import until

_STEP = 1 / 1024
"""Share by which one block can change the gas limit (EIP-1559)."""

MIN_NOTICE = 10
"""Seconds from a vote to its fork at least. A time that is over when the vote passes has no effect."""
_VOTING_BLOCKS = 5  # for the deployment of the rules contract, and the votes
_MAX_RESTARTS = 90.0  # seconds for all restarts, if the user names no time; large networks have shorter turns
_RESTART_TIMEOUT = 60.0  # seconds after the last turn
_POLL = 1.0  # seconds


async def set_rule(nodes: Nodes, change: Change, progress: Progress, *, dry_run: bool = False) -> Outcome:
    """Votes for a change with the checks of its kind, for its proposer and for those who approve it. `dry_run` only
    runs the checks.

    Raises:
        UsageError: the value is out of range, or would have no effect in this network.
        NodeError: a node does not answer, or runs a release that would ignore the vote; or see `vote`.
    """
    name, value, rule = change.name, change.value, change.rule
    if name == AMSTERDAM:
        return await set_fork(nodes, value, progress, dry_run=dry_run)
    if version := switch_version(name):
        return await set_cometbft(nodes, version, value, progress, dry_run=dry_run)
    if value and value not in rule.values:  # 0 switches a rule off, which every release can follow
        raise UsageError(
            f"--{rule.id.rstrip('-')}: {value:,} is not between {rule.values[0]:,} and {rule.values[-1]:,}",
            hint="the nodes would ignore such a vote",
        )
    progress("asking the nodes")
    state = await (require_feature(nodes, rule.feature) if rule.feature and value else current_rules(nodes))
    if name == EMPTY_BLOCK_PERIOD and value and state.blocks_on_demand:
        raise UsageError(
            "--empty-block-period: this network makes no empty blocks", hint="it has consensus.empty_blocks: false"
        )
    return Outcome(state) if dry_run else await vote(nodes, RuleMotion(nodes, name, value), progress)


def blocks_until(limit: int, target: int) -> int:
    """Returns about how many blocks the gas limit needs to reach a target."""
    return math.ceil(math.log(target / limit) / math.log(1 + _STEP if target > limit else 1 - _STEP))


async def plan_fork(nodes: Nodes, at: int | None) -> int | None:
    """Checks a vote for Amsterdam, and returns its time in seconds since 1970; None if the fork has begun. Without
    `at`, chooses the earliest time that leaves each validator its turn. Changes nothing.

    Raises:
        UsageError: the time is too near, or is missing although other operators must vote too.
        NodeError: a validator lacks the fork, or too few answer.
    """
    states = (await rules_of_each(nodes)).answers
    state = newest(states)
    if state.fork == AMSTERDAM:
        return None
    if at is not None and at != state.fork_time and at < _now(state) + MIN_NOTICE:
        raise UsageError(
            f"--at: {format_time(at)} is over, or less than {MIN_NOTICE} s away", hint="name a later time, or none"
        )
    await _require_fork(nodes, states)
    return at or _earliest_time(state, own_votes=sum(each.account in state.validators for each in states.values()))


async def set_fork(nodes: Nodes, at: int | None, progress: Progress, *, dry_run: bool = False) -> Outcome:
    """Votes for Amsterdam to begin at the time of `plan_fork`, and waits until the nodes have restarted for it. Without
    `at`, waits for the fork too. `dry_run` only runs the checks.

    Raises:
        UsageError, NodeError: see `plan_fork` and `vote`; or the votes came too late.
        WaitTimeoutError: a node has not restarted in time.
    """
    progress("asking the nodes")
    fork_time = await plan_fork(nodes, at)
    states = (await rules_of_each(nodes)).answers
    state = newest(states)
    if fork_time is None or dry_run:
        return Outcome(state)
    outcome = await vote(nodes, RuleMotion(nodes, AMSTERDAM, fork_time), progress)
    if not outcome.passed:
        return outcome
    if outcome.state.fork != AMSTERDAM and outcome.state.fork_time is None:
        raise NodeError(
            f"the votes passed after {format_time(fork_time)}, and so have no effect",
            hint="repeat the command, with a later time in --at",
        )
    until_fork = at is None and fork_time <= _now(state) + _notice(state)
    try:
        async with asyncio.timeout(_notice(state) + RESTART_TURN * len(state.validators) + _RESTART_TIMEOUT):
            state = await _wait_for_nodes(nodes, [*states], fork_time, progress, until_fork=until_fork)
    except TimeoutError:
        raise WaitTimeoutError(
            f"{AMSTERDAM} is set for {format_time(fork_time)}, but not all nodes have followed yet",
            hint="see `quorumkit status`; a node follows by itself once it runs",
        ) from None
    return Outcome(state, outcome.decisions)


async def _require_fork(nodes: Nodes, states: Mapping[str, RulesState]) -> None:
    """Checks that no validator and none of these nodes lacks the fork. Validators that are away follow later, so they
    must be few enough for blocks to continue without them."""
    lacking = {name for name, state in states.items() if AMSTERDAM not in state.features}
    ready = set()
    found = await nodes.each(lambda name: nodes.at(name).fork_support(), states.keys() - lacking)
    for support in found.of_all().values():
        lacking |= {each.node for each in support if not each.has_fork and (each.validator or each.node in nodes.own)}
        ready |= {each.validator for each in support if each.has_fork and each.validator}
    if lacking:
        raise NodeError(
            f"{', '.join(map(nodes.label, sorted(lacking)))}: the release or the client lacks {AMSTERDAM}",
            hint="update it (quorumkit up --restart, quorumkit upgrade); nothing was changed",
        )
    if 3 * len(ready) <= 2 * (count := len(newest(states).validators)):
        raise NodeError(
            f"only {len(ready)} of {count} validators report that they have {AMSTERDAM}; more than two thirds must",
            hint="start the others, see `quorumkit status`; nothing was changed",
        )


def _earliest_time(state: RulesState, *, own_votes: int) -> int:
    """Returns the time to vote for if the user names none."""
    now = _now(state)
    earliest = now + _notice(state)
    if state.fork_time is not None and state.fork_time <= earliest:
        return state.fork_time
    if own_votes >= state.needed:
        return earliest
    proposed = Counter(each.value for each in state.votes if each.name == AMSTERDAM and each.value >= now + MIN_NOTICE)
    if agreed := max(proposed, key=proposed.__getitem__, default=state.fork_time):
        return agreed
    raise UsageError(
        f"the fork needs the votes of {state.needed} validators, and {own_votes} can vote here",
        hint="agree on a time with the other operators, and name it with --at",
    )


async def _wait_for_nodes(
    nodes: Nodes, names: Sequence[str], fork_time: int, progress: Progress, *, until_fork: bool
) -> RulesState:
    """Waits until these nodes run with the time of the fork, and with `until_fork` until they have its first block."""

    async def look() -> RulesState | None:
        states = (await nodes.each(lambda name: nodes.at(name).rules(), names)).answers
        ready = [name for name, state in states.items() if state.client_fork_time == fork_time]
        forked = [name for name in ready if states[name].fork == AMSTERDAM]
        if len(forked if until_fork else ready) == len(names):
            return newest(states)
        left = fork_time - time.time()
        if len(ready) < len(names):
            progress("restarting the nodes in turn", len(ready), len(names))
        elif forked or left > -2 * _POLL:
            progress(f"{AMSTERDAM} begins in {max(left, 0):.0f} s")
        elif validators := [name for name in ready if states[name].account in states[name].validators]:
            with contextlib.suppress(QuorumkitError):  # no block has come, as when blocks are created on demand
                await nodes.at(validators[0]).change_rules("touch")
        return None

    return await until(look, every=_POLL)


def _notice(state: RulesState) -> int:
    """Returns the seconds that the votes and the restarts need."""
    restarts = min(RESTART_TURN * (len(state.validators) + 2), _MAX_RESTARTS)
    return math.ceil(restarts + _VOTING_BLOCKS * max(state.period, 1))


def _now(state: RulesState) -> int:
    """Returns the present time, or the chain's if that is ahead."""
    return max(math.ceil(time.time()), state.time)
