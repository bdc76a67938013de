"""Members after the genesis, and signed replacements.

The documents of the lock determine the genesis and never change. The current documents are stored separately, by
ordinal. They differ from the lock if a node moved to another address, if the validators replaced a lost identity by a
new one (`replacements`), or if a node joined later. All nodes reach the same result, in whatever order the
documents arrive: of two documents of one identity, the later is valid.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Mapping
from dataclasses import dataclass

from quorumkit.membership.messages import (
    MAX_NODES,
    Admission,
    Document,
    Rotation,
    Signed,
    VerifiedDocument,
    Welcome,
    check,
    is_rotation,
    verify_document,
)
from quorumkit.membership.refusals import HAS_OLD_KEYS, MemberRefusal
from quorumkit.membership.replacements import ApprovalCount, Replacements
from quorumkit.membership.welcomes import Welcomes
from quorumkit.model.members import Member
from quorumkit.model.network import FULL_MESH, NodeEndpoints, node_name, peer_ordinals
from quorumkit.model.node_keys import PublicIdentity
from quorumkit.util.addresses import Endpoint
from quorumkit.util.sealed_http import Refusal

UNKNOWN_ADDRESS = "0.0.0.0"  # noqa: S104
"""Placeholder for the address of a node that is no peer of this node: permissions need only its key."""

_MAX_FORMER = 20

JOINED_LATER = 100
"""Maximum number of nodes that join after the first N, or N if N is larger."""


@dataclass(frozen=True)
class AgreedGenesis:
    """The lock: the documents of all N nodes, by ordinal, and each node's commitment to the resulting genesis."""

    genesis: str
    documents: tuple[VerifiedDocument, ...]
    commitments: tuple[Signed, ...]


