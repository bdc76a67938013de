"""The rules contract as an account of a genesis."""

from __future__ import annotations

from quorumkit.engines.bft.rules import rules_contract
from quorumkit.ethereum.hashing import keccak256


def rules_account(roles=None):
    """Returns the contract's entry in `alloc`. With `roles`, by account, it enforces them."""
    creation = rules_contract.artifact()["bytecode"]
    storage = {}
    if roles is not None:
        storage[_slot(rules_contract.encode_name("permissions"), 1)] = 1
        storage |= {_slot(int(account, 16).to_bytes(32), 0): bits for account, bits in roles.items()}
    return {
        "balance": "0x0",
        "code": "0x" + creation.partition("f3fe")[2],  # the creation code ends with RETURN, INVALID
        "storage": {slot: f"0x{value:064x}" for slot, value in storage.items()},
    }


def _slot(key, mapping):
    return "0x" + keccak256(key + mapping.to_bytes(32)).hex()
