"""Commands: node start, stop, restart, status, call."""

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import click

from quorumkit.cli.node_members import add, remove, replace, vote, vote_out
from quorumkit.cli.options import directory_option, json_option
from quorumkit.cli.output import ProgressLine, is_terminal, print_done, print_json, print_line, warn
from quorumkit.cli.programs import run_
from quorumkit.cli.reader import work_in
from quorumkit.errors import QuorumkitError, UsageError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_directory import NodeDirectory
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.stores import STORE_NAMES, StoreName

if TYPE_CHECKING:
    from quorumkit.model.control_methods import ControlMethod
    from quorumkit.operations.lifecycle.nodes import Change
    from quorumkit.platforms.nodes import OpenNetwork


# `quorumkit node status`: asks the node program directly, on the node's machine.


@click.command("status")
@click.argument(
    "directory",
    metavar="[NODE_DIR]",
    required=False,
    type=click.Path(path_type=Path, file_okay=False),
    envvar="QUORUMKIT_NODE_DIR",
)
@json_option
def node_status(directory: Path | None, as_json: bool) -> None:
    """Show what the node in this directory does and what it is waiting for. In a node's container, NODE_DIR is set.

    Asks the node program itself, so it works before the network exists and while the node is not ready.

    \b
    quorumkit node status mynet/nodes/node1
    kubectl exec mynet-0 -- quorumkit node status
    docker compose exec node1 quorumkit node status
    """
    from quorumkit.platforms.node_program import program_of

    if directory is None:
        raise UsageError(
            "which node's directory?",
            hint="quorumkit node status NODE_DIR; or `quorumkit status` for a whole network",
        )
    work_in(NodeDirectory(directory))
    statuses = [*map(NodeStatus.from_json, asyncio.run(program_of(directory).call("node_status")))]
    statuses = [status for status in statuses if status.name == directory.absolute().name] or statuses
    if as_json:
        print_json([status.to_json() for status in statuses])
    for status in [] if as_json else statuses:
        print_line(status.line())


# `quorumkit node`: commands about single nodes, and the node program itself.


@click.group()
def node() -> None:
    """Stop, start, restart, repair, add, remove or replace nodes; run the node program.

    \b
    quorumkit node stop node3
    """


def _command(change: Change, past: str) -> click.Command:
    from quorumkit.operations.lifecycle.nodes import change_nodes, wait_until_started
    from quorumkit.operations.network import load_network

    @click.command(
        change, help=f"{change.capitalize()} nodes of a running network.\n\n\b\nquorumkit node {change} node3"
    )
    @click.argument("names", metavar="NODE...", nargs=-1, required=True)
    @directory_option
    @json_option
    def command(names: tuple[str, ...], directory: NetworkDirectory, as_json: bool, yes: bool = True) -> None:
        network = load_network(directory)
        warning = _why_blocks_stop(network, names) if change == "stop" else None
        if not as_json:
            _confirm(warning, yes=yes)
        chosen = asyncio.run(change_nodes(change, network, names))
        if change != "stop":
            with ProgressLine(quiet=as_json) as progress:
                asyncio.run(wait_until_started(network, chosen, progress))
        if as_json:
            more = {"warning": warning} if warning else {}
            print_json({"network": network.spec.name, "nodes": chosen, "done": past} | more)
        else:
            print_done(f"{', '.join(map(network.label, chosen))}: {past}")

    if change == "stop":
        command = click.option("--yes", is_flag=True, help="Do not ask for confirmation, even if blocks stop.")(command)
    return command


@node.command()
@click.argument("name", metavar="NODE")
@click.argument("stores", metavar="STORE...", nargs=-1, required=True, type=click.Choice(STORE_NAMES))
@directory_option
@click.option("--yes", is_flag=True, help="Do not ask for confirmation, even if blocks stop meanwhile.")
@json_option
def repair(name: str, stores: tuple[StoreName, ...], directory: NetworkDirectory, yes: bool, as_json: bool) -> None:
    """Restart a node without a damaged store, whose content it then derives or fetches again.

    The node's problem names the store: chain, consensus, payloads, private-state, served-results or last-vote. The old
    files are kept. With history or private-history, the node goes on without that part from before a migration.

    \b
    quorumkit node repair node3 chain
    """
    from quorumkit.operations.lifecycle.repair import repair_node
    from quorumkit.operations.network import load_network

    network = load_network(directory)
    [name] = network.chosen([name])
    if not as_json:
        _confirm(_why_blocks_stop(network, [name]), yes=yes)
    with ProgressLine(quiet=as_json) as progress:
        kept = asyncio.run(repair_node(network, name, stores, progress, warn))
    if as_json:
        print_json({"node": name, "stores": stores, "kept": kept})
    else:
        old = f"; the old files are in its {' and '.join(kept)}, until you delete them" if kept else ""
        print_done(f"{network.label(name)}: repaired, and in sync{old}")


def _confirm(warning: str | None, *, yes: bool) -> None:
    if warning:
        warn(warning)
        if not yes and is_terminal(sys.stdin):
            click.confirm("Continue?", abort=True, err=True)


def _why_blocks_stop(network: OpenNetwork, names: Sequence[str]) -> str | None:
    from quorumkit.operations.governance.validators import load_seats

    chosen = network.chosen(names)
    try:
        return asyncio.run(load_seats(network)).stop_warning(chosen)
    except QuorumkitError:  # the command itself reports the error
        return None


@node.command("call", hidden=True)
@click.argument("method")
@click.option("--through", type=click.Path(path_type=Path, file_okay=False), envvar="QUORUMKIT_NODE_DIR", required=True)
@json_option
def call_(method: ControlMethod, through: Path, as_json: bool) -> None:
    """Send a request to the program of the node in this directory.

    Reads the parameters as JSON from standard input. Commands use it to reach node programs in containers and pods.

    \b
    quorumkit node call node_status --through mynet/nodes/node1 <<< '[]'
    """
    from quorumkit.platforms.node_program import program_of

    print_json({"result": asyncio.run(program_of(through).call(method, *json.load(sys.stdin)))})


node.add_command(add)


node.add_command(remove)


node.add_command(_command("stop", "stopped"))


node.add_command(_command("start", "started"))


node.add_command(_command("restart", "restarted"))


node.add_command(node_status)


node.add_command(replace)


node.add_command(run_)


node.add_command(vote)


node.add_command(vote_out)
