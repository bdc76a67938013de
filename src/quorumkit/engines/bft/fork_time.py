"""The time of the Amsterdam fork that a node's geth starts with.

The genesis cannot change, as CometBFT's chain id is its hash. So geth gets a voted time as a flag, from a file that the
bridge writes (`bridge/fork_schedule.py`). geth does not store the time with its chain.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Final

from quorumkit.errors import QuorumkitError
from quorumkit.model.rules import AMSTERDAM
from quorumkit.model.values import version_numbers
from quorumkit.util.files import write_atomic

FORK_TIMES: Final = Path("data/fork-times.json")
"""Path below the node's directory. If the file is lost, the bridge finds the time on the chain."""

NEVER: Final = 2**63 - 1
"""The time of a fork that is not scheduled."""

FIRST_GETH: Final = "1.17.11"
"""First geth with the final rules of Amsterdam."""


def has_amsterdam(geth_version: str) -> bool:
    """Returns whether that version of geth can follow the fork."""
    return version_numbers(geth_version) >= version_numbers(FIRST_GETH)


def read_fork_time(directory: Path) -> int | None:
    """Returns the stored time in seconds since 1970; None if the file is missing or unreadable."""
    try:
        time = json.loads((directory / FORK_TIMES).read_bytes())[AMSTERDAM]
    except (OSError, ValueError, KeyError, TypeError):
        return None
    return time if type(time) is int and 0 < time <= NEVER else None


def write_fork_time(directory: Path, time: int) -> None:
    """Stores the time for geth's next start.

    Raises:
        QuorumkitError: the file cannot be written.
    """
    path = directory / FORK_TIMES
    try:
        write_atomic(path, json.dumps({AMSTERDAM: time}).encode() + b"\n")
    except OSError as error:
        raise QuorumkitError(f"{path}: {error.strerror or error}: cannot store the time of the fork") from None


def fork_flags(directory: Path) -> list[str]:
    """Returns geth's flags for the stored time."""
    time = read_fork_time(directory)
    return [] if time is None else [f"--override.amsterdam={time}"]
