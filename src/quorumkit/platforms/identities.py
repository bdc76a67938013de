"""The join secret, and the identities that nodes with their own keys have reported, in the network directory."""

from __future__ import annotations

import secrets
from collections.abc import Iterable
from pathlib import Path

from quorumkit.errors import CorruptFileError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.genesis_validators import read_genesis_validators
from quorumkit.model.network_id import read_network_id
from quorumkit.model.node_record import RECORD_NAME, read_record
from quorumkit.model.node_status import NodeStatus
from quorumkit.util.addresses import Enode
from quorumkit.util.files import SECRET_MODE, is_whole_secret, write_atomic

JOIN_SECRET = "join-secret"  # noqa: S105 - a file name


def ensure_join_secret(directory: Path) -> Path:
    """Returns the file with a network's join secret, and creates it if it is missing. Call it under the directory's
    lock."""
    path = directory / JOIN_SECRET
    if not path.exists():
        write_atomic(path, secrets.token_urlsafe(32).encode(), mode=SECRET_MODE)
    return path


def keep_join_secret(directory: NetworkDirectory) -> None:
    """Fixes a member's join secret and its invited node's copy from each other. The others would refuse a new one.

    Raises:
        CorruptFileError: it is lost, and there is no copy.
    """
    path = directory.path / JOIN_SECRET
    copies = [path, *(each.with_name(JOIN_SECRET) for each in directory.nodes.glob("*/exchange/joined.json"))]
    whole = next(filter(is_whole_secret, copies), None)
    if whole is None:
        raise CorruptFileError(f"{path}: missing or damaged", hint="copy it from another member, or restore a backup")
    for copy in copies:
        if not is_whole_secret(copy):
            write_atomic(copy, whole.read_bytes(), mode=SECRET_MODE)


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
