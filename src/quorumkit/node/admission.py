"""Stores a node's admission to a `MemberList`, which is valid until the members remove the node."""

from __future__ import annotations

import asyncio
import contextlib
from pathlib import Path

from quorumkit.util.files import write_atomic

ADMISSION = Path("admission")


class StoredAdmission:
    """The stored answer of the members that added a node."""

    def __init__(self, directory: Path) -> None:
        self._path = directory / ADMISSION
        self.received = asyncio.Event()
        """Set when the answer arrives."""
        self.missing = asyncio.Event()
        """Set while the node waits for the answer."""

    def read(self) -> str | None:
        """The answer; None if there is no valid one."""
        return self._text or None

    @property
    def is_void(self) -> bool:
        """Whether the members have removed the node since they added it."""
        return self._text == ""

    def void(self) -> None:
        """Notes that the node must be added again.

        Raises:
            OSError: the file cannot be written.
        """
        write_atomic(self._path, b"")

    @property
    def _text(self) -> str | None:
        with contextlib.suppress(FileNotFoundError):
            return self._path.read_text(encoding="ascii").strip()
        return None

    def write(self, answer: str) -> None:
        """Stores the members' answer.

        Raises:
            OSError: the file cannot be written.
        """
        write_atomic(self._path, (answer + "\n").encode())
        self.missing.clear()
        self.received.set()
