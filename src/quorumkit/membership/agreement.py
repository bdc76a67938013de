"""State machine: N nodes agree on one genesis.

There are three stages. A node completes a stage when it has that stage's message from all N nodes:

1. documents: each node's identity. All N identities, by ordinal, determine the genesis.
2. reports: the genesis that each node derives. Reports are not binding: a node that learns more sends a new report.
3. commitments: a node that has N equal reports signs, once and for ever, that it will run that genesis. N equal
   commitments are the lock.

A node commits to one genesis only. It writes its commitment, and the documents that led to it, to its disk before it
sends the commitment. So two different locks would need commitments of the same node to both: any sequence of starts,
crashes and restarts ends in the same lock or in none.

If two nodes claim the same ordinal, their documents do not show which claim is right. The first claim takes a free
ordinal. A second claim starts a dispute, which is resolved by asking the node that answers at that ordinal's name.
Until then, there are no N equal reports.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass

from quorumkit.membership.messages import Admission, Commitment, Document, Report, Signed, Stage, VerifiedDocument
from quorumkit.membership.refusals import MemberRefusal
from quorumkit.model.network import node_name
from quorumkit.model.node_keys import PublicIdentity
from quorumkit.util.reporting import one_line


@dataclass(frozen=True)
class Genesis:
    """Digest of the genesis that all nodes must agree on, and a digest of each field to name the differences."""

    digest: str
    fields: Mapping[str, str]


Derive = Callable[[Sequence[PublicIdentity]], Genesis]
"""Derives the genesis from all identities, sorted by ordinal. Pure."""


@dataclass(frozen=True)
class Difference:
    """A node that derives another genesis."""

    ordinal: int
    fields: tuple[str, ...]
    """Names of the differing fields; empty if all fields are equal (another version of Quorumkit)."""

    def __str__(self) -> str:
        return f"{node_name(self.ordinal)} in {', '.join(self.fields) or 'its layout'}"


class Agreement:
    """One node's view of the other nodes until the lock. All methods work on the same set of documents."""

    def __init__(
        self,
        own: VerifiedDocument,
        *,
        total: int,
        terms: Mapping[str, int | str],
        spec: str,
        derive: Derive,
        committed: str | None = None,
        documents: Iterable[VerifiedDocument] = (),
        joins: bool = False,
    ) -> None:
        """`spec` is the digest of `terms`. `committed` is the genesis that this node committed to before a restart, and
        `documents` are the documents that led to it. A node that `joins` only collects and has no vote; every node with
        an ordinal beyond `total` joins."""
        self.own = own
        self.total = total
        self.joins = joins or own.document.ordinal > total
        self.committed = committed
        self.version = 0
        """Increases with every change."""
        self.disputed: dict[int, VerifiedDocument] = {}
        """Claims on ordinals that another identity has already. They are resolved by asking at the ordinal's name."""
        self.rejected: dict[int, str] = {}
        """The enode key of the last refused claim, by ordinal. The same claim does not start a second dispute."""
        self.received = ReceivedMessages(documents)
        self._progress_at: tuple[int, set[int], set[int]] = (-1, set(), set())
        """Cached result of `_progress`, with the version it is valid for."""
        self._terms = terms
        self._spec = spec
        self._derive = derive
        self.genesis: Genesis | None = None
        """The genesis derived from the identities; None until all identities are known."""
        if not self.joins:
            self.received.documents[own.document.ordinal] = own
        self._changed()

    @property
    def ordinal(self) -> int:
        return self.own.document.ordinal

    @property
    def ordinals(self) -> range:
        return range(1, self.total + 1)

    @property
    def stage(self) -> Stage:
        """The current stage of this node."""
        if self.genesis is None:
            return "documents"
        if self.joins or self.committed is not None:
            return "commitments"
        return "reports"

    @property
    def locked(self) -> bool:
        """Whether all N nodes committed to the genesis derived from their identities."""
        return self.genesis is not None and not self._without("commitments", self.ordinals)

    def offer(self, verified: VerifiedDocument, *, source: str, terms: Mapping[str, int | str] | None = None) -> None:
        """Takes a document. `terms` are the settings of the sending node, if it sent its own document.

        Raises:
            Refusal: chain_id, spec, shared_key, or ordinal_taken (a dispute then waits to be resolved).
        """
        document = verified.document
        name = node_name(document.ordinal)
        own = self.own.document
        if document.chain_id != own.chain_id:
            raise MemberRefusal(
                "chain_id", f"{source}: {name} has chain id {document.chain_id}, and this is {own.chain_id}"
            )
        if document.spec != self._spec:
            raise MemberRefusal(
                "spec", f"{source}: {name} was started with other settings{_difference(terms, self._terms)}"
            )
        if document.ordinal > self.total:
            return
        if document.parts != own.parts:
            raise MemberRefusal(
                "spec", f"{source}: {name}'s document has other optional fields than those of this network"
            )
        if document.ordinal == self.ordinal and not self.joins:
            if not document.same_identity(own):
                raise MemberRefusal("ordinal_taken", f"{source}: another node claims {name}, which is this one")
            return
        existing = self.received.documents.get(document.ordinal)
        if existing is None:
            self._check_own_keys(document, source=source)
        if existing is None or existing.document.same_identity(document):
            if existing is None or document.revision > existing.document.revision:
                self.received.documents[document.ordinal] = verified
                self._changed()
            return
        if self.committed is not None:
            raise MemberRefusal(
                "identity_changed",
                f"{source}: {name} has another identity than the one this node committed to: "
                f"{_keys(existing.document, document)}",
            )
        if (
            self.rejected.get(document.ordinal) != document.enode_key
            and self.disputed.get(document.ordinal) != verified
        ):
            self.disputed[document.ordinal] = verified
            self._changed()
        raise MemberRefusal("ordinal_taken", f"{source}: two nodes claim {name}: {_keys(existing.document, document)}")

    def sign_again(self, own: VerifiedDocument) -> None:
        """Replaces this node's own document after it was signed again."""
        self.own = own
        if not self.joins and self.committed is None:
            self.received.documents[self.ordinal] = own
        self.version += 1

    def resolve(self, ordinal: int, answer: VerifiedDocument | None) -> None:
        """Resolves a dispute with the document that was received from the ordinal's name. If `answer` is None, because
        nobody answered, the current identity stays for now."""
        claim = self.disputed.pop(ordinal, None)
        if answer is None or answer.document.ordinal != ordinal:
            return
        existing = self.received.documents.get(ordinal)
        if self.committed is None and ordinal != self.ordinal and existing is not None:
            if claim is not None:
                self.rejected[ordinal] = claim.document.enode_key
            if not existing.document.same_identity(answer.document) and self._sharing(answer.document) is None:
                self.rejected[ordinal] = existing.document.enode_key
                self.received.replace(answer)
        self._changed()

    def report(self, report: Report) -> None:
        """Takes another node's report of the genesis that it derives."""
        if report.ordinal > self.total or (report.ordinal == self.ordinal and not self.joins):
            return
        existing = self.received.reports.get(report.ordinal)
        if self.genesis is not None and report.genesis == self.genesis.digest:
            report = report.model_copy(update={"fields": dict(self.genesis.fields)})
        if existing is None or report.version > existing.version:
            self.received.reports[report.ordinal] = report
            self.version += 1

    def commit(self, commitment: Commitment, signed: Signed) -> None:
        """Takes a commitment. This node's own commitment is also passed in here, once it is on the disk."""
        if commitment.ordinal > self.total:
            return
        if commitment.ordinal == self.ordinal and not self.joins:
            if commitment.enode_key != self.own.document.enode_key:
                return
            self.committed = commitment.genesis
        existing = self.received.commitment(commitment.ordinal)
        # A node that lost its disk before the lock may have committed under its old key. Only the commitment under the
        # key in its current document counts.
        if existing is None or (
            existing != commitment and self.received.holder(commitment.ordinal) == commitment.enode_key
        ):
            self.received.commit(commitment, signed)
            self.version += 1

    def admit(self, admission: Admission) -> None:
        """Takes a member's signature that gives this node its ordinal in place of another identity.

        The node then joins the existing network. It collects the lock again from the start, because its present
        documents may belong to nodes that were replaced.

        One signature is enough: a joining node cannot vote, and members verify it themselves.
        """
        identities = {verified.document.enode_key for verified in self.received.documents.values()}
        members = identities - {self.own.document.enode_key}
        mine = (admission.ordinal, admission.enode_key) == (self.ordinal, self.own.document.enode_key)
        if not mine or self.joins or admission.by not in members:
            return
        self.joins = True
        self.received.clear()
        self.disputed.clear()
        self.rejected.clear()
        self._changed()

    def may_commit(self, *, version: int) -> str | None:
        """Returns the genesis to commit to, if all N nodes report the same genesis; otherwise None. `version` is the
        date of this node's own report (milliseconds since 1970)."""
        if self.genesis is None or self.joins:
            return None
        own = self.received.reports.get(self.ordinal)
        if own is None or own.genesis != self.genesis.digest:
            latest = own.version + 1 if own else 1
            self.received.reports[self.ordinal] = Report(
                ordinal=self.ordinal,
                version=max(version, latest),
                genesis=self.genesis.digest,
                fields=dict(self.genesis.fields),
            )
            self.version += 1
        if self.committed is not None or self.disputed or self._without("reports", self.ordinals):
            return None
        return self.genesis.digest

    def promise(self, genesis: str) -> None:
        """Freezes the set of documents while the commitment to it is written to disk. Call `commit` afterwards."""
        self.committed = genesis
        self.version += 1

    def missing(self, ordinals: Iterable[int]) -> list[int]:
        """Lists those of the given nodes whose message for the current stage is missing."""
        if self.genesis is None:
            return [ordinal for ordinal in ordinals if ordinal not in self.received.documents]
        return self._without(self.stage, ordinals)

    @property
    def differences(self) -> list[Difference]:
        """The nodes that report another genesis, with the differing fields."""
        if self.genesis is None:
            return []
        found = []
        for ordinal, report in sorted(self.received.reports.items()):
            if report.genesis != self.genesis.digest:
                ours, theirs = self.genesis.fields, report.fields
                fields = sorted(name for name in ours.keys() | theirs.keys() if ours.get(name) != theirs.get(name))
                found.append(Difference(ordinal, tuple(fields)))
        return found

    @property
    def contradicts_commitment(self) -> bool:
        """Whether the identities lead to another genesis than the one this node committed to."""
        return self.genesis is not None and self.committed not in (None, self.genesis.digest)

    def _without(self, stage: Stage, ordinals: Iterable[int]) -> list[int]:
        """Lists those of the given nodes that have not reported the genesis, or not committed to it."""
        reporting, committed = self._progress()
        done = reporting if stage == "reports" else committed
        return [ordinal for ordinal in ordinals if ordinal not in done]

    def _progress(self) -> tuple[set[int], set[int]]:
        """Returns the nodes that report the genesis, and the nodes that committed to it. Cached for each version."""
        if self._progress_at[0] != self.version:
            digest = self.genesis.digest if self.genesis else None
            committed = {ordinal for ordinal in self.ordinals if self.received.is_committed(ordinal, digest)}
            agreeing = {ordinal for ordinal, report in self.received.reports.items() if report.genesis == digest}
            self._progress_at = self.version, agreeing | committed, committed
        return self._progress_at[1], self._progress_at[2]

    def _check_own_keys(self, document: Document, *, source: str) -> None:
        """Checks that no other node has the same account or key, because a genesis must not name either twice.

        A further key belongs to the node that has proven it. Without a proof, the documents do not show which node
        copied the key from the other, so the two cannot be in one genesis.

        Raises:
            Refusal: shared_key: another node has its account or one of its keys.
        """
        other = self._sharing(document)
        while other is not None and other != self.ordinal:
            if not document.owns_keys_shared_with(self.received.documents[other].document):
                break
            self.received.drop(other)
            other = self._sharing(document)
        if other is not None:
            one, two = sorted((document.ordinal, other))
            raise MemberRefusal(
                "shared_key",
                f"{source}: {node_name(one)} and {node_name(two)} have an account or a key in common: one of them is "
                "a copy of the other",
            )

    def _sharing(self, document: Document) -> int | None:
        """Returns the ordinal of another node with the same account or a common key. A joining node does not check
        this, because the set is locked already."""
        if self.joins:
            return None
        return next(
            (
                ordinal
                for ordinal, other in self.received.documents.items()
                if ordinal != document.ordinal
                and (document.enode_key == other.document.enode_key or document.shares_with(other.document))
            ),
            None,
        )

    def _changed(self) -> None:
        self.version += 1
        if len(self.received.documents) < self.total:
            self.genesis = None
            return
        self.genesis = self._derive([self.received.documents[ordinal].document.identity for ordinal in self.ordinals])


