"""Keccak, RLP, Merkle Patricia tries and the genesis block's hash.

The root of a trie is computed in a stream: only the path from the root to the current leaf is in memory, so a state can
have any size.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache, lru_cache
from types import ModuleType
from typing import Any, Union, cast


def keccak256(data: bytes) -> bytes:
    """Keccak-256: the hash that Ethereum uses, from before the SHA-3 standard."""
    return cast(bytes, _keccak().new(digest_bits=256, data=data).digest())


@cache
def _keccak() -> ModuleType:
    """Imports the hash on first use: its library takes 0.1 s to load, and many commands compute no hash."""
    from Crypto.Hash import keccak

    return keccak


def keccak256_hex(data: bytes) -> str:
    """The Keccak-256 hash in JSON-RPC's format: 0x and 64 lower-case digits."""
    return f"0x{keccak256(data).hex()}"


def address_of(public_key: bytes) -> bytes:
    """The address of a secp256k1 public key, given as 64 bytes (Yellow Paper, appendix F)."""
    return keccak256(public_key)[12:]


def checksum_address(address: str) -> str:
    """Adds the EIP-55 checksum to an address, given in lower-case digits without 0x. Each letter's case depends on a
    digit of the address's hash."""
    digest = keccak256(address.encode()).hex()
    return "0x" + "".join(
        digit.upper() if int(bit, 16) >= 8 else digit for digit, bit in zip(address, digest, strict=False)
    )


# RLP: Recursive Length Prefix encoding (Yellow Paper, appendix B) of bytes, non-negative integers and lists of these.


RlpItem = Union[bytes, int, Sequence["RlpItem"]]  # noqa: UP007 - a quoted name takes no `|`

_STRING = 0x80
_LIST = 0xC0
_LONG = 55  # bytes; for longer payloads the prefix contains the length of the length


