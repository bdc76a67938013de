"""Counts the payloads of this node that a party has missed, and reminds the party until it has them.

The payloads need no queue of their own, as they are among this node's offers to the party (see `recovery`).
"""

from __future__ import annotations

import asyncio
import logging
import time

from quorumkit.tm.parties import Parties
from quorumkit.tm.peer_http import describe
from quorumkit.tm.recovery import Recovery
from quorumkit.tm.store import Store

_REMINDER_INTERVAL = 1.0

log = logging.getLogger(__name__)


class Backlog:
    """The backlog of each party. All methods can raise StoreError."""

    def __init__(self, store: Store, parties: Parties, recovery: Recovery) -> None:
        self._store = store
        self._parties = parties
        self._recovery = recovery
        self._reminding: dict[bytes, asyncio.Task[None]] = {}

    def of_members(self) -> dict[bytes, tuple[int, int]]:
        """Returns the number of payloads that each member lacks, and since when, in seconds since 1970."""
        return {party: (count, since) for party, count, since in self._store.backlog() if self._parties.peer_of(party)}

    async def add(self, party: bytes, count: int) -> None:
        """Records that a party has missed payloads, which must be in the store."""
        await self._store.add_backlog(party, count, int(time.time()))
        self.resume()

    def resume(self) -> None:
        """Starts reminding the members that have a backlog."""
        for party in self.of_members():
            if party not in self._reminding or self._reminding[party].done():
                self._reminding[party] = asyncio.create_task(self._remind(party))

    async def close(self) -> None:
        for task in self._reminding.values():
            task.cancel()
        await asyncio.gather(*self._reminding.values(), return_exceptions=True)

    async def _remind(self, party: bytes) -> None:
        while True:
            try:
                while backlog := self.of_members().get(party):
                    now = int(time.time())
                    # The goal stays fixed, as a party never reaches the last offer of a busy node.
                    goal = await self._recovery.last_offer(party)
                    while not await self._recovery.remind(party, goal):  # noqa: ASYNC110  another node has the state
                        await asyncio.sleep(_REMINDER_INTERVAL)
                    await self._store.reduce_backlog(party, backlog[0], now)
                return
            except Exception as error:  # the node works meanwhile
                log.debug("%s still lacks payloads: %s", self._parties.describe(party), describe(error))
            await asyncio.sleep(_REMINDER_INTERVAL)
