"""Keeps members, addresses and node files up to date.

This runs after the lock, for as long as the program does. It updates both the files for the next start and the running
client.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import time
from collections.abc import Callable, Collection
from typing import Protocol

from quorumkit.bootstrap.collect import blocks
from quorumkit.bootstrap.confirming import confirm_members
from quorumkit.bootstrap.http_api import RefusedError, UnreachableError
from quorumkit.bootstrap.local_node import LocalNode, report_errors
from quorumkit.bootstrap.membership import UNKNOWN_ADDRESS, Membership, joined_peer_ordinals
from quorumkit.bootstrap.messages import WELCOMES_TERM, Document, PullAnswer, PullRequest, VerifiedDocument
from quorumkit.bootstrap.settings import (
    ABSENT_AFTER,
    EXPULSION_INTERVAL,
    FIRST_RESOLVE_INTERVAL,
    LATE_LOOKUP_TIMEOUT,
    RESOLVE_INTERVAL,
    SYNC_ALL_TIMEOUT,
    SYNC_INTERVAL,
    SYNC_PAUSE,
    Resolver,
    format_nodes,
    new_backoff,
)
from quorumkit.engines.base import engine_of
from quorumkit.engines.node_files import keeping, render_genesis, render_node
from quorumkit.errors import QuorumkitError, UsageError
from quorumkit.model.consensus import consensus_of
from quorumkit.model.network import Network, NodeEndpoints, node_name
from quorumkit.util.addresses import Endpoint
from quorumkit.util.files import write_if_changed
from quorumkit.util.sealed_http import Refusal
from quorumkit.util.tasks import wait_for_event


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


class ChainReader(Protocol):
    """Tells what the validators have decided on the chain."""

    async def validators(self) -> tuple[int, Collection[str]] | None:
        """Returns the client's latest block and the validators' addresses at it, in lower case; None if unknown."""
        ...

    def expelled(self) -> Collection[int]:
        """Returns the ordinals of the expelled nodes, as far as the client knows them now."""
        ...


class MembershipUpdater:
    """Keeps one node's members in sync with the other nodes after the lock."""

    def __init__(
        self,
        local: LocalNode,
        membership: Membership,
        file_updater: NodeFileUpdater,
        runner: ClientRunner | None,
        chain: ChainReader | None = None,
    ) -> None:
        self.membership = membership
        self.redeeming = False
        """Whether this node is about to give the next ordinal to an invited node."""
        self._chain = chain
        self._local = local
        self._file_updater = file_updater
        self._runner = runner
        self._unsynced: set[int] = set()
        self._synced: dict[int, float] = {}

    async def run(self, locked: asyncio.Event) -> None:
        """Runs until cancelled. Sets `locked` when the files that the client needs for its start are written."""
        membership, local = self.membership, self._local
        self._file_updater.own = local.own.document
        membership.needs_welcome = local.settings.spec.admission == "invitation"
        if confirm_members(local, membership):
            local.store.write_members(membership)
        await self._file_updater.write_files(membership, first=not locked.is_set())
        locked.set()
        if membership.changed or membership.needs_welcome:
            # Other nodes may have been offline when the members changed, or this node may have been.
            self.members_changed()
        async with asyncio.TaskGroup() as group:
            group.create_task(self._file_updater.run(membership))
            group.create_task(self._sync())
            group.create_task(self._keep_admitted())
            group.create_task(self._follow_expulsions())

    @property
    def is_member(self) -> bool:
        """Whether this node has its ordinal. False while it waits to replace a lost node."""
        existing = self.membership.current.get(self._local.ordinal)
        return existing is not None and existing.document.same_identity(self._local.own.document)

    async def read_validators(self) -> None:
        """Takes the present validators from the chain. Call it before any signature is counted or given."""
        membership = self.membership
        found = await self._chain.validators() if self._chain else None
        addresses: Collection[str] = ()
        if found is not None and found[0] >= membership.block:  # a client that catches up reports former validators
            membership.block, addresses = found
        changed = self._use_validators(addresses)
        if confirm_members(self._local, membership) or changed:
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

    async def _follow_expulsions(self) -> None:
        """Shuts out the nodes that the validators expel, now and after restarts."""
        membership = self.membership
        while self._chain is not None:
            if new := set(self._chain.expelled()) - membership.expelled:
                membership.expelled |= new
                self._use_validators(())
                self._local.log("WARN", f"the validators have expelled {format_nodes(sorted(new))}")
                self.members_changed()
            await asyncio.sleep(EXPULSION_INTERVAL)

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
        membership, ordinal = self.membership, verified.document.ordinal
        if ordinal in membership.expelled:
            raise Refusal("expelled", f"{source}: the validators have expelled this node")
        if request.welcome is not None:
            await self.read_validators()
            if membership.welcome(request.welcome, source=source):
                self.members_changed(ordinal)
        try:
            if membership.offer(verified, source=source, latest=self._local.latest):
                self.members_changed(ordinal)
        except Refusal as refusal:
            if refusal.code == "identity_changed" and WELCOMES_TERM in request.terms:
                self.sync_soon(ordinal)  # its answer may have the old key's signature for the new one
            raise

    async def admit_peer(self, ordinal: int) -> str | None:
        """Adds another node to the member list through this node's client. Returns the text that the other node's
        client needs to start; None if the node cannot be added."""
        if self._runner is None or ordinal in self._file_updater.denied:
            return None
        name = node_name(ordinal)
        try:
            enode = str(self._file_updater.network(self.membership).node(ordinal).enode)
            return await self._runner.admit(enode, self.membership.admissions.retired)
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
        rest = self._synced.get(ordinal, -SYNC_PAUSE) + SYNC_PAUSE - time.monotonic()

        def add() -> None:
            self._unsynced.add(ordinal)
            self._local.notify()

        asyncio.get_running_loop().call_later(max(0.0, rest), add)

    async def _sync(self) -> None:
        """Sends changed members at once to the next nodes in the ring, which pass them on. Also syncs with a random
        node about every `SYNC_INTERVAL` seconds."""
        local = self._local
        while True:
            change = local.change
            while self._unsynced:
                ordinal = min(self._unsynced)  # nodes of the genesis before nodes that joined later
                self._unsynced.discard(ordinal)
                await self._try_to_sync(ordinal)
            if not await wait_for_event(change, SYNC_INTERVAL * random.uniform(0.7, 1.3)):  # noqa: S311
                self._unsynced |= set(self._others_at_random()[:1])

    async def _try_to_sync(self, ordinal: int) -> PullAnswer | None:
        local, name = self._local, node_name(ordinal)
        with report_errors(local.reporter, f"the exchange with {name}"):
            try:
                return await self.sync_with(ordinal)
            except UnreachableError:
                pass
            except RefusedError as error:
                local.note_refused(ordinal, error)
            except Refusal as refusal:
                local.log_refusal(refusal, name)
        return None

    async def sync_all(self, concurrency: int = 16) -> list[PullAnswer]:
        """Syncs with all established nodes that answer within `SYNC_ALL_TIMEOUT`: together they know all signatures.
        Returns their answers."""
        semaphore, answers = asyncio.Semaphore(concurrency), []

        async def one(ordinal: int) -> None:
            async with semaphore:
                if answer := await self._try_to_sync(ordinal):
                    answers.append(answer)

        await self.read_validators()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(SYNC_ALL_TIMEOUT):
                await asyncio.gather(*map(one, filter(self._is_established, self._others_at_random())))
        return answers

    async def sync_with(self, ordinal: int) -> PullAnswer:
        """Fetches the members from another node and merges them into this node's.

        Raises:
            UnreachableError, RefusedError, Refusal: see `ExchangeClient.pull`.
        """
        local, membership = self._local, self.membership
        self._synced[ordinal] = time.monotonic()
        answer = await local.pull(ordinal, "members", membership=membership.digest)
        if self.is_member:
            await self.read_validators()
        elif answer.validators and local.settings.spec.member is None and not membership.block:
            # A joining node has no chain yet. Without an invitation, it has trusted these nodes for the genesis too.
            membership.admissions.use_validators(answer.validators)
        if self._merge(node_name(ordinal), answer):
            confirm_members(local, membership)
            self.members_changed(ordinal)
        return answer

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
        for signed in (answer.sender, *answer.documents):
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
        return changed

    def _others_at_random(self) -> list[int]:
        """Returns the other nodes that are not expelled in random order, established nodes first. The rest report their
        changes themselves, and anyone with the join secret could add a hundred of them that answer slowly."""
        others = [*self.membership.current.keys() - self.membership.expelled - {self._local.ordinal}]
        random.shuffle(others)
        return sorted(others, key=self._is_established, reverse=True)

    def _is_established(self, ordinal: int) -> bool:
        """Whether a node is in the genesis, was invited, or is a validator."""
        membership = self.membership
        is_validator = ordinal in membership.admissions.current_validators.values()
        return ordinal <= membership.total or membership.is_invited(ordinal) or is_validator


