"""Offers the snapshots from which joining nodes can start, and starts from one (ABCI's state sync)."""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from typing import Final

from quorumkit.engines.bft.bridge.abci_pb2 import (
    RequestListSnapshots,
    RequestLoadSnapshotChunk,
    RequestOfferSnapshot,
    ResponseListSnapshots,
    ResponseLoadSnapshotChunk,
    ResponseOfferSnapshot,
    Snapshot,
)
from quorumkit.engines.bft.bridge.abci_server import Handler
from quorumkit.engines.bft.bridge.engine_api import ExecutionError, Geth, Head
from quorumkit.engines.bft.bridge.recovery import is_ahead
from quorumkit.engines.bft.committed import COMMITTED_FILE
from quorumkit.engines.bft.paths import CONFIG

FORMAT: Final = 1
SNAPSHOT_INTERVAL: Final = 16
"""Number of heights between two snapshots. geth's peers have the state of their last 128 blocks."""
_KEPT_SNAPSHOTS = 3
_CHUNK = b"\x01"
"""The content of a snapshot. A snapshot is only a height and a block hash, and its data comes from geth's peers, but
CometBFT requires at least one byte."""
PROVABLE_AFTER: Final = 2
"""Number of heights after which a joining node can verify a height's application hash (CometBFT:
statesync/stateprovider.go)."""

STATE_SYNC_TABLE: Final = b"\n[statesync]\n"
"""Start of the section in CometBFT's `config.toml` that enables state sync."""
NO_STATE_SYNC: Final = COMMITTED_FILE.parent / "no-state-sync"
"""File in CometBFT's data directory that says that state sync found no snapshot."""

STATE_SYNC_BEGUN: Final = COMMITTED_FILE.parent / "state-sync-begun"
"""File in CometBFT's data directory that says that geth was told to fetch a state. geth executes no blocks until it has
a state (eth/downloader/syncmode.go)."""

STATE_NEEDED: Final = COMMITTED_FILE.parent / "state-needed"
"""File in CometBFT's data directory that says that geth was interrupted while it fetched a state, and executes no
blocks before it has one. So the node must use state sync, even if CometBFT has blocks."""


def uses_state_sync(directory: Path) -> bool:
    """Returns whether the node's CometBFT was configured to start with state sync."""
    return STATE_SYNC_TABLE in (directory / CONFIG).read_bytes()


Newer = Callable[[], Awaitable[str | None]]
"""Returns the hash of a block that is newer than in the previous call, and signed by the validators; None if there is
none yet."""


async def no_newer() -> None:
    """A `Newer` for a chain without new blocks."""


async def fetch_state(geth: Geth, block_hash: str, newer: Newer, *, timeout: float, every: float) -> Head:
    """Makes geth fetch a block, all earlier blocks, and the state at that block or a newer one, from its peers. Returns
    the block; geth's head may be newer. Checks the progress `every` so many seconds.

    Peers have the state of their last 128 blocks only. So geth is told about each new block: it then switches to a
    newer state automatically, and keeps the data that it has (eth/downloader/downloader.go, movePivotIfStale).

    Raises:
        ExecutionError: there was no progress for `timeout` seconds.
    """
    newest, progress, since = block_hash, None, time.monotonic()
    while True:
        await geth.moves_to(newest, final=False)
        block = await _in_chain(geth, block_hash)
        now = ((await geth.head()).number, await geth.fetched() | {"highestBlock": 0})  # that grows without progress
        if now != progress:
            progress, since = now, time.monotonic()
        is_stuck = time.monotonic() - since > timeout
        if block is not None and (is_stuck or await _in_chain(geth, newest)):
            # Make the head final. CometBFT continues from the older block, and must not make geth go back: below its
            # oldest state, or below blocks that clients have seen. So geth must not be fetching newer blocks any more.
            await geth.moves_to((await geth.head()).hash)
            return block
        if is_stuck:
            raise ExecutionError(f"no peer has the state of block {block_hash}, which a snapshot refers to")
        await asyncio.sleep(every)
        while block is None and (found := await newer()) is not None:
            newest = found
            await geth.forkchoice(newest, final=False)


async def _in_chain(geth: Geth, block_hash: str) -> Head | None:
    """Returns the block if it is in geth's chain, at or below its head."""
    block = await geth.find(block_hash)
    return block if block is not None and await is_ahead(geth, block) else None


class Snapshots:
    """Snapshots that a node offers to others, and the snapshot from which it starts itself."""

    def __init__(self, height: Callable[[], int]) -> None:
        """Creates an empty list. `height` returns the last committed height."""
        self._height = height
        self._blocks: deque[tuple[int, str]] = deque(maxlen=_KEPT_SNAPSHOTS + 1)
        self.accepted: str | None = None
        """Hash of the block to start from. More than two thirds of the validators signed it."""
        self.is_accepted = asyncio.Event()
        self.is_applied = asyncio.Event()
        """Set once geth has that block and its state."""

    @property
    def handlers(self) -> Mapping[str, Handler]:
        """Handlers by the name of their request (see `abci_server.Server`)."""
        return {
            "list_snapshots": self.list_snapshots,
            "load_snapshot_chunk": self.load_snapshot_chunk,
            "offer_snapshot": self.offer_snapshot,
        }

    def note(self, head: Head) -> None:
        """Adds a committed block, if a new snapshot is due."""
        newest = self._blocks[-1][0] if self._blocks else None
        if newest is None or head.height // SNAPSHOT_INTERVAL > newest // SNAPSHOT_INTERVAL:
            self._blocks.append((head.height, head.hash))

    async def list_snapshots(self, _: RequestListSnapshots) -> ResponseListSnapshots:
        """Returns the snapshots from which joining nodes can start."""
        provable = self._height() - PROVABLE_AFTER
        found = [
            Snapshot(height=height, format=FORMAT, chunks=1, hash=bytes.fromhex(block[2:]))
            for height, block in self._blocks
            if height <= provable
        ]
        return ResponseListSnapshots(snapshots=found[-_KEPT_SNAPSHOTS:])

    async def load_snapshot_chunk(self, _: RequestLoadSnapshotChunk) -> ResponseLoadSnapshotChunk:
        """Returns `_CHUNK`."""
        return ResponseLoadSnapshotChunk(chunk=_CHUNK)

    async def offer_snapshot(self, request: RequestOfferSnapshot) -> ResponseOfferSnapshot:
        """Decides whether to start from a snapshot. The snapshot's hash comes from a peer, the application hash from
        more than two thirds of the validators."""
        result = ResponseOfferSnapshot.Result
        snapshot = request.snapshot
        if snapshot.format != FORMAT:
            return ResponseOfferSnapshot(result=result.REJECT_FORMAT)
        if snapshot.chunks != 1 or len(request.app_hash) != 32 or snapshot.hash != request.app_hash:
            return ResponseOfferSnapshot(result=result.REJECT)
        self.accepted = "0x" + request.app_hash.hex()
        self.is_accepted.set()
        return ResponseOfferSnapshot(result=result.ACCEPT)
