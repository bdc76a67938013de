"""Account keys, keystores, mnemonics and signed transactions.

All code that signs transactions uses this module: the node's own signer, checks and load tests.
"""

from __future__ import annotations

import hashlib
import hmac
import json
import os
import secrets
import uuid
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from quorumkit.errors import CorruptFileError
from quorumkit.ethereum.hashing import RlpItem, address_of, keccak256, keccak256_hex, rlp_encode

if TYPE_CHECKING:
    from mnemonic import Mnemonic


TRANSFER_GAS = 21_000
"""Gas of a transaction without data that calls no contract (Yellow Paper, appendix G)."""

AccessList = tuple[tuple[bytes, tuple[bytes, ...]], ...]
"""Addresses with their storage keys (EIP-2930)."""


class AccountKey:
    """A secp256k1 key and its account. Its `repr` does not contain the secret."""

    def __init__(self, secret: bytes) -> None:
        """Raises:
        ValueError: the bytes are not a private key.
        """
        import coincurve  # imported here, as many commands never need a key

        self._key = coincurve.PrivateKey(secret)
        self.secret = secret
        """32 bytes."""
        self.address = address_of(self._key.public_key.format(compressed=False)[1:])
        """20 bytes."""

    @classmethod
    def fresh(cls) -> AccountKey:
        """Generates a new key from the operating system's randomness, without storing it."""
        return cls(secrets.token_bytes(32))

    @property
    def account(self) -> str:
        """The address in JSON-RPC's format: 0x and 40 lower-case digits."""
        return f"0x{self.address.hex()}"

    def sign(self, digest: bytes) -> tuple[int, int, int]:
        """Signs a digest of 32 bytes. Returns r, s (the lower of the two possible values, EIP-2) and the parity.
        Deterministic (RFC 6979)."""
        signature = self._key.sign_recoverable(digest, hasher=None)
        return int.from_bytes(signature[:32], "big"), int.from_bytes(signature[32:64], "big"), signature[64]

    def __repr__(self) -> str:
        return f"<key of {self.account}>"


@dataclass(frozen=True)
class Transaction:
    """An unsigned transaction. Fees and value are in wei."""

    chain_id: int
    nonce: int
    gas: int
    to: bytes
    """20 bytes; empty if the transaction creates a contract."""
    value: int
    data: bytes
    gas_price: int | None = None
    """Gas price of a legacy transaction or of type 1."""
    tip: int = 0
    """`maxPriorityFeePerGas` of a transaction of type 2."""
    fee_cap: int = 0
    """`maxFeePerGas` of a transaction of type 2."""
    access_list: AccessList | None = None
    """None for a legacy transaction."""

    @property
    def type(self) -> int:
        """0: legacy with chain id (EIP-155). 1: EIP-2930. 2: EIP-1559."""
        return 2 if self.gas_price is None else 0 if self.access_list is None else 1


@dataclass(frozen=True, slots=True)
class SignedTransaction:
    """A signed transaction."""

    raw: str
    """0x-hex, for eth_sendRawTransaction."""
    hash: str
    """The transaction's hash in 0x-hex."""
    v: int
    r: int
    s: int


def sign(transaction: Transaction, key: AccountKey) -> SignedTransaction:
    """Signs a transaction."""
    kind, fields = transaction.type, _payload(transaction)
    envelope = bytes([kind]) if kind else b""
    unsigned = envelope + rlp_encode(fields if kind else [*fields, transaction.chain_id, 0, 0])
    r, s, parity = key.sign(keccak256(unsigned))
    v = parity if kind else 35 + 2 * transaction.chain_id + parity
    raw = envelope + rlp_encode([*fields, v, r, s])
    return SignedTransaction(f"0x{raw.hex()}", keccak256_hex(raw), v, r, s)


def sign_private(transaction: Transaction, key: AccountKey) -> SignedTransaction:
    """Signs a legacy transaction that GoQuorum treats as private. GoQuorum detects private transactions by a `v` of 37
    or 38, so `v` cannot contain the chain id (core/types/transaction.go, IsPrivate). The transaction's data refers to
    the payload."""
    fields = _payload(transaction)
    r, s, parity = key.sign(keccak256(rlp_encode(fields)))
    raw = rlp_encode([*fields, 37 + parity, r, s])
    return SignedTransaction(f"0x{raw.hex()}", keccak256_hex(raw), 37 + parity, r, s)


