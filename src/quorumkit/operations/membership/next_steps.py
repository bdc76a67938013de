"""Finds the hand-overs that have stopped half-way, and that this operator can continue now.

They have no open vote that would show them, so `quorumkit votes` lists each as a decision of this operator alone.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace

from quorumkit.model.decision_ids import ADD_VALIDATOR, CHANGE_KEY, REMOVE_VALIDATOR
from quorumkit.model.members import Member
from quorumkit.model.rotation import Rotation
from quorumkit.model.rules import ADD_ADMIN, ADMIN, REMOVE_ADMIN, RulesState
from quorumkit.operations.governance.permissions import role_steps, roles_of
from quorumkit.operations.governance.validators import ValidatorOverview, address_of, old_addresses
from quorumkit.operations.governance.voting import Decision, Kind, short
from quorumkit.operations.privacy.private_contracts import Overview
from quorumkit.operations.privacy.trust import new_key_warning
from quorumkit.platforms.handle import Nodes


def own_step(name: str, subject: str, owners: Collection[str], kind: Kind = "hand-over") -> Decision:
    """Returns a step that needs only one of this operator's nodes `owners`, as a decision."""
    labels = tuple(sorted(owners))
    return Decision(name, kind, subject, False, 1, (), (), labels, labels)


def next_hand_over(
    nodes: Nodes, member: Member, overview: ValidatorOverview, rules: RulesState | None, private: Overview | None
) -> Decision | None:
    """Returns the step that passes on what a member's old keys still have; None if nothing is left, or the next step
    is an open vote, or belongs to another operator."""
    if member.denied or not member.former:
        return None
    old, new = old_addresses(nodes, member), address_of(nodes, member)
    if not (overview.chain.addresses & old or roles_of(rules, old) or private):
        return None
    accounts = {address_of(nodes, each): each.label for each in nodes.members if each.own and not each.denied}
    validators = {accounts[each] for each in overview.chain.addresses & accounts.keys()}
    owners: dict[str, set[str]] = {}
    if seats := overview.chain.addresses & old:
        subjects = seats if new in overview.chain.addresses else {new}
        if not any(vote.candidate in subjects for vote in overview.chain.votes):
            owners["seat"] = validators
    if rules and (steps := role_steps(rules, old, new)):
        step = steps[0]
        if "admin" not in step.roles:
            owners["roles"] = {accounts[each] for each in rules.admins if each in accounts}
        elif not any(vote.name == f"{ADMIN}{step.accounts[0]}" for vote in rules.votes):
            owners["roles"] = validators
    if private and _has_lost_key(member, private):
        owners["private contracts"] = {*accounts.values()} - without_role(nodes, rules)
    if not (things := [thing for thing, names in owners.items() if names]):
        return None
    listed = " and ".join(filter(None, [", ".join(things[:-1]), things[-1]]))
    subject = f"pass the {listed} of {member.label}'s old keys on to its new ones"
    decision = own_step(f"hand-over-{member.label}", subject, set[str]().union(*owners.values()))
    if "private contracts" in things and not member.own and (key := member.identity.tm_key):
        return replace(decision, warnings=(new_key_warning(member.label, key),))
    return decision


def without_role(nodes: Nodes, rules: RulesState | None) -> set[str]:
    """Returns the labels of this operator's nodes that may send no transaction, and so cannot change parties."""
    if rules is None or not rules.has_permissions:
        return set()
    own = (member for member in nodes.members if member.own)
    return {each.label for each in own if {"send", "deploy"}.isdisjoint(rules.roles.get(address_of(nodes, each), ()))}


def _has_lost_key(member: Member, private: Overview) -> bool:
    """Returns whether contracts have an old key of the member, and no open change replaces it. The member itself
    may not know these contracts: it may have lost its disk, or come from a backup that is older than that key."""
    if member.own and member.former[-1].account == member.identity.account:  # `keys rotate` has its own next step
        return False
    lost = {each.tm_key for each in member.former} - {member.identity.tm_key}
    changing = {proposal.before for proposal in private.pending}
    groups = (group for group in private.groups if group.parties not in changing)
    return any(party.key in lost for group in groups for party in group.parties)


def next_rotation_step(label: str, rotation: Rotation, others: Sequence[Decision]) -> Decision | None:
    """Returns the step that continues an own node's change of a key; None while one of its votes is open."""
    old, new = short(rotation.old.account), short(rotation.new.account)
    starts = {
        "validator": (f"{CHANGE_KEY}{label}-",),
        "account": (ADD_VALIDATOR + new, ADD_ADMIN + new, REMOVE_VALIDATOR + label, REMOVE_ADMIN + old),
        "node": (f"replace-{label}-",),
        "tm": ("parties-",),
    }[rotation.key]
    if any(each.id.startswith(starts) and (each.kind != "parties" or label in each.approved) for each in others):
        return None
    return own_step(f"rotate-{label}", f"continue the change of {label}'s {rotation.key} key", [label])
