"""Distributes delayed transactions, and wakes CometBFT, through its mempool.

geth's own gossip is fast, except during bursts. After each message of which geth rejects more than a quarter, it
ignores that peer for 200 ms (eth/fetcher/tx_fetcher.go, `Enqueue`), and it rejects transactions that are already in a
block. So a connection that is behind falls further behind, for minutes, and delays all later transactions. Transactions
that were sent to one node wait there until that node proposes a block; at an observer, they wait until the backlog is
gone.

So after each block, a node looks for transactions that it had long before the block was built. It puts them into
CometBFT's mempool, which distributes them to all nodes, and each node passes them to its geth. They never become part
of a CometBFT block, because the mempool drops them at the next height. Several nodes may have the same transactions;
the first to send them saves the others the work.

After a block has missed a large share of a node's transactions, the node does not wait for the next block to miss some:
for a while it forwards new transactions as they arrive.

A full block misses transactions anyway, so nodes forward none after it. The next proposer may lack all of them, and
then requests them through the mempool.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import math
import random
import re
import struct
from collections import deque
from collections.abc import Awaitable, Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, Final

from quorumkit.engines.bft.bridge.engine_api import geth_rpc
from quorumkit.engines.bft.cometbft import comet_session
from quorumkit.errors import RpcError
from quorumkit.ethereum.hashing import keccak256_hex
from quorumkit.ethereum.rpc import IpcRpc, expecting

GOSSIP: Final = 0.4
"""Time before a block's release in which a transaction may still be on its way, in seconds. Nearly all transactions are
sent to the proposer directly; a transaction that is only announced takes 0.6 s."""
_SPREAD = 0.15  # seconds within which the nodes start, at random times
_FORWARD_ALL_FOR = 30.0  # seconds
_FORWARD_ALL_SHARE = 0.05
"""Number of missed transactions, as a share of the block's, from which all new transactions are forwarded. geth's
gossip always delays a few in a thousand, and forwarding all costs about 5 % of a node's processor time."""
_FIRST_RESEND_DELAY, _MAX_RESEND_DELAY = 5.0, 300.0
"""Seconds until a transaction that is still in no block is sent again: doubled each time, up to the maximum."""
BUSY_BLOCK: Final = 100
"""Number of transactions from which a block may have been full for its proposer."""
_MAX_LATE = 2000
"""Number of delayed transactions above which a busy block counts as full."""
_REQUEST_MARK = b"txs?"
_REQUEST_TIMEOUT = 0.8  # seconds; the others wait 1.5 s longer than a period for a proposal
_MAX_SENT = 500
"""Maximum number of transactions that a node sends to the others at one height."""
_MAX_RECEIVED = 4 * _MAX_SENT
"""Maximum number of transactions that a node accepts from the others at one height, so that a malicious node cannot
cause much work."""
_INVALID_PACK_COST = 100  # transactions; counts against the limit for an invalid pack
_MAX_KNOWN = 50_000  # transactions to follow
_BLOCKS_KNOWN = 3  # blocks whose transactions are remembered, as received transactions may already be in a block

_HASH = re.compile(rb'"hash":"(0x[0-9a-f]{64})"')
_CUT = 74  # bytes; one less than the length of such a hash with its name


