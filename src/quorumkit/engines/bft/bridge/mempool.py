"""Distributes delayed transactions, and wakes CometBFT, through its mempool.

geth's own gossip is fast, except during bursts. After each message of which geth rejects more than a quarter, it
ignores that peer for 200 ms (eth/fetcher/tx_fetcher.go, `Enqueue`), and it rejects transactions that are already in a
block. So a connection that is behind falls further behind, for minutes, and delays all later transactions. Transactions
that were sent to one node wait there until that node proposes a block; at an observer, they wait until the backlog is
gone.

So after each block, a node asks its JSON-RPC server for the transactions that the block has missed
(`rpc/internal/outbox/relay.go`). It puts them into CometBFT's mempool, which distributes them to all nodes, and each
node passes them to its server. They never become part of a CometBFT block, because the mempool drops them at the next
height. Several nodes may have the same transactions; the first to send them saves the others the work.

A full block misses transactions anyway, so nodes forward none after it. The next proposer may lack all of them, and
then requests them through the mempool.

The packs also carry replacements at a price of 0, which geth would refuse (`rpc/internal/outbox/replace.go`).
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import random
import struct
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from quorumkit.engines.bft.bridge.engine_api import geth_rpc
from quorumkit.engines.bft.cometbft import comet_session
from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import IpcRpc, expecting
from quorumkit.util.tasks import run_until_first_exit

BUSY_BLOCK: Final = 100
"""Number of transactions from which a block may have been full for its proposer."""
_REQUEST_MARK = b"txs?"
_MAX_RECEIVED = 2000
"""Maximum number of transactions that a node accepts from the others at one height, so that a malicious node cannot
cause much work."""
_RETRY_DELAY = 0.2  # seconds
_NOTICE_TIMEOUT = 30.0  # seconds; the server holds the request for 5 s while it has no replacement
_MAX_WAITING_PACKS = 200
_INVALID_PACK_COST = 100  # transactions; counts against the limit for an invalid pack


@dataclass(frozen=True)
class RelaySettings:
    """Times of a relay in seconds, and its limit."""

    spread: float = 0.15
    """Time within which the nodes start to forward, at random moments."""
    request_timeout: float = 0.8
    """Time that a proposer waits for transactions. The others wait at least 1.4 s for a proposal."""
    retry_delay: float = _RETRY_DELAY
    max_sent: int = _MAX_RECEIVED // 4
    """Maximum number of transactions that a node sends to the others at one height."""


class Relay:
    """Carries one node's delayed transactions to the other nodes, and theirs to its JSON-RPC server."""

    def __init__(
        self,
        server: Path,
        *,
        put: Callable[[bytes], Awaitable[None]],
        transaction: Callable[[], Awaitable[None]],
        now: Callable[[], float],
        settings: RelaySettings | None = None,
    ) -> None:
        """Creates the relay. `server` is the socket of the JSON-RPC server. `put` adds data to CometBFT's mempool, and
        `transaction` waits until geth has a transaction; both may raise an RpcError. `now` returns the time of a
        monotonic clock."""
        self._server = server
        self._settings = settings or RelaySettings()
        self._put = put
        self._transaction = transaction
        self._now = now
        self._released: float | None = None
        """Time at which the last block was released; None if the block was full."""
        self._block_gas = 0
        self._own: set[bytes] = set()
        """Packs that this node created at this height."""
        self._height = 0
        self._requested_at = -1
        """The last height after which a proposer requested transactions."""
        self._decided = asyncio.Event()
        self._received: asyncio.Queue[list[bytes]] = asyncio.Queue(_MAX_WAITING_PACKS)
        self._room, self._to_give = _MAX_RECEIVED, self._settings.max_sent

    def decided(self, height: int, *, released: float, is_full: bool = False, block_gas: int = 0) -> None:
        """Reports that a height is done and its block is geth's head. `released` is the time at which the last block
        was released. If that block `is_full`, its proposer had enough transactions, and none are forwarded. The server
        takes in its share of `block_gas` for each block (`rpc/internal/outbox/share.go`)."""
        self._block_gas = block_gas
        if height != self._height:
            self._height, self._released = height, None if is_full else released
            self._room, self._to_give = _MAX_RECEIVED, self._settings.max_sent
            self._own.clear()
            self._decided.set()

    async def request(self) -> None:
        """Asks the other nodes for their transactions, and waits a moment for the first to arrive in geth's pool."""
        with contextlib.suppress(RpcError, TimeoutError):
            async with asyncio.timeout(self._settings.request_timeout):
                await self._put(request_after(self._height))
                await self._transaction()

    def accept(self, data: bytes) -> bool:
        """Accepts a request, or a pack, whose transactions it passes on. Returns False for other data, and if the limit
        for this height is reached."""
        if data in self._own:
            return True
        for height in (self._height, self._height + 1):  # the proposer may be a height ahead
            if data == request_after(height):
                self._requested_at = height
                self._decided.set()
                return True
        if self._room <= 0 or not data.startswith(MARK):
            return False
        transactions = unpack_transactions(data, maximum=self._room)
        if transactions is None:
            self._room -= _INVALID_PACK_COST
            return False
        self._room -= len(transactions)
        with contextlib.suppress(asyncio.QueueFull):  # the server is away, and the sender repeats them later
            self._received.put_nowait(transactions)
        return True

    async def run(self) -> None:
        """Forwards transactions between the server and CometBFT's mempool, until it is cancelled."""
        while True:
            try:
                async with await geth_rpc(self._server) as server:
                    # Before Python 3.13, a TaskGroup loses a cancellation that arrives together with an error.
                    await run_until_first_exit(
                        self._forward(server), self._forward_replacements(server), self._pass_on(server)
                    )
            except RpcError:
                # the server, geth or CometBFT is starting or stopping, which the node program reports
                await asyncio.sleep(self._settings.retry_delay)

    async def _pass_on(self, server: IpcRpc) -> None:
        while True:
            await server.call("quorumkit_takeRelayed", ["0x" + raw.hex() for raw in await self._received.get()])

    async def _forward(self, server: IpcRpc) -> None:
        asks_again = False
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self._settings.spread / 2 if asks_again and self._to_give > 0 else None):
                    await self._decided.wait()
            spread = self._settings.spread / (1 if self._decided.is_set() else 2)
            await asyncio.sleep(random.uniform(0, spread))  # noqa: S311
            answer = await server.call("quorumkit_transactionsToRelay", self._query() | {"blockGas": self._block_gas})
            with expecting("quorumkit_transactionsToRelay"):
                raws, asks_again = [bytes.fromhex(raw[2:]) for raw in answer["transactions"]], answer["askAgain"]
            self._to_give -= len(raws)
            await self._send(raws)

    async def _forward_replacements(self, server: IpcRpc) -> None:
        """Waits for no block, as the next one would have the replaced transaction."""
        while True:
            if notice := await server.call("quorumkit_replacementToRelay", timeout=_NOTICE_TIMEOUT):
                with expecting("quorumkit_replacementToRelay"):
                    raw = bytes.fromhex(notice[2:])
                await self._send([raw])

    async def _send(self, raws: Sequence[bytes]) -> None:
        for pack in pack_transactions(raws):
            self._own.add(pack)
            await self._put(pack)

    def _query(self) -> dict[str, object]:
        """Describes what has happened since the last query."""
        if not self._decided.is_set():
            return {"after": "pause", "limit": self._to_give}
        self._decided.clear()
        if self._requested_at == self._height:
            return {"after": "request", "limit": self._to_give}
        if self._released is None:
            return {"after": "full block"}
        return {"after": "block", "limit": self._to_give, "blockAge": self._now() - self._released}


