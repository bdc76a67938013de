"""Starts and stops sealing: a node seals while its address is in the validator set, and once it is in sync with its
peers.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from quorumkit.engines.base import CHAIN_LOST, ClientEvents, ConsensusStatus
from quorumkit.engines.clique.forks import SHORT_DELAY, ForkDetector, SealingClient
from quorumkit.errors import RpcError
from quorumkit.ethereum.client_errors import ACCOUNT_LOCKED, is_one_of
from quorumkit.ethereum.rpc import IpcRpc
from quorumkit.model.consensus import consensus_of

if TYPE_CHECKING:
    from quorumkit.model.node_record import NodeRecord


SEAL_ANYWAY_AFTER = 3.0
"""Seconds after which a validator starts sealing if enough peers for a quorum are connected, but not all."""

ACCOUNT_UNLOCK_TIMEOUT = 10.0
"""Seconds after which a validator starts sealing even if its account is not unlocked."""

SYNCED_FOR = 0.3
"""Seconds without blocks to fetch after which a client counts as synced. geth starts to fetch a new peer's blocks a
moment after the peer counts as connected."""

STALL_TIMEOUT = 30.0
"""Seconds without a new block after which a validator starts sealing although its client is behind its peers. Otherwise
a peer that announces blocks but does not send them could prevent it."""

POLL_INTERVAL = 1.0
"""Minimum interval for checking the validator set, in seconds."""

MAX_POLL_INTERVAL = 5.0
"""Maximum interval for checking the validator set if there are no new blocks, in seconds."""

LOST_CHAIN_TIMEOUT = 10.0
"""Seconds for which a node without its chain searches for the old blocks before it reports that no peer has them."""

_ALL_LOST = (
    "the chain is lost, and no connected node has any blocks: start a node that has the chain, or restore a"
    f" backup (quorumkit restore FILE DIR); to start a new chain instead, remove {CHAIN_LOST} from every node's"
    " directory"
)


class Sealing:
    """Controls when a validator's client seals, over one connection to the client."""

    def __init__(
        self,
        rpc: IpcRpc,
        client: SealingClient,
        record: NodeRecord,
        directory: Path,
        report: ClientEvents,
        *,
        open_account: Callable[[IpcRpc], Awaitable[None]],
    ) -> None:
        self._rpc = rpc
        self._client = client
        self._record = record
        self._report = report
        self._chain_lost = directory / CHAIN_LOST
        self._open_account = open_account
        self._seals = False
        search = client.fork_search(rpc, record, directory)
        self._fork_detector: ForkDetector | None = None
        if search is not None:
            self._fork_detector = ForkDetector(search, report, stop_sealing=self._stop, seal=self._begin)
        self.may_have_peers = asyncio.Event()
        """Set once the client may connect to peers, for clients that must start sealing before they have peers."""

    async def run(self) -> None:
        """Follows the validator set until the connection is closed. Starts sealing when the node is voted in, and stops
        it when the node is voted out, also if that happened before the connection."""
        await self._retry(lambda: self._client.set_up(self._rpc, self._record))
        if self._fork_detector is not None:
            await self._retry(self._fork_detector.finish)
        status = await self._consensus_status()
        if self._client.seals_before_peers(self._record):
            if status.validates:
                if self._chain_lost.exists():
                    self.may_have_peers.set()
                    await self._find_old_blocks()
                await self._retry(self._begin)
            self.may_have_peers.set()
            await self._open_account(self._rpc)
        else:
            self.may_have_peers.set()
            if status.validates and self._client.seal_method(self._record) is not None:
                await self._seal_with_peers(status)
            else:
                await self._open_account(self._rpc)
        while self._rpc.is_open:
            status = await self._consensus_status()
            if status.removed:
                await self._rpc.closed()  # permanent
                return
            with contextlib.suppress(RpcError):  # tried again after the next interval
                await self._follow(status)
                if self._fork_detector is not None and self._seals:
                    await self._fork_detector.look(status.validators, self._quorum(status) - 1)
            await asyncio.sleep(POLL_INTERVAL)
            if not self._record.consensus.blocks_on_demand:
                await self._report.wait_for_head(MAX_POLL_INTERVAL - POLL_INTERVAL)

    async def _retry(self, step: Callable[[], Awaitable[None]]) -> None:
        """Repeats a step until the client accepts it."""
        while self._rpc.is_open:
            try:
                await step()
            except RpcError:  # the client is slow, or gone
                await asyncio.sleep(1)
            else:
                return

    async def _consensus_status(self) -> ConsensusStatus:
        """Returns the node's part in consensus, after as many attempts as necessary."""
        while True:
            try:
                status = await self._client.consensus_status(self._rpc, self._record)
            except RpcError:  # the client is slow, or gone; if it is gone, this task is cancelled
                if self._rpc.is_open:
                    self._report.on_no_answer()
                await asyncio.sleep(1)
            else:
                self._report.on_consensus_status(status)
                return status

    async def _follow(self, status: ConsensusStatus) -> None:
        should_seal = status.validates or status.is_voted_on
        if self._client.seal_method(self._record) is None or should_seal == self._seals:
            return
        if should_seal:
            if not self._client.seals_before_peers(self._record):
                await self._wait_until_synced()
            await self._begin()
            reason = "is a validator now" if status.validates else "has votes to become a validator"
            self._report.log("INFO", f"started sealing: the node {reason}")
        else:
            await self._stop()
            self._report.log("INFO", "stopped sealing: the node is no longer a validator")

    async def _begin(self) -> None:
        await self._client.seal(self._rpc, self._record)
        self._seals = True

    async def _stop(self) -> None:
        await self._client.stop_sealing(self._rpc)
        self._seals = False

    def _quorum(self, status: ConsensusStatus) -> int:
        return consensus_of(self._record.consensus.kind).quorum(status.validators)

    async def _seal_with_peers(self, status: ConsensusStatus) -> None:
        """Starts sealing once the node is in sync and connected to all peers, or after a while to enough peers for a
        quorum.

        A node that seals alone, or on an old head, creates its own branch. It needs 10 s or more to leave it, and if
        each branch has half of the validators, the chain stops. Before it seals, the node accepts others' blocks, and
        its account stays locked.
        """
        with contextlib.suppress(RpcError):
            await self._client.accept_blocks(self._rpc)
        all_peers = self._report.expected_peers
        enough = min(self._quorum(status) - 1, (all_peers + 1) // 2)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(SEAL_ANYWAY_AFTER):
                await self._report.wait_for_peers(all_peers)
        await self._report.wait_for_peers(enough)
        await self._wait_until_synced()
        await self._find_old_blocks()
        await self._open_account(self._rpc)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(ACCOUNT_UNLOCK_TIMEOUT):
                await self._wait_for_account()
        if (await self._consensus_status()).validates:
            with contextlib.suppress(RpcError):  # tried again after the next interval
                await self._begin()

    async def _find_old_blocks(self) -> None:
        """Waits until a node that lost its chain finds its old blocks. The node must not seal before: if all nodes had
        lost their chains, they would silently start a new chain."""
        loop = asyncio.get_running_loop()
        since = loop.time()
        while self._rpc.is_open and self._chain_lost.exists():
            with contextlib.suppress(RpcError):
                if await self._client.knows_blocks(self._rpc):
                    self._chain_lost.unlink(missing_ok=True)
                    return
                if loop.time() - since > LOST_CHAIN_TIMEOUT:
                    status = await self._client.consensus_status(self._rpc, self._record)
                    self._report.on_consensus_status(replace(status, trouble=_ALL_LOST))
            await asyncio.sleep(SHORT_DELAY)

    async def _wait_until_synced(self) -> None:
        """Waits until the client has had nothing to fetch for `SYNCED_FOR`, or has received no blocks for
        `STALL_TIMEOUT`."""
        loop = asyncio.get_running_loop()
        head, changed = self._report.head, loop.time()
        synced_since: float | None = None
        while self._rpc.is_open:
            with contextlib.suppress(RpcError):
                is_synced = await self._client.is_synced(self._rpc)
                now = loop.time()
                if head != self._report.head:
                    head, changed = self._report.head, now
                synced_since = (synced_since or now) if is_synced else None
                if synced_since is not None and now - synced_since >= SYNCED_FOR:
                    return
                if now - changed >= STALL_TIMEOUT:
                    self._report.log(
                        "WARN",
                        f"started sealing although the node is behind its peers: no new blocks for {STALL_TIMEOUT:g} s",
                    )
                    return
            await asyncio.sleep(SHORT_DELAY)

    async def _wait_for_account(self) -> None:
        """Waits until the client can sign with its account, which it unlocks a moment after it opens its socket.

        A validator that seals before that fails with its first block, and tries again only after another validator's
        block. A single validator would wait forever.
        """
        while True:
            try:
                await self._rpc.call("eth_sign", self._record.identity.account, "0x00")
            except RpcError as error:
                if not is_one_of(error, ACCOUNT_LOCKED):
                    return
            else:
                return
            await asyncio.sleep(0.02)
