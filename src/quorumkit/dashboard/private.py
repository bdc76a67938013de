"""Reads private transactions and contracts from their parties: no other node has the call, its result or the code."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from quorumkit.dashboard.changes import Reloaded
from quorumkit.dashboard.clients import Clients
from quorumkit.dashboard.groups import Groups
from quorumkit.dashboard.view import View
from quorumkit.ethereum.rpc import Client

_PRIVATE_V = (37, 38)
"""`v` of a private transaction's signature (GoQuorum, core/types/transaction.go)."""

_UNPROTECTED_V = (27, 28)
"""`v` that such a signature has in geth's chain, where public transactions can have it too."""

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
    """Names of the parties; empty if no party is in view, None for a public transaction."""
    signed_hash: str | None = None
    """The hash that the sender's tool got, if the chain has the transaction under another one."""
    carrier: str | None = None
    """The node's account that put a user's private transaction into the chain."""


@dataclass(frozen=True)
class PrivateContract:
    """A private contract, as its parties in view report it."""

    parties: Sequence[str]
    holders: Sequence[str]
    """The nodes in view that have it."""
    code: str | None
    """None if no node serves it now, as when the contract is stopped."""


class PrivateReader:
    """Asks all nodes in view, since any of them may be the only party."""

    def __init__(self, view: View, clients: Clients, groups: Reloaded[Groups]) -> None:
        self._view = view
        self._clients = clients
        self._groups = groups

    @property
    def is_used(self) -> bool:
        """Whether the network has transaction managers, and thus private transactions."""
        return any(status.tm_key for status in self._view.statuses)

    async def chain_hash(self, name: str) -> str:
        """Returns the hash under which the chain has a transaction. It differs from `name` if the user signed a private
        transaction, and only its parties know that."""
        found = await self._clients.ask_each("eth_getPrivateTransactionByHash", name) if self.is_used else {}
        return next((str(each["hash"]) for each in found.values() if isinstance(each, dict) and "hash" in each), name)

    async def reveal(self, transactions: Sequence[Transaction]) -> list[Transaction]:
        """Replaces each private transaction with its parties' view of it."""
        candidates = [each.fields for each in transactions if self.is_used and _may_be_private(each.fields)]
        if not candidates:
            return list(transactions)

        async def read_all(client: Client) -> dict[str, Transaction]:
            return {fields["hash"]: found for fields in candidates if (found := await self._read(client, fields))}

        by_node = await self._clients.on_each(read_all)

        def combine(transaction: Transaction) -> Transaction:
            fields = transaction.fields
            if views := {name: found[fields["hash"]] for name, found in by_node.items() if fields["hash"] in found}:
                view = max(views.values(), key=lambda view: (view.receipt is not None, bool(view.parties)))
                return replace(view, parties=view.parties or tuple(views))
            if not _may_be_private(fields) or (_v(fields) in _UNPROTECTED_V and fields.get("to") != _MARKER):
                return transaction
            recipient = None if fields.get("to") == _MARKER else fields.get("to")
            return Transaction({**fields, "to": recipient, "input": "0x"}, parties=())

        return [*map(combine, transactions)]

    async def contract(self, address: str) -> PrivateContract | None:
        """Returns the private contract at an address; None for other addresses."""
        if not self.is_used:
            return None
        keys, codes = await asyncio.gather(
            self._clients.ask_each("quorumkit_privateParties", address),
            self._clients.ask_each("eth_getCode", address, "latest"),
        )
        with_code = {name: code for name, code in codes.items() if code and code != "0x"}
        code = next(iter(with_code.values()), None)
        if holders := [name for name in keys if keys[name]]:
            return PrivateContract(self.names(keys[holders[0]]), holders, code)
        # GoQuorum does not name a contract's parties, but only they have its code.
        is_private = not keys and 0 < len(with_code) < len(codes)
        return PrivateContract([*with_code], [*with_code], code) if is_private else None

    async def sent_by(self, account: str) -> list[dict[str, Any]]:
        """Returns how many transactions an account has signed in each group. Groups count their own nonces, so the
        chain's nonce of the account does not include these."""
        answers = await self._clients.ask_each("quorumkit_privateGroups", account) if self.is_used else {}
        groups = sorted((group for each in answers.values() for group in each or ()), key=lambda group: group["sent"])
        newest = {group["chainId"]: group for group in groups if group["sent"]}
        return [{"parties": self.names(each["parties"]), "count": int(each["sent"])} for each in newest.values()]

    def names(self, keys: Sequence[str]) -> list[str]:
        """Returns the parties with these TM public keys by their names; an unknown party by its key."""
        groups, known = self._groups.current, self._view.party_names
        if groups is not None:
            return groups.names(keys)
        return [*(name for key, name in known.items() if key in keys), *(key for key in keys if key not in known)]

    async def _read(self, client: Client, fields: Mapping[str, Any]) -> Transaction | None:
        """Returns a private transaction as one node sees it; None if the node is not a party."""
        name = fields["hash"]
        if fields.get("to") != _MARKER and _v(fields) in _PRIVATE_V:  # GoQuorum: only data and result are private
            data = await client.call("eth_getQuorumPayload", fields["input"])
            if not data or data == "0x":
                return None
            return Transaction({**fields, "input": data}, await client.call("eth_getTransactionReceipt", name))
        inner = await client.call("eth_getPrivateTransactionByHash", name)
        if inner is None:
            return None
        data = await client.call("eth_getQuorumPayload", fields["input"])
        receipt = await client.call("eth_getPrivateTransactionReceipt", name) if fields.get("blockNumber") else None
        return Transaction(
            {**fields, "from": inner["from"], "to": inner.get("to"), "gas": inner["gas"], "input": data or "0x"},
            receipt,
            parties=tuple(self.names(inner.get("parties") or ())),  # earlier releases do not name them
            signed_hash=inner.get("signedHash"),
            carrier=fields["from"] if fields["from"].lower() != inner["from"].lower() else None,
        )


def _may_be_private(fields: Mapping[str, Any]) -> bool:
    is_marked = _v(fields) in (*_PRIVATE_V, *_UNPROTECTED_V) or fields.get("to") == _MARKER
    return is_marked and len(fields["input"]) == _PAYLOAD_HASH_LENGTH


def _v(fields: Mapping[str, Any]) -> int:
    return int(fields.get("v") or "0x0", 16)
