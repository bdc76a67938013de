"""Reads blocks and accounts from a GoQuorum node."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import json
import re
from collections.abc import AsyncIterator, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from quorumkit.errors import NodeError, RpcError, UsageError, is_unknown_method
from quorumkit.ethereum.hashing import EMPTY_ROOT, keccak256
from quorumkit.ethereum.rpc import HttpRpc, IpcRpc, Rpc, expecting, parse_answer, quantity, result_of
from quorumkit.operations.exports.state import StateHeader
from quorumkit.util.unix_sockets import short_socket_path

Dump = Mapping[str, Any]
"""An account in the format of GoQuorum's debug API (core/state/dump.go, DumpAccount)."""

_TIMEOUT = 600.0  # seconds; the node collects its whole private state before it answers
_CONCURRENT_BLOCKS = 50
_PAGE_SIZE = 256  # accounts
_CHUNK_SIZE = 2**18  # bytes
_LATEST_SECOND = 10**12  # a later time of a block is in nanoseconds
_ACCOUNT = re.compile(rb'"(0x[0-9a-fA-F]{40})":\{')
_NO_METADATA = re.compile("no account extra data|no privacy metadata|not a private contract|non-private")
_OVERLAP = 64  # bytes; more than a match of _ACCOUNT


@dataclass(frozen=True)
class OldNode:
    """A connection to a node of the old network. It only reads."""

    name: str
    endpoint: str | Path
    """The node's HTTP URL or unix socket."""
    rpc: Rpc
    datadir: Path | None = None
    """Its data directory, if that is not the folder of its socket. GoQuorum fails on the receipts of a block in which
    other private transactions follow one of its privacy markers, so these are read from its database."""

    async def header(self, height: int | None) -> StateHeader:
        """Returns the block with this number, or the latest block.

        Raises:
            NodeError: the node has no such block.
        """
        block = await self.rpc.call("eth_getBlockByNumber", "latest" if height is None else hex(height), False)
        if block is None:
            raise NodeError(f"{self.name} has no block {height} yet")
        chain_id = quantity(await self.rpc.call("eth_chainId"), "eth_chainId", self.name)
        with expecting(f"{self.name}: eth_getBlockByNumber"):
            return StateHeader(chain_id, int(block["number"], 16), block["hash"], block["stateRoot"])

    async def counts_nanoseconds(self, height: int) -> bool:
        """Returns whether the time of a block is in nanoseconds, as with raft."""
        block = await self.rpc.call("eth_getBlockByNumber", hex(height), False)
        return int(block.get("timestamp", "0x0"), 16) > _LATEST_SECOND

    async def transactions_after(self, height: int) -> int:
        """Counts the transactions in later blocks."""
        head = (await self.header(None)).block
        return sum([len(block["transactions"]) async for block in self.blocks(height + 1, head, full=False)])

    async def public_accounts(self, height: int) -> AsyncIterator[tuple[str, Dump]]:
        """Yields the public accounts with their addresses, sorted by the hash of the address."""
        start: str | None = base64.b64encode(bytes(32)).decode()
        while start:
            page = await self._account_range(height, start, _PAGE_SIZE, storage=False)
            for address in sorted(page["accounts"], key=_hash):
                dump = page["accounts"][address]
                if dump["root"] != EMPTY_ROOT.hex():
                    position = base64.b64encode(_hash(address)).decode()
                    dump = (await self._account_range(height, position, 1, storage=True))["accounts"][address]
                yield address.lower(), dump
            start = page.get("next")

    async def private_accounts(self, addresses: Iterable[str], height: int) -> AsyncIterator[tuple[str, Dump]]:
        """Yields these private accounts with their addresses, sorted by the hash of the address."""
        for address in sorted(addresses, key=_hash):
            yield address, await self.rpc.call("debug_dumpAddress", address, hex(height), timeout=_TIMEOUT)

    async def private_codes(self, addresses: Iterable[str], height: int) -> dict[str, bytes]:
        """Returns the code of those private accounts that have any, by address."""
        shared: dict[str, bytes] = {}  # most children of a factory have the same code
        codes = {}
        for address in addresses:
            if (code := await self.rpc.call("eth_getCode", address, hex(height))) != "0x":
                codes[address] = shared.setdefault(code, bytes.fromhex(code[2:]))
        return codes

    async def mandatory_recipients(self, contract: str) -> list[str]:
        """Returns the keys that every transaction to a private contract must include (privacy flag 2)."""
        try:
            metadata = await self.rpc.call("eth_getContractPrivacyMetadata", contract)
        except RpcError as error:
            if is_unknown_method(error) or _NO_METADATA.search(error.message):
                return []
            raise
        return sorted((metadata or {}).get("mandatoryFor") or ())

    async def blocks(self, first: int, last: int, *, full: bool) -> AsyncIterator[Mapping[str, Any]]:
        """Yields blocks in order, with whole transactions if `full`."""
        for start in range(first, last + 1, _CONCURRENT_BLOCKS):
            numbers = range(start, min(start + _CONCURRENT_BLOCKS, last + 1))
            for block in await asyncio.gather(*(self.rpc.call("eth_getBlockByNumber", hex(n), full) for n in numbers)):
                yield block

    async def _account_range(self, height: int, start: str, count: int, *, storage: bool) -> Any:
        flags = (False, not storage, False)  # without code, without storage, with accounts whose address is unknown
        return await self.rpc.call("debug_accountRange", hex(height), start, count, *flags, timeout=_TIMEOUT)

    async def private_addresses(self, height: int) -> set[str]:
        """Lists the private accounts. Only `debug_dumpBlock` can, and its answer has all their storage. So this is
        slow, and the answer is searched as it arrives, and not kept."""
        method = "debug_dumpBlock"
        request = {"jsonrpc": "2.0", "id": 1, "method": method, "params": [hex(height), "private"]}
        addresses: set[str] = set()
        start = window = b""
        try:
            async with asyncio.timeout(_TIMEOUT):
                async for chunk in _stream(self.endpoint, json.dumps(request).encode()):
                    start += chunk[: _CHUNK_SIZE - len(start)]
                    window = window[-_OVERLAP:] + chunk
                    addresses.update(match.decode().lower() for match in _ACCOUNT.findall(window))
            if not addresses:
                result_of(parse_answer(start), method, self.name)
        except (OSError, ValueError) as error:
            raise RpcError(f"{self.name}: {method}: no complete answer ({error or 'timeout'})") from None
        return addresses


