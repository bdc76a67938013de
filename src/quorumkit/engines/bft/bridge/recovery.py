"""Restores geth to the last committed block after a restart.

A geth that was killed has lost its last blocks, or all of them. It is ahead of consensus if CometBFT's databases were
restored from an older copy. So each step verifies where geth's head is.
"""

from __future__ import annotations

import asyncio
import base64
import time
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

from quorumkit.engines.bft.bridge.engine_api import (
    GETH_RETRY,
    ExecutionError,
    Geth,
    GethGoneError,
    Head,
    NewStartError,
    Payload,
)
from quorumkit.engines.bft.catch_up import has_write_buffer
from quorumkit.engines.bft.cometbft import CometSession, comet_session
from quorumkit.engines.bft.committed import COMMITTED_FILE, COPIED_AT, Committed, CommittedFile, read_committed
from quorumkit.engines.bft.paths import CAUGHT_UP, GETH_IPC, REPAIRED_AT
from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import expecting, result_of
from quorumkit.model.stores import ANY_NODE, repair_command
from quorumkit.util.reporting import LogFunction

if TYPE_CHECKING:
    from quorumkit.engines.process_spec import TaskContext
    from quorumkit.model.recovery import Recovery


_MAX_REPLAY = 500  # blocks; CometBFT replays up to this many one by one, and peers provide more
# payloads between two moves of the head; after 128 without a move, the path scheme loses the head's state
_MOVE_INTERVAL = 32
_PEER_RETRY = 0.4  # seconds
_PEER_TIMEOUT = 8.0  # seconds without progress after which no peer is expected to have a block
_PATIENCE_BELOW_BASE = 60.0  # seconds; the same, if only peers can have the missing blocks


async def check_geth(geth: Geth, *, free_gas: bool) -> None:
    """Checks that geth is new enough. If gas is free, makes it accept transactions that pay nothing.

    Raises:
        ExecutionError: geth is too old.
    """
    missing = await geth.missing()
    if missing:
        raise ExecutionError(
            f"this geth is too old for the network's forks: {', '.join(missing)} missing",
            hint="use the version of geth that this version of Quorumkit expects",
        )
    if free_gas:
        # There is no flag for this: --miner.gasprice 0 becomes 1,000,000 wei. geth forgets the value when it restarts.
        await geth.call("miner_setGasPrice", "0x0")


async def activate_head(geth: Geth) -> Head:
    """Sets geth's own newest block as its head. Before the first such call, geth counts as not synced: it answers VALID
    to other heads without moving there, and accepts no transactions from peers."""
    head = await geth.head()
    verdict = await geth.forkchoice(head.hash, final=False)
    if not verdict.valid:
        raise ExecutionError(f"geth does not accept its own newest block, number {head.number}, as its head: {verdict}")
    return head


async def discard_unexecuted_blocks(directory: Path) -> None:
    """Deletes the blocks of a geth that was killed while it caught up, before it first wrote its buffer (`catch_up`),
    or that has the copy of a very short chain. With blocks but only the first state, geth would fetch a recent state,
    and lack the states of all earlier blocks.

    Raises:
        NewStartError: blocks were deleted. geth chooses how it syncs only when it starts.
    """
    if not (has_write_buffer(directory) or (directory / COPIED_AT).exists()):
        return
    geth = await Geth.connect(directory / GETH_IPC)
    try:
        if (await geth.head()).number == 0 and await geth.at(1) is not None:
            await geth.set_head(0)
            raise NewStartError("geth lost the state of all blocks that it had fetched: restarting it to execute them")
    finally:
        await geth.close()


async def move_to_highest(geth: Geth, head: Head, *, highest: int | None = None) -> Head:
    """Moves geth's head up to its own highest block that was decided at a consensus height of at most `highest`, and
    executes the blocks up to there again. Needed if the head fell back but later blocks still exist. Returns the new
    head."""
    top = head
    step = 1
    while step:
        block = await geth.at(top.number + step)
        if block is not None and block.number > top.number and (highest is None or block.height <= highest):
            top, step = block, step * 2
        else:
            step //= 2
    if top.number > head.number and await geth.moves_to(top.hash, final=False):
        return top
    return head


async def first_head(
    geth: Geth, last: Committed | None, *, nothing_yet: bool, log: LogFunction, start_height: int = 0
) -> Head:
    """Returns the block from which consensus continues: the last committed one, or the nearest that geth has. CometBFT
    replays the missing blocks.

    geth may stay ahead of that block. `nothing_yet` means that CometBFT's database is empty.

    Raises:
        ExecutionError: geth is behind all blocks that CometBFT has, and no peer has the missing ones.
    """
    head = await activate_head(geth)
    if nothing_yet:
        first = await block_at(geth, start_height)
        if head.height > start_height:
            log(
                "WARN",
                f"geth has {head.number} blocks, but CometBFT's database is empty: consensus starts at the first block",
            )
        return first
    if last is None:
        return await move_to_highest(geth, head)
    return await _last_committed(geth, head, last, log)


