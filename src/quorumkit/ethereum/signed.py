"""Decodes signed transactions, and recovers their senders."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from quorumkit.ethereum import secp256k1
from quorumkit.ethereum.hashing import address_of, keccak256, rlp_encode

_INDEX_OF_TO = {0: 3, 1: 4, 2: 5, 4: 5}
"""Position of the field `to`, by the type of a transaction."""
_SET_CODE = 4  # EIP-7702
_AUTHORIZATION_MAGIC = b"\x05"
_MAX_DEPTH = 4  # transaction, access list, entry, storage keys


@dataclass(frozen=True, slots=True)
class Addresses:
    """The accounts that a transaction names, in lower-case hex with 0x."""

    sender: str
    to: str | None
    """None if the transaction creates a contract."""
    authorities: tuple[str, ...] | None = None
    """The accounts whose code the transaction sets (EIP-7702); None for other types of transactions."""


def addresses_in(raw: bytes) -> Addresses:
    """Returns the accounts in a signed transaction.

    Raises:
        ValueError: the bytes are no signed transaction, or a blob transaction.
    """
    try:
        kind = raw[0] if raw[0] < 0x80 else 0
        prefix = raw[:1] if kind else b""
        *fields, v, r, s = _decode(memoryview(raw)[len(prefix) :], _MAX_DEPTH)[0]
        parity, to = int.from_bytes(v), fields[_INDEX_OF_TO[kind]]
        if not kind:
            fields += [(parity - 35) // 2, 0, 0] if parity >= 35 else []  # EIP-155
            parity = (parity + 1) % 2
        sender = recover(keccak256(prefix + rlp_encode(fields)), parity, r, s)
        authorities = tuple(filter(None, map(_authority, fields[-1]))) if kind == _SET_CODE else None
        return Addresses(sender, f"0x{to.hex()}" if to else None, authorities)
    except (LookupError, TypeError, AttributeError) as error:
        raise ValueError(f"not a signed transaction: {error}") from None


def recover(digest: bytes, parity: int, r: bytes, s: bytes) -> str:
    """Returns the account that signed a digest.

    Raises:
        ValueError: the signature is invalid.
    """
    if parity not in (0, 1):
        raise ValueError("the signature's parity is neither 0 nor 1")
    signature = r.rjust(32, b"\0") + s.rjust(32, b"\0") + bytes([parity])
    return f"0x{address_of(secp256k1.recover_public_key(digest, signature)).hex()}"


def _authority(authorization: list[bytes]) -> str | None:
    """Returns the signer of an authorization; None if its signature is invalid, so that the EVM skips it."""
    *fields, parity, r, s = authorization
    try:
        return recover(keccak256(_AUTHORIZATION_MAGIC + rlp_encode(fields)), int.from_bytes(parity), r, s)
    except ValueError:
        return None


def _decode(data: memoryview, depth: int) -> tuple[Any, memoryview]:
    """Decodes the first RLP item, and returns it with the remaining data."""
    if data[0] < 0x80:
        return bytes(data[:1]), data[1:]
    is_list = data[0] >= 0xC0
    start, length = 1, data[0] - (0xC0 if is_list else 0x80)
    if length > 55:
        start += length - 55
        length = int.from_bytes(data[1:start])
    content, rest = data[start : start + length], data[start + length :]
    if len(content) != length or (is_list and not depth):
        raise ValueError("invalid RLP")
    if not is_list:
        return bytes(content), rest
    items = []
    while content:
        item, content = _decode(content, depth - 1)
        items.append(item)
    return items, rest
