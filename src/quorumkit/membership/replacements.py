"""Replacement of members: the validators' signatures, and the replacements that took effect. Pure.

A replacement takes effect when more than half of the current validators have signed it; a validator that is to be
replaced is included in their number. It is then recorded as a step, and the old key is refused for ever.

The current validators are those of the chain, as the node's client last reported them. Before that, and with a
consensus that has no votes, they are the validators of the lock. A replaced key never counts.

For each ordinal, only a validator's latest signature is valid. So two identities cannot both have a majority for one
ordinal, unless a later signature has not arrived yet. If two such replacements meet, the ordinal goes to the identity
that more than half of the current validators signed later.

A node that still has its nodekey can hand its ordinal to a new one by itself (`Rotation`). That is a step too, but a
weaker one: as a thief could have signed it, the validators' replacement of the same old key overrides it.

Steps are checked and sent in the order in which they took effect. Each validator adds its signature to every step that
took effect, also if it became a validator later. So a node that was offline for many steps, or joins later, finds a
majority of the validators that it knows. A step that took effect is not checked again: a replaced key cannot sign, or
backdate, anything that a node accepts afterwards.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Any

from quorumkit.membership.messages import Admission, Rotation, Signed
from quorumkit.membership.refusals import MemberRefusal
from quorumkit.model.network import node_name


@dataclass
class Step:
    """One replacement that took effect."""

    ordinal: int
    old: str
    new: str
    signatures: dict[str, Signed] = field(default_factory=dict)
    """By the signer's enode key."""
    latest: int = 0
    """The latest revision among the signatures that made the replacement take effect."""
    by_operator: bool = False
    """Whether this node's operator asked for the replacement under the rules of the first admission format, which did
    not require a majority of the validators."""
    validators: Mapping[str, int] | None = None
    """The chain's validators when the replacement took effect; None if those of the lock counted."""
    rotation: Signed | None = None
    """The old key's own signature, if the replacement took effect by that."""

    def is_of(self, admission: Admission) -> bool:
        return (self.ordinal, self.old, self.new) == (admission.ordinal, admission.old, admission.enode_key)


@dataclass(frozen=True)
class ApprovalCount:
    """Progress of a replacement: signatures given, missing and needed."""

    signed: tuple[int, ...]
    """Ordinals of the current validators that signed the replacement."""
    missing: tuple[int, ...]
    """Ordinals of the current validators that did not sign."""
    needed: int
    """Number of signatures needed."""

    @property
    def complete(self) -> bool:
        return len(self.signed) >= self.needed

    def to_json(self) -> dict[str, Any]:
        return {
            "signed": [node_name(ordinal) for ordinal in self.signed],
            "missing": [node_name(ordinal) for ordinal in self.missing],
            "needed": self.needed,
        }


