"""Commands: rules."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from quorumkit.cli.options import ListByDefault, WholeRange, directory_option, json_option, through_option
from quorumkit.cli.output import ProgressLine, print_done, print_json, print_line
from quorumkit.cli.permissions import open_voters
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.rules import GAS_LIMIT, GAS_LIMITS, RulesState

if TYPE_CHECKING:
    from quorumkit.operations.rules_votes import Voters


@click.group(cls=ListByDefault)
def rules() -> None:
    """Show the fork and the gas limit, and change the gas limit by vote.

    \b
    quorumkit rules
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
    print_line(f"fork: {state.fork}")
    print_line(_describe_gas_limit(state))
    for vote in shown["votes"]:
        count = f"{len(vote['voters'])} of {state.needed} needed"
        print_line(f"open vote for a gas limit of {vote['gas_limit']:,}: {count} ({', '.join(vote['voters'])})")


@rules.command("set")
@click.option("--gas-limit", type=WholeRange(1, GAS_LIMITS[-1]), required=True, metavar="GAS", help="Gas of a block.")
@through_option
@directory_option
@json_option
def set_(gas_limit: int, through: Path | None, directory: NetworkDirectory, as_json: bool) -> None:
    """Vote for another gas limit. More than half of the validators must vote for the same.

    Each block then moves the limit by up to 1/1024, so twice or half the limit takes about 710 blocks. If the votes of
    other operators' validators are needed, the exit code is 3; they run the same command.

    \b
    quorumkit rules set --gas-limit 2000000000
    """
    from quorumkit.operations.rules import set_gas_limit

    voters = open_voters(directory, through)
    with ProgressLine(quiet=as_json) as progress:
        outcome = asyncio.run(set_gas_limit(voters, gas_limit, progress))
    if as_json:
        print_json({"passed": outcome.passed, "voted": outcome.voted, **_as_json(voters, outcome.state)})
    elif outcome.passed:
        print_done(_describe_gas_limit(outcome.state))
    else:
        print_line(
            f"{', '.join(outcome.voted)} voted; the change needs the votes of {outcome.state.needed} validators, "
            "whose operators run the same command"
        )
    if not outcome.passed:
        raise click.exceptions.Exit(3)


def _describe_gas_limit(state: RulesState) -> str:
    from quorumkit.operations.rules import blocks_until

    text, target = f"gas limit: {state.gas_limit:,}", state.voted_gas_limit
    if target is None or target == state.gas_limit:
        return text
    return f"{text}, and {target:,} by vote after about {blocks_until(state.gas_limit, target):,} more blocks"


def _as_json(voters: Voters, state: RulesState) -> dict[str, Any]:
    nodes = {account: name for name, account in voters.accounts.items()}
    votes: dict[int, list[str]] = {}
    for vote in state.votes:
        if vote.name == GAS_LIMIT:
            votes.setdefault(vote.value, []).append(nodes.get(vote.voter, vote.voter))
    return {
        "block": state.block,
        "fork": state.fork,
        "gas_limit": state.gas_limit,
        "voted_gas_limit": state.voted_gas_limit,
        "votes": [{"gas_limit": value, "voters": names} for value, names in votes.items()],
        "needed": state.needed,
    }
