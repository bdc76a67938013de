"""Runs the exchange as an extension of the node program.

Before the lock, the exchange collects documents, reports and commits (`collect`). After the lock, it keeps the members
and their addresses up to date (`maintain`). This module answers the requests of other nodes during both.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import hashlib
import json
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

from quorumkit.engines.node_files import render_genesis
from quorumkit.errors import NodeError, QuorumkitError, UsageError
from quorumkit.membership.agreement import Agreement, Genesis
from quorumkit.membership.approval import Replacement, replace
from quorumkit.membership.collect import DocumentCollector
from quorumkit.membership.connect_back import try_ports
from quorumkit.membership.http_api import ExchangeClient, ExchangeServer
from quorumkit.membership.invitations import Invitation, parse_invitation
from quorumkit.membership.inviting import Inviter
from quorumkit.membership.link import Link, find_program
from quorumkit.membership.link_access import read_access
from quorumkit.membership.link_switch import check_switch
from quorumkit.membership.local_node import ErrorReports, LocalNode, LoggedErrors, own_identity
from quorumkit.membership.maintain import ClientRunner, MembershipUpdater, RefreshSeats
from quorumkit.membership.membership import UNKNOWN_ADDRESS, Membership
from quorumkit.membership.messages import (
    CONNECT_BACK_TERM,
    LINKS_TERM,
    WELCOMES_TERM,
    Commitment,
    Document,
    PullAnswer,
    PullRequest,
    Signed,
    StateAnswer,
    StateRequest,
    VerifiedDocument,
    check,
    digest_of,
)
from quorumkit.membership.names import Resolver
from quorumkit.membership.peer_files import NodeFileUpdater
from quorumkit.membership.refusals import MemberRefusal
from quorumkit.membership.returning import fetch_members
from quorumkit.membership.rotation import announce, take_new_keys
from quorumkit.membership.second_copy import stand_aside
from quorumkit.membership.settings import ExchangeSettings
from quorumkit.membership.state_file import read_part, wait_for_state
from quorumkit.membership.store import ExchangeStore
from quorumkit.membership.timeouts import CHAIN_TIMEOUT, SHORT_SYNC_TIMEOUT
from quorumkit.model.device_key import device_keys
from quorumkit.model.drift import drift_of
from quorumkit.model.network import Network, NodeEndpoints, node_name, plan
from quorumkit.model.node_keys import (
    PublicIdentity,
    key_message,
    load_identity,
)
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.problems import Problem, ProblemList
from quorumkit.model.roster import Roster
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.values import chain_id_too_large
from quorumkit.node.link import EXCHANGE_SOCKET, LinkProcess, new_socket
from quorumkit.node.log import ErrorReporter, restart_on_error
from quorumkit.node.roster import LiveRoster
from quorumkit.node.sealing import wait_for_seal, wait_for_service
from quorumkit.node.seats import SeatReader
from quorumkit.util.addresses import Endpoint
from quorumkit.util.files import private_directory, read_json
from quorumkit.util.reporting import LogFunction
from quorumkit.util.sealed_http import Refusal, read_join_secret
from quorumkit.util.tasks import run_until_first_exit, wait_for_event
from quorumkit.util.text import read_text

if TYPE_CHECKING:
    from quorumkit.node.control import Methods
from quorumkit.node.node import Node

_LOOK_AGAIN = 0.1  # seconds
_INVITATION_POLL = 10.0  # seconds


class Exchange:
    """The exchange of one node. `run` runs as long as the program. `locked` is set when the files that the node's
    client needs for its start are written."""

    def __init__(
        self,
        settings: ExchangeSettings,
        directory: Path,
        *,
        log: LogFunction,
        set_waiting: Callable[[str], None],
        files_changed: Callable[[], None],
        client: ClientRunner | None = None,
        refresh_seats: RefreshSeats | None = None,
        reporter: ErrorReports | None = None,
        clock: Callable[[], float] = time.time,
        roster: LiveRoster | None = None,
        link: LinkProcess | None = None,
    ) -> None:
        """`set_waiting` receives a text that says what the node waits for. `files_changed` is called when the node's
        files were written again. `client` runs the node's client; it is None in measurements, which have no client.
        `reporter` receives unexpected errors, and `roster` the members and the problems with them.

        Raises:
            UsageError: a setting is wrong.
        """
        store = ExchangeStore(directory)
        if locked := store.locked_nodes():
            settings = settings.as_agreed(locked)
        else:
            store.read_lock()  # names a damaged lock, which would make the settings look wrong
            if settings.link_port and settings.spec.nodes.total > 1:
                raise UsageError(
                    "member.link.port: not before the nodes have agreed on the genesis", hint="set it afterwards"
                )
            # These are only warnings, as the node may join an existing network with these settings.
            for problem in filter(
                None, [chain_id_too_large(settings.spec.chain_id), *settings.spec.genesis.mistyped_accounts]
            ):
                log("WARN", problem)
        if not settings.names.is_empty or not (locked or settings.ordinal == settings.spec.nodes.total == 1):
            settings.names.check(settings.spec.nodes.total)  # a sole founder asks nobody, and a member has documents
        self.locked = asyncio.Event()
        self.port: int | None = None
        self._settings = settings
        self._directory = directory
        self._runner, self._refresh_seats = client, refresh_seats
        reporter = reporter or LoggedErrors(log)
        keys = read_join_secret(settings.secret)
        self._secret = settings.secret.read_bytes()
        resolver = Resolver(settings.hosts_file)
        self._server_tls = settings.tls.server() if settings.tls else None
        client_tls = settings.tls.client() if settings.tls else None
        self.client = ExchangeClient(
            keys, resolver, tls=client_tls, clock=clock, access=read_access(settings.spec.link)
        )
        self.roster = roster or LiveRoster(NodeStatus(node_name(settings.ordinal)), ProblemList())
        self._local = LocalNode(
            settings,
            directory,
            self.client,
            log=log,
            set_waiting=set_waiting,
            reporter=reporter,
            clock=clock,
            roster=self.roster,
        )
        self._server = ExchangeServer(keys, self, clock=clock)
        self.link = Link(self._local, resolver, link)
        self._local.way_to, self._server.host_behind = self.link.way_to, self.link.host_behind
        self._file_updater = NodeFileUpdater(self._local, resolver, self.link, files_changed=files_changed)
        self._collector: DocumentCollector | None = None
        self._updater: MembershipUpdater | None = None
        self._inviter: Inviter | None = None
        self._resolver = resolver
        self._returned: Membership | None = None
        """Members from an invitation, to be stored once nothing writes the former ones any more."""
        self._start_again = asyncio.Event()
        """Set to start again, with the keys and the members that are on the disk then."""

    def watch_client(self, run: Callable[[], object], restart: Callable[[str], None]) -> None:
        """See `LocalNode.client_run` and `restart_client`."""
        self._local.client_run, self._local.restart_client = run, restart

    async def run(self) -> None:
        """Runs the exchange until it is cancelled. It can be run again.

        Raises:
            CorruptFileError: the node's keys or the exchange's files are damaged.
            NodeError: the node's own commitment contradicts the network.
            PortError: the exchange cannot listen on its address.
        """
        while True:
            self._start_again.clear()
            await run_until_first_exit(self._run(), self._until_start_again())

    async def _until_start_again(self) -> None:
        await self._start_again.wait()

    def _identity_on_disk(self) -> PublicIdentity:
        spec = self._settings.spec
        return own_identity(
            self._directory,
            locked=self._local.store.lock_path.exists(),
            transaction_manager=spec.transaction_manager is not None,
            further=spec.further_keys_of(node_name(self._settings.ordinal)),
        )

    def _proven_identity(self) -> None:
        """Does all that needs the device of the validator key, which is nothing after the first start."""
        identity = self._identity_on_disk()
        if further := self._settings.spec.engine_profile.further_keys:
            further.prove(self._directory, key_message(identity.enode_key))

    async def _run(self) -> None:
        local = self._local
        await wait_for_seal(self._directory, self._settings.spec.keys, self._report_seal)
        if device_keys(self._directory) or (self._settings.spec.keys and self._settings.spec.keys.validator):
            await wait_for_service(self._proven_identity, self._report_seal)
        identity = self._identity_on_disk()
        if self._returned is not None:
            local.store.write_members(self._returned)
            self._returned = None
        try:
            await self._start_with_or_without_link(identity)
            bind = new_socket(self._directory / EXCHANGE_SOCKET) if local.settings.link_port else self._settings.bind
            async with self._server.listening(bind, self._server_tls) as self.port:
                await self.link.start()
                where = f"{self._settings.bind.host}:{self.port}" if self.port else "the link's port"
                local.log("INFO", f"exchange of {local.name} listens on {where}")
                if self._updater is None:
                    self._updater = await self._until_locked()
                elif not self._updater.is_member:
                    await self._updater.until_member()
                await wait_for_state(local, self._updater.membership)
                self._inviter = self._server.invited = Inviter(local, self._updater, self._secret)
                later = await self._updater.run(self.locked)
            self.locked.clear()
            await self.link.follow(Roster())
            await stand_aside(local, later, local.restart_client)
        finally:
            await self.client.close()

    async def _start_with_or_without_link(self, identity: PublicIdentity) -> None:
        """Starts from the disk. A node that is to switch to a link keeps its ports if that would cut off a member. It
        decides that only while its client waits, as the client's addresses change."""
        local, known = self._local, self._local.store.read_documents() if self._settings.link_port else ()
        before = next((each for each in known if each.ordinal == local.ordinal and not each.has_link), None)
        if before is not None and not self.locked.is_set():
            local.settings = dataclasses.replace(self._settings, link_port=None)
            self._start_from_disk(identity)
            try:
                await check_switch(local, self._members.membership)
            except NodeError as error:
                remedy = f"{error.hint}; then run `quorumkit down` and `quorumkit up`, or delete its pod"
                problem = Problem("link_refused", f"it keeps its five ports, as {error.message}", remedy)
                self.roster.problems.set("link_refused", [problem])
                local.log("ERROR", str(problem))
                return
            self.roster.problems.set("link_refused", [])
            local.store.write_direct_ports(before.all_ports)
            local.settings = self._settings
        self._start_from_disk(identity)

    async def check_link(self) -> list[int]:
        """Checks that this node may restart with a link, and returns the ports on which it listens for members now.

        Raises:
            NodeError: see `check_switch`.
        """
        if port := self._local.settings.link_port:
            return [self._settings.spec.link.listen_port or port]
        await check_switch(self._local, self._members.membership)
        return [*self._local.own.document.all_ports.values()]

    def _report_seal(self, text: str) -> None:
        self._local.log("WARN", f"{self._local.name} is {text}")
        self._local.set_waiting(text)

    @property
    def inviter(self) -> Inviter:
        """This node's invitations. For this node's operator only.

        Raises:
            NodeError: the node is no member yet.
        """
        if self._inviter is None:
            raise NodeError(f"{self._local.name} has not agreed on the network with the other nodes yet")
        return self._inviter

    async def announce_keys(self, identity: PublicIdentity, *, stolen: bool) -> None:
        """See `rotation.announce`. For this node's operator only."""
        await announce(self._local, self._members, identity, stolen=stolen)

    async def apply_keys(self) -> bool:
        """Continues with the announced keys, as a restart would. Returns True once the node's files have them, or False
        if the validators must approve them first. For this node's operator only.

        Raises:
            NodeError: the key files do not have the announced identity.
        """
        local = self._local
        identity, new = (
            load_identity(self._directory, self._settings.spec.engine_profile.further_keys),
            local.store.read_new_keys(),
        )
        if new is None or new.identity != identity:
            raise NodeError(f"{local.name}: its key files do not have the keys that were announced")
        if local.own.document.identity != identity:
            self.locked.clear()  # the client must not start with the old record
            self._start_again.set()
        while not self.locked.is_set():
            if local.own.document.identity == identity and self._updater and not self._updater.is_member:
                return False
            await wait_for_event(self.locked, _LOOK_AGAIN)
        return True

    @property
    def _members(self) -> MembershipUpdater:
        if self._updater is None:
            raise NodeError(f"{self._local.name} has not agreed on the network with the other nodes yet")
        return self._updater

    async def sync_all(self) -> None:
        """See `MembershipUpdater.sync_all`."""
        if self._updater is not None:
            await self._updater.sync_all(SHORT_SYNC_TIMEOUT)

    async def connect_back(self) -> list[str]:
        """See `MembershipUpdater.connect_back`."""
        return await self._members.connect_back()

    async def come_back(self, invitation: Invitation) -> bool:
        """Takes the present members and their addresses from an invitation for a returning member, and restarts the
        client with them. Returns False if this node has done so with that invitation before. For this node's operator
        only.

        Raises:
            QuorumkitError: see `returning.fetch_members`.
        """
        local = self._local
        if local.store.read_returned() == invitation.keys.key_id:
            return False
        self._returned = await fetch_members(local, self._members.membership, invitation)
        self.locked.clear()
        self._start_again.set()
        local.restart_client("it has taken the present members from an invitation")
        await self.locked.wait()
        local.store.write_returned(invitation.keys.key_id)
        return True

    def open_replacements(self) -> list[dict[str, Any]]:
        """Returns the replacements that some validators have signed, but not enough."""
        found = self._updater.membership.admissions.open_replacements() if self._updater else []
        return [{"name": node_name(ordinal), "enode_key": key, **count.to_json()} for ordinal, key, count in found]

    async def replace(self, name: str, enode_key: str | None = None) -> Replacement:
        """Signs the replacement of a node by the identity that now answers at its name. For this node's operator only.

        Raises:
            NodeError: see `replace`.
        """
        return await replace(self._local, self._updater, name, enode_key)

    def set_peer_access(self, name: str, *, allowed: bool) -> None:
        """Allows or denies another node as a peer of this node, now and after restarts. With this node's own name,
        records that the other nodes allow or deny it. For this node's operator only.

        Raises:
            NodeError: no member can have this name.
        """
        # Accept names of unknown members too: nodes that joined after the genesis do not talk to each other.
        max_ordinal = self._updater.membership.max_ordinal if self._updater else 0
        ordinal = next((each for each in range(1, max_ordinal + 1) if node_name(each) == name), None)
        if ordinal is None:
            raise NodeError(f"{name}: not a name of a node in this network, or the nodes have not agreed yet")
        if allowed and self._updater and ordinal in self._updater.membership.expelled:
            raise NodeError(f"{name} was expelled by the validators, which cannot be undone")
        self._file_updater.denied = (
            self._file_updater.denied - {ordinal} if allowed else self._file_updater.denied | {ordinal}
        )

    # Methods that the server calls (see `http_api.ExchangeHandler`).

    def identify(self, request: PullRequest, *, source: str) -> str:
        return self._local.verified(request.sender, source).document.enode_key

    async def answer(self, request: PullRequest, *, source: str) -> PullAnswer:
        local, agreement = self._local, self._local.agreement
        verified = local.verified(request.sender, source)
        sender = verified.document.ordinal
        # Behind a link, the caller's address is often that of a proxy or a balancer.
        source = f"{node_name(sender)} at {verified.document.host if local.settings.link_port else source}"
        if request.to != local.ordinal:
            raise MemberRefusal(
                "misdirected", f"{source}: the request is for {node_name(request.to)}, but this is {local.name}"
            )
        if self._updater is not None:
            await self._updater.take_sender(verified, request, source=source)
        elif self._collector is not None:
            self._collector.take_document(verified, source=source, terms=request.terms)
        local.heard.setdefault(sender, asyncio.Event()).set()
        if request.wait:
            await self._until_has(request)
        answer: dict[str, list[Signed]] = {"documents": [], "commitments": [], "admissions": []}
        reports = []
        if request.stage == "documents":
            answer["documents"] = agreement.received.documents_of(request.want)
        else:
            reports = agreement.received.reports_of(request.want, genesis=request.genesis)
            answer["commitments"] = agreement.received.commitments_of(request.want)
            # A node that derives another genesis from the same number of documents has a different document.
            if agreement.genesis and request.genesis and request.genesis != agreement.genesis.digest:
                answer["documents"] = agreement.received.documents_of(agreement.ordinals)
        updater = self._updater
        newer: dict[str, Any] = {}
        membership = updater.membership if updater else None
        if updater is not None and membership is not None:
            answer["admissions"] = membership.admissions.signed
            if request.stage == "members" and request.membership != membership.digest:
                answer["documents"] = membership.documents
                updater.sync_soon(sender)
            newer = await self._newer_fields(
                updater, request, verified.document, has_documents=bool(answer["documents"])
            )
        local.keep_date()
        return PullAnswer(
            sender=local.own.signed,
            documents=answer["documents"],
            reports=reports,
            commitments=answer["commitments"],
            admissions=answer["admissions"],
            locked=membership is not None,
            membership=membership.digest if membership else "",
            taken_in=await updater.admit_peer(sender) if request.take_in and updater else None,
            **newer,
        )

    async def _newer_fields(
        self, updater: MembershipUpdater, request: PullRequest, sender: Document, *, has_documents: bool
    ) -> dict[str, Any]:
        """Returns the fields of an answer that a node can read only if its request has the matching term."""
        membership = updater.membership
        newer: dict[str, Any] = {}
        if WELCOMES_TERM in request.terms:
            newer |= {"redeeming": updater.redeeming, "rotations": True}
            if has_documents:
                newer["validators"] = membership.admissions.chain_validators or {}
            if request.terms[WELCOMES_TERM] != membership.welcomes.digest:
                newer["welcomes"] = membership.welcomes.signed
                updater.sync_soon(sender.ordinal)
        if LINKS_TERM in request.terms:
            newer["links"] = self._settings.tls is None
        if (ports := request.terms.get(CONNECT_BACK_TERM)) and membership.is_established(sender.ordinal):
            newer["open_ports"] = await try_ports(self._local, sender, str(ports).split(","), self._resolver)
        return newer

    async def state(self, request: StateRequest) -> StateAnswer:
        return await asyncio.to_thread(read_part, self._directory, request)

    def refused(self, refusal: Refusal, *, source: str) -> None:
        self._local.log_refusal(refusal, source)

    async def _until_has(self, request: PullRequest) -> None:
        local = self._local
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(request.wait):
                while not local.agreement.received.has(request.stage, request.want):
                    await local.change.wait()

    # Start: restore the state from the disk, then reach the lock.

    def _start_from_disk(self, identity: PublicIdentity) -> None:
        settings, local = self._settings, self._local
        local.sign_document(identity)
        own = local.store.read_commitment()
        lock = local.store.read_lock()
        membership = Membership(lock, validators=settings.spec.nodes.validators) if lock else None
        documents: Sequence[VerifiedDocument] = lock.documents if lock else own.documents if own else ()
        invalid = local.store.read_members(membership, latest=local.latest) if membership else []
        for problem in invalid:
            local.log("WARN", problem)
        local.membership = membership
        joined = local.store.read_joined()
        new = local.store.read_new_keys()
        rotates = new is not None and new.identity == identity
        replaces = rotates or (joined is not None and joined.replaces)
        if membership and new and rotates and identity.enode_key not in membership.admissions.retired:
            take_new_keys(local, membership, new)
        local.agreement = Agreement(
            local.own,
            total=settings.spec.nodes.total,
            terms=local.terms,
            spec=digest_of(local.terms),
            derive=lambda identities: derive_genesis(settings.spec, identities),
            committed=own.genesis if own else None,
            documents=documents,
            joins=replaces or bool(membership and membership.is_replaced(settings.ordinal)),
        )
        if own:
            local.agreement.commit(check(Commitment, own.signed, source="own commitment"), own.signed)
        self._collector = DocumentCollector(local)
        self._updater = self._resume(membership, replaces=replaces) if membership else None

    def _resume(self, membership: Membership, *, replaces: bool) -> MembershipUpdater:
        """Continues with the lock from the disk. No other node is needed for this, unless the node has new keys
        (`replaces`) that the validators have yet to approve."""
        local = self._local
        for signed in membership.lock.commitments:
            local.agreement.commit(check(Commitment, signed, source="lock"), signed)
        if local.agreement.genesis is None or local.agreement.genesis.digest != membership.lock.genesis:
            raise other_genesis(self._settings.spec, self._directory, nodes=membership.total)
        updater = MembershipUpdater(local, membership, self._file_updater, self._runner, self._refresh_seats)
        if not updater.is_member:
            if replaces and local.own.document.enode_key not in membership.admissions.retired:
                return updater
            raise NodeError(
                f"{local.name}: its keys differ from the identity that the nodes agreed on",
                hint="restore the keys from a backup, or empty the node's directory and replace it: quorumkit node "
                "replace NODE",
            )
        existing = membership.current[local.ordinal]
        local.generation = existing.document.generation
        if existing.document.addresses == local.own.document.addresses and existing.document.revision <= local.latest:
            local.own = existing
        else:
            local.sign_with_new_date(existing.document.revision)
            membership.offer(local.own, source=local.name, latest=local.latest)
        if membership.changed:
            try:
                local.store.write_members(membership)  # without the invalid entries
            except OSError as error:  # a full disk, for example: the old file is still readable at the next start
                local.log("WARN", f"{error.filename}: {error.strerror or error}")
        return updater

    async def _until_locked(self) -> MembershipUpdater:
        """Waits for the lock and writes it to the disk."""
        local = self._local
        assert self._collector is not None
        lock = await self._collector.until_locked()
        membership = Membership(lock, validators=self._settings.spec.nodes.validators)
        updater = MembershipUpdater(local, membership, self._file_updater, self._runner, self._refresh_seats)
        if local.agreement.joins:
            # Write the lock only once this node is a member. If it is killed before, it starts from the beginning.
            local.membership = membership
            await updater.until_member()
            await asyncio.to_thread(local.store.write_members, membership)
        await asyncio.to_thread(local.store.write_lock, lock)
        local.membership = membership
        how = "joins" if local.agreement.joins else "agreed"
        local.log("INFO", f"{local.name} {how}: {local.agreement.total} nodes, genesis {lock.genesis[:16]}…")
        local.notify()
        return updater


