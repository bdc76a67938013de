"""Commands: verify, check, doctor."""

from __future__ import annotations

import asyncio
import re
import signal
import sys
from collections.abc import Sequence, Set
from dataclasses import asdict
from datetime import datetime
from typing import TYPE_CHECKING, BinaryIO

import click

from quorumkit.cli.display import show_other_chains, show_verification
from quorumkit.cli.options import Seconds, directory_argument, given_on_command_line, json_option, refuse_unused
from quorumkit.cli.output import ProgressLine, print_done, print_json, print_line, print_table
from quorumkit.errors import NotANetworkError, QuorumkitError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.health import causes_in, label_of, problems_in
from quorumkit.operations.verify import TIMEOUT
from quorumkit.util.reporting import Finding
from quorumkit.util.text import MAX_DATA_SIZE, read_stream

if TYPE_CHECKING:
    from quorumkit.operations.checks.check import Checked, Checker


@click.command()
@directory_argument
@click.option("-w", "--watch", is_flag=True, help="Repeat the check until Ctrl-C or until the network is broken.")
@click.option(
    "--transactions",
    type=click.File("rb"),
    metavar="FILE",
    help="File with hashes of acknowledged transactions, one per line: each must be in a block. `-` is standard input.",
)
@click.option(
    "--timeout",
    type=Seconds(min=0),
    default=10.0,
    show_default=True,
    metavar="SECONDS",
    help="How long to wait for problems that may pass, such as a missing peer.",
)
@json_option
def check(
    directory: NetworkDirectory, transactions: BinaryIO | None, timeout: float, *, watch: bool, as_json: bool
) -> None:
    """Check that a network is consistent: one chain, no lost transactions, all nodes connected.

    Checks that no height has two final blocks, that no final block has disappeared since an earlier check, that all
    nodes are connected, count the same validators and have clocks at most 5 s apart, that every listed transaction is
    in a block, and that only its parties can read private state. Exits with 1 if a check fails, and prints node, height
    and hashes. If the network has private transactions, each check creates a small private contract.

    A member's node compares its chain with those that the other members show, and the command says what it could not
    check.

    \b
    quorumkit check
    quorumkit check mynet --watch
    quorumkit check --transactions sent.txt --timeout 60
    """
    from quorumkit.operations.checks.check import Checker
    from quorumkit.operations.network import load_network

    hashes = _hashes(transactions) if transactions else []
    network = load_network(directory)
    checker = Checker(network, hashes)
    if watch:
        refuse_unused("with --watch, which reports each change at once", "timeout")
        try:
            asyncio.run(_watch(checker, as_json=as_json))
        except KeyboardInterrupt:  # the normal end; the exit code still reports the signal
            raise click.exceptions.Exit(128 + signal.SIGINT) from None
        raise click.exceptions.Exit(1)
    with ProgressLine(quiet=as_json) as progress:
        checked = asyncio.run(checker.check(progress, timeout))
    if as_json:
        print_json({"network": network.spec.name, **checked.to_json()})
    else:
        show_checked(network.spec.name, checked)
    if not checked.ok:
        raise click.exceptions.Exit(1)


def _hashes(transactions: BinaryIO) -> list[str]:
    """Reads transaction hashes: the first word or CSV field of each line, with or without quotes. The first line may be
    a header."""
    text = read_stream(transactions, "--transactions", max_size=MAX_DATA_SIZE)
    text = re.sub(r"""\A\s*["']?[a-z_ ]*hash\b.*""", "", text, flags=re.IGNORECASE)
    hashes = [word.strip("\"'") for line in text.splitlines() for word in re.findall(r"[^\s,;]+", line)[:1]]
    if wrong := next((each for each in hashes if not _is_hash(each)), None):
        raise click.BadParameter(f"{wrong!r} is not a transaction hash", param_hint="--transactions")
    return hashes


def show_checked(name: str, checked: Checked) -> None:
    """Prints the result of a check."""
    if checked.ok:
        found = f"; it contains all {checked.transactions} acknowledged transactions" if checked.transactions else ""
        count = len(checked.nodes)
        who = f"{count} nodes have the same chain" if count > 1 else f"{next(iter(checked.nodes))} has the chain"
        print_done(f"{name}: consistent: {who} up to block {checked.block} ({checked.hash}){found}")
        if checked.others:
            show_other_chains(checked.others)
    else:
        print_line(f"{name}: BROKEN" if checked.is_broken else f"{name}: some checks failed")
        for line in _lines(checked):
            print_line(f"  {line}")
    for text in checked.warnings:
        print_line(f"warning: {text}")


def _lines(checked: Checked) -> list[str]:
    return [
        line
        for violation in checked.breaches
        for line in (
            f"{violation.invariant}: {violation.text}",
            *(f"  {name} has {hash_}" for name, hash_ in violation.hashes.items()),
        )
    ]


async def _watch(checker: Checker, *, as_json: bool) -> None:
    """Prints a line whenever the failing checks change."""
    last: Set[tuple[str, tuple[str, ...]]] | None = None
    async for checked in checker.watch():
        lines = _lines(checked)
        about = {(violation.invariant, violation.nodes) for violation in checked.breaches}
        if about == last and not checked.is_broken:
            continue
        last = about
        if as_json:
            print_json(
                {"time": datetime.now().astimezone().isoformat("T", "seconds"), **checked.to_json()}, one_line=True
            )
        else:
            text = "; ".join(lines) if lines else f"consistent at block {checked.block}"
            print_line(f"{datetime.now():%H:%M:%S}  {'BROKEN: ' if checked.is_broken else ''}{text}")
        sys.stdout.flush()


