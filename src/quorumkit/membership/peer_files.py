"""Updates a node's files when its members or their addresses change, and notifies the supervisor.

Clients get literal addresses only: geth 1.13 exits on a name that it cannot resolve, and never resolves a name again.
So names are resolved here at regular intervals, and the files are written again after a change. GoQuorum with raft
gets names, and resolves them itself.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable

from quorumkit.engines.base import engine_of
from quorumkit.engines.node_files import keeping, render_genesis, render_node
from quorumkit.errors import UsageError
from quorumkit.membership.link import Link
from quorumkit.membership.local_node import LocalNode, report_errors
from quorumkit.membership.membership import UNKNOWN_ADDRESS, Membership
from quorumkit.membership.messages import Document
from quorumkit.membership.names import Resolver, format_nodes
from quorumkit.membership.roster_plan import plan_of
from quorumkit.membership.timeouts import ABSENT_AFTER, FIRST_RESOLVE_INTERVAL, LATE_LOOKUP_TIMEOUT, RESOLVE_INTERVAL
from quorumkit.model.consensus import consensus_of
from quorumkit.model.members import Member
from quorumkit.model.network import Network, NodeEndpoints, node_name
from quorumkit.model.problems import Problem
from quorumkit.model.roster import Roster
from quorumkit.util.addresses import Endpoint
from quorumkit.util.files import write_if_changed
from quorumkit.util.tasks import wait_for_event


class NodeFileUpdater:
    """Keeps the files of one node up to date."""

    def __init__(self, local: LocalNode, resolver: Resolver, link: Link, *, files_changed: Callable[[], None]) -> None:
        """`files_changed` is called whenever the content of the node's files has changed."""
        self._local = local
        self._settings = local.settings
        self._resolver, self._link = resolver, link
        self._files_changed = files_changed
        self._engine = engine_of(local.settings.spec)
        self._wake = asyncio.Event()
        self._addresses = local.store.read_addresses()
        self._denied: frozenset[int] | None = None
        self._rendered_from: tuple[Member, ...] = ()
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
            await self._update_link(membership)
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
                    await self._update_link(membership)
                    await self._resolve(membership)
                    self._write(membership)
                except OSError as error:
                    self._local.log(
                        "WARN",
                        f"{error.filename}: {error.strerror or error}; next attempt in {RESOLVE_INTERVAL:g} s",
                    )

    async def _update_link(self, membership: Membership) -> None:
        """Comes before the files, as geth would not dial again for 35 s if a member's local port were still closed."""
        if self._link.is_needed:
            await self._link.follow(Roster() if self._is_replaced(membership) else self._update_roster(membership))

    def _is_replaced(self, membership: Membership) -> bool:
        own = membership.current.get(self._settings.ordinal)
        return self.own is not None and (own is None or not own.document.same_identity(self.own))

    async def _resolve(self, membership: Membership) -> list[int]:
        """Looks up the current addresses of the peers and of the node itself. Returns the nodes of the genesis that
        have no address, not even an old one."""
        own = self._settings.ordinal
        ordinals = self._peers(membership)
        answers = await asyncio.gather(*(self._addresses_of(membership, ordinal) for ordinal in ordinals))
        before = dict(self._addresses)
        absent = await self._absent(membership, dict(zip(ordinals, answers, strict=True)))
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

    async def _absent(self, membership: Membership, peers: dict[int, list[str]]) -> set[int]:
        """Returns the observers that joined with the join secret, and whose names could not be resolved for
        `ABSENT_AFTER` seconds: most likely, they were scaled down. They stay members, and become peers again when their
        names can be resolved. Established members keep their last address, as blocks may need them. `peers` has the
        addresses that were just found."""
        joined_later = [ordinal for ordinal in peers if ordinal > membership.total]
        if self._engine.looks_up_host_names(self._settings.spec.consensus.kind):  # then no lookup was made yet
            await asyncio.gather(*(self._look_up(self._host(ordinal), separately=True) for ordinal in joined_later))
        local, now = self._local, asyncio.get_running_loop().time()
        self._missing_since = {
            ordinal: self._missing_since.get(ordinal, now)
            for ordinal in peers
            if ordinal != local.ordinal and (not peers[ordinal] or self._resolver.is_missing(self._host(ordinal)))
        }
        missing = {ordinal for ordinal, since in self._missing_since.items() if now - since >= ABSENT_AFTER}
        # A name server that does not answer is a problem too, but does not show that a node is gone.
        gone = {ordinal for ordinal in missing if self._resolver.is_missing(self._host(ordinal))}
        absent = {ordinal for ordinal in gone if not membership.is_established(ordinal)}
        for ordinal in absent & self._addresses.keys():
            local.log("INFO", f"{node_name(ordinal)} can no longer be resolved, and is not a peer until it can")
        named = sorted(missing.intersection(membership.welcomes.names) - self.denied)
        local.roster.problems.set("names", map(self._unresolved, named))
        return absent

    def _unresolved(self, ordinal: int) -> Problem:
        label = self._local.label(ordinal)
        text = f"the host name of {label}, {self._host(ordinal)}, cannot be resolved"
        return Problem("name_unresolved", text, "check the DNS here and there; its last address stays in use", label)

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
        """Returns the nodes whose addresses the clients need. The link, or its proxy, resolves the other names."""
        own, full_mesh = self._settings.ordinal, consensus_of(self._settings.spec.consensus.kind).full_mesh
        return [each for each in (own, *membership.peers_of(own, full_mesh=full_mesh)) if not self._link.carries(each)]

    def _host(self, ordinal: int) -> str:
        if ordinal == self._settings.ordinal:
            return self._settings.host
        endpoint = self._local.endpoint(ordinal)  # None if the node has lost its ordinal in the meantime
        return endpoint.host if endpoint else UNKNOWN_ADDRESS

    def _write(self, membership: Membership) -> None:
        """Writes the node's files from the roster, if its members have changed."""
        if self._is_replaced(membership):
            return  # its client must not run with the new node's identity
        roster = self._update_roster(membership)
        if roster.members == self._rendered_from:
            return
        network = plan_of(roster, self._settings.spec, membership.lock)
        node = network.node(self._settings.ordinal)
        written = write_if_changed(self._local.directory / "genesis.json", render_genesis(network))
        for name, content in render_node(network, node).items():
            path = self._local.directory / name
            try:
                written |= write_if_changed(path, content, keep=keeping(network, name, path))
            except UsageError as error:
                # A user's mistake in a file that is only read at the next start must not stop the running node.
                self._local.log("ERROR", f"{error.message}; the file stays unchanged")
        self._rendered_from = roster.members
        if written:
            self._files_changed()

    def network(self, membership: Membership) -> Network:
        """Returns the network as this node sees it."""
        return plan_of(self._update_roster(membership), self._settings.spec, membership.lock)

    def _update_roster(self, membership: Membership) -> Roster:
        """Gives the members, with their present addresses, to the node's roster."""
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
        members = membership.members(own, endpoints, self._addresses, managers, self.denied)
        self._local.roster.see_members(map(self._link.as_seen_by_clients, members), membership.expelled)
        return self._local.roster.current