class Membership:
    """Current members of the network."""

    def __init__(self, lock: AgreedGenesis, *, validators: int | None = None) -> None:
        """The first `validators` nodes of the lock are validators; without that argument, all nodes are."""
        self.lock = lock
        self.current: dict[int, VerifiedDocument] = {verified.document.ordinal: verified for verified in lock.documents}
        voting = lock.documents[:validators]
        self.admissions = Replacements(
            lock.genesis, {verified.document.ordinal: verified.document.enode_key for verified in voting}
        )
        self.welcomes = Welcomes()
        self.needs_welcome = False
        """Whether a new node needs a welcome (`admission: invitation`)."""
        self.expelled: set[int] = set()
        """Ordinals that the validators have expelled. Their documents stay, so that nobody else gets the ordinals."""
        self.former: dict[int, list[PublicIdentity]] = {}
        """The identities that each ordinal had before, as far as this node has seen them."""
        self.block = 0
        """The block at which the chain's validators were last read."""

    @property
    def total(self) -> int:
        return len(self.lock.documents)

    @property
    def max_ordinal(self) -> int:
        """The highest ordinal that a node may have."""
        return min(MAX_NODES, self.total + max(JOINED_LATER, self.total))

    @property
    def documents(self) -> list[Signed]:
        """The current document of each member, by ordinal."""
        return [verified.signed for _, verified in sorted(self.current.items())]

    @property
    def digest(self) -> str:
        """A digest that is the same on any two nodes that know the same members."""
        parts = [*(signed.text for signed in self.documents), *self.admissions.digest_parts]
        return hashlib.sha256("\n".join((self.lock.genesis, *parts)).encode()).hexdigest()

    @property
    def changed(self) -> bool:
        """Whether the members differ from the locked set."""
        return bool(self.welcomes.signed) or self.digest != Membership(self.lock).digest

    @property
    def has_links(self) -> bool:
        """Whether a member listens on a link, so that all others must be able to dial one."""
        return any(each.document.has_link for ordinal, each in self.current.items() if ordinal not in self.expelled)

    @property
    def next_ordinal(self) -> int:
        """The ordinal for the next invited node."""
        return max({*self.current, *self._established}) + 1

    def members(
        self,
        own: int,
        endpoints: NodeEndpoints,
        addresses: Mapping[int, str],
        managers: Mapping[int, Endpoint],
        denied: Collection[int] = (),
    ) -> list[Member]:
        """Returns the members for the roster of node `own`, which has these `endpoints`. `addresses` and `managers`
        (the transaction managers' endpoints) are those of the other nodes."""

        def endpoints_of(document: Document) -> NodeEndpoints:
            """The endpoints that node `own` needs to connect to another node; the other fields are placeholders."""
            p2p = Endpoint(addresses.get(document.ordinal, UNKNOWN_ADDRESS), document.p2p_port)
            return NodeEndpoints(
                p2p, p2p, p2p, "", ports=document.ports, tm=managers.get(document.ordinal, document.tm)
            )

        return [
            Member(
                ordinal,
                verified.document.identity,
                self.welcomes.names.get(ordinal),
                own=ordinal == own,
                denied=ordinal in denied,
                former=tuple(self.former.get(ordinal, ())),
                endpoints=endpoints if ordinal == own else endpoints_of(verified.document),
            )
            for ordinal, verified in self.current.items()
        ]

    def is_invited(self, ordinal: int) -> bool:
        """Whether a node joined with an invitation."""
        return ordinal > self.total and ordinal in self.welcomes.names

    def is_established(self, ordinal: int) -> bool:
        """Whether a node is in the genesis, was invited, or is a validator."""
        is_validator = ordinal in self.admissions.current_validators.values()
        return ordinal <= self.total or self.is_invited(ordinal) or is_validator

    def is_validator(self, enode_key: str) -> bool:
        return enode_key in self.admissions.current_validators

    def peers_of(self, own: int, *, full_mesh: bool = False) -> list[int]:
        """The ordinals of a node's peers, without expelled nodes: see `member_peers`."""
        peers = member_peers(own, self.total, self.current, {*filter(self.is_invited, self.current)}, full_mesh)
        return [ordinal for ordinal in peers if ordinal not in self.expelled]

    def welcome(self, signed: Signed, *, source: str, trusted: bool = False) -> bool:
        """Takes a welcome. Returns whether it is new. It must be signed by a current validator, unless it is `trusted`:
        read from this node's disk, or sent by the validator that invited this node.

        Raises:
            Refusal: format, signature; not_invited: no validator signed it, or it is for another network; too_many;
                ordinal_taken: another member has the ordinal or the name.
        """
        if self.welcomes.knows(signed):
            return False
        welcome = check(Welcome, signed, source=source, signers=None if trusted else self.admissions.current_validators)
        name = node_name(welcome.ordinal)
        if welcome.genesis != self.lock.genesis:
            raise MemberRefusal("not_invited", f"{source}: {name}'s welcome is for another network")
        self._check_ordinal(welcome.ordinal, source)
        former = [step.old for step in self.admissions.steps if step.ordinal == welcome.ordinal]
        holder = self.holder(welcome.ordinal)
        if holder is not None and welcome.enode_key not in (holder, *former):
            raise MemberRefusal(
                "ordinal_taken", f"{source}: a welcome gives {name} to another node than the one that has it"
            )
        return self.welcomes.add(welcome, signed, source=source)

    def add_invited(self, welcome: Signed, verified: VerifiedDocument, *, source: str, latest: int) -> None:
        """Adds a node with the welcome that this node has signed for it. Changes nothing if either is refused.

        Raises:
            Refusal: see `welcome` and `offer`.
        """
        is_new = self.welcome(welcome, source=source)
        try:
            self.offer(verified, source=source, latest=latest)
        except Refusal:
            if is_new:
                self.welcomes.drop(verified.document.ordinal)
            raise

    def _check_ordinal(self, ordinal: int, source: str) -> None:
        if ordinal > self.max_ordinal:
            raise Refusal(
                "too_many",
                f"{source}: {node_name(ordinal)} is above node{self.max_ordinal}, the last possible node of this "
                "network",
            )

    def _check_welcomed(self, document: Document, source: str) -> None:
        """Checks the first document of an ordinal."""
        name, welcome = node_name(document.ordinal), self.welcomes.of(document.ordinal)
        if welcome is None and self.needs_welcome:
            raise MemberRefusal("not_invited", f"{source}: {name} has no invitation, which this network requires")
        if welcome is not None and welcome.enode_key != document.enode_key:
            raise MemberRefusal(
                "identity_changed", f"{source}: {name} has another identity than the one that was invited"
            )

    def offer(self, verified: VerifiedDocument, *, source: str, latest: int | None = None) -> bool:
        """Adds or updates a member's document. Returns whether anything changed.

        `latest` is the latest plausible revision at this time. A document with a later revision is refused, and a
        stored document with a later revision gives way to any other of the same identity.

        Raises:
            Refusal: identity_changed: the ordinal belongs to another identity, and the new one was not admitted;
                replaced: the identity was replaced by another; chain_id or spec: the document belongs to another
                network; clock: the revision is too late; too_many: the ordinal is above `max_ordinal`; not_invited:
                the node needs a welcome.
        """
        document = verified.document
        name = node_name(document.ordinal)
        self._check_network(document, source)
        if document.enode_key in self.admissions.retired:
            raise MemberRefusal("replaced", f"{source}: the node with the key {document.enode_key[:16]}… was replaced")
        self._check_ordinal(document.ordinal, source)
        check_revision(document.revision, latest, source)
        existing = self.current.get(document.ordinal)
        if existing is not None and self._has_other_generation(existing.document, document, source):
            self._succeed(verified)
            return True
        is_new_key = existing is not None and existing.document.tm_key is None and document.tm_key is not None
        if (
            existing is not None
            and existing.document.same_identity(document)
            and not (is_new_key and self._same_keys(document))
        ):
            past = latest is None or existing.document.revision <= latest
            if past and document.revision <= existing.document.revision:
                return False
            if verified == existing:
                return False
            self.current[document.ordinal] = verified
            return True
        step = self.admissions.last(document.ordinal)
        admitted = step is not None and step.new == document.enode_key
        sharing = self._same_keys(document)
        owns = all(document.owns_keys_shared_with(self.current[other].document) for other in sharing & {*self.current})
        if document.enode_key in self._others(document.ordinal) or (
            sharing and not ((admitted or owns) and sharing.isdisjoint(self._established))
        ):
            raise MemberRefusal("identity_changed", f"{source}: {name} has the identity of another node")
        if existing is not None or step is not None:
            held = existing.document.enode_key if existing else ""
            if step is None or step.new != document.enode_key or held == document.enode_key:
                raise MemberRefusal(
                    "identity_changed",
                    f"{source}: {name} has another identity ({document.enode_key[:16]}…) than the one that the "
                    f"nodes agreed on ({(step.new if step else held)[:16]}…)",
                )
        else:
            self._check_welcomed(document, source)
        for ordinal in sharing:
            # The other node arrived first with a key that the new node has proven or was admitted with.
            del self.current[ordinal]
        self._succeed(verified)
        return True

    def _check_network(self, document: Document, source: str) -> None:
        ours, name = self.lock.documents[0].document, node_name(document.ordinal)
        if document.chain_id != ours.chain_id:
            raise MemberRefusal(
                "chain_id", f"{source}: {name} has chain id {document.chain_id}, and this is {ours.chain_id}"
            )
        if document.spec != ours.spec:
            raise MemberRefusal("spec", f"{source}: {name} was started with other settings")
        if not document.has_parts_of(ours):
            raise MemberRefusal(
                "spec", f"{source}: {name}'s document has other optional fields than those of this network"
            )

    def _succeed(self, verified: VerifiedDocument) -> None:
        """Gives an ordinal to a new identity, and remembers the old one, which may still have a seat or roles."""
        ordinal = verified.document.ordinal
        if (old := self.current.get(ordinal)) and old.document.identity not in self.former.setdefault(ordinal, []):
            self.former[ordinal] = [*self.former[ordinal], old.document.identity][-_MAX_FORMER:]
        self.current[ordinal] = verified

    def _has_other_generation(self, known: Document, document: Document, source: str) -> bool:
        """Returns whether a node announces new keys under the same nodekey.

        Raises:
            Refusal: replaced: the document has keys that the node has replaced; identity_changed: another node's keys.
        """
        name, was, now = node_name(document.ordinal), known.generation or 0, document.generation or 0
        if known.enode_key != document.enode_key or now == was:
            return False
        # A node from an old backup renews its keys one by one, and must not bring back another, which may be stolen.
        former = [*self.former.get(document.ordinal, ()), *([document.identity] if now < was else [])]
        outdated = _outdated_keys(document.identity, known.identity, former)
        if outdated or now < was:
            message = f"{source}: {name} {HAS_OLD_KEYS}: {', '.join(outdated)}"
            raise MemberRefusal("replaced", message, old_keys=outdated)
        if self._same_keys(document):
            raise MemberRefusal("identity_changed", f"{source}: {name}'s new key belongs to another node")
        return True

    def rotate(self, signed: Signed, *, source: str, trusted: bool = False) -> bool:
        """Takes a node's rotation of its nodekey. Returns whether anything changed. If it is `trusted` (see `welcome`),
        the old key need not be known.

        Raises:
            Refusal: format, signature; not_admitted: the old key does not have the ordinal; see `Replacements.rotate`.
        """
        if any(step.rotation == signed for step in self.admissions.steps):
            return False
        rotation = check(Rotation, signed, source=source)
        if any(step.is_of(rotation) for step in self.admissions.steps):
            return False
        self._check_ordinal(rotation.ordinal, source)
        welcome = self.welcomes.of(rotation.ordinal)
        holder = self.holder(rotation.ordinal) or (welcome.enode_key if welcome else None)
        if holder != rotation.old and not (trusted and holder is None):
            raise MemberRefusal(
                "not_admitted", f"{source}: {node_name(rotation.ordinal)}'s new key is not signed by its old"
            )
        self.admissions.rotate(rotation, signed, others=self._others(rotation.ordinal), source=source)
        return True

    def admit(self, signed: Signed, *, source: str, latest: int | None = None) -> bool:
        """Takes a validator's signature that gives an ordinal to another identity. Returns whether anything changed.

        Raises:
            Refusal: format, signature, clock; too_many: the ordinal is above `max_ordinal`; and see
                `Replacements.add_signature`.
        """
        if is_rotation(signed):
            return self.rotate(signed, source=source)
        if self._is_outdated_confirmation(signed):
            return False
        admission = check(Admission, signed, source=source, signers=self.admissions.validators)
        self._check_ordinal(admission.ordinal, source)
        check_revision(admission.revision, latest, source)
        return self.admissions.add_signature(
            admission,
            signed,
            existing=self.holder(admission.ordinal),
            others=self._others(admission.ordinal),
            source=source,
        )

    def _is_outdated_confirmation(self, signed: Signed) -> bool:
        """Whether a former validator confirms a replacement that has taken effect. Such signatures travel for ever, for
        nodes that were away, and are no reason for a refusal."""
        try:
            admission = Admission.model_validate_json(signed.text)
        except ValueError:
            return False
        is_former = admission.by not in self.admissions.validators
        return is_former and any(step.is_of(admission) for step in self.admissions.steps)

    def holder(self, ordinal: int) -> str | None:
        """The enode key of the node that has this ordinal, even if its document has not arrived yet."""
        step = self.admissions.last(ordinal)
        if step is not None:
            return step.new
        existing = self.current.get(ordinal)
        return existing.document.enode_key if existing else None

    def approvals(self, ordinal: int, old: str, new: str) -> ApprovalCount:
        """Counts the signatures for replacing `old` with `new`, and lists the validators that have yet to sign."""
        return self.admissions.approvals(ordinal, old, new)

    def is_replaced(self, ordinal: int) -> bool:
        """Whether a node of the genesis was replaced by another identity."""
        if ordinal > self.total:
            return False
        original = self.lock.documents[ordinal - 1].document
        return not self.current[ordinal].document.same_identity(original)

    def has_keys_of_member(self, document: Document) -> bool:
        """Whether the document has the account or a key of an established member, and so cannot be a member."""
        return not self._same_keys(document).isdisjoint(self._established)

    def _same_keys(self, document: Document) -> set[int]:
        """Ordinals of other nodes with the same account or a common key: one node would receive what is meant for the
        other.

        Keys in the lock still count after their node was replaced, because whoever stole its disk has them."""
        return {
            other.document.ordinal
            for other in (*self.current.values(), *self.lock.documents)
            if other.document.ordinal != document.ordinal and document.shares_with(other.document)
        }

    @property
    def _established(self) -> set[int]:
        """Ordinals that nobody gets by arriving first: those in the lock, and those that the validators assigned."""
        return {*range(1, self.total + 1), *(step.ordinal for step in self.admissions.steps), *self.welcomes.ordinals}

    def _others(self, ordinal: int) -> set[str]:
        """The enode keys of all members except the one with this ordinal."""
        ordinals = {*self.current, *(step.ordinal for step in self.admissions.steps)} - {ordinal}
        return {key for other in ordinals if (key := self.holder(other)) is not None}


