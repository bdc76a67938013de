"""Free ports for tests and benchmarks."""

from __future__ import annotations

import contextlib
import fcntl
import functools
import os
import random
import socket
from pathlib import Path

# Both ranges are away from the first ports that networks choose, and below 32768, where outgoing connections begin
# (ip(7), ip_local_port_range).
_PORTS = range(12_000, 15_000)
_BLOCKS = range(15_000, 20_000)

_drawn: set[int] = set()
"""Ports reserved by this process, which its own locks do not exclude."""


def free_ports(count: int) -> list[int]:
    """Reserves that many distinct free ports on 127.0.0.1.

    A port is unbound until its server starts, and while the server restarts. So a process keeps its reservations until
    it exits, against other workers, other runs and benchmarks.
    """
    found: list[int] = []
    for port in random.sample(_PORTS, len(_PORTS)):
        if port not in _drawn and _is_free(port) and _keep(port):
            _drawn.add(port)
            found.append(port)
        if len(found) == count:
            return found
    raise RuntimeError(f"{len(found)} ports are free, not {count}")


def free_block(count: int) -> range:
    """Reserves that many consecutive free ports, like `free_ports`."""
    starts = _BLOCKS[: len(_BLOCKS) - count + 1 : count]
    for first in random.sample(starts, len(starts)):
        block = range(first, first + count)
        if _drawn.isdisjoint(block) and all(map(_is_free, block)) and _keep(first, count):
            _drawn.update(block)
            return block
    raise RuntimeError(f"no {count} consecutive ports are free")


def _is_free(port: int) -> bool:
    with socket.socket() as probe, contextlib.suppress(OSError):
        probe.bind(("127.0.0.1", port))
        return True
    return False


def _keep(port: int, count: int = 1) -> bool:
    """Locks one byte for each port in a shared file. The kernel unlocks them when the process exits."""
    try:
        fcntl.lockf(_locks(), fcntl.LOCK_EX | fcntl.LOCK_NB, count, port)
    except OSError:
        return False
    return True


@functools.cache
def _locks() -> int:
    # Not in the temporary directory, which may differ between runs that share this machine's ports.
    return os.open(Path(f"/tmp/quorumkit-test-ports-{os.getuid()}"), os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