def derive_genesis(spec: NetworkSpec, identities: Sequence[PublicIdentity]) -> Genesis:
    """Derives the genesis from all identities, sorted by ordinal. Pure: the result is the same on every node."""
    nowhere = Endpoint(UNKNOWN_ADDRESS, 1)  # the genesis does not depend on endpoints
    endpoints = NodeEndpoints(p2p=nowhere, p2p_bind=nowhere, rpc_bind=nowhere, rpc_url="")
    network: Network = plan(spec, identities, [endpoints] * len(identities))
    fields: dict[str, str] = {}
    for name, value in network.genesis.items():
        parts = {f"{name}.{part}": inner for part, inner in value.items()} if name == "config" else {name: value}
        for part, inner in parts.items():
            fields[part] = hashlib.sha256(json.dumps(inner, sort_keys=True).encode()).hexdigest()[:16]
    return Genesis(hashlib.sha256(render_genesis(network)).hexdigest(), fields)


# Errors for a node whose settings lead to another genesis than the locked one.


_HINT = "start the node with the settings with which the network was created"


def other_genesis(spec: NetworkSpec, directory: Path, *, nodes: int) -> NodeError:
    """Returns the error for a node whose settings do not match the lock. It names the differing fields of the spec if
    they can be determined. `nodes` is the number of nodes in the lock."""
    if nodes != spec.nodes.total:
        return NodeError(
            f"nodes.validators: {spec.nodes.validators} and nodes.observers: {spec.nodes.observers} make "
            f"{spec.nodes.total} nodes, but the network was created with {nodes}",
            hint=_HINT,
        )
    fields = ""
    try:
        genesis = read_json(directory / "genesis.json", what="genesis")
        if isinstance(genesis, dict):
            fields = "; ".join(map(str, drift_of(spec, genesis)))
    except (QuorumkitError, OSError):
        pass
    return NodeError(fields or "the settings result in another genesis than the network's", hint=_HINT)


