"""The join secret, and the identities that nodes with their own keys have reported, in the network directory."""

from __future__ import annotations

import secrets
from collections.abc import Iterable
from pathlib import Path

from quorumkit.errors import CorruptFileError
from quorumkit.model.directory import NetworkDirectory, read_genesis_validators, read_network_id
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


def keep_join_secret(directory: NetworkDirectory) -> None:
    """Puts a member's join secret back, if it is lost and its node has a copy. The others would refuse a new one.

    Raises:
        CorruptFileError: it is lost, and there is no copy.
    """
    path = directory.path / JOIN_SECRET
    if _is_whole(path):
        return
    copy = next(filter(_is_whole, directory.nodes.glob(f"*/exchange/{JOIN_SECRET}")), None)
    if copy is None:
        raise CorruptFileError(f"{path}: missing or damaged", hint="copy it from another member, or restore a backup")
    write_atomic(path, copy.read_bytes(), mode=SECRET_MODE)


def _is_whole(secret: Path) -> bool:
    """A secret that was saved as UTF-16 has single zeros."""
    return secret.is_file() and bool(content := secret.read_bytes()) and bytes(4) not in content


def check_network_files(directory: NetworkDirectory) -> None:
    """Checks the files of a network's directory that `up` cannot write again. Raises QuorumkitError."""
    if not directory.exists():
        raise CorruptFileError(f"{directory.spec}: missing", hint="restore it from a backup")
    spec = directory.read_spec()
    read_network_id(directory.path)
    if spec.identities == "generated":
        read_genesis_validators(directory.genesis_validators, spec.nodes)
    if spec.member:
        keep_join_secret(directory)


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
