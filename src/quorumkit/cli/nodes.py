"""Commands: node add, remove, replace, start, stop, status, vote, call."""

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import click

from quorumkit.cli.display import show_started, statuses_json
from quorumkit.cli.options import WholeRange, directory_option, dry_run_option, json_option
from quorumkit.cli.output import ProgressLine, is_terminal, print_done, print_json, print_line, warn
from quorumkit.cli.private import INCOMPLETE, show_changes
from quorumkit.cli.programs import run_
from quorumkit.errors import QuorumkitError, UsageError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.network import node_name
from quorumkit.model.node_status import NodeStatus

if TYPE_CHECKING:
    from quorumkit.operations.nodes import Change
    from quorumkit.operations.private_members import PartyUpdates
    from quorumkit.platforms.nodes import OpenNetwork


@click.command()
@click.argument("name", metavar="NODE")
@directory_option
@dry_run_option
@json_option
def replace(name: str, directory: NetworkDirectory, through: Path | None, dry_run: bool, as_json: bool) -> None:
    """Replace the identity of a node that lost its disk.

    Creates new keys, starts the node, and waits until it is in sync. If the old identity is a validator, the new one is
    voted in and the old one out. The new key takes the old key's place in private contracts. Remaining files of the
    old node are kept under removed/.

    In a network whose nodes exchange their identities, the node creates its new identity itself, and this command
    approves it. The node must be running, with its new keys, under its old name. More than half of the current
    validators must sign. The command asks all nodes that it can reach; operators of other nodes run it too, and the
    last signature needed completes the replacement. From then on the old keys are refused, and the votes follow as
    above.

    The exit code is 3 while signatures are missing, or a private contract still has the old key. Inside a node's
    container the command only signs, as that node.

    \b
    quorumkit node replace node3
    docker compose exec node1 quorumkit node replace node3
    """
    from quorumkit.operations.identity_approval import (
        approve_identity,
        check_approval,
        nodes_to_ask,
        outcome,
        sign_alone,
    )
    from quorumkit.operations.network import full_name
    from quorumkit.operations.private_members import affected_contracts, ignore
    from quorumkit.platforms.nodes import OpenNetwork

    if through is not None and dry_run:
        raise UsageError("--dry-run: a single node does not know what the others would do", hint="leave --through out")
    if through is not None:
        collected = asyncio.run(sign_alone(through, name))
    else:
        spec = directory.read_spec()
        if spec.identities == "generated":
            _replace_lost(directory, name, dry_run=dry_run, as_json=as_json)
            return
        name = full_name(spec, name)  # from the spec, as the node's record may be lost too
        network = OpenNetwork(directory, spec)
        asyncio.run(check_approval(network, name))
        affected = asyncio.run(affected_contracts(network, name))
        affected.announce("replace", directory.as_option, ignore if as_json else warn)
        if dry_run:
            signers = nodes_to_ask(spec, name)
            if as_json:
                print_json({"node": name, "asked": signers, "contracts": affected.addresses})
            else:
                print_line(f"{name}: would ask {', '.join(signers)} to sign for its new identity")
            return
        with ProgressLine(quiet=as_json) as progress:
            collected = asyncio.run(approve_identity(network, name, progress))
    if as_json:
        print_json(collected.to_json())
    else:
        for other, reason in collected.failures.items():
            click.echo(f"{other}: {reason}", err=True)
        print_done(outcome(collected))
    if not collected.complete:
        raise click.exceptions.Exit(INCOMPLETE)
    _report_parties(collected.parties, as_json=as_json)


def _report_parties(updates: PartyUpdates, *, as_json: bool) -> None:
    """Shows the changes of private contracts, and ends the command if a contract still has the node's old key."""
    if not as_json:
        show_changes(updates.changes)
        for failure in updates.failures:
            warn(f"private contracts may still have the old key: {failure}")
        if updates.failures:
            print_line("see `quorumkit private list`; the same command continues")
    if not updates.complete:
        raise click.exceptions.Exit(INCOMPLETE)


def _replace_lost(directory: NetworkDirectory, name: str, *, dry_run: bool, as_json: bool) -> None:
    from quorumkit.operations.members import replace_lost
    from quorumkit.operations.private_members import ignore

    with ProgressLine(quiet=as_json) as progress:
        left = asyncio.run(replace_lost(directory, name, progress, dry_run=dry_run, notify=ignore if as_json else warn))
    if as_json:
        print_json(left.to_json())
    elif dry_run:
        voted = ", and replace its old identity as a validator" if left.voted_out else ""
        kept = f"; its remaining files would be kept in {left.kept}" if left.kept else ""
        print_line(f"{left.node}: would {'keep its' if left.account else 'get'} new keys{voted}{kept}")
    else:
        votes = "; it replaced its old identity as a validator" if left.voted_out else ""
        kept = f"; the remaining files of the old node are in {left.kept}" if left.kept else ""
        print_done(f"{left.node}: has new keys, and is in sync{votes}{kept}")
    _report_parties(left.parties, as_json=as_json)


