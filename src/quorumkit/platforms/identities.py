"""The join secret, and the identities that nodes with their own keys have reported, in the network directory."""

from __future__ import annotations

import secrets
from collections.abc import Iterable
from pathlib import Path

from quorumkit.errors import CorruptFileError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_record import RECORD_NAME, read_record
from quorumkit.model.node_status import NodeStatus
from quorumkit.util.addresses import Enode
from quorumkit.util.files import SECRET_MODE, write_atomic

JOIN_SECRET = "join-secret"  # noqa: S105 - a file name


def ensure_join_secret(directory: Path) -> Path:
    """Returns the file with a network's join secret, and creates it if it is missing. Call it under the directory's
    lock."""
    path = directory / JOIN_SECRET
    if not path.exists():
        write_atomic(path, secrets.token_urlsafe(32).encode(), mode=SECRET_MODE)
    return path


# Node identities in the network directory, recorded from the nodes' reports.


def has_node_records(directory: NetworkDirectory) -> bool:
    """Returns whether the network directory has a record of any node."""
    return any(directory.nodes.glob(f"*/{RECORD_NAME}"))


def matches_records(directory: NetworkDirectory, statuses: Iterable[NodeStatus]) -> bool:
    """Returns whether at least one node reports the key that is in its record. Other nodes may have been replaced."""
    return any(
        status.enode and Enode.key_in(status.enode) == recorded_key(directory, status.name) for status in statuses
    )


def recorded_key(directory: NetworkDirectory, node: str) -> str | None:
    """Returns the enode key in the record of the node `node`; None if there is no record."""
    try:
        return read_record(directory.node(node)).identity.enode_key
    except CorruptFileError:
        return None
