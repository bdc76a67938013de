"""Creates the developer accounts of a new network, reads their keys, and exports them as keystores."""

from __future__ import annotations

import asyncio
import json
import uuid
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import cache
from pathlib import Path

from quorumkit.errors import CorruptFileError, UsageError
from quorumkit.ethereum.accounts import AccountKey
from quorumkit.ethereum.hashing import checksum_address, keccak256
from quorumkit.ethereum.keystores import STANDARD_SCRYPT_N, encrypt_key, opens
from quorumkit.ethereum.mnemonics import WELL_KNOWN, checked_mnemonic, derivation_path, derived_keys, new_mnemonic
from quorumkit.ethereum.rpc import quantity
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.directory_lock import locked
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_sections import DEVELOPER_BALANCE, AccountsSpec
from quorumkit.operations.network import any_client
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.commands import MNEMONIC
from quorumkit.util.files import SECRET_MODE, private_directory, remove_leftovers, write_atomic
from quorumkit.util.reporting import Progress
from quorumkit.util.text import UnreadableTextError, read_text, read_variable


def export_keystores(
    accounts: Sequence[DeveloperAccount], folder: Path, password: str, progress: Progress
) -> dict[str, Path]:
    """Writes a keystore (Web3 Secret Storage v3) for each account, with geth's file names. Keeps keystores that already
    have this password, and encrypts its own earlier ones again. Returns the files by address.

    Raises:
        UsageError: another program has written an account's keystore, with another password.
    """
    private_directory(folder)
    remove_leftovers(folder)
    written = {}
    for number, account in enumerate(accounts, start=1):
        digits = account.address.removeprefix("0x").lower()
        present = next(folder.glob(f"UTC--*--{digits}"), None)
        # The ID marks the keystores that this function wrote.
        own_id = str(uuid.UUID(bytes=keccak256(f"quorumkit {digits}".encode())[:16], version=4))
        if present is None or not _is_opened(present, password):
            if present is not None and own_id.encode() not in present.read_bytes():
                raise UsageError(
                    f"{present} already exists, with another password", hint="name another directory, or move it away"
                )
            if present is None:
                stamp = datetime.now(UTC).strftime("%Y-%m-%dT%H-%M-%S.%f000Z")
                present = folder / f"UTC--{stamp}--{digits}"
            # Standard scrypt cost, as a user's password may be guessable.
            keystore = encrypt_key(account.key.secret, password, address=digits, scrypt_n=STANDARD_SCRYPT_N)
            write_atomic(present, json.dumps(keystore | {"id": own_id}).encode(), mode=SECRET_MODE)
        written[account.address] = present
        progress("encrypting keys", number, len(accounts))
    return written


def _is_opened(path: Path, password: str) -> bool:
    try:
        return opens(json.loads(path.read_bytes()), password)
    except ValueError:
        return False


# Creates developer accounts for a new network, and reads their keys.
#
# The spec has the addresses, which go into the genesis. The mnemonic, from which the keys are derived, is stored in a
# separate file that only its owner can read.


_USUAL = 10
"""Default number of developer accounts, as with anvil."""


@dataclass(frozen=True)
class DeveloperAccount:
    """Funded account for developers."""

    address: str
    """Address with EIP-55 checksum."""
    key: AccountKey
    path: str
    """Derivation path, such as `m/44'/60'/0'/0/0`."""

    @property
    def private_key(self) -> str:
        """Private key as 0x and 64 hexadecimal digits."""
        return "0x" + self.key.secret.hex()


@dataclass(frozen=True)
class AccountOptions:
    """Options for developer accounts; None if an option was not given."""

    count: int | None = None
    balance: int | None = None
    """Wei."""
    mnemonic: str | None = None
    """Normalized by `checked_mnemonic`."""


def developer_accounts(directory: NetworkDirectory) -> tuple[DeveloperAccount, ...]:
    """Returns the developer accounts whose keys are known here, in the spec's order. Empty if the network has no such
    accounts, or if this copy of the directory lacks the mnemonic.

    Raises:
        NotANetworkError, SpecError: see `NetworkDirectory.read_spec`.
        CorruptFileError: the stored mnemonic is invalid.
    """
    accounts = directory.read_spec().genesis.accounts
    if accounts is None:
        return ()
    # A spec that was shared without its secrets, such as with git, may use the well-known accounts.
    known = {one.address: one for one in _derived(_on_disk(directory) or WELL_KNOWN, len(accounts.addresses))}
    return tuple(known[address] for address in accounts.addresses if address in known)


