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


def change_declined(directory: Path, add: Sequence[str] = (), remove: Sequence[str] = ()) -> list[str]:
    """Adds and removes ids of decisions, and returns those that are declined now. A damaged file counts as empty: the
    decisions then only wait for an answer again."""
    now, known = time.time(), {}
    with contextlib.suppress(OSError, ValueError, TypeError, AttributeError):
        known = {name: end for name, end in json.loads((directory / DECLINED).read_bytes()).items() if end > now}
    declined = {name: end for name, end in known.items() if name not in remove} | dict.fromkeys(add, now + _DURATION)
    if declined != known:
        write_atomic(directory / DECLINED, to_json(declined))
    return [*declined]
