"""Client for geth's Engine API.

Uses geth's unix socket, which serves all namespaces without a token. Specification: execution-apis, src/engine. When
geth answers VALID to forkchoiceUpdated, its head has not necessarily moved; `Geth.moves_to` verifies that.
"""

from __future__ import annotations

import contextlib
import hashlib
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

import orjson

from quorumkit.errors import QuorumkitError, RestartNeededError, RpcError
from quorumkit.ethereum.client_errors import REORGING, is_one_of
from quorumkit.ethereum.rpc import IpcRpc, Rpc, expecting, quantity

ENGINE_TIMEOUT = 120.0
"""Time limit for one payload or one change of the head, in seconds. It may involve a replay of hundreds of blocks."""

GETH_RETRY = 0.1
"""Delay before the next attempt to connect to geth, in seconds."""

NO_HASH = "0x" + "00" * 32

_METHOD_NOT_FOUND = -32601  # JSON-RPC 2.0, section 5.1


class ExecutionError(QuorumkitError):
    """The node cannot continue; its processes must be restarted."""


class NewStartError(ExecutionError, RestartNeededError):
    """The node only needs a restart to continue; there is no error."""


_FORKCHOICE, _NEW_PAYLOAD, _GET_PAYLOAD = "engine_forkchoiceUpdatedV3", "engine_newPayloadV4", "engine_getPayloadV5"
"""Methods for Osaka (execution-apis, src/engine/osaka.md). Without a build, `_FORKCHOICE` serves later forks too."""
_AMSTERDAM_FORKCHOICE, _AMSTERDAM_NEW_PAYLOAD = "engine_forkchoiceUpdatedV4", "engine_newPayloadV5"
_AMSTERDAM_GET_PAYLOAD = "engine_getPayloadV6"

SLOT, ACCESS_LIST = "slotNumber", "blockAccessList"
"""Fields of a block from Amsterdam on (EIP-7843, EIP-7928). The slot is the consensus height."""


@dataclass(frozen=True)
class Verdict:
    """geth's answer about a payload or a head (PayloadStatusV1)."""

    status: str
    reason: str | None
    payload_id: str | None = None

    @property
    def valid(self) -> bool:
        return self.status == "VALID"

    @property
    def invalid(self) -> bool:
        return self.status == "INVALID"


async def geth_rpc(ipc: Path) -> IpcRpc:
    """Connects to geth, with fast JSON for large messages.

    Raises:
        RpcError: geth does not listen on the socket.
    """
    return await IpcRpc.connect(ipc, where="geth", encode=orjson.dumps, decode=orjson.loads)


class GethGoneError(RpcError):
    """geth did not answer: it has stopped, is starting, or hangs."""


