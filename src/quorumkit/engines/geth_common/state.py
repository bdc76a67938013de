"""Reads all accounts and storage through geth's debug API.

geth lists accounts by the hash of their address (`debug_accountRange`). There are two ways to read their storage:

- `debug_storageRangeAt` returns it in pages, and needs only the preimage of the contract's address. It returns the
  state at the *start* of a block, so the next block is requested. With `state.scheme=path`, geth looks for the
  contract's storage in the state after that block, and finds it only if the block did not change the contract.
- `debug_accountRange` with storage returns all of it at once, but without the slots whose keys are not stored
  (`--cache.preimages`).

Slots that are missing in both cases are noticed when the state root is computed (`state_file`).
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import json
import time
from collections.abc import AsyncGenerator, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, Any

from quorumkit.engines.base import StatePart, StateStart
from quorumkit.errors import RpcError
from quorumkit.ethereum.hashing import EMPTY_ROOT, keccak256_hex
from quorumkit.ethereum.rpc import expecting
from quorumkit.model.genesis_state import STATE_NAME, rows_in

if TYPE_CHECKING:
    from quorumkit.ethereum.rpc import Rpc
    from quorumkit.model.node_record import NodeRecord


ACCOUNTS = 256
"""Maximum number of accounts per request; geth returns no more (eth/api_debug.go, AccountRangeMaxResults)."""

SLOTS = 1024
"""Maximum number of slots per request. The limit is low so that the node program can do other work between two
requests, such as consensus."""

_PART_SIZE = 1_000_000  # approximate size of a part, in characters
_ROW_SIZE = 200  # characters
_PART_TIME = 1.0  # approximate time for a part, in seconds
_TIMEOUT = 60.0  # seconds; a response can contain the whole storage of a contract
_POLL_INTERVAL = 0.05


@dataclass(frozen=True)
class _Account:
    hash: str
    address: str | None
    row: Mapping[str, Any]

    @property
    def has_storage(self) -> bool:
        return "storage_root" in self.row


@dataclass(frozen=True)
class _Cursor:
    """Position at which reading continues."""

    block: str
    next_block: str | None
    """Hash of a later block; see `GethState.next_block`."""
    named: Sequence[str] = ()
    """Addresses that the client may not have stored."""
    account: str = "0x" + "00" * 32
    slot: str | None = None
    """Position in that account's storage; None for the account itself."""


class GethState:
    """Reads the state of a running geth. See `StateReader`. Subclasses for other clients override the differences."""

    def __init__(self, rpc: Rpc, record: NodeRecord, genesis: Path) -> None:
        """Creates a reader. `genesis` is the network's genesis file, which has the preimages that the client may
        lack."""
        self._rpc = rpc
        self._record = record
        self._genesis = genesis

    async def begin(self, number: int | None, accounts: Sequence[str] = ()) -> StateStart | None:
        block = await self._block("latest" if number is None else hex(number))
        if block is None:
            return None
        with expecting(f"{self._record.name}: eth_getBlockByNumber"):
            cursor = _Cursor(block["hash"], await self.next_block(block), tuple(accounts))
            return StateStart(int(block["number"], 16), block["hash"], block["stateRoot"], json.dumps(asdict(cursor)))

    async def read(self, position: str) -> StatePart:
        cursor: _Cursor | None = _Cursor(**json.loads(position))
        assert cursor is not None
        rows: list[Mapping[str, Any]] = []
        size, ends = 0, time.monotonic() + _PART_TIME
        async with contextlib.aclosing(self._rows(cursor)) as walk:
            async for found, cursor in walk:  # noqa: B007
                rows += found
                size += sum(_ROW_SIZE + len(row.get("code", "")) for row in found)
                if size >= _PART_SIZE or time.monotonic() >= ends:
                    break
            else:
                cursor = None
        return StatePart(tuple(rows), json.dumps(asdict(cursor)) if cursor else None)

    async def next_block(self, block: Mapping[str, Any]) -> str | None:
        """Returns the hash of the next block, whose start has the state after `block`. Waits for that block if blocks
        are made without transactions."""
        consensus = self._record.consensus
        ends = time.monotonic() + (0 if consensus.blocks_on_demand else 2 * consensus.period + 1)
        while True:
            found = await self._block(hex(int(block["number"], 16) + 1))
            if found is not None and found["parentHash"] == block["hash"]:
                return str(found["hash"])
            if time.monotonic() >= ends:
                return None
            await asyncio.sleep(_POLL_INTERVAL)

    def start(self, digest: str) -> str:
        """Converts the start position for `debug_accountRange`."""
        return digest

    async def remembered_slots(self, block: str, account: str, address: str | None) -> dict[str, int]:
        """Returns the storage of one account as values by key, without slots whose keys the client has not stored."""
        answer = await self._account_range(block, account, 1, storage=True)
        with expecting(f"{self._record.name}: debug_accountRange"):
            (found,) = answer["accounts"].values()
            return {key: int(value, 16) for key, value in (found.get("storage") or {}).items()}

    async def _rows(self, cursor: _Cursor) -> AsyncGenerator[tuple[list[Mapping[str, Any]], _Cursor]]:
        """Yields rows from the cursor on, each time with the next cursor."""
        first: str | None = cursor.account
        while first is not None:
            accounts, first = await self._accounts(cursor, first, ACCOUNTS if cursor.slot is None else 1)
            for account in accounts:
                next_cursor = replace(cursor, account=_following(account.hash), slot=None)
                if cursor.slot is None:
                    yield (
                        [account.row],
                        replace(cursor, account=account.hash, slot="0x") if account.has_storage else next_cursor,
                    )
                if account.has_storage:
                    async for slots, slot in self._slots(cursor, account, cursor.slot or "0x"):
                        yield slots, next_cursor if slot is None else replace(cursor, account=account.hash, slot=slot)
                cursor = next_cursor

    async def _slots(
        self, cursor: _Cursor, account: _Account, first: str
    ) -> AsyncGenerator[tuple[list[Mapping[str, Any]], str | None]]:
        """The slots of an account's storage, in portions, each with the slot to go on with."""
        following: str | None = first
        with contextlib.suppress(RpcError):
            while following is not None and cursor.next_block is not None and account.address is not None:
                answer = await self._rpc.call(
                    "debug_storageRangeAt", cursor.next_block, 0, account.address, following, SLOTS, timeout=_TIMEOUT
                )
                with expecting(f"{self._record.name}: debug_storageRangeAt"):
                    found = sorted(answer["storage"].items())
                    lacks_key = any(each["key"] is None for _, each in found)
                    preimages = await asyncio.to_thread(_preimages_in, self._genesis) if lacks_key else {}
                    slots = [
                        _slot(digest, each["key"] or preimages.get(digest), int(each["value"], 16))
                        for digest, each in found
                    ]
                    following = answer["nextKey"]
                yield slots, following
        if following is not None:
            remembered = await self.remembered_slots(cursor.block, account.hash, account.address)
            # There may be tens of thousands of hashes, which would delay consensus in this event loop.
            yield await asyncio.to_thread(_slots_from, following, remembered), None

    async def _block(self, which: str) -> dict[str, Any] | None:
        block: dict[str, Any] | None = await self._rpc.call("eth_getBlockByNumber", which, False)
        return block

    async def _account_range(self, block: str, first: str, maximum: int, *, storage: bool = False) -> Any:
        flags = (storage, not storage, True)  # without code, without storage, with accounts whose address is unknown
        return await self._rpc.call(
            "debug_accountRange", {"blockHash": block}, self.start(first), maximum, *flags, timeout=_TIMEOUT
        )

    async def _accounts(self, cursor: _Cursor, first: str, maximum: int) -> tuple[list[_Account], str | None]:
        """Returns accounts from a hash on, sorted by hash, and the hash to continue with."""
        answer = await self._account_range(cursor.block, first, maximum)
        with expecting(f"{self._record.name}: debug_accountRange"):
            found = answer["accounts"]
            lacks_address = any("key" in each and "address" not in each for each in found.values())
            preimages: dict[str, str] = {}
            if lacks_address:
                preimages |= await asyncio.to_thread(_preimages_in, self._genesis)
                preimages |= {_hash(address): address for address in cursor.named}
            accounts = [_account(name, fields, preimages) for name, fields in found.items()]
            return sorted(accounts, key=lambda account: account.hash), _next_of(answer)


