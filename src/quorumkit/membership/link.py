"""Has the link follow the roster, and gives the clients loopback addresses for the members that it reaches.

Two members use their links if one of them listens on a link's port. So a member with five ports runs a link too, which
only dials, as soon as another has switched.
"""

from __future__ import annotations

import asyncio
import base64
import hashlib
import ipaddress
import os
from dataclasses import replace
from pathlib import Path
from typing import Any

from quorumkit.engines.base import installer_of
from quorumkit.engines.go_cache import hold
from quorumkit.errors import EngineError, PortError, UsageError
from quorumkit.membership.link_access import read_access
from quorumkit.membership.link_problems import LinkProblems
from quorumkit.membership.local_node import LocalNode
from quorumkit.membership.messages import Document, LinkCredential, Signed, is_signed_by, sign
from quorumkit.membership.names import Resolver
from quorumkit.model.link_spec import LISTEN_HINT, LOCAL_PORTS
from quorumkit.model.members import Member
from quorumkit.model.roster import Roster
from quorumkit.model.spec import NetworkSpec
from quorumkit.node.link import EXCHANGE_SOCKET, LinkProcess
from quorumkit.util.addresses import Endpoint
from quorumkit.util.tasks import run_until_first_exit

CHECK_INTERVAL = 1.0
"""Seconds between two looks at the link's files and problems."""

_PROGRAM = "quorumkit-rpc"
_HOUR, _DAY = 3600, 86_400
_FIRST_ADDRESS, _ADDRESSES = ipaddress.IPv4Address("127.128.0.0"), 127 * 2**16


