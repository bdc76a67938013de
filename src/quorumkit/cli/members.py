"""Commands: members, validators."""

from __future__ import annotations

import asyncio
from dataclasses import asdict
from typing import TYPE_CHECKING

import click

from quorumkit.cli.invitations import invitations, invite, revoke
from quorumkit.cli.options import ListByDefault, Seconds, directory_option, dry_run_option, json_option
from quorumkit.cli.output import ProgressLine, print_done, print_json, print_line, print_table, warn
from quorumkit.ethereum.hashing import checksum_address
from quorumkit.model.directory import NetworkDirectory

if TYPE_CHECKING:
    from quorumkit.operations.validators import ValidatorOverview


@click.group()
def members() -> None:
    """Show which nodes may connect, and deny or allow them without a restart.

    A node accepts connections only from members of its network, which it identifies by their keys.

    \b
    quorumkit members list
    quorumkit members deny node5
    """


members.add_command(invite)
members.add_command(invitations)
members.add_command(revoke)


@members.command("list")
@directory_option
@json_option
def list_(directory: NetworkDirectory, as_json: bool) -> None:
    """Show the members, and which nodes are denied.

    \b
    quorumkit members list
    """
    from quorumkit.operations.network import load_network

    network = load_network(directory)
    allowed = {node.name for node in network.plan.members}
    statuses = asyncio.run(network.status())
    if as_json:
        found = [
            {
                "name": status.name,
                "allowed": status.name in allowed,
                "role": status.role,
                "peers": status.peers,
                "enode": status.enode,
            }
            for status in statuses
        ]
        print_json({"network": network.spec.name, "members": found})
        return
    rows = [
        [
            status.name,
            "allowed" if status.name in allowed else "denied",
            status.role,
            str(status.peers or 0),
            status.enode,
        ]
        for status in statuses
    ]
    print_table(["NODE", "IS", "ROLE", "PEERS", "ENODE"], rows)


@members.command()
@click.argument("name", metavar="NODE")
@directory_option
@dry_run_option
@json_option
def deny(name: str, directory: NetworkDirectory, dry_run: bool, as_json: bool) -> None:
    """Deny a node: the other nodes disconnect it and refuse its connections.

    The others are not restarted, and the node stays denied after a restart. A validator must be voted out first.
    The node's private contracts take no transactions while it is denied.

    \b
    quorumkit members deny node5
    """
    _change(directory, name, allowed=False, dry_run=dry_run, as_json=as_json)


@members.command()
@click.argument("name", metavar="NODE")
@directory_option
@dry_run_option
@json_option
def allow(name: str, directory: NetworkDirectory, dry_run: bool, as_json: bool) -> None:
    """Allow a denied node to connect again.

    \b
    quorumkit members allow node5
    """
    _change(directory, name, allowed=True, dry_run=dry_run, as_json=as_json)


def _change(directory: NetworkDirectory, name: str, *, allowed: bool, dry_run: bool, as_json: bool) -> None:
    from quorumkit.operations.peer_access import set_peer_access
    from quorumkit.operations.private_members import ignore

    with ProgressLine(quiet=as_json) as progress:
        answer = asyncio.run(
            set_peer_access(
                directory, name, progress, allowed=allowed, dry_run=dry_run, notify=ignore if as_json else warn
            )
        )
    if as_json:
        print_json(answer.to_json())
        return
    if not answer.changed:
        print_done(f"{answer.name}: already {'allowed' if allowed else 'denied'}")
    elif dry_run:
        print_line(f"{answer.name}: would be {'allowed again' if allowed else 'disconnected and denied'}")
    else:
        print_done(f"{answer.name}: {'allowed, and in sync' if allowed else 'disconnected and denied'}")
    if answer.untold:
        others = ", ".join(answer.untold)
        warn(f"{others} not reached; start {'it' if len(answer.untold) == 1 else 'them'}, and run this command again")


# `quorumkit validators`.


@click.group(cls=ListByDefault)
def validators() -> None:
    """Show the validators, and vote nodes in and out.

    \b
    quorumkit validators
    quorumkit validators add node5
    """


@validators.command("list")
@directory_option
@json_option
def list_validators(directory: NetworkDirectory, as_json: bool) -> None:
    """Show the current validators, how many of the last 100 blocks each proposed and signed, and pending votes.

    \b
    quorumkit validators
    quorumkit validators list --json
    """
    from quorumkit.operations.network import load_network
    from quorumkit.operations.validators import LAST_BLOCKS, load_validators

    network = load_network(directory)
    validator_overview = asyncio.run(load_validators(network, blocks=LAST_BLOCKS))
    if as_json:
        print_json({"network": network.spec.name, **validator_overview.to_json()})
    else:
        _show(network.spec.name, validator_overview)


