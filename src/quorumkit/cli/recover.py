"""Commands: recover plan, sign, apply."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import click

from quorumkit.cli.options import Seconds, json_option, nodes_argument, nodes_option
from quorumkit.cli.output import ProgressLine, print_done, print_json, print_line, warn
from quorumkit.model.advice import quoted

if TYPE_CHECKING:
    from quorumkit.platforms.nodes import OpenNetwork

_INCOMPLETE = 3
_plan_argument = click.argument("path", metavar="FILE", type=click.Path(path_type=Path, exists=True, dir_okay=False))


@click.group()
def recover() -> None:
    """Continue a chain that has lost too many validators for good.

    Blocks, receipts, private contracts, roles and the chain id stay. All surviving validators must sign, and the lost
    ones can never return. If they only need a restart or a backup, do that instead.

    \b
    quorumkit recover plan --without node3,node4
    quorumkit recover sign recovery.json
    quorumkit recover apply recovery.json
    """


@recover.command()
@click.option(
    "--without", required=True, multiple=True, metavar="NAME,NAME", help="The lost validators: names or accounts."
)
@click.option(
    "--output",
    type=click.Path(path_type=Path, dir_okay=False),
    default="recovery.json",
    show_default=True,
    metavar="FILE",
    help="The file for the plan.",
)
@nodes_argument
@json_option
def plan(nodes: OpenNetwork, without: Sequence[str], output: Path, as_json: bool) -> None:
    """Write the plan of a recovery, and say what it would do. Changes no node's files.

    \b
    quorumkit recover plan --without node3,node4
    """
    from quorumkit.operations.membership.recovery import blocking_parties, label, plan_recovery, waiting_contracts

    names = [name.strip() for text in without for name in text.split(",") if name.strip()]
    with ProgressLine(quiet=as_json) as progress:
        recovery = asyncio.run(plan_recovery(nodes, names, output, progress))
        contracts = asyncio.run(waiting_contracts(nodes, recovery))
    if as_json:
        print_json({"file": str(output.absolute()), "recovery": recovery.to_json(), "waiting_contracts": contracts})
        return
    survivors = label(nodes, recovery.survivors)
    print_done(f"{output}: the chain would continue after block {recovery.block} with {survivors} as its validators")
    print_line(f"{label(nodes, recovery.lost)} would lose their seats and roles, and be refused for good")
    _show_contracts(nodes, contracts)
    for name in blocking_parties(nodes, recovery):
        warn(f"no private contract can be created while transaction_manager.always_for names {name}")
    print_line(f"next, {survivors} must sign this file: quorumkit recover sign {quoted(output)}")


@recover.command()
@_plan_argument
@nodes_option
@json_option
def sign(nodes: OpenNetwork, path: Path, as_json: bool) -> None:
    """Add the signatures of your surviving validators to a plan.

    Pass the file on to the next survivor. Exits with 3 while signatures are missing.

    \b
    quorumkit recover sign recovery.json
    """
    from quorumkit.operations.membership.recovery import label, sign_recovery

    with ProgressLine(quiet=as_json) as progress:
        recovery, doubtful = asyncio.run(sign_recovery(nodes, path, progress))
    if as_json:
        print_json(
            {"recovery": recovery.to_json(), "missing": [*map(str, recovery.unsigned)], "may_lose_block": doubtful}
        )
    else:
        if doubtful:
            names = ", ".join(map(nodes.label, doubtful))
            warn(
                f"the lost validators may have decided one more block with the vote of {names}"
                ": transactions that only their nodes confirmed are not in the chain"
            )
        what = f"to continue after block {recovery.block} without {label(nodes, recovery.lost)}"
        if recovery.unsigned:
            print_line(f"signed {what}; pass {path} on to {label(nodes, recovery.unsigned)} to sign it")
        else:
            print_done(f"all survivors have signed {what}")
            print_line(f"next, every operator applies this file: quorumkit recover apply {quoted(path)}")
    if recovery.unsigned:
        raise click.exceptions.Exit(_INCOMPLETE)


@recover.command()
@_plan_argument
@click.option(
    "--timeout",
    type=Seconds(min=1),
    default=120,
    show_default=True,
    metavar="SECONDS",
    help="How long to wait for new blocks.",
)
@nodes_option
@json_option
def apply(nodes: OpenNetwork, path: Path, timeout: float, as_json: bool) -> None:
    """Restart your nodes with a plan that all survivors have signed. This cannot be undone.

    Every operator runs this, also those of observers. Exits with 3 while the chain waits for other validators, or a
    node of yours was not reached. Safe to repeat.

    \b
    quorumkit recover apply recovery.json
    """
    from quorumkit.operations.membership.recovery import apply_recovery, label, read_plan, waiting_contracts
    from quorumkit.operations.network import load_network

    recovery = read_plan(path)
    with ProgressLine(quiet=as_json) as progress:
        applied = asyncio.run(apply_recovery(nodes, recovery, progress, timeout=timeout))
        nodes = load_network(nodes.directory)  # without the lost nodes
        contracts = asyncio.run(waiting_contracts(nodes, recovery)) if applied.continues else {}
    names = ", ".join(map(nodes.label, applied.nodes))
    if as_json:
        print_json({"network": nodes.spec.name, **vars(applied), "waiting_contracts": contracts})
    elif applied.continues:
        print_done(f"the chain continues after block {recovery.block} with {label(nodes, recovery.survivors)}")
        _show_contracts(nodes, contracts)
    else:
        print_line(f"applied to {names}; blocks continue once {label(nodes, recovery.survivors)} have applied it")
    for name, reason in () if as_json else applied.unreachable.items():
        warn(f"{nodes.label(name)} does not have the recovery: {reason}; run this command again for it")
    if applied.unreachable or not applied.continues:
        raise click.exceptions.Exit(_INCOMPLETE)


def _show_contracts(nodes: OpenNetwork, contracts: Mapping[str, Sequence[str]]) -> None:
    for name, addresses in contracts.items():
        more = f" and {len(addresses) - 5} more" if len(addresses) > 5 else ""
        print_line(
            f"private contracts that take no transactions until {name} is removed from them: {', '.join(addresses[:5])}"
            f"{more} (quorumkit private remove-party {name} --all)"
        )
