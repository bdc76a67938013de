"""Sends transactions from the node's account without geth's signer.

The signer refuses votes, because it cannot know who asked geth for them. Like all transactions, they go through the
node's JSON-RPC server, which checks and stores them.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping
from pathlib import Path

from quorumkit.errors import NodeError, RpcError
from quorumkit.ethereum.accounts import AccountKey, Transaction, sign
from quorumkit.ethereum.client_errors import NONCE_TAKEN, is_one_of
from quorumkit.ethereum.rpc import IpcRpc, Rpc, expecting
from quorumkit.ethereum.transaction_status import drop_reason
from quorumkit.model.node_keys import load_account_key
from quorumkit.model.node_record import NodeRecord
from quorumkit.util.tasks import until

_SEND_TIMEOUT = 5.0  # seconds
_ANSWER = 30.0  # seconds; the server holds a transaction back while the pool is full
_SHORT_DELAY = 0.1  # seconds
_FEES = ("maxPriorityFeePerGas", "maxFeePerGas")


async def account_key(directory: Path, record: NodeRecord) -> AccountKey:
    return AccountKey(await asyncio.to_thread(load_account_key, directory, record.identity.account))


async def send_as_node(
    rpc: Rpc,
    directory: Path,
    record: NodeRecord,
    call: Mapping[str, str],
    *,
    free: bool = False,
    key: AccountKey | None = None,
) -> str:
    """Signs and sends a call with `from`, `to`, `gas`, `data` and optionally `value`, and returns its hash. With `free`
    it pays nothing, whatever price geth suggests. `key` is that of `from`, if that is not the node's account."""
    key = key or await account_key(directory, record)
    to, data = (bytes.fromhex(call[name].removeprefix("0x")) for name in ("to", "data"))
    gas, value = int(call["gas"], 16), int(call.get("value", "0x0"), 16)
    deadline = asyncio.get_running_loop().time() + _SEND_TIMEOUT
    while True:
        try:
            async with await _server(directory, record, _SEND_TIMEOUT) as server:
                nonce = await server.call("eth_getTransactionCount", call["from"], "pending")
                filled = await rpc.call("eth_fillTransaction", call)
                with expecting("geth: eth_fillTransaction"):
                    tip, fee_cap = (0 if free else int(filled["tx"][name], 16) for name in _FEES)
                    transaction = Transaction(
                        record.chain_id, int(nonce, 16), gas, to, value, data, tip=tip, fee_cap=fee_cap
                    )
                return str(await server.call("eth_sendRawTransaction", sign(transaction, key).raw, timeout=_ANSWER))
        except RpcError as error:
            if not is_one_of(error, NONCE_TAKEN) or asyncio.get_running_loop().time() >= deadline:
                raise
        await asyncio.sleep(_SHORT_DELAY)


async def send_signed(directory: Path, record: NodeRecord, raw: str) -> None:
    """Sends a transaction that another account has signed."""
    async with await _server(directory, record, _SEND_TIMEOUT) as server:
        await server.call("eth_sendRawTransaction", raw, timeout=_ANSWER)


async def raise_if_dropped(directory: Path, record: NodeRecord, transaction: str) -> None:
    """Raises a NodeError with the reason if the node has dropped a transaction that it sent."""
    with contextlib.suppress(RpcError):  # the server is restarting
        async with await _server(directory, record) as server:
            if reason := await drop_reason(server, transaction):
                raise NodeError(f"{record.name}: the transaction {transaction} was dropped: {reason}")


async def _server(directory: Path, record: NodeRecord, wait: float = 0.0) -> IpcRpc:
    """Connects to the node's JSON-RPC server, which gets `wait` seconds if it is starting."""
    socket = directory / record.engine_profile.ipc
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(wait):
            await until(lambda: asyncio.sleep(0, socket.exists()), every=_SHORT_DELAY)
    return await IpcRpc.connect(socket, where=record.name)