def _outdated_keys(offered: PublicIdentity, present: PublicIdentity, former: Collection[PublicIdentity]) -> list[str]:
    """Returns the names of the offered keys that a member has had, but has no more."""

    def keys_of(identity: PublicIdentity) -> set[tuple[str, str | None]]:
        return {("account", identity.account), ("tm", identity.tm_key), *identity.further_keys.items()}

    retired = {key for identity in former for key in keys_of(identity)} - keys_of(present)
    return sorted(name for name, _ in keys_of(offered) & retired)


def member_peers(
    own: int, total: int, members: Collection[int], invited: Collection[int], full_mesh: bool
) -> list[int]:
    """The ordinals of a node's peers, in a network with `total` nodes in its genesis; peering is mutual. Nodes that
    joined later peer with nodes of the genesis. Those that were `invited` also peer with each other, because they may
    become validators, and the founder may leave."""
    later = [ordinal for ordinal in sorted(members) if ordinal > total and ordinal != own]
    if own <= total:
        hosted = [each for each in later if own in joined_peer_ordinals(each, total, full_mesh=full_mesh)]
        return [*peer_ordinals(own, total, full_mesh=full_mesh), *hosted]
    others = [each for each in later if each in invited and own in invited]
    return [*joined_peer_ordinals(own, total, full_mesh=full_mesh), *others]


