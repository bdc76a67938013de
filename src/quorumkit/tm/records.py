"""Records: decisions of a group's parties, encrypted for the public chain.

A record is a stored format for ever. Everything in it is derived from a random *seed* and from what it says:

    format (1 byte) | ephemeral X25519 key (32) | commitment to the seed (32) | N slots (32 each) | body

Slot i holds the seed for party i, and the other slots are filler. The body is a secretbox of the number of parties and
the content's length (2 bytes each), each party's key and signature (zeros if it has not signed), the content, and zeros
up to a length that depends only on N.

A party that finds the seed builds the whole record again and compares it. So a record opens for all of its parties in
the same way, or for none.
"""

from __future__ import annotations

import hashlib
import os
import struct
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from nacl.bindings import crypto_box_beforenm, crypto_scalarmult_base, crypto_secretbox, crypto_secretbox_open
from nacl.exceptions import CryptoError

from quorumkit.model.tm_keys import KEY_BYTES, NONCE_BYTES, format_public_key
from quorumkit.tm.enclave import Enclave
from quorumkit.tm.errors import BadRequestError
from quorumkit.tm.signatures import SIGNATURE_BYTES, is_canonical, is_signed_by
from quorumkit.tm.wire import MAC_BYTES

MAX_PARTIES = 1000
"""A record of this size just fits into a transaction of 128 KiB."""
MAX_CONTENT = 200
"""Bytes of content, plus one for each party."""

_FORMAT = b"\x01"
_PURPOSE = b"quorumkit tm record v1"
_SLOT_STEP = 8
_SEED_BYTES = 32
_HEAD_BYTES = len(_FORMAT) + KEY_BYTES + _SEED_BYTES
_COUNTS = struct.Struct(">HH")
_PARTY = struct.Struct(f"{KEY_BYTES}s{SIGNATURE_BYTES}s")
_NO_SIGNATURE = bytes(SIGNATURE_BYTES)
_NONCE = bytes(NONCE_BYTES)
"""Constant, as each key encrypts one body."""


@dataclass(frozen=True)
class Record:
    """The decrypted form of a record."""

    content: bytes
    parties: Sequence[bytes]
    """TM public keys, in the order of their base64 strings."""
    signatures: Mapping[bytes, bytes]
    """By party."""


def sign_record(enclave: Enclave, content: bytes, parties: Sequence[bytes]) -> dict[bytes, bytes]:
    """Returns the signatures of this node's keys among the parties. Raises BadRequestError."""
    message = _statement(content, parties)
    return {key: enclave.sign(key, message) for key in parties if enclave.holds(key)}


def wrap_record(record: Record, members: int) -> bytes:
    """Encrypts a record, with room for at least `members` parties. Raises BadRequestError."""
    slots = min(max(members, len(record.parties)), MAX_PARTIES)
    return _wrap(record, slots + -slots % _SLOT_STEP, os.urandom(_SEED_BYTES))


def open_record(enclave: Enclave, data: bytes, *, peek: bool = False) -> tuple[Record, bytes] | None:
    """Returns the record and its secret, or None if the data is no valid record for this node.

    Any account can send a record with a thousand parties, which takes long to verify. With `peek`, only this node's own
    signatures are verified, so that the caller can first decide whether the record matters.
    """
    slots, rest = divmod(len(data) - _size(0), _size(1) - _size(0))
    if rest or slots % _SLOT_STEP or not 0 < slots <= MAX_PARTIES or not data.startswith(_FORMAT):
        return None
    try:
        seed = next(_seeds(enclave, data, slots), None)
        if seed is None:
            return None
        body = data[_HEAD_BYTES + slots * _SEED_BYTES :]
        record = _decode(crypto_secretbox_open(body, _NONCE, _derive(b"body", seed)))
        is_valid = len(record.parties) <= slots and (
            _has_own_signatures(enclave, record) if peek else _wrap(record, slots, seed) == data
        )
    except (CryptoError, BadRequestError, struct.error):
        return None
    return (record, _derive(b"secret", seed)) if is_valid and any(map(enclave.holds, record.parties)) else None


