"""Signatures with TM keys.

TM keys are X25519 keys. XEdDSA (signal.org/docs/specifications/xeddsa) signs with such a key, and the result verifies
as an ordinary Ed25519 signature. libsodium does all arithmetic on secrets.
"""

from __future__ import annotations

import hashlib
import os

from nacl.bindings import (
    crypto_core_ed25519_scalar_add,
    crypto_core_ed25519_scalar_mul,
    crypto_core_ed25519_scalar_negate,
    crypto_core_ed25519_scalar_reduce,
    crypto_scalarmult_ed25519_base_noclamp,
    crypto_sign_open,
)
from nacl.exceptions import CryptoError

from quorumkit.model.tm_keys import PRIME, edwards_point

SIGNATURE_BYTES = 64

_NONCE_PREFIX = b"\xfe" + b"\xff" * 31
"""Prefix of the specification's `hash_1`."""


class Signer:
    """Signs with one private TM key."""

    def __init__(self, private_key: bytes) -> None:
        clamped = bytes([private_key[0] & 248, *private_key[1:31], private_key[31] & 127 | 64])
        scalar = crypto_core_ed25519_scalar_reduce(clamped + bytes(32))
        # An X25519 key has no sign bit, so XEdDSA uses the point whose sign bit is 0.
        if crypto_scalarmult_ed25519_base_noclamp(scalar)[31] & 128:
            scalar = crypto_core_ed25519_scalar_negate(scalar)
        self._scalar = scalar
        self._point = crypto_scalarmult_ed25519_base_noclamp(scalar)

    def sign(self, message: bytes) -> bytes:
        nonce = _hash_to_scalar(_NONCE_PREFIX + self._scalar + message + os.urandom(64))
        commitment = crypto_scalarmult_ed25519_base_noclamp(nonce)
        product = crypto_core_ed25519_scalar_mul(_hash_to_scalar(commitment + self._point + message), self._scalar)
        return commitment + crypto_core_ed25519_scalar_add(nonce, product)


def is_signed_by(public_key: bytes, message: bytes, signature: bytes) -> bool:
    """Whether the holder of a TM key has signed the message."""
    if len(signature) != SIGNATURE_BYTES or not is_canonical(public_key):
        return False
    try:
        crypto_sign_open(signature + message, edwards_point(public_key))
    except CryptoError:
        return False
    return True


def is_canonical(public_key: bytes) -> bool:
    """Whether a key is the shortest encoding of its number, and not -1, which has no Edwards point."""
    return int.from_bytes(public_key, "little") < PRIME - 1


def _hash_to_scalar(content: bytes) -> bytes:
    return crypto_core_ed25519_scalar_reduce(hashlib.sha512(content).digest())
