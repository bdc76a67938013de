"""Commands: permissions."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from quorumkit.cli.options import ListByDefault, directory_option, json_option, through_option
from quorumkit.cli.output import ProgressLine, print_done, print_json, print_line, print_table
from quorumkit.errors import UsageError
from quorumkit.ethereum.hashing import checksum_address
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.rules import PERMISSIONS, RulesState
from quorumkit.model.values import account_address

if TYPE_CHECKING:
    from quorumkit.operations.rules_votes import Outcome, Voters

_role_option = click.option(
    "--role", type=click.Choice(["send", "deploy", "admin"], case_sensitive=False), default="send", show_default=True
)


def open_voters(directory: NetworkDirectory, through: Path | None) -> Voters:
    """Returns the nodes of the network directory, or the node in the directory `through`."""
    from quorumkit.operations.network import load_network
    from quorumkit.operations.rules_votes import Voters

    return Voters.in_directory(through) if through else Voters.of_network(load_network(directory))


@click.group(cls=ListByDefault)
def permissions() -> None:
    """Show and change which accounts may send transactions and deploy contracts. Consensus enforces this.

    A change that needs the votes of other operators' validators exits with 3; they run the same command.

    \b
    quorumkit permissions enable
    quorumkit permissions grant 0x70997970C51812dc3A010C7d01b50e0d17dc79C8 --role send
    quorumkit permissions
    """


@permissions.command("list")
@through_option
@directory_option
@json_option
def list_(through: Path | None, directory: NetworkDirectory, as_json: bool) -> None:
    """Show the accounts with roles, and open votes.

    \b
    quorumkit permissions
    """
    voters = open_voters(directory, through)
    state = asyncio.run(voters.state())
    shown = _as_json(voters, state)
    if as_json:
        print_json(shown)
        return
    if state.has_permissions:
        print_line(f"account permissions are on; the roles are in the contract {shown['contract']}")
    else:
        print_line("account permissions are off: every account can send and deploy")
    if shown["accounts"]:
        rows = [[each["address"], each["node"] or "-", ", ".join(each["roles"])] for each in shown["accounts"]]
        print_table(["ACCOUNT", "NODE", "ROLES"], rows)
    for vote in shown["votes"]:
        print_line(f"open vote to {vote['change']}: {len(vote['voters'])} of {state.needed} needed")


@permissions.command()
@click.option(
    "--admin",
    "admins",
    metavar="ACCOUNT",
    multiple=True,
    help="An admin: an address or a node; can be repeated.  [default: the first validator]",
)
@click.option(
    "--allow",
    "allowed",
    metavar="ACCOUNT",
    multiple=True,
    help="An account that may send and deploy; can be repeated.  [default: the nodes and the developer accounts]",
)
@through_option
@directory_option
@json_option
def enable(
    admins: tuple[str, ...], allowed: tuple[str, ...], through: Path | None, directory: NetworkDirectory, as_json: bool
) -> None:
    """Vote to let only accounts with roles send transactions.

    Votes agree if they name the same accounts. Refused while a node runs a release that cannot enforce roles.

    \b
    quorumkit permissions enable
    quorumkit permissions enable --admin 0x70997970C51812dc3A010C7d01b50e0d17dc79C8
    """
    from quorumkit.operations import permissions
    from quorumkit.operations.developer_accounts import developer_accounts

    voters = open_voters(directory, through)
    accounts = _addresses(voters, allowed)
    with ProgressLine(quiet=as_json) as progress:
        progress("asking the nodes")
        if through:  # every operator must arrive at the same lists
            state = asyncio.run(voters.state())
            accounts = accounts or state.validators
            admins = admins or (() if state.roles else (state.validators[0],))
        elif not accounts:
            accounts = [*voters.accounts.values(), *(each.address.lower() for each in developer_accounts(directory))]
        outcome = asyncio.run(permissions.enable(voters, _addresses(voters, admins), accounts, progress))
    count = len(outcome.state.roles)
    _finish(voters, outcome, f"account permissions are on; accounts with roles: {count}", as_json=as_json)


@permissions.command()
@through_option
@directory_option
@json_option
def disable(through: Path | None, directory: NetworkDirectory, as_json: bool) -> None:
    """Vote to let every account send transactions again. The roles are kept.

    \b
    quorumkit permissions disable
    """
    voters = open_voters(directory, through)
    with ProgressLine(quiet=as_json) as progress:
        outcome = asyncio.run(voters.set_parameter(PERMISSIONS, 0, progress))
    _finish(voters, outcome, "account permissions are off", as_json=as_json)


@permissions.command()
@click.argument("accounts", metavar="ACCOUNT...", nargs=-1, required=True)
@_role_option
@through_option
@directory_option
@json_option
def grant(
    accounts: tuple[str, ...], role: str, through: Path | None, directory: NetworkDirectory, as_json: bool
) -> None:
    """Give accounts a role. An ACCOUNT is an address or a node.

    A node that is an admin grants `send` and `deploy`, which includes `send`. Validators vote on `admin`.

    \b
    quorumkit permissions grant 0x70997970C51812dc3A010C7d01b50e0d17dc79C8 --role deploy
    quorumkit permissions grant node5
    """
    _change(open_voters(directory, through), accounts, role, grant=True, as_json=as_json)


@permissions.command()
@click.argument("accounts", metavar="ACCOUNT...", nargs=-1, required=True)
@_role_option
@through_option
@directory_option
@json_option
def revoke(
    accounts: tuple[str, ...], role: str, through: Path | None, directory: NetworkDirectory, as_json: bool
) -> None:
    """Take a role from accounts. Revoking `send` revokes `deploy` too. The last admin stays.

    \b
    quorumkit permissions revoke 0x70997970C51812dc3A010C7d01b50e0d17dc79C8 --role deploy
    """
    _change(open_voters(directory, through), accounts, role, grant=False, as_json=as_json)


def _change(voters: Voters, given: Sequence[str], role: str, *, grant: bool, as_json: bool) -> None:
    from quorumkit.operations.permissions import change_role

    accounts = _addresses(voters, given)
    with ProgressLine(quiet=as_json) as progress:
        outcome = asyncio.run(change_role(voters, accounts, role, grant=grant, progress=progress))
    if len(accounts) > 1:
        done = f"{role} {'granted to' if grant else 'revoked from'} {len(accounts)} accounts"
    else:
        roles = outcome.state.roles.get(accounts[0])
        done = f"roles of {given[0]}: {', '.join(roles or ['none'])}"
    _finish(voters, outcome, done, as_json=as_json)


def _finish(voters: Voters, outcome: Outcome, done: str, *, as_json: bool) -> None:
    if as_json:
        print_json({"passed": outcome.passed, "voted": outcome.voted, **_as_json(voters, outcome.state)})
    elif outcome.passed:
        print_done(done)
    else:
        print_line(
            f"{', '.join(outcome.voted)} voted; the change needs the votes of {outcome.state.needed} validators, "
            "whose operators run the same command"
        )
    if not outcome.passed:
        raise click.exceptions.Exit(3)


def _addresses(voters: Voters, given: Sequence[str]) -> list[str]:
    """Returns the addresses of accounts that are given by address or by node."""
    found = []
    for text in (each.strip() for each in given):
        try:
            found.append(voters.accounts.get(text.lower()) or account_address(text).lower())
        except ValueError as error:
            raise UsageError(str(error), hint="name an account by its address, or by its node: node1") from None
    return [*dict.fromkeys(found)]


def _as_json(voters: Voters, state: RulesState) -> dict[str, Any]:
    nodes = {account: name for name, account in voters.accounts.items()}
    votes: dict[tuple[str, int], list[str]] = {}
    for vote in state.votes:
        if vote.name == PERMISSIONS or vote.name.startswith("admin:"):
            votes.setdefault((vote.name, vote.value), []).append(nodes.get(vote.voter, vote.voter))
    return {
        "enabled": state.has_permissions,
        "contract": checksum_address(state.address[2:]) if state.deployed else None,
        "accounts": [
            {"address": checksum_address(account[2:]), "node": nodes.get(account), "roles": roles}
            for account, roles in state.roles.items()
        ],
        "votes": [{"change": _describe(name, value), "voters": names} for (name, value), names in votes.items()],
        "needed": state.needed,
    }


def _describe(name: str, value: int) -> str:
    if name == PERMISSIONS:
        return "enable permissions" if value else "disable permissions"
    return f"{'add' if value else 'remove'} the admin {name.removeprefix('admin:')}"
