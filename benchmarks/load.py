"""Measures how many transactions a network takes, how soon they are final, and how it behaves under overload.

    .venv/bin/python benchmarks/load.py [--rounds 5] [--cases burst,private] [--engines bft,goquorum]

Each round starts a new network of four validators for each engine in turn, with one block a second. The sender shares
the processors. A transaction counts once it is in a final block; with Clique, in the newest block. GoQuorum takes part
if QUORUMKIT_GOQUORUM names its binary.

Cases:
    burst     --count transfers at once
    storage   --count calls of a contract at once
    steady    300 transfers a second for --steady-seconds
    overload  twice the rate of the burst before it, for --seconds (bft only)
    private   --private-count private calls at once, from before a node has the payload
    alone     the burst on one validator (bft only)
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import itertools
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace

from measuring import ENGINES, Table, engines_here, options, processor_seconds, rounds_of, running_network, spread
from quorumkit.errors import QuorumkitError
from quorumkit.ethereum.rpc import Rpc
from quorumkit.loadtest.report import Latency
from quorumkit.loadtest.run import LoadTestResult, apply_load
from quorumkit.loadtest.send import Load
from quorumkit.model.directory import NetworkDirectory
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.reporting import silent
from quorumkit.util.tasks import background_tasks

CASES = ("burst", "storage", "steady", "overload", "private", "alone")

_STEADY_RATE = 300.0
_PUBLIC_SPEC = "genesis: {gas_limit: 1000000000}"
PRIVATE_SPECS = {"bft": "transaction_manager: {}", "goquorum": ""}
"""Spec for private calls, by engine. It keeps the default gas limit: with a higher limit, GoQuorum makes only empty
blocks."""


@dataclass(frozen=True)
class Run:
    """Result of one load on one network."""

    rate: float
    """Final transactions a second."""
    latency: Latency
    longest_pause: float
    """Longest time between two blocks, in seconds."""
    blocks: Sequence[int]
    """Number of transactions in each block, from the load's first block to its last."""
    lost: int
    """Number of transactions that a node accepted, and that are in no block."""
    processor_time: float
    """Processor time of a node for each transaction, in microseconds."""


async def run_load(directory: NetworkDirectory, load: Load) -> Run:
    """Sends a load, and follows the first node's blocks meanwhile."""
    network = OpenNetwork(directory, directory.read_spec())
    first = network.plan.nodes[0]
    seen: dict[int, float] = {}

    async def follow() -> None:
        async with await network.connect(first) as rpc, contextlib.aclosing(rpc.heads()) as heads:
            async for head in heads:
                for number in range(max(seen, default=head - 1) + 1, head + 1):
                    seen[number] = time.monotonic()

    used = processor_seconds(directory)
    async with background_tasks(follow()):
        result = await apply_load(network, load, silent)
    used = processor_seconds(directory) - used
    report = result.report
    latency = report.finality or report.inclusion
    if latency is None:
        raise QuorumkitError("no transaction got into a block")
    async with await network.connect(first) as rpc:
        numbers = await _block_numbers(rpc, result)
        blocks = [int(await rpc.call("eth_getBlockTransactionCountByNumber", hex(each)), 16) for each in numbers]
    times = [seen[number] for number in range(numbers.start - 1, numbers.stop) if number in seen]
    return Run(
        rate=report.per_second.finalized or report.per_second.included,
        latency=latency,
        longest_pause=max((later - earlier for earlier, later in itertools.pairwise(times)), default=0.0),
        blocks=blocks,
        lost=int(report.counts.accepted - report.counts.included),
        processor_time=1e6 * used / report.counts.included / len(network.plan.nodes),
    )


async def _block_numbers(rpc: Rpc, result: LoadTestResult) -> range:
    """Returns the blocks from the first to the last that has a transaction of the load."""
    included = sorted((one.included, one.hash) for one in result.transactions if one.included is not None)
    first, last = [await rpc.call("eth_getTransactionByHash", name) for _, name in (included[0], included[-1])]
    return range(int(first["blockNumber"], 16), int(last["blockNumber"], 16) + 1)


def run_round(engine: str, arguments: argparse.Namespace) -> Iterator[tuple[str, Run]]:
    """Yields the result of each chosen case that the engine supports."""
    cases = {case for case in arguments.cases if engine == "bft" or case not in {"overload", "alone"}}
    burst = Load(rate=None, burst=arguments.count, timeout=60.0)
    steady = replace(burst, rate=_STEADY_RATE, seconds=arguments.steady_seconds)
    if cases - {"private", "alone"}:
        with running_network(engine, _PUBLIC_SPEC) as directory:
            if "steady" in cases:
                yield "steady", asyncio.run(run_load(directory, steady))
            if cases & {"burst", "overload"}:
                best = asyncio.run(run_load(directory, burst))
                yield "burst", best
                if "overload" in cases:
                    overload = replace(burst, rate=2 * best.rate, seconds=arguments.seconds)
                    yield "overload", asyncio.run(run_load(directory, overload))
            if "storage" in cases:
                yield "storage", asyncio.run(run_load(directory, replace(burst, kind="storage")))
    if "private" in cases and engine in PRIVATE_SPECS:
        with running_network(engine, PRIVATE_SPECS[engine]) as directory:
            calls = replace(burst, kind="private", burst=arguments.private_count)
            yield "private", asyncio.run(run_load(directory, calls))
    if "alone" in cases:
        with running_network(engine, _PUBLIC_SPEC, validators=1) as directory:
            yield "alone", asyncio.run(run_load(directory, burst))


