"""Sends requests to one node's client, and switches to another if it is gone or behind."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

from quorumkit.dashboard.health import BEHIND
from quorumkit.dashboard.nodes import Nodes
from quorumkit.errors import QuorumkitError, RpcError
from quorumkit.ethereum.rpc import Rpc
from quorumkit.model.node_status import NodeStatus

CONCURRENCY = 8
"""Maximum number of simultaneous requests for all viewers."""

_TRIES = 3

T = TypeVar("T")


class Clients:
    """Clients of one network, any of which can answer."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        self._rpc: Rpc | None = None
        self._name = ""
        self._room = asyncio.Semaphore(CONCURRENCY)
        self._connecting = asyncio.Lock()

    async def call(self, method: str, *params: Any) -> Any:
        """Sends a request to a suitable node, and returns the result.

        Raises:
            RpcError: the client refused (`code` is set), or no node answers.
        """
        async with self._room:
            failure = RpcError("no node can be asked now")
            for _ in range(_TRIES):
                rpc = await self._connected()
                try:
                    return await rpc.call(method, *params)
                except RpcError as error:
                    if error.code is not None:
                        raise
                    failure = error
                    await self._drop(rpc)
            raise failure

    async def ask_each(self, method: str, *params: Any) -> dict[str, Any]:
        """Sends a request to every node. Returns the results by name, without failed nodes."""
        return await self.on_each(lambda rpc: rpc.call(method, *params))

    async def on_each(self, read: Callable[[Rpc], Awaitable[T]]) -> dict[str, T]:
        """Runs `read` with a connection to every node. Returns the results by name, without failed nodes."""

        async def ask(name: str) -> T:
            async with self._room, await self._nodes.connect(name) as rpc:
                return await read(rpc)

        names = [status.name for status in self._nodes.statuses if status.started]
        answers = await asyncio.gather(*map(ask, names), return_exceptions=True)
        return {name: each for name, each in zip(names, answers, strict=True) if not isinstance(each, BaseException)}

    async def close(self) -> None:
        if self._rpc is not None:
            await self._drop(self._rpc)

    async def _connected(self) -> Rpc:
        async with self._connecting:
            fit = self._fit()
            if self._rpc is not None and self._name in fit:
                return self._rpc
            if self._rpc is not None:
                await self._drop(self._rpc)
            failure: QuorumkitError = RpcError("no node is in sync, so none can be asked")
            for name in fit:
                try:
                    self._rpc = await self._nodes.connect(name)
                except QuorumkitError as error:
                    failure = error
                else:
                    self._name = name
                    return self._rpc
            raise RpcError(failure.message)

    def _fit(self) -> list[str]:
        """Returns suitable nodes, the best first: observers before validators, to spare these."""
        started = [status for status in self._nodes.statuses if status.started and status.block is not None]
        highest = max((status.block or 0 for status in started), default=0)

        def rank(status: NodeStatus) -> tuple[bool, bool, int]:
            return not status.ready, status.role == "validator", -status.ordinal

        return [status.name for status in sorted(started, key=rank) if (status.block or 0) >= highest - BEHIND]

    async def _drop(self, rpc: Rpc) -> None:
        if self._rpc is rpc:
            self._rpc = None
        await rpc.close()
