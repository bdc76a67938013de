"""Checks a state that `geth dump` or `debug_dumpBlock` wrote. Pure.

geth leaves out code and storage on request, and accounts and slots whose preimages it lacks without one. But a dump
has the hashes of all of them (core/state/dump.go), so a gap can be found.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from quorumkit.errors import SpecError
from quorumkit.ethereum.hashing import keccak256, state_root, storage_root
from quorumkit.model.spec_sections import AccountSpec
from quorumkit.model.values import load_json

_NEEDS_PREIMAGES = "a node that has run with --cache.preimages since its first block"
_ON_PURPOSE = "If you changed the dump on purpose, remove its first field, `root`"


def from_lines(text: str) -> dict[str, Any] | None:
    """Converts a dump with one line for each account, the default of `geth dump`, to the form of one object. Returns
    None for any other text."""
    try:
        first, *rows = (load_json(line) for line in text.split("\n") if line.strip())
        accounts = {row.get("address") or f"pre({row['key']})": row for row in rows}
        return {"root": first["root"], "accounts": accounts}
    except (ValueError, TypeError, LookupError, AttributeError, RecursionError):
        return None


def check_addresses(dump: Mapping[str, Any], path: Path) -> None:
    """Raises SpecError if the dump has only the hash of an account's address."""
    if count := sum(name.startswith("pre(") for name in dump["accounts"]):
        raise SpecError(
            f"{path}: the addresses of {count} of its accounts are missing", hint=f"dump {_NEEDS_PREIMAGES}"
        )


def check_complete(dump: Mapping[str, Any], alloc: Mapping[str, AccountSpec], path: Path) -> None:
    """Raises SpecError if `alloc`, the dump's accounts in their order, is not the state that the dump's hashes name."""
    for (address, account), fields in zip(alloc.items(), dump["accounts"].values(), strict=True):
        hashes = fields if isinstance(fields, Mapping) else {}
        if _differs(hashes.get("codeHash"), keccak256(bytes.fromhex(account.code[2:]))):
            raise SpecError(
                f"{path}: the code of {address} is missing or changed", hint=f"dump without --nocode. {_ON_PURPOSE}"
            )
        if _differs(hashes.get("root"), storage_root(account.storage)):
            raise SpecError(
                f"{path}: the storage of {address} is not all there",
                hint=f"dump {_NEEDS_PREIMAGES}, without --nostorage. {_ON_PURPOSE}",
            )
    accounts = {address: {"balance": each.balance, **each.as_genesis()} for address, each in alloc.items()}
    if _differs(dump["root"], state_root(accounts)):
        raise SpecError(
            f"{path}: accounts are missing or changed, as they do not have the dump's state root",
            hint=f"use `geth dump` without --start and --limit, on {_NEEDS_PREIMAGES}. {_ON_PURPOSE}",
        )


def _differs(named: Any, computed: bytes) -> bool:
    return isinstance(named, str) and named.lower().removeprefix("0x") != computed.hex()
