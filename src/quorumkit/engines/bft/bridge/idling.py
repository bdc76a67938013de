"""Lets a chain without transactions sleep until its next empty block is due (`consensus.empty_block_period`).

CometBFT always begins another height after one that changed the application hash, and otherwise sleeps until its
mempool has an entry. So a proposer whose pool is empty after a block proposes a height without a block, and the chain
sleeps. Any node can then ask for a block with a wake-up (`mempool.py`). It does so if it has a transaction, if its own
period for empty blocks is over, or if it has just started and needs a new block to know that it is in sync.

The period is therefore no rule of consensus: if nodes have different periods, the shortest one applies.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

from quorumkit.engines.bft.bridge.engine_api import Head, Payload, geth_rpc
from quorumkit.engines.bft.paths import GETH_IPC, IDLE
from quorumkit.engines.bft.rules import rules_contract
from quorumkit.engines.bft.validators.validator_contract import bloom_bits
from quorumkit.errors import RpcError
from quorumkit.model.rules import EMPTY_BLOCK_PERIOD, empty_block_period
from quorumkit.util.files import write_atomic


class Idling:
    """Knows whether one node's chain may sleep, whether it does, and when the node needs the next block."""

    def __init__(self, directory: Path, *, chain_id: int, period: float, configured: int) -> None:
        """`period` is the time between blocks, and `configured` the spec's period for empty blocks, in seconds."""
        self._directory = directory
        self._rules = rules_contract.address(chain_id)
        self._bloom = bloom_bits(self._rules)
        self._block_period = period
        self._configured = configured
        self.period = empty_block_period(voted=0, configured=configured, period=period)
        """Seconds between empty blocks; None if every period has a block."""
        self._voted_at: str | None = None
        """Hash of the newest block at which `period` is known to be right."""
        self._last_block: float | None = None
        """Time of the last block (`time.monotonic`); None until the node has taken part in one."""
        self._asleep = asyncio.Event()
        (directory / IDLE).unlink(missing_ok=True)

    def may_sleep(self, head: Head, height: int) -> bool:
        """Returns whether that height may have no block. Only the height after a block may, so that a wake-up always
        leads to a block."""
        return self.period is not None and head.number > 0 and head.height == height - 1

    async def on_block(self, payload: Payload, *, took_part: bool) -> None:
        """Notes a committed block. `took_part` is False for a block that the node got while it caught up."""
        if took_part or self._last_block is not None:
            self._last_block = time.monotonic()
        if self._asleep.is_set():
            self._asleep.clear()
            (self._directory / IDLE).unlink(missing_ok=True)
        may_have_vote = int(payload.fields["logsBloom"], 16) & self._bloom == self._bloom
        if may_have_vote or self._voted_at != payload.parent_hash:
            await self.read_vote(payload.hash)
        else:
            self._voted_at = payload.hash

    def on_sleep(self, head: Head, *, clock_offset: float) -> None:
        """Notes a height without a block. `clock_offset` is network time minus the wall clock, in seconds."""
        self._asleep.set()
        content = json.dumps({"block_time": head.timestamp, "clock_offset": round(clock_offset, 3)})
        with contextlib.suppress(OSError):  # calls then run at the time of the last block
            write_atomic(self._directory / IDLE, content.encode() + b"\n", durable=False)

    async def read_vote(self, block_hash: str) -> None:
        """Reads the period that the validators have voted for. If geth does not answer, the next block tries again."""
        data = rules_contract.call("parameter", rules_contract.encode_name(EMPTY_BLOCK_PERIOD))
        with contextlib.suppress(RpcError):
            async with await geth_rpc(self._directory / GETH_IPC) as geth:
                result = await geth.call("eth_call", {"to": self._rules, "data": data}, "latest")
            voted = int.from_bytes(bytes.fromhex(result[2:]))  # the result is empty without the contract
            self.period = empty_block_period(voted=voted, configured=self._configured, period=self._block_period)
            self._voted_at = block_hash

    async def wanted(self, pending: Callable[[], Awaitable[int]]) -> int:
        """Returns a number above 0 if the chain sleeps although this node needs a block. `pending` counts the
        transactions in geth's pool."""
        if not self._asleep.is_set():
            return 0
        return await pending() if self._seconds_left() > 0 else 1

    async def wait(self, transaction: Callable[[], Awaitable[None]]) -> None:
        """Waits until `wanted` may have changed. `transaction` waits for a transaction in geth's pool."""
        if not self._asleep.is_set():
            await self._asleep.wait()
            return
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._seconds_left()):
                await transaction()

    def _seconds_left(self) -> float:
        """Returns the time until the next empty block is due."""
        if self._last_block is None or self.period is None:
            return 0.0
        return self._last_block + self.period - time.monotonic()
