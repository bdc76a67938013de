"""Measures the size of each node's directory, its growth, and the days until its disk is full."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import shutil
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from pathlib import Path

from quorumkit.model.node_status import DiskUsage, NodeStatus
from quorumkit.util.files import write_atomic

SIZES = Path("data/disk-sizes.json")
"""The node's earlier sizes, so that its growth is known after a restart: a list of seconds since 1970 and bytes."""

_HOUR, _DAY = 3600, 86_400
_WINDOW = 7 * _DAY
"""Time over which growth is measured. A week has its quiet days, and many compactions of the databases."""
_INTERVAL, _FIRST_INTERVAL = 300.0, 1.0  # seconds between measurements; and while a node has none
_BLOCK = 512  # bytes, the unit of `st_blocks`

Nodes = Callable[[], Sequence[tuple[Path, NodeStatus]]]


async def follow_disks(nodes: Nodes) -> None:
    """Keeps `NodeStatus.disk` up to date, until it is cancelled. `nodes` returns the directories and statuses."""
    measured = float("-inf")
    while True:
        is_missing = any(status.ready and status.disk is None for _, status in nodes())
        if is_missing or time.monotonic() - measured > _INTERVAL:
            measured = time.monotonic()
            await asyncio.to_thread(measure, [each for each in nodes() if each[1].started], time.time())
        await asyncio.sleep(_FIRST_INTERVAL)


def measure(nodes: Sequence[tuple[Path, NodeStatus]], now: float) -> None:
    """Sets the statuses' `disk`. Nodes on one disk fill it together."""
    by_disk: dict[int, list[tuple[NodeStatus, int, int, int | None]]] = defaultdict(list)
    for directory, status in nodes:
        with contextlib.suppress(OSError):  # the directory is lost, which the node's state shows
            data, used = (directory / SIZES).parent, _size_of(directory)
            growth = _growth(directory / SIZES, used, now, is_in_sync=status.ready)
            by_disk[data.stat().st_dev].append((status, used, shutil.disk_usage(data).free, growth))
    for sharing in by_disk.values():
        total = sum(growth or 0 for *_, growth in sharing)
        for status, used, free, growth in sharing:
            status.disk = DiskUsage(used, free, growth, round(free / total, 1) if total else None)


def _size_of(directory: Path) -> int:
    """Returns the disk space that a directory takes. Its own entries may be links to other disks."""
    size = 0
    for top in (directory, *(each for each in directory.iterdir() if each.is_symlink())):
        for folder, _, names in os.walk(top):
            for name in names:
                with contextlib.suppress(OSError):  # deleted meanwhile
                    size += Path(folder, name).lstat().st_blocks * _BLOCK
    return size


def _growth(path: Path, used: int, now: float, *, is_in_sync: bool) -> int | None:
    """Returns the growth in bytes a day; None during the first hour. Records the size once an hour, and only while the
    node is in sync: a node that fetches the chain grows much faster than it will later."""
    try:
        sizes = [(float(when), int(size)) for when, size in json.loads(path.read_bytes()) if 0 <= now - when <= _WINDOW]
    except (OSError, ValueError, TypeError):
        sizes = []
    if is_in_sync and (not sizes or now - sizes[-1][0] >= _HOUR):
        with contextlib.suppress(OSError):  # the disk is full
            write_atomic(path, json.dumps([*sizes, (int(now), used)]).encode(), durable=False)
    if not sizes or now - sizes[0][0] < _HOUR:
        return None
    since, before = sizes[0]
    return max(0, round((used - before) * _DAY / (now - since)))
