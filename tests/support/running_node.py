"""A node that runs inside the test, as in the node program."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator

from quorumkit.node.node import Node


@contextlib.asynccontextmanager
async def carried(node: Node, *, timeout: float) -> AsyncIterator[None]:
    """While the block runs, which may take so many seconds; then the node is stopped."""
    running = asyncio.create_task(node.run())
    try:
        async with asyncio.timeout(timeout):
            yield
    finally:
        await node.stop()
        running.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await running
