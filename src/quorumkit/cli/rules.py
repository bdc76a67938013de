"""Commands: rules."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections import defaultdict
from collections.abc import Callable
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING, Any

import click

from quorumkit.cli.options import (
    ListByDefault,
    WholeDuration,
    WholeRange,
    dry_run_option,
    json_option,
    nodes_argument,
)
from quorumkit.cli.output import ProgressLine, print_done, print_json, print_line
from quorumkit.cli.questions import asks, confirm_final
from quorumkit.cli.votes import end_if_open, outcome_json, yes_option
from quorumkit.errors import UsageError
from quorumkit.model.rules import (
    AMSTERDAM,
    AT_ONCE,
    EMPTY_BLOCK_PERIOD,
    EMPTY_BLOCK_PERIODS,
    GAS_LIMIT,
    GAS_LIMITS,
    LAST_TIME,
    Change,
    RulesState,
    describe_vote,
    format_time,
    switch_name,
    switch_version,
)

if TYPE_CHECKING:
    from quorumkit.platforms.handle import Nodes
    from quorumkit.platforms.nodes import OpenNetwork


class _Time(click.ParamType):  # type: ignore[type-arg]
    """A time in ISO 8601 with its zone, or in seconds since 1970. Operators in different zones must get the same."""

    name = "time"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        seconds = 0
        with contextlib.suppress(ValueError):
            if value.isdecimal():
                seconds = int(value)
            elif (moment := datetime.fromisoformat(value)).tzinfo:
                seconds = int(moment.timestamp())
        if not 0 < seconds <= LAST_TIME:
            self.fail(f"{value!r} is no time with a zone (2030-01-31T18:00Z) or in seconds since 1970", param, ctx)
        return seconds


@click.group(cls=ListByDefault)
def rules() -> None:
    """Show the fork, the gas limit and the period for empty blocks, and change them by vote.

    \b
    quorumkit rules
    quorumkit rules set --fork amsterdam
    quorumkit rules set --gas-limit 2000000000
    """


@rules.command("list")
@nodes_argument
@json_option
def list_(nodes: OpenNetwork, as_json: bool) -> None:
    """Show the fork, the gas limit, and open votes.

    \b
    quorumkit rules
    """
    from quorumkit.operations.governance.rules_votes import current_rules

    state = asyncio.run(current_rules(nodes))
    shown = _as_json(nodes, state)
    if as_json:
        print_json(shown)
        return
    print_line(_describe_fork(state))
    print_line(_describe_gas_limit(state))
    if state.empty_block_period:
        print_line(_describe_empty_blocks(state))
    for version in state.switches:
        print_line(_describe_switch(switch_name(version), state))
    for subject, names in (
        *((f"CometBFT {vote['version']}", vote["voters"]) for vote in shown["cometbft_votes"]),
        *((f"{AMSTERDAM} at {format_time(vote['time'])}", vote["voters"]) for vote in shown["fork_votes"]),
        *((f"a gas limit of {vote['gas_limit']:,}", vote["voters"]) for vote in shown["votes"]),
        *((f"empty blocks every {vote['seconds']} s", vote["voters"]) for vote in shown["empty_block_votes"]),
    ):
        print_line(f"open vote for {subject}: {len(names)} of {state.needed} needed ({', '.join(names)})")


@rules.command("set")
@click.option("--fork", type=click.Choice([AMSTERDAM]), help="The fork to move to. There is no way back.")
@click.option(
    "--cometbft", metavar="VERSION", help="The release that all nodes switch to together. There is no way back."
)
@click.option(
    "--at",
    type=_Time(),
    help="When the fork or the switch comes: 2030-01-31T18:00Z, or seconds since 1970.  [default: as soon as it can]",
)
@click.option("--gas-limit", type=WholeRange(1, GAS_LIMITS[-1]), metavar="GAS", help="Gas of a block.")
@click.option(
    "--empty-block-period",
    type=WholeDuration("s", WholeRange(0, EMPTY_BLOCK_PERIODS[-1])),
    help="Time between blocks while there are no transactions, such as 60s; 0 for a block in every period.",
)
@nodes_argument
@dry_run_option
@yes_option
@json_option
def set_(
    *,
    fork: str | None,
    cometbft: str | None,
    at: int | None,
    gas_limit: int | None,
    empty_block_period: int | None,
    nodes: OpenNetwork,
    dry_run: bool,
    yes: bool,
    as_json: bool,
) -> None:
    """Vote for the next fork, a version of CometBFT, another gas limit, or a period for empty blocks.

    More than half of the validators must vote for the same. A fork cannot be undone, so the command asks on a terminal.
    For a fork, the nodes restart one after the other; another vote can move its time until it has begun. The gas limit
    moves by up to 1/1024 with each block, so twice or half the limit takes about 710 blocks. If the votes of other
    operators' validators are needed, the exit code is 3; see `quorumkit votes`.

    \b
    quorumkit rules set --fork amsterdam
    quorumkit rules set --fork amsterdam --at 2030-01-31T18:00Z
    quorumkit rules set --gas-limit 2000000000
    quorumkit rules set --cometbft 0.40.1
    quorumkit rules set --empty-block-period 60s
    """
    from quorumkit.operations.governance.rules import plan_fork, set_fork, set_rule

    if [fork, gas_limit, empty_block_period, cometbft].count(None) != 3:
        raise UsageError(
            "name either --fork or --gas-limit or --empty-block-period or --cometbft",
            hint="each change has its own vote",
        )
    if at is not None and fork is None and cometbft is None:
        raise UsageError(
            "--at is the time of a fork or a switch", hint="other changes begin as soon as their vote passes"
        )
    subject: str | None
    describe: Callable[[RulesState], str]
    with ProgressLine(quiet=as_json) as progress:
        if gas_limit is not None:
            subject, describe = describe_vote(GAS_LIMIT, gas_limit), _describe_gas_limit
            change = set_rule(nodes, Change(GAS_LIMIT, gas_limit), progress, dry_run=dry_run)
        elif empty_block_period is not None:
            subject, describe = describe_vote(EMPTY_BLOCK_PERIOD, empty_block_period), _describe_empty_blocks
            seconds = max(empty_block_period, 1)  # in the contract, 0 means that there was no vote
            change = set_rule(nodes, Change(EMPTY_BLOCK_PERIOD, seconds), progress, dry_run=dry_run)
        elif cometbft is not None:
            switch = _switch(cometbft, at)
            subject, describe = describe_vote(switch.name, switch.value), partial(_describe_switch, switch.name)
            if not dry_run and asks(yes=yes, as_json=as_json):
                confirm_final(subject)
            change = set_rule(nodes, switch, progress, dry_run=dry_run)
        else:
            is_asked, describe = not dry_run and asks(yes=yes, as_json=as_json), _describe_fork
            fork_time = asyncio.run(plan_fork(nodes, at)) if dry_run or is_asked else None
            subject = describe_vote(AMSTERDAM, fork_time) if fork_time else None
            if subject and is_asked:
                confirm_final(subject)
            change = set_fork(nodes, at, progress, dry_run=dry_run)
        outcome = asyncio.run(change)
    if as_json:
        result = {"would_vote_to": subject} if dry_run else outcome_json(outcome)
        print_json(result | _as_json(nodes, outcome.state))
    elif dry_run and subject:
        print_line(f"would vote to {subject}{'; there is no way back' if fork or cometbft else ''}")
    elif outcome.passed:
        print_done(describe(outcome.state))
    end_if_open(outcome.decisions, as_json=as_json)


def _switch(version: str, at: int | None) -> Change:
    name = switch_name(version.removeprefix("v"))
    if not switch_version(name):
        raise UsageError(f"--cometbft: {version!r} is not a version", hint="name one such as 0.40.1")
    if at is not None and at <= time.time():
        raise UsageError(f"--at: {format_time(at)} is over", hint="name a later time, or none")
    return Change(name, at or AT_ONCE)


def _describe_switch(name: str, state: RulesState) -> str:
    at = state.value_of(name)
    when = f"once all members have it, or at {format_time(at)}" if at > state.time else "or later"
    return f"CometBFT: {switch_version(name)} {when}"


def _describe_fork(state: RulesState) -> str:
    planned = "" if state.fork_time is None else f", and {AMSTERDAM} by vote from {format_time(state.fork_time)}"
    return f"fork: {state.fork}{planned}"


def _describe_gas_limit(state: RulesState) -> str:
    from quorumkit.operations.governance.rules import blocks_until

    text, target = f"gas limit: {state.gas_limit:,}", state.voted_gas_limit
    if target is None or target == state.gas_limit:
        return text
    return f"{text}, and {target:,} by vote after about {blocks_until(state.gas_limit, target):,} more blocks"


def _describe_empty_blocks(state: RulesState) -> str:
    return f"empty blocks: every {state.empty_block_period or state.period:g} s"


def _as_json(nodes: Nodes, state: RulesState) -> dict[str, Any]:
    from quorumkit.operations.governance.rules_votes import labels_by_account

    labels = labels_by_account(nodes)
    votes: dict[str, dict[int, list[str]]] = defaultdict(dict)
    for change, voters in state.open_changes.items():
        votes[change.name][change.value] = [labels.get(voter, voter) for voter in voters]
    return {
        "block": state.block,
        "fork": state.fork,
        "next_fork": None if state.fork_time is None else {"fork": AMSTERDAM, "time": state.fork_time},
        "fork_votes": [{"fork": AMSTERDAM, "time": time, "voters": names} for time, names in votes[AMSTERDAM].items()],
        "gas_limit": state.gas_limit,
        "voted_gas_limit": state.voted_gas_limit,
        "votes": [{"gas_limit": value, "voters": names} for value, names in votes[GAS_LIMIT].items()],
        "empty_block_period": state.empty_block_period,
        "empty_block_votes": [{"seconds": each, "voters": names} for each, names in votes[EMPTY_BLOCK_PERIOD].items()],
        "cometbft_switches": state.switches,
        "cometbft_votes": [
            {"version": version, "time": at, "voters": names}
            for name in votes
            if (version := switch_version(name))
            for at, names in votes[name].items()
        ],
        "needed": state.needed,
    }
