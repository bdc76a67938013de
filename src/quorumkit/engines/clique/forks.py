"""Controls Clique sealing: starts and stops it, and leaves a losing fork.

A signer may seal only one of any floor(N/2)+1 consecutive blocks (EIP-225). The chain stops if the validators split
into groups of at most half of them, on branches with equal total difficulty: each group seals at most one block per
signer, and then waits for a signer of another group. The groups are connected, but never exchange branches: a client
fetches a peer's branch only if it is heavier (eth/sync.go, nextSyncOp), and accepts a block of equal weight at most
once, with a probability of one half, when it first receives it (core/forkchoice.go, ReorgNeeded). So neither waiting
nor restarting helps.

All nodes use the same rule: the heavier branch wins, and of equally heavy branches the one whose head has the lower
hash. A client does not report its peers' heads, but a client that is one block behind fetches its peer's blocks. So a
validator goes back by one block, reconnects to a peer, and keeps that peer's branch if it wins. Otherwise it restores
its own blocks, which it saved to disk.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

from quorumkit.engines.base import ClientEvents, ConsensusStatus
from quorumkit.engines.geth_common.peers import PeeringClient
from quorumkit.errors import RpcError
from quorumkit.ethereum.client_errors import IMPORT_STOPPED, is_one_of
from quorumkit.ethereum.rpc import IpcRpc
from quorumkit.util.addresses import Enode

if TYPE_CHECKING:
    from quorumkit.ethereum.rpc import Rpc
    from quorumkit.model.node_record import NodeRecord


SAVED_BRANCH = Path("data/own-branch.rlp")
"""Saved blocks of a node that checks its peers' branches, below its directory. Deleted after the decision."""

CONNECT_TIMEOUT = 10.0
"""Time limit for connecting to a peer, in seconds."""

SETTLE_TIMEOUT = 30.0
"""Time limit for fetching a peer's blocks, in seconds."""

SHORT_DELAY = 0.05  # seconds
_SETTLED_FOR = 0.3  # seconds


@dataclass(frozen=True)
class Head:
    """Newest block of a branch."""

    number: int
    hash: str
    difficulty: int
    """Total difficulty of the branch."""

    def wins_over(self, other: Head) -> bool:
        """Returns whether this branch is heavier, or equally heavy with a lower hash."""
        return (-self.difficulty, self.hash.lower()) < (-other.difficulty, other.hash.lower())


class BranchClient(Protocol):
    """The part of `SealingClient` that `ForkSearch` needs."""

    async def connected_keys(self, rpc: Rpc) -> frozenset[str]: ...

    async def is_synced(self, rpc: Rpc) -> bool: ...