async def _last_committed(geth: Geth, head: Head, last: Committed, log: LogFunction) -> Head:
    """Returns the last committed block, or the nearest one that geth can reach. `head` is geth's head."""
    known = head if head.hash == last.hash else await geth.find(last.hash)
    if known is not None:
        if await _is_ahead(geth, known, head):
            if head.number > known.number:
                log(
                    "WARN",
                    f"geth is at block {head.number}, but CometBFT's (older) database is at {known.number}",
                )
            return known
        if await geth.moves_to(known.hash, final=False):
            return known
    head = await move_to_highest(geth, head, highest=last.height)
    return head if head.hash == last.hash else await _from_others(geth, head, last, log)


async def _from_others(geth: Geth, head: Head, last: Committed, log: LogFunction) -> Head:
    """Gets missing blocks for geth. CometBFT replays a few blocks faster than a peer is found, but has no blocks below
    its base."""
    below = head.height < last.base - 1
    if not below and last.height - head.height <= _MAX_REPLAY:
        log("WARN", f"geth lost the blocks after number {head.number}: CometBFT sends them again")
        return await _not_above(geth, head, last.height)
    log("WARN", f"geth lost the blocks after number {head.number}: fetching them from its peers")
    if await fetch(geth, last.hash, timeout=_PATIENCE_BELOW_BASE if below else _PEER_TIMEOUT):
        return await geth.head()
    head = await geth.head()
    if head.height < last.base - 1:
        raise ExecutionError(
            f"geth is at block {head.number} (consensus height {head.height}), CometBFT has the blocks from"
            f" height {last.base} on, and no peer has the blocks in between",
            hint="start its peers; or, if they lack these blocks too, let the node join again: "
            + repair_command(ANY_NODE, "chain", "consensus"),
        )
    return await _not_above(geth, head, last.height)


async def _not_above(geth: Geth, head: Head, height: int) -> Head:
    """Returns the newest block in geth's chain that was decided at a consensus height of at most `height`."""
    return head if head.height <= height else await block_at(geth, height)


async def block_at(geth: Geth, height: int) -> Head:
    """Returns the newest block in geth's chain that was decided at that consensus height or before."""
    low, high = 0, (await geth.head()).number
    while low < high:
        middle = (low + high + 1) // 2
        block = await geth.at(middle)
        if block is not None and block.height <= height:
            low = middle
        else:
            high = middle - 1
    found = await geth.at(low)
    if found is None:
        raise ExecutionError(f"geth does not have block {low} of its own chain")
    return found


async def _is_ahead(geth: Geth, block: Head, head: Head) -> bool:
    """Returns whether the block is in geth's chain, at or below `head`."""
    if block.number > head.number:
        return False
    own = await geth.at(block.number)
    return own is not None and own.hash == block.hash


async def is_ahead(geth: Geth, block: Head) -> bool:
    """Returns whether the block is in geth's chain, at or below its head."""
    return await _is_ahead(geth, block, await geth.head())


async def rewind(geth: Geth, block: Head) -> None:
    """Removes all blocks above `block` from geth's chain. A normal change of the head cannot do this, as geth does not
    go back behind a final block.

    Raises:
        ExecutionError: geth did not go back to the block.
    """
    await geth.set_head(block.number)
    if not await geth.moves_to(block.hash):
        head = await geth.head()
        raise ExecutionError(f"geth should have gone back to block {block.number}, but is at {head.number}")


async def fetch(geth: Geth, block_hash: str, *, timeout: float) -> bool:
    """Makes geth fetch a block and all missing ones before it from its peers, and make it the head. Returns False after
    `timeout` seconds without progress.

    The block can be trusted by its hash, because the validators decided it, and all earlier blocks follow from it.
    """
    progress, since = None, time.monotonic()
    while not await geth.moves_to(block_hash, final=False):
        now = ((await geth.head()).number, await geth.syncing())
        if now != progress:
            progress, since = now, time.monotonic()
        elif time.monotonic() - since > timeout:
            return False
        await asyncio.sleep(_PEER_RETRY)
    return True


async def fetch_before_recovery(ipc: Path, recovery: Recovery) -> None:
    """Makes geth fetch the blocks before a recovery from its peers. It cannot execute the recovery block itself.

    Raises:
        NewStartError: geth has them, so that the next start adds the recovery block.
        ExecutionError: no peer has them.
    """
    geth = await Geth.connect(ipc)
    try:
        await activate_head(geth)
        if not await fetch(geth, recovery.block_hash, timeout=_PATIENCE_BELOW_BASE):
            raise ExecutionError(
                f"no peer has the blocks up to {recovery.block}, after which the chain was recovered",
                hint="start the other nodes",
            )
    finally:
        await geth.close()
    raise NewStartError(f"geth has the blocks up to {recovery.block}: restarting the node to add the recovery block")