def _account(name: str, fields: Mapping[str, Any], preimages: Mapping[str, str]) -> _Account:
    """Parses an account. Clients return the hash of its address, the address, or both. For an account without an
    address, `name` has no meaning."""
    digest = fields.get("key")
    address = fields.get("address") or (preimages.get(digest) if digest else name)
    if address is not None:
        address = address.lower()
        digest = digest or _hash(address)
    row = {"account": digest, "address": address, "nonce": hex(fields["nonce"]), "balance": hex(int(fields["balance"]))}
    if code := _digits(fields.get("code", "")):
        row["code"] = "0x" + code
    if (root := _digits(fields["root"])) != EMPTY_ROOT.hex():
        row["storage_root"] = "0x" + root
    return _Account(str(digest), address, {name: value for name, value in row.items() if value is not None})


def _hash(preimage: str) -> str:
    return keccak256_hex(bytes.fromhex(preimage[2:]))


def _slot(digest: str, key: str | None, value: int) -> Mapping[str, Any]:
    return {"slot": digest, **({"key": key} if key else {}), "value": hex(value)}


def _slots_from(first: str, values: Mapping[str, int]) -> list[Mapping[str, Any]]:
    """Returns the slots from a hash on, sorted by hash."""
    slots = [_slot(_hash(key), key, value) for key, value in values.items()]
    return sorted((each for each in slots if each["slot"] >= first), key=lambda each: str(each["slot"]))


def _next_of(answer: Mapping[str, Any]) -> str | None:
    """Returns the account at which the list continues. Older clients encode it in base64, others in hexadecimal."""
    following = answer.get("next")
    if not following or len(following) == 2 + 64:
        return following or None
    return "0x" + base64.b64decode(following).hex()


def _digits(text: str) -> str:
    return text.removeprefix("0x")


def _following(digest: str) -> str:
    """Returns the next hash. After the last hash it wraps around, but `_rows` has ended by then."""
    return f"0x{(int(digest, 16) + 1) % 2**256:064x}"


@lru_cache(maxsize=4)
def _preimages_in(genesis: Path) -> Mapping[str, str]:
    """Returns the addresses and storage keys of a genesis by their hashes, because clients do not store the preimages
    of the genesis."""
    preimages = set()
    for address, account in json.loads(genesis.read_bytes())["alloc"].items():
        preimages.add("0x" + _digits(address).lower())
        preimages |= {"0x" + _digits(key).lower().rjust(64, "0") for key in account.get("storage") or ()}
    found = {_hash(name): name for name in preimages}
    if (state := genesis.with_name(STATE_NAME)).exists():
        found.update((row.get("slot") or row["account"], row.get("key") or row["address"]) for row in rows_in(state))
    return found
