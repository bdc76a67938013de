"""Ties a network to the process that started it. When that process is gone, the node program stops its nodes, and
removes the network's directory if it was a temporary one.

A process that was killed cannot clean up after itself, and pytest or a notebook can be killed at any time.
"""

from __future__ import annotations

import asyncio
import json
import os
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import psutil

from quorumkit.node.control import Methods
from quorumkit.node.node import Node
from quorumkit.util.files import SECRET_MODE, private_directory, remove_tree, to_json, write_atomic

OWNER_NAME = "owner.json"
_POLL_INTERVAL = 0.5  # seconds
_SAME = 10.0  # seconds between two readings of one process's creation, if the clock was set in between


@dataclass(frozen=True)
class Owner:
    """The process that a network belongs to."""

    pid: int
    created: float
    """Creation time of the process, in seconds since 1970: another one may get its pid later."""
    temporary: Path | None = None
    """The network's directory, if it is to be removed with the process."""

    def is_gone(self) -> bool:
        try:
            process = psutil.Process(self.pid)
            return abs(process.create_time() - self.created) > _SAME or process.status() == psutil.STATUS_ZOMBIE
        except psutil.NoSuchProcess:
            return True

    def remove_temporary(self) -> None:
        """Removes the temporary directory if the owner is gone; otherwise the owner removes it."""
        if self.temporary and self.is_gone():
            remove_tree(self.temporary)


def write_owner(state: Path, *, temporary: Path | None) -> None:
    """Makes this process the owner of the network with that state directory, from its next start on."""
    owner = {
        "pid": os.getpid(),
        "created": psutil.Process().create_time(),
        "temporary": str(temporary.absolute()) if temporary else None,
    }
    write_atomic(private_directory(state) / OWNER_NAME, to_json(owner), mode=SECRET_MODE, durable=False)


def read_owner(state: Path) -> Owner | None:
    """Returns the owner, if the network has one. An owner that is gone counts only for a temporary network; a copy of
    such a network in another directory has no owner."""
    try:
        value = json.loads((state / OWNER_NAME).read_bytes())
        temporary = Path(value["temporary"]) if value["temporary"] else None
        owner = Owner(int(value["pid"]), float(value["created"]), temporary)
    except (OSError, ValueError, KeyError, TypeError):
        return None
    counts = state.resolve().parent == temporary.resolve() if temporary else not owner.is_gone()
    return owner if counts else None


class OwnerWatch:
    """Extension of the node program that ends it when the owner is gone."""

    def __init__(self, owner: Owner) -> None:
        self._owner = owner

    def attach(self, node: Node) -> None:
        pass

    def methods(self, node_of: Callable[[str], Node]) -> Methods:
        return {}

    async def run(self) -> None:
        while not self._owner.is_gone():  # noqa: ASYNC110
            await asyncio.sleep(_POLL_INTERVAL)
