"""Commands: api-key."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, TextIO

import click

from quorumkit.cli.options import ListByDefault, WholeRange, json_option, nodes_argument, nodes_option
from quorumkit.cli.output import ProgressLine, print_done, print_json, print_line, print_table, warn
from quorumkit.model.api_keys import RIGHTS, parse_name, parse_rights, parse_secret

if TYPE_CHECKING:
    from quorumkit.platforms.nodes import OpenNetwork


@click.group("api-key", cls=ListByDefault)
def api_key() -> None:
    """Add, list and remove the API keys of JSON-RPC.

    The network must require keys: create it with --api-keys, or set rpc.api_keys. Changes need no restart.

    \b
    quorumkit api-key add app --node node1 --rights read,send
    quorumkit api-key list
    """


@api_key.command()
@click.argument("name")
@click.option(
    "--node",
    "named",
    metavar="NODE",
    multiple=True,
    help="The node that accepts the key; can be repeated.  [default: the only node, or all nodes behind the gateway]",
)
@click.option("--rights", default="read", show_default=True, help=f"Any of {', '.join(RIGHTS)}, separated by commas.")
@click.option("--rate", type=WholeRange(1, 1_000_000), metavar="N", help="Limit the key to N requests a second.")
@click.option(
    "--key-file",
    type=click.File(errors="replace"),
    help="Add the key in this file, which another node has printed, and not a new one; - for standard input.",
)
@nodes_option
@json_option
def add(
    name: str,
    named: tuple[str, ...],
    rights: str,
    rate: int | None,
    key_file: TextIO | None,
    nodes: OpenNetwork,
    as_json: bool,
) -> None:
    """Add a key, and print it. The node stores only its hash, so it cannot be shown again.

    \b
    quorumkit api-key add app --node node1 --rights read,send,sign,private
    quorumkit api-key add explorer --node node5 --rate 200 --json
    """
    from quorumkit.operations.keys.api_keys import add_key

    name, parsed = parse_name(name), parse_rights(rights)
    given = parse_secret(key_file.read()) if key_file else None
    with ProgressLine(quiet=as_json) as progress:
        progress("adding the key")
        secret, url = asyncio.run(add_key(nodes, named, name, parsed, rate, given))
    names, url = nodes.chosen(named), f"{url}?key={secret}"
    if as_json:
        result = {"name": name, "key": secret, "nodes": names, "rights": parsed, "rate": rate, "url": url}
        print_json(result, as_it_is=True)
        return
    shown = ", ".join(map(nodes.label, names))
    added = f"key {name} added to {shown}, with the rights {', '.join(parsed)}"
    if parsed == ("private",):
        added += ", which alone allows only a load balancer's check of a group"
    print_done(added if given else f"{added}; it is shown only now")
    if not given:
        click.echo(f"  key  {secret}\n  URL  {url}")


@api_key.command("list")
@click.option("--node", "named", metavar="NODE", multiple=True, help="Only this node; can be repeated.")
@nodes_argument
@json_option
def list_(named: tuple[str, ...], nodes: OpenNetwork, as_json: bool) -> None:
    """Show the names and rights of the keys.

    \b
    quorumkit api-key list
    """
    from quorumkit.operations.keys.api_keys import change_keys_of

    found = asyncio.run(change_keys_of(nodes, nodes.chosen(named)))
    keys = [(node, key) for node, keys in found.answers.items() for key in keys]
    if as_json:
        entries = [
            {"name": key.name, "node": node, "rights": key.rights, "rate": key.rate, "created": key.created}
            for node, key in keys
        ]
        print_json({"required": nodes.spec.rpc.api_keys, "keys": entries, "unreachable": [*found.failures]})
        return
    if keys:
        rows = [
            [key.name, nodes.label(node), ",".join(key.rights), str(key.rate or "-"), key.created] for node, key in keys
        ]
        print_table(["NAME", "NODE", "RIGHTS", "RATE", "CREATED"], rows)
    else:
        print_line("no API keys")
    if not nodes.spec.rpc.api_keys:
        warn("this network does not require API keys: see rpc.api_keys in quorumkit.yaml")
    if found.failures:
        warn(f"the keys of these nodes cannot be read now: {', '.join(found.failures)}")


@api_key.command()
@click.argument("name")
@click.option("--node", "named", metavar="NODE", multiple=True, help="Only from this node; can be repeated.")
@nodes_option
@json_option
def remove(name: str, named: tuple[str, ...], nodes: OpenNetwork, as_json: bool) -> None:
    """Remove a key from all nodes that have it, and close its WebSockets.

    \b
    quorumkit api-key remove app
    """
    from quorumkit.operations.keys.api_keys import remove_key

    name = parse_name(name)
    with ProgressLine(quiet=as_json) as progress:
        progress("removing the key")
        removed = asyncio.run(remove_key(nodes, named, name))
    if as_json:
        print_json({"name": name, "removed_from": removed})
    else:
        shown = ", ".join(map(nodes.label, removed))
        print_done(f"key {name} removed from {shown}" if removed else f"no node has a key named {name}")
