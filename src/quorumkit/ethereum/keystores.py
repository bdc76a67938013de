"""Finds, encrypts and decrypts keystores: Web3 Secret Storage version 3."""

from __future__ import annotations

import hashlib
import hmac
import json
import os
import uuid
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from quorumkit.errors import CorruptFileError
from quorumkit.ethereum.hashing import keccak256

# Finds the node's own account among the client's keystore files.
#
# Like the client, this identifies files by the address in them, not by their names. The directory may have further
# files.


def find_account(folder: Path, selected: str | None, password: Path, *, hint: str) -> str:
    """Returns the node's account in a keystore directory as 40 lower-case hexadecimal digits. That is the account
    `selected` (an address in any spelling) if it is given; otherwise the only account, or the one that the file
    `password` decrypts.

    Raises:
        CorruptFileError: the account's keystore is missing, invalid or exists twice.
    """
    return find_keystore(folder, selected, password, hint=hint)[0]


def find_keystore(folder: Path, selected: str | None, password: Path, *, hint: str) -> tuple[str, dict[str, Any]]:
    """Like `find_account`, and also returns the content of the account's keystore."""
    accounts: dict[str, list[Path]] = {}
    broken: list[Path] = []
    keystores: dict[str, dict[str, Any]] = {}
    for path in keystore_files(folder):
        if (found := _read(path)) is None:
            broken.append(path)
            continue
        address, keystore = found
        accounts.setdefault(address, []).append(path)
        keystores[address] = keystore
    account = _own(keystores, password) if selected is None else selected.lower().removeprefix("0x")
    if account is not None and account in accounts:
        if len(accounts[account]) > 1:
            names = " and ".join(path.name for path in accounts[account])
            raise CorruptFileError(
                f"{folder}: {names} contain the same account, so the client uses neither",
                hint="move one of them out of the folder",
            )
        return account, keystores[account]
    if accounts and selected is not None:
        raise CorruptFileError(f"{folder}: contains no keystore of {selected}", hint=hint)
    if accounts:
        raise CorruptFileError(f"{folder}: the password in `{password.name}` decrypts none of the keystores", hint=hint)
    if broken:
        raise CorruptFileError(f"{broken[0]}: not a keystore (Web3 Secret Storage v3)", hint=hint)
    raise CorruptFileError(f"{folder}: the account's keystore is missing", hint=hint)


def has_keystore(folder: Path) -> bool:
    """Whether a directory contains a valid keystore."""
    return any(map(_read, keystore_files(folder)))


def account_in(path: Path) -> str | None:
    """Returns the account of a keystore as 40 lower-case hexadecimal digits; None if the file is no keystore."""
    return found[0] if (found := _read(path)) else None


def _read(path: Path) -> tuple[str, dict[str, Any]] | None:
    """Returns the account and the content of a keystore; None if the file is none."""
    try:
        keystore = json.loads(path.read_bytes())
        address = str(keystore["address"]).lower().removeprefix("0x")
        is_complete = len(address) == 40 and len(bytes.fromhex(address)) == 20 and "crypto" in keystore
    except (ValueError, KeyError, TypeError, RecursionError):
        return None
    return (address, keystore) if is_complete else None


def keystore_files(folder: Path) -> list[Path]:
    """The files that geth reads as keystores: no hidden files, editor backups or links (geth: file_cache.go)."""
    if not folder.is_dir():
        return []
    return sorted(
        path
        for path in folder.iterdir()
        if not path.name.startswith(".") and not path.name.endswith("~") and not path.is_symlink() and path.is_file()
    )


def _own(keystores: dict[str, dict[str, Any]], password: Path) -> str | None:
    if len(keystores) == 1:
        return next(iter(keystores))
    # A sealed node seals the keystores that its password opens; their `crypto` is then a text.
    if sealed := next(
        (address for address, keystore in keystores.items() if isinstance(keystore["crypto"], str)), None
    ):
        return sealed
    secret = password.read_text(encoding="utf-8").strip()
    return next((address for address, keystore in keystores.items() if opens(keystore, secret)), None)


# Encrypted keys: Web3 Secret Storage version 3. Written with scrypt, and read with scrypt or PBKDF2.


SCRYPT_N = 4096
"""geth's LightScryptN. A random password of 256 bits cannot be guessed, so a slower KDF would not add security."""

STANDARD_SCRYPT_N = 2**18
"""geth's StandardScryptN, for passwords that users choose. Each guess takes most of a second."""

