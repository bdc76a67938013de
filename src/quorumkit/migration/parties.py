"""Finds the parties of a GoQuorum node's private contracts.

Only the transaction manager that sent a transaction knows its recipients. So a node finds the parties of the contracts
that its own transactions created, and the other parties learn them from its proposal.
"""

from __future__ import annotations

import contextlib
import re
import time
from collections import deque
from collections.abc import AsyncIterator, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from quorumkit.errors import NodeError, RpcError, UsageError
from quorumkit.ethereum.accounts import contract_address
from quorumkit.ethereum.hashing import keccak256_hex
from quorumkit.ethereum.rpc import expecting
from quorumkit.migration.bytecode import CALL, CALLCODE, CREATE, CREATE2, DELEGATECALL, analyse
from quorumkit.migration.history import list_private, list_private_of_node
from quorumkit.migration.old_manager import RIGHT_PORT, OldManager, key_in
from quorumkit.migration.old_node import OldNode
from quorumkit.util.reporting import Progress

MAX_TRACING = 600.0
"""Seconds to search for the transactions that created the children of factories. A pruned node has to run its blocks
again for each transaction. The remaining children need `--parties`."""

_RECENT = 10_000  # transactions among which the node's own last one is searched
_PRIVATE_V = ("0x25", "0x26")
_MARKER = "0x" + "7a".rjust(40, "0")
_NO_RECEIPT = re.compile("could not find receipt|method handler crashed")
_CAN_CREATE = {CREATE, CREATE2, CALL, CALLCODE, DELEGATECALL}
# Events of GoQuorum's ContractExtender. The first two words of both are the contract and the offset of a text.
_EXTENSION_PROPOSED = keccak256_hex(b"NewContractExtensionContractCreated(address,string,address)")
_STATE_SHARED = keccak256_hex(b"StateShared(address,string,string)")


class _NoReceiptError(Exception):
    """The node knows a transaction, but gives no reliable receipt for it; see `OldNode.datadir`."""


@dataclass(frozen=True, slots=True)
class _Private:
    """A private transaction."""

    hash: str
    """Hash of the transaction in the block, which is the privacy marker if there is one."""
    to: str | None
    payload: str


