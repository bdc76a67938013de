"""api-keys.json: the API keys of one node. The file has only their hashes; `quorumkit-rpc` reads it."""

from __future__ import annotations

import hashlib
import re
import secrets
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from quorumkit.errors import CorruptFileError, NewerFormatError, UsageError
from quorumkit.util.files import SECRET_MODE, read_json, to_json, write_atomic

API_KEYS_NAME = "api-keys.json"
API_KEYS_FORMAT = 1
RIGHTS = ("read", "send", "sign", "private", "debug")
MAX_KEYS = 10_000
"""Number of keys that a node can have."""

_NAME = re.compile(r"[a-z0-9][a-z0-9._-]{0,63}")


@dataclass(frozen=True)
class ApiKey:
    """An API key as a node stores it."""

    name: str
    sha256: str
    rights: tuple[str, ...]
    rate: int | None
    """Limit in requests a second."""
    created: str
    """Time in ISO 8601."""

    @classmethod
    def from_json(cls, value: Any) -> ApiKey:
        return cls(value["name"], value["sha256"], tuple(value["rights"]), value.get("rate"), value.get("created", ""))

    def to_json(self) -> dict[str, Any]:
        return asdict(self)


def new_secret() -> tuple[str, str]:
    """Returns a new key of 256 random bits, and its hash."""
    secret = f"qk_{secrets.token_hex(32)}"
    return secret, hash_of(secret)


def parse_secret(text: str) -> str:
    """Returns the one key in a text, such as the output of `api-key add`. Only generated keys count, as a node's plain
    hash would not protect a password.

    Raises:
        UsageError: the text has no key, or several.
    """
    found: set[str] = set(re.findall(r"\bqk_[0-9a-f]{64}\b", text))
    if len(found) != 1:
        raise UsageError(
            "the file must have exactly one API key", hint="save what `api-key add` prints at the other node"
        )
    return found.pop()


def hash_of(secret: str) -> str:
    """Returns the hash by which nodes know a key."""
    return hashlib.sha256(secret.encode(errors="surrogateescape")).hexdigest()


def parse_name(text: str) -> str:
    """Returns a key's name in lower case.

    Raises:
        UsageError: the name is not valid.
    """
    name = text.strip().lower()
    if name.startswith("qk_"):
        raise UsageError("this is a key, not the name of a key", hint="`quorumkit api-key list` shows the names")
    if not _NAME.fullmatch(name):
        raise UsageError(f"{text[:80]!r} is not a name for a key", hint="use up to 64 letters, digits, `.`, `_` or `-`")
    return name


def parse_rights(text: str) -> tuple[str, ...]:
    """Parses rights that are separated by commas or spaces.

    Raises:
        UsageError: a right is unknown, or the rights allow nothing.
    """
    given = set(text.lower().replace(",", " ").split())
    if unknown := sorted(given - set(RIGHTS)):
        raise UsageError(f"{unknown[0][:80]!r} is not a right", hint=f"the rights are {', '.join(RIGHTS)}")
    if not given:
        raise UsageError("these rights allow no request", hint="name one, for example: --rights read")
    return tuple(right for right in RIGHTS if right in given)


def read_keys(node: Path) -> list[ApiKey]:
    """Reads the keys in a node's directory.

    Raises:
        CorruptFileError, NewerFormatError: the file cannot be read.
    """
    path = node / API_KEYS_NAME
    hint = "restore it, or remove it and add the keys again"
    try:
        value = read_json(path, what="file of API keys", hint=hint)
        if value["format"] > API_KEYS_FORMAT:
            raise NewerFormatError(f"{path}: written by a newer Quorumkit", hint="install that version")
        return [ApiKey.from_json(entry) for entry in value["keys"]]
    except FileNotFoundError:
        return []
    except (LookupError, TypeError, AttributeError):
        raise CorruptFileError(f"{path}: not a file of API keys", hint=hint) from None


def change_keys(node: Path, add: Sequence[Any] = (), remove: Sequence[str] = ()) -> list[dict[str, Any]]:
    """Removes keys by name, and adds keys in the form of `ApiKey.to_json`. Returns the node's keys in that form.

    Raises:
        UsageError: a name is in use, or the node has too many keys.
    """
    before = read_keys(node)
    keys = {key.name: key for key in before if key.name not in remove}
    for key in map(ApiKey.from_json, add):
        if keys.setdefault(key.name, key) != key:
            raise UsageError(f"{node.name} has a key named {key.name}")
    if len(keys) > MAX_KEYS:
        raise UsageError(f"{node.name} has {MAX_KEYS} keys", hint="remove a key, or use an identity provider")
    entries = [key.to_json() for key in keys.values()]
    if [*keys.values()] != before:
        write_atomic(node / API_KEYS_NAME, to_json({"format": API_KEYS_FORMAT, "keys": entries}), mode=SECRET_MODE)
    return entries
