"""Recognises the id of a decision that has passed. The chain forgets its votes, so only its result shows that."""

from __future__ import annotations

from collections.abc import Iterator

from quorumkit.model.rules import ADMIN, ENABLE_PERMISSIONS, EXPELLED, PERMISSIONS, RulesState
from quorumkit.operations.governance.rules_votes import RuleMotion
from quorumkit.operations.governance.validator_votes import ValidatorMotion
from quorumkit.operations.governance.validators import Candidate, ValidatorOverview, address_of, old_addresses
from quorumkit.operations.governance.voting import Decision, Kind, Motion, short
from quorumkit.operations.membership.identity_approval import describe_replacement
from quorumkit.operations.privacy.private_contracts import Overview, listed
from quorumkit.platforms.handle import Nodes


def in_effect(
    name: str, nodes: Nodes, overview: ValidatorOverview, rules: RulesState | None, private: Overview | None
) -> Decision | None:
    """Returns the decision with that id if the network is as it demands; else None."""
    motions: list[Motion] = [*_on_validators(nodes, overview), *(_on_rules(nodes, rules) if rules else ())]
    known: dict[str, tuple[Kind, str]] = {each.id: (each.kind, each.subject) for each in motions}
    for member in nodes.members:
        replaced, subject = describe_replacement(member.label, member.identity.enode_key)
        known[replaced] = "replacement", subject
    for proposal in private.proposals.values() if private else ():
        if proposal.state in ("approved", "done"):
            known[f"parties-{short(proposal.address)}"] = "parties", f"change the parties to {listed(proposal.after)}"
    name = name.lower()
    if (
        rules and rules.has_permissions and name.startswith(ENABLE_PERMISSIONS)
    ):  # the chain does not keep the hash in the id
        known[name] = "rules", "enable permissions"
    if name not in known:
        return None
    return Decision(name, *known[name], passed=True, needed=0, approved=(), declined=(), missing=(), waits_for=())


def _on_validators(nodes: Nodes, overview: ValidatorOverview) -> Iterator[Motion]:
    chain = overview.chain
    old = {address for member in nodes.members for address in old_addresses(nodes, member)}
    for address in chain.addresses | overview.names.keys() | old:
        label, has_seat = overview.name_of(address), address in chain.addresses
        yield ValidatorMotion(nodes, overview, Candidate(label, address), admits=has_seat)
        if chain.key_name and (key := chain.key_of(address)):
            with_key = Candidate(label, address, {chain.key_name: key}, changes_key=True)
            yield ValidatorMotion(nodes, overview, with_key, admits=True)


def _on_rules(nodes: Nodes, rules: RulesState) -> Iterator[Motion]:
    accounts = {address_of(nodes, member) for member in nodes.members}
    accounts |= {address for member in nodes.members for address in old_addresses(nodes, member)}
    admins = [f"{ADMIN}{account}" for account in accounts | {*rules.admins}]
    for name in {*rules.parameters, *admins, *(f"{EXPELLED}{ordinal}" for ordinal in rules.expelled), PERMISSIONS}:
        yield RuleMotion(nodes, name, rules.value_of(name))