def joined_peer_ordinals(ordinal: int, total: int, *, full_mesh: bool = False) -> list[int]:
    """The peers of an observer that joined after the genesis: all N nodes of the genesis. If N is above `FULL_MESH`,
    the peers are one host node, chosen by ordinal, and the host's own peers. With `full_mesh`, always all N."""
    if full_mesh or total <= FULL_MESH:
        return list(range(1, total + 1))
    host = (ordinal - 1) % total + 1
    return sorted({host, *peer_ordinals(host, total)})


def check_revision(revision: int, latest: int | None, source: str) -> None:
    """Raises:
    Refusal: clock: the revision is further ahead than a clock may be.
    """
    if latest is not None and revision > latest:
        raise Refusal(
            "clock", f"{source}: it was signed with a clock that is {(revision - latest) // 1000 + 60} s ahead"
        )


def lock_from(genesis: str, documents: list[Signed], commitments: list[Signed], *, source: str) -> AgreedGenesis:
    """Restores a lock from its stored parts and verifies the documents.

    Raises:
        Refusal: format or signature.
    """
    verified = sorted(
        (verify_document(signed, source=source) for signed in documents), key=lambda each: each.document.ordinal
    )
    if [each.document.ordinal for each in verified] != list(range(1, len(verified) + 1)):
        raise MemberRefusal("format", f"{source}: its ordinals are not 1 to {len(verified)}")
    return AgreedGenesis(genesis, tuple(verified), tuple(commitments))
