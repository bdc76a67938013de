"""Commands: history, export history."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING

import click

from quorumkit.cli.options import json_option, nodes_option
from quorumkit.cli.output import ProgressLine, print_done, print_json, warn
from quorumkit.errors import UsageError

if TYPE_CHECKING:
    from quorumkit.platforms.nodes import OpenNetwork

_OUTPUT = click.Path(path_type=Path, dir_okay=False)

datadir_option = click.option(
    "--datadir",
    type=click.Path(path_type=Path, exists=True, file_okay=False),
    metavar="DIR",
    help="GoQuorum's data directory or a copy, for blocks with several privacy markers.  [default: that of geth.ipc]",
)


@click.command("history")
@click.option("--rpc", "url", required=True, metavar="URL", help="The old node: an HTTP URL, or the path of geth.ipc.")
@click.option("--output", "public", type=_OUTPUT, required=True, metavar="FILE", help="The public history.")
@click.option(
    "--private-output",
    "private",
    type=_OUTPUT,
    metavar="FILE",
    help="Also write the node's private receipts, logs and payloads. This file is not encrypted.",
)
@datadir_option
@json_option
def export_history(url: str, public: Path, private: Path | None, datadir: Path | None, as_json: bool) -> None:
    """Write the blocks, transactions, receipts and logs of a GoQuorum or Clique node to a file, for a migration.

    The old network continues meanwhile. Each block is checked against its header. A further run adds only the blocks
    that the files lack.

    \b
    quorumkit export history --rpc data/geth.ipc --output public.history --private-output ours.history
    """
    from quorumkit.migration import history
    from quorumkit.migration.old_node import parse_endpoint

    if private and private.resolve() == public.resolve():
        raise UsageError("--output and --private-output name the same file")
    with ProgressLine(quiet=as_json) as progress:
        result = asyncio.run(history.export_history(parse_endpoint(url), public, private, progress, datadir=datadir))
    if as_json:
        files = {"file": str(public.absolute()), "private_file": private and str(private.absolute())}
        print_json(asdict(result) | files)
        return
    if count := result.unproven_blocks:
        warn(f"no header proves the receipts of {count} block(s) with private transactions from before Byzantium")
    own = f", and your {result.new_private_transactions} private ones to {private}" if private else ""
    print_done(
        f"up to block {result.block}: added {result.new_blocks} blocks with {result.new_transactions} transactions, "
        f"verified by their headers, to {public}{own}"
    )


@click.group()
def history() -> None:
    """Give nodes the blocks, receipts and logs from before a migration.

    \b
    quorumkit history add public.history
    """


@history.command()
@click.argument(
    "files", nargs=-1, required=True, type=click.Path(path_type=Path, exists=True, dir_okay=False, allow_dash=True)
)
@click.option("--node", "named", multiple=True, metavar="NODE", help="Only this node.  [default: all of yours]")
@click.option("--trust", is_flag=True, help="For your own export: check neither each block again, nor the owner.")
@nodes_option
@json_option
def add(files: Sequence[Path], named: Sequence[str], trust: bool, nodes: OpenNetwork, as_json: bool) -> None:
    """Copy files of `quorumkit export history` to running nodes, which then answer for the old blocks.

    A node checks each block of the public file, so it may come from another member. `-` reads the standard input.
    It refuses another node's private file. Its own replaces the one that it has.

    \b
    quorumkit history add public.history ours.history -d ledger
    """
    from quorumkit.migration.history import add_history, last_old_hash

    with ProgressLine(quiet=as_json) as progress:
        added = asyncio.run(add_history(nodes, nodes.chosen(named), files, progress, trusted=trust, forced=trust))
    if as_json:
        print_json({"network": nodes.spec.name, "history": [*map(asdict, added)]})
        return
    if last_old_hash(nodes) is None:
        warn(f"the network has not stored its last old block, so check that its hash was {added[0].block_hash}")
    for each in added:
        has, kind = "now has" if each.changed else "already had", "its private" if each.private else "the public"
        print_done(f"{nodes.label(each.node)} {has} {kind} history up to block {each.block}")
