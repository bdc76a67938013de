"""Sample execution payloads for tests of the bridge."""

from __future__ import annotations

from typing import Any

from quorumkit.engines.bft.bridge.engine_api import BEACON_ROOT, Head, Payload, beacon_root, prev_randao

HEAD = Head(number=6, hash="0x" + "aa" * 32, timestamp=1_000, height=8)
HEIGHT = 9


def payload(**changes: Any) -> Payload:
    fields: dict[str, Any] = {
        "parentHash": HEAD.hash,
        "feeRecipient": "0x" + "01" * 20,
        "stateRoot": "0x" + "02" * 32,
        "receiptsRoot": "0x" + "03" * 32,
        "logsBloom": "0x" + "00" * 256,
        "prevRandao": prev_randao(HEAD.hash, HEIGHT),
        "blockNumber": "0x7",
        "gasLimit": hex(10**9),
        "gasUsed": "0x5208",
        "timestamp": hex(1_001),
        "extraData": "0xd883",
        "baseFeePerGas": "0x0",
        "blockHash": "0x" + "04" * 32,
        "transactions": ["0x02f8", "0xf86c01"],
        "withdrawals": [],
        "blobGasUsed": "0x0",
        "excessBlobGas": "0x0",
        BEACON_ROOT: beacon_root(HEIGHT),
    }
    return Payload(fields=fields | changes, requests=("0x01aabb",), mark=1001.25)
