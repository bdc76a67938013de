"""Remembers the decisions that a node's operator has declined, as some forms of voting have no "no"."""

from __future__ import annotations

import contextlib
import json
import time
from collections.abc import Sequence
from pathlib import Path

from quorumkit.util.files import to_json, write_atomic

DECLINED = "declined.json"
_DURATION = 7 * 86_400  # seconds; as long as a vote counts


def read_declined(directory: Path) -> dict[str, float]:
    """Returns the ids of the declined decisions, each with the time at which its note ends. A damaged file counts as
    empty: the decisions then only wait for an answer again."""
    with contextlib.suppress(OSError, ValueError, TypeError, AttributeError):
        ends = json.loads((directory / DECLINED).read_bytes())
        return {name: end for name, end in ends.items() if end > time.time()}
    return {}


def change_declined(directory: Path, add: Sequence[str] = (), remove: Sequence[str] = ()) -> list[str]:
    """Adds and removes ids of decisions, and returns those that are declined now."""
    now, known = time.time(), read_declined(directory)
    declined = {name: end for name, end in known.items() if name not in remove} | dict.fromkeys(add, now + _DURATION)
    if declined != known:
        write_atomic(directory / DECLINED, to_json(declined))
    return [*declined]