class Geth:
    """A connection to geth, created by `connect`."""

    def __init__(self, rpc: IpcRpc) -> None:
        self._rpc = rpc

    @classmethod
    async def connect(cls, ipc: Path) -> Self:
        """Connects to geth.

        Raises:
            GethGoneError: geth does not listen on the socket.
        """
        try:
            return cls(await geth_rpc(ipc))
        except RpcError as error:
            raise GethGoneError(error.message) from None

    async def close(self) -> None:
        await self._rpc.close()

    async def call(self, method: str, *params: Any, timeout: float = 10.0) -> Any:
        """Returns the result of one request.

        Raises:
            RpcError: geth refused.
            GethGoneError: geth did not answer.
        """
        try:
            return await self._rpc.call(method, *params, timeout=timeout)
        except RpcError as error:
            if error.code is None:
                raise GethGoneError(error.message) from None
            raise

    async def missing(self) -> list[str]:
        """Returns the required methods that this geth lacks."""
        required = [_FORKCHOICE, _NEW_PAYLOAD, _GET_PAYLOAD]
        # Lists only methods that are used, because geth concludes from the names whether the client wants blobs.
        known = await self.call("engine_exchangeCapabilities", required)
        return [method for method in required if not isinstance(known, list) or method not in known]

    async def head(self) -> Head:
        """Returns the newest block of geth's chain."""
        head = await self._header("eth_getHeaderByNumber", "latest")
        if head is None:
            raise RpcError("geth: no newest block")
        return head

    async def at(self, number: int) -> Head | None:
        """Returns the block with that number in geth's chain."""
        return await self._header("eth_getHeaderByNumber", hex(number))

    async def find(self, block_hash: str) -> Head | None:
        """Returns the block with that hash, also if it is not in geth's main chain."""
        return await self._header("eth_getHeaderByHash", block_hash)

    async def _header(self, method: str, which: str) -> Head | None:
        header = await self.call(method, which)
        if header is None:
            return None
        with expecting(f"geth: {method}"):
            return Head.of(header)

    async def forkchoice(self, head: str, *, final: bool = True, attributes: dict[str, Any] | None = None) -> Verdict:
        """Tells geth that `head` is the newest block, and final.

        The answer VALID does not mean that geth's head has moved; see `moves_to`.
        """
        final_block = head if final else NO_HASH
        state = {"headBlockHash": head, "safeBlockHash": final_block, "finalizedBlockHash": final_block}
        method = _AMSTERDAM_FORKCHOICE if attributes and SLOT in attributes else _FORKCHOICE
        try:
            answer = await self.call(method, state, attributes, timeout=ENGINE_TIMEOUT)
        except RpcError as error:
            if is_one_of(error, REORGING):
                return Verdict("SYNCING", error.message)
            raise
        with expecting(f"geth: {method}"):
            status = answer["payloadStatus"]
            return Verdict(status["status"], status["validationError"], answer["payloadId"])

    async def moves_to(self, head: str, *, final: bool = True) -> bool:
        """Tells geth that `head` is the newest block. Returns whether it is geth's head afterwards."""
        verdict = await self.forkchoice(head, final=final)
        return verdict.valid and (await self.head()).hash == head

    async def execute(self, payload: Payload) -> Verdict:
        """Makes geth execute a payload after its parent, without making it the head (newPayload).

        Raises:
            RpcError: geth cannot read the payload, or another error occurred.
        """
        fields = {name: value for name, value in payload.fields.items() if name != BEACON_ROOT}
        requests = list(payload.requests)
        method = _AMSTERDAM_NEW_PAYLOAD if payload.is_amsterdam else _NEW_PAYLOAD
        answer = await self.call(method, fields, [], payload.beacon_root, requests, timeout=ENGINE_TIMEOUT)
        with expecting(f"geth: {method}"):
            if answer["status"] == "VALID" and answer["latestValidHash"] != payload.hash:
                # geth computed another hash than the payload has.
                return Verdict("INVALID", f"the block's hash is {answer['latestValidHash']}")
            return Verdict(answer["status"], answer["validationError"])

    async def build_now(
        self, parent: str, attributes: dict[str, Any], transactions: list[str] | None = None
    ) -> dict[str, Any] | None:
        """Builds a payload after the newest block and returns it when it is complete. It has the given transactions
        (raw, 0x-hex), or else those in the pool. None if this geth does not have the method.

        See execution-apis, src/testing. With the standard Engine API, the caller starts a build, guesses when it is
        complete, and gets an empty block if the guess is wrong.
        """
        method = "testing_buildBlockV1"
        try:
            answer = await self.call(method, parent, attributes, transactions, None, timeout=ENGINE_TIMEOUT)
        except RpcError as error:
            if error.code == _METHOD_NOT_FOUND:
                return None
            raise
        return _envelope(answer, method)

    async def built(self, payload_id: str, *, is_amsterdam: bool) -> dict[str, Any]:
        """Returns the current result of a build that was requested before."""
        method = _AMSTERDAM_GET_PAYLOAD if is_amsterdam else _GET_PAYLOAD
        return _envelope(await self.call(method, payload_id, timeout=ENGINE_TIMEOUT), method)

    async def pending(self) -> int:
        """Returns the number of transactions in geth's pool that could be in a block."""
        with expecting("geth: txpool_status"):
            return quantity((await self.call("txpool_status"))["pending"], "txpool_status", "geth")

    async def set_head(self, number: int) -> None:
        """Removes all blocks after that number from geth's chain and database."""
        await self.call("debug_setHead", hex(number), timeout=ENGINE_TIMEOUT)

    async def logs(self, log_filter: dict[str, Any]) -> list[dict[str, Any]]:
        """Returns the logs that match a filter."""
        answer = await self.call("eth_getLogs", log_filter)
        if not isinstance(answer, list):
            raise RpcError("geth: eth_getLogs: not a list")
        return answer

    async def pivot(self) -> int:
        """Returns the number of the block whose state geth last began to fetch from its peers; 0 if it never did. geth
        executes no blocks while its head is below (eth/downloader/syncmode.go)."""
        content = await self._stored("LastPivot")
        return int.from_bytes(content if content[0] < 0x80 else content[1:]) if content else 0  # RLP

    async def _stored(self, key: str) -> bytes:
        """Returns an entry of geth's database (core/rawdb/schema.go); empty if there is none."""
        try:
            value = await self.call("debug_dbGet", key)
        except GethGoneError:
            raise
        except RpcError:  # not in the database
            return b""
        with expecting("geth: debug_dbGet"):
            return bytes.fromhex(value.removeprefix("0x"))

    async def fetched(self) -> dict[str, int]:
        """Returns how much of the blocks and state geth has fetched from its peers, with the names of `eth_syncing`;
        empty if it is not fetching. geth first fetches all headers, from the newest down, which `eth_syncing` does not
        show: `lowestHeader` is the number of the last one."""
        answer = await self.call("eth_syncing")
        with expecting("geth: eth_syncing"):
            fetched = {name: int(value, 16) for name, value in (answer or {}).items()}
            if chains := orjson.loads(await self._stored("SkeletonSyncStatus") or b"{}").get("Subchains"):
                fetched["lowestHeader"] = chains[0]["Tail"]  # eth/downloader/skeleton.go
            return fetched

    async def syncing(self) -> int | None:
        """Returns the number of the newest block that geth has fetched; None if it is not fetching."""
        with contextlib.suppress(RpcError, AttributeError):
            answer = await self.call("eth_syncing")
            return quantity(answer.get("currentBlock"), "eth_syncing", "geth") if answer else None
        return None


