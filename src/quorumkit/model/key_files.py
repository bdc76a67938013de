"""Reads and writes a node's private keys. All code that needs such a key goes through `read_key` and `write_key`.

A sealed key keeps its path. Its file then has an envelope: the key under the node's data key (`seal.py`), next to its
public half, so that commands can identify a node without its key service. Each file is replaced in one step, and is
readable in either form, so sealing and unsealing can stop at any point.

geth overwrites a nodekey that it cannot read. So a sealed nodekey has a second file that geth does not know, which
counts if geth was run by hand on the node's directory.
"""

from __future__ import annotations

import base64
import contextlib
import json
import os
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from quorumkit.errors import CorruptFileError
from quorumkit.util.files import SECRET_MODE, to_json, write_atomic

# The seal is imported where it is used, as it needs pydantic, which would add a third to a transaction manager's start.
if TYPE_CHECKING:
    from quorumkit.model.seal import Seal

INHERITED = "QUORUMKIT_KEY_FILES"
"""Variable of a node program's child: a JSON object with the path of each key's memory file, by the key's own path."""

NODEKEY = Path("data/geth/nodekey")
_SEALED_NODEKEY = "sealed-nodekey"
_MARK = "quorumkit_sealed"
DEVICE_MARK = "quorumkit-device"
"""Marks a file that only names a key in a device (`device_key.py`). It has no secret, and is never sealed."""
VALIDATOR_KEYS = "*/config/priv_validator_key*.json"
_MAX_DEPTH = 3
"""Folders between a node's directory and a key."""


def _enode_key(content: bytes) -> str:
    from quorumkit.ethereum import secp256k1

    return secp256k1.public_key(bytes.fromhex(content.decode())).hex()


def _account(content: bytes) -> str:
    return str(json.loads(content)["address"]).lower().removeprefix("0x")


def _ed25519_key(content: bytes) -> str:
    return base64.b64decode(json.loads(content)["priv_key"]["value"])[32:].hex()


def _tm_key(content: bytes) -> str:
    from nacl.bindings import crypto_scalarmult_base

    return base64.b64encode(crypto_scalarmult_base(base64.b64decode(json.loads(content)["data"]["bytes"]))).decode()


@dataclass(frozen=True)
class KeyKind:
    """A kind of secret file."""

    name: str
    pattern: str
    """Its files below the node's directory."""
    purpose: str
    public_half: Callable[[bytes], str] = lambda content: ""


PRIVATE_STATE_KEY = Path("data/private.secret")
PAYLOADS_KEY = Path("tm/payloads.secret")

KINDS = (
    KeyKind("validator", VALIDATOR_KEYS, "votes on blocks", _ed25519_key),
    KeyKind("peer", "*/config/node_key*.json", "identifies the node in consensus", _ed25519_key),
    KeyKind("node", f"{NODEKEY}*", "identifies the node to its peers", _enode_key),
    KeyKind("account", "data/keystore/*", "signs transactions and votes", _account),
    KeyKind("password", "password", "decrypts the account's keystore"),
    KeyKind("tm", "tm/*.key", "decrypts private transactions", _tm_key),
    KeyKind("payloads", str(PAYLOADS_KEY), "encrypts who sent a payload to whom"),
    KeyKind("state", str(PRIVATE_STATE_KEY), "encrypts the private contracts"),
)


def key_files(directory: Path) -> Iterator[tuple[KeyKind, Path]]:
    """Yields the secret files of a node."""
    for kind in KINDS:
        paths = sorted(directory.glob(kind.pattern))
        yield from ((kind, path) for path in paths if path.is_file() and not path.name.startswith("."))


def read_key(path: Path) -> bytes:
    """Returns the content of a key file, sealed or not. Blocks the first time that a process needs a node's seal.

    Raises:
        OSError: the file cannot be read.
        CorruptFileError: the file or the seal is damaged.
        KeyServiceError: the key service does not open the seal.
    """
    content = _stored(path)
    if (envelope := _envelope(content)) is None:
        return content
    if inherited := json.loads(os.environ.get(INHERITED, "{}")).get(os.path.realpath(path)):
        return Path(inherited).read_bytes()
    from nacl.exceptions import CryptoError
    from nacl.secret import Aead

    from quorumkit.model.seal import data_key

    key = data_key(_seal_of(path, envelope))
    try:
        return Aead(key).decrypt(base64.b64decode(envelope["crypto"]), str(envelope["public"]).encode())
    except (CryptoError, ValueError, LookupError, TypeError):
        raise CorruptFileError(f"{path}: the sealed key is damaged", hint="restore it from a backup") from None


