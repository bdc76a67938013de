"""Copies of a network directory, which have the same keys.

Two nodes with the same key would double-sign, and their peers cannot tell them apart. So only one copy of a network
may run, and storage that copies share (volumes, claims) is not deleted with one of them.
"""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from pathlib import Path

from quorumkit.errors import NodeError, QuorumkitError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.network import node_name
from quorumkit.model.network_id import read_network_id
from quorumkit.model.node_directory import directory_at
from quorumkit.model.node_keys import load_identity
from quorumkit.model.node_record import RECORD_NAME, read_record
from quorumkit.platforms.reservations import open_reservations


def copies_of(directory: NetworkDirectory) -> list[Path]:
    """Returns the existing directories that hold the same network, among those that this user's commands have used."""
    with open_reservations(directory.path) as register:
        others = list(register.starting)
    return copies_among(directory, others)


def check_no_copy_uses(directory: NetworkDirectory, what: str, names: Sequence[str]) -> None:
    """Checks that no copy of the network needs storage that is about to be deleted. `what` is the word for the storage,
    `names` are its names.

    Raises:
        NodeError: a copy of the directory uses the same storage.
    """
    if copies := [copy for copy in copies_of(directory) if _storage_owner(copy) == _storage_owner(directory.path)]:
        raise NodeError(
            f"{directory.path}: {copies[0]} is a copy of this network and uses the same {what} {', '.join(names)}",
            hint=f"to delete only this directory: rm -r {directory.path}; to delete all, remove {copies[0]} first",
        )


def _storage_owner(path: Path) -> tuple[str | None, str | None]:
    """Returns the network id and the runtime, which together identify the storage outside a directory. A copy that was
    restored to its own volumes has another network id."""
    runtime = None
    with contextlib.suppress(QuorumkitError, OSError):
        runtime = NetworkDirectory(path).read_spec().runtime
    return read_network_id(path), runtime


def copies_among(directory: NetworkDirectory, others: list[Path]) -> list[Path]:
    keys = _network_keys(directory.path)
    own = directory.path.resolve()
    return [other for other in others if other.resolve() != own and not keys.isdisjoint(_network_keys(other))]


def _network_keys(path: Path) -> set[str]:
    """Returns keys that identify the network in a directory: its network id, and the keys of its first node if it has
    any."""
    keys = set()
    directory = directory_at(path)
    with contextlib.suppress(QuorumkitError, OSError):
        keys |= {network_id for network_id in [read_network_id(path)] if network_id}
    with contextlib.suppress(QuorumkitError, OSError):
        first = min(directory.nodes.glob("node[0-9]*"), default=directory.node(node_name(1)))
        # A restored node that was not started yet has keys and no record.
        identity = read_record(first).identity if (first / RECORD_NAME).exists() else load_identity(first)
        keys |= {identity.enode_key, *identity.further_keys.values()}
    return keys
