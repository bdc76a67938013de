"""Command: keys rotate."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

import click

from quorumkit.cli.options import dry_run_option, json_option, nodes_option
from quorumkit.cli.output import ProgressLine, print_done, print_json, print_line, warn
from quorumkit.cli.votes import end_if_open
from quorumkit.errors import UsageError

if TYPE_CHECKING:
    from quorumkit.model.rotation import KeyKind
    from quorumkit.platforms.nodes import OpenNetwork


@click.command()
@click.argument("name", metavar="[NODE]", required=False)
@click.option("--key", type=click.Choice(["validator", "account", "node", "tm"]), required=True, help="Which key.")
@click.option(
    "--with",
    "place",
    metavar="SERVICE",
    help="Where the new validator key is: vault://HOST/transit/KEY, 'pkcs11:token=…;object=…', command:PROGRAM, or "
    "`file` for the node's disk. By default the device of the present key, or else keys.validator, or else `file`.",
)
@click.option("--stolen", is_flag=True, help="Somebody else has the old key, so its signature proves nothing.")
@click.option("--cancel", is_flag=True, help="Give up a change whose vote has not passed.")
@click.option("--again", is_flag=True, help="Replace a key that was replaced within the last day.")
@nodes_option
@dry_run_option
@json_option
def rotate(
    name: str | None,
    key: KeyKind,
    place: str | None,
    stolen: bool,
    cancel: bool,
    again: bool,
    nodes: OpenNetwork,
    dry_run: bool,
    as_json: bool,
) -> None:
    """Replace one key of a running node, which keeps its name, seat, roles, ether and private contracts.

    `validator` signs blocks, `account` sends transactions and votes, `node` identifies the node to its peers, and `tm`
    opens its private transactions. The node restarts once. If other operators must vote, the exit code is 3: run the
    command again after they have.

    \b
    quorumkit keys rotate --key validator
    quorumkit keys rotate --key validator --with 'pkcs11:token=nodes;object=validator'
    quorumkit keys rotate node2 --key account --stolen
    """
    from quorumkit.operations.membership import rotation

    names = nodes.chosen([name] if name else [])
    if len(names) > 1:
        raise UsageError("which node?", hint=f"quorumkit keys rotate {names[0]} --key {key}")
    if cancel and (place or stolen or again or dry_run):
        raise UsageError("--cancel takes none of --with, --stolen, --again and --dry-run", hint="leave them out")
    name, notes = names[0], list[str]()
    label, place = nodes.label(name), None if place is None else _checked_place(place, key, name)
    notify = notes.append if as_json else warn
    if cancel:
        cancelled = asyncio.run(rotation.cancel_rotation(nodes, name, key, notify))
        text = f"{label}: keeps its present {key} key{'' if cancelled else '; no change of it was open'}"
        _report({"node": label, "key": key, "cancelled": cancelled, "notes": notes}, text, as_json=as_json)
        return
    if not again and (earlier := asyncio.run(rotation.already_rotated(nodes, name, key, stolen=stolen, place=place))):
        text = f"{label}: got a new {key} key within the last day, and keeps it; --again replaces it once more"
        _report(earlier.to_json() | {"notes": [text]}, text, as_json=as_json)
        return
    asyncio.run(rotation.check_rotation(nodes, name, key, stolen=stolen, notify=notify, place=place))
    if dry_run:
        if as_json:
            print_json({"node": label, "key": key, "notes": notes})
        else:
            print_line(f"{label}: would get a new {key} key, and restart once")
        return
    with ProgressLine(quiet=as_json) as progress:
        result = asyncio.run(rotation.rotate(nodes, name, key, progress, stolen=stolen, notify=notify, place=place))
    if as_json:
        print_json(result.to_json() | {"notes": notes})
    elif result.complete:
        account = f", {result.rotation.new.account}" if key == "account" else ""
        print_done(f"{label}: has a new {key} key{account}; earlier backups have the old one, so make a new backup")
    else:
        print_line(f"{label}: run this command again when others have acted{f': {result.left}' if result.left else ''}")
    end_if_open(result.waiting, as_json=as_json, complete=result.complete)


def _checked_place(place: str, key: KeyKind, name: str) -> str:
    from quorumkit.model.rotation import IN_FILE, VALIDATOR_CHANGES
    from quorumkit.model.seal import NODE_PLACEHOLDER, checked_service

    if key not in VALIDATOR_CHANGES:
        raise UsageError("--with: only the validator key can be in a device", hint="leave it out")
    try:
        return place if place == IN_FILE else checked_service(place.replace(NODE_PLACEHOLDER, name))
    except ValueError as error:
        raise UsageError(f"--with: {error}") from None


def _report(result: dict[str, Any], text: str, *, as_json: bool) -> None:
    if as_json:
        print_json(result)
    else:
        print_done(text)