def _is_hash(text: str) -> bool:
    return len(text) == 66 and text.startswith("0x") and all(digit in "0123456789abcdefABCDEF" for digit in text[2:])


# `quorumkit doctor`.


@click.command()
@directory_argument
@json_option
def doctor(directory: NetworkDirectory, as_json: bool) -> None:
    """Check what this machine lacks, and whether a running network is ready for production.

    For a running network it checks only its engine and runtime; otherwise it also asks Docker and the cluster.
    Shows how to fix each problem. Exits with 1 if the machine lacks something essential, or if a node has a problem
    with which `check` fails. Notes about production do not change the exit code, as a network for tests needs none of
    it; docs/how-to/before-production.md explains them.

    \b
    quorumkit doctor
    quorumkit doctor ledger
    """
    from quorumkit.operations.checks.doctor import look_at_network, run_checks
    from quorumkit.operations.checks.readiness import check_readiness

    unchecked = []
    try:
        network, statuses = look_at_network(directory)
        readiness = asyncio.run(check_readiness(network, statuses))
    except (QuorumkitError, OSError) as error:
        if given_on_command_line("directory"):  # a network that the user has named must run
            raise
        network, statuses, readiness = None, [], []
        if not isinstance(error, NotANetworkError):
            unchecked = [Finding("network", "note", str(error), getattr(error, "hint", None))]
    findings = [*run_checks(statuses, only_for=network.spec if network else None), *unchecked]
    missing = [finding for finding in findings if finding.verdict == "missing"]
    whole = network is None or network.controls_all
    problems = [(status, each) for status, each in problems_in(statuses) if not (whole and status.state == "removed")]
    is_ok = not missing and all(problem.warning for _, problem in problems)
    if as_json:
        more = {"production": [finding.to_json() for finding in readiness]} if readiness else {}
        if problems:
            more["problems"] = [{"node": status.name, **asdict(problem)} for status, problem in problems]
        print_json({"ok": is_ok, "findings": [finding.to_json() for finding in findings], **more})
    else:
        _show_findings("CHECK", findings)
        if readiness:
            print_line("")
            _show_findings("BEFORE PRODUCTION", readiness)
        if problems:
            print_line("")
        for status, problem in causes_in([each for each in statuses if not (whole and each.state == "removed")]):
            print_line(f"{'warning' if problem.warning else 'PROBLEM'}: {label_of(status)}: {problem}")
    raise click.exceptions.Exit(0 if is_ok else 1)


def _show_findings(title: str, findings: Sequence[Finding]) -> None:
    marks = {"ok": "ok", "note": "note", "missing": "MISSING"}
    print_table(["", title, "RESULT"], [[marks[each.verdict], each.subject, each.text] for each in findings])
    for finding in findings:
        if finding.advice:
            print_line(f"{finding.subject}: {finding.advice}")


# `quorumkit verify`.


@click.command()
@directory_argument
@click.option(
    "--rpc",
    "urls",
    metavar="URL",
    multiple=True,
    help="Instead of DIR: a node's JSON-RPC URL, for each node. The first sends. Waits for nodes that are not up yet.",
)
@click.option(
    "--health",
    "health_urls",
    metavar="URL",
    multiple=True,
    help="With --rpc, in the same order: each node program's --health URL, for its transaction manager's key.",
)
@click.option(
    "--always-for",
    metavar="URL",
    multiple=True,
    help="With --rpc: the URL of a node in transaction_manager.always_for, which reads every private contract.",
)
@click.option("--timeout", type=Seconds(min=1), default=TIMEOUT, show_default=True, metavar="SECONDS")
@json_option
def verify(
    directory: NetworkDirectory,
    urls: tuple[str, ...],
    health_urls: tuple[str, ...],
    always_for: tuple[str, ...],
    as_json: bool,
    timeout: float,
) -> None:
    """Verify that a network works: create a contract through node 1 and read it from every node.

    Deploys `storage` with the value 42, reads it from every node at the same block, and compares that block's hash on
    all. With transaction managers, also creates a private contract from node 1 to node 2, which only these two may be
    able to read. Exits with 1 if any result differs. Works under load, and does not disturb other users' transactions.

    A member verifies its own node, with a private contract that it shares with nobody, and compares the block with
    the other members.

    \b
    quorumkit verify mynet
    quorumkit verify --rpc http://node1:8545 --rpc http://node2:8545
    """
    from quorumkit.operations.network import load_network
    from quorumkit.operations.verify import verify_network, verify_urls

    with ProgressLine(quiet=as_json) as progress:
        if urls or health_urls or always_for:
            refuse_unused("with --rpc, which names the nodes", "directory")
            verification = asyncio.run(verify_urls(urls, health_urls, progress, timeout, always_for=always_for))
        else:
            network = load_network(directory)
            verification = asyncio.run(verify_network(network, progress, timeout))
    if as_json:
        print_json(verification.to_json())
    else:
        show_verification(verification)
    if not verification.ok:
        raise click.exceptions.Exit(1)
