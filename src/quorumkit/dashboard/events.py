"""Reads a contract's events, or an account's transfers, over the whole chain, in windows of blocks.

`eth_getLogs` has no pages, but the nodes' log index makes it cheap for blocks without matches. So a window grows while
it finds few events, and shrinks when it finds many or a node refuses it.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncGenerator, AsyncIterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain
from typing import Any

from quorumkit.dashboard.clients import Clients
from quorumkit.errors import RpcError
from quorumkit.ethereum.client_errors import LOST_BLOCKS, is_one_of
from quorumkit.ethereum.rpc import PRUNED_HISTORY, UNAUTHORIZED, Client, expecting, quantity

PAGE = 25
"""Events in one page."""

PAGE_TIME = 3.0
"""Seconds after which a page is returned although it is not full, so that the viewer sees progress."""

_FIRST_WINDOW, _MAX_WINDOW = 8, 2**17  # blocks
_WINDOW_EVENTS = 2_000  # number of events that a window should have at most
_WINDOW_TIME = 1.0  # seconds that a window should take at most

Log = dict[str, Any]
"""A log as in JSON-RPC."""

Filter = Mapping[str, Any]
"""The address or topics of `eth_getLogs`."""


@dataclass(frozen=True, order=True)
class Position:
    """The place of an event in a history."""

    block: int
    index: int
    """Among the history's events in that block. Nodes number private logs differently, so `logIndex` would not do."""


@dataclass(frozen=True)
class Event:
    """A log, and its place."""

    position: Position
    log: Log


@dataclass(frozen=True)
class Source:
    """A node to read from, and its newest block. That of a denied party may be old."""

    client: Client
    head: int


class History:
    """The events that match one of some filters, up to the block `head`. Create it with `history`."""

    def __init__(self, filters: Sequence[Filter], sources: Sequence[Source]) -> None:
        self._filters = filters
        self._sources = sorted(sources, key=lambda source: -source.head)
        self.head = self._sources[0].head

    async def page(self, before: Position | None) -> tuple[list[Event], Position | None]:
        """Returns the newest events before a position, the newest first, and the position for the next page, if any."""
        found: list[Event] = []
        first = 0
        deadline = time.monotonic() + PAGE_TIME
        last = self.head if before is None else min(self.head, before.block - (before.index == 0))
        async with contextlib.aclosing(self._windows(last, newest_first=True)) as windows:
            async for first, events in windows:
                found += [event for event in reversed(events) if before is None or event.position < before]
                if len(found) > PAGE:
                    return found[:PAGE], found[PAGE - 1].position
                if first > 0 and time.monotonic() > deadline:
                    break
        return found, Position(first, 0) if first else None

    async def newest(self) -> AsyncGenerator[tuple[int, list[Event]]]:
        """Yields the lowest block that was searched and the events found, in portions, the newest first. Ends after
        `PAGE_TIME`."""
        deadline = time.monotonic() + PAGE_TIME
        async with contextlib.aclosing(self._windows(self.head, newest_first=True)) as windows:
            async for first, events in windows:
                yield first, events[::-1]
                if time.monotonic() > deadline:
                    return

    async def all(self) -> AsyncGenerator[list[Event]]:
        """Yields all events in portions, the oldest first."""
        async with contextlib.aclosing(self._windows(self.head, newest_first=False)) as windows:
            async for _, events in windows:
                yield events

    async def add_times(self, events: Sequence[Event]) -> None:
        """Sets `blockTimestamp` in the logs of clients that do not report it."""
        times: dict[str, str] = {}
        for log in (event.log for event in events if not event.log.get("blockTimestamp")):
            if (number := log["blockNumber"]) not in times:
                with expecting("eth_getBlockByNumber"):
                    block = await self._sources[0].client.call("eth_getBlockByNumber", number, False)
                    times[number] = block["timestamp"]
            log["blockTimestamp"] = times[number]

    async def _windows(self, high: int, *, newest_first: bool) -> AsyncGenerator[tuple[int, list[Event]]]:
        """Yields the first block and the events of each window, until the blocks from 0 to `high` are covered. A
        search from the newest block ends where a node's history does, so only the next page has that error."""
        low, size, newest = 0, _FIRST_WINDOW, high
        while low <= high:
            first, last = (max(low, high - size + 1), high) if newest_first else (low, min(high, low + size - 1))
            began = time.monotonic()
            try:
                events = await self._read(first, last)
            except RpcError as error:
                is_gone = error.code == PRUNED_HISTORY or is_one_of(error, LOST_BLOCKS)
                if first == last < newest and newest_first and is_gone:
                    return
                if first == last or error.code == UNAUTHORIZED:
                    raise
                size = max(1, (last - first + 1) // 8)
                continue
            load = max(len(events) / _WINDOW_EVENTS, (time.monotonic() - began) / _WINDOW_TIME)
            size = min(_MAX_WINDOW, size * 4) if load < 1 / 4 else max(1, int(size / load))
            low, high = (low, first - 1) if newest_first else (last + 1, high)
            yield first, events

    async def _read(self, first: int, last: int) -> list[Event]:
        """Returns the events of some blocks. A party has only those of the time in which it was a party, so each
        transaction's events come from the first source that has any."""
        sources = [source for source in self._sources if source.head >= first]
        answers = await asyncio.gather(*(self._logs(each, first, min(last, each.head)) for each in sources))
        by_transaction: dict[tuple[int, int], list[Log]] = {}
        with expecting("eth_getLogs"):
            for logs in answers:
                own: dict[tuple[int, int], list[Log]] = {}
                for log in logs:
                    own.setdefault((int(log["blockNumber"], 16), int(log["transactionIndex"], 16)), []).append(log)
                by_transaction = own | by_transaction
        events: list[Event] = []
        for (block, _), logs in sorted(by_transaction.items()):
            start = events[-1].position.index + 1 if events and events[-1].position.block == block else 0
            events += [Event(Position(block, index), log) for index, log in enumerate(logs, start)]
        return events

    async def _logs(self, source: Source, first: int, last: int) -> list[Log]:
        """Returns the logs of one node, each once: a transfer to oneself matches two filters."""
        blocks = {"fromBlock": hex(first), "toBlock": hex(last)}
        answers = [await source.client.call("eth_getLogs", {**each, **blocks}) for each in self._filters]
        with expecting("eth_getLogs"):
            if len(answers) == 1:
                return list(answers[0])
            by_place = {(int(log["blockNumber"], 16), int(log["logIndex"], 16)): log for log in chain(*answers)}
            return [by_place[place] for place in sorted(by_place)]


@contextlib.asynccontextmanager
async def history(clients: Clients, filters: Sequence[Filter], holders: Sequence[str]) -> AsyncIterator[History]:
    """Opens a history. `holders` are the nodes that have its private events; none if all are public.

    Raises:
        RpcError: a node does not answer.
    """
    async with contextlib.AsyncExitStack() as stack:

        async def source(name: str) -> Source:
            client = await stack.enter_async_context(clients.alone(name))
            return Source(client, quantity(await client.call("eth_blockNumber"), "eth_blockNumber", name))

        yield History(filters, [await source(name) for name in holders or [await clients.answering()]])
