"""Keeps a node from being ready until it has the blocks that it missed while it was down or had no peers.

CometBFT reports that it has caught up while it still lacks a block or two, and says nothing if it was only cut off.
A load balancer would then take the node back, and clients would read older state than they have already seen.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable
from pathlib import Path

from quorumkit.engines.base import ClientEvents
from quorumkit.engines.bft.cometbft import CometRpc, round_state
from quorumkit.engines.bft.light.status_proof import heights_heard
from quorumkit.engines.bft.paths import RPC_SOCKET
from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import IpcRpc, Rpc, expecting
from quorumkit.model.node_status import REJOINING
from quorumkit.model.problems import HELD_SECONDS

PATIENCE = 30.0
"""Seconds for which the node waits for blocks that a peer claims to have, and for missing payloads. Without a limit,
one dishonest member could keep the node from ever being ready."""

_PAUSE = 0.1  # seconds


class Rejoining:
    """Publishes the figure `REJOINING`, for one run of the node's processes."""

    def __init__(
        self, directory: Path, report: ClientEvents, is_fetching: Callable[[], bool], private: Path | None
    ) -> None:
        """`is_fetching` tells whether CometBFT is far behind. `private` is the socket of the JSON-RPC server, if the
        node has private transactions."""
        self._directory, self._report, self._is_fetching, self._private = directory, report, is_fetching, private
        self._has_peers = False
        self._is_behind = asyncio.Event()
        self._since: float | None = None
        """The time from which `PATIENCE` counts."""
        self._earlier: tuple[int, int | None] | None = None
        """The peers' height at the previous check, and the node's newest block if it had reached that height. On a
        busy chain, a node may never have what the present check finds."""

    def see_peers(self, count: int) -> None:
        """Notes the number of peers. Call it before the node's state follows from that number."""
        self._has_peers = count > 0
        if not count and self._report.expected_peers:
            self._since = self._earlier = None
            self._is_behind.set()
            self._report.publish(REJOINING, "catching up with the other nodes")

    async def follow(self, geth: Rpc) -> None:
        """Never returns."""
        while True:
            await self._is_behind.wait()
            with contextlib.suppress(RpcError):  # a process is starting
                if not self._report.expected_peers or await self._has_caught_up(geth):
                    self._is_behind.clear()
                    self._report.publish(REJOINING, None)
            await asyncio.sleep(_PAUSE)

    async def _has_caught_up(self, geth: Rpc) -> bool:
        if not self._has_peers or self._is_fetching():
            self._since = self._earlier = None
            return False
        self._since = since = self._since or time.monotonic()
        is_patient = time.monotonic() - since < PATIENCE
        heard = max((await heights_heard(self._directory)).values(), default=None) if is_patient else 0
        # Not every height has a block, so heights and block numbers cannot be compared.
        height = round_state(await CometRpc(self._directory / RPC_SOCKET).call("consensus_state")).height
        with expecting("geth: eth_blockNumber"):
            head = int(await geth.call("eth_blockNumber"), 16)
        served, lacks_payload = await self._private_progress() if self._private else (None, False)
        if self._since is None or heard is None or (is_patient and lacks_payload):
            return False
        earlier_heard, earlier_head = self._earlier or (heard, None)
        has_blocks = height >= min(heard, earlier_heard)
        self._earlier = heard, head if has_blocks else None
        return has_blocks and (served is None or served >= (head if earlier_head is None else earlier_head))

    async def _private_progress(self) -> tuple[int | None, bool]:
        """Returns the last block whose private transactions have run, and whether a payload is probably on its way.
        The block is None if the executor has failed, which is a problem of its own."""
        assert self._private is not None
        async with await IpcRpc.connect(self._private, where="the JSON-RPC server") as rpc:
            status = await rpc.call("quorumkit_privateStatus")
        with expecting("quorumkit_privateStatus"):
            lacks_payload = any(time.time() - each["since"] < HELD_SECONDS for each in status.get("held") or ())
            return None if status.get("problem") else int(status["block"]), lacks_payload
