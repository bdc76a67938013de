"""Looks up blocks, transactions and addresses."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Mapping, Sequence
from typing import Any

from quorumkit.dashboard.blocks import Block, Blocks, block_of
from quorumkit.dashboard.clients import Clients
from quorumkit.dashboard.nodes import Nodes
from quorumkit.dashboard.private import Transaction, private_contract, reveal
from quorumkit.errors import RpcError, UsageError
from quorumkit.ethereum.abi import Decoded, Interfaces
from quorumkit.ethereum.rpc import expecting
from quorumkit.model.node_status import names_by_key
from quorumkit.util.reporting import one_line

PAGE = 100
"""Maximum transactions of a block, or logs of a transaction, in one response."""

NEWEST = 12
"""Number of transactions in the list of the newest."""

_MAX_DATA_LENGTH = 8_192  # characters of data that are shown
_MAX_BLOCKS, _MAX_TRANSACTIONS = 25, 2_000
"""Limits of the search for an address's transactions in the newest blocks."""
_MAX_WITH_PRIVATE = 500
"""Replaces `_MAX_TRANSACTIONS` on a network with private transactions, as every node is asked for each of them."""

_HASH = re.compile(r"0x[0-9a-fA-F]{64}")
_ADDRESS = re.compile(r"(0x)?[0-9a-fA-F]{40}")
_NUMBER = re.compile(r"#?([0-9][0-9,_ ]{0,24}|0x[0-9a-fA-F]{1,16})")


class NothingFoundError(UsageError):
    """The searched block, transaction or address does not exist."""