_SCRYPT_R = 8
_SCRYPT_P = 1
_KEY_BYTES = 32
_MAX_MEMORY = 128 * STANDARD_SCRYPT_N * _SCRYPT_R  # bytes that scrypt needs (RFC 7914)
_MAX_PASSES = 16
_MAX_ITERATIONS = 10_000_000
"""Limit for PBKDF2, which takes a few seconds. Wallets use up to a million iterations."""


def encrypt_key(key: bytes, password: str, *, address: str, scrypt_n: int = SCRYPT_N) -> dict[str, Any]:
    """Encrypts a private key as a keystore. `address` is its account in lower-case hexadecimal digits without 0x.

    Uses OpenSSL's KDF, which releases the GIL.
    """
    from Crypto.Cipher import AES

    salt, iv = os.urandom(32), os.urandom(16)
    derived = hashlib.scrypt(
        password.encode(), salt=salt, n=scrypt_n, r=_SCRYPT_R, p=_SCRYPT_P, maxmem=2 * _MAX_MEMORY, dklen=_KEY_BYTES
    )
    ciphertext = AES.new(derived[:16], AES.MODE_CTR, nonce=b"", initial_value=iv).encrypt(key)
    return {
        "address": address,
        "crypto": {
            "cipher": "aes-128-ctr",
            "cipherparams": {"iv": iv.hex()},
            "ciphertext": ciphertext.hex(),
            "kdf": "scrypt",
            "kdfparams": {"dklen": _KEY_BYTES, "n": scrypt_n, "p": _SCRYPT_P, "r": _SCRYPT_R, "salt": salt.hex()},
            "mac": keccak256(derived[16:32] + ciphertext).hex(),
        },
        "id": str(uuid.UUID(bytes=os.urandom(16), version=4)),
        "version": 3,
    }


def opens(keystore: Mapping[str, Any], password: str) -> bool:
    """Whether a password decrypts a keystore, checked by its MAC. False for unknown KDFs, and for costs that no
    client uses."""
    try:
        _derived_key(keystore, password.encode())
    except ValueError:
        return False
    return True


def decrypt_key(keystore: Mapping[str, Any], password: bytes) -> bytes:
    """Decrypts the private key in a keystore: 32 bytes. Slow by design: about a second with geth's default costs.

    Raises:
        ValueError: the password is wrong (see `opens`), or the keystore does not contain a key.
    """
    from Crypto.Cipher import AES

    derived = _derived_key(keystore, password)
    try:
        crypto = keystore["crypto"]
        if crypto["cipher"] != "aes-128-ctr":
            raise ValueError("unsupported cipher (only aes-128-ctr is supported)")
        iv = bytes.fromhex(crypto["cipherparams"]["iv"])
        cipher = AES.new(derived[:16], AES.MODE_CTR, nonce=b"", initial_value=iv)
        key = cipher.decrypt(bytes.fromhex(crypto["ciphertext"]))
    except (KeyError, TypeError):
        raise ValueError("not a keystore (Web3 Secret Storage v3)") from None
    if len(key) != _KEY_BYTES:
        raise ValueError("the keystore does not contain a key of 32 bytes")
    return key


def _derived_key(keystore: Mapping[str, Any], password: bytes) -> bytes:
    """Derives the keystore's encryption key from the password. Raises ValueError if the password is wrong."""
    try:
        crypto = keystore["crypto"]
        derived = _derive(crypto["kdf"], crypto["kdfparams"], password)
        expected = keccak256(derived[16:32] + bytes.fromhex(crypto["ciphertext"]))
        mac = bytes.fromhex(crypto["mac"])
    except (KeyError, TypeError, OverflowError):
        raise ValueError("not a keystore (Web3 Secret Storage v3)") from None
    if not hmac.compare_digest(expected, mac):
        raise ValueError("could not decrypt key with given password")
    return derived


def _derive(kdf: str, parameters: Mapping[str, Any], password: bytes) -> bytes:
    if kdf == "scrypt":
        n, r, p = int(parameters["n"]), int(parameters["r"]), int(parameters["p"])
        if 128 * n * r <= _MAX_MEMORY and 0 < p <= _MAX_PASSES:
            salt = bytes.fromhex(parameters["salt"])
            return hashlib.scrypt(password, salt=salt, n=n, r=r, p=p, maxmem=2 * _MAX_MEMORY, dklen=_KEY_BYTES)
    elif kdf == "pbkdf2" and parameters["prf"] == "hmac-sha256" and 0 < int(parameters["c"]) <= _MAX_ITERATIONS:
        salt = bytes.fromhex(parameters["salt"])
        return hashlib.pbkdf2_hmac("sha256", password, salt, int(parameters["c"]), _KEY_BYTES)
    raise ValueError("unsupported KDF (only scrypt and PBKDF2 with HMAC-SHA256 are supported, with usual costs)")
