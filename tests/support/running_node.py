"""A node that runs inside the test, as in the node program."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator

from quorumkit.node.node import Node


@contextlib.asynccontextmanager
async def run_node(node: Node, *, timeout: float) -> AsyncIterator[None]:
    """Runs the node during the block, with a timeout in seconds, and then stops it."""
    running = asyncio.create_task(node.run())
    try:
        async with asyncio.timeout(timeout):
            yield
    finally:
        await node.stop()
        running.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await running