def _command(name: str, about: str, *, admits: bool) -> click.Command:
    @click.command(name, help=about)
    @click.argument("names", metavar="NODE...", nargs=-1, required=True)
    @directory_option
    @click.option("--dry-run", is_flag=True, help="Only show the resulting validators, or why they are refused.")
    @click.option(
        "--force",
        is_flag=True,
        help="Continue even if blocks may stop, or fewer nodes may fail afterwards.",
    )
    @click.option(
        "--timeout",
        type=Seconds(min=1),
        metavar="SECONDS",
        help="How long to wait for each node's votes.  [default: by period and number of nodes]",
    )
    @json_option
    def command(
        names: tuple[str, ...],
        directory: NetworkDirectory,
        dry_run: bool,
        force: bool,
        timeout: float | None,
        as_json: bool,
    ) -> None:
        from quorumkit.operations.network import load_network
        from quorumkit.operations.validators import candidate_of, change_validators, preview_change

        network = load_network(directory)
        candidates = [candidate_of(network.plan, name, admits=admits) for name in names]
        if dry_run:
            before, after = asyncio.run(preview_change(network, candidates, admits=admits, force=force))
            if as_json:
                print_json({"network": network.spec.name, "before": before.to_json(), "after": after.to_json()})
            else:
                print_line(f"{network.spec.name}: now {_describe(before)}")
                print_line(f"{network.spec.name}: afterwards {_describe(after)}")
            return
        with ProgressLine(quiet=as_json) as progress:
            changes = asyncio.run(
                change_validators(network, candidates, progress, admits=admits, force=force, timeout=timeout)
            )
        if as_json:
            print_json({"network": network.spec.name, "changes": [change.to_json() for change in changes]})
        else:
            for change in changes:
                print_done(change.outcome)

    return command


@validators.command()
@directory_option
@click.option("--dry-run", is_flag=True, help="Only run the checks, and show which validators halt the chain.")
@click.option("--force", is_flag=True, help="Skip the checks. The chain splits if a silent node has a newer block.")
@json_option
def resume(directory: NetworkDirectory, dry_run: bool, force: bool, as_json: bool) -> None:
    """Continue a chain that halts because validators lost the record of their last vote, or were restored.

    Such a validator does not vote at a height at which it may have voted before. This command checks that all
    validators answer and none is ahead. It then lets as many vote again as needed, restarts them, and waits for blocks.
    Make sure first that no second copy of these nodes runs.

    \b
    quorumkit validators resume
    """
    from quorumkit.operations.network import load_network
    from quorumkit.operations.resume import resume_validators

    network = load_network(directory)
    with ProgressLine(quiet=as_json) as progress:
        resumed = asyncio.run(resume_validators(network, progress, force=force, dry_run=dry_run))
    if as_json:
        print_json({"network": network.spec.name, "resumed": [asdict(each) for each in resumed]})
    elif not resumed:
        print_done(f"{network.spec.name}: no validator here halts the chain, so nothing was changed")
    elif dry_run:
        print_line(f"{', '.join(each.node for each in resumed)}: may vote again from height {resumed[0].height} on")
    else:
        print_done(f"{', '.join(each.node for each in resumed)}: voting again from height {resumed[0].height} on")


def _describe(validator_overview: ValidatorOverview) -> str:
    count = len(validator_overview.chain.validators)
    return (
        f"{count} validator{'s' if count != 1 else ''}, {len(validator_overview.running)} running; blocks need "
        f"{validator_overview.quorum}, so {validator_overview.tolerated} may fail"
    )


def _show(network: str, validator_overview: ValidatorOverview) -> None:
    from quorumkit.operations.validators import in_order

    chain = validator_overview.chain
    print_line(f"{network}: {_describe(validator_overview)}")
    rows = []
    for validator in sorted(chain.validators, key=lambda each: in_order(validator_overview.name_of(each.address))):
        name = validator_overview.names.get(validator.address)
        state = (
            validator_overview.states[name]
            if name
            else ("signs" if validator_overview.runs(validator.address) else "silent")
        )
        since = "-" if validator.since is None else "the first block" if validator.since == 0 else str(validator.since)
        proposed = str(validator.proposed) if chain.blocks else "-"
        signed = "-" if validator.signed is None else str(validator.signed)
        rows.append([name or "-", checksum_address(validator.address[2:]), state, since, proposed, signed])
    print_table(["NODE", "ADDRESS", "STATE", "SINCE", "PROPOSED", "SIGNED"], rows)
    if chain.blocks:
        print_line(f"proposed and signed: of the last {chain.blocks} blocks")
    for (candidate, admits), voters in validator_overview.pending_votes.items():
        what = "to become a validator" if admits else "to be removed"
        print_line(f"pending: {candidate} {what}, {len(voters)} of {chain.needed} votes: {', '.join(voters)}")


validators.add_command(
    _command(
        "add",
        "Vote nodes in as validators, and wait until they validate and blocks continue.\n\n"
        "Each must be running and in sync. Only as many validators vote as needed; if the vote fails, the votes are "
        "withdrawn. Refused without --force if blocks might stop.\n\n"
        "\b\nquorumkit validators add node5\nquorumkit validators add node5 node6 --dry-run",
        admits=True,
    )
)


validators.add_command(
    _command(
        "remove",
        "Vote validators out, and wait until they are removed and blocks continue.\n\n"
        "Their nodes continue as observers. If a validator's node is gone, give its address. Refused without --force "
        "if too few of the remaining validators are running, or if none of them could fail afterwards.\n\n"
        "\b\nquorumkit validators remove node5\nquorumkit validators remove 0x5aae…",
        admits=False,
    )
)