class ForkSearch:
    """Searches for a better branch for one validator, over one connection to its client."""

    def __init__(
        self, rpc: Rpc, client: BranchClient, record: NodeRecord, directory: Path, *, fetch_timeout: float
    ) -> None:
        """Creates a search. `fetch_timeout` is the time in seconds within which the client starts to sync with a peer
        that has more blocks."""
        self._rpc = rpc
        self._client = client
        self._record = record
        self._saved_blocks = directory / SAVED_BRANCH
        self._server = directory / record.engine_profile.ipc
        self._fetch_timeout = fetch_timeout

    async def must_wait_for_others(self) -> bool:
        """Returns whether the node has sealed one of the latest blocks of its branch, so that it cannot seal the next.

        Raises:
            RpcError: the client does not answer.
        """
        recents = (await self._rpc.call("clique_getSnapshot"))["recents"]
        return self._record.identity.account.lower() in {signer.lower() for signer in recents.values()}

    async def turn(self) -> int:
        """Returns the node's index among the validators. They search one after the other, so that they never all leave
        their branches at the same time.

        Raises:
            RpcError: the client does not answer.
        """
        signers = sorted(signer.lower() for signer in await self._rpc.call("clique_getSigners"))
        own = self._record.identity.account.lower()
        return signers.index(own) if own in signers else len(signers)

    async def peers(self) -> list[str]:
        """Returns the enode URLs of the connected static peers.

        Raises:
            RpcError: the client does not answer.
        """
        connected = await self._client.connected_keys(self._rpc)
        return [str(peer.enode) for peer in self._record.peers if peer.enode.key in connected]

    async def search(self, peer: str) -> Head | None:
        """Switches to the peer's branch if that wins, and returns its head; otherwise None. The client must not seal
        during the search.

        Raises:
            RpcError: the client is slow, or gone; call `finish` later.
        """
        own = await self._head()
        if own.number == 0:
            return None
        first = max(1, own.number - await self._depth())
        transactions = await self._transactions(first, own.number)
        self._saved_blocks.unlink(missing_ok=True)  # the client does not overwrite files
        await self._rpc.call("admin_exportChain", str(SAVED_BRANCH), first, own.number)
        await self._go_back_to(own.number - 1)
        found = await self._head_from(peer)
        if found.wins_over(own):
            self._saved_blocks.unlink(missing_ok=True)
            await self._send_again(transactions)
            return found
        if found.hash != own.hash:
            await self._go_back_to(first - 1)
        return None

    async def finish(self) -> None:
        """Restores the node's own blocks if it did not switch to another branch. If interrupted, the next call
        continues, even after a restart of the client.

        Raises:
            RpcError: the client is slow, or gone.
        """
        if not self._saved_blocks.exists():
            return
        try:
            await self._rpc.call("admin_importChain", str(SAVED_BRANCH))
        except RpcError as error:
            if not is_one_of(error, IMPORT_STOPPED):  # otherwise the file is cut short, and its peers have the rest
                raise
        self._saved_blocks.unlink(missing_ok=True)

    @property
    def is_unfinished(self) -> bool:
        """Whether a search was interrupted."""
        return self._saved_blocks.exists()

    async def _head(self) -> Head:
        block = await self._rpc.call("eth_getBlockByNumber", "latest", False)
        return Head(int(block["number"], 16), block["hash"], int(block["totalDifficulty"], 16))

    async def _depth(self) -> int:
        """Returns the number of blocks in which blocked branches can differ: one for each signer of a branch."""
        return len(await self._rpc.call("clique_getSigners")) // 2 + 1

    async def _go_back_to(self, number: int) -> None:
        if (await self._head()).number > number:
            await self._rpc.call("debug_setHead", hex(number))

    async def _head_from(self, peer: str) -> Head:
        """Reconnects to a peer, and returns the client's head after it has fetched the peer's blocks. Reconnecting is
        necessary, as a client knows only the head that a peer had when it connected."""
        before = await self._head()
        await self._rpc.call("admin_removePeer", peer)
        await self._rpc.call("admin_addPeer", peer)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(CONNECT_TIMEOUT):
                while not await self._is_connected(peer):  # noqa: ASYNC110
                    await asyncio.sleep(SHORT_DELAY)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._fetch_timeout):
                while (await self._head()).hash == before.hash:  # noqa: ASYNC110
                    await asyncio.sleep(SHORT_DELAY)
        return await self._settled()

    async def _is_connected(self, peer: str) -> bool:
        return Enode.key_in(peer) in await self._client.connected_keys(self._rpc)

    async def _settled(self) -> Head:
        """Returns the head once no more blocks arrive, or after `SETTLE_TIMEOUT`."""
        head = await self._head()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(SETTLE_TIMEOUT):
                while True:
                    await asyncio.sleep(_SETTLED_FOR)
                    before, head = head, await self._head()
                    if head == before and await self._client.is_synced(self._rpc):
                        break
        return head

    async def _transactions(self, first: int, last: int) -> list[str]:
        """Returns the raw transactions of the node's own blocks."""
        found = []
        for number in range(first, last + 1):
            block = await self._rpc.call("eth_getBlockByNumber", hex(number), False)
            found += [await self._rpc.call("eth_getRawTransactionByHash", each) for each in block["transactions"]]
        return found

    async def _send_again(self, transactions: list[str]) -> None:
        """Sends transactions again, because a client drops the transactions of blocks that it leaves. The client
        rejects those that are in the new branch too, and the node's JSON-RPC server stores the others."""
        if transactions:
            async with await IpcRpc.connect(self._server, where=self._record.name) as server:
                for raw in transactions:
                    with contextlib.suppress(RpcError):
                        await server.call("eth_sendRawTransaction", raw)


