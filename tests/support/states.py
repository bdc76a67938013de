"""Chain states without a client, and a fake client that returns a state over its debug API."""

from __future__ import annotations

import base64
import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import rlp  # type: ignore[import-untyped]
from eth_hash.auto import keccak
from trie.hexary import HexaryTrie

from quorumkit.errors import RpcError

BLOCK_HASH, NEXT_HASH = "0x" + "b1" * 32, "0x" + "b2" * 32


@dataclass
class Account:
    """An account, with storage as numbers by key."""

    balance: int = 0
    nonce: int = 0
    code: bytes = b""
    storage: dict[int, int] = field(default_factory=dict)

    @property
    def storage_root(self) -> bytes:
        return _root({_word(key): rlp.encode(value) for key, value in self.storage.items()})


def address(number: int) -> str:
    return f"0x{number:040x}"


def hash_of(preimage: str) -> str:
    return "0x" + keccak(bytes.fromhex(preimage[2:])).hex()


def state_root(state: Mapping[str, Account]) -> str:
    """Computes the root with another implementation."""
    leaves = {
        bytes.fromhex(who[2:]): rlp.encode([one.nonce, one.balance, one.storage_root, keccak(one.code)])
        for who, one in state.items()
    }
    return "0x" + _root(leaves).hex()


def write_export(path: Path, state: Mapping[str, Account]) -> None:
    """Writes the file of `export state` for block 5."""
    header = {"format": "quorumkit-state", "version": 1, "chain_id": 1337, "block": 5, "block_hash": BLOCK_HASH}
    rows: list[Any] = [header | {"state_root": state_root(state)}]
    for who in sorted(state, key=hash_of):
        one = state[who]
        row = {"account": hash_of(who), "address": who, "nonce": hex(one.nonce), "balance": hex(one.balance)}
        row |= {"code": f"0x{one.code.hex()}"} if one.code else {}
        rows.append(row | ({"storage_root": f"0x{one.storage_root.hex()}"} if one.storage else {}))
        for key in sorted((f"0x{key:064x}" for key in one.storage), key=hash_of):
            rows.append({"slot": hash_of(key), "key": key, "value": hex(one.storage[int(key, 16)])})
    path.write_text("".join(json.dumps(row) + "\n" for row in rows))


def _root(leaves: Mapping[bytes, bytes]) -> bytes:
    trie = HexaryTrie({})
    for key, value in leaves.items():
        trie[keccak(key)] = value
    return trie.root_hash


def _word(number: int) -> bytes:
    return number.to_bytes(32, "big")


class DebugApi:
    """As much of a geth as `engines.geth_common.state` asks, at block 5 with that state. Block 6 comes at once."""

    def __init__(self, state: Mapping[str, Account], *, page: int = 3) -> None:
        self.state = state
        self.by_hash = {hash_of(who): who for who in state}
        self.page = page
        """The number of accounts and slots per response, regardless of the request."""
        self.forgotten: set[str] = set()
        """Addresses whose preimages, and whose storage preimages, are unknown."""
        self.changed_next: set[str] = set()
        """Accounts whose storage block 6 changes, which prevents paging with the path scheme."""
        self.as_goquorum = False
        self.has_next = True
        self.calls: list[str] = []

    async def call(self, method: str, *params: Any, timeout: float = 10.0) -> Any:
        self.calls.append(method)
        return getattr(self, method)(*params)

    def eth_getBlockByNumber(self, which: str, full: bool) -> dict[str, Any] | None:
        block = {"number": "0x5", "hash": BLOCK_HASH, "stateRoot": state_root(self.state), "parentHash": "0x0"}
        following = {"number": "0x6", "hash": NEXT_HASH, "stateRoot": "0x0", "parentHash": BLOCK_HASH}
        return {"latest": block, "0x5": block, "0x6": following if self.has_next else None}.get(which)

    def debug_accountRange(
        self, block: Any, start: str, maximum: int, without_code: bool, without_storage: bool, incompletes: bool
    ) -> dict[str, Any]:
        assert block == {"blockHash": BLOCK_HASH} and incompletes
        first = "0x" + base64.b64decode(start).hex() if self.as_goquorum else start
        hashes = sorted(digest for digest in self.by_hash if digest >= first)
        count = min(maximum, self.page)
        accounts = {}
        for place, digest in enumerate(hashes[:count]):
            who = self.by_hash[digest]
            one = self.state[who]
            fields: dict[str, Any] = {"balance": str(one.balance), "nonce": one.nonce}
            prefix = "" if self.as_goquorum else "0x"
            fields["root"] = prefix + one.storage_root.hex()
            if one.code and not without_code:
                fields["code"] = prefix + one.code.hex()
            if not without_storage:
                fields["storage"] = {
                    f"0x{key:064x}": f"{value:x}" for key, value in one.storage.items() if who not in self.forgotten
                }
            name = who
            if who in self.forgotten:
                name, fields["key"] = f"pre({place})", digest
            elif not self.as_goquorum:
                fields |= {"key": digest, "address": who}
            accounts[name] = fields
        answer: dict[str, Any] = {"root": "", "accounts": accounts}
        if len(hashes) > count:
            following = hashes[count]
            answer["next"] = base64.b64encode(bytes.fromhex(following[2:])).decode() if self.as_goquorum else following
        return answer

    def debug_storageRangeAt(self, block: str, index: int, who: str, start: str, maximum: int) -> dict[str, Any]:
        assert (block, index) == (NEXT_HASH, 0)
        if who in self.changed_next:
            raise RpcError("missing trie node")
        slots = {hash_of(f"0x{key:064x}"): (key, value) for key, value in self.state[who].storage.items()}
        found = sorted(digest for digest in slots if digest >= start)
        key_of = {digest: None if who in self.forgotten else f"0x{slots[digest][0]:064x}" for digest in found}
        return {
            "storage": {
                digest: {"key": key_of[digest], "value": f"0x{slots[digest][1]:064x}"} for digest in found[: self.page]
            },
            "nextKey": found[self.page] if len(found) > self.page else None,
        }