async def balances_now(network: OpenNetwork, addresses: Sequence[str]) -> dict[str, int]:
    """Returns the accounts' balances in the newest block, in wei.

    Raises:
        NotRunningError, RpcError: see `any_client`.
    """
    name, rpc = await any_client(network)
    async with rpc:
        found = await asyncio.gather(*(rpc.call("eth_getBalance", address, "latest") for address in addresses))
        return {address: quantity(wei, "eth_getBalance", name) for address, wei in zip(addresses, found, strict=True)}


def has_well_known_keys(spec: NetworkSpec) -> bool:
    """Whether the keys of the developer accounts are public."""
    accounts = spec.genesis.accounts
    return accounts is not None and _derived(WELL_KNOWN, 1)[0].address in accounts.addresses


def add_developer_accounts(directory: NetworkDirectory, spec: NetworkSpec, asked: AccountOptions) -> NetworkSpec:
    """Adds developer accounts to the spec of a new network, after storing their mnemonic. Uses the mnemonic that an
    interrupted command may have left. Does not change an existing network.

    By default, only networks that run entirely on this machine get developer accounts.

    Raises:
        UsageError: the existing network has other accounts, or the options contradict each other.
    """
    if directory.exists():
        _check(directory, spec, asked)
        return spec
    is_asked = asked.mnemonic is not None or asked.balance is not None
    if is_asked and asked.count == 0:
        raise UsageError("--accounts 0 cannot be combined with a mnemonic or a balance", hint="leave those out")
    count = asked.count if asked.count is not None else _USUAL if is_asked or spec.is_for_this_machine_alone else 0
    if count == 0:
        return spec
    mnemonic = _ensure_mnemonic(directory, asked.mnemonic)
    accounts = AccountsSpec(
        addresses=tuple(account.address for account in _derived(mnemonic, count)),
        balance=DEVELOPER_BALANCE if asked.balance is None else asked.balance,
    )
    return spec.model_copy(update={"genesis": spec.genesis.model_copy(update={"accounts": accounts})})


def _check(directory: NetworkDirectory, spec: NetworkSpec, asked: AccountOptions) -> None:
    accounts = spec.genesis.accounts
    count, balance = (len(accounts.addresses), accounts.balance) if accounts else (0, None)
    wrong = None
    if asked.count not in (None, count):
        wrong = f"{count} developer accounts, not {asked.count}"
    elif asked.balance not in (None, balance):
        wrong = f"genesis.accounts.balance: {balance}, not {asked.balance}"
    elif asked.mnemonic is not None:
        addresses = tuple(account.address for account in _derived(asked.mnemonic, count))
        if accounts is None or addresses != accounts.addresses:
            wrong = "other developer accounts than those of that mnemonic"
        else:  # this copy may lack the mnemonic
            _ensure_mnemonic(directory, asked.mnemonic)
    if wrong:
        raise UsageError(
            f"{directory.path} already exists, with {wrong}", hint="leave the option out, or name another directory"
        )


def _ensure_mnemonic(directory: NetworkDirectory, wanted: str | None) -> str:
    """Returns the stored mnemonic; stores `wanted` or a new one if there is none."""
    with locked(directory):
        present = _on_disk(directory)
        if present is None:
            present = wanted or _from_environment() or new_mnemonic()
            write_atomic(directory.mnemonic, f"{present}\n".encode(), mode=SECRET_MODE)
    if wanted not in (None, present):
        raise UsageError(
            f"{directory.mnemonic} has a different mnemonic than the given one", hint="remove that file, or use it"
        )
    return present


def _on_disk(directory: NetworkDirectory) -> str | None:
    try:
        return checked_mnemonic(read_text(directory.mnemonic))
    except FileNotFoundError:
        return None
    except (ValueError, UnreadableTextError) as error:
        raise CorruptFileError(
            f"{directory.mnemonic}: {error}", hint="restore it from a backup; without it the accounts' keys are lost"
        ) from None


def _from_environment() -> str | None:
    text = read_variable(MNEMONIC)
    try:
        return checked_mnemonic(text) if text else None
    except ValueError as error:
        raise UsageError(f"{MNEMONIC}: {error}") from None


@cache
def _derived(mnemonic: str, count: int) -> tuple[DeveloperAccount, ...]:
    keys = [AccountKey(secret) for secret in derived_keys(mnemonic, count)]
    return tuple(
        DeveloperAccount(checksum_address(key.address.hex()), key, derivation_path(index))
        for index, key in enumerate(keys)
    )
