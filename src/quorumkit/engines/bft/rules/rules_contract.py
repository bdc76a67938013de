"""The rules contract (`Rules.sol`): its address, its deployment and its calls. Pure.

The contract is in no genesis, so that existing networks can have it too. It is deployed by a transaction with a made-up
signature. Nobody has the key of that transaction's sender, so no other code can get the contract's address.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from importlib.resources import files
from typing import Any

from quorumkit.ethereum.accounts import contract_address
from quorumkit.ethereum.hashing import keccak256, rlp_encode
from quorumkit.ethereum.signed import addresses_in

SEND, DEPLOY, ADMIN, VALIDATOR = 1, 2, 4, 8
"""Bits of an account's roles."""
ROLES = {"send": SEND, "deploy": DEPLOY, "admin": ADMIN}

DEPLOYMENT_GAS = 15_000_000
"""The deployment uses about a tenth of this gas with Osaka, and three quarters with Amsterdam."""
DEPLOYMENT_PRICE = 50 * 10**9
"""Wei per gas. geth refuses a transaction whose fee can exceed 1 ether."""
DEPLOYMENT_COST = DEPLOYMENT_GAS * DEPLOYMENT_PRICE
"""Wei that the deployment's sender must have."""

_ADMIN_PREFIX = b"admin".ljust(12, b"\0")
_WORD = 32  # bytes

Argument = int | bytes | Sequence[str]
"""An argument of a call: a number, a word, or a list of addresses."""


@dataclass(frozen=True)
class Deployment:
    """The transaction that deploys the contract on one chain."""

    raw: str
    sender: str
    address: str


@cache
def artifact() -> dict[str, Any]:
    """Returns the compiler's output, with `abi` and `bytecode`."""
    content: dict[str, Any] = json.loads(files(__package__).joinpath("Rules.json").read_bytes())
    return content


@cache
def deployment(chain_id: int) -> Deployment:
    """Returns the deployment on the chain with that ID."""
    code, made_up = bytes.fromhex(artifact()["bytecode"][2:]), b"\x22" * _WORD
    raw = rlp_encode([0, DEPLOYMENT_PRICE, DEPLOYMENT_GAS, b"", 0, code, 35 + 2 * chain_id, made_up, made_up])
    sender = addresses_in(raw).sender
    return Deployment(f"0x{raw.hex()}", sender, contract_address(sender, 0))


def address(chain_id: int) -> str:
    """Returns the contract's address on the chain with that ID."""
    return deployment(chain_id).address


def deployed_code() -> str:
    """Returns the code that the deployment leaves at the address. It follows the compiler's RETURN and INVALID."""
    return "0x" + str(artifact()["bytecode"]).partition("5ff3fe")[2]


def call(function: str, *arguments: Argument) -> str:
    """Returns the data of a call of one of the contract's functions."""
    entry = next(each for each in artifact()["abi"] if each["type"] == "function" and each["name"] == function)
    head, tail = b"", b""
    for argument in arguments:
        if isinstance(argument, int | bytes):
            head += _word(argument)
        else:
            head += _word(_WORD * len(arguments) + len(tail))
            tail += _word(len(argument)) + b"".join(_word(int(account, 16)) for account in argument)
    return "0x" + (_selector(entry) + head + tail).hex()


def encode_name(name: str) -> bytes:
    """Returns the contract's form of a parameter's name, or of `admin:ADDRESS`."""
    if name.startswith("admin:"):
        return _ADMIN_PREFIX + bytes.fromhex(name.removeprefix("admin:0x"))
    return name.encode().ljust(_WORD, b"\0")


def decode_name(word: bytes) -> str:
    """Reverses `encode_name`. Returns hex for a name that is not printable."""
    if word.startswith(_ADMIN_PREFIX):
        return f"admin:0x{word[len(_ADMIN_PREFIX) :].hex()}"
    name = word.rstrip(b"\0")
    return name.decode() if name.isalnum() else f"0x{word.hex()}"


def read_bytes(result: str) -> bytes:
    """Decodes a result of the type `bytes`. Without the contract the result is empty too."""
    data = bytes.fromhex(result[2:])
    return data[2 * _WORD : 2 * _WORD + int.from_bytes(data[_WORD : 2 * _WORD])]


def read_rows(result: str, width: int) -> list[list[bytes]]:
    """Decodes a list whose items have `width` words."""
    data = bytes.fromhex(result[2:])
    words = [data[start : start + _WORD] for start in range(2 * _WORD, len(data), _WORD)]
    return [words[start : start + width] for start in range(0, len(words), width)]


def error_name(data: str) -> str | None:
    """Returns the name of the contract's error in the data of a reverted call."""
    errors = (entry for entry in artifact()["abi"] if entry["type"] == "error")
    return next((str(entry["name"]) for entry in errors if data.startswith(f"0x{_selector(entry).hex()}")), None)


def _selector(entry: dict[str, Any]) -> bytes:
    return keccak256(f"{entry['name']}({','.join(part['type'] for part in entry['inputs'])})".encode())[:4]


def _word(value: int | bytes) -> bytes:
    return value.to_bytes(_WORD) if isinstance(value, int) else value
