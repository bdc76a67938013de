"""Finds a transaction on whichever node has it, and describes it: its state, its call, its result."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any

from quorumkit.dashboard.clients import Clients
from quorumkit.dashboard.decoding import Decoder, cut
from quorumkit.dashboard.private import PrivateReader, Transaction
from quorumkit.dashboard.tokens import transfer_in
from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import Client, expecting
from quorumkit.util.reporting import one_line

MAX_LOGS = 100
"""Maximum logs of a transaction in one response."""


class Transactions:
    """The transactions of one chain, and those that wait or were dropped."""

    def __init__(self, clients: Clients, private: PrivateReader, decoder: Decoder) -> None:
        self._clients = clients
        self._private = private
        self._decoder = decoder

    async def describe(self, name: str) -> dict[str, Any] | None:
        """Returns the transaction with that hash, its result, and the reason if it failed, waits or was dropped. Of a
        dropped one only `hash` and `status` may be left. Returns None if no node knows the hash."""
        chain_hash = await self._private.chain_hash(name)
        found = await _read(self._clients, chain_hash)
        if found is None:  # it may be in the pool of one node, or in a block that this node lacks
            answers = await self._clients.on_each(lambda client: _read(client, chain_hash))
            found = max(filter(None, answers.values()), key=lambda each: each.receipt is not None, default=None)
        with expecting("eth_getTransactionByHash"):
            status = None if found and found.fields.get("blockNumber") else await self._status(name)
            if found is None:
                return status and {"hash": name.lower(), "status": status}
            (transaction,) = await self._private.reveal([found])
            signed_hash = transaction.signed_hash or (name.lower() if chain_hash.lower() != name.lower() else None)
            return await self._details(transaction) | {"status": status, "signed_hash": signed_hash}

    def row(self, transaction: Transaction) -> dict[str, Any]:
        """Returns a transaction as a row of a table."""
        value, receipt = transaction.fields, transaction.receipt
        call = self._decoder.call(value.get("to"), value["input"])
        status = (receipt or {}).get("status")
        transfers = [*filter(None, map(transfer_in, (receipt or {}).get("logs") or ()))]
        return {
            "hash": value["hash"],
            "signed_hash": transaction.signed_hash,
            "block": number_of(value.get("blockNumber")),
            "from": value["from"],
            "to": value.get("to"),
            "created": (receipt or {}).get("contractAddress"),
            "value": str(number_of(value["value"])),
            "transfer": transfers[0] if transfers else None,
            "transfer_count": len(transfers),
            "method": call["name"] if call else value["input"][:10] if len(value["input"]) >= 10 else None,
            "meaning": call and call["meaning"],
            "ok": None if status is None else int(status, 16) == 1,
            "gas": number_of((receipt or {}).get("gasUsed")),
            "parties": None if transaction.parties is None else list(transaction.parties),
        }

    async def _details(self, transaction: Transaction) -> dict[str, Any]:
        value, receipt = transaction.fields, transaction.receipt
        data = str(value["input"])
        answer = self.row(transaction) | {
            "carrier": transaction.carrier,
            "nonce": number_of(value["nonce"]),
            "gas_limit": number_of(value["gas"]),
            "gas_price": str(number_of((receipt or {}).get("effectiveGasPrice") or value.get("gasPrice")) or 0),
            "type": number_of(value.get("type")),
            "data": cut(data),
            "data_size": (len(data) - 2) // 2,
            "call": self._decoder.call(value.get("to"), data),
        }
        if receipt is not None:
            logs = receipt["logs"]
            answer |= {"logs": [self._decoder.log(each) for each in logs[:MAX_LOGS]], "log_count": len(logs)}
            if answer["ok"] is False:
                answer["failure"] = await self._failure(transaction, receipt)
        return answer

    async def _status(self, name: str) -> dict[str, Any] | None:
        """Returns why a transaction is in no block. The node that accepted it knows best, and only that node knows
        why it was dropped."""
        answers = await self._clients.ask_each("quorumkit_transactionStatus", name)
        known = {node: each for node, each in answers.items() if each["state"] != "unknown"}
        if not known:
            return None
        node = max(known, key=lambda node: (known[node]["state"] == "included", "since" in known[node]))
        status = known[node]
        return {
            "state": one_line(status["state"]),
            "node": node,
            "from": status.get("from"),
            "since": int(status["since"]) if "since" in status else None,
            "waits_for_nonce": number_of(status.get("waitsForNonce")),
            "reason": one_line(status["reason"]) if status.get("reason") else None,
            "replaced_by": status.get("replacedBy"),
        }

    async def _failure(self, transaction: Transaction, receipt: Mapping[str, Any]) -> str:
        """Returns the reason for which a transaction failed."""
        custom_error = self._custom_error(transaction.fields, str(receipt.get("revertReason") or ""))
        if reason := receipt.get("reason"):
            return one_line(reason) + custom_error
        if number_of(receipt["gasUsed"]) == number_of(transaction.fields["gas"]):
            return "it ran out of gas"
        if transaction.parties is None:
            return await self._replay(transaction.fields)
        error = self._decoder.error(transaction.fields.get("to"), str(receipt.get("revertReason") or "0x"))
        return f"execution reverted: {one_line(error)}" if error else "its receipt gives no reason" + custom_error

    async def _replay(self, value: Mapping[str, Any]) -> str:
        """Calls the contract again, on the state before the transaction's block, and returns the reason. If other
        transactions came first in the block, that is not the state that it ran on."""
        call = {name: value[name] for name in ("from", "to", "gas", "value") if value.get(name)}
        before = hex(max(0, int(value["blockNumber"], 16) - 1))
        try:
            await self._clients.call("eth_call", call | {"data": value["input"]}, before)
        except RpcError as error:
            if error.code is None:
                raise
            reason = one_line(error.message.partition(": eth_call: ")[2] or error.message)
            return reason + self._custom_error(value, error.data or "")
        return "it does not fail when called alone: an earlier transaction in the block caused this"

    def _custom_error(self, value: Mapping[str, Any], data: str) -> str:
        """Decodes a contract's custom error; the client's message already has Solidity's built-in errors."""
        if len(data) < len("0x") + 8:
            return ""
        error = self._decoder.error(value.get("to"), data)
        if error is None:
            return f": error {one_line(data[:10])}, which no ABI given here names"
        return "" if error.name in ("Error", "Panic") else f": {one_line(error)}"


async def _read(client: Client, name: str) -> Transaction | None:
    value, receipt = await asyncio.gather(
        client.call("eth_getTransactionByHash", name), client.call("eth_getTransactionReceipt", name)
    )
    return None if value is None else Transaction(value, receipt)


def number_of(value: Any) -> int | None:
    """Parses an optional quantity of JSON-RPC."""
    return None if value is None else int(value, 16)
