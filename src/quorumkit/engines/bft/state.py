"""Reads the state after a block, from a geth with `state.scheme=path` that may lack preimages."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from quorumkit.engines.bft.bridge.engine_api import BEACON_ROOT, SLOT, Geth, Payload, beacon_root
from quorumkit.engines.geth_common.state import GethState
from quorumkit.ethereum.rpc import IpcRpc, expecting

_ZERO_ADDRESS = "0x" + "00" * 20
_ROWS_PER_REQUEST = 1024  # slots (internal/ethapi/api.go, maxGetStorageSlots)

_RING_BUFFERS = {
    "0x000f3df6d732807ef1319fb7b8bb8522d0beac02": 2 * 8191,  # EIP-4788
    "0x0000f90827f1c53a10cb7a02335b175320002935": 8191,  # EIP-2935
}
"""Contracts that every block changes, with their number of storage slots, which start at 0."""


class BftState(GethState):
    """Reads the state of a running geth. The client lacks preimages if it was killed before it wrote them, or if it got
    its state from a peer."""

    _rpc: IpcRpc

    async def next_block(self, block: Mapping[str, Any]) -> str | None:
        """Returns a block that starts with the state after `block`. At the head, builds and executes an empty block,
        which changes only the contracts that every block changes. That block never becomes part of the chain, like a
        proposal without votes."""
        geth = Geth(self._rpc)
        with expecting(f"{self._record.name}: eth_getBlockByNumber"):
            if (await geth.head()).hash != block["hash"]:
                return await super().next_block(block)
            root = beacon_root(0)
            attributes = {
                "timestamp": hex(int(block["timestamp"], 16) + 1),
                "prevRandao": block["hash"],
                "suggestedFeeRecipient": _ZERO_ADDRESS,
                "withdrawals": [],
                BEACON_ROOT: root,
                SLOT: "0x0",  # geth ignores it before Amsterdam
            }
        envelope = await geth.build_now(block["hash"], attributes, [])
        if envelope is None:
            return await super().next_block(block)
        fields = envelope["executionPayload"] | {BEACON_ROOT: root}
        payload = Payload(fields, tuple(envelope.get("executionRequests") or ()))
        verdict = await geth.execute(payload)
        return payload.hash if verdict.valid else await super().next_block(block)

    async def remembered_slots(self, block: str, account: str, address: str | None) -> dict[str, int]:
        """Returns the storage of one account. Adds slots with well-known keys."""
        found = await super().remembered_slots(block, account, address)
        keys = [f"0x{key:064x}" for key in range(_RING_BUFFERS.get(address or "", 0))]
        missing = [key for key in keys if key not in found]
        for first in range(0, len(missing), _ROWS_PER_REQUEST):
            some = missing[first : first + _ROWS_PER_REQUEST]
            answer = await self._rpc.call("eth_getStorageValues", {address: some}, {"blockHash": block})
            with expecting(f"{self._record.name}: eth_getStorageValues"):
                found |= {key: int(value, 16) for key, value in zip(some, answer[address], strict=True)}
        return {key: value for key, value in found.items() if value}
