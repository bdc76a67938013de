"""Blocks, transactions and addresses, with search."""

from __future__ import annotations

import asyncio
import json
import re
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any

from quorumkit.dashboard.health import BEHIND
from quorumkit.dashboard.nodes import Nodes
from quorumkit.errors import QuorumkitError, RpcError, UsageError
from quorumkit.ethereum.abi import Decoded, Interfaces, is_abi
from quorumkit.ethereum.contracts import contract_abis
from quorumkit.ethereum.rpc import Rpc, expecting, final_block
from quorumkit.model.consensus import consensus_of
from quorumkit.model.node_status import NodeStatus
from quorumkit.util.reporting import one_line
from quorumkit.util.text import UnreadableTextError, read_text

PAGE = 100
"""Maximum transactions of a block, or logs of a transaction, in one response."""

NEWEST = 12
"""Number of transactions in the list of the newest."""

_MAX_DATA_LENGTH = 8_192  # characters of data that are shown
_MAX_BLOCKS, _MAX_TRANSACTIONS = 25, 2_000
"""Limits of the search for an address's transactions in the newest blocks."""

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
            return block_of(value, self._nodes.about.consensus).to_json() | {
                "extra": one_line(value["extraData"], max_length=_MAX_DATA_LENGTH),
                "state_root": value["stateRoot"],
                "base_fee": _number(value.get("baseFeePerGas")),
                "first": first,
                "rows": [self._row(each, receipts.get(each["hash"])) for each in page],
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
            payloads = await payloads_of(self._clients, value) if self._has_private and is_private(value) else None
            if payloads and value["to"] == _MARKER:
                value, receipt = await as_parties_see(self._clients, value, receipt)
            data = str(value["input"] if not payloads else next(iter(payloads.values())))
            answer = self._row(value, receipt) | {
                "block": _number(value.get("blockNumber")),
                "nonce": _number(value["nonce"]),
                "gas_limit": _number(value["gas"]),
                "gas_price": str(_number((receipt or {}).get("effectiveGasPrice") or value.get("gasPrice")) or 0),
                "type": _number(value.get("type")),
                "data": _cut(data),
                "data_size": (len(data) - 2) // 2,
                "parties": None if payloads is None else [*payloads],
                "call": _json(self._interfaces.call(data) if value.get("to") else None),
            }
        if receipt is not None:
            with expecting("eth_getTransactionReceipt"):
                logs = receipt["logs"]
                answer |= {"logs": [self._log(each) for each in logs[:PAGE]], "log_count": len(logs)}
                if answer["ok"] is False:
                    ran_out = answer["gas"] == answer["gas_limit"]
                    answer["failure"] = "it ran out of gas" if ran_out else await self._why_it_failed(value)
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
                found = await asyncio.gather(*(self._row_at(block, at) for block, at in places))
                older = [row for row in self._newest[1] if blocks and row["block"] < blocks[0].number]
                self._newest = newest, [*filter(None, found), *older][:NEWEST]
            return {"rows": self._newest[1]}

    async def _row_at(self, block: Block, place: int) -> dict[str, Any]:
        """Returns the transaction at an index of a block; empty if the block has been replaced."""
        value = await self._clients.call("eth_getTransactionByBlockHashAndIndex", block.hash, hex(place))
        if value is None:
            return {}
        with expecting("eth_getTransactionByBlockHashAndIndex"):
            receipt = await self._clients.call("eth_getTransactionReceipt", value["hash"])
            return self._row(value, receipt) | {"block": block.number}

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
        with expecting("eth_getBlockByNumber"):
            own = [
                self._row(each, None) | {"block": _number(value["number"])}
                for value in found
                if value is not None
                for each in reversed(value["transactions"])
                if name.lower() in (each["from"], each.get("to"))
            ]
            return {
                "address": name.lower(),
                "balance": str(_number(balance)),
                "nonce": _number(nonce),
                "code_size": (len(code) - 2) // 2,
                "parties": await parties_of(self._clients, name) if self._has_private else None,
                "searched_from": searched_from,
                "rows": own[:PAGE],
            }

    @property
    def _has_private(self) -> bool:
        """Whether the network has transaction managers, and thus private transactions."""
        return any(status.tm_key for status in self._nodes.statuses)

    def _filled(self) -> tuple[list[int], int | None]:
        """Returns the newest blocks with transactions, and the lowest block number that was searched."""
        _, blocks = self._blocks.since(0)
        filled: list[int] = []
        room = _MAX_TRANSACTIONS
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

    async def _why_it_failed(self, value: Mapping[str, Any]) -> str:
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

    def _row(self, value: Mapping[str, Any], receipt: Mapping[str, Any] | None) -> dict[str, Any]:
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
        }

    def _log(self, value: Mapping[str, Any]) -> dict[str, Any]:
        topics: Sequence[str] = [str(topic) for topic in value["topics"][:4]]
        return {
            "address": value["address"],
            "topics": topics,
            "data": _cut(value["data"]),
            "event": _json(self._interfaces.event(topics, value["data"])),
        }


