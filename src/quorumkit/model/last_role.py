"""The role that a node last had on the chain. Its record has only its first role, and a stopped node cannot ask."""

from __future__ import annotations

import contextlib
from pathlib import Path

from quorumkit.util.files import write_if_changed

_NAME = "role"


def note_role(node: Path, role: str) -> None:
    """Notes a node's new role in its directory. The note is only for statuses, so a full disk is no error."""
    with contextlib.suppress(OSError):
        write_if_changed(node / _NAME, f"{role}\n".encode())


def last_role(node: Path) -> str | None:
    """Returns the noted role; None if the node's role has never changed, or the note is damaged."""
    with contextlib.suppress(OSError, ValueError):
        if (role := (node / _NAME).read_text(encoding="utf-8").strip()) in ("validator", "observer"):
            return role
    return None
