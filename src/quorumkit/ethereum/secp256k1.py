"""Keys and signatures on Ethereum's curve. Bitcoin Core's libsecp256k1 does all the arithmetic.

A private key has 32 bytes. A public key has 64, its two coordinates, as in an enode URL. Signatures are deterministic
(RFC 6979), and have the lower of the two possible values of s (EIP-2). A function raises ValueError for an invalid key.
"""

from __future__ import annotations

import hashlib
import secrets

from btclib_secp256k1 import dsa, keys, recovery

_UNCOMPRESSED = b"\x04"
"""Prefix of a public key with both coordinates (SEC 1, section 2.3.3)."""


def new_private_key() -> bytes:
    """Generates a key from the operating system's randomness. Only one in 2**128 such values is no valid key."""
    return secrets.token_bytes(32)


def public_key(private_key: bytes) -> bytes:
    """Returns the public key."""
    return keys.pubkey_from_prvkey(_padded(private_key), compressed=False)[1:]


def compressed_public_key(private_key: bytes) -> bytes:
    """Returns the public key in the form with 33 bytes."""
    return keys.pubkey_from_prvkey(_padded(private_key), compressed=True)


def add_to_private_key(private_key: bytes, tweak: bytes) -> bytes:
    """Returns the sum modulo the curve's order, which is how BIP-32 derives a key."""
    return keys.prvkey_tweak_add(_padded(private_key), tweak)


def sign_digest(private_key: bytes, digest: bytes) -> bytes:
    """Signs a digest of 32 bytes. Returns 65 bytes: r, s, and the parity that `recover_public_key` needs."""
    # Like geth, this does not verify its own signature, which would more than double the time.
    signature, parity = recovery.sign(digest, _padded(private_key), verify=False)
    return signature + bytes([parity])


def recover_public_key(digest: bytes, signature: bytes) -> bytes:
    """Returns the key that has signed a digest. Raises ValueError if the signature is invalid."""
    if len(signature) != 65:
        raise ValueError(f"a signature has 65 bytes, not {len(signature)}")
    return recovery.recover(digest, signature[:64], signature[64], compressed=False)[1:]


def sign_message(private_key: bytes, message: bytes) -> bytes:
    """Signs the SHA-256 of a message, and returns the signature as DER."""
    return dsa.sign(hashlib.sha256(message).digest(), _padded(private_key), verify=False)


def verify_message(key: bytes, message: bytes, signature: bytes) -> bool:
    """Returns whether a signature of `sign_message` belongs to that public key. Raises ValueError if it is not DER."""
    return dsa.verify(hashlib.sha256(message).digest(), _UNCOMPRESSED + key, signature)


def _padded(private_key: bytes) -> bytes:
    """Restores leading zeros, which early versions of geth left out of their keystores."""
    return private_key.rjust(32, b"\0")
