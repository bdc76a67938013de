"""Keeps the last blocks before CometBFT's first one, for a node that has joined recently.

A killed geth deletes its last 128 blocks or so, and a backup of a running node is like a killed one. CometBFT replays
them, but it has none from before the snapshot with which the node joined. Without this file, only peers would have
those, and a network that is restored from one backup has no such peer.

Each line has CometBFT's first height, a block's number, and its RLP in hex. geth executes the blocks, and CometBFT
compares the resulting hash, so the file needs no trust.
"""

from __future__ import annotations

import contextlib
import tempfile
from collections.abc import Iterator
from pathlib import Path

from quorumkit.engines.bft.bridge.engine_api import ENGINE_TIMEOUT, Geth, GethGoneError
from quorumkit.engines.bft.committed import Committed
from quorumkit.errors import RpcError
from quorumkit.util.files import PARTIAL, new_file
from quorumkit.util.reporting import LogFunction

_AT_RISK = 160
"""Number of geth's newest blocks that a kill may cost, with a margin."""


class EarlierBlocks:
    """The file of one node. Its faults are warnings, as peers have these blocks too."""

    def __init__(self, path: Path, log: LogFunction) -> None:
        self._path, self._log = path, log

    async def keep(self, geth: Geth, last: Committed, *, start_height: int) -> None:
        """Writes the blocks that geth may lose and CometBFT lacks, or deletes the file if there are none any more."""
        with self._warning("written"):
            numbers = await _at_risk(geth, range(start_height + 1, last.base))
            self._path.unlink(missing_ok=True)
            if numbers:
                with new_file(self._path) as file:
                    for number in numbers:
                        block = await geth.call("debug_getRawBlock", hex(number))
                        file.write(f"{last.base} {number} {block[2:]}\n".encode())

    async def give_back(self, geth: Geth, last: Committed) -> None:
        """Lets geth execute those of the blocks that follow its head."""
        if not self._path.exists():
            return
        with self._warning("used"), self._path.open(encoding="ascii") as lines:
            head = await geth.head()
            wanted = head.number + 1
            with tempfile.NamedTemporaryFile(dir=self._path.parent, prefix=".", suffix=PARTIAL) as blocks:
                for base, number, block in map(str.split, lines):
                    if (int(base), int(number)) == (last.base, wanted):
                        blocks.write(bytes.fromhex(block))
                        wanted += 1
                if count := wanted - head.number - 1:
                    blocks.flush()
                    self._log("WARN", f"geth lost the blocks after number {head.number}: {self._path} has {count}")
                    await geth.call("admin_importChain", blocks.name, timeout=ENGINE_TIMEOUT * count)

    @contextlib.contextmanager
    def _warning(self, verb: str) -> Iterator[None]:
        try:
            yield
        except GethGoneError:
            raise
        except (RpcError, OSError, ValueError) as error:
            self._log("WARN", f"{self._path} cannot be {verb}: {error}")


async def _at_risk(geth: Geth, heights: range) -> list[int]:
    """Returns the numbers of those of geth's newest blocks that were decided at one of these heights."""
    newest, found = (await geth.head()).number if heights else 0, []
    for number in range(max(1, newest - _AT_RISK), newest + 1):
        block = await geth.at(number)
        if block is None or block.height >= heights.stop:
            break
        if block.height in heights:
            found.append(number)
    return found
