"""The last committed block, in a small file in CometBFT's data directory.

The file is in that directory so that it is deleted or restored together with CometBFT's databases. At each start,
before CometBFT answers, it tells which height CometBFT has at least. geth may be behind that height (it lost its last
blocks), or ahead of it (CometBFT's databases are an older copy).
"""

from __future__ import annotations

import contextlib
import json
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final

from quorumkit.errors import QuorumkitError
from quorumkit.util.files import SECRET_MODE, remove_leftovers, write_atomic

EARLIER_BLOCKS: Final = Path("cometbft/data/earlier-blocks")
"""See `bridge/earlier_blocks.py`."""
COMMITTED_FILE: Final = Path("cometbft/data/committed.json")
"""Path below the node's directory."""
COPIED_AT: Final = Path("data/geth/chaindata/copied-at.json")
"""The `COMMITTED_FILE` of the node whose chain was copied, as it was then. It exists until this node has joined."""

_STORE = "blockstore.db"


@dataclass(frozen=True)
class Committed:
    """A block that the validators decided."""

    height: int
    """Consensus height at which the block was decided."""
    hash: str
    base: int = 1
    """CometBFT may have deleted blocks below this height."""


class CommittedFile:
    """File with the last committed block. It is written before geth's head changes, so geth is never ahead of it,
    unless the user restored an older file."""

    def __init__(self, path: Path) -> None:
        self._path = path
        if path.parent.is_dir():
            remove_leftovers(path.parent)
        self.last = read_committed(path)
        """None if nothing was committed yet, or the file was lost."""

    @property
    def is_first(self) -> bool:
        """Whether CometBFT has no database yet, and so starts from the genesis or a snapshot, whatever geth has. The
        file then describes a deleted database."""
        return not has_store(self._path)

    @property
    def is_empty(self) -> bool:
        """Whether CometBFT has no blocks, as far as known. It may have been killed before its first block, and then
        starts again. If only this file was lost, CometBFT counts as having blocks."""
        return self.is_first or (self.last is not None and self.last.height < self.last.base)

    @property
    def is_whole(self) -> bool:
        """Whether CometBFT has all blocks from the first one on, so that it can send them to geth again."""
        return not self.is_empty and self.last is not None and self.last.base == 1

    def commit(self, height: int, block_hash: str, *, base: int | None = None, parent: str | None = None) -> None:
        """Records a committed block. Does not sync the disk, as that would take longer than everything else. After a
        power failure, the file may be older than CometBFT's database, and CometBFT then replays a few more blocks.

        A replayed block is not recorded: after a restart during the replay, the node would take it for its last one,
        and answer from that old state. Only a new store, which has a new `base`, can begin at a lower height. A block
        whose `parent` is the recorded one is new at any height: damage has raised the recorded height then.

        Raises:
            QuorumkitError: the file cannot be written.
        """
        if base is None:
            if self.last and height < self.last.height and parent != self.last.hash:
                return
            base = self.last.base if self.last else 1
        self._write(Committed(height, block_hash, base))

    def drop_below(self, height: int) -> None:
        """Records that CometBFT may delete blocks below that height. Call it before telling CometBFT."""
        if self.last is not None and height > self.last.base:
            self._write(replace(self.last, base=height))

    def _write(self, committed: Committed) -> None:
        value = {"height": committed.height, "hash": committed.hash, "base": committed.base}
        try:
            self._path.parent.mkdir(parents=True, exist_ok=True)
            write_atomic(self._path, json.dumps(value).encode() + b"\n", mode=SECRET_MODE, durable=False)
        except OSError as error:
            raise QuorumkitError(f"{self._path}: {error.strerror or error}: cannot store the committed block") from None
        self.last = committed


def has_store(path: Path) -> bool:
    """Returns whether CometBFT has a database of blocks beside this `COMMITTED_FILE`."""
    return (path.parent / _STORE).exists()


def read_committed(path: Path) -> Committed | None:
    """Reads the file. Returns None if it cannot be read, as the node can work without it."""
    with contextlib.suppress(OSError, ValueError, KeyError, TypeError):
        value: dict[str, Any] = json.loads(path.read_bytes())
        height, block_hash, base = value["height"], value["hash"], value.get("base", 1)
        if isinstance(height, int) and isinstance(base, int) and len(bytes.fromhex(block_hash[2:])) == 32:
            return Committed(height, block_hash, base)
    return None
