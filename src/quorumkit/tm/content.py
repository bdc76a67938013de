"""The forms of a decrypted payload.

A private transaction on geth is JSON that names its parties. A transaction that a client has signed itself has a *bare*
payload, as all of GoQuorum's have, and on geth a second payload with its list of parties. A labelled payload carries a
contract's state to a new party.

The forms that came with payload version 2 start with their sender's signature, so that a party can pass them on and
cannot forge them.
"""

from __future__ import annotations

import functools
import hashlib
import json
import struct
from collections.abc import Iterable
from dataclasses import dataclass

from quorumkit.model.tm_keys import KEY_BYTES, TmKeyError, format_public_key, parse_public_key
from quorumkit.tm.signatures import SIGNATURE_BYTES
from quorumkit.tm.wire import HASH_BYTES, TRANSACTION_BYTES

LABEL_BYTES = 32
MAX_TERMS = 4096
"""Bytes of the terms in a list of parties."""

SIGNED = b"quorumkit tm signed v1"
"""Start of signed content. The signature follows; it covers these bytes and the rest of the content."""

_PARTY_LIST = b"quorumkit tm parties v1"
_PARTY_LIST_WITH_TERMS = b"quorumkit tm parties v2"
_LABELLED = b"quorumkit tm labelled v1"
_LABELLED_WITH_PARTIES = b"quorumkit tm labelled v2"

_FIRST_TAGGED_VERSION = 4
_MAX_DEPTH = 32
"""Nesting of a provable payload. The depth at which the parser gives up depends on its caller and on Python's version,
and all parties must come to the same result."""

_TERMS_LENGTH = struct.Struct(">H")
_LABELLED_HEADER = struct.Struct(f">{LABEL_BYTES}sQH")
"""Label, time of issue, number of parties."""

_JSON = json.JSONDecoder(object_pairs_hook=tuple, parse_int=float)
_parse_key = functools.lru_cache(maxsize=1024)(parse_public_key)


@dataclass(frozen=True)
class PartyList:
    """The parties of a public transaction whose data is the hash of a bare payload."""

    payload_hash: bytes
    transaction: bytes
    """Hash of the public transaction, 32 bytes."""
    parties: tuple[bytes, ...]
    """TM public keys, the sender's included."""
    terms: bytes = b""
    """Further settings of the transaction, which only the executor reads. Empty in payload version 1."""

    @property
    def name(self) -> bytes:
        """The two hashes, under which the list is stored."""
        return self.payload_hash + self.transaction


@dataclass(frozen=True)
class Labelled:
    """A payload that its recipients find by sender and label, without its hash."""

    label: bytes
    content: bytes
    parties: tuple[bytes, ...] = ()
    """TM public keys, the sender's included. Empty if there is only one recipient."""
    issued: int = 0
    """Microseconds since 1970, if there are `parties`: a payload that is passed on may arrive after its successor."""

    def name(self, sender: bytes) -> bytes:
        """Returns the name under which the payload is stored, of the same length as the name of a party list."""
        return hashlib.sha3_512(format_public_key(sender).encode() + self.label).digest() + self.label


@dataclass(frozen=True)
class Content:
    """The parsed content of a payload."""

    body: bytes
    """The content without its signature."""
    signature: bytes
    """Empty if there is none."""
    parties: frozenset[bytes]
    """The parties that the content names."""
    needs_signature: bool
    is_provable: bool = False
    """Whether the content has the form and the version that a tagged marker may name."""
    party_list: PartyList | None = None
    labelled: Labelled | None = None

    @property
    def is_bare(self) -> bool:
        return not self.parties and self.labelled is None


def parse_content(content: bytes) -> Content:
    """Parses any decrypted payload."""
    signature, body = split_signature(content)
    if party_list := decode_party_list(body):
        return Content(body, signature, frozenset(party_list.parties), bool(party_list.terms), party_list=party_list)
    if labelled := decode_labelled(body):
        return Content(body, signature, frozenset(labelled.parties), bool(labelled.parties), labelled=labelled)
    return Content(body, signature, *_read_transaction(body))


