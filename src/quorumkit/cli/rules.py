"""Commands: rules."""

from __future__ import annotations

import asyncio
import contextlib
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from quorumkit.cli.options import (
    ListByDefault,
    WholeDuration,
    WholeRange,
    directory_option,
    json_option,
    through_option,
)
from quorumkit.cli.output import ProgressLine, print_done, print_json, print_line
from quorumkit.cli.permissions import open_voters
from quorumkit.errors import UsageError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.rules import (
    AMSTERDAM,
    EMPTY_BLOCK_PERIOD,
    EMPTY_BLOCK_PERIODS,
    GAS_LIMIT,
    GAS_LIMITS,
    LAST_TIME,
    RulesState,
    format_time,
)

if TYPE_CHECKING:
    from quorumkit.operations.rules_votes import Voters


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
@through_option
@directory_option
@json_option
def list_(through: Path | None, directory: NetworkDirectory, as_json: bool) -> None:
    """Show the fork, the gas limit, and open votes.

    \b
    quorumkit rules
    """
    voters = open_voters(directory, through)
    state = asyncio.run(voters.state())
    shown = _as_json(voters, state)
    if as_json:
        print_json(shown)
        return
    print_line(_describe_fork(state))
    print_line(_describe_gas_limit(state))
    if state.empty_block_period:
        print_line(_describe_empty_blocks(state))
    for subject, names in (
        *((f"{AMSTERDAM} at {format_time(vote['time'])}", vote["voters"]) for vote in shown["fork_votes"]),
        *((f"a gas limit of {vote['gas_limit']:,}", vote["voters"]) for vote in shown["votes"]),
        *((f"empty blocks every {vote['seconds']} s", vote["voters"]) for vote in shown["empty_block_votes"]),
    ):
        print_line(f"open vote for {subject}: {len(names)} of {state.needed} needed ({', '.join(names)})")


@rules.command("set")
@click.option("--fork", type=click.Choice([AMSTERDAM]), help="The fork to move to. There is no way back.")
@click.option(
    "--at",
    type=_Time(),
    help="When the fork begins: 2030-01-31T18:00Z, or seconds since 1970.  [default: once the nodes have restarted]",
)
@click.option("--gas-limit", type=WholeRange(1, GAS_LIMITS[-1]), metavar="GAS", help="Gas of a block.")
@click.option(
    "--empty-block-period",
    type=WholeDuration("s", WholeRange(0, EMPTY_BLOCK_PERIODS[-1])),
    help="Time between blocks while there are no transactions, such as 60s; 0 for a block in every period.",
)
@through_option
@directory_option
@json_option
def set_(
    *,
    fork: str | None,
    at: int | None,
    gas_limit: int | None,
    empty_block_period: int | None,
    through: Path | None,
    directory: NetworkDirectory,
    as_json: bool,
) -> None:
    """Vote for the next fork, another gas limit, or a period for empty blocks.

    More than half of the validators must vote for the same.
    For a fork, the nodes restart one after the other; another vote can move its time until it has begun. The gas limit
    moves by up to 1/1024 with each block, so twice or half the limit takes about 710 blocks. If the votes of other
    operators' validators are needed, the exit code is 3; they run the same command.

    \b
    quorumkit rules set --fork amsterdam
    quorumkit rules set --fork amsterdam --at 2030-01-31T18:00Z
    quorumkit rules set --gas-limit 2000000000
    quorumkit rules set --empty-block-period 60s
    """
    from quorumkit.operations.rules import set_empty_block_period, set_fork, set_gas_limit

    if [fork, gas_limit, empty_block_period].count(None) != 2:
        raise UsageError(
            "name either --fork or --gas-limit or --empty-block-period", hint="each change has its own vote"
        )
    if at is not None and fork is None:
        raise UsageError("--at is the time of a fork", hint="other changes begin as soon as their vote passes")
    voters = open_voters(directory, through)
    with ProgressLine(quiet=as_json) as progress:
        if gas_limit is not None:
            change, describe = set_gas_limit(voters, gas_limit, progress), _describe_gas_limit
        elif empty_block_period is not None:
            change, describe = set_empty_block_period(voters, empty_block_period, progress), _describe_empty_blocks
        else:
            change, describe = set_fork(voters, at, progress), _describe_fork
        outcome = asyncio.run(change)
    if as_json:
        print_json({"passed": outcome.passed, "voted": outcome.voted, **_as_json(voters, outcome.state)})
    elif outcome.passed:
        print_done(describe(outcome.state))
    else:
        print_line(
            f"{', '.join(outcome.voted)} voted; the change needs the votes of {outcome.state.needed} validators, "
            "whose operators run the same command"
        )
    if not outcome.passed:
        raise click.exceptions.Exit(3)


def _describe_fork(state: RulesState) -> str:
    planned = "" if state.fork_time is None else f", and {AMSTERDAM} by vote from {format_time(state.fork_time)}"
    return f"fork: {state.fork}{planned}"


def _describe_gas_limit(state: RulesState) -> str:
    from quorumkit.operations.rules import blocks_until

    text, target = f"gas limit: {state.gas_limit:,}", state.voted_gas_limit
    if target is None or target == state.gas_limit:
        return text
    return f"{text}, and {target:,} by vote after about {blocks_until(state.gas_limit, target):,} more blocks"


def _describe_empty_blocks(state: RulesState) -> str:
    return f"empty blocks: every {state.empty_block_period or state.period:g} s"


def _as_json(voters: Voters, state: RulesState) -> dict[str, Any]:
    nodes = {account: name for name, account in voters.accounts.items()}
    votes: dict[str, dict[int, list[str]]] = {GAS_LIMIT: {}, AMSTERDAM: {}, EMPTY_BLOCK_PERIOD: {}}
    for vote in state.votes:
        is_void = vote.name == AMSTERDAM and (state.fork == AMSTERDAM or vote.value <= state.time)
        if vote.name in votes and not is_void:
            votes[vote.name].setdefault(vote.value, []).append(nodes.get(vote.voter, vote.voter))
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
        "needed": state.needed,
    }