@contextlib.asynccontextmanager
async def connect(endpoint: str | Path, name: str, datadir: Path | None = None) -> AsyncIterator[OldNode]:
    """Connects to a node by its HTTP URL or unix socket."""
    rpc: Rpc
    if isinstance(endpoint, Path):
        rpc = await IpcRpc.connect(endpoint, where=name)
    else:
        rpc = HttpRpc(endpoint, where=name)
    async with rpc:
        yield OldNode(name, endpoint, rpc, datadir)


def parse_endpoint(text: str, socket: str = "geth.ipc") -> str | Path:
    """Parses an HTTP URL or the path of a unix socket."""
    text = text.strip()
    if text.lower().startswith(("http://", "https://")):
        return text
    if not Path(text).is_socket():
        raise UsageError(f"{text}: neither an HTTP URL nor a socket", hint=f"give http://HOST:PORT, or {socket}")
    return Path(text)


async def _stream(endpoint: str | Path, request: bytes) -> AsyncIterator[bytes]:
    """Sends a JSON-RPC request, and yields the answer in chunks. Raises OSError."""
    import aiohttp

    if isinstance(endpoint, Path):
        with short_socket_path(endpoint) as name:
            reader, writer = await asyncio.open_unix_connection(name)
        with contextlib.closing(writer):
            writer.write(request + b"\n")
            while chunk := await reader.read(_CHUNK_SIZE):
                yield chunk
                if chunk.endswith(b"\n"):
                    return
        raise ConnectionError("connection lost")
    try:
        async with (
            aiohttp.ClientSession(timeout=aiohttp.ClientTimeout()) as session,
            session.post(endpoint, data=request, headers={"Content-Type": "application/json"}) as response,
        ):
            async for chunk in response.content.iter_chunked(_CHUNK_SIZE):
                yield chunk
    except aiohttp.ClientError as error:
        raise ConnectionError(type(error).__name__) from None


def _hash(address: str) -> bytes:
    return keccak256(bytes.fromhex(address[2:]))