def split_signature(content: bytes) -> tuple[bytes, bytes]:
    """Returns the signature, which may be empty, and the rest of the content."""
    if not content.startswith(SIGNED):
        return b"", content
    end = len(SIGNED) + SIGNATURE_BYTES
    return content[len(SIGNED) : end], content[end:]


def encode_party_list(parties: PartyList) -> bytes:
    """Encodes a list of parties as the content of a payload."""
    if not parties.terms:
        return b"".join((_PARTY_LIST, parties.name, *parties.parties))
    length = _TERMS_LENGTH.pack(len(parties.terms))
    return b"".join((_PARTY_LIST_WITH_TERMS, parties.name, length, parties.terms, *parties.parties))


def decode_party_list(body: bytes) -> PartyList | None:
    """Decodes a list of parties; returns None for the content of any other payload."""
    if not body.startswith((_PARTY_LIST, _PARTY_LIST_WITH_TERMS)):
        return None
    end = len(_PARTY_LIST) + HASH_BYTES + TRANSACTION_BYTES
    name, keys, terms = body[len(_PARTY_LIST) : end], body[end:], b""
    if body.startswith(_PARTY_LIST_WITH_TERMS):
        end = _TERMS_LENGTH.size + int.from_bytes(keys[: _TERMS_LENGTH.size], "big")
        terms, keys = keys[_TERMS_LENGTH.size : end], keys[end:]
    if not keys or len(keys) % KEY_BYTES:
        return None
    return PartyList(name[:HASH_BYTES], name[HASH_BYTES:], _split_keys(keys), terms)


def encode_labelled(payload: Labelled) -> bytes:
    """Encodes a label and its payload as the content of a payload."""
    if not payload.parties:
        return _LABELLED + payload.label + payload.content
    header = _LABELLED_HEADER.pack(payload.label, payload.issued, len(payload.parties))
    return b"".join((_LABELLED_WITH_PARTIES, header, *payload.parties, payload.content))


def decode_labelled(body: bytes) -> Labelled | None:
    """Decodes a payload with a label; returns None for the content of any other payload."""
    if body.startswith(_LABELLED) and len(body) >= (start := len(_LABELLED) + LABEL_BYTES):
        return Labelled(body[len(_LABELLED) : start], body[start:])
    start = len(_LABELLED_WITH_PARTIES) + _LABELLED_HEADER.size
    if not body.startswith(_LABELLED_WITH_PARTIES) or len(body) < start:
        return None
    label, issued, count = _LABELLED_HEADER.unpack_from(body, len(_LABELLED_WITH_PARTIES))
    end = start + count * KEY_BYTES
    return Labelled(label, body[end:], _split_keys(body[start:end]), issued) if start < end <= len(body) else None


def _split_keys(keys: bytes) -> tuple[bytes, ...]:
    return tuple(keys[at : at + KEY_BYTES] for at in range(0, len(keys), KEY_BYTES))


def _read_transaction(body: bytes) -> tuple[frozenset[bytes], bool, bool]:
    """Returns the parties of a private transaction on geth, whether it needs a signature, and whether it is provable.

    The executor's JSON parser ignores letter case and accepts repeated fields. Content that it could read differently
    names no parties here and needs a signature, so it is only accepted from its sender.
    """
    try:
        pairs = _JSON.decode(body.decode(errors="replace")) if body.lstrip().startswith(b"{") else ()
    except ValueError:
        return frozenset(), False, False
    except RecursionError:
        return frozenset(), True, False
    fields = {name.casefold(): value for name, value in pairs}
    if len(fields) != len(pairs):
        return frozenset(), True, False
    if "parties" not in fields:
        return frozenset(), False, False
    try:
        parties = frozenset(map(_parse_key, fields["parties"]))
    except (TypeError, AttributeError, TmKeyError):
        return frozenset(), True, False
    version = fields.get("version", 1)
    is_tagged = isinstance(version, float) and version >= _FIRST_TAGGED_VERSION
    return parties, version != 1, is_tagged and _is_shallow(fields.values())


def _is_shallow(values: Iterable[object]) -> bool:
    for _ in range(_MAX_DEPTH):
        values = [item for value in values if isinstance(value, (list, tuple)) for item in value]
        if not values:
            return True
    return False
