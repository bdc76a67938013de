"""Controls a running geth: peers, heads, account and Clique votes."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections import Counter
from collections.abc import Callable, Collection, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Protocol, cast

from quorumkit.engines.base import ClientEvents, ClientMonitor, ConsensusStatus, Driver, Validator, ValidatorSet, Vote
from quorumkit.engines.geth.clique import ForkSearch, PeeringClient, Sealing, SealingClient
from quorumkit.engines.geth.state import GethState
from quorumkit.errors import EngineError, NodeError, RpcError
from quorumkit.ethereum.client_errors import WRONG_PASSWORD, is_one_of
from quorumkit.ethereum.rpc import IpcRpc, Rpc, expecting
from quorumkit.model.consensus import consensus_of, sealer
from quorumkit.model.node_keys import PASSWORD
from quorumkit.model.node_status import CLOCK_OFF
from quorumkit.util.addresses import Enode
from quorumkit.util.reporting import LogFunction
from quorumkit.util.tasks import Backoff

if TYPE_CHECKING:
    from quorumkit.engines.base import StateReader
    from quorumkit.model.node_record import NodeRecord


# Peers of a running geth, through its admin API.


class GethPeers:
    """Queries and changes geth's peers. See `clique.PeeringClient`."""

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


_SHORT_DELAY = 0.005  # seconds

_FETCH_TIMEOUT = 3.0
"""Time limit in seconds. geth fetches blocks as soon as it has a peer (`GethEngine._sync_settings`)."""


class GethDriver(GethPeers):
    """Communicates with geth over its unix socket. See `Driver` and `SealingClient`."""

    async def connect(self, directory: Path, record: NodeRecord) -> IpcRpc:
        return await IpcRpc.connect(directory / record.engine_profile.client_ipc, where=record.name)

    def monitor(self, directory: Path, record: NodeRecord, report: ClientEvents) -> ClientMonitor:
        return GethMonitor(self, directory, record, report)

    async def accept_blocks(self, rpc: Rpc) -> None:
        """Starts sealing while the account is still locked. Before its first sync, a geth with a new chain drops all
        announced blocks until it starts to seal (eth/handler.go, enableSyncedFeatures). Two nodes that drop each
        other's first block and seal their own would wait for each other forever."""
        await rpc.call("miner_start")

    async def open_account(self, rpc: Rpc, account: str, password: str) -> None:
        try:
            await rpc.call("personal_unlockAccount", account, password, 0)
        except RpcError as error:
            if not is_one_of(error, WRONG_PASSWORD):
                raise
            raise EngineError(error.message, hint="restore the node's `password` file from a backup") from None

    async def consensus_status(self, rpc: Rpc, record: NodeRecord) -> ConsensusStatus:
        return consensus_status_of(record, await rpc.call("clique_getSigners"))

    async def is_synced(self, rpc: Rpc) -> bool:
        """Checks `eth_syncing`. geth does not report its peers' heads (eth/peer.go), but it starts to sync as soon as a
        peer with more blocks is connected. From then until all blocks are imported, `eth_syncing` shows a higher block.
        Indexing of existing blocks, which takes long for a new chain, does not count."""
        if await _any_handshake(rpc):
            return False
        syncing = await rpc.call("eth_syncing")
        return not syncing or int(syncing["currentBlock"], 16) >= int(syncing["highestBlock"], 16)

    async def knows_blocks(self, rpc: Rpc) -> bool:
        """Checks geth's own head: geth does not report its peers' heads, but it fetches their blocks within a
        moment."""
        return int(await rpc.call("eth_blockNumber"), 16) > 0

    def fork_search(self, rpc: Rpc, record: NodeRecord, directory: Path) -> ForkSearch | None:
        return ForkSearch(rpc, self, record, directory, fetch_timeout=_FETCH_TIMEOUT)

    async def seal(self, rpc: Rpc, record: NodeRecord) -> None:
        """Restarts sealing. After a failed attempt to sign, geth tries again only after another node's block, or after
        a restart of sealing. It ignores a start until the stop has taken effect (miner/miner.go), and it ignores an
        identical block (miner/worker.go, taskLoop), so the extra data is changed.

        Waits for handshakes first: a peer counts as connected a moment before it receives blocks, and would miss a
        block that is sealed in between.
        """
        while await _any_handshake(rpc):  # noqa: ASYNC110
            await asyncio.sleep(_SHORT_DELAY)
        await self.stop_sealing(rpc)
        await rpc.call("miner_setExtra", "quorumkit")
        await rpc.call("miner_start")

    async def stop_sealing(self, rpc: Rpc) -> None:
        await rpc.call("miner_stop")
        while await rpc.call("eth_mining"):  # noqa: ASYNC110
            await asyncio.sleep(_SHORT_DELAY)

    async def admit(self, rpc: Rpc, enode: str, replaced: Collection[str] | None = None) -> str:
        raise NotImplementedError("geth has no raft membership")

    async def validators(self, rpc: Rpc, directory: Path, record: NodeRecord, *, blocks: int = 0) -> ValidatorSet:
        return await signers_of(rpc, record, blocks=blocks)

    async def propose(
        self,
        rpc: Rpc,
        directory: Path,
        record: NodeRecord,
        candidate: str,
        keys: Mapping[str, str],
        *,
        admits: bool | None,
    ) -> None:
        signers = await rpc.call("clique_getSigners")
        await vote(rpc, record, record.identity.account, candidate, admits=admits, validators=signers)

    def state(self, rpc: Rpc, record: NodeRecord, genesis: Path) -> StateReader:
        return GethState(rpc, record, genesis)

    async def set_up(self, rpc: Rpc, record: NodeRecord) -> None:
        """With free gas, makes geth mine transactions that pay nothing. This is only possible at run time: geth rejects
        a price of 0 on the command line (eth/backend.go, "Sanitizing invalid miner gas price")."""
        if record.free_gas:
            await rpc.call("miner_setGasPrice", "0x0")

    def seal_method(self, record: NodeRecord) -> str | None:
        return "miner_start"


