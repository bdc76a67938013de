"""Signatures that a validator gives by itself. They decide nothing new: they confirm what this node has accepted, so
that nodes which were away or join later can check it against the validators of their time."""

from __future__ import annotations

from quorumkit.membership.local_node import LocalNode
from quorumkit.membership.membership import Membership
from quorumkit.membership.messages import Admission, Signed, Welcome, sign


def confirm_members(local: LocalNode, membership: Membership) -> bool:
    """Signs the missing confirmations, if this node is a validator. Returns whether it has signed any."""
    own = local.own.document.enode_key
    if not membership.is_validator(own):
        return False
    welcomes = _missing_welcomes(local, membership)
    for ordinal, key, name in welcomes:
        signed = sign_welcome(local, membership, ordinal, key, name)
        membership.welcomes.add(Welcome.model_validate_json(signed.text), signed, source=local.name)
    steps = [step for step in membership.admissions.steps if own not in step.signatures and not step.by_operator]
    for step in steps:
        admission = Admission(
            genesis=membership.lock.genesis,
            ordinal=step.ordinal,
            old=step.old,
            enode_key=step.new,
            revision=max(step.latest, 1),  # not later, so that it cannot undo a replacement that contests this one
            by=own,
        )
        step.signatures[own] = sign(admission, local.nodekey())
    return bool(welcomes or steps)


def sign_welcome(local: LocalNode, membership: Membership, ordinal: int, enode_key: str, name: str | None) -> Signed:
    own = local.own.document.enode_key
    welcome = Welcome(genesis=membership.lock.genesis, ordinal=ordinal, enode_key=enode_key, name=name, by=own)
    return sign(welcome, local.nodekey())


def _missing_welcomes(local: LocalNode, membership: Membership) -> list[tuple[int, str, str | None]]:
    """Lists the welcomes to sign, each as ordinal, enode key and name: those whose signer is no validator any more, one
    for a founder's own name, and one for each node that joined before this node began to require invitations."""
    welcomes, member = membership.welcomes, local.settings.spec.member
    missing: list[tuple[int, str, str | None]] = []
    for ordinal, verified in sorted(membership.current.items()):
        if welcome := welcomes.of(ordinal):
            if not membership.is_validator(welcome.by):
                missing.append((ordinal, welcome.enode_key, welcome.name))
        elif ordinal > membership.total:
            if membership.needs_welcome:
                missing.append((ordinal, _first_key(membership, ordinal) or verified.document.enode_key, None))
        elif ordinal == local.ordinal and member and member.name and welcomes.ordinal_of(member.name) is None:
            missing.append((ordinal, membership.lock.documents[ordinal - 1].document.enode_key, member.name))
    return missing


def _first_key(membership: Membership, ordinal: int) -> str | None:
    """Returns the first enode key of a node that was replaced, which all nodes know alike."""
    return next((step.old for step in membership.admissions.steps if step.ordinal == ordinal), None)
