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
    batch     a light load, while 500 accounts send --count transfers at once through one node
    absent    a light load for --steady-seconds, while one validator is stopped

The light load is ten transfers a second from 20 accounts. Its time is also given as a multiple of its undisturbed time
on the same network.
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

from measuring import (
    ENGINES,
    Table,
    engines_here,
    options,
    processor_seconds,
    quorumkit,
    rounds_of,
    running_network,
    spread,
)
from quorumkit.engines.bft.cometbft import CometRpc
from quorumkit.engines.bft.paths import RPC_SOCKET
from quorumkit.errors import QuorumkitError
from quorumkit.ethereum.rpc import Rpc
from quorumkit.loadtest.report import Latency
from quorumkit.loadtest.run import WHAT, LoadTestResult, apply_load
from quorumkit.loadtest.send import Load
from quorumkit.model.directory import NetworkDirectory
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.reporting import Progress, silent
from quorumkit.util.tasks import background_tasks

CASES = ("burst", "storage", "steady", "overload", "private", "alone", "batch", "absent")

_STEADY_RATE = 300.0
_LIGHT = Load(rate=10.0, seconds=600.0, accounts=20, to=("node2",), timeout=60.0)
_BATCH_ACCOUNTS = 500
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
    failed_rounds: int = 0
    """Rounds without a block; only counted for a batch on bft."""


class Start:
    """Notes when a load of transfers has prepared its accounts and begins to send."""

    def __init__(self) -> None:
        self.time = 0.0
        self.has_come = asyncio.Event()

    def see(self, text: str, *_: int | None) -> None:
        """Takes the load's progress."""
        if text.startswith(f"sending {WHAT['transfer']}") and not self.has_come.is_set():
            self.time = time.monotonic()
            self.has_come.set()


def failed_rounds(directory: NetworkDirectory) -> int:
    """Returns the number of rounds without a block in a bft chain; 0 for other engines. Reads each height's round, as
    a node's own count misses short rounds."""
    socket = directory.node("node1") / RPC_SOCKET

    async def count() -> int:
        comet = CometRpc(socket)
        status = await comet.status()
        commits = [await comet.call("commit", height=str(each)) for each in range(status.oldest, status.height + 1)]
        return sum(int(each["signed_header"]["commit"]["round"]) for each in commits)

    return asyncio.run(count()) if socket.exists() else 0


async def run_load(directory: NetworkDirectory, load: Load, progress: Progress = silent) -> Run:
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
        result = await apply_load(network, load, progress)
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


async def run_beside_light_loads(directory: NetworkDirectory, batch: Load) -> dict[str, Run]:
    """Sends a batch of transfers through node1, and a light load through each of node1 and node2. Returns the batch's
    result, and the same with the latency of each light load's transactions that were due during the batch."""
    network, stop = OpenNetwork(directory, directory.read_spec()), asyncio.Event()
    nodes = {"other node": "node2", "same node": "node1"}
    starts = {name: Start() for name in (*nodes, "batch")}
    lights = asyncio.gather(
        *(apply_load(network, replace(_LIGHT, to=(node,)), starts[name].see, stop) for name, node in nodes.items())
    )
    try:
        ready = asyncio.gather(*(starts[name].has_come.wait() for name in nodes))
        await asyncio.wait([ready, lights], return_when=asyncio.FIRST_COMPLETED)
        if lights.done():  # with an error
            await lights
        runs = {"batch": await run_load(directory, batch, starts["batch"].see)}
    finally:
        ended = time.monotonic()
        stop.set()
        results = await lights
    for name, result in zip(nodes, results, strict=True):
        first, last = starts["batch"].time - starts[name].time, ended - starts[name].time
        during = [one for one in result.transactions if first <= one.due <= last]
        # A transaction that is in no block has waited at least until the batch ended.
        latency = Latency.of((one.final or one.included or last) - one.due for one in during)
        if latency is None:
            raise QuorumkitError("no transaction of the light load was due during the batch")
        runs[name] = replace(runs["batch"], latency=latency)
    return runs


