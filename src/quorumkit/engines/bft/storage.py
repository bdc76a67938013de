"""The stores of a node with geth and CometBFT. See `StoreKeeper`."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path
from typing import TYPE_CHECKING

from quorumkit.engines.bft.committed import COMMITTED_FILE, CommittedFile, read_committed
from quorumkit.engines.bft.keys import SIGNED
from quorumkit.engines.bft.light.light_client import ask_by_http, latest_blocks
from quorumkit.engines.bft.paths import CONFIG, GENESIS, REPAIRED_AT
from quorumkit.engines.bft.peers import light_urls, named_members
from quorumkit.engines.bft.recovered_chain import consensus_genesis_of
from quorumkit.engines.bft.recovery.recovery_plans import lacks_recovery
from quorumkit.engines.geth_common.json_rpc import PRIVATE_STATE, SERVED_RESULTS
from quorumkit.engines.storage import DATABASE_DAMAGE
from quorumkit.errors import NodeError
from quorumkit.model.stores import HISTORY, PRIVATE_HISTORY, DataStore, Storage, StoreName
from quorumkit.util.files import write_atomic

if TYPE_CHECKING:
    from quorumkit.model.node_record import NodeRecord

_PRIVATE_STATE = DataStore("private-state", (PRIVATE_STATE,), rf"{PRIVATE_STATE}[:/ ]")
_SERVED_RESULTS = DataStore(
    "served-results",
    (SERVED_RESULTS,),
    rf"{SERVED_RESULTS}[:/ ]",
    caution="; the node then cannot notice if its earlier private results have changed",
)
_CONSENSUS = DataStore(
    "consensus",
    tuple(SIGNED.with_name(name) for name in ("cs.wal", "evidence.db", "state.db", "blockstore.db")),
    # Errors of LevelDB, and of databases that do not fit together (consensus/replay.go).
    r"CometBFT.*(corrupt|(Store|State)BlockHeight \(\d+\) >|could not find (validator set|block))",
    suspects=r"^its CometBFT: .*(database|replay|runtime error|handshake)",
)
_LAST_VOTE = DataStore("last-vote", (SIGNED,), "reading PrivValidator state")
_CHAIN = DataStore(
    "chain",
    (Path("data/geth/triedb"), Path("data/geth/chaindata")),
    DATABASE_DAMAGE,
    suspects=r"^(runtime error|Failed to (register the Ethereum service|open|repair|truncate))",
)

_SCRATCH = (
    *("data/geth/blobpool", "data/geth/nodes", "cometbft/config/addrbook.json"),
    *("data/geth/chaindata/OPTIONS-*", f"{PRIVATE_STATE}/OPTIONS-*", f"{SERVED_RESULTS}/OPTIONS-*"),
)


def storage(record: NodeRecord) -> Storage:
    private = [_PRIVATE_STATE, _SERVED_RESULTS] if record.tm else []
    return Storage((*private, _LAST_VOTE, _CONSENSUS, _CHAIN, HISTORY, PRIVATE_HISTORY), _SCRATCH, (CONFIG, GENESIS))


async def check_repair(directory: Path, record: NodeRecord, stores: Collection[StoreName]) -> None:
    """See `StoreKeeper.check_repair`. CometBFT can give geth its blocks again, but not the other way round."""
    committed = CommittedFile(directory / COMMITTED_FILE)
    if "consensus" not in stores and ("chain" not in stores or committed.is_whole):
        return
    genesis = consensus_genesis_of(directory)
    shown = await latest_blocks(genesis, light_urls(record), ask_by_http, named=named_members(record))
    if not shown and not await lacks_recovery(directory, record):
        raise NodeError("no other node has shown that it has the chain", hint="start the others, or restore a backup")


def note_repair(directory: Path) -> None:
    """See `StoreKeeper.note_repair`. A repair that has not ended yet may have noted a later block."""
    last, noted = read_committed(directory / COMMITTED_FILE), read_committed(directory / REPAIRED_AT)
    if last is not None and (noted is None or noted.height < last.height):
        write_atomic(directory / REPAIRED_AT, (directory / COMMITTED_FILE).read_bytes())
