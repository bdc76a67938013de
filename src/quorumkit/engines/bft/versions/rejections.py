"""Reports that a node's CometBFT rejects blocks, with its reason. The bridge reports a geth that does."""

from __future__ import annotations

import asyncio
import contextlib
import time
from pathlib import Path

from quorumkit.engines.bft.cometbft import CometRpc
from quorumkit.engines.bft.paths import RPC_SOCKET
from quorumkit.engines.bft.versions.version_files import REJECTION_FILE, read_rejection
from quorumkit.errors import RpcError
from quorumkit.model.problems import Problem

_STUCK_AFTER = 10.0  # seconds at the same height; a single faulty proposer or peer costs less
_WARN_FOR = 60.0  # seconds
_TIMEOUT = 1.0  # seconds for CometBFT's answer


async def rejection_problems(directory: Path) -> list[Problem]:
    """Returns an error while the node stays at the height of a rejected block, and a warning for a recent rejection."""
    if (last := read_rejection(directory)) is None:
        return []
    age, has_moved = abs(time.time() - last.time), False
    with contextlib.suppress(RpcError, TimeoutError):  # it stops working if the others have decided the block
        async with asyncio.timeout(_TIMEOUT):
            has_moved = (await CometRpc(directory / RPC_SOCKET).status()).height + 1 != last.height
    if has_moved and age > _WARN_FOR:
        with contextlib.suppress(OSError):
            (directory / REJECTION_FILE).unlink()
        return []
    is_stuck = not has_moved and age >= _STUCK_AFTER
    what = "rejects the others' blocks" if is_stuck else "has rejected a block"
    text = f"its CometBFT {what} at height {last.height} ({last.reason})"
    remedy = "compare the versions in `quorumkit members list`, and see docs/how-to/upgrade.md"
    return [Problem("blocks_rejected", text, remedy, warning=not is_stuck)]
