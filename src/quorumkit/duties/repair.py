"""Sets a node's stores aside, so that its next start derives or fetches their content again."""

from __future__ import annotations

import time
from collections.abc import Sequence
from pathlib import Path

from quorumkit.engines.storage import keeper_of
from quorumkit.errors import NodeError, UsageError
from quorumkit.model.stores import PAYLOADS_LOST, SET_ASIDE, DataStore, StoreName
from quorumkit.node.node import Node
from quorumkit.node.prepare import chain_reset_problem
from quorumkit.util.files import private_directory


async def repair(node: Node, names: Sequence[StoreName]) -> list[str]:
    """Restarts the node without these stores. Returns where their files are kept, below the node's directory.

    Raises:
        UsageError: the node has no such store.
        NodeError: the content cannot be had again, or the files cannot be moved.
    """
    stores = {store.name: store for store in node.upkeep.storage.stores}
    if unknown := [name for name in names if name not in stores]:
        raise UsageError(f"the node has no store {unknown[0]}", hint=f"it has {', '.join(stores) or 'none yet'}")
    if "chain" in names and (reason := chain_reset_problem(node.directory, node.record, had_chain=True)):
        raise NodeError(f"the chain cannot be fetched again, as {reason}", hint="restore a backup")
    if keeper := keeper_of(node.record):
        await keeper.check_repair(node.directory, node.record, names)
    await node.check_restart()
    node.log("WARN", f"the operator has the node repair {', '.join(names)}")
    try:
        await node.stop()
        if keeper:
            keeper.note_repair(node.directory)
        stamp = time.strftime("%Y%m%d-%H%M%S", time.gmtime())
        return sorted({kept for name in names for kept in _set_aside(node.directory, stores[name], stamp)})
    except OSError as error:
        raise NodeError(f"{error.filename}: {error.strerror}", hint="fix that, and run the command again") from None
    finally:  # even if the caller has disconnected
        node.start()


def _set_aside(directory: Path, store: DataStore, stamp: str) -> list[str]:
    """Deletes nothing, as damaged files may be the last copy of something."""
    if store.marker is not None:
        (directory / store.marker).touch()
        (directory / PAYLOADS_LOST).unlink(missing_ok=True)
        return [str(store.paths[0].with_suffix(f".{SET_ASIDE}-*"))]
    kept = []
    for path in store.paths:
        if (directory / path).exists():
            folder = Path(path.parts[0], SET_ASIDE, stamp)  # the node's own entries may be links to other disks
            private_directory(directory / folder)
            (directory / path).rename(directory / folder / path.name)
            kept.append(str(folder))
    return kept