class Replacements:
    """All signatures for replacements, and the replacements that took effect (steps)."""

    def __init__(self, genesis: str, validators: Mapping[int, str]) -> None:
        """`validators` are the enode keys of the lock's validators, by ordinal."""
        self.steps: list[Step] = []
        self.retired: set[str] = set()
        """Enode keys that were replaced."""
        self.chain_validators: Mapping[str, int] | None = None
        """The ordinals of the chain's validators, by enode key; None while those of the lock count."""
        self._genesis = genesis
        self._validators = dict(validators)
        self._pending: dict[tuple[str, int], tuple[Admission, Signed]] = {}
        """Signatures for replacements that have not taken effect, by signer and ordinal."""

    @property
    def validators(self) -> Collection[str]:
        """The enode keys of the validators in the lock and on the chain, including replaced ones."""
        return {*self._validators.values(), *(self.chain_validators or ())}

    @property
    def current_validators(self) -> dict[str, int]:
        """The ordinals of the current validators, by enode key."""
        if self.chain_validators is None:
            return self._validators_before(len(self.steps))
        return {key: ordinal for key, ordinal in self.chain_validators.items() if key not in self.retired}

    def use_validators(self, validators: Mapping[str, int] | None) -> None:
        """Sets the chain's validators. Pending signatures of others become void, and the rest may now be enough."""
        self.chain_validators = validators
        self._pending = {key: value for key, value in self._pending.items() if key[0] in self.current_validators}
        for key, (admission, _) in [*self._pending.items()]:
            if key in self._pending and self.approvals(admission.ordinal, admission.old, admission.enode_key).complete:
                self._apply(admission)

    def open_replacements(self) -> list[tuple[int, str, ApprovalCount]]:
        """Returns the ordinal, the new enode key and the progress of each replacement that lacks signatures."""
        found = {(each.ordinal, each.old, each.enode_key) for each, _ in self._pending.values()}
        return [(ordinal, new, self.approvals(ordinal, old, new)) for ordinal, old, new in sorted(found)]

    def last(self, ordinal: int) -> Step | None:
        """The replacement that gave an ordinal its current identity."""
        return next((step for step in reversed(self.steps) if step.ordinal == ordinal), None)

    @property
    def signed(self) -> list[Signed]:
        """The signed texts to send to other nodes, in the order in which they must be processed."""
        done: list[Signed] = []
        for step in self.steps:
            done += [*filter(None, [step.rotation]), *(signed for _, signed in sorted(step.signatures.items()))]
        return [*done, *self.pending]

    @property
    def pending(self) -> list[Signed]:
        """The signatures for replacements that have not taken effect yet."""
        return [signed for _, (_, signed) in sorted(self._pending.items())]

    @property
    def digest_parts(self) -> list[str]:
        """The input of the digest. It is equal on two nodes with the same result, even if they received signatures of
        different validators."""
        now = {step.ordinal: step.new for step in self.steps}
        parts = [f"{ordinal} {key}" for ordinal, key in sorted(now.items())]
        for index, step in enumerate(self.steps):
            if step.by_operator and not self._approvals(step, index).complete:
                parts += [signed.text for _, signed in sorted(step.signatures.items())]
        return [*parts, *(signed.text for signed in self.pending)]

    def revision_of(self, by: str, ordinal: int) -> int:
        """The revision of this validator's pending signature for an ordinal; 0 if there is none."""
        held = self._pending.get((by, ordinal))
        return held[0].revision if held else 0

    def approvals(self, ordinal: int, old: str, new: str) -> ApprovalCount:
        """Counts the signatures for replacing `old` with `new`, and lists the validators that have yet to sign."""
        for index, step in enumerate(self.steps):
            if (step.ordinal, step.old, step.new) == (ordinal, old, new):
                return self._approvals(step, index)
        signers = {
            by
            for (by, at), (each, _) in self._pending.items()
            if at == ordinal and (each.old, each.enode_key) == (old, new)
        }
        return _counted(self.current_validators, signers)

    def add_signature(
        self, admission: Admission, signed: Signed, *, existing: str | None, others: Collection[str], source: str
    ) -> bool:
        """Adds one validator's verified signature. Returns whether anything changed. `existing` is the enode key of
        the ordinal's current holder, if any, and `others` are the enode keys of all other members.

        Raises:
            Refusal: not_admitted: the signer is no current validator, or the ordinal does not belong to the node that
                the admission names; replaced or identity_changed: the new identity may not have the ordinal.
        """
        name = node_name(admission.ordinal)
        if admission.genesis != self._genesis:
            raise MemberRefusal("not_admitted", f"{source}: the replacement of {name} is for another network")
        for step in self.steps:
            if step.is_of(admission):
                # The replacement took effect already: a further signature only helps to convince other nodes.
                if admission.by in step.signatures or admission.by not in self.current_validators:
                    return False
                step.signatures[admission.by] = signed
                return True
        if admission.by not in self.current_validators:
            raise MemberRefusal(
                "not_admitted", f"{source}: the replacement of {name} is not signed by a current validator"
            )
        if admission.enode_key in self.retired:
            raise MemberRefusal("replaced", f"{source}: {name} cannot get the identity of a node that was replaced")
        if admission.enode_key in others:
            raise MemberRefusal("identity_changed", f"{source}: {name} cannot get the identity of another node")
        last = self.last(admission.ordinal)
        contested = last is not None and not last.by_operator and last.old == admission.old
        if not contested and existing not in (None, admission.old):
            raise MemberRefusal(
                "not_admitted", f"{source}: the replacement of {name} names an old identity that {name} does not have"
            )
        if contested and last is not None and admission.revision <= last.latest:
            return False
        held = self._pending.get((admission.by, admission.ordinal))
        if held is not None and (admission.revision, signed.text) <= (held[0].revision, held[1].text):
            return False
        self._pending[admission.by, admission.ordinal] = admission, signed
        if self.approvals(admission.ordinal, admission.old, admission.enode_key).complete:
            self._apply(admission)
        return True

    def rotate(self, rotation: Rotation, signed: Signed, *, others: Collection[str], source: str) -> None:
        """Applies a verified rotation by the ordinal's holder. `others` are the enode keys of all other members.

        Raises:
            Refusal: not_admitted: it is for another network, or validators have begun to replace the node; replaced or
                identity_changed: the new key may not have the ordinal.
        """
        name = node_name(rotation.ordinal)
        if rotation.genesis != self._genesis or rotation.by != rotation.old:
            raise MemberRefusal(
                "not_admitted", f"{source}: the new key of {name} is not signed for this network by its old"
            )
        if any(ordinal == rotation.ordinal for _, ordinal in self._pending):
            raise MemberRefusal("not_admitted", f"{source}: {name} cannot change its key while validators replace it")
        if rotation.enode_key in {*self.retired, rotation.old}:
            raise MemberRefusal("replaced", f"{source}: {name} cannot return to a key that was replaced")
        if rotation.enode_key in others:
            raise MemberRefusal("identity_changed", f"{source}: {name} cannot get the identity of another node")
        self.retired.add(rotation.old)
        self.steps.append(Step(rotation.ordinal, rotation.old, rotation.enode_key, rotation=signed))
        self._pending = {key: value for key, value in self._pending.items() if key[0] != rotation.old}

    def add_operator_replacement(self, ordinal: int, old: str, new: str) -> None:
        """Adds a replacement made under the rules of the first admission format, read from this node's own disk."""
        self.steps.append(Step(ordinal, old, new, by_operator=True))
        self.retired.add(old)

    def _apply(self, admission: Admission) -> None:
        agreeing = {
            by: (each, signed)
            for (by, at), (each, signed) in self._pending.items()
            if at == admission.ordinal and (each.old, each.enode_key) == (admission.old, admission.enode_key)
        }
        validators = None if self.chain_validators is None else self.current_validators
        last = self.last(admission.ordinal)
        if last is not None:
            self.retired.add(last.new)
        self.retired.add(admission.old)
        signatures = {by: signed for by, (_, signed) in agreeing.items()}
        latest = max(each.revision for each, _ in agreeing.values())
        self.steps.append(
            Step(admission.ordinal, admission.old, admission.enode_key, signatures, latest, validators=validators)
        )
        # All other signatures for that ordinal, and all signatures by the replaced node, are void.
        self._pending = {
            key: value
            for key, value in self._pending.items()
            if key[1] != admission.ordinal and key[0] in self.current_validators
        }

    def _validators_before(self, before: int) -> dict[str, int]:
        replaced = {step.ordinal for step in self.steps[:before]}
        return {key: ordinal for ordinal, key in self._validators.items() if ordinal not in replaced}

    def _approvals(self, step: Step, index: int) -> ApprovalCount:
        return _counted(step.validators or self._validators_before(index), step.signatures.keys())


def _counted(current_validators: Mapping[str, int], signers: Collection[str]) -> ApprovalCount:
    signed = sorted(ordinal for key, ordinal in current_validators.items() if key in signers)
    missing = sorted(ordinal for key, ordinal in current_validators.items() if key not in signers)
    return ApprovalCount(tuple(signed), tuple(missing), len(current_validators) // 2 + 1)
