"""Proves that the status at a light URL is a member's own, and is current.

Signed headers prove that a chain has reached a height, but not that it has stopped there. Whoever answers at the URL
could show an old height, and so make a restored validator vote twice. So a node signs its status, and the asker's
nonce, with the key by which CometBFT's peers know it. Earlier releases do not sign. Their height counts once CometBFT
has heard it too, over a connection that the same key authenticates.
"""

from __future__ import annotations

import contextlib
import json
import secrets
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

from quorumkit.engines.bft.cometbft import CometRpc
from quorumkit.engines.bft.keys import KEYS, PEER, node_id
from quorumkit.engines.bft.light.light_client import Ask
from quorumkit.engines.bft.paths import RPC_SOCKET
from quorumkit.engines.bft.peers import keys_by_url
from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import expecting

if TYPE_CHECKING:
    from quorumkit.model.node_record import NodeRecord

MAX_NONCE = 1 << 128
SIGNATURE = "signature"


def status_message(status: Mapping[str, Any], nonce: str) -> bytes:
    """Returns the bytes to sign. They cannot be a challenge of CometBFT's handshake, which has 32 bytes."""
    fields = {name: value for name, value in status.items() if name != SIGNATURE}
    return f"quorumkit light status v1 {nonce} {json.dumps(fields, sort_keys=True)}".encode()


class StatusProofs:
    """Asks a node's peers, and notes the URLs whose status is not proven. Use it for one round of questions."""

    def __init__(self, record: NodeRecord, ask: Ask, heard: Mapping[str, int]) -> None:
        """`heard` is the result of `heights_heard`, from before the questions."""
        self._keys, self._ask, self._heard = keys_by_url(record, PEER), ask, heard
        self.unproven: set[str] = set()

    async def ask(self, url: str, method: str, params: Mapping[str, Any]) -> Any:
        """See `Ask`."""
        if method != "status":
            return await self._ask(url, method, params)
        nonce, key = str(1 + secrets.randbelow(MAX_NONCE)), self._keys[url]
        status = await self._ask(url, method, {"nonce": nonce})
        with expecting(f"{url}: status"):
            is_signed = KEYS.is_proven(key, status_message(status, nonce), str(status.get(SIGNATURE, "")))
            is_heard = 0 < self._heard.get(node_id(key), 0) <= int(status["sync_info"]["latest_block_height"]) + 1
        if not (is_signed or is_heard):
            self.unproven.add(url)
        return status


async def heights_heard(directory: Path) -> dict[str, int]:
    """Returns the height that each of CometBFT's peers works on, by id; none while CometBFT does not run."""
    with contextlib.suppress(RpcError), expecting("CometBFT: dump_consensus_state"):
        peers = (await CometRpc(directory / RPC_SOCKET).call("dump_consensus_state"))["peers"]
        return {
            peer["node_address"].partition("@")[0]: int(peer["peer_state"]["round_state"]["height"]) for peer in peers
        }
    return {}
