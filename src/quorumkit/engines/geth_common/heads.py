"""Follows the new heads of a running geth."""

from __future__ import annotations

import asyncio
import contextlib
import time
from datetime import UTC, datetime
from typing import Protocol

from quorumkit.engines.base import ClientEvents
from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import IpcRpc
from quorumkit.model.health import CLOCK_OFF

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