async def fork_times(geth: Geth | Rpc) -> dict[str, int]:
    """Returns the times of the forks that geth runs with, by name."""
    with expecting("geth: admin_nodeInfo"):
        config = (await geth.call("admin_nodeInfo"))["protocols"]["eth"]["config"]
        return {name.removesuffix("Time"): int(time) for name, time in config.items() if name.endswith("Time")}


def _envelope(answer: Any, method: str) -> dict[str, Any]:
    if not isinstance(answer, dict) or not isinstance(answer.get("executionPayload"), dict):
        raise RpcError(f"geth: {method}: not a payload")
    return answer


# A block in consensus.


@dataclass(frozen=True)
class Head:
    """A block of the chain."""

    number: int
    hash: str
    timestamp: int
    """Seconds since 1970."""
    height: int
    """Consensus height at which the block was decided, stored as its parent beacon root (EIP-4788); 0 for the first
    block."""

    @classmethod
    def of(cls, header: Mapping[str, Any]) -> Head:
        """Parses a block or header from geth.

        Raises:
            KeyError, TypeError, ValueError: `header` is not a header.
        """
        number = int(header["number"], 16)
        height = int(header["parentBeaconBlockRoot"], 16) if number else 0
        return cls(number, header["hash"], int(header["timestamp"], 16), height)


# A block on its way from geth through consensus to geth.


BEACON_ROOT = "parentBeaconBlockRoot"


@dataclass(frozen=True)
class Payload:
    """A block in the format of the Engine API."""

    fields: Mapping[str, Any]
    """ExecutionPayloadV3 or V4, with the transactions in hexadecimal, and also the parent beacon root, which is
    separate in the Engine API but affects the block's hash."""
    requests: tuple[str, ...] = ()
    """Execution requests (EIP-7685), in hexadecimal."""
    mark: float = 0.0
    """Release time by the proposer's clock, in seconds since 1970."""

    def is_same_block(self, other: Payload) -> bool:
        """Returns whether the payloads differ in nothing but the mark. Comparing hashes is not enough: the proposer
        sets the hash, and could combine the hash of a valid block with other contents."""
        return self.fields == other.fields and self.requests == other.requests

    @property
    def is_amsterdam(self) -> bool:
        return SLOT in self.fields

    @property
    def withdrawals(self) -> list[dict[str, str]]:
        """Empty, except in the block with the grant (`grant.py`)."""
        return list(self.fields.get("withdrawals", ()))

    @property
    def hash(self) -> str:
        return str(self.fields["blockHash"])

    @property
    def parent_hash(self) -> str:
        return str(self.fields["parentHash"])

    @property
    def number(self) -> int:
        return int(self.fields["blockNumber"], 16)

    @property
    def timestamp(self) -> int:
        return int(self.fields["timestamp"], 16)

    @property
    def gas_used(self) -> int:
        return int(self.fields["gasUsed"], 16)

    @property
    def beacon_root(self) -> str:
        return str(self.fields[BEACON_ROOT])

    @property
    def height(self) -> int:
        """Consensus height for which the block was built."""
        return int(self.beacon_root, 16)


def beacon_root(height: int) -> str:
    """Returns the parent beacon root of a block, which stores the consensus height at which it is decided (EIP-4788).
    Contracts can read it, and it has no other meaning here."""
    return f"0x{height:064x}"


def prev_randao(parent_hash: str, height: int) -> str:
    """Returns the block's randomness for contracts (EIP-4399). It must not depend on the proposer, so it is derived
    from the parent and the height, and is predictable."""
    return "0x" + hashlib.sha256(bytes.fromhex(parent_hash[2:]) + height.to_bytes(8, "big")).hexdigest()


def max_gas_for_free(gas_limit: int) -> int:
    """Returns how much gas a block may use with free gas. After a block that is more than half full, the next one has a
    base fee of at least 1 wei, and below 8 wei the base fee never falls again (EIP-1559, with an elasticity of 2)."""
    return gas_limit // 2