def contract_address(sender: str, nonce: int) -> str:
    """The address of a contract that `sender` creates with that nonce: keccak256(rlp([sender, nonce]))[12:] (Yellow
    Paper, section 7)."""
    return "0x" + keccak256(rlp_encode([bytes.fromhex(sender.removeprefix("0x")), nonce]))[12:].hex()


def _payload(transaction: Transaction) -> list[RlpItem]:
    """The fields before the signature, in the order of EIP-1559, EIP-2930 and the Yellow Paper."""
    middle: list[RlpItem] = [transaction.gas, transaction.to, transaction.value, transaction.data]
    if transaction.gas_price is None:
        return [
            transaction.chain_id,
            transaction.nonce,
            transaction.tip,
            transaction.fee_cap,
            *middle,
            transaction.access_list or (),
        ]
    if transaction.access_list is None:
        return [transaction.nonce, transaction.gas_price, *middle]
    return [transaction.chain_id, transaction.nonce, transaction.gas_price, *middle, transaction.access_list]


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
    for path in _files(folder):
        try:
            keystore = json.loads(path.read_bytes())
            address = str(keystore["address"]).lower().removeprefix("0x")
            if len(address) != 40 or len(bytes.fromhex(address)) != 20 or "crypto" not in keystore:
                raise ValueError("incomplete")
        except (ValueError, KeyError, TypeError, RecursionError):
            broken.append(path)
            continue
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


def _files(folder: Path) -> list[Path]:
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
    secret = password.read_text(encoding="utf-8").strip()
    return next((address for address, keystore in keystores.items() if opens(keystore, secret)), None)


# Encrypted keys: Web3 Secret Storage version 3 with scrypt.


SCRYPT_N = 4096
"""geth's LightScryptN. A random password of 256 bits cannot be guessed, so a slower KDF would not add security."""

STANDARD_SCRYPT_N = 2**18
"""geth's StandardScryptN, for passwords that users choose. Each guess takes most of a second."""

_SCRYPT_R = 8
_SCRYPT_P = 1
_KEY_BYTES = 32
_MAX_MEMORY = 128 * STANDARD_SCRYPT_N * _SCRYPT_R  # bytes that scrypt needs (RFC 7914)
_MAX_PASSES = 16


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
    """Whether a password decrypts a keystore, checked by its MAC. False for other KDFs than scrypt, and for costs that
    no client uses."""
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
        parameters = crypto["kdfparams"]
        n, r, p = int(parameters["n"]), int(parameters["r"]), int(parameters["p"])
        if crypto["kdf"] != "scrypt" or 128 * n * r > _MAX_MEMORY or not 0 < p <= _MAX_PASSES:
            raise ValueError("unsupported KDF (only scrypt with usual costs is supported)")
        derived = hashlib.scrypt(
            password,
            salt=bytes.fromhex(parameters["salt"]),
            n=n,
            r=r,
            p=p,
            maxmem=2 * _MAX_MEMORY,
            dklen=_KEY_BYTES,
        )
        expected = keccak256(derived[16:32] + bytes.fromhex(crypto["ciphertext"]))
        mac = bytes.fromhex(crypto["mac"])
    except (KeyError, TypeError, OverflowError):
        raise ValueError("not a keystore (Web3 Secret Storage v3)") from None
    if not hmac.compare_digest(expected, mac):
        raise ValueError("could not decrypt key with given password")
    return derived


# Keys from a mnemonic, derived like in wallets: BIP-39 turns the words into a seed, BIP-32 derives keys from the seed,
# and BIP-44 defines the path of Ethereum accounts. Pure, except for the randomness of new words.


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
    import coincurve

    parent = coincurve.PrivateKey(key)
    public = b"\0" + key if index >= _HARDENED else parent.public_key.format()
    tweak, chain_code = _halves(chain_code, public + index.to_bytes(4, "big"))
    return parent.add(tweak).secret, chain_code


def _halves(key: bytes, data: bytes) -> tuple[bytes, bytes]:
    digest = hmac.digest(key, data, hashlib.sha512)
    return digest[:32], digest[32:]


def _words() -> Mnemonic:
    from mnemonic import Mnemonic

    return Mnemonic("english")
