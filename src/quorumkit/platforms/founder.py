"""Gives a founder in a network directory the place for its mark; see `membership.founding`."""

from __future__ import annotations

from pathlib import Path

from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.spec import NetworkSpec
from quorumkit.util.files import private_directory


def is_sole_founder(spec: NetworkSpec) -> bool:
    """Returns whether the spec is that of the member who founds the network alone."""
    return spec.member is not None and spec.member.ordinal == spec.nodes.total == 1


def prepare_founding_mark(directory: NetworkDirectory, spec: NetworkSpec) -> Path | None:
    """Creates the folder of a sole founder's mark, and returns the mark's path; None for other nodes."""
    if not is_sole_founder(spec):
        return None
    private_directory(directory.state)
    private_directory(directory.founding_mark.parent)
    return directory.founding_mark
