"""Key pairs of transaction managers, and their files.

`NAME.pub` is the public key in base64. `NAME.key` is JSON: the private key in base64 (`unlocked`), or in a NaCl
secretbox whose key Argon2 derives from a password (`argon2sbox`).
"""

from __future__ import annotations

import base64
import binascii
import codecs
import contextlib
import functools
import json
import os
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from quorumkit.errors import QuorumkitError
from quorumkit.model.key_files import read_key
from quorumkit.util.files import SECRET_MODE, write_atomic
from quorumkit.util.text import UnreadableTextError, decode_text

KEY_BYTES = 32
NONCE_BYTES = 24
PRIME = 2**255 - 19
"""The size of the field of Curve25519."""
FORMER_KEYS = "former-*.key"
"""Files beside a node's private key with the keys that it has replaced, which still open their payloads."""
_SALT_BYTES = 32

# RFC 9106's second recommended option. Constellation's 1 GiB would slow down each start of a node.
_ARGON2 = {"variant": "id", "memory": 65536, "iterations": 3, "parallelism": 4, "version": "1.3"}
_ARGON2_VERSIONS = {"1.0": 0x10, "1.3": 0x13}
_ARGON2_LIMITS = {"memory": 4 * 1024 * 1024, "iterations": 1000, "parallelism": 256}
"""Memory in KiB. A key file with higher values would exhaust the machine."""


@dataclass(frozen=True)
class KeyPair:
    """A TM key pair. The private key is excluded from `repr`, and so from logs and tracebacks."""

    public: bytes
    """32 bytes."""
    private: bytes = field(repr=False)
    """32 bytes."""

    @property
    def public_base64(self) -> str:
        return format_public_key(self.public)


def generate_key_pair() -> KeyPair:
    """Generates a new pair from the operating system's randomness."""
    from nacl.bindings import crypto_box_keypair

    public, private = crypto_box_keypair()
    return KeyPair(public, private)


def format_public_key(key: bytes) -> str:
    """Base64, as in `privateFor` and tm.pub."""
    return base64.b64encode(key).decode()


@functools.lru_cache(maxsize=1024)
def edwards_point(public_key: bytes) -> bytes:
    """Returns the Ed25519 key for an X25519 key that is less than `PRIME` - 1."""
    u = int.from_bytes(public_key, "little")
    return ((u - 1) * pow(u + 1, -1, PRIME) % PRIME).to_bytes(32, "little")


def has_private_key(public_key: bytes) -> bool:
    """Whether some private key results in this key. Adding a point of low order to a key gives other bytes with the
    same shared secrets, which could pass for another member's key."""
    from nacl.bindings import crypto_core_ed25519_is_valid_point

    is_canonical = int.from_bytes(public_key, "little") < PRIME - 1
    return is_canonical and crypto_core_ed25519_is_valid_point(edwards_point(public_key))


def parse_public_key(text: str) -> bytes:
    """The 32 bytes of a TM public key in base64. Raises TmKeyError."""
    try:
        key = base64.b64decode(text.strip(), validate=True)
    except (binascii.Error, ValueError) as error:
        raise TmKeyError(f"not a TM public key: {text.strip()[:60]!r} is not base64") from error
    if len(key) != KEY_BYTES:
        raise TmKeyError(f"not a TM public key: {text.strip()[:60]!r} is {len(key)} bytes in base64, not {KEY_BYTES}")
    return key


