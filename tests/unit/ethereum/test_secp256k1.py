"""Keys and signatures equal those of earlier releases, and those of an independent implementation."""

import json

import pytest
from eth_keys import KeyAPI
from hypothesis import given, settings
from hypothesis import strategies as st

from quorumkit.ethereum import secp256k1
from quorumkit.ethereum.accounts import AccountKey
from quorumkit.membership.messages import Document, Signed, is_signed_by, signature_of
from support.paths import ROOT

ORDER = 0xFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFEBAAEDCE6AF48A03BBFD25E8CD0364141
DIGEST = bytes(range(32))
EARLIER = json.loads((ROOT / "tests/data/secp256k1.json").read_bytes())
"""Made by the commit 6ebca81f, with coincurve. As today's signatures have the same bytes, that commit accepts them."""


@pytest.mark.parametrize("earlier", EARLIER)
def test_values_of_an_earlier_release_stay(earlier):
    key, public = bytes.fromhex(earlier["private_key"]), earlier["public_key"]
    assert (secp256k1.public_key(key).hex(), AccountKey(key).account) == (public, earlier["account"])
    assert secp256k1.sign_digest(key, DIGEST).hex() == earlier["digest_signature"]
    assert secp256k1.recover_public_key(DIGEST, bytes.fromhex(earlier["digest_signature"])).hex() == public
    assert signature_of(Document, "{}", key) == earlier["document_signature"]
    for text in ("{}", "[]"):
        signed = Signed(text=text, signature=earlier["document_signature"])
        assert is_signed_by(public, Document, signed) == (text == "{}")


@settings(max_examples=20)
@given(st.integers(1, ORDER - 1), st.integers(0, ORDER - 1))
def test_signatures_equal_those_of_pure_python(secret, number):
    """This also shows that a signature's nonce is that of RFC 6979, and so cannot give the key away."""
    key, digest = secret.to_bytes(32), number.to_bytes(32)
    other = KeyAPI("eth_keys.backends.NativeECCBackend")
    assert secp256k1.sign_digest(key, digest) == other.ecdsa_sign(digest, other.PrivateKey(key)).to_bytes()


@pytest.mark.parametrize("key", [b"", bytes(32), ORDER.to_bytes(32), b"\1" * 33])
def test_invalid_private_key_is_refused(key):
    with pytest.raises(ValueError, match="private key"):
        secp256k1.public_key(key)


@pytest.mark.parametrize("signature", [b"", bytes(65), b"\xff" * 64 + b"\0", b"\1" * 64 + b"\x1b", b"\1" * 66])
def test_invalid_signature_has_no_key(signature):
    with pytest.raises(ValueError, match=r"signature|recovery"):
        secp256k1.recover_public_key(DIGEST, signature)
