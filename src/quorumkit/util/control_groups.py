"""Reads the memory limits of Linux's control groups."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable
from pathlib import Path

CONTAINER_LIMITS = (Path("/sys/fs/cgroup/memory.max"), Path("/sys/fs/cgroup/memory/memory.limit_in_bytes"))
"""Files with a container's own memory limit, for both versions of control groups."""


def container_limit(limits: Iterable[Path] = CONTAINER_LIMITS) -> int | None:
    """Returns this container's memory limit in bytes. Without a limit, it is None or more than the machine has."""
    for path in limits:
        with contextlib.suppress(OSError, ValueError):
            return int(path.read_text())
    return None


def process_limit(groups: Path = Path("/proc/self/cgroup"), limits: Iterable[Path] = CONTAINER_LIMITS) -> int | None:
    """Like `container_limit`, but returns the lowest limit of this process's group and the groups above it, such as
    that of a systemd unit."""
    own = {Path()}
    with contextlib.suppress(OSError, ValueError):
        for line in groups.read_text(encoding="utf-8").splitlines():
            _, controllers, name = line.split(":", 2)
            if controllers in ("", "memory"):
                path = Path(name.lstrip("/"))
                own |= {path, *path.parents}
    found = (container_limit([top.parent / group / top.name]) for top in limits for group in own)
    return min(filter(None, found), default=None)