def password_lines(content: bytes) -> list[bytes]:
    """The passwords in a file, one per line. Only a line feed or CR LF ends a line.

    Passwords are returned as raw bytes in any encoding, as programs that lock keys also use the raw bytes. Only a file
    with a byte-order mark is decoded as Unicode text, without the mark.
    """
    if content.startswith((codecs.BOM_UTF8, codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        with contextlib.suppress(UnreadableTextError):
            content = decode_text(content, "passwords").encode()
    lines = content.split(b"\n")
    if not lines[-1]:
        del lines[-1]
    return [line.removesuffix(b"\r") for line in lines]


def encode_private_key(private: bytes, password: bytes | None = None) -> bytes:
    """The content of a private key file; locked if a password is given."""
    from nacl.bindings import crypto_secretbox

    if not password:
        return _json({"data": {"bytes": _base64(private)}, "type": "unlocked"})
    salt = os.urandom(_SALT_BYTES)
    nonce = os.urandom(NONCE_BYTES)
    sealed = crypto_secretbox(private, nonce, _derive(password, salt, _ARGON2))
    data = {"aopts": _ARGON2, "asalt": _base64(salt), "snonce": _base64(nonce), "sbox": _base64(sealed)}
    return _json({"data": data, "type": "argon2sbox"})


def decode_private_key(content: bytes, password: bytes | None = None) -> bytes:
    """Decodes the content of a private key file. Raises TmKeyError; its message never shows the content."""
    try:
        document = json.loads(content)
        kind, data = document["type"], document["data"]
        if kind == "unlocked":
            private = base64.b64decode(data["bytes"], validate=True)
        elif kind == "argon2sbox":
            private = _unlock(data, password)
        else:
            raise TmKeyError(f"the type of the key is {kind!r}, not 'unlocked' or 'argon2sbox'")
    except (KeyError, TypeError, ValueError) as error:
        raise TmKeyError(f"not a private key in Constellation's format ({type(error).__name__})") from error
    if len(private) != KEY_BYTES:
        raise TmKeyError(f"the private key has {len(private)} bytes, not {KEY_BYTES}")
    return private


def write_key_files(
    pair: KeyPair, directory: Path, *, name: str = "tm", password: bytes | None = None
) -> tuple[Path, Path]:
    """Writes NAME.key (0600) and NAME.pub into `directory` and returns their paths in that order.

    Replaces existing files: the caller decides whether an old key may be lost.
    """
    private_path = directory / f"{name}.key"
    public_path = directory / f"{name}.pub"
    write_atomic(private_path, encode_private_key(pair.private, password), mode=SECRET_MODE)
    write_atomic(public_path, pair.public_base64.encode())  # no line end, like Constellation and Tessera
    return private_path, public_path


def load_public_key(path: Path) -> bytes:
    """Reads a TM public key file. Raises TmKeyError naming the file. Its message never shows the content, as the file
    may hold the private key."""
    try:
        text = decode_text(_read(path), "not a TM public key")
    except UnreadableTextError as error:
        raise TmKeyError(f"{path}: {error.message}", hint=error.hint) from error
    except TmKeyError as error:
        raise _about(path, error) from error
    try:
        return parse_public_key(text)
    except TmKeyError:
        raise TmKeyError(f"{path}: not a TM public key", hint="it is 32 bytes in base64, as in tm.pub") from None


def load_key_pair(public_path: Path, private_path: Path, password: bytes | None = None) -> KeyPair:
    """Reads a key pair from two files. Raises TmKeyError naming the file if a file is unusable, or if the keys do not
    match."""
    public = load_public_key(public_path)
    pair = pair_of_private_key(private_path, password)
    if pair.public != public:
        raise TmKeyError(
            f"{private_path}: not the private key of {public_path}",
            hint="publickeys and privatekeys in tm.conf must be in the same order",
        )
    return pair


def pair_of_private_key(path: Path, password: bytes | None = None) -> KeyPair:
    """Reads a private key, and derives its public key. Raises TmKeyError naming the file."""
    from nacl.bindings import crypto_scalarmult_base

    try:
        private = decode_private_key(_read(path), password)
    except TmKeyError as error:
        raise _about(path, error) from error
    return KeyPair(crypto_scalarmult_base(private), private)


def former_key_name(public: str) -> str:
    """Returns the file name under which a node keeps a private key that it has replaced."""
    return FORMER_KEYS.replace("*", parse_public_key(public)[:8].hex())


def _unlock(data: Mapping[str, Any], password: bytes | None) -> bytes:
    from nacl.bindings import crypto_secretbox_open
    from nacl.exceptions import CryptoError

    if not password:
        raise TmKeyError(
            "the private key is locked and no password was given", hint="name a file in tm.conf: passwords"
        )
    salt, nonce, sealed = (base64.b64decode(data[name], validate=True) for name in ("asalt", "snonce", "sbox"))
    # Tessera, and Quorumkit up to 0.2.0, treat a file's byte-order mark as part of its first password.
    for each in (password, codecs.BOM_UTF8 + password):
        with contextlib.suppress(CryptoError):
            return crypto_secretbox_open(sealed, nonce, _derive(each, salt, data["aopts"]))
    hint = None if _is_utf8(password) else "the password is used as raw bytes and is not UTF-8: check its encoding"
    raise TmKeyError("the private key does not open with the password given", hint=hint)


def _is_utf8(content: bytes) -> bool:
    try:
        content.decode()
    except UnicodeDecodeError:
        return False
    return True


def _derive(password: bytes, salt: bytes, options: Mapping[str, Any]) -> bytes:
    # Only locked keys need Argon2; nodes without a locked key save the memory.
    from argon2.exceptions import Argon2Error
    from argon2.low_level import Type, hash_secret_raw

    types = {"i": Type.I, "d": Type.D, "id": Type.ID}
    # Tessera's files contain the numbers as strings.
    cost = {name: int(options[name]) for name in _ARGON2_LIMITS}
    for name, limit in _ARGON2_LIMITS.items():
        if not 0 < cost[name] <= limit:
            raise TmKeyError(f"aopts.{name} is {cost[name]}, but must be between 1 and {limit}")
    try:
        return hash_secret_raw(
            password,
            salt,
            time_cost=cost["iterations"],
            memory_cost=cost["memory"],
            parallelism=cost["parallelism"],
            hash_len=KEY_BYTES,
            type=types[options["variant"]],
            version=_ARGON2_VERSIONS[options.get("version", "1.3")],
        )
    except Argon2Error as error:
        raise TmKeyError(f"Argon2 rejects the parameters in aopts: {error}") from error


def _read(path: Path) -> bytes:
    try:
        return read_key(path)
    except OSError as error:
        raise TmKeyError(f"cannot be read: {error.strerror}") from error


def _about(path: Path, error: TmKeyError) -> TmKeyError:
    return TmKeyError(f"{path}: {error.message}", hint=error.hint)


def _base64(content: bytes) -> str:
    return base64.b64encode(content).decode()


def _json(document: object) -> bytes:
    return (json.dumps(document) + "\n").encode()


class TmKeyError(QuorumkitError):
    """A key file cannot be used: it is missing, has another format, or is locked with another password."""