# `quorumkit node vote-out`: the Helm chart runs it before it removes pods.


@click.command("vote-out", hidden=True)
@click.option("--keep", type=click.IntRange(1), required=True, help="How many nodes remain.")
@click.option("--of", "total", type=click.IntRange(1), required=True, help="How many nodes exist now.")
@click.option("--peer-prefix", required=True, help="Start of the nodes' host names, before a number from 0.")
@click.option("--peer-suffix", default="", help="End of the host names, after the number.")
@click.option("--spec", type=click.Path(exists=True, dir_okay=False, path_type=Path), required=True)
@click.option(
    "--keys",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    required=True,
    help="Directory with each node's operator key.",
)
def vote_out(keep: int, total: int, peer_prefix: str, peer_suffix: str, spec: Path, keys: Path) -> None:
    """Vote out the validators among the last nodes, before a scale-down removes them.

    \b
    quorumkit node vote-out --keep 4 --of 6 --peer-prefix mynet- --peer-suffix .mynet-peers --spec … --keys …
    """
    from quorumkit.model.spec_file import read_spec
    from quorumkit.operations.validators import vote_out_last_nodes
    from quorumkit.platforms.remote import RemoteNodes

    hosts = {node_name(index + 1): f"{peer_prefix}{index}{peer_suffix}" for index in range(total)}
    leaving = [*hosts][keep:]
    with ProgressLine() as progress:
        changes = asyncio.run(vote_out_last_nodes(RemoteNodes(hosts, keys), read_spec(spec), leaving, progress))
    for change in changes:
        print_done(change.outcome)
    if not changes:
        print_done(f"{', '.join(leaving)}: no validator among them")


# `quorumkit node add` and `node remove`.


@click.command()
@directory_option
@click.option("--count", type=WholeRange(1, 100), default=1, show_default=True, metavar="N", help="How many.")
@dry_run_option
@json_option
def add(directory: NetworkDirectory, count: int, dry_run: bool, as_json: bool) -> None:
    """Add observers to a network, and start them.

    No other node is restarted. `quorumkit validators add` makes them validators. A stopped network is started.

    \b
    quorumkit node add
    quorumkit node add --count 2
    """
    from quorumkit.operations.members import add_observers, check_new_names
    from quorumkit.operations.peer_access import allow_again
    from quorumkit.operations.up import start_network
    from quorumkit.platforms.nodes import OpenNetwork

    names = add_observers(directory, count, dry_run=True)
    asyncio.run(check_new_names(directory, names))
    if dry_run:
        if as_json:
            print_json({"added": names})
        else:
            print_line(f"{', '.join(names)}: would be added as observer{'s' if len(names) > 1 else ''}")
        return
    names = add_observers(directory, count)
    asyncio.run(allow_again(directory, names))
    network = OpenNetwork(directory, directory.read_spec())
    with ProgressLine(quiet=as_json) as progress:
        started = start_network(network, progress)
    if as_json:
        print_json({"added": names, **statuses_json(network.spec, started.statuses)})
    else:
        print_done(f"{', '.join(names)}: added to {network.spec.name}, and in sync")
        show_started([status for status in started.statuses if status.name in names])


@click.command()
@click.argument("name", metavar="NODE")
@directory_option
@click.option(
    "--force", is_flag=True, help="Continue even if blocks or private contracts may stop, or fewer nodes may fail."
)
@dry_run_option
@json_option
def remove(name: str, directory: NetworkDirectory, force: bool, dry_run: bool, as_json: bool) -> None:
    """Remove a node from a network permanently.

    A validator is voted out first. The node is stopped, the others remove it from their peers, and its directory with
    keys and chain is kept under removed/. The other nodes keep their names, ports and keys.

    The other parties of its private contracts remove it, and continue without it. The exit code is 3 if they could not.

    \b
    quorumkit node remove node5
    """
    from quorumkit.operations.members import remove_node
    from quorumkit.operations.private_members import ignore

    with ProgressLine(quiet=as_json) as progress:
        left = asyncio.run(
            remove_node(directory, name, progress, force=force, dry_run=dry_run, notify=ignore if as_json else warn)
        )
    kept = f"kept in {left.kept}" if left.kept else "its volume is kept"
    if as_json:
        print_json(left.to_json())
    elif dry_run:
        print_line(f"{left.node}: would be {'voted out, ' if left.voted_out else ''}stopped, and {kept}")
    else:
        print_done(f"{left.node}: removed{', and no longer a validator' if left.voted_out else ''}; {kept}")
    _report_parties(left.parties, as_json=as_json)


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
    statuses = [*map(NodeStatus.from_json, asyncio.run(program_of(directory).call("node_status")))]
    statuses = [status for status in statuses if status.name == directory.absolute().name] or statuses
    if as_json:
        print_json([status.to_json() for status in statuses])
    for status in [] if as_json else statuses:
        print_line(status.line())


