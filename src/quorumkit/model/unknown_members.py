"""Remembers the nodes that have contacted this node as members, and that it does not know.

For a validator from an old backup, they are the only sign that the chain has continued without it. That must outlast
the warning `unknown_member`, and a restart.
"""

from __future__ import annotations

import contextlib
from pathlib import Path

from quorumkit.util.files import private_directory

_FOLDER = Path("data/unknown-members")
"""Has an empty file for each such node."""
_MAX_NODES = 20
"""Everybody with the join secret can pose as any number of nodes."""


def unknown_members(directory: Path) -> list[str]:
    """Returns the names of those nodes, such as `node5`."""
    return sorted(each.name for each in (directory / _FOLDER).glob("*"))


def note_unknown_member(directory: Path, name: str) -> None:
    with contextlib.suppress(OSError):  # the node reports a disk that cannot be written
        if len(unknown_members(directory)) < _MAX_NODES:
            private_directory(directory / _FOLDER)
            (directory / _FOLDER / name).touch()


def forget_unknown_members(directory: Path, *names: str) -> None:
    """Forgets these nodes, by default all."""
    for name in names or unknown_members(directory):
        with contextlib.suppress(OSError):
            (directory / _FOLDER / name).unlink()
