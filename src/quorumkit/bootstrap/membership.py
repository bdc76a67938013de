"""Members after the genesis, and signed replacements.

The documents of the lock determine the genesis and never change. The current documents are stored separately, by
ordinal. They differ from the lock if a node moved to another address, if the validators replaced a lost identity by a
new one (`Replacements`), or if an observer joined later. All nodes reach the same result, in whatever order the
documents arrive: of two documents of one identity, the later is valid.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace

from quorumkit.bootstrap.messages import (
    MAX_NODES,
    Admission,
    Document,
    Signed,
    VerifiedDocument,
    check,
    verify_document,
)
from quorumkit.model.consensus import consensus_of
from quorumkit.model.network import FULL_MESH, Network, Node, NodeEndpoints, node_name, peer_ordinals, plan
from quorumkit.model.spec import NetworkSpec
from quorumkit.util.addresses import Endpoint
from quorumkit.util.sealed_http import Refusal

UNKNOWN_ADDRESS = "0.0.0.0"  # noqa: S104
"""Placeholder for the address of a node that is no peer of this node: permissions need only its key."""

JOINED_LATER = 100
"""Maximum number of nodes that join after the first N, or N if N is larger. Anyone with the join secret can join."""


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
        return self.digest != Membership(self.lock).digest

    def offer(self, verified: VerifiedDocument, *, source: str, latest: int | None = None) -> bool:
        """Adds or updates a member's document. Returns whether anything changed.

        `latest` is the latest plausible revision at this time. A document with a later revision is refused, and a
        stored document with a later revision gives way to any other of the same identity.

        Raises:
            Refusal: identity_changed: the ordinal belongs to another identity, and the new one was not admitted;
                replaced: the identity was replaced by another; chain_id or spec: the document belongs to another
                network; clock: the revision is too late; too_many: the ordinal is above `max_ordinal`.
        """
        document = verified.document
        ours = self.lock.documents[0].document
        name = node_name(document.ordinal)
        if document.chain_id != ours.chain_id:
            raise Refusal("chain_id", f"{source}: {name} has chain id {document.chain_id}, and this is {ours.chain_id}")
        if document.spec != ours.spec:
            raise Refusal("spec", f"{source}: {name} was started with other settings")
        if not document.has_parts_of(ours):
            raise Refusal("spec", f"{source}: {name}'s document has other optional fields than those of this network")
        if document.enode_key in self.admissions.retired:
            raise Refusal("replaced", f"{source}: the node with the key {document.enode_key[:16]}… was replaced")
        if document.ordinal > self.max_ordinal:
            raise Refusal(
                "too_many", f"{source}: {name} is above node{self.max_ordinal}, the last possible node of this network"
            )
        check_revision(document.revision, latest, source)
        existing = self.current.get(document.ordinal)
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
            raise Refusal("identity_changed", f"{source}: {name} has the identity of another node")
        if existing is not None or step is not None:
            held = existing.document.enode_key if existing else ""
            if step is None or step.new != document.enode_key or held == document.enode_key:
                raise Refusal(
                    "identity_changed",
                    f"{source}: {name} has another identity ({document.enode_key[:16]}…) than the one that the "
                    f"nodes agreed on ({(step.new if step else held)[:16]}…)",
                )
        for ordinal in sharing:
            # The other node arrived first with a key that the new node has proven or was admitted with.
            del self.current[ordinal]
        self.current[document.ordinal] = verified
        return True

    def admit(self, signed: Signed, *, source: str, latest: int | None = None) -> bool:
        """Takes a validator's signature that gives an ordinal to another identity. Returns whether anything changed.

        Raises:
            Refusal: format, signature, clock; too_many: the ordinal is above `max_ordinal`; and see
                `Replacements.take`.
        """
        admission = check(Admission, signed, source=source, signers=self.admissions.validators)
        if admission.ordinal > self.max_ordinal:
            raise Refusal(
                "too_many",
                f"{source}: {node_name(admission.ordinal)} is above node{self.max_ordinal}, the last possible node",
            )
        check_revision(admission.revision, latest, source)
        return self.admissions.take(
            admission,
            signed,
            existing=self.holder(admission.ordinal),
            others=self._others(admission.ordinal),
            source=source,
        )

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
        return {*range(1, self.total + 1), *(step.ordinal for step in self.admissions.steps)}

    def _others(self, ordinal: int) -> set[str]:
        """The enode keys of all members except the one with this ordinal."""
        ordinals = {*self.current, *(step.ordinal for step in self.admissions.steps)} - {ordinal}
        return {key for other in ordinals if (key := self.holder(other)) is not None}

    def network(
        self,
        spec: NetworkSpec,
        own: int,
        endpoints: NodeEndpoints,
        addresses: Mapping[int, str],
        managers: Mapping[int, Endpoint] | None = None,
    ) -> Network:
        """The network as node `own` sees it. `addresses` and `managers` (the transaction managers' endpoints) are those
        of the other nodes, `endpoints` are its own. A node without a known address is a member, but no peer.

        A replaced node is an observer: the genesis names its old account as the validator, and only the validators'
        votes can change that.
        """
        lock = self.lock.documents
        managers = managers or {}

        def endpoints_of(document: Document) -> NodeEndpoints:
            """The endpoints that node `own` needs to connect to another node; the other fields are placeholders."""
            if document.ordinal == own:
                return endpoints
            p2p = Endpoint(addresses.get(document.ordinal, UNKNOWN_ADDRESS), document.p2p_port)
            return NodeEndpoints(
                p2p=p2p,
                p2p_bind=p2p,
                rpc_bind=p2p,
                rpc_url="",
                ports=document.ports,
                tm=managers.get(document.ordinal, document.tm),
            )

        current = [self.current[verified.document.ordinal].document for verified in lock]
        planned = plan(
            spec, [verified.document.identity for verified in lock], [endpoints_of(document) for document in current]
        )
        nodes = tuple(
            replace(
                node,
                identity=self.current[node.ordinal].document.identity,
                role="observer" if self.is_replaced(node.ordinal) else node.role,
            )
            for node in planned.nodes
        )
        joined_later = tuple(
            Node(
                ordinal,
                "observer",
                self.current[ordinal].document.identity,
                endpoints_of(self.current[ordinal].document),
            )
            for ordinal in sorted(self.current)
            if ordinal > self.total
        )
        return ExtendedNetwork(spec, nodes, planned.genesis, planned.genesis_validators, joined_later)


@dataclass(frozen=True)
class ExtendedNetwork(Network):
    """A network with the observers that joined after the genesis."""

    joined_later: tuple[Node, ...] = ()

    @property
    def members(self) -> tuple[Node, ...]:
        return self._allowed([*self.nodes, *self.joined_later])

    def node(self, ordinal: int) -> Node:
        if ordinal <= len(self.nodes):
            return super().node(ordinal)
        return next(node for node in self.joined_later if node.ordinal == ordinal)

    def peers_of(self, node: Node) -> tuple[Node, ...]:
        """Observers that joined later peer with nodes of the genesis, not with each other; peering is mutual. A denied
        node is not replaced by another peer, because each node has its own list of denied nodes."""
        if node.ordinal in self.spec.nodes.denied:
            return ()
        total = len(self.nodes)
        full_mesh = consensus_of(self.spec.consensus.kind).full_mesh
        if node.ordinal > total:
            return self._allowed([self.node(n) for n in joined_peer_ordinals(node.ordinal, total, full_mesh=full_mesh)])
        joined_later = [
            other
            for other in self.joined_later
            if node.ordinal in joined_peer_ordinals(other.ordinal, total, full_mesh=full_mesh)
            and other.endpoints.p2p.host != UNKNOWN_ADDRESS
        ]
        first = [self.node(ordinal) for ordinal in peer_ordinals(node.ordinal, total, full_mesh=full_mesh)]
        return self._allowed([*first, *joined_later])

    def _allowed(self, nodes: Sequence[Node]) -> tuple[Node, ...]:
        return tuple(node for node in nodes if node.ordinal not in self.spec.nodes.denied)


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
        raise Refusal("format", f"{source}: its ordinals are not 1 to {len(verified)}")
    return AgreedGenesis(genesis, tuple(verified), tuple(commitments))


# Replacement of members: the validators' signatures, and the replacements that took effect. Pure.
#
# Only signatures of current validators count. A validator is current if it is in the lock and was not replaced.
# Signatures of observers, of nodes that joined later and of replaced nodes do not count. A replacement takes effect
# when more than half of the current validators have signed it; a validator that is to be replaced is included in their
# number. The replacement is then recorded as a step, and the old key is refused for ever.
#
# For each ordinal, only a validator's latest signature is valid. So two identities cannot both have a majority for one
# ordinal, unless a later signature has not arrived yet. If two such replacements meet, the ordinal goes to the identity
# that more than half of the current validators signed later.
#
# Steps are checked and sent in the order in which they took effect, each against the validators at that time. So a node
# that was offline for many steps, or joins later, reaches the same result as the others. A step that took effect is not
# checked again: a replaced key cannot sign, or backdate, anything that a node accepts afterwards.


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


class Replacements:
    """All signatures for replacements, and the replacements that took effect (steps)."""

    def __init__(self, genesis: str, validators: Mapping[int, str]) -> None:
        """`validators` are the enode keys of the lock's validators, by ordinal."""
        self.steps: list[Step] = []
        self.retired: set[str] = set()
        """Enode keys that were replaced."""
        self._genesis = genesis
        self._validators = dict(validators)
        self._pending: dict[tuple[str, int], tuple[Admission, Signed]] = {}
        """Signatures for replacements that have not taken effect, by signer and ordinal."""

    @property
    def validators(self) -> Collection[str]:
        """The enode keys of all validators in the lock, including replaced ones."""
        return self._validators.values()

    @property
    def current_validators(self) -> dict[str, int]:
        """The ordinals of the current validators, by enode key."""
        return self._validators_before(len(self.steps))

    def last(self, ordinal: int) -> Step | None:
        """The replacement that gave an ordinal its current identity."""
        return next((step for step in reversed(self.steps) if step.ordinal == ordinal), None)

    @property
    def signed(self) -> list[Signed]:
        """The signed texts to send to other nodes, in the order in which they must be processed."""
        done = [signed for step in self.steps for _, signed in sorted(step.signatures.items())]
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

    def take(
        self, admission: Admission, signed: Signed, *, existing: str | None, others: Collection[str], source: str
    ) -> bool:
        """Takes one validator's verified signature. Returns whether anything changed. `existing` is the enode key of
        the ordinal's current holder, if any, and `others` are the enode keys of all other members.

        Raises:
            Refusal: not_admitted: the signer is no current validator, or the ordinal does not belong to the node that
                the admission names; replaced or identity_changed: the new identity may not have the ordinal.
        """
        name = node_name(admission.ordinal)
        if admission.genesis != self._genesis:
            raise Refusal("not_admitted", f"{source}: the replacement of {name} is for another network")
        for step in self.steps:
            if step.is_of(admission):
                # The replacement took effect already: a further signature only helps to convince other nodes.
                if admission.by in step.signatures or admission.by not in self.current_validators:
                    return False
                step.signatures[admission.by] = signed
                return True
        if admission.by not in self.current_validators:
            raise Refusal("not_admitted", f"{source}: the replacement of {name} is not signed by a current validator")
        if admission.enode_key in self.retired:
            raise Refusal("replaced", f"{source}: {name} cannot get the identity of a node that was replaced")
        if admission.enode_key in others:
            raise Refusal("identity_changed", f"{source}: {name} cannot get the identity of another node")
        last = self.last(admission.ordinal)
        contested = last is not None and not last.by_operator and last.old == admission.old
        if not contested and existing not in (None, admission.old):
            raise Refusal(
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
        last = self.last(admission.ordinal)
        if last is not None:
            self.retired.add(last.new)
        self.retired.add(admission.old)
        signatures = {by: signed for by, (_, signed) in agreeing.items()}
        latest = max(each.revision for each, _ in agreeing.values())
        self.steps.append(Step(admission.ordinal, admission.old, admission.enode_key, signatures, latest))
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
        return _counted(self._validators_before(index), step.signatures.keys())


def _counted(current_validators: Mapping[str, int], signers: Collection[str]) -> ApprovalCount:
    signed = sorted(ordinal for key, ordinal in current_validators.items() if key in signers)
    missing = sorted(ordinal for key, ordinal in current_validators.items() if key not in signers)
    return ApprovalCount(tuple(signed), tuple(missing), len(current_validators) // 2 + 1)
