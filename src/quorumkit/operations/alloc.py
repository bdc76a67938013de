"""Reads the accounts that a new network begins with (`--alloc`) from the files of Quorumkit and of Ethereum clients."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from quorumkit.errors import CorruptFileError, SpecError
from quorumkit.model.engine import EngineProfile
from quorumkit.model.spec_file import parse_alloc
from quorumkit.model.spec_sections import AccountSpec
from quorumkit.model.values import load_json
from quorumkit.util.text import MAX_DATA_SIZE, read_text

_FIELDS = ("balance", "nonce", "code", "storage", "constructor")
"""Fields that clients read. The spec refuses `constructor`, code to run, which Nethermind's genesis may have."""


def alloc_in(path: Path) -> Mapping[str, AccountSpec]:
    """Reads accounts from a JSON file: a genesis with `alloc`, Besu's configuration with `genesis.alloc`, Nethermind's
    with `accounts`, or only the accounts.

    As in geth and Besu, field names and addresses may be in any letter case, and unknown fields of an account, such as
    `comment` and `privateKey`, are ignored.

    Raises:
        CorruptFileError: the file is not JSON.
        SpecError: the file has no accounts, or an account is invalid.
    """
    try:
        value = load_json(read_text(path, max_size=MAX_DATA_SIZE))
    except (ValueError, RecursionError) as error:
        raise CorruptFileError(f"{path}: not a valid list of accounts ({error})") from None
    accounts = _accounts(value)
    if not isinstance(accounts, Mapping):
        raise SpecError(f"{path}: no accounts found", hint="expected a genesis with `alloc`, or accounts by address")
    alloc = {_address(address): _account(fields) for address, fields in accounts.items()}
    if len(alloc) < len(accounts):
        raise SpecError(f"{path}: an account appears twice, in different spellings")
    return parse_alloc(alloc, source=str(path))


def without_own(alloc: Mapping[str, AccountSpec], profile: EngineProfile) -> dict[str, AccountSpec]:
    """Removes the contracts that the engine adds to every genesis, but keeps their balances. Keeps a contract with
    other code at such an address, so that the spec refuses it."""
    found: dict[str, AccountSpec] = {}
    contracts = profile.built_in_contracts()
    for address, account in alloc.items():
        own = contracts.get(address.lower())
        if own is None or account.code != own.code:
            found[address] = account
        elif account.balance:
            found[address] = AccountSpec(balance=account.balance)
    return found


def _accounts(value: Any) -> Any:
    """Returns the accounts of a document, or None."""
    if not isinstance(value, Mapping):
        return None
    fields = _by_lower_case(value)
    for name in ("alloc", "accounts"):
        if name in fields:
            return fields[name]
    if "genesis" in fields:
        return _accounts(fields["genesis"])
    return None if "config" in fields else value


def _address(text: str) -> str:
    digits = text.strip().lower().removeprefix("0x")
    return f"0x{digits}"


def _account(value: Any) -> Any:
    """Converts an account to the spec's form: only fields that clients read, with storage as hexadecimal words."""
    if not isinstance(value, Mapping):
        return value
    fields = _by_lower_case(value)
    account = {name: fields[name] for name in _FIELDS if fields.get(name) not in (None, "")}
    if isinstance(storage := account.get("storage"), Mapping):
        account["storage"] = {_word(slot): _word(word) for slot, word in storage.items()}
    return account


def _word(value: Any) -> Any:
    """Normalizes a storage word: clients read hexadecimal digits with or without 0x."""
    return f"0x{value.lower().removeprefix('0x') or '0'}" if isinstance(value, str) else value


def _by_lower_case(value: Mapping[str, Any]) -> dict[str, Any]:
    return {name.lower(): part for name, part in value.items()}