# `quorumkit node vote`: casts one node's vote about validators, on the node's machine.


def _key(text: str) -> tuple[str, str]:
    name, separator, key = text.partition("=")
    try:
        if not (name and separator and bytes.fromhex(key.removeprefix("0x"))):
            raise ValueError
    except ValueError:
        raise UsageError(f"--key: {text!r} is not NAME=HEX", hint="such as validator=5f0e…") from None
    return name, key.removeprefix("0x").lower()


@click.command("vote")
@click.argument("wish", metavar="add|remove|withdraw", type=click.Choice(["add", "remove", "withdraw"]))
@click.argument("address")
@click.option(
    "--key",
    "keys",
    metavar="NAME=HEX",
    multiple=True,
    help="A public key of the node to add; with `bft` its `validator` key is needed.",
)
@click.option(
    "--through",
    type=click.Path(path_type=Path, file_okay=False),
    envvar="QUORUMKIT_NODE_DIR",
    help="The directory of the node that votes. In a node's container it is set.",
)
@json_option
def vote(wish: str, address: str, keys: tuple[str, ...], through: Path | None, as_json: bool) -> None:
    """Vote, as the node that runs here, on whether ADDRESS is to be a validator.

    For a node without a network directory: another operator's, or a pod of a chart that was installed with Helm alone.
    With a network directory use `quorumkit validators add`, which has all validators vote and waits for the outcome.
    This command does not check whether blocks continue after the change: a new validator must be in sync first.

    `quorumkit node status --json` on the other node shows its address (`validator_address`, with `bft` its `account`),
    and its keys under `further_keys`. `withdraw` withdraws the vote.

    \b
    quorumkit node vote add 0x5aae… --key validator=5f0e… --through mynet/nodes/node1
    kubectl exec mynet-0 -- quorumkit node vote remove 0x5aae…
    """
    from quorumkit.operations.node_requests import cast_vote

    if through is None:
        raise UsageError("which node votes?", hint="--through NODE_DIR; or `quorumkit validators` for a whole network")
    admits = {"add": True, "remove": False, "withdraw": None}[wish]
    cast = asyncio.run(cast_vote(through, address, dict(map(_key, keys)), admits=admits))
    if as_json:
        print_json(cast.to_json())
    elif not cast.voted:
        print_done(f"{cast.node}: {address} {'is already a validator' if admits else 'is not a validator'}")
    elif admits is None:
        print_done(f"{cast.node}: no longer votes about {address}")
    else:
        what = "becomes a validator" if admits else "is removed"
        others = f"{cast.needed} validators have voted" if cast.needed > 1 else "the vote is in a block"
        print_done(f"{cast.node}: voted; {address} {what} once {others}")


# `quorumkit node`: commands about single nodes, and the node program itself.


@click.group()
def node() -> None:
    """Stop, start or restart one node; add, remove and replace nodes; run the node program.

    \b
    quorumkit node stop node3
    """


def _command(change: Change, past: str) -> click.Command:
    from quorumkit.operations.network import load_network
    from quorumkit.operations.nodes import change_nodes, wait_until_started

    @click.command(
        change, help=f"{change.capitalize()} nodes of a running network.\n\n\b\nquorumkit node {change} node3"
    )
    @click.argument("names", metavar="NODE...", nargs=-1, required=True)
    @directory_option
    @json_option
    def command(names: tuple[str, ...], directory: NetworkDirectory, as_json: bool, yes: bool = True) -> None:
        network = load_network(directory)
        warning = _why_blocks_stop(network, names) if change == "stop" else None
        if warning and not as_json:
            warn(warning)
            if not yes and is_terminal(sys.stdin):
                click.confirm("Continue?", abort=True, err=True)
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


def _why_blocks_stop(network: OpenNetwork, names: Sequence[str]) -> str | None:
    from quorumkit.operations.nodes import other_validators, would_stop_blocks

    chosen = network.chosen(names)
    try:
        statuses = asyncio.run(network.status())
    except QuorumkitError:  # the command itself reports the error
        return None
    return would_stop_blocks(network.spec.consensus.kind, statuses, chosen, asyncio.run(other_validators(network)))


@node.command("call", hidden=True)
@click.argument("method")
@click.option("--through", type=click.Path(path_type=Path, file_okay=False), envvar="QUORUMKIT_NODE_DIR", required=True)
@json_option
def call_(method: str, through: Path, as_json: bool) -> None:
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