class Lookup:
    """Finds blocks, transactions and addresses on one chain."""

    def __init__(self, nodes: Nodes, clients: Clients, blocks: Blocks, interfaces: Interfaces) -> None:
        self._nodes = nodes
        self._clients = clients
        self._blocks = blocks
        self._interfaces = interfaces
        self._newest: tuple[str | None, list[dict[str, Any]]] = None, []
        """The hash of the newest block with transactions, and the rows of `newest` then."""
        self._finding_newest = asyncio.Lock()

    async def find(self, text: str) -> dict[str, str]:
        """Finds the object that a search text names. Returns its kind and id.

        Raises:
            NothingFoundError: there is no such object.
        """
        text = text.strip()
        if text.lower() in {status.name for status in self._nodes.statuses}:
            return {"kind": "node", "id": text.lower()}
        if party := names_by_key(self._nodes.statuses).get(text):
            return {"kind": "node", "id": party}
        if _HASH.fullmatch(text):
            transaction, block = await asyncio.gather(
                self._clients.call("eth_getTransactionByHash", text),
                self._clients.call("eth_getBlockByHash", text, False),
            )
            if transaction or block:
                return {"kind": "transaction" if transaction else "block", "id": text.lower()}
            raise NothingFoundError("no block and no transaction has this hash")
        if _ADDRESS.fullmatch(text):
            return {"kind": "address", "id": "0x" + text.lower().removeprefix("0x")}
        if match := _NUMBER.fullmatch(text):
            number = int(re.sub("[,_ ]", "", match[1]), 0 if match[1].startswith("0x") else 10)
            newest = self._blocks.newest
            if newest is None or number <= newest.number:
                return {"kind": "block", "id": str(number)}
            raise NothingFoundError(f"there is no block {number:,} yet: the newest is {newest.number:,}")
        raise NothingFoundError("not a block number, a hash, an address or a node's name")

    async def block(self, name: str, first: int = 0) -> dict[str, Any]:
        """Returns a block by number or hash, with one page of transactions from index `first` on."""
        by_hash = _HASH.fullmatch(name) is not None
        if not by_hash and not re.fullmatch("[0-9]{1,18}", name):
            raise NothingFoundError("not a block's number or hash")
        method = "eth_getBlockByHash" if by_hash else "eth_getBlockByNumber"
        value = await self._clients.call(method, name if by_hash else hex(int(name)), True)
        if value is None:
            raise NothingFoundError("there is no such block")
        with expecting(method):
            page = value["transactions"][first : first + PAGE]
            receipts = await self._receipts(value["hash"]) if page else {}
            transactions = await self._reveal([Transaction(each, receipts.get(each["hash"])) for each in page])
            return block_of(value, self._nodes.about.consensus).to_json() | {
                "extra": one_line(value["extraData"], max_length=_MAX_DATA_LENGTH),
                "state_root": value["stateRoot"],
                "base_fee": _number(value.get("baseFeePerGas")),
                "first": first,
                "rows": [self._row(each) for each in transactions],
            }

    async def transaction(self, name: str) -> dict[str, Any]:
        """Returns a transaction by its hash, with its result, and the reason if it failed."""
        if not _HASH.fullmatch(name):
            raise NothingFoundError("not a transaction's hash")
        value, receipt = await asyncio.gather(
            self._clients.call("eth_getTransactionByHash", name), self._clients.call("eth_getTransactionReceipt", name)
        )
        if value is None:
            raise NothingFoundError("there is no such transaction; one that was replaced or dropped is gone")
        with expecting("eth_getTransactionByHash"):
            (transaction,) = await self._reveal([Transaction(value, receipt)])
            value, receipt = transaction.fields, transaction.receipt
            data = str(value["input"])
            answer = self._row(transaction) | {
                "block": _number(value.get("blockNumber")),
                "nonce": _number(value["nonce"]),
                "gas_limit": _number(value["gas"]),
                "gas_price": str(_number((receipt or {}).get("effectiveGasPrice") or value.get("gasPrice")) or 0),
                "type": _number(value.get("type")),
                "data": _cut(data),
                "data_size": (len(data) - 2) // 2,
                "call": _json(self._interfaces.call(data) if value.get("to") else None),
            }
        if receipt is not None:
            with expecting("eth_getTransactionReceipt"):
                logs = receipt["logs"]
                answer |= {"logs": [self._log(each) for each in logs[:PAGE]], "log_count": len(logs)}
                if answer["ok"] is False:
                    answer["failure"] = await self._failure(transaction, receipt)
        return answer

    async def newest(self) -> dict[str, Any]:
        """Returns the newest transactions, the newest first. Fetches them once per block for all viewers. Those of
        blocks that are no longer kept stay in the list until newer ones take their place."""
        async with self._finding_newest:
            _, blocks = self._blocks.since(0)
            filled = [block for block in reversed(blocks) if block.transactions]
            newest = filled[0].hash if filled else None
            if newest != self._newest[0]:
                places = [(block, at) for block in filled[:NEWEST] for at in reversed(range(block.transactions))][
                    :NEWEST
                ]
                found = await asyncio.gather(*(self._transaction_at(block, at) for block, at in places))
                with expecting("eth_getTransactionByBlockHashAndIndex"):
                    rows = [self._row_with_block(each) for each in await self._reveal([*filter(None, found)])]
                older = [row for row in self._newest[1] if blocks and row["block"] < blocks[0].number]
                self._newest = newest, [*rows, *older][:NEWEST]
            return {"rows": self._newest[1]}

    async def _transaction_at(self, block: Block, index: int) -> Transaction | None:
        """Returns the transaction at an index of a block; None if the block has been replaced."""
        value = await self._clients.call("eth_getTransactionByBlockHashAndIndex", block.hash, hex(index))
        if value is None:
            return None
        with expecting("eth_getTransactionByBlockHashAndIndex"):
            return Transaction(value, await self._clients.call("eth_getTransactionReceipt", value["hash"]))

    async def address(self, name: str) -> dict[str, Any]:
        """Returns an address's balance, nonce and code size, and its transactions in the newest blocks."""
        if not re.fullmatch("0x[0-9a-f]{40}", name.lower()):
            raise NothingFoundError("not an address")
        balance, nonce, code = await asyncio.gather(
            self._clients.call("eth_getBalance", name, "latest"),
            self._clients.call("eth_getTransactionCount", name, "latest"),
            self._clients.call("eth_getCode", name, "latest"),
        )
        filled, searched_from = self._filled()
        found = await asyncio.gather(
            *(self._clients.call("eth_getBlockByNumber", hex(number), True) for number in filled)
        )
        parties, names = None, names_by_key(self._nodes.statuses)
        if self._has_private and (private := await private_contract(self._clients, name, names)):
            parties, code = private
        with expecting("eth_getBlockByNumber"):
            recent = [Transaction(each) for block in filter(None, found) for each in reversed(block["transactions"])]
            own = [self._row_with_block(each) for each in await self._reveal(recent) if _involves(each, name.lower())]
            return {
                "address": name.lower(),
                "balance": str(_number(balance)),
                "nonce": _number(nonce),
                "code_size": (len(code) - 2) // 2,
                "parties": parties,
                "searched_from": searched_from,
                "rows": own[:PAGE],
            }

    @property
    def _has_private(self) -> bool:
        """Whether the network has transaction managers, and thus private transactions."""
        return any(status.tm_key for status in self._nodes.statuses)

    async def _reveal(self, transactions: list[Transaction]) -> list[Transaction]:
        return await reveal(self._clients, transactions) if self._has_private else transactions

    def _filled(self) -> tuple[list[int], int | None]:
        """Returns the newest blocks with transactions, and the lowest block number that was searched."""
        _, blocks = self._blocks.since(0)
        filled: list[int] = []
        room = _MAX_WITH_PRIVATE if self._has_private else _MAX_TRANSACTIONS
        for block in reversed(blocks):
            if block.transactions:
                room -= block.transactions
                if len(filled) == _MAX_BLOCKS or (room < 0 and filled):
                    return filled, filled[-1]
                filled.append(block.number)
        return filled, blocks[0].number if blocks else None

    async def _receipts(self, block_hash: str) -> Mapping[str, Any]:
        """The receipts of a block, by transaction. Empty if the client does not have the method."""
        try:
            receipts = await self._clients.call("eth_getBlockReceipts", block_hash)
        except RpcError as error:
            if error.code is None:
                raise
            return {}
        return {each["transactionHash"]: each for each in receipts or []}

    async def _failure(self, transaction: Transaction, receipt: Mapping[str, Any]) -> str:
        """Returns the reason for which a transaction failed."""
        custom_error = self._custom_error(str(receipt.get("revertReason") or ""))
        if reason := receipt.get("reason"):
            return one_line(reason) + custom_error
        if _number(receipt["gasUsed"]) == _number(transaction.fields["gas"]):
            return "it ran out of gas"
        if transaction.parties is None:
            return await self._replay(transaction.fields)
        error = self._interfaces.error(str(receipt.get("revertReason") or "0x"))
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
            return reason + self._custom_error(error.data or "")
        return "it does not fail when called alone: an earlier transaction in the block caused this"

    def _custom_error(self, data: str) -> str:
        """Decodes a contract's custom error; the client's message already has Solidity's built-in errors."""
        if len(data) < len("0x") + 8:
            return ""
        error = self._interfaces.error(data)
        if error is None:
            return f": error {one_line(data[:10])}, which no ABI given here names"
        return "" if error.name in ("Error", "Panic") else f": {one_line(error)}"

    def _row_with_block(self, transaction: Transaction) -> dict[str, Any]:
        return self._row(transaction) | {"block": _number(transaction.fields["blockNumber"])}

    def _row(self, transaction: Transaction) -> dict[str, Any]:
        value, receipt = transaction.fields, transaction.receipt
        call = self._interfaces.call(value["input"]) if value.get("to") else None
        status = (receipt or {}).get("status")
        return {
            "hash": value["hash"],
            "from": value["from"],
            "to": value.get("to"),
            "created": (receipt or {}).get("contractAddress"),
            "value": str(_number(value["value"])),
            "method": call.name if call else value["input"][:10] if len(value["input"]) >= 10 else None,
            "ok": None if status is None else int(status, 16) == 1,
            "gas": _number((receipt or {}).get("gasUsed")),
            "parties": None if transaction.parties is None else list(transaction.parties),
        }

    def _log(self, value: Mapping[str, Any]) -> dict[str, Any]:
        topics: Sequence[str] = [str(topic) for topic in value["topics"][:4]]
        return {
            "address": value["address"],
            "topics": topics,
            "data": _cut(value["data"]),
            "event": _json(self._interfaces.event(topics, value["data"])),
        }


def _involves(transaction: Transaction, address: str) -> bool:
    created = (transaction.receipt or {}).get("contractAddress")
    return address in (transaction.fields["from"], transaction.fields.get("to"), created)


def _number(value: Any) -> int | None:
    return None if value is None else int(value, 16)


def _json(decoded: Decoded | None) -> dict[str, Any] | None:
    return None if decoded is None else decoded.to_json()


def _cut(data: str) -> str:
    return data if len(data) <= _MAX_DATA_LENGTH else data[:_MAX_DATA_LENGTH] + "…"