# The extension for nodes without shared storage: they agree on the genesis and keep their members in sync.


class Exchanging(Protocol):
    """The part of `Exchange` that `keep_exchanging` uses."""

    locked: asyncio.Event

    async def run(self) -> None: ...


class IdentityExchange:
    """Extension of the node program for a program with one node. It agrees with the other nodes on the genesis before
    the client starts, and keeps the members up to date afterwards."""

    def __init__(
        self, settings: ExchangeSettings, client_of: Callable[[Node], ClientRunner], invitation_file: Path | None = None
    ) -> None:
        self._invitation_file = invitation_file
        self.settings = settings
        self._client_of = client_of

    def attach(self, node: Node) -> None:
        """Raises:
        UsageError: a setting is wrong.
        """
        settings = self.settings
        private_directory(node.directory)
        exchange = Exchange(
            settings,
            node.directory,
            log=node.log,
            set_waiting=node.set_waiting,
            files_changed=node.reload,
            client=self._client_of(node),
            refresh_seats=SeatReader(node, CHAIN_TIMEOUT).refresh,
            reporter=node.reporter,
            roster=node.roster,
            link=node.link_process(lambda client: find_program(settings.spec, client)),
        )
        self._exchange, self._reporter = exchange, node.reporter
        node.gate = exchange
        status = node.status

        def client_run() -> object:
            listens = node.is_to_run and status.started and not status.opening
            return (status.restarts, *status.processes.values()) if listens else None

        exchange.watch_client(client_run, node.interrupt)
        node.before_removing = exchange.sync_all
        node.status.name, node.status.ordinal = node_name(settings.ordinal), settings.ordinal
        node.network = settings.spec.name
        node.further_names = frozenset([settings.host, *settings.rpc_names])
        certificate = settings.tls.certificate if settings.tls else settings.spec.link.certificate
        node.certificate = Path(certificate) if certificate else None

    def methods(self, node_of: Callable[[str], Node]) -> Methods:
        exchange = self._exchange
        return {
            "node_replace": self._replace,
            "node_replacements": lambda name=None: exchange.open_replacements(),
            "node_announce_keys": lambda name, identity, stolen: exchange.announce_keys(
                PublicIdentity(**identity), stolen=stolen
            ),
            "node_apply_keys": lambda name: exchange.apply_keys(),
            "node_admission": lambda name=None: self.settings.spec.admission,
            "node_let_in": self._let_in,
            "node_invite": lambda name, member, seconds, replaces: exchange.inviter.invite(
                member, seconds, replaces=replaces
            ),
            "node_invite_back": lambda name, member, seconds: exchange.inviter.invite(member, seconds, returns=True),
            "node_come_back": lambda name, text: exchange.come_back(parse_invitation(text, "the invitation")),
            "node_connect_back": lambda name: exchange.connect_back(),
            "node_check_link": lambda name: exchange.check_link(),
            "node_invitations": lambda name: exchange.inviter.list_all(),
            "node_revoke": lambda name, which: exchange.inviter.revoke(which),
        }

    async def run(self) -> None:
        link = restart_on_error(self._exchange.link.run, "the supervision of its link", self._reporter)
        await run_until_first_exit(keep_exchanging(self._exchange, self._reporter), self._follow_invitation(), link)

    async def _follow_invitation(self) -> None:
        """Uses an invitation for a returning member as soon as it is in the node's invitation file, such as a mounted
        Secret. Never returns."""
        await self._exchange.locked.wait()
        while self._invitation_file is not None:
            problems = []
            with contextlib.suppress(QuorumkitError, OSError):  # the file is not needed after the first start
                is_file = self._invitation_file.is_file()  # standard input and pipes can be read only once
                invitation = parse_invitation(read_text(self._invitation_file) if is_file else "", "the invitation")
                try:
                    if invitation.returns:
                        await self._exchange.come_back(invitation)
                except QuorumkitError as error:
                    text = f"its invitation cannot be used ({error.message})"
                    problems = [Problem("invitation", text, error.hint or "", warning=True)]
            self._exchange.roster.problems.set("invitation", problems)
            await asyncio.sleep(_INVITATION_POLL)
        await asyncio.Event().wait()

    async def _replace(self, name: str, enode_key: str | None = None) -> dict[str, Any]:
        """Signs for the new identity of a node that lost its keys. Returns the progress of the replacement.

        Raises:
            NodeError: the exchange refuses.
        """
        return (await self._exchange.replace(name, enode_key)).to_json()

    def _let_in(self, name: str, allowed: bool) -> None:
        """Allows or denies another node as a peer of this node; see `Exchange.set_peer_access`.

        Raises:
            NodeError: there is no such member.
        """
        self._exchange.set_peer_access(name, allowed=allowed)


async def keep_exchanging(exchange: Exchanging, reporter: ErrorReporter) -> None:
    """Runs the exchange and restarts it after errors.

    An expected error before the lock ends the node program, which cannot do anything else yet. After an unexpected
    error, or any error after the lock, the node continues and the exchange is restarted.

    Raises:
        QuorumkitError: see `Exchange.run`.
    """
    refused: list[QuorumkitError] = []

    async def run() -> None:
        try:
            await exchange.run()
        except QuorumkitError as error:
            if exchange.locked.is_set():
                raise
            refused.append(error)

    await restart_on_error(run, "the exchange", reporter)
    if refused:
        raise refused[0]
