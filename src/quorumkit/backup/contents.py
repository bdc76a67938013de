"""The files that belong in a backup, their places there, and the summary that describes them."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import PurePosixPath
from typing import Annotated

from pydantic import BaseModel, ConfigDict, Field, ValidationError

from quorumkit.engines.base import BackupRules
from quorumkit.errors import CorruptFileError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.genesis_state import STATE_NAME
from quorumkit.model.genesis_validators import GENESIS_VALIDATORS_NAME
from quorumkit.model.network import node_name
from quorumkit.model.network_id import NETWORK_ID_NAME
from quorumkit.model.spec_file import SPEC_NAME
from quorumkit.node.prepare import read_genesis
from quorumkit.operations.lifecycle.pins import PINS_NAME
from quorumkit.platforms.identities import JOIN_SECRET
from quorumkit.util.files import PARTIAL, to_json
from quorumkit.util.tar import Entry

TOP_LEVEL = (
    SPEC_NAME,
    NETWORK_ID_NAME,
    "genesis.json",
    STATE_NAME,
    GENESIS_VALIDATORS_NAME,
    PINS_NAME,
    JOIN_SECRET,
    "mnemonic",
)
"""Files in the network's directory to back up; others can be generated again."""

LOST_AND_FOUND = "lost+found"
"""Belongs to a volume's file system, and not to the node on it."""

RESTORED_COPY = "restored-copy"
"""File in a restored node's directory with a `copy_folder_name`. While it exists, the node's scheduled backups stay
apart from the original's, as nothing tells a node whether it is a drill."""

_OF_REPAIRS = ("damaged/", "tm/payloads.new", "tm/payloads.damaged-")
"""Beginnings of the paths that a repair has set aside, or is writing."""

SUMMARY = "backup.json"
"""Name of the summary, the first file of a backup."""
CHAIN = PurePosixPath("chain")
"""Folder with the chain that all nodes share."""
NODES = PurePosixPath("nodes")

NodeName = Annotated[str, Field(pattern=r"^node[1-9][0-9]{0,3}$")]


class BackupSummary(BaseModel):
    """Summary of a backup, its first file."""

    model_config = ConfigDict(defer_build=True, frozen=True)

    network: str
    """Name of the network."""
    mark: str | None
    """Id of the network (`read_network_id`)."""
    genesis: str
    """See `genesis_digest`."""
    nodes: tuple[NodeName, ...]
    """Nodes in the backup, with their keys."""
    chain_of: NodeName | None
    """Node whose chain was copied for all; None if each node's chain was copied."""
    made: str
    """Start time of the backup (ISO 8601, UTC)."""
    version: str
    """Version of Quorumkit."""
    node_directory: bool = False
    """Whether it is the backup of a single node's directory, which has no spec."""

    def to_bytes(self) -> bytes:
        return to_json(self.model_dump())


def genesis_digest(directory: NetworkDirectory) -> str:
    """Returns the digest of a network's genesis, read from a node's directory.

    Raises:
        CorruptFileError: the genesis is missing.
    """
    nodes = sorted(node for node in directory.nodes.glob("node[0-9]*") if node.is_dir())
    return read_genesis(nodes[0] if nodes else directory.node(node_name(1))).digest


def first_summary(found: Iterator[Entry], source: object) -> tuple[BackupSummary, int]:
    """Reads the summary, and its size, from the first of the files of the backup `source`.

    Raises:
        CorruptFileError: the summary is invalid.
    """
    first = next(found, None)
    if first is None or first.name != SUMMARY:
        raise CorruptFileError(f"{source}: its contents are not those of a backup")
    try:
        return BackupSummary.model_validate_json(first.content()), first.size
    except ValidationError as error:
        where = ".".join(str(part) for part in error.errors()[0]["loc"])
        raise CorruptFileError(f"the backup's {SUMMARY} is wrong: {where}: {error.errors()[0]['msg']}") from None


def is_shared(path: PurePosixPath, backup_rules: BackupRules) -> bool:
    """Whether a path belongs to the shared chain, or is one of its parent directories."""
    return any(
        path.is_relative_to(shared) or PurePosixPath(shared).is_relative_to(path) for shared in backup_rules.shared
    )


def is_hidden(path: PurePosixPath) -> bool:
    """Whether a path below a node's directory is hidden, and so no part of the node: its program's `.state`, or what
    other programs leave there. In a container, that directory is also their home."""
    return path.parts[0].startswith(".")


def is_own(path: PurePosixPath, backup_rules: BackupRules) -> bool:
    """Whether a path belongs to this node only, and is to be backed up."""
    if is_hidden(path) or path.parts[0] in (LOST_AND_FOUND, RESTORED_COPY) or path.name.endswith(PARTIAL):
        return False
    if f"{path}/".startswith(_OF_REPAIRS):
        return False
    return not any(path.is_relative_to(other) for other in (*backup_rules.shared, *backup_rules.excluded))