class Relay:
    """Sends one node's delayed transactions to the other nodes, and passes theirs to its geth."""

    def __init__(self, ipc: Path, put: Callable[[bytes], Awaitable[None]], now: Callable[[], float]) -> None:
        """Creates the relay. `ipc` is geth's socket. `put` adds data to CometBFT's mempool, or raises an RpcError.
        `now` returns the time of a monotonic clock."""
        self._ipc = ipc
        self._put = put
        self._now = now
        self._due: dict[str, tuple[float, float]] = {}
        """Transactions by hash, the oldest first. The values are the time from which a released block should have
        contained the transaction, and the delay before it is sent again."""
        self._released = 0.0
        self._forward_until = 0.0
        self._own: set[bytes] = set()
        """Packs that this node created at this height."""
        self._partial_hash = b""
        """End of geth's last message, which may contain the start of a hash."""
        self._last_checked_block = 0
        """The newest block whose transactions were removed from `_due`."""
        self._included: deque[set[str]] = deque(maxlen=_BLOCKS_KNOWN)
        """Transactions in the newest blocks, by block."""
        self._height = 0
        self._requested_at = -1
        """The last height after which a proposer requested transactions."""
        self._decided = asyncio.Event()
        self._arrived = asyncio.Event()
        """Set when geth's pool gets a transaction."""
        self._received: asyncio.Queue[dict[str, bytes]] = asyncio.Queue()
        """Received transactions by hash."""
        self._room, self._to_give = _MAX_RECEIVED, _MAX_SENT

    def on_pool_event(self, notification: bytes) -> None:
        """Processes geth's messages about new transactions in its pool, in pieces of any size."""
        due, data, end = self._now() + GOSSIP, self._partial_hash + notification, 0
        for match in _HASH.finditer(data):
            end = match.end()
            if len(self._due) < _MAX_KNOWN:
                self._due.setdefault(match[1].decode(), (due, _FIRST_RESEND_DELAY))
        self._partial_hash = data[max(end, len(data) - _CUT) :]
        self._arrived.set()

    def decided(self, height: int, *, released: float, is_full: bool = False) -> None:
        """Reports that a height is done and its block is geth's head. `released` is the time at which the last block
        was released. If that block `is_full`, its proposer had enough transactions, and none are forwarded."""
        if height != self._height:
            self._height, self._released = height, released
            if is_full:
                self._released = self._forward_until = -math.inf
            self._room, self._to_give = _MAX_RECEIVED, _MAX_SENT
            self._own.clear()
            self._decided.set()

    async def request(self) -> None:
        """Asks the other nodes for their transactions, and waits a moment for the first to arrive in geth's pool."""
        self._arrived.clear()
        with contextlib.suppress(RpcError, TimeoutError):
            async with asyncio.timeout(_REQUEST_TIMEOUT):
                await self._put(request_after(self._height))
                await self._arrived.wait()

    def take(self, data: bytes) -> bool:
        """Accepts a request, or a pack, whose transactions it passes to geth. Returns False for other data, and if the
        limit for this height is reached."""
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
        by_hash = {keccak256_hex(raw): raw for raw in transactions}
        self._received.put_nowait(by_hash)
        later = self._now() + _FIRST_RESEND_DELAY
        for name in by_hash.keys() & self._due.keys():
            self._due[name] = (later, _FIRST_RESEND_DELAY)
        return True

    async def run(self) -> None:
        """Forwards transactions between geth and CometBFT's mempool, until it is cancelled."""
        while True:
            try:
                async with (
                    await geth_rpc(self._ipc) as geth,
                    asyncio.TaskGroup() as both,
                ):
                    both.create_task(self._forward(geth))
                    both.create_task(self._pass_to_geth(geth))
            except* RpcError:
                # geth or CometBFT is starting or stopping, which the node program reports
                await asyncio.sleep(_RETRY_DELAY)

    async def _pass_to_geth(self, geth: IpcRpc) -> None:
        while True:
            taken = await self._received.get()
            unknown = [name for name in taken if not self._is_known(name)]
            found = await geth.call_each("eth_getRawTransactionByHash", [(name,) for name in unknown])
            # geth would log a warning for each transaction that it already has. If geth rejects a transaction, only its
            # sender is affected.
            new = [taken[name] for name, known in zip(unknown, found, strict=True) if not _is_transaction(known)]
            await geth.call_each("eth_sendRawTransaction", [("0x" + raw.hex(),) for raw in new])

    def _is_known(self, name: str) -> bool:
        """Returns whether geth certainly has the transaction. To find a transaction in a block, geth would have to hash
        all transactions before it."""
        return name in self._due or any(name in block for block in self._included)

    @property
    def _is_requested(self) -> bool:
        return self._requested_at == self._height

    async def _forward(self, geth: IpcRpc) -> None:
        while True:
            forwards_all = self._now() < self._forward_until and self._to_give > 0
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(random.uniform(_SPREAD / 2, _SPREAD) if forwards_all else None):  # noqa: S311
                    await self._decided.wait()
            if not self._decided.is_set():
                await self._forward_due(geth, self._now() + GOSSIP)
                continue
            self._decided.clear()
            if self._due:
                await self._remove_included(geth)
                await asyncio.sleep(random.uniform(0, _SPREAD))  # noqa: S311 - no secret
                missed = await self._forward_due(geth, self._now() + GOSSIP if self._is_requested else self._released)
                if missed > _FORWARD_ALL_SHARE * len(self._included[-1]):
                    self._forward_until = self._now() + _FORWARD_ALL_FOR

    async def _remove_included(self, geth: IpcRpc) -> None:
        with expecting("geth: eth_blockNumber"):
            newest = int(await geth.call("eth_blockNumber"), 16)
        first = min(self._last_checked_block + 1, newest) if self._last_checked_block else newest
        blocks = await geth.call_each("eth_getBlockByNumber", [(hex(n), False) for n in range(first, newest + 1)])
        with expecting("geth: eth_getBlockByNumber"):
            for names in (block["transactions"] for block in blocks):
                self._included.append(set(names))
                for name in names:
                    self._due.pop(name, None)
        self._last_checked_block = newest

    async def _forward_due(self, geth: IpcRpc, until: float) -> int:
        """Sends the transactions to the others that were due at that time. Returns their number."""
        late = [name for name, (due, _) in self._due.items() if due <= until]
        if not late or (len(late) > _MAX_LATE and len(self._included[-1]) >= BUSY_BLOCK and not self._is_requested):
            return 0
        late = late[: self._to_give]
        self._to_give -= len(late)
        found = await geth.call_each("eth_getRawTransactionByHash", [(name,) for name in late])
        raws, now = [], self._now()
        for name, raw in zip(late, found, strict=True):
            _, pause = self._due.pop(name)
            if _is_transaction(raw):  # otherwise geth no longer has the transaction
                raws.append(bytes.fromhex(raw[2:]))
                if pause <= _MAX_RESEND_DELAY:
                    self._due[name] = (now + pause, 2 * pause)
        for pack in pack_transactions(raws):
            self._own.add(pack)
            await self._put(pack)
        return len(raws)


def request_after(height: int) -> bytes:
    """Returns the mempool entry with which a proposer requests transactions after `height` was decided."""
    return _REQUEST_MARK + height.to_bytes(8, "big")


def _is_transaction(raw: Any) -> bool:
    """Returns whether geth's response is a transaction, from its pool or from a block."""
    return isinstance(raw, str) and len(raw) > 2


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
_RETRY_DELAY = 0.2  # seconds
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
        ring: Callable[[bytes], Awaitable[None]],
        transaction: Callable[[], Awaitable[None]],
    ) -> None:
        """Creates the task. `pending` returns the number of transactions that could be in a block. `ring` sends a
        wake-up to CometBFT. `transaction` waits until there may be a transaction, including earlier ones. The last two
        raise an RpcError if they fail."""
        self._pending = pending
        self._ring = ring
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
                    await self._ring(wake_up(self._height))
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
            with contextlib.suppress(asyncio.CancelledError, RpcError, StopAsyncIteration):
                await following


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
