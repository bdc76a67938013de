"""Commands: load."""

from __future__ import annotations

import asyncio
import signal
from pathlib import Path
from typing import TYPE_CHECKING

import click

from quorumkit.cli.options import (
    Renamed,
    Seconds,
    WholeRange,
    directory_argument,
    html_option,
    json_option,
    refuse_unused,
)
from quorumkit.cli.output import ProgressLine, print_done, print_json, print_line, print_table, warn
from quorumkit.errors import CorruptFileError, UsageError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.util.text import MAX_DATA_SIZE, read_text

if TYPE_CHECKING:
    from quorumkit.loadtest.report import Latency, Report
    from quorumkit.loadtest.send import Load
    from quorumkit.platforms.nodes import OpenNetwork
    from quorumkit.util.reporting import Progress


_MAX_ACCOUNTS = 500
"""One transaction creates a token balance for each account, and may use at most 16.7 million gas (EIP-7825)."""


@click.command()
@directory_argument
@click.option(
    "--rate",
    type=click.FloatRange(min=0, min_open=True, max=50_000),
    metavar="R",
    help="Transactions per second.  [default: 100]",
)
@click.option("--burst", type=WholeRange(1, 1_000_000), metavar="N", help="Instead of --rate: N transactions at once.")
@click.option("--seconds", type=Seconds(min=0.1), metavar="S", help="How long to send, with --rate.  [default: 10]")
@click.option(
    "--kind",
    type=click.Choice(["transfer", "storage", "erc20", "private"]),
    default="transfer",
    show_default=True,
    help="Ether transfers, calls of a contract that stores a number, token transfers, or "
    "calls of private contracts between two nodes.",
)
@click.option(
    "--accounts",
    type=WholeRange(1, _MAX_ACCOUNTS),
    default=100,
    show_default=True,
    metavar="A",
    help="How many accounts send. They are created for the test.",
)
@click.option(
    "--node",
    "--to",
    "to",
    cls=Renamed,
    multiple=True,
    metavar="NODE",
    help="Send only to this node; can be repeated, or list several with commas.  [default: all]",
)
@click.option(
    "--timeout",
    type=Seconds(min=0, min_open=True),
    metavar="SECONDS",
    help="How long to wait for a node, a party or a block before transactions count as lost.  [default: 20]",
)
@html_option
@click.option(
    "--compare",
    nargs=2,
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    metavar="A.json B.json",
    help="Compare two reports of --json; sends nothing.",
)
@json_option
def load(
    directory: NetworkDirectory,
    rate: float | None,
    burst: int | None,
    seconds: float | None,
    kind: str,
    accounts: int,
    to: tuple[str, ...],
    timeout: float | None,
    html: Path | None,
    compare: tuple[Path, Path] | None,
    as_json: bool,
) -> None:
    """Load-test a network: send transactions, and measure throughput and latency.

    Transactions are sent on schedule, even if nodes respond slowly. Latency is measured from the scheduled time
    until the transaction is in a block, and until that block is final. Ctrl-C stops sending and prints
    the report. Exits with 1 if any transaction is not in a block.

    \b
    quorumkit load --rate 300 --seconds 60 --html load.html
    quorumkit load mynet --burst 10000 --kind storage --node node1 --json > after.json
    quorumkit load --compare before.json after.json
    """
    from quorumkit.operations.network import load_network

    if compare:
        sending = ("directory", "rate", "burst", "seconds", "kind", "accounts", "to", "timeout", "html")
        refuse_unused("with --compare, which sends nothing", *sending)
        _show_comparison(*(_read(path) for path in compare), as_json=as_json)
        return
    requested = _load_from_options(rate, burst, seconds, kind, accounts, to, timeout)
    network = load_network(directory)
    with ProgressLine(quiet=as_json) as progress:
        report = asyncio.run(_until_interrupted(network, requested, progress))
    if html:
        from quorumkit.loadtest.report import page_of

        html.write_text(page_of(report), encoding="utf-8")
    if as_json:
        print_json(report.to_json())
    else:
        _show(report)
        if html:
            print_line(f"curves: {html}")
    if report.interrupted:
        raise click.exceptions.Exit(128 + signal.SIGINT)
    if not report.nothing_lost:
        raise click.exceptions.Exit(1)