def print_table(runs: dict[tuple[str, str], list[Run]], arguments: argparse.Namespace) -> None:
    """Prints a row for each figure. `runs` has the results of all rounds, by engine and case."""
    first, *others = engines = arguments.engines
    compared = [f"`{first}` / `{other}`" for other in others]
    table = Table(f"four validators, rounds: {arguments.rounds}", *(f"`{engine}`" for engine in engines), *compared)

    def row(title: str, case: str, figure: Callable[[Run], float], unit: str = "", *, ratio: bool = False) -> None:
        values = {engine: [figure(run) for run in runs[engine, case]] for engine in engines}
        if any(values.values()):
            cells = [spread(values[engine], unit) if values[engine] else "" for engine in engines]
            table.row(title, *cells, *(_ratio(values[first], values[other]) if ratio else "" for other in others))

    row(f"burst of {arguments.count:,} transfers: a second", "burst", lambda run: run.rate, ratio=True)
    row("… longest time without a block", "burst", lambda run: run.longest_pause, " s")
    row("… empty blocks", "burst", lambda run: run.blocks.count(0))
    row("… processor time of a node for a transfer", "burst", lambda run: run.processor_time, " µs")
    row(f"burst of {arguments.count:,} contract calls: a second", "storage", lambda run: run.rate, ratio=True)
    row(f"burst of {arguments.private_count:,} private calls: a second", "private", lambda run: run.rate, ratio=True)
    steady = f"{_STEADY_RATE:g} transfers a second for {arguments.steady_seconds:g} s"
    row(f"{steady}: 50 % final", "steady", lambda run: run.latency.p50, " s")
    row("… 95 % final", "steady", lambda run: run.latency.p95, " s")
    row("… processor time of a node for a transfer", "steady", lambda run: run.processor_time, " µs")
    row(f"twice the burst's rate for {arguments.seconds:g} s: a second", "overload", lambda run: run.rate)
    if overloads := runs["bft", "overload"]:
        shares = [100 * run.rate / burst.rate for run, burst in zip(overloads, runs["bft", "burst"], strict=False)]
        cells = [spread(shares, " %") if engine == "bft" else "" for engine in engines]
        table.row("… of the burst's rate", *cells, *[""] * len(others))
    row("… longest time without a block", "overload", lambda run: run.longest_pause, " s")
    row("… empty blocks", "overload", lambda run: run.blocks.count(0))
    row("… accepted, and in no block", "overload", lambda run: run.lost)
    row(f"one validator, burst of {arguments.count:,} transfers: a second", "alone", lambda run: run.rate)


def _ratio(ours: Sequence[float], other: Sequence[float]) -> str:
    """Returns the ratios round by round; nothing if an engine lacks a round."""
    if not ours or len(ours) != len(other):
        return ""
    return spread([one / reference for one, reference in zip(ours, other, strict=True)])


def _some_of(known: Sequence[str]) -> Callable[[str], list[str]]:
    def parse(text: str) -> list[str]:
        if unknown := set(text.split(",")) - set(known):
            raise argparse.ArgumentTypeError(f"unknown: {', '.join(sorted(unknown))}; choose from {', '.join(known)}")
        return text.split(",")

    return parse


def main() -> None:
    parser = options(__doc__, rounds=5)
    parser.add_argument("--count", type=int, default=10_000, help="transactions of a burst (default: 10000)")
    parser.add_argument("--private-count", type=int, default=3000, help="private calls of a burst (default: 3000)")
    parser.add_argument("--seconds", type=float, default=60.0, help="duration of the overload (default: 60)")
    parser.add_argument("--steady-seconds", type=float, default=15.0, help="duration of `steady` (default: 15)")
    parser.add_argument("--cases", type=_some_of(CASES), default=CASES, help="separated by commas (default: all)")
    parser.add_argument(
        "--engines", type=_some_of([*ENGINES]), default=engines_here(), help="separated by commas (default: all)"
    )
    arguments = parser.parse_args()
    arguments.rounds = rounds_of(arguments)
    if arguments.quick:
        arguments.count, arguments.private_count = 200, 100
        arguments.seconds = arguments.steady_seconds = 2.0
    runs: dict[tuple[str, str], list[Run]] = defaultdict(list)
    failures = []
    for number, engine in itertools.product(range(1, arguments.rounds + 1), arguments.engines):
        try:
            for case, run in run_round(engine, arguments):
                runs[engine, case].append(run)
                summary = f"{run.rate:.0f} a second, {run.lost} lost, blocks of {list(run.blocks)}"
                print(f"round {number}, {engine}, {case}: {summary}", file=sys.stderr)
        except QuorumkitError as error:
            failures.append(f"round {number}, {engine}: {error.message}")
    print_table(runs, arguments)
    if failures:
        sys.exit("\n".join(failures))


if __name__ == "__main__":
    main()
