"""Commands: accounts, faucet."""

from __future__ import annotations

import asyncio
import re
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from quorumkit.cli.options import DirectoryFirst, Renamed, Seconds, directory_option, json_option, refuse_unused
from quorumkit.cli.output import ProgressLine, is_terminal, print_done, print_json, print_line, print_table
from quorumkit.errors import QuorumkitError, UsageError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.values import account_address, format_ether, parse_wei
from quorumkit.operations.applications.faucet import TIMEOUT
from quorumkit.util.text import read_text

if TYPE_CHECKING:
    from quorumkit.operations.applications.developer_accounts import DeveloperAccount


@click.group(cls=DirectoryFirst, invoke_without_command=True)
@directory_option
@click.option("--show-keys", is_flag=True, help="Also show their private keys.")
@json_option
@click.pass_context
def accounts(context: click.Context, directory: NetworkDirectory, show_keys: bool, as_json: bool) -> None:
    """Show the developer accounts: address, balance and derivation path.

    They are derived from a mnemonic, which you can import into wallets. It is stored in the file `mnemonic` of the
    network's directory.

    \b
    quorumkit accounts --show-keys
    quorumkit accounts --json -d mynet
    """
    from quorumkit.operations.applications.developer_accounts import developer_accounts

    if context.invoked_subcommand is not None:
        refuse_unused(f"in front of `{context.invoked_subcommand}`", "show_keys", "as_json")
        context.obj = directory
        return
    spec = directory.read_spec()
    known = {account.address: account for account in developer_accounts(directory)}
    addresses = spec.genesis.accounts.addresses if spec.genesis.accounts else ()
    balances, why_none = _balances(directory, addresses)
    if as_json:
        print_json(
            {
                "network": spec.name,
                "chain_id": spec.chain_id,
                "accounts": [_as_json(address, balances, known, show_keys=show_keys) for address in addresses],
            }
        )
        return
    if not addresses:
        _explain_missing_accounts(directory, spec)
        return
    columns = ["ADDRESS", "BALANCE", "PATH", *(["PRIVATE KEY"] if show_keys else [])]
    rows = []
    for address in addresses:
        balance, account = balances.get(address), known.get(address)
        rows.append([address, "-" if balance is None else format_ether(balance), account.path if account else "-"])
        if show_keys:
            rows[-1].append(account.private_key if account else "-")
    print_table(columns, rows)
    if why_none:
        print_line(f"no balances: {why_none}")
    if not known:
        print_line(f"their keys are not known here: {directory.mnemonic}, from which they are derived, is missing")
    elif not show_keys:
        print_line("private keys: quorumkit accounts --show-keys")


def _balances(directory: NetworkDirectory, addresses: Sequence[str]) -> tuple[Mapping[str, int], str | None]:
    """Reads the balances. Returns a reason as well if they cannot be read."""
    from quorumkit.operations.applications.developer_accounts import balances_now
    from quorumkit.operations.network import load_network

    if not addresses:
        return {}, None
    try:
        network = load_network(directory)
        return asyncio.run(balances_now(network, addresses)), None
    except QuorumkitError as error:
        return {}, error.message


def _as_json(
    address: str, balances: Mapping[str, int], known: Mapping[str, DeveloperAccount], *, show_keys: bool
) -> dict[str, Any]:
    """One account for `--json`. The balance is a string, as many JSON readers would round the number."""
    account, balance = known.get(address), balances.get(address)
    key = {"private_key": account.private_key if account else None} if show_keys else {}
    return {
        "address": address,
        "balance_wei": None if balance is None else str(balance),
        "path": account.path if account else None,
        **key,
    }


def _explain_missing_accounts(directory: NetworkDirectory, spec: NetworkSpec) -> None:
    print_line(f"{spec.name} has no developer accounts; create a new network with --accounts 10 to have some")
    print_line("send ether to an account of yours: quorumkit faucet ADDRESS '10 ether'")


@accounts.command()
@click.argument("folder", metavar="DIR", type=click.Path(path_type=Path, file_okay=False))
@click.option(
    "--format",
    "--to",
    "form",
    cls=Renamed,
    type=click.Choice(["keystore"]),
    default="keystore",
    show_default=True,
    help="The format: one keystore file per account (Web3 Secret Storage), which wallets and clients import.",
)
@click.option(
    "--password-file",
    type=click.Path(path_type=Path, exists=True, dir_okay=False),
    metavar="FILE",
    help="File with the password for the keystores.  [default: you are asked]",
)
@json_option
@click.pass_obj
def export(directory: NetworkDirectory, folder: Path, form: str, password_file: Path | None, as_json: bool) -> None:
    """Write the developer accounts' keys to DIR, encrypted. Existing keystore files get the new password.

    \b
    quorumkit accounts export keys
    """
    from quorumkit.operations.applications.developer_accounts import developer_accounts, export_keystores

    known = developer_accounts(directory)
    if not known:
        raise UsageError(
            f"{directory.path}: no keys of developer accounts are stored here",
            hint="see quorumkit accounts",
        )
    password = _password(password_file)
    with ProgressLine(quiet=as_json) as progress:
        files = export_keystores(known, folder, password, progress)
    if as_json:
        print_json({"files": {address: str(path) for address, path in files.items()}})
    else:
        print_done(f"{len(files)} keystores in {folder}")


def _password(file: Path | None) -> str:
    if file is not None:
        password = read_text(file).rstrip("\n")
    elif is_terminal(sys.stdin):
        password = click.prompt("Password for the keystores", hide_input=True, confirmation_prompt=True, err=True)
    else:
        raise UsageError("the keystores need a password", hint="give --password-file")
    if not password:
        raise UsageError("the password is empty", hint="give a password, or anybody could open the keystores")
    return password


# `quorumkit faucet`.


@click.command()
@click.argument("address")
@click.argument("amount", nargs=-1, required=True)
@directory_option
@click.option(
    "--timeout",
    type=Seconds(min=1),
    default=TIMEOUT,
    show_default=True,
    metavar="SECONDS",
    help="How long to wait for the block.",
)
@json_option
def faucet(address: str, amount: tuple[str, ...], directory: NetworkDirectory, timeout: float, as_json: bool) -> None:
    """Send ether to an account, and wait for the block.

    The ether comes from a node's account, or else from a developer account. Each call sends the amount again.

    \b
    quorumkit faucet 0x70997970C51812dc3A010C7d01b50e0d17dc79C8 10 ether
    """
    from quorumkit.operations.applications.faucet import send_ether
    from quorumkit.operations.network import load_network

    to, wei = _address(address), _wei(" ".join(amount))
    network = load_network(directory)
    with ProgressLine(quiet=as_json) as progress:
        progress("waiting for the block")
        payment = asyncio.run(send_ether(network, to, wei, timeout))
    if as_json:
        print_json(payment.to_json())
    else:
        print_done(
            f"{format_ether(wei)} from {payment.whose} to {to}, which now has {format_ether(payment.balance)} "
            f"(block {payment.block})"
        )


def _address(text: str) -> str:
    try:
        return account_address(text)
    except ValueError as error:
        raise UsageError(str(error)) from None


def _wei(text: str) -> int:
    """Parses an amount, which needs a unit: a bare number could mean ether or wei."""
    wei = parse_wei(text)
    if not re.search("[a-z]$", text, re.IGNORECASE) or not isinstance(wei, int) or not 0 < wei < 2**256:
        raise UsageError(f"{text!r} is not an amount of ether", hint="give it with its unit: 10 ether, 5 gwei, 1 wei")
    return wei
