"""The directory of a single node, opened without a network directory: a pod's, or one that `node run` was given."""

from __future__ import annotations

from bisect import bisect_right
from pathlib import Path
from typing import Any

from quorumkit.errors import NotRunningError
from quorumkit.model.advice import quoted
from quorumkit.model.consensus import consensus_of
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_record import RECORD_NAME, NodeRecord, read_record
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import SPEC_NAME, parse_spec

NODE_VARIABLE = "QUORUMKIT_NODE_DIR"
"""Variable that names the node's directory in its container."""


def directory_at(path: Path) -> NetworkDirectory:
    """Returns the node's directory at this path if it has a node's files and no spec; else a network directory."""
    is_node = not (path / SPEC_NAME).exists() and any((path / name).exists() for name in (RECORD_NAME, "nodekey"))
    return NodeDirectory(path) if is_node else NetworkDirectory(path)


class NodeDirectory(NetworkDirectory):
    """A node's directory in the role of a member's network directory. It has no spec: the node's record stands in."""

    def node(self, name: str) -> Path:
        return self.path

    def close_to_others(self) -> list[Path]:
        """Changes nothing: whoever made the directory chose who may read it, such as a pod's group."""
        return []

    def exists(self) -> bool:
        return (self.path / RECORD_NAME).is_file()

    def is_made(self) -> bool:
        return self.exists()

    def read_spec(self) -> NetworkSpec:
        """Returns the fields of the spec that the node's record has; the others have their defaults.

        Raises:
            NotRunningError: the node has no record yet.
            CorruptFileError: see `read_record`.
        """
        if not self.exists():
            raise NotRunningError(
                f"{self.path}: {'not a member of a network yet' if self.path.is_dir() else 'no such directory'}",
                hint=f"see what the node waits for: quorumkit node status {quoted(self.path)}",
            )
        return parse_spec(_spec_fields(read_record(self.path)), source=str(self.path / RECORD_NAME))


def _spec_fields(record: NodeRecord) -> dict[str, Any]:
    """Returns the spec's fields as a record has them. The number of the first validators is the highest that has the
    record's quorum."""
    consensus = consensus_of(record.consensus.kind)
    validators = bisect_right(range(1, 1001), record.consensus.quorum, key=consensus.quorum)
    highest = max([record.ordinal, *(int(peer.name.removeprefix("node")) for peer in record.peers)])
    pace = {"period": record.consensus.period, "empty_blocks": not record.consensus.blocks_on_demand}
    prices = {"free_gas": record.free_gas or record.engine_profile.gas_is_always_free, "gas_price": record.gas_price}
    return {
        "name": record.network,
        "chain_id": record.chain_id,
        "identities": "exchanged",
        "member": {"ordinal": record.ordinal},
        "nodes": {"validators": validators, "observers": max(0, highest - validators)},
        "engine": {name: getattr(record.engine, name) for name in ("kind", "version", "state", "cometbft")},
        "consensus": {"kind": consensus.kind} | {name: pace[name] for name in consensus.spec_fields if name in pace},
        "genesis": {name: value for name, value in prices.items() if value is not None},
        "rpc": record.access.model_dump(exclude_none=True) if record.access else {},
        "transaction_manager": {} if record.tm else False,
    }