async def restore(geth: Geth, store: BlockStore, target: Head, log: LogFunction) -> None:
    """Restores geth's head to `target`, the last committed block: forward with its own blocks, CometBFT's or its
    peers', or back.

    Raises:
        ExecutionError: none of these ways worked.
    """
    head = await geth.head()
    if head.hash == target.hash:
        return
    known = await geth.find(target.hash)
    if known is not None:
        if await _is_ahead(geth, known, head):
            await rewind(geth, known)
            return
        if await geth.moves_to(known.hash):
            return
    head = await move_to_highest(geth, head, highest=target.height)
    log("WARN", f"geth is at block {head.number}, not {target.number}: CometBFT sends the missing blocks")
    missing = "some blocks"
    try:
        await _replay(geth, store, head, target)
    except GethGoneError:
        raise
    except RpcError as error:
        missing = error.message
    if await geth.moves_to(target.hash):
        return
    log("WARN", f"{missing}: fetching them from geth's peers")
    if not await fetch(geth, target.hash, timeout=_PEER_TIMEOUT):
        raise ExecutionError(
            f"geth lost the blocks after number {(await geth.head()).number}, and neither CometBFT nor a peer has"
            f" the blocks up to {target.number} ({missing})"
        )


async def _replay(geth: Geth, store: BlockStore, head: Head, target: Head) -> None:
    last, since_move = head.hash, 0
    async for payload in store.payloads(head.height + 1, target.height):
        verdict = await geth.execute(payload)
        if not verdict.valid and not verdict.invalid and await geth.moves_to(last):
            # geth does not execute a block that it still has, even if the state after it was lost. It does so when the
            # block becomes its head.
            verdict = await geth.execute(payload)
        if verdict.invalid:
            raise ExecutionError(
                f"geth rejects block {payload.number}, which the validators decided at height {payload.height}:"
                f" {verdict.reason}"
            )
        if not verdict.valid:
            return  # the block does not follow geth's chain
        last, since_move = payload.hash, since_move + 1
        if since_move == _MOVE_INTERVAL:
            since_move = 0
            await geth.moves_to(last)


# Decided blocks from CometBFT's database, over its RPC socket.


_TIMEOUT = 10.0  # seconds
_WHERE = "CometBFT"


class BlockStore(Protocol):
    """Decided blocks, by consensus height."""

    def payloads(self, first: int, last: int) -> AsyncIterator[Payload]:
        """Yields the payloads that were decided at the heights `first` to `last`, in order. Skips heights without a
        block.

        Raises:
            RpcError: the database cannot be read, or lacks one of these heights.
        """
        ...


class CometBlockStore:
    """Database of the CometBFT with the RPC socket `socket`, which answers only after it has started completely."""

    def __init__(self, socket: Path, decode: Callable[[bytes], Payload]) -> None:
        """Creates the reader. `decode` raises a ValueError for invalid payloads."""
        self._socket = socket
        self._decode = decode

    async def payloads(self, first: int, last: int) -> AsyncIterator[Payload]:
        """See `BlockStore`."""
        async with comet_session(self._socket, timeout=_TIMEOUT) as comet:
            for height in range(first, last + 1):
                for transaction in await _transactions(comet, height):
                    yield self._payload(transaction, height)

    def _payload(self, transaction: str, height: int) -> Payload:
        try:
            return self._decode(base64.b64decode(transaction, validate=True))
        except ValueError as error:
            raise RpcError(f"{_WHERE}: height {height}: not a payload ({error})") from None


async def _transactions(comet: CometSession, height: int) -> list[str]:
    result = result_of(await comet.ask("block", height=str(height)), f"block {height}", _WHERE)
    with expecting(f"{_WHERE}: block {height}"):
        if result["block"] is None:
            raise RpcError(f"{_WHERE}: block {height} is not in the database")
        return list(result["block"]["data"]["txs"] or [])


# Delays JSON-RPC until geth is at the last committed block again.
#
# A geth that was killed is up to 128 blocks behind when it restarts. Until the bridge and CometBFT have sent it these
# blocks, it would answer from an old state, and report that it is in sync.


_HEAD_POLL = 0.05  # seconds


async def serve(context: TaskContext) -> None:
    """Creates the file `CAUGHT_UP` once geth has the last block that was committed before the start, or a repair."""
    mark = context.directory / CAUGHT_UP
    mark.unlink(missing_ok=True)
    remembered = CommittedFile(context.directory / COMMITTED_FILE)
    last = None if remembered.is_empty else remembered.last
    context.ready()
    for block in filter(None, (last, read_committed(context.directory / REPAIRED_AT))):
        await _wait_for_block(context.directory / GETH_IPC, block, context.log)
    (context.directory / REPAIRED_AT).unlink(missing_ok=True)
    mark.parent.mkdir(exist_ok=True)
    mark.touch()
    await asyncio.Event().wait()


async def _wait_for_block(ipc: Path, last: Committed, log: LogFunction) -> None:
    """Waits until geth's head is at that block or above."""
    is_logged = False
    while True:
        try:
            geth = await Geth.connect(ipc)
            try:
                while True:
                    head = await geth.head()
                    # A height may have no block, so the last block may have an earlier height.
                    if head.hash == last.hash or head.height >= last.height:
                        return
                    if not is_logged:
                        log("INFO", f"geth restarted at block {head.number}: JSON-RPC opens once geth has caught up")
                        is_logged = True
                    await asyncio.sleep(_HEAD_POLL)
            finally:
                await geth.close()
        except RpcError:
            await asyncio.sleep(GETH_RETRY)  # geth is still starting
