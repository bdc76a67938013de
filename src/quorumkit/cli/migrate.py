"""Command: migrate."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import click

from quorumkit.cli.options import WholeRange, json_option
from quorumkit.cli.output import ProgressLine, print_done, print_json, print_line, print_table
from quorumkit.errors import UsageError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_directory import directory_at
from quorumkit.model.values import account_address

if TYPE_CHECKING:
    from quorumkit.migration.report import ContractResult, Report

_MAX_ROWS = 50


@click.command()
@click.argument("old", type=click.Path(path_type=Path, exists=True))
@click.argument("new", type=click.Path(path_type=Path))
@click.option("--dry-run", is_flag=True, help="Show what would move and what would not. Change nothing.")
@click.option(
    "--height", type=WholeRange(min=0), metavar="BLOCK", help="Move the state after this block.  [default: the newest]"
)
@click.option("--node", metavar="NODE", help="Read the public state from this node.")
@click.option(
    "--use",
    multiple=True,
    metavar="ADDRESS=NODE",
    help="Give this node's version of a private contract to all parties. With an export as OLD: ADDRESS=FILE.",
)
@click.option("--leave", multiple=True, metavar="ADDRESS", help="Leave this private contract behind.")
@click.option(
    "--parties",
    multiple=True,
    metavar="ADDRESS=KEY,KEY",
    help="With an export as OLD: the TM public keys of a contract's parties.",
)
@click.option("--drop-later", is_flag=True, help="Continue although the old network has transactions after the block.")
@json_option
def migrate(
    old: Path,
    new: Path,
    *,
    dry_run: bool,
    height: int | None,
    node: str | None,
    use: Sequence[str],
    leave: Sequence[str],
    parties: Sequence[str],
    drop_later: bool,
    as_json: bool,
) -> None:
    """Move a GoQuorum or Clique network to a new bft network, with its private contracts.

    OLD is the directory of a running network, which is only read; NEW is created and started. If each member runs its
    own node, OLD is a member's file from `export state --private`, and NEW is the directory of its new node. Exits with
    1 if a contract needs a decision or another member. Can be repeated while the old network runs.

    \b
    quorumkit migrate old new --dry-run
    quorumkit migrate old new
    quorumkit migrate ours.state new/nodes/node2
    """
    from quorumkit.migration.member import MemberOptions, import_member
    from quorumkit.migration.network import Options, migrate_network
    from quorumkit.operations.network import load_network

    versions, left = _by_address("--use", use), {parse_address(text) for text in leave}
    with ProgressLine(quiet=as_json) as progress:
        if old.is_dir():
            if parties:
                raise UsageError("--parties: only with an export, as a network directory knows all parties")
            options = Options(height, node, versions, left, drop_later, dry_run)
            source = load_network(directory_at(old))
            source.require_all("migrate DIR", "it moves every member's keys; a member migrates its own export")
            report = migrate_network(source, NetworkDirectory(new), options, progress)
        else:
            if height is not None or node or drop_later:
                raise UsageError("--height, --node and --drop-later: only with a network directory as OLD")
            files = {address: Path(name) for address, name in versions.items()}
            keys = {address: _keys(text) for address, text in _by_address("--parties", parties).items()}
            report = import_member(old, new, MemberOptions(files, keys, left, dry_run), progress)
    if as_json:
        print_json(report.to_json())
    else:
        _print_details(report)
        _print_summary(report, new)
    if not report.ok:
        raise click.exceptions.Exit(1)


def parse_address(text: str) -> str:
    """Returns an address in lower case. Raises UsageError."""
    try:
        return "0x" + account_address(text.strip()).lower().removeprefix("0x")
    except ValueError as error:
        raise UsageError(str(error)) from None


def _by_address(option: str, texts: Sequence[str]) -> dict[str, str]:
    values: dict[str, str] = {}
    for text in texts:
        address, _, value = (part.strip() for part in text.partition("="))
        if not value:
            raise UsageError(f"{option} {text}: expected ADDRESS=VALUE", hint="see quorumkit migrate --help")
        if values.setdefault(parse_address(address), value) != value:
            raise UsageError(f"{option}: {address} has two different values")
    return values


def _keys(text: str) -> list[str]:
    from quorumkit.model.tm_keys import TmKeyError, format_public_key, parse_public_key

    try:
        return [format_public_key(parse_public_key(key)) for key in text.split(",")]
    except TmKeyError as error:
        raise UsageError(f"--parties: {error.message}") from None


def _print_details(report: Report) -> None:
    """Prints the contracts, findings and problems. Contracts that need attention are never cut off."""
    plain = [each for each in report.contracts if each.status in ("ready", "moved") and not each.detail]
    hidden = {each.address for each in plain[_MAX_ROWS:]}
    shown = [each for each in report.contracts if each.address not in hidden]
    if shown:
        rows = [[each.address, each.status, ", ".join(each.parties) or "unknown"] for each in shown]
        print_table(["PRIVATE CONTRACT", "STATUS", "PARTIES"], rows)
    if hidden:
        print_line(f"and {len(hidden)} more; --json lists all")
    for contract in shown:
        _print_contract(contract)
    for finding in report.findings:
        print_line(" ".join(filter(None, ("note:", finding.address, finding.message))))
    for problem in report.problems:
        print_line(f"problem: {problem}")


def _print_contract(contract: ContractResult) -> None:
    if contract.detail or contract.versions:
        print_line(f"{contract.address} {contract.status}: {contract.detail or ''}".rstrip())
    for party, version in (contract.versions or {}).items():
        if version is None:
            print_line(f"  {party}: does not have it, although its deployment was sent there")
        else:
            root, code, nonce = version["storage_root"], version["code_hash"], version["nonce"]
            print_line(f"  {party}: storage root {root[:12]}…, code hash {code[:12]}…, nonce {nonce}")


def _print_summary(report: Report, new: Path) -> None:
    counts = Counter(contract.status for contract in report.contracts)
    what = f"{counts['ready'] + counts['moved']} private contract(s) after block {report.block}"
    if report.state_root:
        what = f"{report.accounts} accounts, {report.slots} public storage slots and {what}"
    if counts["differs"]:
        source = "NODE" if report.state_root else "FILE"
        print_line(
            f"the parties of {counts['differs']} contract(s) disagree: run again with --use ADDRESS={source} or "
            "--leave ADDRESS for each"
        )
    elif counts["waiting"]:
        print_line(f"{counts['waiting']} contract(s) wait for other members: run again after they have imported theirs")
    elif report.ok and report.already_moved:
        print_done(f"nothing to move: an earlier run moved {what} to {new}")
    elif report.ok and report.dry_run and report.state_root and NetworkDirectory(new).exists():
        print_done(f"an earlier run created {new}; another run would move only what it lacks of {what}")
    elif report.ok and report.dry_run:
        print_done(f"{what} would move to {new}")
    elif report.ok:
        dropped = f"; {report.later_transactions} later transaction(s) did not" if report.later_transactions else ""
        print_done(f"{what} moved to {new}, verified by their roots{dropped}")