def run_disturbances(engine: str, arguments: argparse.Namespace) -> Iterator[tuple[str, Run]]:
    """Yields the results of the light load: undisturbed, and in the cases `batch` and `absent`."""
    light = replace(_LIGHT, seconds=arguments.steady_seconds)
    with running_network(engine, _PUBLIC_SPEC) as directory:
        yield "light", asyncio.run(run_load(directory, light))
        if "batch" in arguments.cases:
            batch = Load(rate=None, burst=arguments.count, accounts=_BATCH_ACCOUNTS, to=("node1",), timeout=60.0)
            before = failed_rounds(directory)
            runs = asyncio.run(run_beside_light_loads(directory, batch))
            runs["batch"] = replace(runs["batch"], failed_rounds=failed_rounds(directory) - before)
            yield from runs.items()
        if "absent" in arguments.cases:
            quorumkit("node", "stop", "node4", "-d", directory.path)
            yield "absent", asyncio.run(run_load(directory, light))


def run_round(engine: str, arguments: argparse.Namespace) -> Iterator[tuple[str, Run]]:
    """Yields the result of each chosen case that the engine supports."""
    cases = {case for case in arguments.cases if engine == "bft" or case not in {"overload", "alone"}}
    burst = Load(rate=None, burst=arguments.count, timeout=60.0)
    steady = replace(burst, rate=_STEADY_RATE, seconds=arguments.steady_seconds)
    if cases & {"burst", "storage", "steady", "overload"}:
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
    if cases & {"batch", "absent"}:
        yield from run_disturbances(engine, arguments)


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

    def light_rows(title: str, case: str) -> None:
        row(title, case, lambda run: run.latency.p95, " s")
        times = {key: [run.latency.p95 for run in runs[key]] for key in itertools.product(engines, (case, "light"))}
        if any(cells := [_ratio(times[engine, case], times[engine, "light"]) for engine in engines]):
            table.row("… times the undisturbed time", *cells, *[""] * len(others))

    row(f"burst of {arguments.count:,} transfers: a second", "burst", lambda run: run.rate, ratio=True)
    row("… longest time without a block", "burst", lambda run: run.longest_pause, " s")
    row("… empty blocks", "burst", lambda run: run.blocks.count(0))
    row("… processor time of a node for a transfer", "burst", lambda run: run.processor_time, " µs")
    row(f"burst of {arguments.count:,} contract calls: a second", "storage", lambda run: run.rate, ratio=True)
    row(f"burst of {arguments.private_count:,} private calls: a second", "private", lambda run: run.rate, ratio=True)
    row("… longest time without a block", "private", lambda run: run.longest_pause, " s")
    row(
        "… half are final after this part of the time",
        "private",
        lambda run: 100 * run.latency.p50 / run.latency.max,
        " %",
    )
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
    row("light load: 95 % final", "light", lambda run: run.latency.p95, " s")
    light_rows(f"… while another member sends {arguments.count:,} transfers", "other node")
    light_rows("… while other accounts of the same node send them", "same node")
    light_rows("… while one validator is stopped", "absent")
    row("that batch: a second", "batch", lambda run: run.rate, ratio=True)
    row("… longest time without a block", "batch", lambda run: run.longest_pause, " s")
    if batches := runs["bft", "batch"]:
        cells = [spread([run.failed_rounds for run in batches]) if engine == "bft" else "" for engine in engines]
        table.row("… failed rounds", *cells, *[""] * len(others))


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
    parser.add_argument("--steady-seconds", type=float, default=15.0, help="duration of even loads (default: 15)")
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
                summary = f"{run.rate:.0f} a second, 95 % after {run.latency.p95:.1f} s, {run.lost} lost"
                summary += f", blocks of {list(run.blocks)}"
                print(f"round {number}, {engine}, {case}: {summary}", file=sys.stderr)
        except QuorumkitError as error:
            failures.append(f"round {number}, {engine}: {error.message}")
    print_table(runs, arguments)
    if failures:
        sys.exit("\n".join(failures))


if __name__ == "__main__":
    main()
