"""Follows and updates the peers of a running geth, through its admin API."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Collection, Mapping
from typing import TYPE_CHECKING, Protocol

from quorumkit.engines.base import ClientEvents
from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import IpcRpc, Rpc
from quorumkit.util.addresses import Enode
from quorumkit.util.reporting import LogFunction
from quorumkit.util.tasks import Backoff

if TYPE_CHECKING:
    from quorumkit.model.node_record import NodeRecord


class GethPeers:
    """Queries and changes geth's peers. See `PeeringClient`."""

    dials_in_two_steps = True

    async def connected_keys(self, rpc: Rpc) -> frozenset[str]:
        peers = await rpc.call("admin_peers")
        return frozenset(Enode.key_in(peer["enode"]) for peer in peers)

    async def add_peer(self, rpc: Rpc, enode: str) -> None:
        await rpc.call("admin_addTrustedPeer", enode)
        await rpc.call("admin_addPeer", enode)

    async def drop_peer(self, rpc: Rpc, enode: str) -> None:
        """Removes a peer. Removes its trust first, so that it cannot reconnect in between. To change a static peer's
        address, the peer must be removed too: geth ignores a second peer with the same key (p2p/dial.go,
        addStaticCh)."""
        await rpc.call("admin_removeTrustedPeer", enode)
        await rpc.call("admin_removePeer", enode)

    def seals_before_peers(self, record: NodeRecord) -> bool:
        return False


# Names of the nodes that a node is connected to.


Names = Callable[[], Mapping[str, str]]
"""Returns the current names of the other nodes, by the identifier that a client uses."""


class Connections:
    """Publishes the connected nodes in the status, as `connected_to`: a list of names for each program of a node that
    has its own peers."""

    def __init__(self, report: ClientEvents) -> None:
        self._report = report
        self._names: dict[str, list[str]] = {}

    def of(self, program: str, names: Names) -> Callable[[Collection[str]], None]:
        """Returns a function to call with the identifiers of a program's connected peers. Unknown peers are ignored."""

        def on_connected(connected: Collection[str]) -> None:
            self._names[program] = sorted(name for key, name in names().items() if key in connected)
            self._report.publish("connected_to", dict(self._names))

        return on_connected


# Follows new heads and the number of peers, through a client's subscriptions.


MIN_PEER_PAUSE = 0.2
MAX_PEER_PAUSE = 15.0
"""Limits for the time between two counts of the peers without an event, in seconds."""


async def follow_peers(
    rpc: IpcRpc, on_peers: Callable[[int], None], on_connected: Callable[[Collection[str]], None] | None = None
) -> None:
    """Counts the peers at each event, and at intervals without events. Returns when the connection is closed. Passes
    the peers' enode keys to `on_connected`.

    The intervals are needed because geth confirms a subscription a moment before it takes effect (node/api.go,
    PeerEvents), and the first peers often connect in that moment.
    """
    changes = asyncio.Event()
    listener = asyncio.create_task(_listen_for_peers(rpc, changes))
    backoff = Backoff(MIN_PEER_PAUSE, MAX_PEER_PAUSE)
    try:
        while not listener.done():
            changes.clear()
            if on_connected is not None:
                on_connected(await GethPeers().connected_keys(rpc))
            on_peers(int(await rpc.call("net_peerCount"), 16))
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(backoff.next()):
                    await changes.wait()
    except (RpcError, ValueError, TypeError, KeyError):
        pass  # the connection is gone, or about to close
    finally:
        listener.cancel()


async def _listen_for_peers(rpc: IpcRpc, changes: asyncio.Event) -> None:
    try:
        async with contextlib.aclosing(rpc.subscribe("peerEvents", namespace="admin")) as events:
            async for _ in events:
                changes.set()
    except RpcError:
        changes.set()


# Updates the static peers of a running client: when it may connect to peers, and when the node's files change.


RETRY_DELAY = 1.0
"""Delay before the next attempt if the client did not answer, in seconds."""

SECOND_DIAL_DELAY = 0.5
"""Delay before a client dials the rest of its peers, in seconds. Clients that are started together on one machine open
their ports within 0.3 s of each other."""

