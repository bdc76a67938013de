"""Monitors a node with geth and CometBFT: follows its heads, peers and part in consensus, updates the peers of both
programs, and publishes their metrics."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Collection, Coroutine
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

from quorumkit.engines.base import (
    ClientEvents,
)
from quorumkit.engines.bft.bridge.engine_api import Geth
from quorumkit.engines.bft.bridge.signatures import double_vote_problems
from quorumkit.engines.bft.catch_up import has_write_buffer
from quorumkit.engines.bft.cometbft import CometRpc, PeerDialer, Progress
from quorumkit.engines.bft.free_gas import keep_gas_price_zero
from quorumkit.engines.bft.governance.expulsions import Expulsions
from quorumkit.engines.bft.governance.marker_accounts import MarkerAccounts
from quorumkit.engines.bft.governance.open_votes import publish_open_votes
from quorumkit.engines.bft.governance.parties import PartyWatch
from quorumkit.engines.bft.governance.reading import GovernanceReader
from quorumkit.engines.bft.governance.validators_client import propose
from quorumkit.engines.bft.light.peer_chains import follow_other_chains
from quorumkit.engines.bft.paths import RPC_SOCKET
from quorumkit.engines.bft.peers import peer_names_of
from quorumkit.engines.bft.private_status import OPENING, publish_private_state
from quorumkit.engines.bft.recovery.halts import voting_pause
from quorumkit.engines.bft.rejoining import Rejoining
from quorumkit.engines.bft.versions.switch import VersionWatch
from quorumkit.engines.geth_common.heads import follow_heads
from quorumkit.engines.geth_common.peers import Connections, GethPeers, PeerUpdater, follow_peers
from quorumkit.engines.geth_common.stuck_transactions import publish_stuck_transactions
from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import IpcRpc, Rpc, expecting
from quorumkit.model.node_status import (
    PRIVATE_SYNCING,
)
from quorumkit.util.tasks import run_until_first_exit

if TYPE_CHECKING:
    from quorumkit.model.node_record import NodeRecord


_ACCOUNT_POLL = 1.0
_POOL_POLL = 5.0  # seconds
_SEATS_PAUSE = 0.2  # seconds

GETH, COMETBFT = "geth", "cometbft"

_Loop = Coroutine[Any, Any, None]


class BftMonitor:
    """Monitors the processes of one node. See `ClientMonitor`."""

    def __init__(self, directory: Path, record: NodeRecord, report: ClientEvents) -> None:
        self._directory = directory
        self._record = record
        self._report = report
        comet = CometRpc(directory / RPC_SOCKET)
        connections = Connections(report)
        self._see_connected = connections.of(GETH, lambda: {peer.enode.key: peer.name for peer in self._record.peers})
        self._peering = PeerUpdater(GethPeers(), record, report.log)
        self._dialing = PeerDialer(
            comet,
            record,
            on_peers=lambda count: self._peers.see(COMETBFT, count),
            log=report.log,
            on_connected=self._see_voting_peers,
        )
        self._publish_voting_peers = connections.of(COMETBFT, lambda: peer_names_of(self._record))
        self._progress = Progress(
            comet, record, report, partial(voting_pause, directory), partial(has_write_buffer, directory)
        )
        self._expulsions = Expulsions(directory, record, report, comet)
        self._json_rpc = directory / record.engine_profile.ipc
        self._rejoining = Rejoining(
            directory, report, lambda: self._progress.is_behind, self._json_rpc if record.tm else None
        )
        self._peers = _Peers(report, self._rejoining)
        self._heads = _Heads(report, self._progress)
        self._versions = VersionWatch(directory, lambda: self._record, report)
        self._has_run = False

    def update_record(self, record: NodeRecord) -> None:
        self._record = record
        self._peering.update_record(record)
        self._dialing.update_record(record)
        self._progress.update_record(record)
        self._expulsions.update_record(record)

    def _see_geth_peers(self, count: int) -> None:
        """Only geth has events for its peers. A member's CometBFT comes and goes at about the same time."""
        if count != self._peers.counts[GETH]:
            self._dialing.look_soon()
        self._peers.see(GETH, count)

    def _see_voting_peers(self, ids: Collection[str]) -> None:
        self._publish_voting_peers(ids)
        self._report.on_voting_peers({name for each, name in peer_names_of(self._record).items() if each in ids})

    async def run(self, rpc: Rpc) -> None:
        """A loop ends if an answer took too long. The caller then starts all loops again."""
        ipc = cast("IpcRpc", rpc)
        if self._record.tm is not None and not self._has_run:
            self._report.publish(PRIVATE_SYNCING, OPENING)
        self._has_run = True
        await run_until_first_exit(*self._client_loops(ipc), *self._governance_loops(ipc), *self._private_loops(ipc))

    def _client_loops(self, ipc: IpcRpc) -> list[_Loop]:
        may_have_peers = asyncio.Event()
        may_have_peers.set()
        return [
            follow_heads(ipc, self._heads),
            follow_peers(ipc, self._see_geth_peers, self._see_connected),
            self._peering.maintain(ipc, may_have_peers),
            self._dialing.maintain(),
            self._progress.follow(ipc, Geth(ipc).fetched),
            self._rejoining.follow(ipc),
            _once(partial(self._wait_for_account, ipc)),
            self._publish_pool_size(ipc),
            follow_other_chains(self._directory, lambda: self._record, self._report),
            publish_stuck_transactions(self._directory, self._record, self._report),
            *([keep_gas_price_zero(ipc, self._directory, self._record)] if self._record.free_gas else []),
        ]

    def _governance_loops(self, ipc: IpcRpc) -> list[_Loop]:
        """These loops share one reading for each block. They are separate, as casting a vote can take a minute."""
        reader = GovernanceReader(ipc, self._record.chain_id)
        vote_out = partial(propose, ipc, self._directory, self._record, keys={}, admits=False)
        return [
            self._follow_seats(reader),
            publish_open_votes(reader, self._directory, self._record, self._report),
            self._expulsions.follow(reader, vote_out),
            self._versions.follow_chain(reader),
            self._versions.follow_peers(ipc),
        ]

    def _private_loops(self, ipc: IpcRpc) -> list[_Loop]:
        if self._record.tm is None:
            return []
        return [
            publish_private_state(self._json_rpc, self._report, lambda: self._record.aliases),
            MarkerAccounts(self._directory, lambda: self._record, self._report).follow(ipc),
            PartyWatch(self._record).follow(self._json_rpc, self._report),
        ]

    async def _wait_for_account(self, rpc: IpcRpc) -> None:
        """Reports the account as open once geth lists it, as geth then can use the signer. Waits for CometBFT first:
        before it works, a node is not in sync even if it receives blocks, as these are old."""
        await self._progress.is_known.wait()
        if self._record.public:  # public nodes have no open account
            self._report.on_account_unlocked()
            return
        own = self._record.identity.account.lower()
        while rpc.is_open:
            accounts = await rpc.call("eth_accounts")
            with expecting("geth: eth_accounts"):
                if own in {account.lower() for account in accounts}:
                    self._report.on_account_unlocked()
                    return
            await asyncio.sleep(_ACCOUNT_POLL)

    async def _follow_seats(self, reader: GovernanceReader) -> None:
        """Reports the validators after each new block, but at most every `_SEATS_PAUSE` seconds."""
        while True:
            head = self._report.head
            with contextlib.suppress(RpcError):  # geth still fetches the state
                reading = await reader.latest()
                if reading.block_hash == self._report.head:  # the node takes them for the seats at its head
                    self._report.on_seats(reading.seats)
                self._report.on_problems(
                    "votes cast twice", double_vote_problems(self._directory, self._record, reading.seats)
                )
            if head == self._report.head:
                await self._report.wait_for_head(_POOL_POLL)
            await asyncio.sleep(_SEATS_PAUSE)

    async def _publish_pool_size(self, rpc: IpcRpc) -> None:
        while rpc.is_open:
            status = await rpc.call("txpool_status")
            with expecting("geth: txpool_status"):
                counts = {name: int(status[name], 16) for name in ("pending", "queued")}
            self._report.publish("pooled_transactions", counts)
            await asyncio.sleep(_POOL_POLL)


async def _once(work: Callable[[], _Loop]) -> None:
    """Runs work whose end must not end the other loops."""
    await work()
    await asyncio.Event().wait()


class _Peers:
    """Counts the peers of both programs. The node reports the smaller number."""

    def __init__(self, report: ClientEvents, rejoining: Rejoining) -> None:
        self._report = report
        self._rejoining = rejoining
        self.counts = {GETH: 0, COMETBFT: 0}

    def see(self, layer: str, count: int) -> None:
        self.counts[layer] = count
        self._rejoining.see_peers(min(self.counts.values()))
        self._report.publish("layer_peers", dict(self.counts))
        self._report.on_peers(min(self.counts.values()))


class _Heads:
    """Passes new heads on to the report, with the time between them."""

    def __init__(self, report: ClientEvents, progress: Progress) -> None:
        self._report = report
        self._progress = progress
        self._last: float | None = None

    def on_first_head(self, number: int, block_hash: str) -> None:
        self._report.on_first_head(number, block_hash)

    def on_head(self, number: int, block_hash: str) -> None:
        now = time.monotonic()
        if self._last is not None:
            self._report.publish("block_interval_seconds", round(now - self._last, 3))
        self._last = now
        self._report.on_head(number, block_hash)
        self._progress.head_came()