def request_after(height: int) -> bytes:
    """Returns the mempool entry with which a proposer requests transactions after `height` was decided."""
    return _REQUEST_MARK + height.to_bytes(8, "big")


# Wakes CometBFT if blocks are created on demand (`consensus.empty_blocks: false`), or the chain sleeps (`idling.py`).
#
# CometBFT then decides a height only if its mempool is not empty. As transactions are only in geth's pool, the node
# puts a wake-up into CometBFT's mempool while there are any: a height, so that every node creates the same bytes. A
# wake-up is never in a block, and is dropped from the mempool when its height is done.
#
# While there are no transactions, geth notifies the node of the first one. Otherwise one check per height is enough.


SIZE: Final = 8
_HEIGHTS: Final = 2
"""Number of heights for which a wake-up is valid: for the requested block, and for the height that CometBFT always
creates after the application hash has changed."""
_LATE = 1
"""Number of heights that a node may be behind the sender of a wake-up."""

_WAKE_AGAIN = 1.0  # seconds until another wake-up is sent if no height follows
_POOL_POLL = 5.0  # seconds between checks of a pool without notifications
_TIMEOUT = 5.0  # seconds for a request to CometBFT


def wake_up(height: int) -> bytes:
    """Returns the wake-up to put into the mempool after `height` was decided."""
    return (height + _HEIGHTS).to_bytes(SIZE, "big")