def consensus_status_of(record: NodeRecord, validators: list[str]) -> ConsensusStatus:
    """Returns the node's part in consensus, given the validators' addresses."""
    own = consensus_of(record.consensus.kind).validator_address(record.identity)
    return ConsensusStatus(own.lower() in {address.lower() for address in validators}, len(validators))


async def _any_handshake(rpc: Rpc) -> bool:
    """Returns whether a peer counts as connected that has not completed the handshake of the eth protocol."""
    return any(peer["protocols"].get("eth") == "handshake" for peer in await rpc.call("admin_peers"))


DRIVER: Driver = GethDriver()


# Monitors a running geth or fork: follows its heads and peers, updates its static peers, unlocks its account, and
# starts sealing at the right time.


_RETRY_DELAY = 1.0  # seconds


class GethMonitor:
    """Monitors a geth process. See `ClientMonitor`."""

    def __init__(self, client: SealingClient, directory: Path, record: NodeRecord, report: ClientEvents) -> None:
        self._client = client
        self._directory = directory
        self._record = record
        self._report = report
        self._peering = PeerUpdater(client, record, report.log)
        self._on_connected = Connections(report).of(
            record.engine.kind, lambda: {peer.enode.key: peer.name for peer in self._record.peers}
        )

    def update_record(self, record: NodeRecord) -> None:
        self._record = record
        self._peering.update_record(record)

    async def run(self, rpc: Rpc) -> None:
        ipc = cast("IpcRpc", rpc)
        sealing = Sealing(
            ipc, self._client, self._record, self._directory, self._report, open_account=self._open_account
        )
        tasks = [
            asyncio.create_task(follow_heads(ipc, self._report)),
            asyncio.create_task(follow_peers(ipc, self._report.on_peers, self._on_connected)),
            asyncio.create_task(report_future_block(ipc, self._report)),
            asyncio.create_task(sealing.run()),
            asyncio.create_task(self._peering.maintain(ipc, sealing.may_have_peers)),
        ]
        try:
            # A task ends if an answer took too long. All tasks are then restarted together.
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in tasks:
                task.cancel()
            results = await asyncio.gather(*tasks, return_exceptions=True)
        for result in results:
            if isinstance(result, Exception):
                raise result

    async def _open_account(self, rpc: IpcRpc) -> None:
        """Unlocks the node's account. If the client refuses, it is stopped, and the reason is reported."""
        while rpc.is_open:
            try:
                password = (self._directory / PASSWORD).read_text(encoding="utf-8").strip()
                await self._client.open_account(rpc, self._record.identity.account, password)
            except RpcError:  # the client is slow, or gone
                await asyncio.sleep(_RETRY_DELAY)
            except (EngineError, OSError, ValueError) as error:
                self._report.refuse(str(error))
                return
            else:
                self._report.on_account_unlocked()
                return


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


_CLOCK_POLL = 5.0  # seconds
_NANOSECONDS = 1 << 40
"""Block times above this are in nanoseconds: those of GoQuorum's raft, which accepts any time."""


