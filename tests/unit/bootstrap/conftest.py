"""Fixtures for tests of the exchange."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest

from support import ports
from support.exchange_nodes import TIMEOUT, ExchangeNodes


@pytest.fixture
def free_ports() -> Callable[[int], list[int]]:
    return ports.free_ports


@pytest.fixture
def exchange_nodes(tmp_path: Path, free_ports: Callable[[int], list[int]]) -> Callable[..., Any]:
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
