"""Copies geth's public chain from one node's directory to a new node's, also while the first node runs.

The copy has blocks, receipts and the public state, and neither keys nor private data. The new node's CometBFT starts
without blocks, so the node joins as any other does: it verifies a recent signed block, and geth fetches the blocks
between its copy and that hash.

The copy of a running node is what geth would leave on disk if it were killed at one moment, which it repairs at its
start. Pebble lists its files in a manifest, so they fit together if the manifest did not change during their copy. The
freezer in `ancient` is only appended to, and geth cuts it back to the database. So it is copied later.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Container
from pathlib import Path, PurePosixPath

from quorumkit.engines.bft.catch_up import has_write_buffer
from quorumkit.engines.bft.committed import COMMITTED_FILE, COPIED_AT, read_committed
from quorumkit.engines.bft.fork_time import FORK_TIMES
from quorumkit.errors import NodeError
from quorumkit.model.genesis_state import GENESIS_MARKER
from quorumkit.util.files import private_directory, remove_leftovers, remove_tree, staged_directory, sync_trees
from quorumkit.util.tar import PathFilter, Tree, files_in

_CHAIN = Path("data/geth/chaindata")

_FREEZER = _CHAIN / "ancient"
_JOURNAL = Path("data/geth/triedb")
_FREEZER_ORDER = ((".meta",), (".cidx", ".ridx"), (".cdat", ".rdat"))
"""Suffixes of the freezer's files. Each kind points into the next, which must therefore not be older."""
_MAX_ATTEMPTS = 50


def copyable_height(directory: Path) -> int:
    """See `ChainCopier.copyable_height`."""
    last = read_committed(directory / COMMITTED_FILE) or read_committed(directory / COPIED_AT)
    is_settled = (directory / GENESIS_MARKER).exists() and not has_write_buffer(directory)
    return last.height if last and is_settled and (directory / _FREEZER).is_dir() else 0


def copy_chain(source: Tree, target: Path, copied: Callable[[int], None], *, move: bool = False) -> None:
    """See `ChainCopier.copy_chain`. The chain's directory appears in one step, with the files that belong to it."""
    home = private_directory((target / _CHAIN).parent)
    remove_leftovers(home)
    with staged_directory(target / _CHAIN) as stage:
        copy = _Copy(source, copied, move=move)
        remove_tree(target / _JOURNAL)
        copy.files(_JOURNAL, target / _JOURNAL)
        copy.database(stage)
        copy.files(COMMITTED_FILE, stage / COPIED_AT.name)
        copy.files(FORK_TIMES, target / FORK_TIMES)
        for suffixes in _FREEZER_ORDER:
            copy.files(_FREEZER, stage / _FREEZER.name, suffixes=suffixes)
        sync_trees([stage, home])
    copy.files(GENESIS_MARKER, target / GENESIS_MARKER)  # without it, the node checks the chain with `geth init`


class _Copy:
    """Copies or moves files of one node."""

    def __init__(self, source: Tree, copied: Callable[[int], None], *, move: bool) -> None:
        self._source = source
        self._copied = copied
        self._move = move

    def database(self, to: Path) -> None:
        """Copies Pebble's files. A repeated attempt copies only the new tables, as a complete table never changes.

        Raises:
            NodeError: the database changed during each attempt.
        """
        for _ in range(_MAX_ATTEMPTS):
            manifests = self._manifests()
            for path in to.iterdir():
                if path.suffix != ".sst":
                    path.unlink()
            self.files(_CHAIN, to, without=_FREEZER)
            if self._move or self._manifests() == manifests:
                return
        raise NodeError(f"{self._source.path}: its database changes too fast for a copy", hint="stop that node first")

    def _manifests(self) -> dict[PurePosixPath, int]:
        """Returns the sizes of Pebble's manifests, which grow with each change of its list of files."""
        manifests = files_in(self._source, _below(_CHAIN, without=_FREEZER))
        return {path: os.fstat(file).st_size for path, file in manifests if path.name.startswith("MANIFEST")}

    def files(
        self, top: Path, to: Path, *, suffixes: Container[str] | None = None, without: Path | None = None
    ) -> None:
        """Copies the source's file `top`, or the files below it, to `to`."""
        for path, file in files_in(self._source, _below(top, without=without)):
            place, size = to / Path(path).relative_to(top), os.fstat(file).st_size
            is_copied = path.suffix == ".sst" and place.exists() and place.stat().st_size == size
            if is_copied or (suffixes is not None and path.suffix not in suffixes):
                continue
            private_directory(place.parent)
            if self._move:
                (self._source.path / path).replace(place)
            else:
                with os.fdopen(file, "rb", closefd=False) as reader, place.open("wb") as writer:
                    shutil.copyfileobj(reader, writer, 1 << 24)
            self._copied(size)


def _below(top: Path, *, without: Path | None) -> PathFilter:
    """Returns a filter for `top`, its parent directories and its content."""
    return lambda path: (path.is_relative_to(top) or top.is_relative_to(path)) and Path(path) != without
