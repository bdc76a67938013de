"""Command: migrate."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from quorumkit.cli.options import Seconds, WholeRange, json_option, refuse_unused
from quorumkit.cli.output import ProgressLine, print_done, print_json, print_line, print_table
from quorumkit.cli.reader import work_in
from quorumkit.errors import UsageError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_directory import NodeDirectory, directory_at
from quorumkit.model.values import account_address

if TYPE_CHECKING:
    from quorumkit.migration.report import ContractResult, Finding, Report
    from quorumkit.migration.times import TimeChoices
    from quorumkit.platforms.nodes import OpenNetwork

_MAX_ROWS = 50
_TIMEOUT = 3600.0  # seconds


def time_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Adds the options that `time_choices` reads."""
    keep = click.option(
        "--keep-times", multiple=True, metavar="ADDRESS", help="From raft: move this contract's slots as they are."
    )
    convert = click.option(
        "--convert-times",
        multiple=True,
        metavar="ADDRESS=SLOT,SLOT",
        help="From raft: convert these slots of a contract from nanoseconds to seconds. SLOT@OFFSET names eight "
        "packed bytes, and `all` every whole slot that looks like a time.",
    )
    return convert(keep(command))


def time_choices(convert: Sequence[str], keep: Sequence[str]) -> TimeChoices:
    """Parses the values of `time_options`. Raises UsageError."""
    from quorumkit.migration.times import ALL, Place, TimeChoices

    def places(text: str) -> list[str]:
        return sorted({ALL if each.strip().lower() == ALL else str(Place.parse(each)) for each in text.split(",")})

    chosen = {address: places(text) for address, text in _by_address("--convert-times", convert).items()}
    return TimeChoices(chosen, sorted({parse_address(text) for text in keep}))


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
    metavar="ADDRESS=PARTY,PARTY",
    help="With an export as OLD: a contract's other parties, as members' names or TM public keys.",
)
@time_options
@click.option(
    "--first-block",
    type=WholeRange(min=1),
    metavar="NUMBER",
    help="Number of the first new block.  [default: the next after the old chain's]",
)
@click.option(
    "--timeout",
    type=Seconds(min=0),
    metavar="SECONDS",
    help="With an export as OLD: how long to wait for the other members.  "
    "[default: an hour; 0 if NEW is a node's directory]",
)
@click.option("--drop-later", is_flag=True, help="Continue although the old network has transactions after the block.")
@click.option(
    "--history",
    multiple=True,
    type=click.Path(path_type=Path, exists=True, dir_okay=False),
    metavar="FILE",
    help="With an export as OLD: a file of your own `export history`. Its blocks are not checked again.",
)
@click.option("--prepare", is_flag=True, help="Only export the history so far, while the applications still run.")
@click.option("--no-history", is_flag=True, help="Leave the old blocks, receipts and logs behind.")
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
    convert_times: Sequence[str],
    keep_times: Sequence[str],
    first_block: int | None,
    timeout: float | None,
    drop_later: bool,
    history: Sequence[Path],
    prepare: bool,
    no_history: bool,
    as_json: bool,
) -> None:
    """Move a GoQuorum or Clique network to a new bft network, with its private contracts.

    OLD is the directory of a running network, which is only read; NEW is created and started. If each member runs its
    own node, OLD is a member's file from `export state --private`, and NEW is its directory of the new network;
    the command then waits until the other members have run theirs. Exits with 1 if a contract needs a decision, or
    still waits. Safe to repeat.

    \b
    quorumkit migrate old new --dry-run
    quorumkit migrate old new --prepare
    quorumkit migrate old new
    quorumkit migrate ours.state ledger --history public.history --history ours.history
    """
    from quorumkit.migration.member import MemberOptions, import_member
    from quorumkit.migration.network import Options, migrate_network
    from quorumkit.operations.network import load_network

    if old.is_dir():
        refuse_unused("with a network directory as OLD, whose history moves by itself", "history")
    else:
        refuse_unused("with an export as OLD: see `export history`", "prepare", "no_history")
    if prepare:
        _prepare(old, new, node, as_json=as_json)
        return
    versions, left = _by_address("--use", use), {parse_address(text) for text in leave}
    times = time_choices(convert_times, keep_times)
    with ProgressLine(quiet=as_json) as progress:
        if old.is_dir():
            if parties or timeout is not None:
                raise UsageError("--parties and --timeout: only with an export, as a network directory has all parties")
            options = Options(height, node, versions, left, drop_later, dry_run, first_block, times, not no_history)
            report = migrate_network(_old_network(old), NetworkDirectory(new), options, progress)
        else:
            if height is not None or node or drop_later or first_block:
                raise UsageError(
                    "--height, --node, --first-block and --drop-later: only with a network directory as OLD"
                )
            directory = directory_at(new)
            work_in(directory)
            if timeout is None:  # scripts that name a node's directory run the members in turn, and repeat
                timeout = 0.0 if isinstance(directory, NodeDirectory) else _TIMEOUT
            files = {address: Path(name) for address, name in versions.items()}
            keys = {address: text.split(",") for address, text in _by_address("--parties", parties).items()}
            report = import_member(
                old,
                load_network(directory),
                MemberOptions(files, keys, left, times, dry_run, timeout, history),
                progress,
            )
    if as_json:
        print_json(report.to_json())
    else:
        _print_details(report)
        _print_summary(report, new)
    if not report.ok:
        raise click.exceptions.Exit(1)


