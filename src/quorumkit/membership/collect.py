"""Collects the others' documents until the genesis is agreed."""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass

from quorumkit.errors import QuorumkitError
from quorumkit.membership.http_api import RefusedError, UnreachableError
from quorumkit.membership.local_node import LocalNode, report_errors
from quorumkit.membership.membership import AgreedGenesis, check_revision
from quorumkit.membership.messages import (
    Admission,
    Commitment,
    PullAnswer,
    Signed,
    Stage,
    VerifiedDocument,
    check,
    sign,
)
from quorumkit.membership.names import format_nodes
from quorumkit.membership.refusals import MemberRefusal
from quorumkit.membership.store import OwnCommitment
from quorumkit.membership.timeouts import (
    ASK_AGAIN_DELAY,
    FIRST_HOLD_TIMES,
    HOLD_TIME,
    LOG_MISSING_INTERVAL,
    new_backoff,
)
from quorumkit.model.network import node_name
from quorumkit.util.sealed_http import Refusal
from quorumkit.util.tasks import wait_for_event


class DocumentCollector:
    """Collects the messages of the other nodes and commits to the genesis, until the lock is reached."""

    def __init__(self, local: LocalNode) -> None:
        self._local = local
        self._agreement = local.agreement

    async def until_locked(self) -> AgreedGenesis:
        """Waits for the lock and returns it. The caller writes it to the disk."""
        local, agreement = self._local, self._agreement
        while not agreement.locked:
            joins = agreement.joins
            collecting = [
                asyncio.create_task(self._collect(block), name=f"collect from node{block.sources[0]}")
                for block in blocks(local.ordinal, agreement.total, joins=joins)
                if block.sources
            ]
            collecting += [asyncio.create_task(self._resolve_disputes()), asyncio.create_task(self._report_missing())]
            try:
                while not agreement.locked and agreement.joins == joins:
                    change = local.change
                    await self._commit_when_due()
                    if agreement.locked:
                        break
                    changing = asyncio.create_task(change.wait())
                    try:
                        await asyncio.wait([changing, *collecting], return_when=asyncio.FIRST_COMPLETED)
                    finally:
                        changing.cancel()
                    for task in collecting:
                        if task.done():
                            task.result()
            finally:
                for task in collecting:
                    task.cancel()
                await asyncio.gather(*collecting, return_exceptions=True)
        assert agreement.genesis is not None
        return AgreedGenesis(
            agreement.genesis.digest,
            tuple(agreement.received.documents[ordinal] for ordinal in agreement.ordinals),
            tuple(agreement.received.commitments_of(agreement.ordinals)),
        )

    def take_document(self, verified: VerifiedDocument, *, source: str, terms: dict[str, int | str] | None) -> None:
        """Takes the document that another node sent about itself. A joining node ignores it, because it accepts only
        documents from locked nodes (see `merge`).

        Raises:
            Refusal: see `Agreement.offer`.
        """
        before = self._agreement.version
        try:
            if not self._agreement.joins:
                check_revision(verified.document.revision, self._local.latest, source)
                self._agreement.offer(verified, source=source, terms=terms)
        finally:
            if self._agreement.version != before:
                self._local.notify()

    async def _commit_when_due(self) -> None:
        """Commits to the genesis if all nodes report the same. Writes the commitment to the disk first."""
        local, agreement = self._local, self._agreement
        before = agreement.version
        digest = agreement.may_commit(version=local.now())
        if digest is not None:
            commitment = Commitment(ordinal=local.ordinal, enode_key=local.own.document.enode_key, genesis=digest)
            signed = sign(commitment, local.nodekey())
            documents = tuple(agreement.received.documents[ordinal] for ordinal in agreement.ordinals)
            agreement.promise(digest)
            await asyncio.to_thread(local.store.write_commitment, OwnCommitment(digest, signed, documents))
            agreement.commit(commitment, signed)
        if agreement.version != before:
            local.notify()

    async def _collect(self, block: Block) -> None:
        """Requests the missing messages of a block's nodes until cancelled."""
        local, agreement = self._local, self._agreement
        attempt, back_off, holds = 0, new_backoff(), iter(FIRST_HOLD_TIMES)
        stage: Stage = "documents"
        while True:
            change = local.change
            want = agreement.missing(block.ordinals)
            if not want:
                await change.wait()
                continue
            if agreement.stage != stage:
                stage, attempt, holds = agreement.stage, 0, iter(())
                back_off.start_over()
            source = block.sources[attempt % len(block.sources)]
            heard = local.heard.setdefault(source, asyncio.Event())
            heard.clear()
            if await self._ask(source, stage, want, wait=next(holds, HOLD_TIME)) and (
                len(agreement.missing(want)) < len(want) or agreement.stage != stage
            ):
                back_off.start_over()
                continue
            attempt += 1
            if await wait_for_event(heard, back_off.next()) and source in block.ordinals:
                attempt = 0

    async def _ask(self, source: int, stage: Stage, want: list[int], *, wait: float) -> bool:
        """Sends one request and merges the answer. Returns whether there was a valid answer."""
        local, name = self._local, node_name(source)
        with report_errors(local.reporter, f"the exchange with {name}"):
            try:
                self.merge(source, await local.pull(source, stage, want, wait=wait))
            except UnreachableError as error:
                local.problems[source] = error.message
            except RefusedError as error:
                local.note_refused(source, error)
            except Refusal as refusal:
                local.problems[source] = refusal.message
                local.log_refusal(refusal, name)
            else:
                local.problems.pop(source, None)
                return True
            return False
        local.problems[source] = "its answer caused an error"
        return False

    async def _resolve_disputes(self) -> None:
        """Resolves disputes: for each ordinal that two nodes claim, asks the node that answers at the ordinal's
        name."""
        local, agreement = self._local, self._agreement
        while True:
            change = local.change
            unresolved = False
            for ordinal in list(agreement.disputed):
                verified = None
                with report_errors(local.reporter, f"the exchange with {node_name(ordinal)}"):
                    try:
                        verified = self._holder_of(ordinal, await local.pull(ordinal, "documents", [ordinal]))
                    except QuorumkitError as error:
                        local.problems[ordinal] = error.message
                if verified is None:
                    unresolved = True
                    continue
                agreement.resolve(ordinal, verified)
                local.log(
                    "WARN",
                    f"{node_name(ordinal)}: {verified.document.enode_key[:16]}… answers at that name, "
                    "so the other claim is refused",
                )
                local.notify()
            if unresolved:
                await asyncio.sleep(ASK_AGAIN_DELAY)
            else:
                await change.wait()

    def _holder_of(self, ordinal: int, answer: PullAnswer) -> VerifiedDocument | None:
        """Returns the document that an ordinal has according to the answer from its name. A joining node needs the
        document in the lock. This can differ from the sender's own document if the node was replaced after the lock."""
        name = node_name(ordinal)
        if not self._agreement.joins:
            return self._local.verified(answer.sender, name)
        documents = (self._local.verified(signed, name) for signed in answer.documents)
        return (
            next((verified for verified in documents if verified.document.ordinal == ordinal), None)
            if answer.locked
            else None
        )

    def merge(self, source: int, answer: PullAnswer) -> None:
        """Merges each part of an answer on its own, so that a refused part does not affect the others.

        Raises:
            Refusal: misdirected: another node answers at that name.
        """
        local, agreement, name = self._local, self._agreement, node_name(source)
        before = agreement.version
        try:
            sender = None
            with local.refusals_logged(name):
                sender = local.verified(answer.sender, name)
            if sender is not None and sender.document.ordinal != source:
                raise MemberRefusal("misdirected", f"{name}: its name leads to {node_name(sender.document.ordinal)}")
            if agreement.joins and not answer.locked:
                return  # its documents may differ from those in the lock
            if sender is not None and not agreement.joins:
                self._take_by_name(source, sender)
            for signed in answer.documents:
                with local.refusals_logged(name):
                    verified = local.verified(signed, name)
                    # Locked documents were checked against the clock when they were new, and are not checked again.
                    check_revision(verified.document.revision, None if answer.locked else local.latest, name)
                    agreement.offer(verified, source=name)
            for report in answer.reports:
                if report.version <= local.latest:
                    agreement.report(report)
            for signed in answer.commitments:
                with local.refusals_logged(name):
                    if not agreement.received.knows(signed):
                        agreement.commit(check(Commitment, signed, source=name), signed)
            if answer.locked and not agreement.joins:
                self._find_own_admission(answer.admissions, name)
        finally:
            if agreement.version != before:
                local.notify()

    def _take_by_name(self, source: int, sender: VerifiedDocument) -> None:
        name = node_name(source)
        with self._local.refusals_logged(name):
            check_revision(sender.document.revision, self._local.latest, name)
            try:
                self._agreement.offer(sender, source=name)
            except Refusal as refusal:
                if refusal.code != "ordinal_taken":
                    raise
                # This node answered at the ordinal's name, which decides the dispute.
                self._agreement.resolve(source, sender)

    def _find_own_admission(self, admissions: list[Signed], name: str) -> None:
        """Looks for an admission of this node in place of another, and applies it."""
        own = self._local.own.document.enode_key
        for signed in admissions:
            if own in signed.text:
                with self._local.refusals_logged(name):
                    self._agreement.admit(check(Admission, signed, source=name))

    async def _report_missing(self) -> None:
        """Reports what this node waits for: after each change for /readyz, and at intervals in the log."""
        local = self._local
        logged, logged_at = "", 0.0
        while True:
            change = local.change
            text = self._missing()
            local.set_waiting(text)
            now = time.monotonic()
            if now - logged_at > (1 if text != logged else LOG_MISSING_INTERVAL):
                local.log("INFO", f"{local.name}: {text}")
                logged, logged_at = text, now
            await wait_for_event(change, 1)
            await asyncio.sleep(0.3)

    def _missing(self) -> str:
        local, agreement = self._local, self._agreement
        if agreement.contradicts_commitment:
            return (
                "this node committed to another genesis than the identities result in; if no client has started yet, "
                "remove "
                f"{local.store.commitment_path} on all nodes and start them again"
            )
        missing = agreement.missing(agreement.ordinals)
        lacking = {"documents": "identity", "reports": "genesis", "commitments": "commitment", "members": ""}
        problems = [f"{node_name(n)} ({local.problems[n]})" if n in local.problems else node_name(n) for n in missing]
        more = f" and {len(problems) - 10} more" if len(problems) > 10 else ""
        text = f"waiting for the {lacking[agreement.stage]} of {', '.join(problems[:10])}{more}"
        if agreement.differences:
            text += f"; another genesis: {', '.join(map(str, agreement.differences[:5]))}"
        if agreement.disputed:
            text += f"; two nodes claim {format_nodes(sorted(agreement.disputed))}"
        return f"{text}; {local.refusal}" if local.refusal else text


