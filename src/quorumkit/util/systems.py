"""Refuses what only Linux can do. A Mac runs networks for development, without these features."""

from __future__ import annotations

import sys

from quorumkit.errors import UsageError


def is_linux() -> bool:
    """Returns whether this process runs on Linux. In a container on a Mac, it does."""
    return sys.platform == "linux"


def require_linux(subject: str, *, otherwise: str | None = None) -> None:
    """Raises UsageError on other systems. `otherwise` is a way out that needs no other machine."""
    if not is_linux():
        hint = "run it on a Linux machine, or in a virtual one"
        raise UsageError(f"{subject} runs only on Linux", hint=f"{otherwise}; or {hint}" if otherwise else hint)


def require_linux_for_link() -> None:
    """A link needs abstract sockets, files in memory, and all of 127.0.0.0/8."""
    require_linux("a node with a link")