def _number(value: Any) -> int | None:
    return None if value is None else int(value, 16)


def _json(decoded: Decoded | None) -> dict[str, Any] | None:
    return None if decoded is None else decoded.to_json()


def _cut(data: str) -> str:
    return data if len(data) <= _MAX_DATA_LENGTH else data[:_MAX_DATA_LENGTH] + "…"


# Keeps the newest blocks. Node programs report new heads, so only the blocks themselves are requested.


MAX_BLOCKS = 240
"""Number of blocks to keep for new viewers."""

_DEEPEST = 64
"""Maximum number of replaced blocks to read again after a fork."""

_RETRY_DELAY = 1.0  # seconds


@dataclass(frozen=True)
class Block:
    """Block as one row of the page."""

    number: int
    hash: str
    parent: str
    time: int
    """Timestamp of the block, in seconds since 1970."""
    seen: float | None
    """Time when the block was first seen; None for blocks from before the dashboard's start."""
    proposer: str | None
    """Address of the proposer, in lower case."""
    gas: int
    gas_limit: int
    transactions: int
    size: int
    final_after: float | None = None
    """Seconds from the block's timestamp until it was known to be final; None if unknown."""

    def to_json(self) -> dict[str, Any]:
        return asdict(self)


def block_of(value: Mapping[str, Any], consensus: str, *, seen: float | None = None) -> Block:
    """Parses a block from JSON-RPC, with transactions or only their hashes.

    Raises:
        RpcError: the value is not a block.
    """
    with expecting("eth_getBlock"):
        return Block(
            number=int(value["number"], 16),
            hash=str(value["hash"]),
            parent=str(value["parentHash"]),
            time=int(value["timestamp"], 16),
            seen=seen,
            proposer=consensus_of(consensus).proposer(value),
            gas=int(value["gasUsed"], 16),
            gas_limit=int(value["gasLimit"], 16),
            transactions=len(value["transactions"]),
            size=int(value.get("size", "0x0"), 16),
        )