@dataclass
class PartySearch:
    """Searches a node's blocks up to `height`.

    Methods raise RpcError if the node or its manager does not answer, or is the wrong one, and NodeError if the node
    has forgotten transactions that the search needs.
    """

    node: OldNode
    manager: OldManager
    height: int
    progress: Progress
    history: Path | None = None
    """The node's private history, which spares reading its blocks again."""
    _seen: deque[str] = field(default_factory=lambda: deque(maxlen=_RECENT))
    """The hashes of the last payloads."""

    async def find(self, codes: Mapping[str, bytes], *, children: bool) -> dict[str, dict[str, list[str]]]:
        """Returns further fields for the contracts' lines in an export, by address: `parties` if this node created the
        contract, and `extended_to` if it has extended another node's. `codes` has the node's contracts by address.
        With `children`, also searches for the contracts that contracts created."""
        parties: dict[str, set[str]] = {}
        unexplained, calls = {*codes}, []
        proposed: dict[str, str] = {}
        extended: list[tuple[str, str]] = []
        async for transaction, receipt in self._transactions():
            self._seen.append(transaction.payload)
            with expecting(f"{self.node.name}: the receipt of {transaction.hash}"):
                if transaction.to is None:
                    unexplained.discard(created := str(receipt["contractAddress"]).lower())
                    parties[created] = {*await self._keys(transaction.payload)}
                for log in receipt.get("logs") or ():
                    data = bytes.fromhex(log["data"][2:])
                    if log["topics"] == [_EXTENSION_PROPOSED] and await self._keys(transaction.payload):
                        proposed[log["address"]] = key_in(_text(data))
                    elif log["topics"] == [_STATE_SHARED] and log["address"] in proposed:
                        extended.append((f"0x{data[12:32].hex()}", proposed[log["address"]]))
            code = codes.get(transaction.to or "")
            if children and (code is None or analyse(code).opcodes & _CAN_CREATE):
                calls.append((transaction, _mentions(receipt, unexplained)))
        calls.sort(key=lambda each: not each[1])  # a creation usually logs the child, so try those first
        parties |= await self._children([each[0] for each in calls], unexplained)
        fields = {address: {"parties": keys} for address, keys in parties.items() if keys}
        for contract, key in extended:  # any party can extend a contract, and its creator need not learn of that
            for keys in fields.setdefault(contract, {"extended_to": set()}).values():
                keys.add(key)
        return {address: {name: sorted(keys) for name, keys in each.items()} for address, each in fields.items()}

    async def last_recipients(self) -> list[str]:
        """Returns the participants of the node's own last transaction, after `find`."""
        for payload in reversed(self._seen):
            if keys := await self._keys(payload):
                return keys
        return []

    async def _keys(self, payload: str) -> list[str]:
        """Returns the keys of a payload's sender and recipients; empty if this node did not send it."""
        keys = await self.manager.participants(bytes.fromhex(payload[2:]))
        if keys is None and await self.node.rpc.call("eth_getQuorumPayload", payload) != "0x":
            raise RpcError(f"{self.manager} does not know a payload that {self.node.name} has", hint=RIGHT_PORT)
        return keys or []

    async def _transactions(self) -> AsyncIterator[tuple[_Private, Mapping[str, Any]]]:
        """Yields at least the node's own private transactions, and the deployments that it got, with receipts."""
        first = 1
        if self.history:
            async for line in list_private(self.history, self.progress):
                if last := line.get("result"):
                    first = last["block"] + 1
                    if last["block"] and (await self.node.header(last["block"])).block_hash != last["block_hash"]:
                        raise UsageError(f"{self.history} is of another chain than {self.node.name}")
                    continue
                if listed := self._listed(line, self.history.name):
                    yield listed
        source = f"the blocks of {self.node.name}"
        async for block in self.node.blocks(first, self.height, full=True):
            self.progress(f"reading {source}", number := int(block["number"], 16), self.height)
            try:
                found = [await self._read(outer) for outer in block["transactions"]]
                _check_markers(block["transactions"], found)
            except _NoReceiptError:  # the export of a history can read these, and needs the index only from here on
                async for line in list_private_of_node(self.node, number, self.height, self.progress):
                    if listed := self._listed(line, source):
                        yield listed
                return
            for each in filter(None, found):
                yield each

    def _listed(self, line: Mapping[str, Any], source: str) -> tuple[_Private, Mapping[str, Any]] | None:
        """Reads a line of `list_private`. Returns None unless it has a transaction up to `height`."""
        if "own" not in line:
            return None
        outer, fields, receipt = line["own"]
        if (number := int(receipt["blockNumber"], 16)) > self.height:
            return None
        self.progress(f"reading {source}", number, self.height)
        return _Private(outer, fields["to"], fields["input"]), receipt

    async def _read(self, outer: Mapping[str, Any]) -> tuple[_Private, Mapping[str, Any]] | None:
        rpc, fields, receipts = self.node.rpc, outer, "eth_getTransactionReceipt"
        if outer["to"] == _MARKER:
            fields = await rpc.call("eth_getPrivateTransactionByHash", outer["hash"])
            receipts = "eth_getPrivateTransactionReceipt"
            if not fields and await self._keys(outer["input"]):
                await self._require_index(outer["hash"])
        if not fields or fields["v"] not in _PRIVATE_V or (fields["to"] and not await self._keys(fields["input"])):
            return None
        try:
            receipt = await rpc.call(receipts, outer["hash"])
        except RpcError as error:
            if not _NO_RECEIPT.search(error.message):
                raise
            receipt = None
        if receipt is None and await self._is_indexed(outer["hash"]):
            raise _NoReceiptError
        if receipt is None:  # GoQuorum forgets hashes after 2,350,000 blocks, but keeps the logs
            try:
                logs = await rpc.call("eth_getLogs", {"blockHash": outer["blockHash"]})
            except RpcError:  # it fails for a block that also has a privacy marker of other parties
                await self._require_index(outer["hash"])
                raise
            receipt = {
                "contractAddress": contract_address(fields["from"], int(fields["nonce"], 16)),
                "logs": [log for log in logs if log["transactionHash"] == outer["hash"]],
            }
        return _Private(outer["hash"], fields["to"] and fields["to"].lower(), fields["input"]), receipt

    async def _is_indexed(self, transaction: str) -> bool:
        return await self.node.rpc.call("eth_getTransactionByHash", transaction) is not None

    async def _require_index(self, transaction: str) -> None:
        if not await self._is_indexed(transaction):
            raise NodeError(
                f"{self.node.name} no longer finds {transaction} by its hash, which may have created a contract",
                hint="start it with --txlookuplimit 0 while the chain still makes blocks, as only a new block starts "
                "the repair; or export without --tm, and name the parties with `migrate --parties`",
            )

    async def _children(self, calls: list[_Private], unexplained: set[str]) -> dict[str, set[str]]:
        """Traces the node's transactions until each unexplained contract has the parties of the one that created it."""
        found: dict[str, set[str]] = {}
        deadline = time.monotonic() + MAX_TRACING
        options = {"tracer": "callTracer", "reexec": self.height, "timeout": "60s"}
        for done, call in enumerate(calls):
            if len(found) == len(unexplained) or (left := deadline - time.monotonic()) <= 0:
                break
            self.progress("searching for the children of factories", done, len(calls))
            if keys := await self._keys(call.payload):
                await self._require_index(call.hash)
                with contextlib.suppress(RpcError):  # its children then have no known parties
                    trace = await self.node.rpc.call("debug_traceTransaction", call.hash, options, timeout=left)
                    found |= {address: {*keys} for address in _created(trace) if address in unexplained}
        return found


def _mentions(receipt: Mapping[str, Any], addresses: Collection[str]) -> bool:
    """Whether one of the addresses emitted a log, or is a word of one."""
    for log in receipt.get("logs") or ():
        words = [log["data"][start : start + 64] for start in range(2, len(log["data"]), 64)]
        if any(f"0x{word[-40:].lower()}" in addresses for word in (log["address"], *log["topics"], *words)):
            return True
    return False


def _created(frame: Mapping[str, Any]) -> Iterator[str]:
    if "error" not in frame:
        if frame.get("type") in ("CREATE", "CREATE2") and frame.get("to"):
            yield frame["to"].lower()
        for inner in frame.get("calls") or ():
            yield from _created(inner)


def _text(data: bytes) -> str:
    """Decodes the string that is the second value in an event's data."""
    start = int.from_bytes(data[32:64]) + 32
    return data[start : start + int.from_bytes(data[start - 32 : start])].decode()


def _check_markers(transactions: list[Mapping[str, Any]], found: Sequence[object]) -> None:
    """Raises _NoReceiptError if a marker after a block's first was read, as GoQuorum can give it a wrong receipt."""
    of_markers = [each for outer, each in zip(transactions, found, strict=True) if outer["to"] == _MARKER]
    if any(of_markers[1:]):
        raise _NoReceiptError
