"""Account keys and signed transactions."""

from __future__ import annotations

from dataclasses import dataclass

from quorumkit.ethereum import secp256k1
from quorumkit.ethereum.hashing import RlpItem, address_of, keccak256, keccak256_hex, rlp_encode

TRANSFER_GAS = 21_000
"""Gas of a transaction without data that calls no contract (Yellow Paper, appendix G)."""
FUNDING_GAS = 250_000
"""Gas for sending ether to an account that may not exist yet, which costs 204,600 from the Amsterdam fork on."""

AccessList = tuple[tuple[bytes, tuple[bytes, ...]], ...]
"""Addresses with their storage keys (EIP-2930)."""


class AccountKey:
    """A secp256k1 key and its account. Its `repr` does not contain the secret."""

    def __init__(self, secret: bytes) -> None:
        """Raises:
        ValueError: the bytes are not a private key.
        """
        self.secret = secret
        """32 bytes."""
        self.address = address_of(secp256k1.public_key(secret))
        """20 bytes."""

    @classmethod
    def fresh(cls) -> AccountKey:
        """Generates a new key from the operating system's randomness, without storing it."""
        return cls(secp256k1.new_private_key())

    @property
    def account(self) -> str:
        """The address in JSON-RPC's format: 0x and 40 lower-case digits."""
        return f"0x{self.address.hex()}"

    def sign(self, digest: bytes) -> tuple[int, int, int]:
        """Signs a digest of 32 bytes. Returns r, s (the lower of the two possible values, EIP-2) and the parity.
        Deterministic (RFC 6979)."""
        signature = secp256k1.sign_digest(self.secret, digest)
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