class Blocks:
    """Newest blocks, updated by `follow`."""

    def __init__(self, nodes: Nodes, clients: Clients) -> None:
        self._nodes = nodes
        self._clients = clients
        self._changes = nodes.changes
        self._rows: dict[int, tuple[int, Block]] = {}
        """Blocks by number, with the edition in which each was added."""
        self._edition = 0
        self.final: int | None = None
        """Number of the newest final block, if known."""

    @property
    def newest(self) -> Block | None:
        return self._rows[max(self._rows)][1] if self._rows else None

    def since(self, edition: int) -> tuple[int, list[Block]]:
        """Returns the current edition, and the blocks that were added or replaced since an edition (0: all)."""
        return self._edition, [block for put, block in sorted(self._rows.values(), key=_row_number) if put > edition]

    async def follow(self) -> None:
        """Reads new blocks until it is cancelled."""
        seen = -1
        while True:
            await self._changes.after(seen)
            seen = self._changes.count
            if (head := self._head()) is None or self._has(*head):
                continue
            try:
                await self._fetch(*head)
            except RpcError:
                await asyncio.sleep(_RETRY_DELAY)
                seen = -1

    def _head(self) -> tuple[int, str | None] | None:
        heads = [(status.block, status.block_hash) for status in self._nodes.statuses if status.block is not None]
        return max(heads, key=lambda head: head[0]) if heads else None

    def _has(self, number: int, block_hash: str | None) -> bool:
        return number in self._rows and block_hash in (None, self._rows[number][1].hash)

    async def _fetch(self, number: int, block_hash: str | None) -> None:
        """Reads the missing blocks up to the head. If the head is lower than before, the chain is a different one."""
        newest = self.newest
        is_live = newest is not None
        first = max(0, number - MAX_BLOCKS + 1, min(max(self._rows, default=-1) + 1, number))
        found = await asyncio.gather(*(self._ask(hex(each)) for each in range(first, number + 1)))
        seen = time.time() if is_live and len(found) < MAX_BLOCKS // 2 else None
        for value in found:
            if value is not None:
                self._put(block_of(value, self._nodes.about.consensus, seen=seen))
        await self._mend(first)
        self._rows = {each: row for each, row in self._rows.items() if number - MAX_BLOCKS < each <= number}
        self._settle(await self._last_final(number))
        self._changes.tell()

    async def _mend(self, number: int) -> None:
        """Replaces blocks below a number that belong to an abandoned branch."""
        for each in range(number, max(number - _DEEPEST, 0), -1):
            if each not in self._rows or each - 1 not in self._rows:
                return
            if self._rows[each][1].parent == self._rows[each - 1][1].hash:
                return
            if (value := await self._ask(hex(each - 1))) is None:
                return
            self._put(block_of(value, self._nodes.about.consensus, seen=self._rows[each - 1][1].seen))

    def _put(self, block: Block) -> None:
        self._edition += 1
        self._rows[block.number] = self._edition, block

    async def _ask(self, number: str) -> Any:
        return await self._clients.call("eth_getBlockByNumber", number, False)

    def _settle(self, final: int) -> None:
        """Marks all blocks up to a number as final now."""
        now = time.time()
        for _, block in list(self._rows.values()):
            if block.number <= final and block.seen is not None and block.final_after is None:
                self._put(replace(block, final_after=max(0.0, now - block.time)))
        self.final = final

    async def _last_final(self, newest: int) -> int:
        """Returns the last final block, as the client reports it or by the consensus rules."""
        named = await final_block(self._clients)
        if named is not None:
            return named
        validators = sum(status.role == "validator" for status in self._nodes.statuses)
        return max(0, newest - consensus_of(self._nodes.about.consensus).replaceable_blocks(validators))


def _row_number(row: tuple[int, Block]) -> int:
    return row[1].number


# Reads contract ABIs from files and directories.


_MAX_SIZE = 32 * 2**20  # bytes of one file
_MAX_FILES = 5_000


def read_interfaces(paths: Sequence[Path]) -> Interfaces:
    """Reads contracts' interfaces from ABI files, from the output of Hardhat, Foundry, Truffle, solc and Vyper, and
    from directories of such files. Ignores other files in a directory.

    Raises:
        UsageError: a given file is not an ABI or artifact, or a directory has none.
    """
    abis: list[Sequence[Mapping[str, Any]]] = [*contract_abis()]
    for path in paths:
        if path.is_dir():
            found = [abi for file in _files(path) for abi in _abis_or_none(file)]
            if not found:
                raise UsageError(f"--abi {path}: no file below it holds an ABI")
        else:
            found = _abis(path)
        abis += found
    return Interfaces(abis)


def _files(directory: Path) -> list[Path]:
    files = sorted(path for path in directory.rglob("*") if path.suffix in (".json", ".abi") and path.is_file())
    if len(files) > _MAX_FILES:
        raise UsageError(
            f"--abi {directory}: {len(files)} JSON files below it, more than {_MAX_FILES}",
            hint="name the directory of the artifacts alone",
        )
    return files


def _abis_or_none(path: Path) -> list[Sequence[Mapping[str, Any]]]:
    try:
        return _abis(path)
    except UsageError:
        return []