def rlp_encode(item: RlpItem) -> bytes:
    """Encodes an item. Integers are big-endian without leading zeros, so 0 is the empty string."""
    if isinstance(item, int):
        item = item.to_bytes((item.bit_length() + 7) // 8, "big")
    if isinstance(item, bytes):
        return item if len(item) == 1 and item[0] < _STRING else _prefix(_STRING, len(item)) + item
    return _list(b"".join(rlp_encode(part) for part in item))


def _list(payload: bytes) -> bytes:
    return _prefix(_LIST, len(payload)) + payload


def _prefix(kind: int, length: int) -> bytes:
    if length <= _LONG:
        return bytes([kind + length])
    digits = length.to_bytes((length.bit_length() + 7) // 8, "big")
    return bytes([kind + _LONG + len(digits)]) + digits


EMPTY_ROOT = bytes.fromhex("56e81f171bcc55a6ff8345e692c0f86e5b48e01b996cadc001622fb5e363b421")
"""The root of an empty trie."""

_EMBEDDED = 32  # bytes; shorter nodes are embedded in their parent
_NO_CHILD = rlp_encode(b"")
_HASH_PREFIX = _prefix(_STRING, 32)


@dataclass
class _Branch:
    """A branch node that can still get children."""

    depth: int
    """Number of nibbles that all keys below the branch share."""
    children: list[bytes] = field(default_factory=lambda: [_NO_CHILD] * 17)
    """References to the children, in RLP."""


class TrieRoot:
    """Computes the root of a trie from its sorted values. All keys must have the same length, such as hashes.

    For speed, nibbles are hexadecimal digits, and each node is encoded in RLP only once.
    """

    def __init__(self) -> None:
        self._open: list[_Branch] = []
        """The branches on the path to the last key, starting at the root."""
        self._key = ""
        self._value: bytes | None = None

    def add(self, key: bytes, value: bytes) -> None:
        """Raises:
        ValueError: the key is not greater than the previous one.
        """
        nibbles = key.hex()
        if self._value is not None:
            if nibbles <= self._key:
                raise ValueError(f"0x{nibbles} is not greater than the previous key")
            different_bits = (int(nibbles, 16) ^ int(self._key, 16)).bit_length()
            self._close_branch(len(nibbles) - (different_bits + 3) // 4)
        self._key, self._value = nibbles, value

    def root(self) -> bytes:
        """The trie's root hash. No value can be added afterwards."""
        if self._value is None:
            return EMPTY_ROOT
        return keccak256(self._build_node(-1))

    def _close_branch(self, depth: int) -> None:
        """Adds the complete part below that depth as a child of the branch at that depth."""
        node = self._build_node(depth)
        if not self._open or self._open[-1].depth < depth:
            self._open.append(_Branch(depth))
        self._open[-1].children[int(self._key[depth], 16)] = _reference(node)

    def _build_node(self, depth: int) -> bytes:
        """Builds the node for everything added since the last branch at or above that depth. Its parent is at
        `depth`."""
        assert self._value is not None
        node = rlp_encode(self._value)
        end, is_leaf = len(self._key), True
        while self._open and self._open[-1].depth > depth:
            branch = self._open.pop()
            child = _node_at(self._key[branch.depth + 1 : end], node, leaf=is_leaf)
            branch.children[int(self._key[branch.depth], 16)] = _reference(child)
            node, end, is_leaf = _list(b"".join(branch.children)), branch.depth, False
        return _node_at(self._key[depth + 1 : end], node, leaf=is_leaf)


def _node_at(path: str, node: bytes, *, leaf: bool) -> bytes:
    """Wraps a value or a branch so that it is reached by that path."""
    if leaf:
        return _list(_path(path, leaf=True) + node)
    return _list(_path(path, leaf=False) + _reference(node)) if path else node


def _reference(node: bytes) -> bytes:
    return node if len(node) < _EMBEDDED else _HASH_PREFIX + keccak256(node)


def _path(nibbles: str, *, leaf: bool) -> bytes:
    """Hex-prefix encoding (Yellow Paper, appendix C), in RLP."""
    flag = 2 if leaf else 0
    return rlp_encode(bytes.fromhex(f"{flag + 1}{nibbles}" if len(nibbles) % 2 else f"{flag}0{nibbles}"))


# The hash of a genesis file's block, computed without a client.
#
# It allows a node to check at every start that its client's chain belongs to the network. Sources: Yellow Paper, 4.3
# (block header) and appendix D (Merkle Patricia trie); `toBlock` in core/genesis.go of go-ethereum 1.13.15 for the
# defaults of missing fields.


_DEFAULT_GAS_LIMIT = 4_712_388
_DEFAULT_DIFFICULTY = 131_072
_DEFAULT_BASE_FEE = 1_000_000_000
_LATER_FORKS = ("shanghaiTime", "cancunTime", "pragueTime", "verkleTime")
_BLOOM = bytes(256)


def genesis_block_hash(genesis: Mapping[str, Any]) -> str | None:
    """The hash of block 0 in JSON-RPC's format; None if the genesis has a fork whose block header is not supported
    here.

    Raises:
        ValueError, TypeError, AttributeError: the mapping is not a genesis.
    """
    config = genesis.get("config", {})
    if any(fork in config for fork in _LATER_FORKS):
        return None
    header: list[RlpItem] = [
        _bytes(genesis.get("parentHash", ""), 32),
        keccak256(rlp_encode([])),
        _bytes(genesis.get("coinbase", ""), 20),
        state_root(genesis.get("alloc") or {}),
        _root({}),
        _root({}),
        _BLOOM,
        _number(genesis.get("difficulty", _DEFAULT_DIFFICULTY)),
        _number(genesis.get("number", 0)),
        _number(genesis.get("gasLimit", 0)) or _DEFAULT_GAS_LIMIT,
        _number(genesis.get("gasUsed", 0)),
        _number(genesis.get("timestamp", 0)),
        _bytes(genesis.get("extraData", "")),
        _bytes(genesis.get("mixHash", ""), 32),
        _number(genesis.get("nonce", 0)).to_bytes(8, "big"),
    ]
    if config.get("londonBlock") == 0:
        header.append(_number(genesis.get("baseFeePerGas", _DEFAULT_BASE_FEE)))
    return keccak256_hex(rlp_encode(header))


def state_root(alloc: Mapping[str, Mapping[str, Any]]) -> bytes:
    """The root of a state with the accounts of a genesis."""
    return _root({keccak256(_bytes(address, 20)): encode_account(account) for address, account in alloc.items()})


def storage_root(storage: Mapping[str, str]) -> bytes:
    """The root of an account's storage, which is given as in a genesis."""
    words = {_bytes(slot, 32): _bytes(value).lstrip(b"\0") for slot, value in storage.items()}
    return _root({keccak256(slot): rlp_encode(value) for slot, value in words.items() if value})


def encode_account(account: Mapping[str, Any]) -> bytes:
    """Encodes an account for the state trie. It has `storage` as in a genesis, or `storage_root` as in an export."""
    root = _bytes(account["storage_root"]) if "storage_root" in account else storage_root(account.get("storage") or {})
    code = _code_hash(account.get("code") or "")
    return rlp_encode([_number(account.get("nonce", 0)), _number(account["balance"]), root, code])


@lru_cache(maxsize=64)
def _code_hash(code: str) -> bytes:
    """Cached, as many contracts have the same code."""
    return keccak256(_bytes(code))


def _root(values: Mapping[bytes, bytes]) -> bytes:
    """The root of a trie with these values."""
    trie = TrieRoot()
    for key, value in sorted(values.items()):
        trie.add(key, value)
    return trie.root()


def _number(value: int | str) -> int:
    return value if isinstance(value, int) else int(value, 16 if value[:2].lower() == "0x" else 10)


def _bytes(text: str, length: int = 0) -> bytes:
    """Decodes hexadecimal digits with or without 0x, and pads them with leading zeros."""
    digits = text.removeprefix("0x").removeprefix("0X")
    return bytes.fromhex("0" * (len(digits) % 2) + digits).rjust(length, b"\0")