def _old_network(path: Path) -> OpenNetwork:
    from quorumkit.operations.network import load_network

    if not directory_at(path).exists():
        raise UsageError(
            f"{path} is no network directory of Quorumkit",
            hint="to move any other GoQuorum network, each member exports its node with "
            "`export state --rpc`: see docs/how-to/leave-goquorum.md",
        )
    network = load_network(directory_at(path))
    network.require_all("migrate DIR", "it moves every member's keys; a member migrates its own export")
    return network


def _prepare(old: Path, new: Path, node: str | None, *, as_json: bool) -> None:
    from quorumkit.migration.network import prepare_migration

    others = click.get_current_context().params.keys() - {"old", "new", "node", "prepare", "as_json"}
    refuse_unused("with --prepare, which only exports the history", *sorted(others))
    with ProgressLine(quiet=as_json) as progress:
        block = prepare_migration(_old_network(old), NetworkDirectory(new), node, progress)
    if as_json:
        print_json({"ok": True, "block": block})
    else:
        print_done(f"the history up to block {block} is ready, so the migration to {new} reads only later blocks")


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


def print_findings(findings: Sequence[Finding]) -> None:
    for finding in findings:
        print_line(" ".join(filter(None, ("note:", finding.address, finding.message))))


def filler_words(first_block: int) -> str:
    """Says what it costs to continue the block numbers."""
    from quorumkit.migration.new_network import filler_cost

    size, seconds = filler_cost(first_block)
    return (
        f"block numbers continue with {first_block}: each node first writes filler blocks, which takes about "
        f"{max(1, seconds)} s and {max(1, size // 10**6)} MB"
    )


def _print_details(report: Report) -> None:
    """Prints the contracts, findings and problems. Contracts that need attention are never cut off."""
    plain = [each for each in report.contracts if each.status in ("ready", "moved") and not each.detail]
    hidden = {each.address for each in plain[_MAX_ROWS:]}
    shown = [each for each in report.contracts if each.address not in hidden]
    if shown:
        parties = [", ".join(report.names.get(party, party) for party in each.parties) for each in shown]
        rows = [[each.address, each.status, names or "unknown"] for each, names in zip(shown, parties, strict=True)]
        print_table(["PRIVATE CONTRACT", "STATUS", "PARTIES"], rows)
    if hidden:
        print_line(f"and {len(hidden)} more; --json lists all")
    for contract in shown:
        _print_contract(contract)
    print_findings(report.findings)
    if report.dry_run and report.first_block and report.filler_bytes:
        print_line(filler_words(report.first_block))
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
    from quorumkit.migration.times import undecided_words

    if report.undecided_times:
        print_line(undecided_words(report.undecided_times))
    counts = Counter(contract.status for contract in report.contracts)
    what = f"{counts['ready'] + counts['moved']} private contract(s) after block {report.block}"
    if report.state_root:
        what = f"{report.accounts} accounts, {report.slots} public storage slots and {what}"
    if counts["differs"]:
        choices = "NODE" if report.state_root else "FILE, --parties ADDRESS=PARTY,PARTY"
        print_line(
            f"the parties of {counts['differs']} contract(s) disagree: run again with --use ADDRESS={choices} or "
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
        past = ", with the history" if report.history else ""
        print_done(f"{what} moved to {new}, verified by their roots{past}{dropped}")
