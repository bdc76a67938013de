"""Keeps geth's price suggestion at 0 if gas is free (see `price_suggestions` in `engine.py`)."""

from __future__ import annotations

import asyncio
import contextlib
from pathlib import Path
from typing import TYPE_CHECKING

from quorumkit.engines.bft.accounts.own_transactions import send_as_node, send_signed
from quorumkit.engines.bft.bridge.permissions import read_roles
from quorumkit.engines.bft.rules import rules_contract
from quorumkit.engines.bft.rules.rules_contract import DEPLOY, SEND
from quorumkit.errors import RpcError
from quorumkit.ethereum.accounts import TRANSFER_GAS, AccountKey, Transaction, sign
from quorumkit.ethereum.rpc import IpcRpc, expecting

if TYPE_CHECKING:
    from quorumkit.model.node_record import NodeRecord


_PRICE_POLL = 15.0
"""Interval for checking the suggested price, in seconds."""
_MINED_TIMEOUT = 1.5  # seconds


async def keep_gas_price_zero(rpc: IpcRpc, directory: Path, record: NodeRecord) -> None:
    """Keeps geth from suggesting a price until the connection is closed. If geth suggests one, sends a free transaction
    from a new account, or with account permissions from the node's: once it is in a block, geth adjusts its suggestion.

    If all users pay for gas anyway, such a transaction is sent from time to time.
    """
    while rpc.is_open:
        tip = await rpc.call("eth_maxPriorityFeePerGas")
        with expecting("geth: eth_maxPriorityFeePerGas"):
            suggested = int(tip, 16)
        if suggested:
            await _send_free_transaction(rpc, directory, record)
        await asyncio.sleep(_MINED_TIMEOUT if suggested else _PRICE_POLL)


async def _send_free_transaction(rpc: IpcRpc, directory: Path, record: NodeRecord) -> None:
    # This fails if the pool is full, the miner's price is not set yet, or blocks have a base fee since a block was too
    # full.
    with contextlib.suppress(RpcError):
        own = record.identity.account.lower()
        roles = await read_roles(rpc, rules_contract.address(record.chain_id), [own], "latest")
        if roles is None:
            key = AccountKey.fresh()
            transfer = Transaction(record.chain_id, 0, TRANSFER_GAS, key.address, 0, b"", gas_price=0)
            await send_signed(directory, record, sign(transfer, key).raw)
        elif roles[own] & (SEND | DEPLOY) and not record.public and not await _has_pending(rpc, own):
            call = {"from": own, "to": own, "gas": hex(TRANSFER_GAS), "data": "0x"}
            await send_as_node(rpc, directory, record, call, free=True)


async def _has_pending(rpc: IpcRpc, account: str) -> bool:
    return any((await rpc.call("txpool_contentFrom", account)).values())