OLD_ADDRESS_INTERVAL = 3.0
"""Interval for checking a connected peer whose address in the client is outdated, in seconds."""


class PeerUpdater:
    """Keeps the static peers of a running client up to date."""

    def __init__(self, client: PeeringClient, record: NodeRecord, log: LogFunction) -> None:
        self._client = client
        self._record = record
        self._log = log
        self._reloaded = asyncio.Event()
        in_configuration = not client.seals_before_peers(record)
        self._known_peers = {peer.enode.key: peer.enode for peer in record.peers} if in_configuration else {}
        """Static peers that the running client knows: enode URLs by enode key."""

    def update_record(self, record: NodeRecord) -> None:
        """Applies a changed record, after the node's files were written again."""
        self._record = record
        self._reloaded.set()

    async def maintain(self, rpc: IpcRpc, may_have: asyncio.Event) -> None:
        """Adds peers to the client once `may_have` is set, and then keeps them up to date until the connection is
        closed."""
        await may_have.wait()
        if dials_rest := self._client.dials_in_two_steps:
            await asyncio.sleep(SECOND_DIAL_DELAY)
        while rpc.is_open:
            try:
                is_update = bool(self._known_peers)
                while True:
                    self._reloaded.clear()
                    configured = {peer.enode.key: peer.enode for peer in self._record.peers}
                    await self._update_peers(rpc, configured, is_update=is_update)
                    if dials_rest:
                        for enode in self._known_peers.values():  # geth ignores the peers that it dials already
                            await self._client.add_peer(rpc, str(enode))
                        dials_rest = False
                    # If a peer is connected but has an outdated address in the client, check again, as it needs the new
                    # address once it disconnects.
                    pause = None if self._known_peers == configured else OLD_ADDRESS_INTERVAL
                    with contextlib.suppress(TimeoutError):
                        async with asyncio.timeout(pause):
                            await self._reloaded.wait()
                    is_update = True
            except RpcError:  # the client is slow, or gone
                await asyncio.sleep(RETRY_DELAY)

    async def _update_peers(self, rpc: IpcRpc, configured: Mapping[str, Enode], *, is_update: bool) -> None:
        """Adds, changes and removes static peers. Does not change the address of a connected peer: to do so, the client
        would have to remove the peer, which would close the connection."""
        if self._known_peers == configured:
            return
        for key in self._known_peers.keys() - configured.keys():
            await self._client.drop_peer(rpc, str(self._known_peers[key]))
            del self._known_peers[key]
        connected = await self._client.connected_keys(rpc)
        added: list[str] = []
        for key, enode in configured.items():
            known = self._known_peers.get(key)
            if known == enode or (known is not None and key in connected):
                continue
            if known is not None:
                await self._client.drop_peer(rpc, str(known))
            await self._client.add_peer(rpc, str(enode))
            self._known_peers[key] = enode
            added.append(str(enode.endpoint))
        if added and is_update:
            self._log("INFO", f"updated peer addresses in the running client: {', '.join(added)}")


# Operations of a client that sealing, peering and fork search need.


class PeeringClient(Protocol):
    """Operations on the peers of a running client."""

    dials_in_two_steps: bool
    """Whether the client's configuration trusts all peers, but lists only some to dial (`engine.dialled_first`)."""

    def seals_before_peers(self, record: NodeRecord) -> bool:
        """Returns whether the client starts without peers and gets them (`add_peer`) only after it started sealing.
        Otherwise it has its peers from the start, and seals once it is connected."""
        ...

    async def connected_keys(self, rpc: Rpc) -> frozenset[str]:
        """Returns the enode keys of the client's connected peers.

        Raises:
            RpcError: the client does not answer.
        """
        ...

    async def add_peer(self, rpc: Rpc, enode: str) -> None:
        """Makes the client connect to a static peer, and accept its connections.

        Raises:
            RpcError: the client refuses, or does not answer.
        """
        ...

    async def drop_peer(self, rpc: Rpc, enode: str) -> None:
        """Makes the client remove a static peer, disconnect it, and reject its connections.

        Raises:
            RpcError: the client refuses, or does not answer.
        """
        ...
