"""Keeps copies of a network in other directories from running at the same time.

Two nodes with the same key would double-sign, and their peers cannot tell them apart.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from pathlib import Path

from quorumkit.errors import NodeError, QuorumkitError
from quorumkit.model.advice import quoted
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_directory import directory_at
from quorumkit.platforms.copies import copies_among
from quorumkit.platforms.nodes import open_nodes
from quorumkit.platforms.reservations import open_reservations

# Copies of a network in other directories, with the same keys.
#
# Two nodes with the same key would double-sign, and their peers cannot tell them apart. So only one copy of a network
# may run. Volumes and claims that the copies share are not removed with one of them.


def reserve_start(directory: NetworkDirectory) -> None:
    """Reserves the start of this network for this process: no copy of it can start until the process has ended. After
    that, copies detect the running nodes themselves.

    Raises:
        NodeError: a copy of the network runs, or another process is about to start one.
    """
    with open_reservations(directory.path) as register:
        register.mine.starting = _own_stamp()
        starting = dict(register.starting)
    for copy in copies_among(directory, list(starting)):
        if _is_alive(starting[copy]) or asyncio.run(_is_running(copy)):
            raise NodeError(
                f"{directory.path}: has the same keys as {copy}, which is running",
                hint=f"stop it first: quorumkit down -d {quoted(copy)}; "
                "or create a new network: quorumkit init ANOTHER_DIR",
            )


async def _is_running(path: Path) -> bool:
    directory = directory_at(path)
    # Ignore a copy whose state is unknown, such as when Docker is not available.
    with contextlib.suppress(QuorumkitError, OSError):
        return await open_nodes(directory).is_running()
    return False


def _own_stamp() -> tuple[int, float]:
    import psutil

    return os.getpid(), psutil.Process().create_time()


def _is_alive(stamp: tuple[int, float] | None) -> bool:
    """Whether another process, which left this stamp, is still running."""
    import psutil

    if stamp is None or stamp == _own_stamp():
        return False
    with contextlib.suppress(psutil.Error):
        process = psutil.Process(stamp[0])
        return abs(process.create_time() - stamp[1]) < 1 and process.status() != psutil.STATUS_ZOMBIE
    return False
