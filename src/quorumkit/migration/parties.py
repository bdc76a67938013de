"""Finds the parties of a GoQuorum node's private contracts.

Only the transaction manager that sent a transaction knows its recipients. So a node finds the parties of the contracts
that its own transactions created, and the other parties learn them from its proposal.
"""

from __future__ import annotations

import base64
import contextlib
import time
from collections.abc import AsyncIterator, Collection, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote

from quorumkit.errors import RpcError
from quorumkit.ethereum.hashing import keccak256_hex
from quorumkit.ethereum.rpc import expecting
from quorumkit.migration.bytecode import CALL, CALLCODE, CREATE, CREATE2, DELEGATECALL, analyse
from quorumkit.migration.old_node import OldNode
from quorumkit.model.tm_keys import TmKeyError, format_public_key, parse_public_key
from quorumkit.util.addresses import shown_urls
from quorumkit.util.reporting import Progress
from quorumkit.util.unix_sockets import CALL_TIMEOUT, unix_http_get

MAX_TRACING = 600.0
"""Seconds to search for the transactions that created the children of factories. A pruned node has to run its blocks
again for each transaction. The remaining children need `--parties`."""

_PRIVATE_V = ("0x25", "0x26")
_MARKER = "0x" + "7a".rjust(40, "0")
_CAN_CREATE = {CREATE, CREATE2, CALL, CALLCODE, DELEGATECALL}
# Events of GoQuorum's ContractExtender. The first two words of both are the contract and the offset of a text.
_EXTENSION_PROPOSED = keccak256_hex(b"NewContractExtensionContractCreated(address,string,address)")
_STATE_SHARED = keccak256_hex(b"StateShared(address,string,string)")


@dataclass(frozen=True)
class _Private:
    """A private transaction that the node was a party of."""

    hash: str
    """Hash of the transaction in the block, which is the privacy marker if there is one."""
    to: str | None
    receipt: Mapping[str, Any]
    keys: list[str]
    """Keys of the sender and the recipients; empty if another node sent it."""


async def find_parties(
    node: OldNode, manager: str | Path, height: int, codes: Mapping[str, bytes], progress: Progress, *, children: bool
) -> dict[str, dict[str, list[str]]]:
    """Returns further fields for the contracts' lines in an export, by address: `parties` if this node created the
    contract, and `extended_to` if it has extended another node's. `codes` has the node's contracts by address. With
    `children`, also searches for the contracts that contracts created.

    Raises:
        RpcError: the node or its transaction manager does not answer.
    """
    parties: dict[str, set[str]] = {}
    unexplained, sent = {*codes}, []
    proposed: dict[str, str] = {}
    extended: list[tuple[str, str]] = []
    async for transaction in _private_transactions(node, manager, height, progress):
        with expecting(f"{node.name}: the receipt of {transaction.hash}"):
            if transaction.to is None:
                unexplained.discard(created := str(transaction.receipt["contractAddress"]).lower())
                parties[created] = {*transaction.keys}
            for log in transaction.receipt.get("logs") or ():
                data = bytes.fromhex(log["data"][2:])
                if log["topics"] == [_EXTENSION_PROPOSED] and transaction.keys:
                    proposed[log["address"]] = _key(_text(data))
                elif log["topics"] == [_STATE_SHARED] and log["address"] in proposed:
                    extended.append((f"0x{data[12:32].hex()}", proposed[log["address"]]))
        code = codes.get(transaction.to or "")
        if transaction.keys and (code is None or analyse(code).opcodes & _CAN_CREATE):
            sent.append((transaction.hash, transaction.keys, _mentions(transaction.receipt, unexplained)))
    if children:
        sent.sort(key=lambda each: not each[2])  # a creation usually logs the child, so try those first
        parties |= await _children(node, [each[:2] for each in sent], unexplained, height, progress)
    fields = {address: {"parties": keys} for address, keys in parties.items() if keys}
    for contract, key in extended:  # any party can extend a contract, and its creator need not learn of that
        for keys in fields.setdefault(contract, {"extended_to": set()}).values():
            keys.add(key)
    return {address: {name: sorted(keys) for name, keys in each.items()} for address, each in fields.items()}


