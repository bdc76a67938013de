"""Finds out whether the payload store works, and has it rebuilt if that loses nothing."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import random
import sqlite3
import time
from pathlib import Path

from aiohttp import web

from quorumkit.tm.errors import StoreError
from quorumkit.tm.store import Store

_MIN_REST = 60.0  # seconds
_REST_FACTOR = 1000
"""Ratio of the pause after reading all pages to the processor time that it took."""

log = logging.getLogger(__name__)


class StoreProbe:
    """Each probe writes to the store and reads its next payloads, so that in time all are read."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._position: int | None = None
        self._pages_due = self._rebuild_due = 0.0
        self._running: asyncio.Task[None] | None = None

    async def answer(self, request: web.BaseRequest, _: bytes) -> web.Response:
        return web.json_response(await self.health(thorough="thorough" in request.query))

    async def health(self, *, thorough: bool = False) -> dict[str, str | None]:
        """Returns `damage`, which needs a repair, and `failure`, such as a full disk. A `thorough` probe reads all
        pages, even if they are not due."""
        while thorough and self._running is not None and not self._running.done():
            await asyncio.wait([self._running])
        if self._running is None or self._running.done():
            self._running = asyncio.create_task(self._probe(thorough))
        await asyncio.shield(self._running)  # a rebuild must not end with the request
        return {"damage": self._store.damage, "failure": self._store.failure}

    async def _probe(self, thorough: bool) -> None:
        store = self._store
        with contextlib.suppress(StoreError):  # the store has noted it
            if not store.damage:
                await store.try_writing()
                if self._position is None:  # so that a node that often restarts reads all payloads too
                    first = store.hashes_after(0, 1)
                    self._position = random.randint(first[0][0], store.next_number()) if first else 0  # noqa: S311
                self._position = store.verify_after(self._position) or store.verify_after(0)
                if thorough or time.monotonic() >= self._pages_due:
                    damage, seconds = await asyncio.to_thread(_check_pages, store.path)
                    store.damage = store.damage or damage
                    self._pages_due = time.monotonic() + max(_MIN_REST, _REST_FACTOR * seconds)
        if (damage := store.damage) and time.monotonic() >= self._rebuild_due:
            began = time.process_time()
            if await store.rebuild():
                log.warning("the payload store was damaged (%s), and is rebuilt without a loss", damage)
            else:
                self._rebuild_due = time.monotonic() + max(_MIN_REST, _REST_FACTOR * (time.process_time() - began))


def _check_pages(path: Path) -> tuple[str | None, float]:
    """Returns the first damage, and the processor time in seconds. A new connection has no pages in its cache."""
    began = time.thread_time()
    try:
        with contextlib.closing(sqlite3.connect(f"{path.absolute().as_uri()}?mode=ro", uri=True)) as connection:
            connection.execute("SELECT 1 FROM payload LIMIT 1")  # an empty file passes the check
            found = connection.execute("PRAGMA quick_check(1)").fetchone()[0].splitlines()[-1]
    except sqlite3.Error as error:
        found = str(error)
    return None if found == "ok" else found, time.thread_time() - began
