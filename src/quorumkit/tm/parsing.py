"""Parses requests. All functions raise BadRequestError, which names the field."""

from __future__ import annotations

import base64
import binascii
import json
import re
from typing import Any
from urllib.parse import unquote

from aiohttp import web

from quorumkit.model.tm_keys import TmKeyError, parse_public_key
from quorumkit.tm.digests import MAX_BLOCK, MAX_DIGESTS, SharedDigest
from quorumkit.tm.errors import BadRequestError
from quorumkit.tm.wire import HASH_BYTES

_CURSOR_DIGITS = 18
"""Enough for microseconds since 1970, and less than SQLite's 64 bits."""


def json_body(body: bytes) -> JsonObject:
    """Parses a request body with a JSON object."""
    try:
        document = json.loads(body)
    except (ValueError, RecursionError) as error:
        raise BadRequestError("the body is not JSON") from error
    return JsonObject(document, "the body")


class JsonObject:
    """A JSON object. Null fields count as absent, as Go encodes empty lists as null."""

    def __init__(self, document: object, name: str) -> None:
        if not isinstance(document, dict):
            raise BadRequestError(f"{name} is not a JSON object")
        self._document: dict[str, Any] = document

    def text(self, name: str) -> str:
        value = self._document.get(name)
        if not isinstance(value, str):
            raise BadRequestError(f"{name} must be a string")
        return value

    def octets(self, name: str, *sizes: int) -> bytes:
        return octets_in(self.text(name), name, *sizes)

    def octet_list(self, name: str, *sizes: int) -> tuple[bytes, ...]:
        return tuple(octets_in(item, name, *sizes) for item in self._texts(name))

    def has(self, name: str) -> bool:
        return self._document.get(name) is not None

    def flag(self, name: str) -> bool:
        if self.has(name) and not isinstance(self._document[name], bool):
            raise BadRequestError(f"{name} must be true or false")
        return bool(self._document.get(name))

    def octets_by_key(self, name: str) -> dict[bytes, bytes]:
        inner = JsonObject(self._document.get(name) or {}, name)
        return {key_in(key, name): inner.octets(key) for key in inner._document}

    def key(self, name: str) -> bytes | None:
        return key_in(self.text(name), name) if self._document.get(name) else None

    def keys(self, name: str) -> list[bytes]:
        return [key_in(item, name) for item in self._texts(name)]

    def one_or_more_keys(self, name: str) -> list[bytes]:
        if isinstance(self._document.get(name), str):
            return [key_in(self.text(name), name)]
        return self.keys(name)

    def hexadecimal(self, name: str, size: int) -> bytes:
        """Returns the bytes in a string like `0x12ab`."""
        text = self.text(name)
        if not re.fullmatch(rf"0x[0-9a-fA-F]{{{2 * size}}}", text):
            raise BadRequestError(f"{name} must be 0x and {2 * size} hexadecimal digits")
        return bytes.fromhex(text[2:])

    def number(self, name: str, highest: int) -> int:
        value = self._document.get(name)
        if type(value) is not int or not 0 <= value <= highest:
            raise BadRequestError(f"{name} must be a number from 0 to {highest}")
        return value

    def objects(self, name: str) -> list[JsonObject]:
        return [JsonObject(item, f"an item of {name}") for item in self._list(name)]

    def refuse_enhanced_privacy(self) -> None:
        for name in ("privacyFlag", "affectedContractTransactions", "execHash", "mandatoryRecipients"):
            if self._document.get(name):
                raise BadRequestError(f"{name}: only standard private transactions are offered")

    def _texts(self, name: str) -> list[str]:
        value = self._list(name)
        if not all(isinstance(item, str) for item in value):
            raise BadRequestError(f"{name} must be a list of strings")
        return value

    def _list(self, name: str) -> list[Any]:
        value = self._document.get(name) or []
        if not isinstance(value, list):
            raise BadRequestError(f"{name} must be a list")
        return value


def digests_in(body: JsonObject) -> list[SharedDigest]:
    """Returns the digests in the field `digests`."""
    documents = body.objects("digests")
    if len(documents) > MAX_DIGESTS:
        raise BadRequestError(f"{len(documents)} digests; {MAX_DIGESTS} can be sent at once")
    return [
        SharedDigest(
            contract=each.hexadecimal("contract", 20),
            block=each.number("block", MAX_BLOCK),
            digest=each.hexadecimal("digest", 32),
            parties=each.keys("parties"),
        )
        for each in documents
    ]


def octets_in(text: str, name: str, *sizes: int) -> bytes:
    """Decodes the base64 in `text`; `name` is the field's name, `sizes` are the accepted numbers of bytes."""
    try:
        content = base64.b64decode(text, validate=True)
    except (binascii.Error, ValueError) as error:
        raise BadRequestError(f"{name} is not base64") from error
    if sizes and len(content) not in sizes:
        firsts, lasts = ([size for size in sizes if size + step not in sizes] for step in (-1, 1))
        ranges = (f"{low} to {high}" if low < high else str(low) for low, high in zip(firsts, lasts, strict=True))
        raise BadRequestError(f"{name} has {len(content)} bytes, not {' or '.join(ranges)}")
    return content


def key_in(text: str, name: str) -> bytes:
    """Parses a TM public key; `name` is the field's name."""
    try:
        return parse_public_key(text)
    except TmKeyError as error:
        raise BadRequestError(f"{name}: {error.message}") from error


def payload_hash_in(content: bytes) -> bytes:
    """Returns `content` if it has the length of a payload hash."""
    if len(content) != HASH_BYTES:
        raise BadRequestError(f"a payload hash has {HASH_BYTES} bytes, not {len(content)}")
    return content


def hash_in_path(request: web.BaseRequest) -> bytes:
    """Returns the payload hash from the path `/transaction/HASH`."""
    return payload_hash_in(octets_in(unquote(request.rel_url.raw_path.split("/")[2]), "the payload hash"))


def cursor_in(request: web.BaseRequest) -> int | None:
    """Returns the cursor in the parameter `after`, or None if it is missing."""
    text = request.rel_url.query.get("after")
    if text is None:
        return None
    if not (text.isascii() and text.isdecimal() and len(text) <= _CURSOR_DIGITS):
        raise BadRequestError("after must be a cursor from an earlier response")
    return int(text)


def key_header(request: web.BaseRequest, name: str) -> bytes | None:
    """Returns the TM public key in a header, or None if the header is empty or missing."""
    text = request.headers.get(name, "")
    return key_in(text, name) if text else None


def keys_header(request: web.BaseRequest, name: str) -> list[bytes]:
    """Returns all TM public keys in the headers with this name, separated by commas."""
    texts = (text for value in request.headers.getall(name, []) for text in value.split(","))
    return [key_in(text, name) for text in texts if text.strip()]