class SealingClient(PeeringClient, Protocol):
    """Operations of a client that seals only on request, such as geth and its forks."""

    async def set_up(self, rpc: Rpc, record: NodeRecord) -> None:
        """Applies settings to a client that has just started, for which there are no flags or files. Can be repeated
        safely.

        Raises:
            RpcError: the client refuses, or does not answer.
        """
        ...

    def seal_method(self, record: NodeRecord) -> str | None:
        """Returns the JSON-RPC method that starts sealing; None if the client starts automatically."""
        ...

    async def accept_blocks(self, rpc: Rpc) -> None:
        """Makes a validator's client accept others' blocks before it seals its own.

        Raises:
            RpcError: the client refuses, or does not answer.
        """
        ...

    async def open_account(self, rpc: Rpc, account: str, password: str) -> None:
        """Unlocks the node's account, unless the client does so through its command line.

        Raises:
            EngineError: the password is wrong.
            RpcError: the client refuses, or does not answer.
        """
        ...

    async def consensus_status(self, rpc: Rpc, record: NodeRecord) -> ConsensusStatus:
        """Returns the node's current part in consensus.

        Raises:
            RpcError: the client does not answer.
        """
        ...

    async def is_synced(self, rpc: Rpc) -> bool:
        """Returns whether the client has all blocks that its connected peers had when they connected, as far as it
        knows.

        Raises:
            RpcError: the client does not answer.
        """
        ...

    async def knows_blocks(self, rpc: Rpc) -> bool:
        """Returns whether the client or one of its connected peers has any block after the first, as far as it knows.

        Raises:
            RpcError: the client does not answer.
        """
        ...

    def fork_search(self, rpc: Rpc, record: NodeRecord, directory: Path) -> ForkSearch | None:
        """Returns the search for a better branch; None if the consensus kind has no forks."""
        ...

    async def seal(self, rpc: Rpc, record: NodeRecord) -> None:
        """Starts sealing.

        Raises:
            RpcError: the client refuses, or does not answer.
        """
        ...

    async def stop_sealing(self, rpc: Rpc) -> None:
        """Stops sealing. The client continues to follow the chain.

        Raises:
            RpcError: the client refuses, or does not answer.
        """
        ...


# Detects validators that block each other on different branches, and makes the node leave a losing branch.


SEARCH_INTERVAL = 5.0
"""Time between the searches of two validators, in seconds."""

REDIAL_DELAY = 36.0
"""Time in which a client does not dial the same peer again (p2p/dial.go, dialHistoryExpiration), plus one second."""

MAX_PAUSE = 600.0
"""Maximum time between two searches of one validator, in seconds."""


class ForkDetector:
    """Detects a chain that is blocked by forks, for one validator. Call `look` repeatedly while the node seals."""

    def __init__(
        self,
        search: ForkSearch,
        report: ClientEvents,
        *,
        stop_sealing: Callable[[], Awaitable[None]],
        seal: Callable[[], Awaitable[None]],
    ) -> None:
        self._search = search
        self._report = report
        self._stop_sealing = stop_sealing
        self._seal = seal
        self._due: float | None = None
        self._searches = 0

    async def finish(self) -> None:
        """Completes an interrupted search.

        Raises:
            RpcError: the client is slow, or gone.
        """
        if self._search.is_unfinished:
            await self._search.finish()

    async def look(self, validators: int, enough_peers: int) -> None:
        """Checks a peer's branch if the chain is stalled, enough validators are connected, and it is the node's turn.
        Checks one peer after the other, and less and less often after all were checked.

        Raises:
            RpcError: the client is slow, or gone.
        """
        now = asyncio.get_running_loop().time()
        if not self._report.is_stalled:
            self._due, self._searches = None, 0
            return
        if self._due is None:
            self._due = now + SEARCH_INTERVAL * await self._search.turn()
        if now < self._due:
            return
        peers = await self._search.peers()
        count = max(1, len(peers))
        pause = max(SEARCH_INTERVAL * validators, REDIAL_DELAY / count) * 2 ** (self._searches // count)
        self._due = now + min(MAX_PAUSE, pause)
        if not peers or len(peers) < enough_peers:
            return
        self._searches += 1
        if await self._search.must_wait_for_others():
            await self._leave_if_lost(peers[self._searches % count])
        else:
            await self._seal()  # the node is able to seal, but does not: restart sealing

    async def _leave_if_lost(self, peer: str) -> None:
        self._report.log("WARN", "the chain is stalled: checking whether a peer is on another branch")
        with self._report.pause_stall_check():
            await self._stop_sealing()
            try:
                found = await self._search.search(peer)
            finally:
                await self._search.finish()
        if found is None:
            self._report.log("INFO", "the peer has no better branch")
        else:
            self._report.log("WARN", f"switched to the peers' branch: block {found.number}, {found.hash}")
        await self._seal()
