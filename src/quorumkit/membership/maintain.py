"""Keeps members, addresses and node files up to date.

This runs after the lock, for as long as the program does. It updates both the files for the next start and the running
client.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import time
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator
from typing import Protocol

from quorumkit.errors import QuorumkitError
from quorumkit.membership.collect import blocks
from quorumkit.membership.confirming import confirm_members
from quorumkit.membership.connect_back import ports_of, unwatched_ports_of
from quorumkit.membership.http_api import RefusedError, UnreachableError
from quorumkit.membership.local_node import LocalNode, report_errors
from quorumkit.membership.membership import UNKNOWN_ADDRESS, Membership, joined_peer_ordinals
from quorumkit.membership.messages import WELCOMES_TERM, Document, PullAnswer, PullRequest, VerifiedDocument
from quorumkit.membership.names import format_nodes
from quorumkit.membership.peer_files import NodeFileUpdater
from quorumkit.membership.refusals import MemberRefusal
from quorumkit.membership.second_copy import runs_elsewhere
from quorumkit.membership.timeouts import (
    SHORT_SYNC_TIMEOUT,
    SYNC_ALL_TIMEOUT,
    SYNC_INTERVAL,
    SYNC_PAUSE,
    TROUBLED_INTERVAL,
    new_backoff,
)
from quorumkit.model.consensus import consensus_of
from quorumkit.model.decision_ids import replacement_id
from quorumkit.model.declined import read_declined
from quorumkit.model.health import WAITING_DECISION
from quorumkit.model.network import node_name
from quorumkit.util.sealed_http import Refusal
from quorumkit.util.tasks import run_until_first_exit

_AT_ONCE = 16  # syncs
_ASKED = 3
"""Members to ask where the answer of one is enough, as some may be away."""


class ClientRunner(Protocol):
    """Runs the node's client."""

    async def wait_until_admission_needed(self) -> None:
        """Waits until the client needs to be added to the member list by a member's client before it can start."""
        ...

    async def admit(self, enode: str, replaced: Collection[str]) -> str:
        """Adds the node with that enode URL to the member list. Returns the text that the node's client needs to
        start. If the node takes the endpoint of another node, that node must be one of the `replaced` (enode keys).

        Raises:
            NodeError, RpcError: the client cannot add the node, or not now.
        """
        ...

    def admitted(self, admission: str) -> None:
        """Called when a member's client has added this node to the member list."""
        ...


RefreshSeats = Callable[[], Awaitable[None]]
"""Reads the chain's validators into the node's roster."""


