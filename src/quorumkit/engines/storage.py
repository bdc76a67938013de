"""Describes the stores of a node, for its probes and for `quorumkit node repair`."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path
from typing import Protocol, runtime_checkable

from quorumkit.engines.base import driver_of
from quorumkit.model.node_record import RECORD_NAME, NodeRecord
from quorumkit.model.stores import DataStore, Storage, StoreName

DATABASE_DAMAGE = (
    r"on-disk corruption|malformed manifest|manifest corrupted|leveldb/table: corruption|corrupted or incomplete"
    r"|could not open manifest file|unknown to the objstorage provider|database entry point either missing"
    r"|gap between state|gap in the chain between ancients|ancient chain segments already extracted"
)
"""Messages of Pebble, LevelDB and the clients about corrupted or missing files."""

_PAYLOADS = DataStore(
    "payloads",
    tuple(Path(f"tm/payloads.sqlite{suffix}") for suffix in ("", "-wal", "-shm")),
    r"payload store (is damaged|cannot be opened: .*(malformed|not a database))",
    marker=Path("tm/repair"),
    caution="; or restore a backup, if it has private contracts without another party",
)


@runtime_checkable
class StoreKeeper(Protocol):
    """A driver whose nodes have more stores than the client's chain, and whose JSON-RPC server can verify them."""

    def storage(self, record: NodeRecord) -> Storage: ...

    async def check_repair(self, directory: Path, record: NodeRecord, stores: Collection[StoreName]) -> None:
        """Raises NodeError unless the content of these stores can be had again."""
        ...

    def note_repair(self, directory: Path) -> None:
        """Keeps the stopped node's JSON-RPC closed from its next start on, until it has its present block again."""
        ...


def keeper_of(record: NodeRecord) -> StoreKeeper | None:
    driver = driver_of(record.engine.kind, record.consensus.kind)
    return driver if isinstance(driver, StoreKeeper) else None


def storage_of(record: NodeRecord) -> Storage:
    chain = DataStore("chain", (record.engine_profile.chain,), DATABASE_DAMAGE)
    own = keeper.storage(record) if (keeper := keeper_of(record)) else Storage((chain,))
    payloads = [_PAYLOADS] if record.tm and record.tm.kind == "builtin" and not record.tm.apart else []
    rendered = (RECORD_NAME, "genesis.json", "geth.toml", "tm/tm.conf", "tm/members.json", "tm/tm.pub")
    return Storage((*payloads, *own.stores), own.scratch, (*map(Path, rendered), *own.configuration))