def _abis(path: Path) -> list[Sequence[Mapping[str, Any]]]:
    """Raises:
    UsageError: the file has no ABI, is not JSON, or does not exist.
    """
    reason = ""
    try:
        if found := [*_abis_in(json.loads(read_text(path, max_size=_MAX_SIZE)))]:
            return found
    except FileNotFoundError:
        raise UsageError(f"--abi {path}: there is no such file") from None
    except UnreadableTextError as error:
        raise UsageError(f"--abi {error.message}", hint=error.hint) from None
    except (RecursionError, ValueError) as error:
        reason = f" ({error})"
    raise UsageError(
        f"--abi {path}: not an ABI{reason}", hint="name a JSON file with the ABI, or an artifact with `abi` in it"
    )


def _abis_in(value: Any) -> Iterator[Sequence[Mapping[str, Any]]]:
    """The ABIs in a JSON value: an ABI, an artifact, or mappings of them, such as a compiler's output."""
    if is_abi(value):
        yield value
    elif isinstance(value, dict):
        abi = value.get("abi")  # a text in solc's combined JSON before 0.8
        parts = [json.loads(abi) if isinstance(abi, str) else abi] if "abi" in value else value.values()
        for part in parts:
            yield from _abis_in(part)


# Finds the parties of private transactions and contracts: only their clients return the payload, or the code.


_PRIVATE = (37, 38)
"""`v` of a private transaction's signature (GoQuorum, core/types/transaction.go)."""


_MARKER = f"0x{0x7A:040x}"
"""Recipient of the public transactions that stand for private ones on geth."""


def is_private(transaction: Mapping[str, Any]) -> bool:
    """Whether a transaction is private, on a network that supports them."""
    return int(transaction.get("v") or "0x0", 16) in _PRIVATE or transaction.get("to") == _MARKER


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


# Sends requests to one node's client, and switches to another if it is gone or behind.


CONCURRENCY = 8
"""Maximum number of simultaneous requests for all viewers."""

_TRIES = 3


class Clients:
    """Clients of one network, any of which can answer."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        self._rpc: Rpc | None = None
        self._name = ""
        self._room = asyncio.Semaphore(CONCURRENCY)
        self._connecting = asyncio.Lock()

    async def call(self, method: str, *params: Any) -> Any:
        """Sends a request to a suitable node, and returns the result.

        Raises:
            RpcError: the client refused (`code` is set), or no node answers.
        """
        async with self._room:
            failure = RpcError("no node can be asked now")
            for _ in range(_TRIES):
                rpc = await self._connected()
                try:
                    return await rpc.call(method, *params)
                except RpcError as error:
                    if error.code is not None:
                        raise
                    failure = error
                    await self._drop(rpc)
            raise failure

    async def ask_each(self, method: str, *params: Any) -> dict[str, Any]:
        """Sends a request to every node. Returns the results by name, without failed nodes."""

        async def ask(name: str) -> Any:
            async with self._room, await self._nodes.connect(name) as rpc:
                return await rpc.call(method, *params)

        names = [status.name for status in self._nodes.statuses if status.started]
        answers = await asyncio.gather(*map(ask, names), return_exceptions=True)
        return {name: each for name, each in zip(names, answers, strict=True) if not isinstance(each, BaseException)}

    async def close(self) -> None:
        if self._rpc is not None:
            await self._drop(self._rpc)

    async def _connected(self) -> Rpc:
        async with self._connecting:
            fit = self._fit()
            if self._rpc is not None and self._name in fit:
                return self._rpc
            if self._rpc is not None:
                await self._drop(self._rpc)
            failure: QuorumkitError = RpcError("no node is in sync, so none can be asked")
            for name in fit:
                try:
                    self._rpc = await self._nodes.connect(name)
                except QuorumkitError as error:
                    failure = error
                else:
                    self._name = name
                    return self._rpc
            raise RpcError(failure.message)

    def _fit(self) -> list[str]:
        """Returns suitable nodes, the best first: observers before validators, to spare these."""
        started = [status for status in self._nodes.statuses if status.started and status.block is not None]
        highest = max((status.block or 0 for status in started), default=0)

        def rank(status: NodeStatus) -> tuple[bool, bool, int]:
            return not status.ready, status.role == "validator", -status.ordinal

        return [status.name for status in sorted(started, key=rank) if (status.block or 0) >= highest - BEHIND]

    async def _drop(self, rpc: Rpc) -> None:
        if self._rpc is rpc:
            self._rpc = None
        await rpc.close()
