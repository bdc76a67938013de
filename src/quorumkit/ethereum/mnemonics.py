"""Keys from a mnemonic, derived like in wallets: BIP-39 turns the words into a seed, BIP-32 derives keys from the seed,
and BIP-44 defines the path of Ethereum accounts. Pure, except for the randomness of new words.
"""

from __future__ import annotations

import hashlib
import hmac
from typing import TYPE_CHECKING

from quorumkit.ethereum import secp256k1

if TYPE_CHECKING:
    from mnemonic import Mnemonic


WELL_KNOWN = "test test test test test test test test test test test junk"
"""The mnemonic of anvil's and Hardhat's default accounts. Its keys are publicly known."""

_HARDENED = 2**31
_ACCOUNTS = (44 + _HARDENED, 60 + _HARDENED, _HARDENED, 0)
"""m/44'/60'/0'/0: Ethereum's coin type (SLIP-44), first account, external addresses (BIP-44)."""


def new_mnemonic() -> str:
    """Generates twelve words from 128 random bits."""
    return _words().generate()


def checked_mnemonic(text: str) -> str:
    """Checks a mnemonic, and returns it in lower case with single spaces.

    Raises:
        ValueError: the words are not a valid mnemonic of BIP-39's English list. The message quotes no words.
    """
    words = text.lower().split()
    if len(words) not in (12, 15, 18, 21, 24):
        raise ValueError(f"a mnemonic has 12, 15, 18, 21 or 24 words, not {len(words)}")
    known = _words()
    if unknown := [str(position) for position, word in enumerate(words, start=1) if word not in known.wordlist]:
        which = f"word {unknown[0]} is" if len(unknown) == 1 else f"words {', '.join(unknown)} are"
        raise ValueError(f"{which} not in the English list of BIP-39")
    if not known.check(" ".join(words)):
        raise ValueError("the mnemonic has a wrong checksum: a word is mistyped, or the order is wrong")
    return " ".join(words)


def derivation_path(index: int) -> str:
    """The derivation path of the key that `derived_keys` returns at that index."""
    return f"m/44'/60'/0'/0/{index}"


def derived_keys(mnemonic: str, count: int) -> list[bytes]:
    """Derives the private keys (32 bytes each) of the first `count` Ethereum accounts of a valid mnemonic."""
    key, chain_code = _halves(b"Bitcoin seed", _words().to_seed(mnemonic))
    for index in _ACCOUNTS:
        key, chain_code = _child(key, chain_code, index)
    return [_child(key, chain_code, index)[0] for index in range(count)]


def _child(key: bytes, chain_code: bytes, index: int) -> tuple[bytes, bytes]:
    """BIP-32's CKDpriv: derives a child's private key and chain code."""
    public = b"\0" + key if index >= _HARDENED else secp256k1.compressed_public_key(key)
    tweak, chain_code = _halves(chain_code, public + index.to_bytes(4, "big"))
    return secp256k1.add_to_private_key(key, tweak), chain_code


def _halves(key: bytes, data: bytes) -> tuple[bytes, bytes]:
    digest = hmac.digest(key, data, hashlib.sha512)
    return digest[:32], digest[32:]


def _words() -> Mnemonic:
    from mnemonic import Mnemonic

    return Mnemonic("english")
