"""Looks up blocks, transactions, addresses, events, tokens, private groups and roles."""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import AsyncGenerator, Mapping
from typing import Any, TypeVar

from quorumkit.dashboard.blocks import Block, Blocks, block_of
from quorumkit.dashboard.changes import Reloaded
from quorumkit.dashboard.clients import Clients
from quorumkit.dashboard.decoding import MAX_DATA_LENGTH, Decoder, network_contracts
from quorumkit.dashboard.events import History, Position, history
from quorumkit.dashboard.export import EventTable
from quorumkit.dashboard.groups import Groups
from quorumkit.dashboard.private import PrivateReader, Transaction
from quorumkit.dashboard.tokens import MAX_TOKENS, Tokens, transfer_filters, transfer_in
from quorumkit.dashboard.transactions import Transactions, number_of
from quorumkit.dashboard.view import View
from quorumkit.errors import RpcError, UsageError
from quorumkit.ethereum.abi import Interfaces
from quorumkit.ethereum.rpc import expecting
from quorumkit.model.rules import RulesState
from quorumkit.util.reporting import one_line

PAGE = 100
"""Maximum transactions of a block, contracts of a group, or accounts with roles, in one response."""

NEWEST = 12
"""Number of transactions in the list of the newest."""

_MAX_BLOCKS, _MAX_TRANSACTIONS = 25, 2_000
"""Limits of the search for an address's transactions in the newest blocks."""
_MAX_WITH_PRIVATE = 500
"""Replaces `_MAX_TRANSACTIONS` on a network with private transactions, as every node is asked for each of them."""

_MAX_ADDRESS_ROWS = 25

_NO_GROUPS = "this network lists no private contracts"

_HASH = re.compile(r"0x[0-9a-fA-F]{64}")
_ADDRESS = re.compile(r"(0x)?[0-9a-fA-F]{40}")
_NUMBER = re.compile(r"#?([0-9][0-9,_ ]{0,24}|0x[0-9a-fA-F]{1,16})")

T = TypeVar("T")


class NothingFoundError(UsageError):
    """The searched block, transaction or address does not exist."""


