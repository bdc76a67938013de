"""Commands: members, validators."""

from __future__ import annotations

import asyncio
import sys
from dataclasses import asdict
from typing import TYPE_CHECKING

import click

from quorumkit.cli.invitations import invitations, invite, revoke
from quorumkit.cli.options import (
    ListByDefault,
    Seconds,
    directory_option,
    dry_run_option,
    json_option,
    nodes_argument,
    nodes_option,
)
from quorumkit.cli.output import ProgressLine, is_terminal, print_done, print_json, print_line, print_table, warn
from quorumkit.cli.questions import asks, confirm_final
from quorumkit.cli.votes import end_hand_over, end_if_open, yes_option
from quorumkit.ethereum.hashing import checksum_address
from quorumkit.model.directory import NetworkDirectory

if TYPE_CHECKING:
    from quorumkit.operations.governance.validators import ValidatorOverview
    from quorumkit.platforms.nodes import OpenNetwork


@click.group(cls=ListByDefault)
def members() -> None:
    """Show the members, deny or allow a node, or expel a member by vote.

    A node accepts connections only from members of its network, which it identifies by their keys.

    \b
    quorumkit members list
    quorumkit members deny node5
    """


members.add_command(invite)
members.add_command(invitations)
members.add_command(revoke)


@members.command("list")
@nodes_argument
@json_option
def list_(nodes: OpenNetwork, as_json: bool) -> None:
    """Show the members, their versions, and which nodes are denied or expelled.

    \b
    quorumkit members list
    """
    from quorumkit.operations.membership.peer_access import list_members

    found = asyncio.run(list_members(nodes))
    if as_json:
        print_json({"network": nodes.spec.name, "members": [asdict(each) for each in found]})
        return
    columns = ["NODE", "MEMBER", "IS", "ROLE", "PEERS", "QUORUMKIT", "CLIENT", "COMETBFT", "ENODE"]
    rows = [
        [
            each.name,
            each.member or "-",
            "expelled" if each.expelled else "allowed" if each.allowed else "denied",
            each.role or "-",
            str(each.peers or 0) if each.own else "-",
            (each.versions.quorumkit or "earlier") if each.versions else "-",
            (each.versions and each.versions.client) or "-",
            (each.versions and each.versions.cometbft) or "-",
            each.enode or "-",
        ]
        for each in found
    ]
    if not any(each.member for each in found):
        columns, *rows = ([row[0], *row[2:]] for row in (columns, *rows))
    elif is_terminal(sys.stdout):  # named members need not type the long URLs, but scripts may read them
        columns, *rows = (row[:-1] for row in (columns, *rows))
    print_table(columns, rows)


@members.command()
@click.argument("name", metavar="MEMBER")
@nodes_option
@click.option("--force", is_flag=True, help="Continue even if too few other validators run for blocks.")
@dry_run_option
@yes_option
@json_option
def expel(name: str, nodes: OpenNetwork, force: bool, dry_run: bool, yes: bool, as_json: bool) -> None:
    """Vote to expel a member for good. More than half of the validators decide.

    The member stops being a validator, loses its roles, and is refused by every node, also by those that are away or
    join later. The command then removes it from your private contracts. The exit code is 3 while the votes of other
    validators or the approvals of other parties are missing; see `quorumkit votes`.

    \b
    quorumkit members expel node5
    """
    from quorumkit.operations.membership import expulsion

    label, notes = nodes.member(name).label, list[str]()
    is_member = asyncio.run(expulsion.check_expulsion(nodes, name, force=force, notify=notes.append))
    for note in [] if as_json else notes:
        warn(note)
    if dry_run:
        if as_json:
            print_json({"member": label, "expelled": not is_member, "effects": notes})
        else:
            print_line(f"would vote to expel {label}; there is no way back" if is_member else f"{label}: is expelled")
        return
    if is_member and asks(yes=yes, as_json=as_json):
        confirm_final(f"expel {label}")
    with ProgressLine(quiet=as_json) as progress:
        result = asyncio.run(expulsion.expel(nodes, name, progress))
    if as_json:
        print_json(result.to_json() | {"effects": notes})
    elif result.decision.passed:
        print_done(f"{label}: expelled")
        if result.keeps_seat and not is_member:
            warn(expulsion.empty_seat(label))
    end_hand_over([result.decision], result.roles_left, result.parties, as_json=as_json)