def _has_own_signatures(enclave: Enclave, record: Record) -> bool:
    """Returns whether the signatures that a record claims for this node's keys are valid."""
    message = _statement(record.content, record.parties)
    return all(is_signed_by(key, message, each) for key, each in record.signatures.items() if enclave.holds(key))


def _statement(content: bytes, parties: Sequence[bytes]) -> bytes:
    """Checks content and parties, and returns the message that the parties sign."""
    if not 1 <= len(parties) <= MAX_PARTIES:
        raise BadRequestError(f"{len(parties)} parties; a record has 1 to {MAX_PARTIES}")
    if len(content) > MAX_CONTENT + len(parties):
        raise BadRequestError(f"content has {len(content)} bytes; {MAX_CONTENT + len(parties)} fit into this record")
    if list(parties) != sorted(set(parties), key=format_public_key):
        raise BadRequestError("parties must be sorted, with each key once")
    return b"".join((_PURPOSE, _COUNTS.pack(len(parties), len(content)), *parties, content))


def _wrap(record: Record, slots: int, seed: bytes) -> bytes:
    message = _statement(record.content, record.parties)
    for key, signature in record.signatures.items():
        if key not in record.parties or not is_signed_by(key, message, signature):
            raise BadRequestError(f"the signature of {format_public_key(key)} is not valid for this record")
    private = _derive(b"key", seed)
    ephemeral = crypto_scalarmult_base(private)
    return b"".join(
        (
            _FORMAT,
            ephemeral,
            _derive(b"commitment", seed),
            *(_xor(seed, _derive(b"slot", _shared_key(private, key) + ephemeral + key)) for key in record.parties),
            _derive(b"filler", seed, (slots - len(record.parties)) * _SEED_BYTES),
            crypto_secretbox(_encode(record).ljust(_body_size(slots), b"\0"), _NONCE, _derive(b"body", seed)),
        )
    )


def _seeds(enclave: Enclave, data: bytes, slots: int) -> Iterator[bytes]:
    """Yields the seed for each key of this node that has a slot."""
    ephemeral, commitment = struct.unpack_from(f"{KEY_BYTES}s{_SEED_BYTES}s", data, len(_FORMAT))
    for key, shared in enclave.shared_keys(ephemeral):
        mask = _derive(b"slot", shared + ephemeral + key)
        for start in range(_HEAD_BYTES, _HEAD_BYTES + slots * _SEED_BYTES, _SEED_BYTES):
            seed = _xor(data[start : start + _SEED_BYTES], mask)
            if _derive(b"commitment", seed) == commitment:
                yield seed


def _shared_key(private: bytes, party: bytes) -> bytes:
    refusal = BadRequestError(f"{format_public_key(party)} cannot be a TM public key")
    if not is_canonical(party):
        raise refusal
    try:
        return crypto_box_beforenm(party, private)
    except CryptoError as error:  # a point of low order
        raise refusal from error


def _encode(record: Record) -> bytes:
    parties = (_PARTY.pack(key, record.signatures.get(key, _NO_SIGNATURE)) for key in record.parties)
    return b"".join((_COUNTS.pack(len(record.parties), len(record.content)), *parties, record.content))


def _decode(body: bytes) -> Record:
    count, length = _COUNTS.unpack_from(body)
    end = _COUNTS.size + count * _PARTY.size
    parties = list(_PARTY.iter_unpack(body[_COUNTS.size : end]))
    signatures = {key: signature for key, signature in parties if signature != _NO_SIGNATURE}
    return Record(body[end : end + length], [key for key, _ in parties], signatures)


def _body_size(slots: int) -> int:
    return _COUNTS.size + slots * (_PARTY.size + 1) + MAX_CONTENT


def _size(slots: int) -> int:
    return _HEAD_BYTES + slots * _SEED_BYTES + MAC_BYTES + _body_size(slots)


def _derive(name: bytes, secret: bytes, size: int = _SEED_BYTES) -> bytes:
    return hashlib.shake_256(b"\0".join((_PURPOSE, name, secret))).digest(size)


def _xor(left: bytes, right: bytes) -> bytes:
    return (int.from_bytes(left) ^ int.from_bytes(right)).to_bytes(_SEED_BYTES)