class MembershipUpdater:
    """Keeps one node's members in sync with the other nodes after the lock."""

    def __init__(
        self,
        local: LocalNode,
        membership: Membership,
        file_updater: NodeFileUpdater,
        runner: ClientRunner | None,
        refresh_seats: RefreshSeats | None = None,
    ) -> None:
        self.membership = membership
        self.redeeming = False
        """Whether this node is about to give the next ordinal to an invited node."""
        self._refresh_seats = refresh_seats
        self._local = local
        self._file_updater = file_updater
        self._runner = runner
        self._unsynced: set[int] = set()
        self._synced: dict[int, float] = {}
        self._is_named = local.settings.spec.member is not None
        """Whether the node is one organisation's own, which can move, and has a firewall of its own."""
        self._later_copy: asyncio.Future[Document] = asyncio.get_running_loop().create_future()

    async def run(self, locked: asyncio.Event) -> Document:
        """Runs until it is cancelled, or until it finds that a later copy of this node runs, whose document it returns.
        Sets `locked` when the files that the client needs for its start are written."""

        async def until_later_copy() -> None:
            await asyncio.shield(self._later_copy)

        await run_until_first_exit(self._run(locked), until_later_copy())
        return self._later_copy.result()

    async def _run(self, locked: asyncio.Event) -> None:
        membership, local = self.membership, self._local
        self._file_updater.own = local.own.document
        membership.needs_welcome = local.settings.spec.admission == "invitation"
        if confirm_members(local, membership):
            local.store.write_members(membership)
        if self._is_named and not locked.is_set():
            await self.sync_all(SHORT_SYNC_TIMEOUT)  # the others may know that the member has moved
        await self._file_updater.write_files(membership, first=not locked.is_set())
        if self._later_copy.done():
            return
        locked.set()
        if membership.changed or membership.needs_welcome:
            # Other nodes may have been offline when the members changed, or this node may have been.
            self.members_changed()
        async with asyncio.TaskGroup() as group:
            group.create_task(self._file_updater.run(membership))
            group.create_task(self._sync())
            group.create_task(self._keep_in_touch())
            group.create_task(self._keep_admitted())
            group.create_task(self._follow_roster())

    @property
    def is_member(self) -> bool:
        """Whether this node has its ordinal. False while it waits to replace a lost node."""
        existing = self.membership.current.get(self._local.ordinal)
        return existing is not None and existing.document.same_identity(self._local.own.document)

    async def read_validators(self) -> None:
        """Takes the present validators from the chain. Call it before any signature is counted or given."""
        if self._refresh_seats is not None:
            await self._refresh_seats()
        self._take_decisions()

    async def _follow_roster(self) -> None:
        while True:
            changed = self._local.roster.changed
            self._take_decisions()
            await changed.wait()

    def _take_decisions(self) -> None:
        """Stores the roster's validators and expulsions, so that they also hold before the client's next start."""
        local, membership = self._local, self.membership
        roster = local.roster.current
        if expelled := sorted(roster.expelled - membership.expelled):
            membership.expelled.update(expelled)
            for ordinal in expelled:
                local.contacts.lost(ordinal)
            local.log("WARN", f"the validators have expelled {format_nodes(expelled)}")
        addresses: Collection[str] = ()
        if local.roster.block >= membership.block:  # a client that catches up reports former validators
            membership.block, addresses = local.roster.block, {seat.account for seat in roster.seats}
        changed = self._use_validators(addresses)
        if confirm_members(local, membership) or changed or expelled:
            self.members_changed()

    def _use_validators(self, addresses: Collection[str]) -> bool:
        """Counts the members with these addresses as the validators, or the same ones as before if there are none.
        Expelled members never count. Returns whether anything changed."""
        membership, admissions = self.membership, self.membership.admissions
        address_of = consensus_of(self._local.settings.spec.consensus.kind).validator_address
        on_chain = {
            verified.document.enode_key: ordinal
            for ordinal, verified in membership.current.items()
            if addresses and address_of(verified.document.identity).lower() in addresses
        }
        validators = {
            key: ordinal
            for key, ordinal in (on_chain or admissions.current_validators).items()
            if ordinal not in membership.expelled and key not in admissions.retired
        }
        if validators == admissions.current_validators:
            return False
        admissions.use_validators(validators)
        return True

    async def until_member(self) -> None:
        """Waits until a joining node is admitted. The node gets the current members from another node, which gets this
        node's document in return."""
        local, membership = self._local, self.membership
        back_off = new_backoff()
        while True:
            for ordinal in self._others_at_random():
                with report_errors(local.reporter, f"the exchange with {node_name(ordinal)}"):
                    try:
                        await self.sync_with(ordinal)
                        membership.offer(local.own, source=local.name)
                    except UnreachableError:
                        continue
                    except RefusedError as error:
                        local.note_refused(ordinal, error)
                        continue
                    except Refusal:
                        continue
                    return
            local.set_waiting(
                f"waiting for the other nodes to admit this node{f'; {local.refusal}' if local.refusal else ''}"
            )
            await asyncio.sleep(back_off.next())

    async def take_sender(self, verified: VerifiedDocument, request: PullRequest, *, source: str) -> None:
        """Takes the document that another node sent with its request, and its welcome if it sent that too.

        Raises:
            Refusal: expelled; and see `Membership.welcome` and `Membership.offer`.
        """
        membership, local, ordinal = self.membership, self._local, verified.document.ordinal
        if ordinal in membership.expelled:
            raise MemberRefusal("expelled", f"{source}: the validators have expelled this node")
        if self._is_own_elsewhere(verified.document):  # never stored, as this node would then send it on
            local.contacts.saw_older_copy(verified.document.host)
            return
        with self._noting_refusal(verified.document):
            if request.welcome is not None:
                await self.read_validators()
                if membership.welcome(request.welcome, source=source):
                    self.members_changed(ordinal)
            try:
                if membership.offer(verified, source=source, latest=local.latest):
                    self.members_changed(ordinal)
            except Refusal as refusal:
                if refusal.code == "identity_changed" and WELCOMES_TERM in request.terms:
                    self.sync_soon(ordinal)  # its answer may have the old key's signature for the new one
                raise

    @contextlib.contextmanager
    def _noting_refusal(self, sender: Document) -> Iterator[None]:
        """Notes whether the block accepts the document that a node has sent about itself."""
        contacts = self._local.contacts
        try:
            yield
        except Refusal as refusal:
            is_holder = self.membership.holder(sender.ordinal) == sender.enode_key
            contacts.refuse(sender.ordinal, refusal, is_holder=is_holder)
            raise
        contacts.accepted(sender.ordinal)

    def _is_own_elsewhere(self, document: Document) -> bool:
        own = self._local.own.document
        return (document.ordinal, document.enode_key) == (own.ordinal, own.enode_key) and (
            document.addresses != own.addresses
        )

    async def admit_peer(self, ordinal: int) -> str | None:
        """Adds another node to the member list through this node's client. Returns the text that the other node's
        client needs to start; None if the node cannot be added."""
        if self._runner is None or ordinal in self._file_updater.denied:
            return None
        name = node_name(ordinal)
        try:
            enode = self._file_updater.network(self.membership).node(ordinal).enode
            if enode.endpoint.host == UNKNOWN_ADDRESS:  # raft would keep it for good; the node asks again
                return None
            return await self._runner.admit(str(enode), self.membership.admissions.retired)
        except QuorumkitError as error:
            self._local.log_throttled("admission", name, f"cannot add {name} to the member list: {error.message}")
            return None

    async def _keep_admitted(self) -> None:
        """Asks the other nodes in turn to add this node to the member list, whenever its client needs that to
        start."""
        while self._runner is not None:
            await self._runner.wait_until_admission_needed()
            await self._request_admission(self._runner)

    async def _request_admission(self, runner: ClientRunner) -> None:
        local = self._local
        back_off = new_backoff()
        while True:
            for ordinal in self._others_at_random():
                with report_errors(local.reporter, f"the exchange with {node_name(ordinal)}"):
                    try:
                        answer = await local.pull(ordinal, "members", membership=self.membership.digest, take_in=True)
                    except (UnreachableError, RefusedError, Refusal):
                        continue
                    if answer.taken_in is not None:
                        runner.admitted(answer.taken_in)
                        local.log("INFO", f"{node_name(ordinal)} has added {local.name} to the member list")
                        return
            await asyncio.sleep(back_off.next())

    def members_changed(self, source: int | None = None) -> None:
        """Stores the members, and starts the update of the node's files, its peers and the other nodes."""
        local, membership = self._local, self.membership
        local.store.write_members(membership)
        if local.own.document.enode_key in membership.admissions.retired:
            text = "the validators replaced this node by another identity"
            local.reporter.note("membership", text)
            local.log_throttled("replaced", local.name, f"{text}: the other nodes refuse it from now on")
        self._file_updater.members_changed()
        if local.ordinal > membership.total:
            others = joined_peer_ordinals(local.ordinal, membership.total)
        else:
            others = [block.sources[0] for block in blocks(local.ordinal, membership.total)]
        if source is None:  # invited nodes are not in the ring, so the node with the news tells them itself
            others += filter(membership.is_invited, membership.current)
        self._unsynced |= set(others) - {source, local.ordinal} - membership.expelled
        local.notify()

    def sync_soon(self, ordinal: int) -> None:
        """Schedules a sync with a node, at least `SYNC_PAUSE` seconds after the last one. Without the pause, two nodes
        that cannot agree on the members would ask each other in an endless loop."""
        if ordinal == self._local.ordinal:  # the request came from a copy of this node
            return
        rest = self._synced.get(ordinal, -SYNC_PAUSE) + SYNC_PAUSE - time.monotonic()

        def add() -> None:
            self._unsynced.add(ordinal)
            self._local.notify()

        asyncio.get_running_loop().call_later(max(0.0, rest), add)

    async def _sync(self) -> None:
        """Sends changed members at once to the next nodes in the ring, which pass them on."""
        local = self._local
        while True:
            change = local.change
            while self._unsynced:
                ordinal = min(self._unsynced)  # nodes of the genesis before nodes that joined later
                self._unsynced.discard(ordinal)
                await self._try_to_sync(ordinal)
            await change.wait()

    async def _keep_in_touch(self) -> None:
        """Syncs with a random node about every `SYNC_INTERVAL` seconds, and more often with those with which there is a
        problem. They also try this node's ports."""
        local, clock = self._local, asyncio.get_running_loop().time
        while True:
            due = clock() + SYNC_INTERVAL * random.uniform(0.7, 1.3)  # noqa: S311
            while clock() < due:
                await asyncio.sleep(TROUBLED_INTERVAL)
                local.roster.problems.set("replacements", [WAITING_DECISION] if self._is_asked_to_sign() else [])
                await self._sync_some(local.contacts.troubled, ports=self._ports_to_try())
            for ordinal in self._others_at_random()[:_ASKED]:
                if await self._try_to_sync(ordinal, self._ports_to_try()):
                    break

    def _is_asked_to_sign(self) -> bool:
        """Whether a replacement lacks this member's signature, and its operator has not declined it."""
        local = self._local
        return self._is_named and any(
            local.ordinal in count.missing
            and replacement_id(local.label(ordinal), key) not in read_declined(local.directory)
            for ordinal, key, count in self.membership.admissions.open_replacements()
        )

    def _ports_to_try(self) -> set[int]:
        own = self._local.own.document
        return unwatched_ports_of(own) | self._local.contacts.closed_ports if self._is_named else set()

    async def connect_back(self) -> list[str]:
        """Has other members connect to all of this node's ports; a closed one becomes a problem. Returns the names of
        the members that have tried."""
        local = self._local
        asked = {
            *[*filter(self.membership.is_established, self._others_at_random())][:_ASKED],
            *local.contacts.troubled,
        }
        answers = await self._sync_some(asked, ports=ports_of(local.own.document))
        senders = (local.verified(each.sender, local.name).document for each in answers if each.open_ports)
        return sorted(local.label(sender.ordinal) for sender in senders)

    async def _try_to_sync(self, ordinal: int, ports: Collection[int] = ()) -> PullAnswer | None:
        local, name = self._local, node_name(ordinal)
        with report_errors(local.reporter, f"the exchange with {name}"):
            try:
                return await self.sync_with(ordinal, ports)
            except UnreachableError:
                local.contacts.lost(ordinal)
            except RefusedError as error:
                local.note_refused(ordinal, error)
                local.contacts.refused_by(ordinal, error)
            except Refusal as refusal:
                local.log_refusal(refusal, name)
        return None

    async def sync_all(self, timeout: float = SYNC_ALL_TIMEOUT) -> list[PullAnswer]:
        """Syncs with all established nodes that answer in time: together they know all signatures. Returns their
        answers."""
        await self.read_validators()
        return await self._sync_some(filter(self.membership.is_established, self._others_at_random()), timeout=timeout)

    async def _sync_some(
        self, ordinals: Iterable[int], *, ports: Collection[int] = (), timeout: float = SYNC_ALL_TIMEOUT
    ) -> list[PullAnswer]:
        semaphore, answers = asyncio.Semaphore(_AT_ONCE), []

        async def one(ordinal: int) -> None:
            async with semaphore:
                if answer := await self._try_to_sync(ordinal, ports):
                    answers.append(answer)

        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout):
                await asyncio.gather(*map(one, ordinals))
        return answers

    async def sync_with(self, ordinal: int, ports: Collection[int] = ()) -> PullAnswer:
        """Fetches the members from another node and merges them into this node's. The other node tries the `ports`, if
        all parts of this node listen.

        Raises:
            UnreachableError, RefusedError, Refusal: see `ExchangeClient.pull`.
        """
        local, membership = self._local, self.membership
        self._synced[ordinal] = time.monotonic()
        run = local.client_run()
        answer = await local.pull(ordinal, "members", membership=membership.digest, connect_back=ports if run else ())
        local.contacts.reached(ordinal)
        if answer.open_ports and run == local.client_run():
            local.contacts.connected_back(ordinal, ports, answer.open_ports, local.own.document)
        if later := await self._later_copy_in(answer, node_name(ordinal)):
            if not self._later_copy.done():
                self._later_copy.set_result(later)
            return answer
        if self.is_member:
            await self.read_validators()
        elif answer.validators and local.settings.spec.member is None and not membership.block:
            # A joining node has no chain yet. Without an invitation, it has trusted these nodes for the genesis too.
            membership.admissions.use_validators(answer.validators)
        if self._merge(node_name(ordinal), answer):
            confirm_members(local, membership)
            self.members_changed(ordinal)
        return answer

    async def _later_copy_in(self, answer: PullAnswer, name: str) -> Document | None:
        """Returns a later document of this node with another address, if a node answers there."""
        local = self._local
        for signed in answer.documents:
            with contextlib.suppress(Refusal):  # `_merge` reports it
                document = local.verified(signed, name).document
                is_later = self._is_own_elsewhere(document) and document.revision > local.own.document.revision
                if is_later and await runs_elsewhere(local, document):
                    return document
        return None

    def _merge(self, name: str, answer: PullAnswer) -> bool:
        """Merges each part of an answer on its own, so that a refused part does not affect the others. Returns whether
        anything changed."""
        local, membership, latest = self._local, self.membership, self._local.latest
        changed = False
        for signed in answer.welcomes:
            with local.refusals_logged(name):
                changed |= membership.welcome(signed, source=name)
        for signed in answer.admissions:
            with local.refusals_logged(name):
                changed |= membership.admit(signed, source=name, latest=latest)
        with local.refusals_logged(name):
            sender = local.verified(answer.sender, name)
            with self._noting_refusal(sender.document):
                changed |= membership.offer(sender, source=name, latest=latest)
        for signed in answer.documents:
            with local.refusals_logged(name):
                changed |= membership.offer(local.verified(signed, name), source=name, latest=latest)
        existing = membership.current.get(local.ordinal)
        if existing is not None and existing != local.own:
            mine, other = local.own.document, existing.document
            if mine.same_identity(other):
                # An old document of this node, dated by a clock that was ahead, must not override its current address.
                local.sign_with_new_date(other.revision)
                membership.offer(local.own, source=local.name, latest=latest)
                changed = True
                if mine.addresses != other.addresses:  # a start compares the private transactions with the parties
                    local.restart_client(
                        "the other members had another address for it, and may have sent payloads there"
                    )
        return changed

    def _others_at_random(self) -> list[int]:
        """Returns the other nodes that are not expelled in random order, established nodes first. The rest report their
        changes themselves, and anyone with the join secret could add a hundred of them that answer slowly."""
        others = [*self.membership.current.keys() - self.membership.expelled - {self._local.ordinal}]
        random.shuffle(others)
        return sorted(others, key=self.membership.is_established, reverse=True)
