"""Finds the parties of private transactions and contracts: only their clients return the payload, or the code."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any

from quorumkit.dashboard.clients import Clients

_PRIVATE = (37, 38)
"""`v` of a private transaction's signature (GoQuorum, core/types/transaction.go)."""


MARKER = f"0x{0x7A:040x}"
"""Recipient of the public transactions that stand for private ones on geth."""


def is_private(transaction: Mapping[str, Any]) -> bool:
    """Whether a transaction is private, on a network that supports them."""
    return int(transaction.get("v") or "0x0", 16) in _PRIVATE or transaction.get("to") == MARKER


async def as_parties_see(
    clients: Clients, transaction: Mapping[str, Any], receipt: Mapping[str, Any] | None
) -> tuple[Mapping[str, Any], Mapping[str, Any] | None]:
    """Returns a private transaction on geth with its real recipient, and the receipt of the private call."""
    seen, receipts = await asyncio.gather(
        clients.ask_each("eth_getPrivateTransactionByHash", transaction["hash"]),
        clients.ask_each("eth_getPrivateTransactionReceipt", transaction["hash"]),
    )
    found = next(filter(None, seen.values()), transaction)
    return {**transaction, "to": found.get("to")}, next(filter(None, receipts.values()), receipt)


async def payloads_of(clients: Clients, transaction: Mapping[str, Any]) -> dict[str, str]:
    """Returns the payload of a private transaction, by party; it is the same for all."""
    answers = await clients.ask_each("eth_getQuorumPayload", transaction["input"])
    return {name: payload for name, payload in answers.items() if payload and payload != "0x"}


async def parties_of(clients: Clients, address: str) -> list[str] | None:
    """Returns the nodes that have a contract's code; None if all or none have it."""
    answers = await clients.ask_each("eth_getCode", address, "latest")
    parties = [name for name, code in answers.items() if code and code != "0x"]
    return parties if 0 < len(parties) < len(answers) else None
