"""Switches account permissions on and off, changes roles, and lets the roles follow the members."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Collection, Sequence
from dataclasses import dataclass

from quorumkit.errors import NodeError, QuorumkitError, UsageError
from quorumkit.model.rules import ADMIN, PERMISSIONS, RulesState
from quorumkit.operations.governance.rules_votes import (
    Outcome,
    RuleMotion,
    change,
    labels_by_account,
    newest,
    require_feature,
    rules_at,
    rules_if_any,
    rules_of_each,
    vote,
    wait_for_rules,
)
from quorumkit.platforms.handle import Nodes
from quorumkit.util.reporting import Progress

ROLES = ("send", "deploy", "admin")
_BATCH_SIZE = 50  # accounts in one transaction


def first_lists(nodes: Nodes, state: RulesState, developers: Sequence[str] = ()) -> tuple[list[str], list[str]]:
    """Returns the admins and the allowed accounts of a vote to enable permissions, if the user names none. All members
    arrive at the same lists. A network that has had permissions keeps its roles, so that revoked ones stay revoked."""
    if state.admins:
        return [], []
    if not nodes.controls_all:
        return state.validators[:1], state.validators
    own = _own_accounts(nodes)
    return [account for account in own if account in state.validators][:1], [*own, *developers]


async def enable(
    nodes: Nodes, admins: Sequence[str], allowed: Sequence[str], progress: Progress, *, developers: Sequence[str] = ()
) -> Outcome:
    """Votes to enforce roles. The accounts `allowed` may send and deploy from the start. `first_lists` has the defaults
    of both lists; `developers` are the accounts that it adds for the owner of all nodes.

    Raises:
        NodeError: a node cannot enforce roles.
        UsageError: there are more accounts than a vote holds, and no admin among these nodes to grant the rest; or
            permissions are on already, and a named account lacks its role.
    """
    progress("asking the nodes")
    state = await require_feature(nodes, PERMISSIONS)
    if state.has_permissions:
        for account, role in [*((each, "admin") for each in admins), *((each, "deploy") for each in allowed)]:
            if role not in state.roles.get(account, ()):
                raise UsageError(
                    f"account permissions are on already, and {account} lacks the role {role}",
                    hint=f"quorumkit permissions grant {account} --role {role}",
                )
        return Outcome(state)
    default_admins, default_accounts = first_lists(nodes, state, developers)
    admins, accounts = admins or default_admins, [*dict.fromkeys(allowed or default_accounts)]
    first, rest = accounts[:_BATCH_SIZE], accounts[_BATCH_SIZE:]
    if rest and not {*admins, *state.admins} & {*_own_accounts(nodes)}:
        raise UsageError(
            f"a vote can allow {_BATCH_SIZE} accounts, and there are {len(accounts)}",
            hint="make a node an admin too (--admin node1), or name fewer accounts with --allow",
        )
    outcome = await vote(nodes, RuleMotion.to_enable(nodes, admins, first), progress)
    if outcome.passed and rest:
        return Outcome(await _as_admin(nodes, "grant", rest, ["send", "deploy"], progress), outcome.decisions)
    return outcome


async def disable(nodes: Nodes, progress: Progress) -> Outcome:
    """Votes to let every account send. The roles are kept."""
    return await vote(nodes, RuleMotion(nodes, PERMISSIONS, 0), progress)


async def change_role(nodes: Nodes, accounts: Sequence[str], role: str, *, grant: bool, progress: Progress) -> Outcome:
    """Grants or revokes a role: `admin` by a vote on each account, and the other roles as an admin.

    Raises:
        NodeError: none of the nodes may make the change.
    """
    if role != "admin":
        # `deploy` includes `send`, so an account loses both.
        roles = ["send", "deploy"] if role == "send" and not grant else [role]
        return Outcome(await _as_admin(nodes, "grant" if grant else "revoke", accounts, roles, progress))
    outcomes = [await vote(nodes, RuleMotion(nodes, f"{ADMIN}{each}", int(grant)), progress) for each in accounts]
    return Outcome(outcomes[-1].state, [decision for outcome in outcomes for decision in outcome.decisions])


async def enforces_roles(nodes: Nodes) -> bool:
    """Returns whether a running network has account permissions."""
    state = await rules_if_any(nodes)
    return state is not None and state.has_permissions


@contextlib.asynccontextmanager
async def temporary_roles(nodes: Nodes, accounts: Sequence[str], progress: Progress) -> AsyncIterator[None]:
    """Lets accounts send and deploy inside the block, if the network has account permissions.

    Raises:
        NodeError: no node of the network is an admin.
    """
    if not await enforces_roles(nodes):
        yield
        return
    try:
        await _as_admin(nodes, "grant", accounts, ["deploy"], progress)
        yield
    finally:
        with contextlib.suppress(QuorumkitError):  # nobody keeps the keys of these accounts
            await _as_admin(nodes, "revoke", accounts, ["deploy"], progress)


def roles_of(state: RulesState | None, accounts: Collection[str]) -> list[str]:
    """Returns the roles that any of these accounts has. They count even while permissions are off, as they return."""
    return [role for role in ROLES if state and any(role in state.roles.get(each, ()) for each in accounts)]


async def describe_handover(nodes: Nodes, name: str, old: Collection[str] = (), *, replaced: bool) -> str | None:
    """Returns what `hand_over_roles` will do with the roles of a node's accounts `old`, by default of its present
    account; None if they have none."""
    state = await rules_if_any(nodes)
    if state is None:
        return None
    old = old or [each.identity.account.lower() for each in nodes.members if each.name == name]
    if not (roles := ", ".join(roles_of(state, old))):
        return None
    if replaced:
        return f"{nodes.label(name)}'s new account gets the roles of its old one ({roles}), which loses them"
    return describe_loss(nodes, name, roles, state.heir_of(old, _own_accounts(nodes)))


def describe_loss(nodes: Nodes, name: str, roles: str, heir: str | None) -> str:
    """Describes that a member loses its roles, and who becomes admin in its place."""
    successor = heir and f"; as it is the only admin, {labels_by_account(nodes).get(heir, heir)} becomes the admin"
    return f"{name} loses its roles ({roles}){successor or ''}"


@dataclass(frozen=True)
class RoleStep:
    """A change of roles: of `admin` by a vote, or of the others by an admin."""

    accounts: Sequence[str]
    roles: Sequence[str]
    grant: bool


def role_steps(
    state: RulesState, old: Collection[str], successor: str | None, preferred: Sequence[str] = ()
) -> list[RoleStep]:
    """Returns the changes that remain until the successor has the roles of the accounts `old`, and these have none.
    Without a successor, a validator follows the last admin; see `RulesState.heir_of`. Roles are given first, so that an
    interruption loses none."""
    roles, held = roles_of(state, old), {*state.roles.get(successor or "", ())}
    held |= {"send"} if "deploy" in held else set()
    heir = successor if successor and "admin" in roles else state.heir_of(old, preferred)
    steps = [RoleStep([heir], ["admin"], grant=True)] if heir and heir not in state.admins else []
    if successor and not {*(plain := [role for role in roles if role != "admin"])} <= held:
        steps.append(RoleStep([successor], plain, grant=True))
    if senders := sorted(each for each in old if {*state.roles.get(each, ())} - {"admin"}):
        steps.append(RoleStep(senders, ["send", "deploy"], grant=False))
    return steps + [RoleStep([each], ["admin"], grant=False) for each in sorted(old) if each in state.admins]


async def hand_over_roles(
    nodes: Nodes, old: Collection[str], successor: str | None, progress: Progress, *, only_give: bool = False
) -> str | None:
    """Takes the steps of `role_steps`; with `only_give`, those that give roles. Returns what is left to do, if other
    operators or an admin elsewhere must act."""
    state = await rules_if_any(nodes)
    steps = role_steps(state, old, successor, _own_accounts(nodes)) if state else []
    try:
        for step in (each for each in steps if each.grant or not only_give):
            if "admin" not in step.roles:
                await _as_admin(nodes, "grant" if step.grant else "revoke", step.accounts, step.roles, progress)
                continue
            if state and not nodes.controls_all and {*state.validators}.isdisjoint(_own_accounts(nodes)):
                return _ask_validator(nodes, state, step)
            outcome = await change_role(nodes, step.accounts, "admin", grant=step.grant, progress=progress)
            (decision,) = outcome.decisions
            if not decision.passed:
                return f"the vote to {decision.subject} waits for others: quorumkit votes approve {decision.id}"
    except QuorumkitError as error:
        return f"{error.message} ({error.hint})" if error.hint else error.message
    return None


def _own_accounts(nodes: Nodes) -> list[str]:
    return [node.identity.account.lower() for node in nodes.plan.members]


def _ask_validator(nodes: Nodes, state: RulesState, step: RoleStep) -> str:
    """Says how a change of admins begins, for an operator who has no vote."""
    labels = labels_by_account(nodes)
    who = next((f"{labels[each]} or another" for each in state.validators if each in labels), "a")
    command = f"permissions {'grant' if step.grant else 'revoke'} {' '.join(step.accounts)} --role admin"
    return f"ask {who} validator to run `{command}`"


def _ask_admin(nodes: Nodes, state: RulesState, action: str, accounts: Sequence[str], roles: Sequence[str]) -> str:
    """Says which admin can grant or revoke these roles, and how."""
    role = roles[-1] if action == "grant" else roles[0]  # `deploy` includes `send`, and goes with it
    labels = labels_by_account(nodes)
    if member := next((labels[each] for each in state.admins if each in labels), None):
        return f"ask {member} to run `permissions {action} {' '.join(accounts)} --role {role}`"
    return f"ask {state.admins[0]} to call {action} for the role {role} on the contract {state.address}"


async def _as_admin(
    nodes: Nodes, action: str, accounts: Sequence[str], roles: Sequence[str], progress: Progress
) -> RulesState:
    """Grants or revokes roles with the account of a node that is an admin."""
    states = (await rules_of_each(nodes)).answers
    state = newest(states)
    if action == "grant":
        changing = [account for account in accounts if not {*roles} <= {*state.roles.get(account, ())}]
    else:
        changing = [account for account in accounts if {*roles} & {*state.roles.get(account, ())}]
    if not changing:
        return state
    if not state.admins:
        raise NodeError("the network has no account permissions", hint="quorumkit permissions enable")
    admin = next((name for name, seen in states.items() if seen.account in state.admins), None)
    if admin is None:
        raise NodeError(
            f"only an admin can {action} roles, and no running node here is one",
            hint=f"{_ask_admin(nodes, state, action, changing, roles)}; or vote for a node: quorumkit permissions "
            f"grant {nodes.label(next(iter(states)))} --role admin",
        )
    await rules_at(nodes, admin, state.block)
    for start in range(0, len(changing), _BATCH_SIZE):
        progress(f"changing roles as {nodes.label(admin)}", start, len(changing))
        state = await change(nodes, admin, action, changing[start : start + _BATCH_SIZE], roles)
    await wait_for_rules(nodes, state)
    return state
