"""Memory usage of the nodes' processes, and the memory limit of clients in containers."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterable
from pathlib import Path

import psutil

from quorumkit.model.node_status import NodeStatus
from quorumkit.util.control_groups import CONTAINER_LIMITS, container_limit

POLL_INTERVAL = 5.0
"""Minimum seconds between two measurements."""

CLIENTS_SHARE = 0.4


def clients_limit(limits: Iterable[Path] = CONTAINER_LIMITS) -> str | None:
    """The value of `GOMEMLIMIT` for clients in this container, in bytes; None if the container has no limit. By default
    Go lets garbage grow to the size of the live heap, and the kernel would kill a client that could still have freed
    memory."""
    limit = container_limit(limits)
    return None if limit is None else str(int(limit * CLIENTS_SHARE))


class MemoryUsage:
    """Measures the memory of the nodes' processes."""

    def __init__(self) -> None:
        self._measured = float("-inf")

    def fill(self, statuses: Iterable[NodeStatus]) -> None:
        """Updates the memory in the statuses, unless the last measurement is recent."""
        now = time.monotonic()
        if now - self._measured < POLL_INTERVAL:
            return
        self._measured = now
        for status in statuses:
            status.memory = {}
            for name, pid in status.processes.items():
                with contextlib.suppress(psutil.Error):
                    status.memory[name] = psutil.Process(pid).memory_info().rss
