"""Keeps the newest blocks. Node programs report new heads, so only the blocks themselves are requested."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping
from dataclasses import asdict, dataclass, replace
from typing import Any

from quorumkit.dashboard.clients import Clients
from quorumkit.dashboard.view import View
from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import PRUNED_HISTORY, expecting, final_block
from quorumkit.model.consensus import consensus_of

MAX_BLOCKS = 240
"""Number of blocks to keep for new viewers."""

_DEEPEST = 64
"""Maximum number of replaced blocks to read again after a fork."""

_RETRY_DELAY = 1.0  # seconds


@dataclass(frozen=True)
class Block:
    """Block as one row of the page."""

    number: int
    hash: str
    parent: str
    time: int
    """Timestamp of the block, in seconds since 1970."""
    seen: float | None
    """Time when the block was first seen; None for blocks from before the dashboard's start."""
    proposer: str | None
    """Address of the proposer, in lower case."""
    gas: int
    gas_limit: int
    transactions: int
    size: int
    final_after: float | None = None
    """Seconds from the block's timestamp until it was known to be final; None if unknown."""

    def to_json(self) -> dict[str, Any]:
        return asdict(self)


def block_of(value: Mapping[str, Any], consensus: str, *, seen: float | None = None) -> Block:
    """Parses a block from JSON-RPC, with transactions or only their hashes.

    Raises:
        RpcError: the value is not a block.
    """
    with expecting("eth_getBlock"):
        return Block(
            number=int(value["number"], 16),
            hash=str(value["hash"]),
            parent=str(value["parentHash"]),
            time=int(value["timestamp"], 16),
            seen=seen,
            proposer=consensus_of(consensus).proposer(value),
            gas=int(value["gasUsed"], 16),
            gas_limit=int(value["gasLimit"], 16),
            transactions=len(value["transactions"]),
            size=int(value.get("size", "0x0"), 16),
        )


class Blocks:
    """Newest blocks, updated by `follow`."""

    def __init__(self, view: View, clients: Clients) -> None:
        self._view = view
        self._clients = clients
        self._changes = view.changes
        self._rows: dict[int, tuple[int, Block]] = {}
        """Blocks by number, with the edition in which each was added."""
        self._edition = 0
        self.final: int | None = None
        """Number of the newest final block, if known."""
        self.error: RpcError | None = None
        """The error after two failed reads of the blocks in a row. One failure is usual when a node restarts."""

    @property
    def newest(self) -> Block | None:
        return self._rows[max(self._rows)][1] if self._rows else None

    def since(self, edition: int) -> tuple[int, list[Block]]:
        """Returns the current edition, and the blocks that were added or replaced since an edition (0: all)."""
        return self._edition, [block for put, block in sorted(self._rows.values(), key=_row_number) if put > edition]

    async def follow(self) -> None:
        """Reads new blocks until it is cancelled."""
        seen, failures = -1, 0
        while True:
            await self._changes.after(seen)
            seen = self._changes.count
            try:
                if (head := self._head()) is not None and not self._has(*head):
                    await self._fetch(*head)
            except RpcError as error:
                failures += 1
                self._report(error if failures > 1 and any(status.ready for status in self._view.statuses) else None)
                await asyncio.sleep(_RETRY_DELAY)
                seen = -1
            else:
                failures = 0
                self._report(None)

    def _report(self, error: RpcError | None) -> None:
        before, self.error = self.error, error
        if str(before) != str(error):
            self._changes.notify()

    def _head(self) -> tuple[int, str | None] | None:
        heads = [(status.block, status.block_hash) for status in self._view.statuses if status.block is not None]
        return max(heads, key=lambda head: head[0]) if heads else None

    def _has(self, number: int, block_hash: str | None) -> bool:
        return number in self._rows and block_hash in (None, self._rows[number][1].hash)

    async def _fetch(self, number: int, block_hash: str | None) -> None:
        """Reads the missing blocks up to the head. If the head is lower than before, the chain is a different one."""
        newest = self.newest
        is_live = newest is not None
        first = max(0, number - MAX_BLOCKS + 1, min(max(self._rows, default=-1) + 1, number))
        head = await self._ask(hex(number))  # alone, so that a node that refuses is not asked for all the others
        found = [*await asyncio.gather(*(self._ask(hex(each)) for each in range(first, number))), head]
        seen = time.time() if is_live and len(found) < MAX_BLOCKS // 2 else None
        for value in found:
            if value is not None:
                self._put(block_of(value, self._view.about.consensus, seen=seen))
        await self._mend(first)
        self._rows = {each: row for each, row in self._rows.items() if number - MAX_BLOCKS < each <= number}
        self._settle(await self._last_final(number))
        self._changes.notify()

    async def _mend(self, number: int) -> None:
        """Replaces blocks below a number that belong to an abandoned branch."""
        for each in range(number, max(number - _DEEPEST, 0), -1):
            if each not in self._rows or each - 1 not in self._rows:
                return
            if self._rows[each][1].parent == self._rows[each - 1][1].hash:
                return
            if (value := await self._ask(hex(each - 1))) is None:
                return
            self._put(block_of(value, self._view.about.consensus, seen=self._rows[each - 1][1].seen))

    def _put(self, block: Block) -> None:
        self._edition += 1
        self._rows[block.number] = self._edition, block

    async def _ask(self, number: str) -> Any:
        try:
            return await self._clients.call("eth_getBlockByNumber", number, False)
        except RpcError as error:
            if error.code != PRUNED_HISTORY:
                raise
            return None

    def _settle(self, final: int) -> None:
        """Marks all blocks up to a number as final now."""
        now = time.time()
        for _, block in list(self._rows.values()):
            if block.number <= final and block.seen is not None and block.final_after is None:
                self._put(replace(block, final_after=max(0.0, now - block.time)))
        self.final = final

    async def _last_final(self, newest: int) -> int:
        """Returns the last final block, as the client reports it or by the consensus rules."""
        named = await final_block(self._clients)
        if named is not None:
            return named
        validators = sum(status.role == "validator" for status in self._view.statuses)
        validators += self._view.unseen_validators
        return max(0, newest - consensus_of(self._view.about.consensus).replaceable_blocks(validators))


def _row_number(row: tuple[int, Block]) -> int:
    return row[1].number