class Link:
    """The link of one node. Measurements and tests of the exchange alone have no `process`."""

    def __init__(self, local: LocalNode, resolver: Resolver, process: LinkProcess | None) -> None:
        self._local, self._resolver, self._process = local, resolver, process
        self._peers: dict[int, Document] = {}
        self._seed = os.urandom(32)
        self._credential: tuple[LinkCredential, Signed] | None = None
        self._problems = LinkProblems(local)
        # Nodes on one machine need different addresses, also two copies of a node, and containers with the same path.
        place = f"{local.directory} {local.settings.host} {local.settings.rpc_bind}"
        self._base = _FIRST_ADDRESS + int.from_bytes(hashlib.sha256(os.fsencode(place)).digest()) % _ADDRESSES

    @property
    def is_needed(self) -> bool:
        """Whether this node or another has a link, or has had one since this node's start."""
        local = self._local
        has_links = local.settings.link_port or (local.membership and local.membership.has_links)
        return self._process is not None and bool(self._process.is_in_use or has_links)

    def carries(self, ordinal: int) -> bool:
        """Whether the link is between this node and a member; for this node itself, whether it listens on a link."""
        local = self._local
        theirs = local.membership.current.get(ordinal) if local.membership and ordinal != local.ordinal else None
        return local.own.document.has_link or (theirs is not None and theirs.document.has_link)

    def as_seen_by_clients(self, member: Member) -> Member:
        """Returns a member with loopback addresses if the link carries its traffic. For this node itself, they are
        where its services listen."""
        if member.endpoints is None or not self.carries(member.ordinal):
            return member
        known, p2p, tm = member.endpoints, self._loopback(member.ordinal, "p2p"), self._loopback(member.ordinal, "tm")
        ports = {name: LOCAL_PORTS[name] for name in known.ports}
        mapped = replace(known, p2p=p2p, p2p_bind=p2p, ports=ports, tm=known.tm and tm, tm_bind=known.tm_bind and tm)
        return replace(member, endpoints=mapped)

    def way_to(self, ordinal: int) -> Endpoint | None:
        """Returns the local address of a member's exchange, while the link is connected to that member."""
        is_connected = self._process is not None and self._local.label(ordinal) in self._process.report.connected
        return self._loopback(ordinal, "exchange") if is_connected else None

    def host_behind(self, address: str) -> str:
        """Returns the host of the member for which a loopback address stands; any other address stays."""
        return next(
            (peer.host for ordinal, peer in self._peers.items() if str(self._base + ordinal) == address), address
        )

    async def start(self) -> None:
        """Opens the link's port, if the node has one, before the node tells anybody of it.

        Raises:
            PortError: the link cannot listen.
        """
        await self._configure()
        if self._process is not None and "cannot listen" in (error := self._process.report.error):
            raise PortError(f"{error}; {LISTEN_HINT}")  # `up` shows no hint of a node program that has exited

    async def follow(self, roster: Roster) -> None:
        """Connects to the roster's members, and cuts the connections of all others."""
        membership = self._local.membership
        is_out = any(member.own and member.denied for member in roster.members)
        self._peers = {
            member.ordinal: membership.current[member.ordinal].document
            for member in roster.members
            if membership and not (is_out or member.own or member.denied) and self.carries(member.ordinal)
            if member.identity.enode_key not in membership.admissions.retired
        }
        await self._configure()

    async def run(self) -> None:
        """Runs the link whenever the node needs one, until cancelled."""
        assert self._process is not None
        await run_until_first_exit(self._process.run(), self._keep_current(self._process))

    async def _keep_current(self, process: LinkProcess) -> None:
        client = self._local.client
        while True:
            await asyncio.sleep(CHECK_INTERVAL)
            unusable = None
            if self._local.settings.spec.link.folders:
                try:
                    client.access = await asyncio.to_thread(read_access, self._local.settings.spec.link, client.access)
                except UsageError as error:
                    unusable = error
            self._problems.update(process, self._peers, unusable)
            if process.is_in_use:
                await self._configure()

    async def _configure(self) -> None:
        if self._process is not None and self.is_needed:
            await self._process.configure(self._config())

    def _config(self) -> dict[str, Any]:
        """See `Config` in rpc/internal/link/config.go."""
        settings, access = self._local.settings, self._local.client.access
        port = settings.link_port and (settings.spec.link.listen_port or settings.link_port)
        own = self._own_services()
        return {
            "listen": str(Endpoint(settings.bind.host, port)) if port else "",
            "exchange": str(EXCHANGE_SOCKET),
            "services": {name: {"address": str(own.get(name, "")), "port": each} for name, each in LOCAL_PORTS.items()},
            "peers": [self._peer(document) for document in self._peers.values()],
            "credential": self._signed_credential().model_dump(),
            "seed": base64.b64encode(self._seed).decode(),
            "certificate": access.certificate,
            "authority": access.authority,
            "proxy": {"address": str(access.proxy or ""), "authorization": access.proxy_authorization},
        }

    def _own_services(self) -> dict[str, Endpoint | Path]:
        settings = self._local.settings
        if settings.link_port:
            return {name: self._loopback(settings.ordinal, name) for name in LOCAL_PORTS} | {
                "exchange": EXCHANGE_SOCKET
            }
        binds = {"exchange": settings.bind, "p2p": settings.p2p_bind, "tm": settings.tm_bind}
        binds |= {name: Endpoint(settings.p2p_bind.host, port) for name, port in settings.ports.items()}
        return {name: bind.from_here for name, bind in binds.items() if bind}

    def _peer(self, document: Document) -> dict[str, str]:
        host = [*self._resolver.from_file(document.host), document.host][0]
        return {
            "name": self._local.label(document.ordinal),
            "key": document.enode_key,
            "host": document.host,
            "address": str(Endpoint(host, document.exchange_port)) if document.has_link else "",
            "loopback": str(self._base + document.ordinal),
        }

    def _loopback(self, ordinal: int, service: str) -> Endpoint:
        return Endpoint(str(self._base + ordinal), LOCAL_PORTS[service])

    def _signed_credential(self) -> Signed:
        """Returns the node key's signature for the link's own key. It holds for a day, and is renewed every hour."""
        from nacl.signing import SigningKey

        local = self._local
        credential = LinkCredential(
            genesis=local.membership.lock.genesis if local.membership else "",
            enode_key=local.own.document.enode_key,
            link_key=base64.b64encode(bytes(SigningKey(self._seed).verify_key)).decode(),
            revision=local.own.document.revision,
            expires=(local.now() // 1000 // _HOUR + 1) * _HOUR + _DAY,
        )
        if self._credential is None or self._credential[0] != credential:
            signed = sign(credential, local.nodekey())
            # During a rotation, the file has the new key before the document does. The last credential still holds.
            if self._credential is None or is_signed_by(credential.enode_key, LinkCredential, signed):
                self._credential = credential, signed
        return self._credential[1]


def find_program(spec: NetworkSpec, client: Path | None) -> Path:
    """Returns the program that has the link, given the client that the user has chosen.

    Raises:
        EngineError: it is not installed.
    """
    binary = installer_of(spec.engine.kind, spec.consensus.kind).find(spec.engine.version, override=client)
    if binary is None:
        raise EngineError("the clients are not installed")
    hold(binary)
    return binary.helpers[_PROGRAM].path
