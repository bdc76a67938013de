"""Notices that a program of a running node is gone or replaced, so that its next start would fail."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable
from pathlib import Path

from quorumkit.errors import EngineError, NodeError, QuorumkitError


def stamps_of(programs: Iterable[Path]) -> dict[Path, int | None]:
    """Returns values that change with the files. They are much cheaper to compare than a program is to check."""
    stamps: dict[Path, int | None] = dict.fromkeys(programs)
    for path in stamps:
        with contextlib.suppress(OSError):
            stamps[path] = path.stat().st_ctime_ns
    return stamps


def lost_program(error: EngineError, version: str) -> EngineError:
    """Gives the error about a running node's client the remedy that needs no stop before."""
    command = f"quorumkit upgrade --engine-version {version}"
    return EngineError(
        error.message, hint=f"put the file back, or run `{command}` for the client that Quorumkit builds"
    )


def not_restarted(name: str, error: QuorumkitError) -> NodeError:
    return NodeError(f"{name} keeps running, as it could not start again: {error.message}", hint=error.hint)
