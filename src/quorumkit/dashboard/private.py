"""Reads private transactions and contracts from their parties: no other node has the call, its result or the code."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from quorumkit.dashboard.clients import Clients
from quorumkit.ethereum.rpc import Rpc

_PRIVATE_V = (37, 38)
"""`v` of a private transaction's signature (GoQuorum, core/types/transaction.go)."""

_MARKER = f"0x{0x7A:040x}"
"""Recipient of the public transactions that stand for private ones on geth."""

_PAYLOAD_HASH_LENGTH = len("0x") + 2 * 64


@dataclass(frozen=True)
class Transaction:
    """A transaction with its receipt, both as in JSON-RPC. A private transaction has the fields that its parties see.
    Without a party in view, it has no data and no receipt."""

    fields: Mapping[str, Any]
    receipt: Mapping[str, Any] | None = None
    parties: tuple[str, ...] | None = None
    """Names of the parties that are in view; None for a public transaction."""


def _is_private(fields: Mapping[str, Any]) -> bool:
    is_marked = int(fields.get("v") or "0x0", 16) in _PRIVATE_V or fields.get("to") == _MARKER
    return is_marked and len(fields["input"]) == _PAYLOAD_HASH_LENGTH


async def reveal(clients: Clients, transactions: Sequence[Transaction]) -> list[Transaction]:
    """Replaces each private transaction with its parties' view of it."""
    private = [each.fields for each in transactions if _is_private(each.fields)]
    if not private:
        return list(transactions)

    async def read_all(rpc: Rpc) -> dict[str, Transaction]:
        return {fields["hash"]: found for fields in private if (found := await _read(rpc, fields))}

    by_node = await clients.on_each(read_all)

    def combine(fields: Mapping[str, Any]) -> Transaction:
        views = {name: found[fields["hash"]] for name, found in by_node.items() if fields["hash"] in found}
        if not views:
            recipient = None if fields.get("to") == _MARKER else fields.get("to")
            return Transaction({**fields, "to": recipient, "input": "0x"}, parties=())
        return replace(max(views.values(), key=lambda view: view.receipt is not None), parties=tuple(views))

    return [combine(each.fields) if _is_private(each.fields) else each for each in transactions]


async def _read(rpc: Rpc, fields: Mapping[str, Any]) -> Transaction | None:
    """Returns a private transaction as one node sees it; None if the node is not a party."""
    if fields.get("to") != _MARKER:  # signed in GoQuorum's way: only the data and the result are private
        data = await rpc.call("eth_getQuorumPayload", fields["input"])
        if not data or data == "0x":
            return None
        return Transaction({**fields, "input": data}, await rpc.call("eth_getTransactionReceipt", fields["hash"]))
    inner = await rpc.call("eth_getPrivateTransactionByHash", fields["hash"])
    if inner is None:
        return None
    data, receipt = await asyncio.gather(
        rpc.call("eth_getQuorumPayload", fields["input"]), rpc.call("eth_getPrivateTransactionReceipt", fields["hash"])
    )
    real = {"from": inner["from"], "to": inner.get("to"), "gas": inner["gas"], "input": data or "0x"}
    return Transaction({**fields, **real}, receipt)


async def private_contract(clients: Clients, address: str, names: Mapping[str, str]) -> tuple[list[str], str] | None:
    """Returns the parties and the code of a private contract; None for other addresses. `names` are the nodes' names by
    TM public key; a party that is not in view is given by its key."""
    keys, codes = await asyncio.gather(
        clients.ask_each("quorumkit_privateParties", address), clients.ask_each("eth_getCode", address, "latest")
    )
    holders = {name: code for name, code in codes.items() if code and code != "0x"}
    code = next(iter(holders.values()), "0x")
    if parties := next(filter(None, keys.values()), None):
        in_view = [name for key, name in names.items() if key in parties]
        return [*in_view, *(key for key in parties if key not in names)], code
    # GoQuorum does not name a contract's parties, but only they have its code.
    return (list(holders), code) if 0 < len(holders) < len(codes) else None