async def _private_transactions(
    node: OldNode, manager: str | Path, height: int, progress: Progress
) -> AsyncIterator[_Private]:
    """Yields the deployments that the node can see, and all private transactions that it sent."""
    async for block in node.blocks(1, height, full=True):
        progress(f"reading the blocks of {node.name}", int(block["number"], 16), height)
        for outer in block["transactions"]:
            transaction, receipts = outer, "eth_getTransactionReceipt"
            if outer["to"] == _MARKER:
                transaction = await node.rpc.call("eth_getPrivateTransactionByHash", outer["hash"])
                receipts = "eth_getPrivateTransactionReceipt"
            if transaction is None or transaction["v"] not in _PRIVATE_V:
                continue
            keys = await _participants(manager, bytes.fromhex(transaction["input"][2:]))
            if (keys or transaction["to"] is None) and (receipt := await node.rpc.call(receipts, outer["hash"])):
                yield _Private(outer["hash"], transaction["to"] and transaction["to"].lower(), receipt, keys)


def _mentions(receipt: Mapping[str, Any], addresses: Collection[str]) -> bool:
    """Whether one of the addresses emitted a log, or is a word of one."""
    for log in receipt.get("logs") or ():
        words = [log["data"][start : start + 64] for start in range(2, len(log["data"]), 64)]
        if any(f"0x{word[-40:].lower()}" in addresses for word in (log["address"], *log["topics"], *words)):
            return True
    return False


async def _children(
    node: OldNode, sent: list[tuple[str, list[str]]], unexplained: set[str], height: int, progress: Progress
) -> dict[str, set[str]]:
    """Traces the node's transactions until each unexplained contract has the parties of the one that created it."""
    found: dict[str, set[str]] = {}
    deadline = time.monotonic() + MAX_TRACING
    options = {"tracer": "callTracer", "reexec": height, "timeout": "60s"}
    for done, (transaction, keys) in enumerate(sent):
        if len(found) == len(unexplained) or (left := deadline - time.monotonic()) <= 0:
            break
        progress("searching for the children of factories", done, len(sent))
        with contextlib.suppress(RpcError):  # its children then have no known parties
            trace = await node.rpc.call("debug_traceTransaction", transaction, options, timeout=left)
            found |= {address: {*keys} for address in _created(trace) if address in unexplained}
    return found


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


def _key(text: str) -> str:
    return format_public_key(parse_public_key(text))


async def _participants(manager: str | Path, payload_hash: bytes) -> list[str]:
    """Returns the keys of a payload's sender and recipients; empty if this manager did not send the payload."""
    path = "/transaction/" + quote(base64.b64encode(payload_hash), safe="")
    status, body = await _get(manager, f"{path}/isSender")
    if status == 404 or (status, body.strip()) == (200, b"false"):
        return []
    if status == 200:
        status, body = await _get(manager, f"{path}/participants")
    with contextlib.suppress(TmKeyError, UnicodeDecodeError):
        if status == 200:
            return sorted({_key(key) for key in body.decode().split(",")})
    raise RpcError(
        f"{_shown(manager)}: the transaction manager did not name the parties of a payload (HTTP status {status})"
    )


async def check_manager(manager: str | Path) -> None:
    """Checks that a transaction manager answers there, as any other server would seem to know no payload.

    Raises:
        RpcError: something else answers, or nothing.
    """
    status, _ = await _get(manager, "/upcheck")
    if status != 200:
        raise RpcError(
            f"{_shown(manager)}: no transaction manager answers there (HTTP status {status})",
            hint="give the socket or URL at which GoQuorum reaches it: Tessera's Q2T server",
        )


async def _get(manager: str | Path, path: str) -> tuple[int, bytes]:
    if isinstance(manager, Path):
        return await unix_http_get(manager, path)
    import aiohttp
    from yarl import URL

    try:
        async with (
            aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=CALL_TIMEOUT)) as session,
            session.get(URL(manager.rstrip("/") + path, encoded=True), allow_redirects=False) as response,
        ):
            return response.status, await response.read()
    except (aiohttp.ClientError, TimeoutError, ValueError) as error:
        raise RpcError(f"{_shown(manager)}: not reachable ({type(error).__name__})") from None


def _shown(manager: str | Path) -> str:
    return str(manager) if isinstance(manager, Path) else shown_urls([manager])[manager]
