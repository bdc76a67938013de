"""Call data for the contract `Cell` (tests/data/Cell.json), with which tests write private programs."""

from __future__ import annotations

import json
from pathlib import Path

from eth_utils import keccak

_ARTIFACT = json.loads((Path(__file__).parent.parent / "data/Cell.json").read_bytes())
_COPIER = bytes.fromhex("333b805f5f333c5ff3")
"""Creation code of the children that `spawn` creates."""

CREATION: str = _ARTIFACT["bytecode"]
GAS = hex(1_000_000)


def call(function: str, *arguments: int | str) -> str:
    """Returns the data of a call. The arguments are numbers or addresses."""
    words = (f"{int(each, 16) if isinstance(each, str) else each:064x}" for each in arguments)
    return _ARTIFACT["selectors"][function] + "".join(words)


def proxy_creation(implementation: str) -> str:
    """Returns the creation code of a minimal proxy (EIP-1167)."""
    return f"0x3d602d80600a3d3981f3363d3d373d3d3d363d73{implementation[2:]}5af43d82803e903d91602b57fd5bf3"


def child_address(parent: str, salt: int) -> str:
    """Returns the address of the child that `spawn` creates (EIP-1014)."""
    return "0x" + keccak(b"\xff" + bytes.fromhex(parent[2:]) + salt.to_bytes(32) + keccak(_COPIER))[12:].hex()


def after_write(value: int, number: int) -> int:
    """Returns a cell's value after `write(number)`."""
    return (value * 31 + number) % 2**256
