"""Sends requests to the nodes' clients: to any one that is fit, or to each."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Collection
from typing import Any, TypeVar

from quorumkit.dashboard.view import View
from quorumkit.errors import QuorumkitError, RpcError
from quorumkit.ethereum.rpc import UNAUTHORIZED, Client, Rpc, expecting
from quorumkit.model.node_status import NodeStatus
from quorumkit.platforms.handle import ask_each

CONCURRENCY = 8
"""Maximum number of simultaneous requests for all viewers."""

_TRIES = 3  # nodes that do not answer, for one request

T = TypeVar("T")

_MAX_LAG = 3
"""Blocks that a node may be behind and still be read from, as blocks do not arrive everywhere at once."""


class Connection:
    """A connection to one node that opens when it is needed, and again after it was lost."""

    def __init__(self, connect: Callable[[], Awaitable[Rpc]]) -> None:
        self._connect = connect
        self._rpc: Rpc | None = None
        self._connecting = asyncio.Lock()

    async def call(self, method: str, *params: Any) -> Any:
        """See `Rpc.call`. Repeats the request if an older connection fails, as the node may have restarted since."""
        is_older = self._rpc is not None
        try:
            return await self._call(method, *params)
        except RpcError as error:
            if error.code is not None or not is_older:
                raise
        return await self._call(method, *params)

    async def aclose(self) -> None:
        rpc, self._rpc = self._rpc, None
        if rpc is not None:
            await rpc.close()

    async def _call(self, method: str, *params: Any) -> Any:
        async with self._connecting:
            try:
                rpc = self._rpc = self._rpc or await self._connect()
            except QuorumkitError as error:
                raise RpcError(error.message) from None
        try:
            return await rpc.call(method, *params)
        except RpcError as error:
            if error.code is None and self._rpc is rpc:
                await self.aclose()
            raise


class Clients:
    """Clients of one network, any of which can answer."""

    def __init__(self, view: View) -> None:
        self._view = view
        self._connections: dict[str, Connection] = {}
        self._last = ""
        """The node that answered last. It is asked first, so that successive answers agree."""
        self._room = asyncio.Semaphore(CONCURRENCY)

    async def call(self, method: str, *params: Any, among: Collection[str] | None = None) -> Any:
        """Sends a request to a suitable node, and returns the result; `among` names the nodes that can know it. Each
        node has its own API keys, so a node that refuses the key is passed over like one that does not answer.

        Raises:
            RpcError: the client refused (`code` is set), or no node answers.
        """
        async with self._room:
            failure, silent = RpcError("no node is in sync, so none can be asked"), 0
            for name in self._fit(among):
                try:
                    result = await self._connection(name).call(method, *params)
                except RpcError as error:
                    if error.code not in (None, UNAUTHORIZED):
                        raise
                    failure = error if failure.code is None else failure
                    silent += error.code is None
                    if silent == _TRIES:
                        break
                else:
                    self._last = name if among is None else self._last
                    return result
            raise failure

    async def answering(self) -> str:
        """Returns the name of a suitable node that answers. Raises like `call`."""
        await self.call("eth_blockNumber")
        return self._last

    async def ask_each(self, method: str, *params: Any) -> dict[str, Any]:
        """Sends a request to every node. Returns the results by name, without failed nodes."""
        return await self.on_each(lambda client: client.call(method, *params))

    async def on_each(self, read: Callable[[Client], Awaitable[T]]) -> dict[str, T]:
        """Runs `read` with a connection to every node. Returns the results by name, without failed nodes."""

        async def ask(name: str) -> T:
            async with self._room:
                with expecting(name):
                    return await read(self._connection(name))

        return (await ask_each(ask, [status.name for status in self._view.statuses if status.started])).answers

    def alone(self, name: str) -> contextlib.aclosing[Connection]:
        """Returns a connection of its own to a node, for answers so large that they could delay or break others."""
        return contextlib.aclosing(Connection(lambda: self._view.nodes.client(name)))

    async def close(self) -> None:
        await ask_each(lambda name: self._connections[name].aclose(), self._connections)

    def _connection(self, name: str) -> Connection:
        if name not in self._connections:
            self._connections[name] = Connection(lambda: self._view.nodes.client(name))
        return self._connections[name]

    def _fit(self, among: Collection[str] | None) -> list[str]:
        """Returns suitable nodes, the best first: observers before validators, to spare these."""
        started = [status for status in self._view.statuses if status.started and status.block is not None]
        started = [status for status in started if among is None or status.name in among]
        highest = max((status.block or 0 for status in started), default=0)

        def rank(status: NodeStatus) -> tuple[bool, bool, bool, int]:
            return not status.ready, status.name != self._last, status.role == "validator", -status.ordinal

        return [status.name for status in sorted(started, key=rank) if (status.block or 0) >= highest - _MAX_LAG]
