"""Our XEdDSA against libxeddsa, an independent implementation of the same specification."""

from __future__ import annotations

import os
import random

import pytest
import xeddsa

from quorumkit.tm.signatures import Signer, is_signed_by

GROUP_ORDER = 2**252 + 27742317777372353535851937790883648493
_RANDOM = random.Random(51)
KEYS = [bytes(32), b"\xff" * 32, *(_RANDOM.randbytes(32) for _ in range(30))]
MESSAGES = [b"", b"a", _RANDOM.randbytes(1000)]


def test_keys_cover_both_sign_bits() -> None:
    assert {xeddsa.priv_to_ed25519_pub(key)[31] >> 7 for key in KEYS} == {0, 1}


def test_each_accepts_the_signatures_of_the_other() -> None:
    for key in KEYS:
        public = xeddsa.priv_to_curve25519_pub(key)
        point = xeddsa.curve25519_pub_to_ed25519_pub(public, False)
        for message in MESSAGES:
            assert xeddsa.ed25519_verify(Signer(key).sign(message), point, message)
            assert is_signed_by(public, message, xeddsa.ed25519_priv_sign(xeddsa.priv_force_sign(key, False), message))


def test_both_reject_a_signature_with_any_changed_bit() -> None:
    public, signature = xeddsa.priv_to_curve25519_pub(KEYS[2]), Signer(KEYS[2]).sign(b"a")
    point = xeddsa.curve25519_pub_to_ed25519_pub(public, False)
    for bit in range(512):
        changed = (int.from_bytes(signature) ^ 1 << bit).to_bytes(64)
        assert not is_signed_by(public, b"a", changed)
        assert not xeddsa.ed25519_verify(changed, point, b"a")


def test_signatures_are_equal_with_the_same_random_bytes(monkeypatch: pytest.MonkeyPatch) -> None:
    """A weak nonce would give valid signatures too, but reveal the key."""
    noise = bytes(range(64))
    monkeypatch.setattr(os, "urandom", lambda size: noise[:size])
    for key in KEYS:
        # The specification reduces the scalar before it hashes it; the library leaves that to its caller.
        scalar = (int.from_bytes(xeddsa.priv_force_sign(key, False), "little") % GROUP_ORDER).to_bytes(32, "little")
        for message in MESSAGES:
            assert Signer(key).sign(message) == xeddsa.ed25519_priv_sign(scalar, message, noise)