def is_wake_up(data: bytes, *, height: int) -> bool:
    """Returns whether an entry of the mempool is a wake-up that is still valid after `height` was decided."""
    return len(data) == SIZE and height < int.from_bytes(data, "big") <= height + _HEIGHTS + _LATE


class WakeUp:
    """Wakes one node's CometBFT for as long as its geth has transactions."""

    def __init__(
        self,
        *,
        pending: Callable[[], Awaitable[int]],
        put: Callable[[bytes], Awaitable[None]],
        transaction: Callable[[], Awaitable[None]],
    ) -> None:
        """Creates the task. `pending` returns the number of transactions that could be in a block. `put` sends a
        wake-up to CometBFT. `transaction` waits until there may be a transaction, including earlier ones. The last two
        raise an RpcError if they fail."""
        self._pending = pending
        self._put = put
        self._transaction = transaction
        self._height = 0
        self._decided = asyncio.Event()

    def decided(self, height: int) -> None:
        """Reports that a height is done."""
        self._height = height
        self._decided.set()

    async def run(self) -> None:
        """Sends wake-ups while there are transactions, until it is cancelled."""
        while True:
            self._decided.clear()
            try:
                if await self._pending():
                    await self._put(wake_up(self._height))
                    with contextlib.suppress(TimeoutError):
                        async with asyncio.timeout(_WAKE_AGAIN):
                            await self._decided.wait()
                else:
                    await self._transaction()
            except RpcError:
                # geth or CometBFT is starting or stopping, which the node program reports
                await asyncio.sleep(_RETRY_DELAY)


async def first_transaction(ipc: Path, pending: Callable[[], Awaitable[int]]) -> None:
    """Waits until geth's pool has a transaction that could be in a block.

    Raises:
        RpcError: geth is gone.
    """
    # Uses a new connection each time, because geth never stops notifying a connection that has subscribed.
    async with (
        await geth_rpc(ipc) as geth,
        contextlib.aclosing(geth.subscribe("newPendingTransactions", idle=_POOL_POLL)) as transactions,
    ):
        following = asyncio.ensure_future(anext(transactions))
        try:
            while not await pending() and await asyncio.shield(following) is None:
                following = asyncio.ensure_future(anext(transactions))
        finally:
            following.cancel()
            await asyncio.gather(following, return_exceptions=True)  # this lets the caller's own cancellation through


class Mempool:
    """CometBFT's mempool, accessed over its RPC socket."""

    def __init__(self, socket: Path) -> None:
        self._socket = socket

    async def put(self, data: bytes) -> None:
        """Adds data to the mempool. Can be repeated safely.

        Raises:
            RpcError: CometBFT does not answer.
        """
        async with comet_session(self._socket, timeout=_TIMEOUT) as comet:
            await comet.ask("broadcast_tx_async", tx=base64.b64encode(data).decode())


# Packs of signed transactions, the format for CometBFT's mempool. Pure.
#
# 4 bytes           `MARK`, which is never the start of a wake-up
# 4 bytes, content  for each transaction its length and its bytes (EIP-2718)


MARK: Final = b"txs1"
MAX_PACK_SIZE: Final = 256 * 1024
"""Maximum size of a pack, in bytes. The largest transaction that geth accepts has half that size
(core/txpool/legacypool, txMaxSize)."""

_LENGTH = struct.Struct(">I")


def pack_transactions(transactions: Sequence[bytes]) -> Iterator[bytes]:
    """Packs the transactions, in order, into as few packs as possible. Leaves out transactions that are too large for
    any pack."""
    parts, size = [MARK], len(MARK)
    for raw in transactions:
        needed = _LENGTH.size + len(raw)
        if len(MARK) + needed > MAX_PACK_SIZE:
            continue
        if size + needed > MAX_PACK_SIZE:
            yield b"".join(parts)
            parts, size = [MARK], len(MARK)
        parts += (_LENGTH.pack(len(raw)), raw)
        size += needed
    if len(parts) > 1:
        yield b"".join(parts)


def unpack_transactions(data: bytes, *, maximum: int) -> list[bytes] | None:
    """Returns the transactions of a pack; None if the data is invalid, or has more than `maximum` transactions. The
    sender may be malicious."""
    if not data.startswith(MARK) or not len(MARK) < len(data) <= MAX_PACK_SIZE:
        return None
    found: list[bytes] = []
    at = len(MARK)
    while at < len(data):
        begin = at + _LENGTH.size
        if begin > len(data):
            return None
        [length] = _LENGTH.unpack_from(data, at)
        at = begin + length
        if not length or at > len(data) or len(found) == maximum:
            return None
        found.append(data[begin:at])
    return found
