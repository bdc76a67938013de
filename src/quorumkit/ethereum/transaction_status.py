"""Asks a node what became of a transaction, so that a command need not wait for one that was dropped."""

from __future__ import annotations

import contextlib
from typing import Any

from quorumkit.errors import RpcError
from quorumkit.ethereum.client_errors import NOT_READY, is_one_of
from quorumkit.ethereum.rpc import Rpc, expecting

STATUS_METHOD = "quorumkit_transactionStatus"


async def receipt_or_reason(rpc: Rpc, transaction: str) -> Any:
    """Returns a transaction's receipt; None if there is none yet, or if the client has just started.

    Raises:
        RpcError: the node has dropped the transaction, or does not answer.
    """
    try:
        receipt = await rpc.call("eth_getTransactionReceipt", transaction)
    except RpcError as error:
        if not is_one_of(error, NOT_READY):
            raise
        return None
    if receipt is None and (reason := await drop_reason(rpc, transaction)):
        raise RpcError(f"the transaction {transaction} was dropped: {reason}")
    return receipt


async def drop_reason(rpc: Rpc, transaction: str) -> str | None:
    """Returns why the node has dropped a transaction. Returns None if it has not, or cannot tell: GoQuorum and earlier
    releases lack the method."""
    with contextlib.suppress(RpcError), expecting(STATUS_METHOD):
        status = await rpc.call(STATUS_METHOD, transaction)
        if status["state"] == "dropped":
            return str(status["reason"])
    return None
