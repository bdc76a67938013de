"""Commands: permissions."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

import click

from quorumkit.cli.options import ListByDefault, json_option, nodes_argument, nodes_option
from quorumkit.cli.output import ProgressLine, print_done, print_json, print_line, print_table, warn
from quorumkit.cli.votes import end_if_open, outcome_json
from quorumkit.errors import UsageError
from quorumkit.ethereum.hashing import checksum_address
from quorumkit.model.members import NO_ACCOUNT
from quorumkit.model.rules import ADMIN, PERMISSIONS, RulesState, describe_vote
from quorumkit.model.values import account_address

if TYPE_CHECKING:
    from quorumkit.operations.governance.rules_votes import Outcome
    from quorumkit.platforms.handle import Nodes
    from quorumkit.platforms.nodes import OpenNetwork

_role_option = click.option(
    "--role", type=click.Choice(["send", "deploy", "admin"], case_sensitive=False), default="send", show_default=True
)


@click.group(cls=ListByDefault)
def permissions() -> None:
    """Show and change which accounts may send transactions and deploy contracts. Consensus enforces this.

    A change that needs the votes of other operators' validators exits with 3; see `quorumkit votes`.

    \b
    quorumkit permissions enable
    quorumkit permissions grant 0x70997970C51812dc3A010C7d01b50e0d17dc79C8 --role send
    quorumkit permissions
    """


@permissions.command("list")
@nodes_argument
@json_option
def list_(nodes: OpenNetwork, as_json: bool) -> None:
    """Show the accounts with roles, and open votes.

    \b
    quorumkit permissions
    """
    from quorumkit.operations.governance.rules_votes import current_rules

    state = asyncio.run(current_rules(nodes))
    shown = _as_json(nodes, state)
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
@nodes_argument
@json_option
def enable(admins: tuple[str, ...], allowed: tuple[str, ...], nodes: OpenNetwork, as_json: bool) -> None:
    """Vote to let only accounts with roles send transactions.

    The defaults apply only the first time; later, accounts have the roles that they had before. Votes agree if they
    name the same accounts. Refused while a node runs a release that cannot enforce roles.

    \b
    quorumkit permissions enable
    quorumkit permissions enable --admin 0x70997970C51812dc3A010C7d01b50e0d17dc79C8
    """
    from quorumkit.operations.applications.developer_accounts import developer_accounts
    from quorumkit.operations.governance import permissions

    named = _addresses(nodes, admins), _addresses(nodes, allowed)
    has_defaults = nodes.controls_all and not allowed
    developers = [each.address.lower() for each in developer_accounts(nodes.directory)] if has_defaults else []
    with ProgressLine(quiet=as_json) as progress:
        outcome = asyncio.run(permissions.enable(nodes, *named, progress, developers=developers))
    roles = outcome.state.roles
    senders = {NO_ACCOUNT, *(account for account, has in roles.items() if {*has} - {"admin"})}
    without = [each.label for each in nodes.members if not each.denied and each.identity.account.lower() not in senders]
    if outcome.passed and without and not as_json:
        private = ", and no private ones through that node" if nodes.spec.transaction_manager else ""
        warn(
            f"no role, so no transactions from the node's own account{private}: {', '.join(without)}; an admin can run "
            f"`permissions grant {' '.join(without)} --role deploy`"
        )
    _finish(nodes, outcome, f"account permissions are on; accounts with roles: {len(roles)}", as_json=as_json)


@permissions.command()
@nodes_argument
@json_option
def disable(nodes: OpenNetwork, as_json: bool) -> None:
    """Vote to let every account send transactions again. The roles are kept.

    \b
    quorumkit permissions disable
    """
    from quorumkit.operations.governance import permissions

    with ProgressLine(quiet=as_json) as progress:
        outcome = asyncio.run(permissions.disable(nodes, progress))
    _finish(nodes, outcome, "account permissions are off", as_json=as_json)


@permissions.command()
@click.argument("accounts", metavar="ACCOUNT...", nargs=-1, required=True)
@_role_option
@nodes_option
@json_option
def grant(accounts: tuple[str, ...], role: str, nodes: OpenNetwork, as_json: bool) -> None:
    """Give accounts a role. An ACCOUNT is an address or a member.

    A node that is an admin grants `send` and `deploy`, which includes `send`. Validators vote on `admin`.

    \b
    quorumkit permissions grant 0x70997970C51812dc3A010C7d01b50e0d17dc79C8 --role deploy
    quorumkit permissions grant node5
    """
    _change(nodes, accounts, role, grant=True, as_json=as_json)


@permissions.command()
@click.argument("accounts", metavar="ACCOUNT...", nargs=-1, required=True)
@_role_option
@nodes_option
@json_option
def revoke(accounts: tuple[str, ...], role: str, nodes: OpenNetwork, as_json: bool) -> None:
    """Take a role from accounts. Revoking `send` revokes `deploy` too. The last admin stays.

    \b
    quorumkit permissions revoke 0x70997970C51812dc3A010C7d01b50e0d17dc79C8 --role deploy
    """
    _change(nodes, accounts, role, grant=False, as_json=as_json)


def _change(nodes: Nodes, given: Sequence[str], role: str, *, grant: bool, as_json: bool) -> None:
    from quorumkit.operations.governance.permissions import change_role

    accounts = _addresses(nodes, given)
    with ProgressLine(quiet=as_json) as progress:
        outcome = asyncio.run(change_role(nodes, accounts, role, grant=grant, progress=progress))
    if len(accounts) > 1:
        done = f"{role} {'granted to' if grant else 'revoked from'} {len(accounts)} accounts"
    else:
        roles = outcome.state.roles.get(accounts[0])
        done = f"roles of {given[0]}: {', '.join(roles or ['none'])}"
    _finish(nodes, outcome, done, as_json=as_json)


def _finish(nodes: Nodes, outcome: Outcome, done: str, *, as_json: bool) -> None:
    if as_json:
        print_json({**outcome_json(outcome), **_as_json(nodes, outcome.state)})
    elif outcome.passed:
        print_done(done)
    end_if_open(outcome.decisions, as_json=as_json)


def _addresses(nodes: Nodes, given: Sequence[str]) -> list[str]:
    """Returns the addresses of accounts that are given by address or by member."""
    found, members = [], [each for each in nodes.members if each.identity.account != NO_ACCOUNT]
    for text in (each.strip() for each in given):
        account = next((each.identity.account for each in members if each.is_called(text)), None)
        try:
            found.append((account or account_address(text)).lower())
        except ValueError as error:
            raise UsageError(str(error), hint="name an account by its address, or by its node: node1") from None
    return [*dict.fromkeys(found)]


def _as_json(nodes: Nodes, state: RulesState) -> dict[str, Any]:
    from quorumkit.operations.governance.rules_votes import labels_by_account

    labels = labels_by_account(nodes)
    votes: dict[tuple[str, int], list[str]] = {}
    for vote in state.votes:
        is_about_roles = vote.name == PERMISSIONS or vote.name.startswith(ADMIN)
        if is_about_roles and not state.is_in_effect(vote.name, vote.value):
            votes.setdefault((vote.name, vote.value), []).append(labels.get(vote.voter, vote.voter))
    return {
        "enabled": state.has_permissions,
        "contract": checksum_address(state.address[2:]) if state.deployed else None,
        "accounts": [
            {"address": checksum_address(account[2:]), "node": labels.get(account), "roles": roles}
            for account, roles in state.roles.items()
        ],
        "votes": [{"change": describe_vote(*change), "voters": names} for change, names in votes.items()],
        "needed": state.needed,
    }