@members.command()
@click.argument("name", metavar="NODE")
@directory_option
@dry_run_option
@json_option
def deny(name: str, directory: NetworkDirectory, dry_run: bool, as_json: bool) -> None:
    """Deny a node: the other nodes disconnect it and refuse its connections.

    The others are not restarted, and the node stays denied after a restart. A validator must be voted out first.
    The node's private contracts take no transactions while it is denied. A member that has only its own node denies
    for that node alone, which restarts; `quorumkit members expel` binds all nodes.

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
    from quorumkit.operations.membership.peer_access import set_peer_access
    from quorumkit.operations.privacy.private_members import ignore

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
    if answer.unreached:
        others = ", ".join(answer.unreached)
        warn(
            f"{others} not reached; start {'it' if len(answer.unreached) == 1 else 'them'}, and run this command again"
        )


# `quorumkit validators`.


@click.group(cls=ListByDefault)
def validators() -> None:
    """Show the validators, and vote nodes in and out.

    \b
    quorumkit validators
    quorumkit validators add node5
    """


@validators.command("list")
@nodes_argument
@json_option
def list_validators(nodes: OpenNetwork, as_json: bool) -> None:
    """Show the current validators, how many of the last 100 blocks each proposed and signed, and pending votes.

    \b
    quorumkit validators
    quorumkit validators list --json
    """
    from quorumkit.operations.governance.validators import LAST_BLOCKS, load_validators

    validator_overview = asyncio.run(load_validators(nodes, blocks=LAST_BLOCKS))
    if as_json:
        print_json({"network": nodes.spec.name, **validator_overview.to_json()})
    else:
        _show(nodes.spec.name, validator_overview)


def _command(name: str, about: str, *, admits: bool) -> click.Command:
    @click.command(name, help=about)
    @click.argument("names", metavar="NODE...", nargs=-1, required=True)
    @nodes_option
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
        help="Wait this long for the votes of other operators, and exit with 1 if they do not come.",
    )
    @json_option
    def command(
        names: tuple[str, ...],
        nodes: OpenNetwork,
        dry_run: bool,
        force: bool,
        timeout: float | None,
        as_json: bool,
    ) -> None:
        from quorumkit.operations.governance.validator_votes import change_validators
        from quorumkit.operations.governance.validators import candidate_of, preview_change

        candidates = [candidate_of(nodes, name, admits=admits) for name in names]
        if dry_run:
            before, after = asyncio.run(preview_change(nodes, candidates, admits=admits, force=force))
            if as_json:
                print_json({"network": nodes.spec.name, "before": before.to_json(), "after": after.to_json()})
            else:
                print_line(f"{nodes.spec.name}: now {before.seats}")
                print_line(f"{nodes.spec.name}: afterwards {after.seats}")
            return
        with ProgressLine(quiet=as_json) as progress:
            changes = asyncio.run(
                change_validators(
                    nodes, candidates, progress, admits=admits, force=force, wait=bool(timeout), timeout=timeout
                )
            )
        if as_json:
            print_json({"network": nodes.spec.name, "changes": [change.to_json() for change in changes]})
        else:
            for change in changes:
                if not change.open:
                    print_done(change.outcome)
        end_if_open([change.open for change in changes if change.open], as_json=as_json)

    return command


@validators.command()
@nodes_argument
@click.option("--dry-run", is_flag=True, help="Only run the checks, and show which validators halt the chain.")
@click.option("--force", is_flag=True, help="Skip the checks. The chain splits if a silent node has a newer block.")
@json_option
def resume(nodes: OpenNetwork, dry_run: bool, force: bool, as_json: bool) -> None:
    """Continue a chain that halts because validators lost the file with their last vote, or were restored.

    Such a validator does not vote at a height at which it may have voted before. This command checks that all
    validators answer and none is ahead. It then lets as many vote again as needed, restarts them, and waits for blocks.
    Make sure first that no second copy of these nodes runs.

    \b
    quorumkit validators resume
    """
    from quorumkit.operations.governance.resume import resume_validators

    with ProgressLine(quiet=as_json) as progress:
        resumed = asyncio.run(resume_validators(nodes, progress, force=force, dry_run=dry_run))
    if as_json:
        print_json({"network": nodes.spec.name, "resumed": [asdict(each) for each in resumed]})
    elif not resumed:
        print_done(f"{nodes.spec.name}: no validator here halts the chain, so nothing was changed")
    elif dry_run:
        print_line(f"{', '.join(each.node for each in resumed)}: may vote again from height {resumed[0].height} on")
    else:
        print_done(f"{', '.join(each.node for each in resumed)}: voting again from height {resumed[0].height} on")


def _show(network: str, validator_overview: ValidatorOverview) -> None:
    from quorumkit.operations.governance.voting import in_order

    chain = validator_overview.chain
    print_line(f"{network}: {validator_overview.seats}")
    rows = []
    for validator in sorted(chain.validators, key=lambda each: in_order(validator_overview.name_of(each.address))):
        name = validator_overview.names.get(validator.address)
        signs = "signs" if validator_overview.runs(validator.address) else "silent"
        state = validator_overview.states.get(name or "", signs)
        if name in validator_overview.outdated and state == "running":
            state = "outdated key"
        since = "-" if validator.since is None else "the first block" if validator.since == 0 else str(validator.since)
        proposed = str(validator.proposed) if chain.blocks else "-"
        signed = "-" if validator.signed is None else str(validator.signed)
        label = validator_overview.name_of(validator.address) if name else "-"
        rows.append([label, checksum_address(validator.address[2:]), state, since, proposed, signed])
    print_table(["NODE", "ADDRESS", "STATE", "SINCE", "PROPOSED", "SIGNED"], rows)
    if chain.blocks:
        print_line(f"proposed and signed: of the last {chain.blocks} blocks")
    for (candidate, admits), voters in validator_overview.pending_votes.items():
        is_seated = candidate in map(validator_overview.name_of, chain.addresses)
        what = "to be removed" if not admits else "to get a new key" if is_seated else "to become a validator"
        print_line(f"pending: {candidate} {what}, {len(voters)} of {chain.needed} votes: {', '.join(voters)}")


validators.add_command(
    _command(
        "add",
        "Vote nodes in as validators, and wait until they validate and blocks continue.\n\n"
        "Each must be running and in sync. Only as many validators vote as needed. If the votes of other operators "
        "are missing, the vote stays open and the exit code is 3. Refused without --force if blocks might stop.\n\n"
        "\b\nquorumkit validators add node5\nquorumkit validators add node5 node6 --dry-run",
        admits=True,
    )
)


validators.add_command(
    _command(
        "remove",
        "Vote validators out, and wait until they are removed and blocks continue.\n\n"
        "Their nodes continue as observers. If a validator's node is gone, give its address. Refused without --force "
        "if too few of the remaining validators are running, or if none of them could fail afterwards. The exit code "
        "is 3 while the votes of other operators are missing.\n\n"
        "\b\nquorumkit validators remove node5\nquorumkit validators remove 0x5aae…",
        admits=False,
    )
)
