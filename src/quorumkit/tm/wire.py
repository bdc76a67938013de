"""Binary encoding of payloads and party information; size and time limits of requests.

Constellation's encoding comes from Haskell's `Data.Binary`: a number is 8 bytes, big-endian;
a field is its length as a number and then its bytes; a list is its count as a number and then its elements.
A payload is, in this order: sender key, cipher text, nonce, list of recipient boxes, recipient nonce and,
since Tessera, list of recipient keys. Constellation stops reading before the last list.

crux implements the same protocol but wraps both messages differently (see `Dialect`). One number distinguishes the
variants, so the decoders accept all of them. The encoders write the dialect of the receiver.
"""

from __future__ import annotations

import enum
import hashlib
import struct
from collections.abc import Iterable
from dataclasses import dataclass
from functools import cached_property

from quorumkit.model.tm_keys import KEY_BYTES, NONCE_BYTES
from quorumkit.tm.errors import WireError

MAC_BYTES = 16
BOX_BYTES = KEY_BYTES + MAC_BYTES
"""Size of a recipient box, which holds the payload's encrypted master key."""
HASH_BYTES = 64
PREFIX_BYTES = 48
"""Bytes of the payload hash in a tagged marker."""
PREFIX_SIZES = range(20, PREFIX_BYTES + 1)
"""Sizes of the prefixes by which a payload can be looked up."""
TRANSACTION_BYTES = 32
"""Size of a public transaction's hash."""

_NUMBER = struct.Struct(">q")
_STANDARD_PRIVATE = b"\x00"


class Dialect(enum.Enum):
    """Encoding that a peer writes and reads."""

    CLASSIC = "classic"
    """Constellation and Tessera."""
    CRUX = "crux"
    """crux. A payload message is a list of two: the payload and the list of recipient keys, which is empty unless the
    payload goes back to its sender. In party information, a key and its URL are a list of two."""


@dataclass(frozen=True)
class EncryptedPayload:
    """A payload as it is stored and sent: the cipher text, and its master key, encrypted for each recipient."""

    sender: bytes
    """TM public key, 32 bytes."""
    cipher_text: bytes
    """The payload in a NaCl secretbox under a random master key."""
    nonce: bytes
    """Nonce of `cipher_text`, 24 bytes."""
    recipient_boxes: tuple[bytes, ...]
    """The master key in a NaCl box from the sender to each recipient, 48 bytes each."""
    recipient_nonce: bytes
    """Nonce of all recipient boxes, 24 bytes."""
    recipient_keys: tuple[bytes, ...] = ()
    """TM public keys in the order of `recipient_boxes`. Empty if the sender omits them, as Constellation does."""

    @cached_property
    def hash(self) -> bytes:
        """Payload hash, 64 bytes. The public transaction contains it in place of the payload."""
        return hashlib.sha3_512(self.cipher_text).digest()


@dataclass(frozen=True)
class PartyInfo:
    """Party information: the URLs and keys that a transaction manager reports to others."""

    url: str
    recipients: tuple[tuple[bytes, str], ...]
    """TM public keys, each with the URL of the transaction manager that holds it."""
    parties: tuple[str, ...]
    """URLs of transaction managers."""


def encode_payload(payload: EncryptedPayload, dialect: Dialect = Dialect.CLASSIC) -> bytes:
    """Encodes a payload for `/push` and `/resend`."""
    fields = b"".join(
        (
            _field(payload.sender),
            _field(payload.cipher_text),
            _field(payload.nonce),
            _list(payload.recipient_boxes),
            _field(payload.recipient_nonce),
        )
    )
    keys = _list(payload.recipient_keys)
    if dialect is Dialect.CRUX:
        return _list((fields, keys))
    return fields + keys


def decode_payload(data: bytes) -> EncryptedPayload:
    """Decodes a payload in any dialect.

    Raises WireError if the data is incomplete, has wrong lengths, or uses Tessera's privacy enhancements.
    """
    reader = _Reader(data, "payload")
    if reader.peek() == 2:
        reader.number()
        inner = _Reader(reader.field("payload"), "payload")
        keys = _Reader(reader.field("recipient keys"), "payload")
        payload = _read_payload(inner, keys)
        keys.end()
        inner.end()
        reader.end()
        return payload
    payload = _read_payload(reader, reader)
    if reader.remaining:
        _refuse_enhanced_privacy(reader)
    return payload


def encode_party_info(info: PartyInfo, dialect: Dialect = Dialect.CLASSIC) -> bytes:
    """Encodes party information for `/partyinfo`. Without recipients, all dialects give the same bytes."""
    parts = [_field(info.url.encode()), _number(len(info.recipients))]
    for key, url in info.recipients:
        if dialect is Dialect.CRUX:
            parts.append(_number(2))
        parts += (_field(key), _field(url.encode()))
    parts.append(_list(url.encode() for url in info.parties))
    return b"".join(parts)


def decode_party_info(data: bytes) -> tuple[PartyInfo, Dialect]:
    """Decodes party information; returns it with its dialect (CLASSIC if it could be either).

    Ignores the data after the list of parties: a ledger id from Tessera, zeros from crux.
    Raises WireError.
    """
    reader = _Reader(data, "party information")
    url = _text(reader.field("url"))
    dialect = Dialect.CLASSIC
    recipients = []
    for _ in range(reader.count("recipients")):
        if reader.peek() == 2:
            dialect = Dialect.CRUX
            reader.number()
        key = reader.field("recipient key", KEY_BYTES)
        recipients.append((key, _text(reader.field("recipient url"))))
    parties = tuple(_text(party) for party in reader.fields("parties"))
    return PartyInfo(url, tuple(recipients), parties), dialect


