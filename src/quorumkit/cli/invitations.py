"""Commands: join; members invite, invitations and revoke."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from quorumkit.cli.display import show_member, show_started, statuses_json
from quorumkit.cli.options import Seconds, WholeRange, json_option, nodes_argument, nodes_option, refuse_unused
from quorumkit.cli.output import ProgressLine, print_done, print_json, print_line, print_table, warn
from quorumkit.cli.own_keys import own_keys_options, pop_own_keys
from quorumkit.cli.reader import work_in
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.health import PORT_CLOSED

if TYPE_CHECKING:
    from quorumkit.platforms.nodes import OpenNetwork

_YEAR = 365 * 86_400


@click.command()
@click.argument("name")
@click.option(
    "--expires",
    type=Seconds(min=1, max=_YEAR),
    default="24h",
    show_default=True,
    metavar="DURATION",
    help="How long the invitation is valid, such as 30m or 7d.",
)
@click.option("--replace", is_flag=True, help="Invite a new node for a member that has lost its node and its backups.")
@click.option(
    "--returning",
    is_flag=True,
    help="Give the present members and addresses to a member whose node cannot find the network. Any member can.",
)
@nodes_option
@json_option
def invite(nodes: OpenNetwork, name: str, expires: float, replace: bool, returning: bool, as_json: bool) -> None:
    """Invite an organisation to join under this NAME, and print the invitation.

    Only a validator can invite. The invitation works once, and only while this node runs. Whoever has it can read the
    chain, so send it over a confidential channel.

    \b
    quorumkit members invite insurer > invitation
    """
    from quorumkit.operations.membership.invitations import issue_invitation

    if returning:
        refuse_unused("with --returning, which keeps the member's node", "replace")
    issued = asyncio.run(issue_invitation(nodes, name, expires, replaces=replace, returns=returning))
    if as_json:
        print_json(issued)
        return
    click.echo(issued["invitation"])
    click.echo(
        f"{name} can use this invitation once, until {issued['expires']}, and must reach {issued['address']}: "
        f"quorumkit join {nodes.spec.name} --invitation-file FILE{'' if returning else ' --host ITS_ADDRESS'}",
        err=True,
    )


@click.command()
@nodes_argument
@json_option
def invitations(nodes: OpenNetwork, as_json: bool) -> None:
    """Show the invitations that this operator's nodes have issued, without their secrets.

    An invitation is open, used, revoked or expired. It is void if the node would refuse it now, for instance because
    its member has joined with another one.

    \b
    quorumkit members invitations
    """
    from quorumkit.operations.membership.invitations import list_invitations

    found = asyncio.run(list_invitations(nodes))
    if as_json:
        print_json({"network": nodes.spec.name, "invitations": found})
    elif found:
        columns = ("id", "name", "state", "expires")
        print_table([*map(str.upper, columns)], [[each[column] for column in columns] for each in found])
    else:
        print_line("no invitations; to issue one: quorumkit members invite NAME")


@click.command()
@click.argument("which", metavar="NAME|ID")
@nodes_option
@json_option
def revoke(nodes: OpenNetwork, which: str, as_json: bool) -> None:
    """Revoke an invitation, or all for this name.

    A member that has used its invitation stays a member.

    \b
    quorumkit members revoke insurer
    """
    from quorumkit.operations.membership.invitations import revoke_invitations

    revoked = asyncio.run(revoke_invitations(nodes, which))
    if as_json:
        print_json({"network": nodes.spec.name, "invitations": revoked})
        return
    for each in revoked:
        print_done(f"invitation {each['id']} for {each['name']}: revoked")
    for name in {each["name"] for each in revoked if each["state"] == "used"}:
        warn(
            f"{name} has used its invitation already, and stays a member; the validators can shut it out: "
            f"quorumkit members expel {name}"
        )


@click.command()
@click.argument("path", metavar="DIR", type=click.Path(path_type=Path))
@click.option(
    "--invitation-file",
    type=click.Path(dir_okay=False, allow_dash=True, path_type=Path),
    required=True,
    help="The file with the invitation; - for standard input.",
)
@click.option(
    "--host",
    "member__host",
    metavar="HOST",
    help="The address or host name at which the other members reach this machine. Only a returning member omits it.",
)
@click.option(
    "--link-port",
    "member__link__port",
    type=WholeRange(0, 65535),
    metavar="PORT",
    help="One port with TLS for all traffic between members; 0 for five ports.  [default: as the inviter]",
)
@click.option("--runtime", type=click.Choice(["process", "compose"]), help="Where the node runs.  [default: process]")
@click.option(
    "--api-keys", "rpc__api_keys", is_flag=True, default=None, help="Require an API key for this node's JSON-RPC."
)
@click.option(
    "--engine-binary",
    type=click.Path(path_type=Path),
    metavar="PATH",
    help="A client binary to use instead of building one.",
)
@click.option(
    "--spec",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="A spec with further settings of this node, such as `ports` and `rpc`.",
)
@click.option(
    "--chain",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="A copy of the public chain to start from, which a member made with `quorumkit export chain`.",
)
@click.option(
    "--alloc",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    metavar="FILE",
    help="Your own export of the state that the network began with. The command refuses a network with another.",
)
@own_keys_options
@click.option("--timeout", type=Seconds(min=1), metavar="SECONDS", help="How long to wait until the node is in sync.")
@json_option
def join(
    path: Path,
    *,
    chain: Path | None,
    invitation_file: Path,
    engine_binary: Path | None,
    spec: Path | None,
    alloc: Path | None,
    timeout: float | None,
    as_json: bool,
    **fields: Any,
) -> None:
    """Join a network of other organisations with an invitation.

    Creates the directory DIR with your node's keys, checks that it has reached the network that the invitation names,
    starts the node in the background, and returns when it is in sync. `up`, `down`, `status` and the other commands
    then work in DIR. Safe to repeat. Exits with 1 if another member cannot connect to one of the node's ports.

    With an invitation from `members invite --returning`, the node in DIR takes the present members and their addresses,
    and keeps its keys, its chain and its private contracts.

    \b
    quorumkit join ledger --invitation-file invitation --host node.insurer.example
    """
    from quorumkit.membership.joining import read_invitation
    from quorumkit.operations.lifecycle.join import OwnSettings, join_network

    invitation, directory = read_invitation(invitation_file), NetworkDirectory(path.expanduser())
    work_in(directory)
    if not invitation.returns and not fields["member__host"]:
        raise click.MissingParameter(param_hint="'--host'", param_type="option")
    keys = pop_own_keys(fields)
    own = OwnSettings(
        {name.replace("__", "."): value for name, value in fields.items()}, spec, engine_binary, chain, alloc, keys
    )
    with ProgressLine(quiet=as_json) as progress:
        joined = join_network(directory, invitation, own, progress, timeout=timeout)
    network, status, name = joined.network.spec, joined.status, invitation.name
    if invitation.link and network.link.port and network.link.port not in (invitation.port, 443):
        warn(
            f"its link has port {network.link.port}, and the inviter's {invitation.port}: ask the members to allow "
            "that port in their firewalls and proxies, as many proxies allow only 443"
        )
    if as_json:
        print_json(statuses_json(network, [status]) | {"member": name, "awaits_approval": joined.awaits_approval})
    elif joined.awaits_approval:
        print_line(
            f"{name}: the new node waits until more than half of the validators run: quorumkit node replace {name}",
            for_others=True,
        )
    else:
        print_done(f"{network.name}: joined as {name} ({status.name}), in sync at block {status.block}")
        show_started([status])
        show_member(directory, network)
        if status.role != "validator":
            print_line(f"to make it a validator, the validators run: quorumkit validators add {name}", for_others=True)
    if joined.awaits_approval:
        raise click.exceptions.Exit(3)
    if any(problem.code == PORT_CLOSED for problem in status.problems or ()):
        raise click.exceptions.Exit(1)