def check_sealed_key(path: Path) -> None:
    """Checks a sealed key as far as that needs no key service. Raises OSError or CorruptFileError."""
    from quorumkit.model.seal import is_open

    content = _stored(path)
    if (envelope := _envelope(content)) is None:
        if _MARK.encode() in content:
            raise CorruptFileError(f"{path}: the sealed key is damaged", hint="restore it from a backup")
    elif is_open(_seal_of(path, envelope)):
        read_key(path)


def _seal_of(path: Path, envelope: dict[str, Any]) -> Seal:
    from quorumkit.model.seal import SEAL_NAME

    seal = _seal_above(path)
    if seal is None or seal.id != envelope[_MARK]:
        hint = f"restore the {SEAL_NAME} that belongs to it from a backup"
        raise CorruptFileError(f"{path}: sealed, but the node's {SEAL_NAME} is missing or another one", hint=hint)
    return seal


def write_key(path: Path, content: bytes, write: Callable[..., None] = write_atomic) -> None:
    """Writes a secret file below a node's directory; sealed if the node is, and if it is one of `KINDS`.

    Raises:
        KeyServiceError: see `read_key`.
    """
    kind = next((kind for kind in KINDS if path.match(kind.pattern)), None)
    if kind and DEVICE_MARK.encode() not in content and (seal := _seal_above(path)):
        content = _sealed(content, kind, seal)
        if path.match(str(NODEKEY)):
            write(path.with_name(_SEALED_NODEKEY), content, mode=SECRET_MODE)
    write(path, content, mode=SECRET_MODE)


def guard_nodekey(directory: Path) -> None:
    """Gives both files of a sealed nodekey its envelope, and removes the second file if the key is not sealed."""
    path = directory / NODEKEY
    with contextlib.suppress(FileNotFoundError):
        if _envelope(content := _stored(path)) is None:
            path.with_name(_SEALED_NODEKEY).unlink()
            return
        for each in (path.with_name(_SEALED_NODEKEY), path):
            if not each.exists() or each.read_bytes() != content:
                write_atomic(each, content, mode=SECRET_MODE)


def _stored(path: Path) -> bytes:
    """Returns the content of a key's file, or that of the sealed nodekey if geth has overwritten it."""
    content = path.read_bytes()
    if path.match(str(NODEKEY)) and _envelope(content) is None:
        with contextlib.suppress(FileNotFoundError):
            envelope = _envelope(sealed := path.with_name(_SEALED_NODEKEY).read_bytes())
            if envelope and (seal := _seal_above(path)) and seal.id == envelope[_MARK]:
                return sealed
    return content


def sealed_public_half(path: Path) -> str | None:
    """Returns the public half of a sealed key, without the key service; None if the file is missing or not sealed."""
    with contextlib.suppress(OSError):
        if (envelope := _envelope(_stored(path))) is not None:
            return str(envelope.get("public"))
    return None


def is_sealed(path: Path) -> bool:
    return sealed_public_half(path) is not None


def _sealed(content: bytes, kind: KeyKind, seal: Seal) -> bytes:
    from nacl.secret import Aead

    from quorumkit.model.seal import data_key

    public = ""
    with contextlib.suppress(ValueError, LookupError, TypeError):  # whoever uses the key reports its damage
        public = kind.public_half(content)
    box = Aead(data_key(seal)).encrypt(content, public.encode())
    # With `address` and `crypto`, a sealed keystore is found by its account like any other.
    address = {"address": public} if kind.public_half is _account else {}
    return to_json({_MARK: seal.id, "public": public, **address, "crypto": base64.b64encode(box).decode()})


def _envelope(content: bytes) -> dict[str, Any] | None:
    if _MARK.encode() not in content:
        return None
    with contextlib.suppress(ValueError, RecursionError):
        if isinstance(value := json.loads(content), dict) and _MARK in value:
            return value
    return None


def _seal_above(path: Path) -> Seal | None:
    from quorumkit.model.seal import read_seal

    return next(filter(None, map(read_seal, path.absolute().parents[:_MAX_DEPTH])), None)
