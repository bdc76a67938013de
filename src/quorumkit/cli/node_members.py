"""Commands: node add, remove, replace, vote, vote-out."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import TYPE_CHECKING

import click

from quorumkit.cli.display import show_started, statuses_json
from quorumkit.cli.options import (
    WholeRange,
    directory_argument,
    directory_option,
    dry_run_option,
    json_option,
    nodes_option,
)
from quorumkit.cli.output import ProgressLine, print_done, print_json, print_line, warn
from quorumkit.cli.questions import asks
from quorumkit.cli.votes import end_hand_over
from quorumkit.errors import UsageError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.network import node_name
from quorumkit.model.values import account_address

if TYPE_CHECKING:
    from quorumkit.platforms.nodes import OpenNetwork


@click.command()
@click.argument("name", metavar="NODE")
@directory_option
@dry_run_option
@json_option
def replace(name: str, directory: NetworkDirectory, dry_run: bool, as_json: bool) -> None:
    """Replace the identity of a node that lost its disk.

    Creates new keys, starts the node, and waits until it is in sync. If the old identity is a validator, the new one is
    voted in and the old one out. The new keys get the old ones' roles and places in private contracts. Remaining
    files of the old node are kept under removed/.

    In a network whose nodes exchange their identities, the node creates its new identity itself, and this command
    approves it. The node must be running, with its new keys, under its old name. More than half of the current
    validators must sign. The command asks all nodes that it can reach; operators of other nodes run it too, and the
    last signature needed completes the replacement. From then on the old keys are refused, and the votes follow as
    above. Members find these in `quorumkit votes`, or run the command again, once the new node is in sync.

    The exit code is 3 while signatures are missing, or the old keys still have a seat, a role or a private contract.

    \b
    quorumkit node replace node3
    docker compose exec node1 quorumkit node replace node3
    """
    from quorumkit.operations.governance.permissions import describe_handover
    from quorumkit.operations.membership.identity_approval import (
        approve_identity,
        check_approval,
        nodes_to_ask,
        outcome,
    )
    from quorumkit.operations.network import full_name
    from quorumkit.operations.privacy.private_members import affected_contracts, ignore
    from quorumkit.platforms.nodes import open_nodes

    spec = directory.read_spec()
    if spec.identities == "generated":
        _replace_lost(directory, name, dry_run=dry_run, as_json=as_json)
        return
    network, notify = open_nodes(directory, spec), ignore if as_json else warn
    # The owner of all nodes finds the name in the spec, as the node's record may be lost too.
    name = full_name(spec, name) if network.controls_all else network.member(name).name
    asyncio.run(check_approval(network, name))
    affected = asyncio.run(affected_contracts(network, name))
    handover = asyncio.run(describe_handover(network, name, replaced=True))

    def announce() -> None:
        affected.announce("replace", notify)
        if handover:
            notify(handover)

    if dry_run:
        announce()
        signers = nodes_to_ask(spec, name)
        if as_json:
            print_json({"node": name, "asked": signers, "contracts": affected.addresses})
        else:
            print_line(f"{name}: would ask {', '.join(signers)} to sign for its new identity")
        return
    with ProgressLine(quiet=as_json) as progress:
        collected = asyncio.run(approve_identity(network, name, progress))
    if not collected.keeps_account and (not collected.is_finished or collected.parties.changes):
        announce()
    if as_json:
        print_json(collected.to_json())
    else:
        for other, reason in collected.failures.items():
            click.echo(f"{other}: {reason}", err=True)
        label = str if network.controls_all else network.label
        print_done(outcome(collected, label))
        if collected.is_early or collected.waiting:
            when = "the others have voted" if collected.waiting else f"{label(name)} is in sync"
            print_line(
                f"the old keys still have a seat, roles or private contracts: once {when}, run this command again, or "
                f"take the next step that `quorumkit votes` offers"
            )
    end_hand_over(
        collected.waiting, collected.roles_left, collected.parties, as_json=as_json, complete=collected.is_finished
    )


def _replace_lost(directory: NetworkDirectory, name: str, *, dry_run: bool, as_json: bool) -> None:
    from quorumkit.operations.membership.members import replace_lost
    from quorumkit.operations.privacy.private_members import ignore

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
    end_hand_over((), left.roles_left, left.parties, as_json=as_json)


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
    from quorumkit.operations.membership.scaling_down import vote_out_last_nodes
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
@directory_argument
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
    from quorumkit.operations.lifecycle.up import start_network
    from quorumkit.operations.membership.members import add_observers, check_new_names
    from quorumkit.operations.membership.peer_access import allow_again
    from quorumkit.platforms.nodes import open_nodes

    open_nodes(directory).require_all("node add", "it creates the new nodes' keys; members use `members invite`")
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
    network = open_nodes(directory)
    with ProgressLine(quiet=as_json) as progress:
        started = start_network(network, progress)
    if as_json:
        print_json({"added": names, **statuses_json(network.spec, started.statuses)})
    else:
        print_done(f"{', '.join(names)}: added to {network.spec.name}, and in sync")
        show_started([status for status in started.statuses if status.name in names])
        _offer_role(network, names)


def _offer_role(network: OpenNetwork, names: list[str]) -> None:
    """Offers new nodes the role that their accounts need, if the network has account permissions."""
    from quorumkit.operations.governance.permissions import change_role, enforces_roles

    if not asyncio.run(enforces_roles(network)):
        return
    what = "send private transactions or approve parties" if network.spec.transaction_manager else "send transactions"
    warn(f"account permissions are on: without a role, {', '.join(names)} cannot {what}")
    if not (asks() and click.confirm("Grant the role deploy?", default=True, err=True)):
        print_line(f"to allow that: quorumkit permissions grant {' '.join(names)} --role deploy")
        return
    accounts = [network.member(name).identity.account.lower() for name in names]
    with ProgressLine() as progress:
        asyncio.run(change_role(network, accounts, "deploy", grant=True, progress=progress))
    print_done(f"deploy granted to {', '.join(names)}")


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

    Its account loses its roles, and a validator is voted out. The node is stopped, the others remove it from their
    peers, and its directory with keys and chain is kept under removed/. The others keep their names, ports and keys.

    The other parties of its private contracts remove it, and continue without it. The exit code is 3 if they could not,
    or if its account still has roles.

    \b
    quorumkit node remove node5
    """
    from quorumkit.operations.membership.members import remove_node
    from quorumkit.operations.privacy.private_members import ignore
    from quorumkit.platforms.nodes import open_nodes

    why = "it stops the node; members decide with `members expel`"
    open_nodes(directory).require_all("node remove", why)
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
    end_hand_over((), left.roles_left, left.parties, as_json=as_json)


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
@click.argument("action", metavar="add|remove|withdraw", type=click.Choice(["add", "remove", "withdraw"]))
@click.argument("address")
@click.option(
    "--key",
    "keys",
    metavar="NAME=HEX",
    multiple=True,
    help="A public key of the node to add; with `bft` its `validator` key is needed.",
)
@nodes_option
@json_option
def vote(action: str, address: str, keys: tuple[str, ...], nodes: OpenNetwork, as_json: bool) -> None:
    """Cast one node's vote on whether ADDRESS is to be a validator, without checks and without waiting.

    `quorumkit validators add` is the usual way: it takes a member's name, checks that blocks will continue, and exits
    with 3 while votes are missing. This command is for scripts, and exits with 0 once the node has taken the vote.

    `quorumkit node status --json` on the other node shows its address (`validator_address`, with `bft` its `account`),
    and its keys under `further_keys`. `withdraw` withdraws the vote.

    \b
    quorumkit node vote add 0x5aae… --key validator=5f0e… --through mynet/nodes/node1
    kubectl exec mynet-0 -- quorumkit node vote remove 0x5aae…
    """
    if nodes.controls_all:
        raise UsageError("which node votes?", hint="--through NODE_DIR; or `quorumkit validators` for a whole network")
    try:
        candidate = account_address(address.lower()).lower()
    except ValueError:
        hint = "0x and 40 digits: see `node status --json` there"
        raise UsageError(f"{address}: not an address", hint=hint) from None
    admits, named_keys = {"add": True, "remove": False, "withdraw": None}[action], dict(map(_key, keys))
    name = nodes.plan.nodes[0].name
    chain = asyncio.run(nodes.at(name).validators())
    new_key = admits and named_keys.get(chain.key_name or "") not in (None, chain.key_of(candidate))
    voted = admits is None or (candidate in chain.addresses) != admits or bool(new_key)
    if voted:
        asyncio.run(nodes.at(name).propose(candidate, named_keys, admits=admits))
    if as_json:
        print_json({"node": name, "candidate": candidate, "voted": voted, "needed": chain.needed})
    elif not voted:
        print_done(f"{name}: {address} {'is already a validator' if admits else 'is not a validator'}")
    elif admits is None:
        print_done(f"{name}: no longer votes about {address}")
    else:
        what = "is removed" if not admits else "gets the key" if candidate in chain.addresses else "becomes a validator"
        others = f"{chain.needed} validators have voted" if chain.needed > 1 else "the vote is in a block"
        print_done(f"{name}: voted; {address} {what} once {others}")
