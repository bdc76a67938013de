"""The files with a node's versions, and with the last block that its CometBFT rejected."""

from __future__ import annotations

import contextlib
import json
import re
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from quorumkit.engines.bft.committed import COMMITTED_FILE, has_store, read_committed
from quorumkit.model.versions import FIRST_COMETBFT, Versions
from quorumkit.util.files import to_json, write_atomic, write_if_changed
from quorumkit.util.reporting import one_line

VERSIONS_FILE: Final = Path("data/versions.json")
"""Path below the node's directory. If the file is lost, the node takes the version from its peers and its chain."""
REJECTION_FILE: Final = Path("cometbft/data/rejected.json")
"""A rejection is stored, as CometBFT stops working if the others have decided the block, and the node restarts."""

_REJECTION = re.compile(r'(?:Error in validation|deems this block invalid).*? height=(\d+) .*?err="((?:[^"\\]|\\.)*)')
"""CometBFT's lines while it fetches blocks (blocksync/reactor.go), and while it votes (consensus/state.go)."""


def read_versions(directory: Path) -> Versions | None:
    """Returns None if the file is missing or damaged."""
    try:
        return Versions.from_json(json.loads((directory / VERSIONS_FILE).read_bytes()))
    except (OSError, ValueError, KeyError, TypeError):
        return None


def has_blocks(directory: Path) -> bool:
    """Returns whether the node has run CometBFT before. Changes nothing, so the node may be running."""
    return has_store(directory / COMMITTED_FILE) or read_committed(directory / COMMITTED_FILE) is not None


def may_run_first(directory: Path) -> bool:
    """Returns whether the node's files call for `FIRST_COMETBFT`: it has not seen a switch, or it has blocks from a
    release that stored no version."""
    stored = read_versions(directory)
    return stored.agreed == FIRST_COMETBFT if stored else has_blocks(directory)


def write_versions(directory: Path, versions: Versions) -> None:
    """Raises OSError if the file differs, and cannot be written."""
    write_if_changed(directory / VERSIONS_FILE, to_json(versions.to_json()))


@dataclass(frozen=True)
class Rejection:
    """The first time that CometBFT rejected a block of a height."""

    height: int
    time: float
    reason: str


def note_rejection(directory: Path, line: str) -> None:
    """Stores a rejection, if this line of CometBFT's log has one for a new height."""
    if match := _REJECTION.search(line):
        height, last = int(match[1]), read_rejection(directory)
        if last is None or last.height != height:
            with contextlib.suppress(OSError):  # the status reports a full disk
                content = to_json([height, time.time(), one_line(match[2])])
                write_atomic(directory / REJECTION_FILE, content, durable=False)


def read_rejection(directory: Path) -> Rejection | None:
    try:
        height, when, reason = json.loads((directory / REJECTION_FILE).read_bytes())
        return Rejection(int(height), float(when), str(reason))
    except (OSError, ValueError, TypeError):
        return None