# Distribution of the requests: the nodes that a node asks for each other node's messages. Pure.


@dataclass(frozen=True)
class Block:
    """Ordinals that a node collects together, and the nodes to ask for them, in order of preference."""

    ordinals: tuple[int, ...]
    sources: tuple[int, ...]


def blocks(ordinal: int, total: int, *, joins: bool = False) -> list[Block]:
    """Divides the other nodes into blocks, so that all N nodes have all messages after about log2(N) requests each.

    The node 2^r ordinals ahead is asked for its own messages and those of the 2^r - 1 nodes behind it, which it
    collects from others in the same way (the dissemination pattern of barriers: Hensgen, Finkel and Manber 1988). If
    that node does not answer, the others in the block are asked, and then all remaining nodes. A joining node asks any
    node for everything.
    """
    ring = [(ordinal - 1 + step) % total + 1 for step in range(1, total)]
    if joins:
        sources = tuple(dict.fromkeys([*ring, *range(1, total + 1)]))
        sources = tuple(other for other in sources if other != ordinal)
        return [Block(tuple(range(1, total + 1)), sources)]
    found = []
    stride = 1
    while stride < total:
        mine = ring[stride - 1 : 2 * stride - 1]
        found.append(Block(tuple(mine), (*mine, *(other for other in ring if other not in mine))))
        stride *= 2
    return found
