"""Switches account permissions on and off, and changes roles: `quorumkit permissions`."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Sequence

from quorumkit.errors import NodeError, QuorumkitError, UsageError
from quorumkit.model.rules import PERMISSIONS, RulesState
from quorumkit.operations.rules_votes import Outcome, Voters, has_rules, newest
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.reporting import Progress

ROLES = ("send", "deploy", "admin")
_BATCH_SIZE = 50  # accounts in one transaction


async def enable(voters: Voters, admins: Sequence[str], accounts: Sequence[str], progress: Progress) -> Outcome:
    """Votes to enforce roles. `accounts` may send and deploy from the start. Without `admins`, and if the network has
    none, the first validator's account becomes the admin.

    Raises:
        NodeError: a node cannot enforce roles.
        UsageError: there are more accounts than a vote holds, and no admin among these nodes to grant the rest.
    """
    state = await voters.require_feature(PERMISSIONS)
    if not admins and not _admins(state):
        admins = [account for account in voters.accounts.values() if account in state.validators][:1]
    accounts = [*dict.fromkeys(accounts)]
    first, rest = accounts[:_BATCH_SIZE], accounts[_BATCH_SIZE:]
    if rest and not {*admins, *_admins(state)} & {*voters.accounts.values()}:
        raise UsageError(
            f"a vote can allow {_BATCH_SIZE} accounts, and there are {len(accounts)}",
            hint="make a node an admin too (--admin node1), or name fewer accounts with --allow",
        )
    outcome = await voters.vote(
        "voteToEnable", [sorted(admins), sorted(first)], is_done=lambda now: now.has_permissions, progress=progress
    )
    if outcome.passed and outcome.voted and rest:
        return Outcome(True, outcome.voted, await _as_admin(voters, "grant", rest, ["send", "deploy"], progress))
    return outcome


async def change_role(
    voters: Voters, accounts: Sequence[str], role: str, *, grant: bool, progress: Progress
) -> Outcome:
    """Grants or revokes a role: `admin` by a vote on each account, and the other roles as an admin.

    Raises:
        NodeError: none of the nodes may make the change.
    """
    if role != "admin":
        # `deploy` includes `send`, so an account loses both.
        roles = ["send", "deploy"] if role == "send" and not grant else [role]
        return Outcome(True, (), await _as_admin(voters, "grant" if grant else "revoke", accounts, roles, progress))
    outcomes = [
        await voters.vote(
            "vote",
            [f"admin:{account}", int(grant)],
            is_done=lambda state, account=account: (account in _admins(state)) == grant,  # type: ignore[misc]
            progress=progress,
        )
        for account in accounts
    ]
    voted = [*dict.fromkeys(name for outcome in outcomes for name in outcome.voted)]
    return Outcome(all(outcome.passed for outcome in outcomes), voted, outcomes[-1].state)


async def enforces_roles(network: OpenNetwork) -> bool:
    """Returns whether a running network has account permissions."""
    if not has_rules(network.spec.engine.kind, network.spec.consensus.kind):
        return False
    voters = Voters.of_network(network)
    for name in voters.accounts:
        with contextlib.suppress(QuorumkitError):  # the node is stopped, or runs an earlier release
            return (await voters.state_of(name)).has_permissions
    return False


@contextlib.asynccontextmanager
async def temporary_roles(network: OpenNetwork, accounts: Sequence[str], progress: Progress) -> AsyncIterator[None]:
    """Lets accounts send and deploy inside the block, if the network has account permissions.

    Raises:
        NodeError: no node of the network is an admin.
    """
    if not await enforces_roles(network):
        yield
        return
    voters = Voters.of_network(network)
    try:
        await _as_admin(voters, "grant", accounts, ["deploy"], progress)
        yield
    finally:
        with contextlib.suppress(QuorumkitError):  # nobody keeps the keys of these accounts
            await _as_admin(voters, "revoke", accounts, ["deploy"], progress)


def _admins(state: RulesState) -> list[str]:
    return [account for account, roles in state.roles.items() if "admin" in roles]


async def _as_admin(
    voters: Voters, action: str, accounts: Sequence[str], roles: Sequence[str], progress: Progress
) -> RulesState:
    """Grants or revokes roles with the account of a node that is an admin."""
    states, _ = await voters.states()
    state = newest(states)
    if action == "grant":
        changing = [account for account in accounts if not {*roles} <= {*state.roles.get(account, ())}]
    else:
        changing = [account for account in accounts if {*roles} & {*state.roles.get(account, ())}]
    if not changing:
        return state
    if not _admins(state):
        raise NodeError("the network has no account permissions", hint="quorumkit permissions enable")
    admin = next((name for name in states if voters.accounts[name] in _admins(state)), None)
    if admin is None:
        raise NodeError(
            f"only an admin can {action} roles, and no running node here is one",
            hint=f"call {action} on the contract {state.address} as {_admins(state)[0]}; or vote for a node: "
            "quorumkit permissions grant node1 --role admin",
        )
    await voters.state_of(admin, block=state.block)
    for start in range(0, len(changing), _BATCH_SIZE):
        progress(f"changing roles as {admin}", start, len(changing))
        state = await voters.change(admin, action, changing[start : start + _BATCH_SIZE], roles)
    await voters.wait_for(state)
    return state
