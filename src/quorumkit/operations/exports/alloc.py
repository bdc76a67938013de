"""Reads the accounts that a new network begins with (`--alloc`) from the files of Quorumkit and of Ethereum clients."""

from __future__ import annotations

import filecmp
import os
import shutil
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from quorumkit.errors import CorruptFileError, SpecError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.engine import EngineProfile
from quorumkit.model.genesis_state import DIGEST_FIELD, STATE_NAME, accounts_in, first_line
from quorumkit.model.spec_file import parse_alloc
from quorumkit.model.spec_sections import AccountSpec
from quorumkit.model.values import load_json
from quorumkit.operations.exports import geth_dump
from quorumkit.operations.exports.state import FORMAT, is_private, lacking_preimages, name_of, read_rows
from quorumkit.util.files import PUBLIC_MODE, new_file
from quorumkit.util.reporting import Progress
from quorumkit.util.text import MAX_DATA_SIZE, read_text

_FIELDS = ("balance", "nonce", "code", "storage", "constructor")
"""Fields that clients read. The spec refuses `constructor`, code to run, which Nethermind's genesis may have."""


def alloc_in(path: Path) -> Mapping[str, AccountSpec]:
    """Reads accounts from a JSON file: a genesis with `alloc`, Besu's configuration with `genesis.alloc`, Nethermind's
    with `accounts`, a state that geth dumped, or only the accounts.

    As in geth and Besu, field names and addresses may be in any letter case, and unknown fields of an account, such as
    `comment` and `privateKey`, are ignored.

    Raises:
        CorruptFileError: the file is not JSON.
        SpecError: the file has no accounts, an account is invalid, or a dump is incomplete.
    """
    text = read_text(path, max_size=MAX_DATA_SIZE)
    try:
        value = load_json(text)
    except (ValueError, RecursionError) as error:
        if (value := geth_dump.from_lines(text)) is None:
            raise CorruptFileError(f"{path}: not a valid list of accounts ({error})") from None
    if isinstance(value, Mapping) and "jsonrpc" in value:  # the whole response of debug_dumpBlock
        value = value.get("result")
    if isinstance(value, Mapping) and DIGEST_FIELD in value:
        raise SpecError(f"{path}: most of its accounts are in {STATE_NAME}", hint=f"give {path.with_name(STATE_NAME)}")
    accounts = _accounts(value)
    if not isinstance(accounts, Mapping):
        raise SpecError(f"{path}: no accounts found", hint="expected a genesis with `alloc`, or accounts by address")
    is_dump = "root" in value and value.get("accounts") is accounts
    if is_dump:
        geth_dump.check_addresses(value, path)
    alloc = {_address(address): _account(fields) for address, fields in accounts.items()}
    if len(alloc) < len(accounts):
        raise SpecError(f"{path}: an account appears twice, in different spellings")
    parsed = parse_alloc(alloc, source=str(path))
    if is_dump:
        geth_dump.check_complete(value, parsed, path)
    return parsed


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


def is_export(path: Path) -> bool:
    """Whether the file is an exported state. Does not read from a pipe, as that would use up its content."""
    if not path.is_file():
        return False
    return f'"{FORMAT}"' in first_line(path)[:100]


def check_export(path: Path, profile: EngineProfile, progress: Progress) -> None:
    """Checks that an exported state can be the `genesis.state` of a network with this engine.

    Raises:
        CorruptFileError, NewerFormatError: the file is damaged.
        SpecError: the state is private, lacks preimages, or has a contract at an address that the client needs.
    """
    if is_private(path):
        raise SpecError(f"{path} has private contracts, and a genesis is public", hint="export it without --private")

    def rows() -> Iterator[Mapping[str, Any]]:
        for row in read_rows(path):
            if not row.slot:
                progress(f"checking {path}", int(row.account[2:4], 16) * 100 // 256, 100)
            yield row.fields

    if lacking := lacking_preimages(rows()):
        raise SpecError(
            f"{path}: the address or a storage key of {name_of(lacking[0])} is missing, and a genesis needs it",
            hint="export the state from a node that has run since the first block",
        )
    check_built_in(path, profile)


def check_built_in(state: Path, profile: EngineProfile) -> None:
    """Raises SpecError if a checked export has other code at the address of one of the engine's own contracts."""
    contracts = profile.built_in_contracts()
    for account in accounts_in(state):
        own = contracts.get(account["address"].lower())
        if own is not None and account.get("code", own.code) != own.code:
            raise SpecError(f"{account['address']}: the address is already used by {own.about}")


def copy_state(state: Path, directory: NetworkDirectory) -> None:
    """Copies a checked export to the network's `genesis.state`, unless it is there already. Needs the directory's
    lock."""
    target = directory.genesis_state
    if target.exists() and filecmp.cmp(state, target, shallow=False):
        return
    target.unlink(missing_ok=True)
    with state.open("rb") as source, new_file(target) as file:
        os.fchmod(file.fileno(), PUBLIC_MODE)  # containers read it as another user
        shutil.copyfileobj(source, file)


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
    return None if "config" in fields or "root" in fields else value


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