class Lookup:
    """Finds blocks, transactions and addresses on one chain."""

    def __init__(
        self,
        view: View,
        clients: Clients,
        blocks: Blocks,
        interfaces: Interfaces,
        *,
        groups: Reloaded[Groups],
        rules: Reloaded[RulesState],
    ) -> None:
        self._view = view
        self._clients = clients
        self._blocks = blocks
        self._groups = groups
        self._rules = rules
        self._decoder = Decoder(view, interfaces)
        self._private = PrivateReader(view, clients, groups)
        self._transactions = Transactions(clients, self._private, self._decoder)
        self._tokens = Tokens(clients, self._private)
        self._newest: tuple[str | None, list[dict[str, Any]]] = None, []
        """The hash of the newest block with transactions, and the rows of `newest` then."""
        self._finding_newest = asyncio.Lock()

    async def find(self, text: str) -> dict[str, str]:
        """Finds the object that a search text names. Returns its kind and id.

        Raises:
            NothingFoundError: there is no such object.
        """
        text = text.strip()
        if node := self._view.node_called(text):
            return {"kind": "node", "id": node}
        if _HASH.fullmatch(text):
            if await self._clients.call("eth_getBlockByHash", text, False):
                return {"kind": "block", "id": text.lower()}
            if await self._transactions.describe(text):
                return {"kind": "transaction", "id": text.lower()}
            raise NothingFoundError("no block and no transaction has this hash" + self._unasked())
        if _ADDRESS.fullmatch(text):
            return {"kind": "address", "id": "0x" + text.lower().removeprefix("0x")}
        if self._groups.current and text in self._groups.current.by_id:
            return {"kind": "group", "id": text}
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
            transactions = await self._private.reveal([Transaction(each, receipts.get(each["hash"])) for each in page])
            return block_of(value, self._view.about.consensus).to_json() | {
                "extra": one_line(value["extraData"], max_length=MAX_DATA_LENGTH),
                "state_root": value["stateRoot"],
                "base_fee": number_of(value.get("baseFeePerGas")),
                "first": first,
                **await self._with_tokens([self._transactions.row(each) for each in transactions]),
            }

    async def transaction(self, name: str) -> dict[str, Any]:
        """Returns a transaction by its hash, as `Transactions.describe` does."""
        if not _HASH.fullmatch(name):
            raise NothingFoundError("not a transaction's hash")
        if (found := await self._transactions.describe(name)) is None:
            raise NothingFoundError("no node knows this transaction" + self._unasked())
        if "status" in found:  # the node's reason; the other texts may be a contract's, and stay as they are
            found["status"] = self._view.with_directory(found["status"])
        return found | {"tokens": await self._tokens.describe(log["transfer"] for log in found.get("logs", ()))}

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
                    rows = [self._transactions.row(each) for each in await self._private.reveal([*filter(None, found)])]
                older = [row for row in self._newest[1] if blocks and row["block"] < blocks[0].number]
                self._newest = newest, [*rows, *older][:NEWEST]
            return await self._with_tokens(self._newest[1])

    async def _transaction_at(self, block: Block, index: int) -> Transaction | None:
        """Returns the transaction at an index of a block; None if the block has been replaced."""
        value = await self._clients.call("eth_getTransactionByBlockHashAndIndex", block.hash, hex(index))
        if value is None:
            return None
        with expecting("eth_getTransactionByBlockHashAndIndex"):
            return Transaction(value, await self._clients.call("eth_getTransactionReceipt", value["hash"]))

    async def address(self, name: str) -> dict[str, Any]:
        """Returns the figures of an account or contract, and its transactions in the newest blocks."""
        address = _address(name)
        private, rules, groups = await self._private.contract(address), self._rules.current, self._groups.current
        balance, nonce, code = ("0x0", "0x0", private.code) if private else await self._public_state(address)
        group, contract = (groups.by_contract if groups else {}).get(address, (None, None))
        own_contract, _ = network_contracts(self._view.about).get(address, (None, None))
        token = None if code == "0x" else await self._tokens.at(address)
        filled, searched_from = self._filled()
        found = await asyncio.gather(
            *(self._clients.call("eth_getBlockByNumber", hex(number), True) for number in filled)
        )
        with expecting("eth_getBlockByNumber"):
            recent = [Transaction(each) for block in filter(None, found) for each in reversed(block["transactions"])]
            own = [each for each in await self._private.reveal(recent) if _involves(each, address)]
            shown = await asyncio.gather(*map(self._with_receipt, own[:_MAX_ADDRESS_ROWS]))
            return {
                "address": address,
                "name": own_contract and own_contract.name,
                "token": token and token.to_json(),
                "balance": str(number_of(balance)),
                "nonce": number_of(nonce),
                "private_sent": await self._private.sent_by(address) if code == "0x" else [],
                "code_size": None if code is None else (len(code) - 2) // 2,
                "parties": group.parties if group else private and private.parties,
                "state": contract and contract.state,
                "group": group and group.to_json(),
                "roles": rules.roles.get(address, []) if rules and rules.has_permissions else None,
                "away": self._away(),
                "searched_from": searched_from,
                **await self._with_tokens([self._transactions.row(each) for each in shown]),
            }

    async def events(self, name: str, before: str = "") -> dict[str, Any]:
        """Returns a page of a contract's events, the newest first. `before` is `next` of the previous page."""
        place = _position(before)
        return await self._page(await self._history(_address(name)), place)

    async def transfers(self, name: str, before: str = "") -> dict[str, Any]:
        """Returns a page of an account's transfers of tokens, public and private, like `events`."""
        place = _position(before)
        page = await self._page(await self._transfer_history(_address(name)), place)
        return page | {"rows": [row for row in page["rows"] if row["transfer"]]}

    async def balances(self, name: str) -> dict[str, Any]:
        """Returns an account's balance of each token that it has sent or received, as far back as a few seconds
        allow."""
        account, searched_from = _address(name), 0
        addresses: dict[str, None] = {}
        async with await self._transfer_history(account) as events, contextlib.aclosing(events.newest()) as portions:
            async for first, found in portions:
                searched_from = first
                with expecting("eth_getLogs"):
                    addresses |= {each["token"]: None for event in found if (each := transfer_in(event.log))}
                if len(addresses) > MAX_TOKENS:
                    break
        shown = [*addresses][:MAX_TOKENS]
        amounts = await asyncio.gather(*(self._tokens.balance(each, account) for each in shown))
        pairs = zip(shown, amounts, strict=True)
        rows = [{"token": token, "amount": str(amount)} for token, amount in pairs if amount is not None]
        tokens = await self._tokens.describe(rows)
        return {"rows": rows, "tokens": tokens, "searched_from": searched_from, "is_cut": len(addresses) > MAX_TOKENS}

    async def _page(
        self, opening: contextlib.AbstractAsyncContextManager[History], before: Position | None
    ) -> dict[str, Any]:
        async with opening as events:
            found, following = await events.page(before)
            await events.add_times(found)
        with expecting("eth_getLogs"):
            rows = [
                self._decoder.log(event.log)
                | {
                    "block": event.position.block,
                    "time": number_of(event.log["blockTimestamp"]),
                    "transaction": event.log["transactionHash"],
                }
                for event in found
            ]
        place = following and f"{following.block}-{following.index}"
        return await self._with_tokens(rows) | {"head": events.head, "next": place}

    async def export(self, name: str) -> AsyncGenerator[bytes]:
        """Yields the parts of a CSV file with all events of a contract, the oldest first. The first part comes when the
        nodes have answered once."""
        address = _address(name)
        table = EventTable(self._decoder, address)
        head = table.head()
        async with await self._history(address) as events, contextlib.aclosing(events.all()) as portions:
            async for found in portions:
                await events.add_times(found)
                with expecting("eth_getLogs"):
                    part, head = head + await asyncio.to_thread(table.lines, found), b""
                yield part

    async def group(self, name: str, first: int = 0) -> dict[str, Any]:
        """Returns a private group, with one page of its contracts from index `first` on."""
        groups = _loaded(self._groups, _NO_GROUPS)
        if (group := groups.by_id.get(name)) is None:
            raise NothingFoundError("no node in view is a party of this group" + self._unasked())
        rows = [
            {"address": each.address.lower(), "state": each.state, "nodes": each.nodes}
            | {"mandatory": groups.names(party.key for party in each.mandatory)}
            for each in group.contracts[first : first + PAGE]
        ]
        return group.to_json() | {"count": len(group.contracts), "first": first, "rows": rows}

    async def groups(self, first: int = 0) -> dict[str, Any]:
        """Returns one page of the private groups, from index `first` on."""
        groups = list(_loaded(self._groups, _NO_GROUPS).by_id.values())
        return {"count": len(groups), "first": first, "rows": [each.to_json() for each in groups[first : first + PAGE]]}

    async def roles(self, first: int = 0) -> dict[str, Any]:
        """Returns one page of the accounts with roles from index `first` on, the admins first."""
        rules = _loaded(self._rules, "this network has no account permissions")
        accounts = sorted(rules.roles, key=lambda account: ("admin" not in rules.roles[account], account))
        rows = [{"address": account, "roles": rules.roles[account]} for account in accounts[first : first + PAGE]]
        return {"enforced": rules.has_permissions, "count": len(accounts), "first": first, "rows": rows}

    async def _public_state(self, address: str) -> list[Any]:
        methods = ("eth_getBalance", "eth_getTransactionCount", "eth_getCode")
        return await asyncio.gather(*(self._clients.call(method, address, "latest") for method in methods))

    async def _history(self, address: str) -> contextlib.AbstractAsyncContextManager[History]:
        private = await self._private.contract(address)
        return history(self._clients, [{"address": address}], private.holders if private else ())

    async def _transfer_history(self, account: str) -> contextlib.AbstractAsyncContextManager[History]:
        """Opens an account's transfers on all nodes that answer, as any of them may be a token's only party."""
        answering = await self._clients.ask_each("eth_blockNumber") if self._private.is_used else {}
        away = self._away()
        return history(self._clients, transfer_filters(account), [name for name in answering if name not in away])

    async def _with_tokens(self, rows: list[dict[str, Any]]) -> dict[str, Any]:
        """Returns rows with the tokens that their transfers name."""
        return {"rows": rows, "tokens": await self._tokens.describe(row["transfer"] for row in rows)}

    async def _with_receipt(self, transaction: Transaction) -> Transaction:
        """Adds its receipt to a public transaction; a private one has it from its parties."""
        if transaction.parties is not None:
            return transaction
        receipt = await self._clients.call("eth_getTransactionReceipt", transaction.fields["hash"])
        return Transaction(transaction.fields, receipt)

    def _away(self) -> list[str]:
        """Returns the nodes that cannot be asked for their private transactions and contracts."""
        return [
            status.name
            for status in self._view.statuses
            if status.tm_key and (not status.started or status.state == "syncing")
        ]

    def _unasked(self) -> str:
        """Returns an addition to a message that nothing was found, if some nodes could not be asked."""
        away = [self._view.labels.get(name, name) for name in self._away()]
        return f"; it may be private to a node that is down or catching up: {', '.join(away)}" if away else ""

    def _filled(self) -> tuple[list[int], int | None]:
        """Returns the newest blocks with transactions, and the lowest block number that was searched."""
        _, blocks = self._blocks.since(0)
        filled: list[int] = []
        room = _MAX_WITH_PRIVATE if self._private.is_used else _MAX_TRANSACTIONS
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


def _address(name: str) -> str:
    if not re.fullmatch("0x[0-9a-f]{40}", name.lower()):
        raise NothingFoundError("not an address")
    return name.lower()


def _position(text: str) -> Position | None:
    place = re.fullmatch("([0-9]{1,18})-([0-9]{1,9})", text)
    if text and place is None:
        raise NothingFoundError("not a place among a contract's events")
    return Position(int(place[1]), int(place[2])) if place else None


def _loaded(value: Reloaded[T], otherwise: str) -> T:
    if value.current is None:
        raise RpcError(value.error) if value.error else NothingFoundError(otherwise)
    return value.current


def _involves(transaction: Transaction, address: str) -> bool:
    created = (transaction.receipt or {}).get("contractAddress")
    return address in (transaction.fields["from"], transaction.fields.get("to"), created, transaction.carrier)
