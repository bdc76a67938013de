"""Signed headers recorded from CometBFT 0.40.0."""

from __future__ import annotations

import copy
import json
from typing import Any

from quorumkit.engines.bft.light.light_client import (
    genesis_validators,
)
from support.paths import DATA

RECORDED = json.loads((DATA / "bft_light_blocks.json").read_bytes())
CHAIN = RECORDED["genesis"]["chain_id"]
GENESIS = {
    "chain_id": CHAIN,
    "validators": [
        {"pub_key": {"type": "tendermint/PubKeyEd25519", "value": entry["key"]}, "power": str(entry["power"])}
        for entry in RECORDED["genesis"]["validators"]
    ],
}
FIRST = genesis_validators(GENESIS)


def recorded(height: int) -> tuple[dict[str, Any], dict[str, Any]]:
    block = copy.deepcopy(RECORDED["blocks"][str(height)])
    return block["commit"], block["validators"]