def _load_from_options(
    rate: float | None,
    burst: int | None,
    seconds: float | None,
    kind: str,
    accounts: int,
    to: tuple[str, ...],
    timeout: float | None,
) -> Load:
    from quorumkit.loadtest.send import Load

    if burst is not None and (rate is not None or seconds is not None):
        raise UsageError("--burst cannot be combined with --rate or --seconds", hint="leave one of them out")
    names = () if "all" in to else tuple(name.strip() for name in ",".join(to).split(",") if to)
    defaults = Load()
    return Load(
        kind=kind,  # type: ignore[arg-type]  # click has checked it
        rate=None if burst is not None else rate or defaults.rate,
        burst=burst or defaults.burst,
        seconds=seconds or defaults.seconds,
        accounts=accounts,
        to=names,
        timeout=timeout or defaults.timeout,
    )


async def _until_interrupted(network: OpenNetwork, requested: Load, progress: Progress) -> Report:
    """Runs the load test. The first Ctrl-C stops sending, the second ends the command."""
    from quorumkit.loadtest.run import apply_load

    loop, stop = asyncio.get_running_loop(), asyncio.Event()

    def interrupted() -> None:
        loop.remove_signal_handler(signal.SIGINT)
        signal.signal(signal.SIGINT, signal.default_int_handler)
        stop.set()

    loop.add_signal_handler(signal.SIGINT, interrupted)
    return (await apply_load(network, requested, progress, stop)).report


def _read(path: Path) -> Report:
    from quorumkit.loadtest.report import report_of

    try:
        return report_of(read_text(path, max_size=MAX_DATA_SIZE).encode())
    except ValueError as error:
        raise CorruptFileError(
            f"{path}: not a load report ({error})", hint="create one: quorumkit load --json > FILE"
        ) from None


def _show(report: Report) -> None:
    per_second, counts = report.per_second, report.counts
    settled = counts.included if counts.finalized is None else counts.finalized
    print_done(
        f"{settled:.0f} of {counts.sent:.0f} in {'blocks' if counts.finalized is None else 'final blocks'} after "
        f"{report.seconds:g} s: {per_second.included if counts.finalized is None else per_second.finalized:g} a second"
    )
    print_table(
        ["", "OFFERED", "SENT", "ACCEPTED", "INCLUDED", "FINAL"],
        [
            [name, *(_number(value) for value in (c.offered, c.sent, c.accepted, c.included, c.finalized))]
            for name, c in (("total", counts), ("per second", per_second))
        ],
    )
    rows = [(f"to {what}", latency) for what, latency in (("a block", report.inclusion), ("final", report.finality))]
    rows += [(f"to a block, by {name}", node.inclusion) for name, node in report.nodes.items() if len(report.nodes) > 1]
    print_table(
        ["SECONDS", "P50", "P95", "P99", "MAX"], [[name, *_cells(latency)] for name, latency in rows if latency]
    )
    for reason, count in sorted(report.lost.items(), key=lambda item: -item[1]):
        print_line(f"lost: {count}: {reason}")
    sender = report.generator
    if sender.was_the_limit:
        warn(
            f"the sender was {sender.late:.2f} s late and used {sender.cpu:.0%} of a core: this machine was the limit, "
            "so the network may be faster"
        )


def _number(value: float | None) -> str:
    return "-" if value is None else f"{value:g}" if value < 100 else f"{value:.0f}"


def _cells(latency: Latency) -> list[str]:
    return [f"{value:.2f}" for value in (latency.p50, latency.p95, latency.p99, latency.max)]


def _show_comparison(before: Report, after: Report, *, as_json: bool) -> None:
    from quorumkit.loadtest.report import compared

    rows = compared(before, after)
    if as_json:
        print_json([row.to_json() for row in rows])
        return
    print_table(
        ["", "A", "B", "B / A"],
        [
            [row.what, _number(row.before), _number(row.after), "-" if row.ratio is None else f"{row.ratio:.2f}"]
            for row in rows
        ],
    )