class Heads(Protocol):
    """The part of `ClientEvents` that receives heads."""

    def on_first_head(self, number: int, block_hash: str) -> None: ...

    def on_head(self, number: int, block_hash: str) -> None: ...


async def follow_heads(rpc: IpcRpc, report: Heads) -> None:
    """Reports every new head. Returns when the connection is closed."""
    with contextlib.suppress(RpcError, ValueError, KeyError, TypeError):
        async with contextlib.aclosing(rpc.subscribe("newHeads")) as heads:
            latest = await rpc.call("eth_getBlockByNumber", "latest", False)
            report.on_first_head(int(latest["number"], 16), str(latest["hash"]))
            async for head in heads:
                report.on_head(int(head["number"], 16), str(head["hash"]))


async def report_future_block(rpc: IpcRpc, report: ClientEvents) -> None:
    """Reports if the newest block's time is ahead of this machine's clock. That happens after fast clocks were
    corrected, and validators add no block before that time (consensus/clique/clique.go, Seal). Returns when the
    connection is closed."""
    while rpc.is_open:
        with contextlib.suppress(RpcError, ValueError, KeyError, TypeError):  # the client is starting or stopping
            latest = await rpc.call("eth_getBlockByNumber", "latest", False)
            report.publish("waits_for", _wait_for_time(int(latest["timestamp"], 16)))
        await asyncio.sleep(_CLOCK_POLL)


def _wait_for_time(block_time: int) -> str | None:
    if not time.time() + CLOCK_OFF < block_time < _NANOSECONDS:
        return None
    moment = datetime.fromtimestamp(block_time, UTC).strftime("%Y-%m-%d %H:%M:%S")
    return f"the newest block's time is ahead of this machine's clock, and no block can follow before {moment} UTC"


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


# Signers of a Clique chain, and votes (EIP-225). geth adds a node's own votes to the blocks that it seals, until the
# votes are withdrawn.


async def signers_of(rpc: Rpc, record: NodeRecord, *, blocks: int) -> ValidatorSet:
    """Returns the signers and votes. See `Driver.validators`."""
    snapshot, proposals = await asyncio.gather(rpc.call("clique_getSnapshot"), rpc.call("clique_proposals"))
    with expecting("geth: clique_getSnapshot"):
        head, signers = int(snapshot["number"]), sorted(address.lower() for address in snapshot["signers"])
        cast = [
            Vote(each["signer"].lower(), each["address"].lower(), each["authorize"]) for each in snapshot["votes"] or []
        ]
        votes = with_own(cast, record.identity.account, proposals, signers)
    numbers = range(max(1, head - blocks + 1), head + 1) if blocks else range(0)
    # `clique_getSigner` does not exist in forks of geth 1.10.
    headers = await asyncio.gather(*(rpc.call("eth_getHeaderByNumber", hex(n)) for n in numbers))
    with expecting("geth: eth_getHeaderByNumber"):
        made = Counter(map(sealer, headers))
    return ValidatorSet(
        block=head,
        validators=tuple(Validator(address, proposed=made[address]) for address in signers),
        votes=votes,
        needed=len(signers) // 2 + 1,
        blocks=len(numbers),
    )


def with_own(cast: list[Vote], own: str, proposals: dict[str, bool], validators: list[str]) -> tuple[Vote, ...]:
    """Returns the votes in blocks, and the votes that the node will put into its next blocks. Ignores proposals that
    have already been fulfilled, or that come from a node which is no validator. Pure."""
    pending = [
        Vote(own.lower(), address.lower(), admits)
        for address, admits in proposals.items()
        if own.lower() in validators and admits != (address.lower() in validators)
    ]
    return tuple(dict.fromkeys([*cast, *pending]))


async def vote(
    rpc: Rpc,
    record: NodeRecord,
    own: str,
    candidate: str,
    *,
    admits: bool | None,
    validators: list[str],
    namespace: str = "clique",
) -> None:
    """Casts or withdraws a vote. See `Driver.propose`. `own` is the address with which the node votes, `namespace` is
    that of the JSON-RPC methods.

    Votes in blocks remain valid until the end of the epoch (EIP-225).
    """
    if admits is None:
        await rpc.call(f"{namespace}_discard", candidate)
        return
    if own.lower() not in {each.lower() for each in validators}:
        raise NodeError(f"{record.name} is not a validator, so it has no vote")
    await rpc.call(f"{namespace}_propose", candidate, admits)
