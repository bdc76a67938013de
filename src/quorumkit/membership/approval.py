"""`quorumkit node replace`: at its operator's request, a validator signs that a new identity replaces a node.

A node never approves a replacement because of a message from the exchange. The validators send each other their
signatures. When more than half of them have signed the same replacement, each node applies it (`replacements`).
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from quorumkit.errors import NodeError, QuorumkitError
from quorumkit.membership.local_node import LocalNode
from quorumkit.membership.maintain import MembershipUpdater
from quorumkit.membership.membership import Membership
from quorumkit.membership.messages import (
    Admission,
    VerifiedDocument,
    sign,
)
from quorumkit.membership.replacements import ApprovalCount
from quorumkit.model.consensus import consensus_of
from quorumkit.model.network import node_name
from quorumkit.model.node_keys import (
    PublicIdentity,
)


@dataclass(frozen=True)
class Replacement:
    """Progress of the replacement of one node."""

    name: str
    identity: PublicIdentity
    """The new identity."""
    standing: ApprovalCount
    counts: bool
    """Whether the signature of the node that ran the command counts, because it is a current validator."""
    former: tuple[str, ...] = ()
    """Validator addresses of the node's previous identities, as far as this node knows them."""
    keeps_account: bool = False
    """Whether the node has replaced only its nodekey, so that nothing has to be passed on."""

    def to_json(self) -> dict[str, Any]:
        return {
            "name": self.name,
            "enode_key": self.identity.enode_key,
            "account": self.identity.account,
            "replaced": self.standing.complete,
            **self.standing.to_json(),
            "counts": self.counts,
            "former": list(self.former),
            **({"keeps_account": True} if self.keeps_account else {}),
        }


async def replace(local: LocalNode, updater: MembershipUpdater | None, name: str, enode_key: str | None) -> Replacement:
    """Signs the replacement of a node by the identity that now answers at its name. Signs only if this node is a
    current validator. Returns the progress of the replacement. If `enode_key` is given, that identity must answer.

    Raises:
        NodeError: there is no such node, its identity has not changed, or it does not answer.
    """
    members = updater.membership if updater else None
    ordinal = next((n for n in members.current if node_name(n) == name), None) if members else None
    if updater is None or members is None or ordinal is None:
        raise NodeError(f"{name}: not a member of this network", hint="`quorumkit status` lists the members")
    if ordinal == local.ordinal:
        raise NodeError(f"{name}: a node cannot replace itself", hint="run the command through another node")
    if ordinal in members.expelled:
        raise NodeError(f"{name} was expelled by the validators, so it cannot be replaced")
    verified = await _new_document(local, members, ordinal)
    new = verified.document
    if enode_key not in (None, new.enode_key):
        raise NodeError(f"{name}: another identity ({new.enode_key[:16]}…) answers than the one to approve")
    # Fetch the other validators' signatures first, so that all sign the same replacement.
    await updater.sync_all()
    step = members.admissions.last(ordinal)
    current = members.current[ordinal].document
    old = members.holder(ordinal)
    if old == new.enode_key and step is not None:
        old = step.old
    elif old == new.enode_key and current.same_identity(new):
        raise NodeError(f"{name}: its identity has not changed", hint="there is nothing to replace")
    if old is None or old == new.enode_key:
        raise NodeError(
            f"{name}: its nodekey is unchanged, but its account or another key is not",
            hint="restore them from a backup; or empty the node's directory, start the node and try again",
        )
    address_of = consensus_of(local.settings.spec.consensus.kind).validator_address
    held = (current.identity, *members.former.get(ordinal, ()))
    former = tuple(sorted({address_of(each).lower() for each in held} - {address_of(new.identity).lower()}))
    keeps_account = any((each.enode_key, each.account) == (old, new.identity.account) for each in held)
    counts = local.own.document.enode_key in members.admissions.current_validators
    before = members.approvals(ordinal, old, new.enode_key)
    if step is not None and old == step.old and before.complete:  # lets an interrupted command finish
        return Replacement(name, new.identity, before, counts, former, keeps_account)
    if counts:
        last = max(members.admissions.revision_of(local.own.document.enode_key, ordinal), step.latest if step else 0)
        admission = Admission(
            genesis=members.lock.genesis,
            ordinal=ordinal,
            old=old,
            enode_key=new.enode_key,
            revision=max(local.now(), last + 1),
            by=local.own.document.enode_key,
        )
        if local.ordinal not in before.signed:
            members.admit(sign(admission, local.nodekey()), source=name, latest=local.latest)
    approvals = members.approvals(ordinal, old, new.enode_key)
    if approvals.complete:
        with local.refusals_logged(name):  # a refusal must not stop us from storing and sending the signatures
            members.offer(verified, source=name, latest=local.latest)
        local.log("WARN", f"{name} was replaced: its identity is now {new.enode_key[:16]}…")
    else:
        local.log(
            "WARN",
            f"{name}: {len(approvals.signed)} of {approvals.needed} signatures for its replacement by "
            f"{new.enode_key[:16]}…",
        )
    updater.members_changed()
    return Replacement(name, new.identity, approvals, counts, former, keeps_account)


async def _new_document(local: LocalNode, members: Membership, ordinal: int) -> VerifiedDocument:
    """Returns the document of the node that answers at a member's name, if that node can replace the member.

    Raises:
        NodeError: no node answers, or the node that answers cannot replace the member.
    """
    name = node_name(ordinal)
    try:
        answer = await local.pull(ordinal, "documents")
        verified = local.verified(answer.sender, name)
    except QuorumkitError as error:
        raise NodeError(
            f"{name}: no answer from the new node: {error.message}", hint="start the new node first, then try again"
        ) from None
    new = verified.document
    if new.ordinal != ordinal:
        raise NodeError(
            f"{name}: {node_name(new.ordinal)} answers at that name", hint="check the nodes' names and addresses"
        )
    if members.has_keys_of_member(new):
        raise NodeError(
            f"{name}: has the account or a key of another node",
            hint="empty its directory, start the node and try again",
        )
    return verified