def encode_payloads(payloads: Iterable[bytes]) -> bytes:
    """Encodes the encoded payloads for `/pushmany`, or the payload hashes of its response."""
    return _list(payloads)


def decode_payloads(data: bytes) -> tuple[bytes, ...]:
    """Decodes a list from `encode_payloads`. Raises WireError."""
    reader = _Reader(data, "payloads")
    payloads = reader.fields("payloads")
    reader.end()
    if len(payloads) > MAX_PUSHED_TOGETHER:
        raise WireError(f"{len(payloads)} payloads; {MAX_PUSHED_TOGETHER} can be pushed at once")
    return payloads


def _read_payload(reader: _Reader, keys_reader: _Reader) -> EncryptedPayload:
    sender = reader.field("sender", KEY_BYTES)
    cipher_text = reader.field("cipher text")
    nonce = reader.field("nonce", NONCE_BYTES)
    boxes = reader.fields("recipient boxes", BOX_BYTES)
    recipient_nonce = reader.field("recipient nonce", NONCE_BYTES)
    keys = keys_reader.fields("recipient keys", KEY_BYTES) if keys_reader.remaining else ()
    if len(cipher_text) < MAC_BYTES:
        raise WireError("payload: the cipher text is shorter than its authenticator")
    if not boxes:
        raise WireError("payload: no recipient box")
    if keys and len(keys) != len(boxes):
        raise WireError(f"payload: {len(boxes)} recipient boxes for {len(keys)} recipient keys")
    return EncryptedPayload(sender, cipher_text, nonce, boxes, recipient_nonce, keys)


def _refuse_enhanced_privacy(reader: _Reader) -> None:
    """Reads the privacy fields that Tessera 20.10 and later append to every payload.

    Raises WireError unless they describe a standard private transaction. A privacy group id may follow. It is ignored,
    as the recipients' keys already identify the group.
    """
    flag = reader.field("privacy flag")
    affected = reader.number()
    if flag != _STANDARD_PRIVATE or affected:
        raise WireError("payload: privacy enhancements (party protection, state validation) are not offered")
    if reader.remaining:
        reader.field("privacy group id")
    reader.end()


def _number(value: int) -> bytes:
    return _NUMBER.pack(value)


def _field(content: bytes) -> bytes:
    return _number(len(content)) + content


def _list(contents: Iterable[bytes]) -> bytes:
    fields = [_field(content) for content in contents]
    return _number(len(fields)) + b"".join(fields)


def _text(content: bytes) -> str:
    try:
        return content.decode()
    except UnicodeDecodeError as error:
        raise WireError("party information: a URL is not UTF-8") from error


class _Reader:
    """Reads fields in order, and checks each length against the remaining bytes."""

    def __init__(self, data: bytes, what: str) -> None:
        self._data = data
        self._at = 0
        self._what = what

    @property
    def remaining(self) -> int:
        return len(self._data) - self._at

    def peek(self) -> int | None:
        """Returns the next number without consuming it, or None if too few bytes are left."""
        return _NUMBER.unpack_from(self._data, self._at)[0] if self.remaining >= _NUMBER.size else None

    def number(self) -> int:
        try:
            (value,) = _NUMBER.unpack_from(self._data, self._at)
        except struct.error as error:
            raise WireError(f"{self._what}: ends within a number") from error
        self._at += _NUMBER.size
        return int(value)

    def field(self, name: str, length: int | None = None) -> bytes:
        size, start = self.number(), self._at
        if not 0 <= size <= len(self._data) - start:
            raise WireError(f"{self._what}: the length of {name} is {size}, {self.remaining} bytes are left")
        if length is not None and size != length:
            raise WireError(f"{self._what}: {name} has {size} bytes, not {length}")
        self._at = start + size
        return self._data[start : self._at]

    def count(self, name: str) -> int:
        count = self.number()
        if not 0 <= count <= self.remaining // _NUMBER.size:
            raise WireError(f"{self._what}: {name} cannot be {count}, {self.remaining} bytes are left")
        return count

    def fields(self, name: str, length: int | None = None) -> tuple[bytes, ...]:
        return tuple(self.field(name, length) for _ in range(self.count(name)))

    def end(self) -> None:
        if self.remaining:
            raise WireError(f"{self._what}: {self.remaining} bytes too many")


# Limits of requests. Sizes are in bytes, times in seconds.


MAX_PAYLOAD = 2 * 1024 * 1024
"""Size of one private payload. GoQuorum limits a transaction to 128 KiB unless its genesis sets another limit."""

MAX_HASHES = 1000
"""Payload hashes in one request of the node's own client."""

MAX_ANSWER = 4 * 1024 * 1024
"""Total size of payloads after which a response with many payloads ends, before their encoding in base64."""

MAX_BODY = 3 * 1024 * 1024
"""Size of a request body: a payload in base64 and the fields sent with it."""

MAX_PUSHED_TOGETHER = 100
"""Payloads in one request to another transaction manager."""

MAX_PUSHED_BYTES = 256 * 1024
"""Total size of payloads that share a request. A larger payload has its own."""

MAX_PARTY_INFO = 1024 * 1024
"""Size of party information, which has about 130 bytes for each transaction manager."""

MAX_BODIES = 32 * 1024 * 1024
"""Total size of all request bodies that one API holds at a time."""

MAX_HEADER = 64 * 1024
"""Size of one header field: `c11n-to` has 45 bytes for each party."""

BODY_TIMEOUT = 10.0
"""Time from the end of a request's header to the end of its body."""

FIRST_REQUEST_TIMEOUT = 10.0
"""Time from a new connection to the end of its first request's header."""

KEEPALIVE = 75.0
"""Time that a connection may be idle between requests."""

MAX_CONNECTIONS = 1024
"""Concurrent connections to one API. Beyond the limit, the oldest connection without any request is closed."""