def _keys(one: Document, other: Document) -> str:
    return f"one has the key {one.enode_key[:16]}…, one {other.enode_key[:16]}…"


def _difference(theirs: Mapping[str, int | str] | None, ours: Mapping[str, int | str]) -> str:
    """Describes how another node's settings differ from this node's; empty if the other node did not send them."""
    if theirs is None:
        return ""
    names = sorted(name for name in theirs.keys() | ours.keys() if theirs.get(name) != ours.get(name))
    found = [f"{name} is {theirs.get(name, 'missing')} there and {ours.get(name, 'missing')} here" for name in names]
    return one_line(f": {'; '.join(found)}", max_length=600) if found else ""


# The messages of all N nodes before the lock: documents, reports and commitments. Pure.


class ReceivedMessages:
    """Holds one document, one report and one commitment of each node, by ordinal."""

    def __init__(self, documents: Iterable[VerifiedDocument] = ()) -> None:
        self.documents: dict[int, VerifiedDocument] = {verified.document.ordinal: verified for verified in documents}
        self.reports: dict[int, Report] = {}
        self._commitments: dict[int, tuple[Commitment, Signed]] = {}
        self._signatures: set[str] = set()

    @property
    def commitments(self) -> list[Signed]:
        return [signed for _, signed in self._commitments.values()]

    def knows(self, signed: Signed) -> bool:
        """Whether this exact commitment was received already."""
        return signed.signature in self._signatures

    def has(self, stage: Stage, ordinals: Iterable[int]) -> bool:
        """Whether the messages of that stage are here for all given ordinals, so that a request can be answered."""
        if stage == "documents":
            return all(ordinal in self.documents for ordinal in ordinals)
        if stage == "reports":
            return all(ordinal in self.reports or ordinal in self._commitments for ordinal in ordinals)
        return all(ordinal in self._commitments for ordinal in ordinals)

    def reports_of(self, ordinals: Iterable[int], *, genesis: str | None = None) -> list[Report]:
        """Returns the reports of these nodes. Reports of `genesis`, the one that the asking node derives, come without
        fields: the asking node knows them."""
        found = [self.reports[ordinal] for ordinal in ordinals if ordinal in self.reports]
        return [each if each.genesis != genesis else each.without_fields for each in found]

    def commitments_of(self, ordinals: Iterable[int]) -> list[Signed]:
        return [self._commitments[ordinal][1] for ordinal in ordinals if ordinal in self._commitments]

    def documents_of(self, ordinals: Iterable[int]) -> list[Signed]:
        return [self.documents[ordinal].signed for ordinal in ordinals if ordinal in self.documents]

    def holder(self, ordinal: int) -> str | None:
        """Returns the enode key in the document of this ordinal."""
        existing = self.documents.get(ordinal)
        return existing.document.enode_key if existing else None

    def commitment(self, ordinal: int) -> Commitment | None:
        held = self._commitments.get(ordinal)
        return held[0] if held else None

    def is_committed(self, ordinal: int, genesis: str | None) -> bool:
        """Whether the current identity of this ordinal committed to that genesis."""
        commitment = self.commitment(ordinal)
        return commitment is not None and (commitment.enode_key, commitment.genesis) == (self.holder(ordinal), genesis)

    def commit(self, commitment: Commitment, signed: Signed) -> None:
        """Stores a commitment. It replaces an earlier commitment of the same ordinal."""
        self._commitments[commitment.ordinal] = commitment, signed
        self._signatures.add(signed.signature)

    def replace(self, verified: VerifiedDocument) -> None:
        """Gives an ordinal another identity, and removes the report and commitment of the previous identity."""
        self.drop(verified.document.ordinal)
        self.documents[verified.document.ordinal] = verified

    def drop(self, ordinal: int) -> None:
        """Removes an ordinal's document, report and commitment."""
        self.documents.pop(ordinal, None)
        self.reports.pop(ordinal, None)
        self._commitments.pop(ordinal, None)
        self._signatures = {signed.signature for _, signed in self._commitments.values()}

    def clear(self) -> None:
        self.documents.clear()
        self.reports.clear()
        self._commitments.clear()
        self._signatures.clear()
