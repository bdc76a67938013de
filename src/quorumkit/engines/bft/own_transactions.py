"""Sends transactions from the node's account without geth's signer.

The signer refuses votes, because it cannot know who asked geth for them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from pathlib import Path

from quorumkit.errors import RpcError
from quorumkit.ethereum.accounts import AccountKey, Transaction, sign
from quorumkit.ethereum.client_errors import NONCE_TAKEN, ONE_AT_A_TIME, is_one_of
from quorumkit.ethereum.rpc import Rpc, expecting
from quorumkit.model.node_keys import load_account_key
from quorumkit.model.node_record import NodeRecord

_SEND_TIMEOUT = 5.0  # seconds
_SHORT_DELAY = 0.1  # seconds


async def send_as_node(
    rpc: Rpc, directory: Path, record: NodeRecord, call: Mapping[str, str], *, free: bool = False
) -> str:
    """Signs and sends a call with `from`, `to`, `gas`, `data` and optionally `value`, and returns its hash. With `free`
    it pays nothing, whatever price geth suggests."""
    key = AccountKey(await asyncio.to_thread(load_account_key, directory, record.identity.account))
    to, data = (bytes.fromhex(call[name].removeprefix("0x")) for name in ("to", "data"))
    gas, value = int(call["gas"], 16), int(call.get("value", "0x0"), 16)
    deadline = asyncio.get_running_loop().time() + _SEND_TIMEOUT
    while True:
        try:
            filled = await rpc.call("eth_fillTransaction", call)
            with expecting("geth: eth_fillTransaction"):
                nonce, tip, fee_cap = (
                    int(filled["tx"][name], 16) for name in ("nonce", "maxPriorityFeePerGas", "maxFeePerGas")
                )
            if free:
                tip = fee_cap = 0
            signed = sign(Transaction(record.chain_id, nonce, gas, to, value, data, tip=tip, fee_cap=fee_cap), key)
            await rpc.call("eth_sendRawTransaction", signed.raw)
        except RpcError as error:
            is_busy = is_one_of(error, NONCE_TAKEN + ONE_AT_A_TIME)
            if not is_busy or asyncio.get_running_loop().time() >= deadline:
                raise
        else:
            return signed.hash
        await asyncio.sleep(_SHORT_DELAY)
