"""Fixtures for tests of the exchange."""

from __future__ import annotations

import asyncio
import contextlib
import functools
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest

from quorumkit.ethereum import secp256k1
from quorumkit.membership import collect, inviting, maintain, peer_files, timeouts
from support import ports
from support.exchange_nodes import TIMEOUT, ExchangeNodes

_verify_once = functools.lru_cache(maxsize=4096)(secp256k1.verify_message)


@pytest.fixture(autouse=True)
def signatures_checked_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Reuses the result for the same key, signature and message. All nodes of a test check the same documents."""
    monkeypatch.setattr(secp256k1, "verify_message", _verify_once)


@pytest.fixture
def short_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shortens the pauses between a node's attempts, which last seconds."""
    monkeypatch.setattr(timeouts, "MAX_BACKOFF", 0.3)
    monkeypatch.setattr(collect, "ASK_AGAIN_DELAY", 0.2)
    monkeypatch.setattr(inviting, "_STEP_BACK", 0.2)
    for name in ("SYNC_PAUSE", "TROUBLED_INTERVAL"):
        monkeypatch.setattr(maintain, name, getattr(maintain, name) / 5)
    for name in ("FIRST_RESOLVE_INTERVAL", "RESOLVE_INTERVAL", "LATE_LOOKUP_TIMEOUT"):
        monkeypatch.setattr(peer_files, name, getattr(peer_files, name) / 5)


@pytest.fixture
def free_ports() -> Callable[[int], list[int]]:
    return ports.free_ports


@pytest.fixture
def exchange_nodes(tmp_path: Path, free_ports: Callable[[int], list[int]], short_pauses: None) -> Callable[..., Any]:
    """Returns a context manager that provides `total` nodes and kills the started nodes at its end."""

    @contextlib.asynccontextmanager
    async def provide(total: int = 3) -> AsyncIterator[ExchangeNodes]:
        nodes = ExchangeNodes(tmp_path, free_ports, total)
        try:
            async with asyncio.timeout(2 * TIMEOUT):
                yield nodes
        finally:
            await asyncio.gather(*(node.die() for node in nodes.participants if node.task))

    return provide