# Updates a node's files when its peers' addresses change, and notifies the supervisor of changes.
#
# Clients get literal addresses only: geth 1.13 exits on a name that it cannot resolve, and never resolves a name again.
# So names are resolved here at regular intervals, and the files are written again after a change. GoQuorum with raft
# gets names, and resolves them itself.


class NodeFileUpdater:
    """Keeps the files of one node up to date."""

    def __init__(self, local: LocalNode, resolver: Resolver, *, files_changed: Callable[[], None]) -> None:
        """`files_changed` is called whenever the content of the node's files has changed."""
        self._local = local
        self._settings = local.settings
        self._resolver = resolver
        self._files_changed = files_changed
        self._engine = engine_of(local.settings.spec)
        self._wake = asyncio.Event()
        self._addresses = local.store.read_addresses()
        self._denied: frozenset[int] | None = None
        self._rendered_from: tuple[object, ...] | None = None
        """The input of the files that were written last."""
        self._missing_since: dict[int, float] = {}
        self.own: Document | None = None
        """A document with the keys that the node has."""

    def members_changed(self) -> None:
        self._wake.set()

    @property
    def denied(self) -> frozenset[int]:
        """Ordinals of the nodes that this node denies as peers. The list is local and is not sent to other nodes."""
        if self._denied is None:
            self._denied = self._local.store.read_denied()
        return self._denied

    @denied.setter
    def denied(self, ordinals: frozenset[int]) -> None:
        self._local.store.write_denied(ordinals)
        self._denied = ordinals
        self._wake.set()

    async def write_files(self, membership: Membership, *, first: bool) -> None:
        """Writes the node's files. A name that cannot be resolved now keeps its last address. If it has none, as before
        the first start, this method waits until the name can be resolved."""
        while True:
            lost = await self._resolve(membership)
            if not lost:
                break
            self._local.set_waiting(f"waiting for an address of {format_nodes(lost)}")
            if first:
                self._local.log("WARN", f"no address of {format_nodes(lost)} yet: trying again (check names and DNS)")
                first = False
            await asyncio.sleep(FIRST_RESOLVE_INTERVAL)
        self._write(membership)

    async def run(self, membership: Membership) -> None:
        """Updates addresses and files until cancelled: after each change, and every `RESOLVE_INTERVAL` seconds."""
        while True:
            await wait_for_event(self._wake, RESOLVE_INTERVAL)
            self._wake.clear()
            with report_errors(self._local.reporter, "the update of the peers' addresses"):
                try:
                    await self._resolve(membership)
                    self._write(membership)
                except OSError as error:
                    self._local.log(
                        "WARN",
                        f"{error.filename}: {error.strerror or error}; next attempt in {RESOLVE_INTERVAL:g} s",
                    )

    async def _resolve(self, membership: Membership) -> list[int]:
        """Looks up the current addresses of the peers and of the node itself. Returns the nodes of the genesis that
        have no address, not even an old one."""
        own = self._settings.ordinal
        ordinals = self._peers(membership)
        answers = await asyncio.gather(*(self._addresses_of(membership, ordinal) for ordinal in ordinals))
        before = dict(self._addresses)
        absent = await self._absent(membership, [ordinal for ordinal in ordinals if ordinal > membership.total])
        for ordinal, found in zip(ordinals, answers, strict=True):
            if ordinal in absent:
                self._addresses.pop(ordinal, None)
            elif found and self._addresses.get(ordinal) not in found:
                if ordinal in before and ordinal != own:
                    self._local.log("INFO", f"{node_name(ordinal)} moved from {before[ordinal]} to {found[0]}")
                self._addresses[ordinal] = found[0]
        if self._addresses != before:
            self._local.store.write_addresses(self._addresses)
        return [ordinal for ordinal in ordinals if ordinal not in self._addresses and ordinal <= membership.total]

    async def _absent(self, membership: Membership, joined_later: list[int]) -> set[int]:
        """Returns the observers that joined later and whose names could not be resolved for `ABSENT_AFTER` seconds:
        most likely, they were scaled down. They stay members, and become peers again when their names can be resolved.
        Nodes of the genesis always stay peers."""
        absent = set()
        if self._engine.looks_up_host_names(self._settings.spec.consensus.kind):  # then no lookup was made yet
            await asyncio.gather(*(self._look_up(self._host(ordinal), separately=True) for ordinal in joined_later))
        for ordinal in joined_later:
            host = self._host(ordinal)
            if ordinal == self._settings.ordinal or not self._resolver.is_missing(host):
                self._missing_since.pop(ordinal, None)
                continue
            now = asyncio.get_running_loop().time()
            if now - self._missing_since.setdefault(ordinal, now) >= ABSENT_AFTER:
                absent.add(ordinal)
                if ordinal in self._addresses:
                    self._local.log(
                        "INFO", f"{node_name(ordinal)} can no longer be resolved, and is not a peer until it can"
                    )
        return absent

    async def _addresses_of(self, membership: Membership, ordinal: int) -> list[str]:
        """Returns a node's addresses for the client's files, or its name if the client resolves names itself."""
        host = self._host(ordinal)
        with report_errors(self._local.reporter, f"the address of {host}"):
            if self._engine.looks_up_host_names(self._settings.spec.consensus.kind):
                return self._resolver.from_file(host) or [host]
            return await self._look_up(host, separately=ordinal > membership.total)
        return []

    async def _look_up(self, host: str, *, separately: bool) -> list[str]:
        """Resolves a host name. Nodes that joined later choose their names themselves, so their lookups have a timeout
        and their own threads: a name that never gets an answer must not delay the others."""
        if not separately:
            return await self._resolver.addresses(host)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(LATE_LOOKUP_TIMEOUT):
                return await self._resolver.addresses(host, separately=True)
        return []

    def _managers(self, membership: Membership) -> dict[int, Endpoint]:
        """Returns the transaction managers' endpoints, with names, which the managers resolve for each connection."""
        return {
            ordinal: Endpoint((self._resolver.from_file(tm.host) or [tm.host])[0], tm.port)
            for ordinal, verified in membership.current.items()
            if (tm := verified.document.tm) is not None
        }

    def _peers(self, membership: Membership) -> list[int]:
        own, full_mesh = self._settings.ordinal, consensus_of(self._settings.spec.consensus.kind).full_mesh
        return [own, *membership.peers_of(own, full_mesh=full_mesh)]

    def _host(self, ordinal: int) -> str:
        if ordinal == self._settings.ordinal:
            return self._settings.host
        endpoint = self._local.endpoint(ordinal)  # None if the node has lost its ordinal in the meantime
        return endpoint.host if endpoint else UNKNOWN_ADDRESS

    def _write(self, membership: Membership) -> None:
        """Writes the node's files if their input has changed."""
        own = membership.current.get(self._settings.ordinal)
        if self.own is not None and (own is None or not own.document.same_identity(self.own)):
            return  # this node was replaced: its client must not run with the new node's identity
        addresses, managers = sorted(self._addresses.items()), self._managers(membership).items()
        denied = self.denied | membership.expelled
        basis = (membership.digest, tuple(addresses), tuple(managers), denied, membership.welcomes.digest)
        if basis == self._rendered_from:
            return
        network = self.network(membership)
        node = network.node(self._settings.ordinal)
        written = write_if_changed(self._local.directory / "genesis.json", render_genesis(network))
        for name, content in render_node(network, node).items():
            path = self._local.directory / name
            try:
                written |= write_if_changed(path, content, keep=keeping(network, name, path))
            except UsageError as error:
                # A user's mistake in a file that is only read at the next start must not stop the running node.
                self._local.log("ERROR", f"{error.message}; the file stays unchanged")
        self._rendered_from = basis
        self._local.roster.see_members(membership.members(self._settings.ordinal, denied), membership.expelled)
        if written:
            self._files_changed()

    def network(self, membership: Membership) -> Network:
        """Returns the network as this node sees it."""
        settings, managers = self._settings, self._managers(membership)
        own = settings.ordinal
        endpoints = NodeEndpoints(
            p2p=Endpoint(self._addresses.get(own, settings.p2p_bind.host), settings.p2p_port),
            p2p_bind=settings.p2p_bind,
            rpc_bind=settings.rpc_bind,
            rpc_url=settings.rpc_url,
            rpc_names=settings.rpc_names,
            ports=settings.ports,
            tm=managers.get(own),
            tm_bind=settings.tm_bind,
        )
        nodes = settings.spec.nodes.model_copy(update={"denied": tuple(sorted(self.denied | membership.expelled))})
        spec = settings.spec.model_copy(update={"nodes": nodes})
        return membership.network(spec, own, endpoints, self._addresses, managers)
