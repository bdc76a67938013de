"""Measures how a consortium's size and its members' distance change finality, and what a node costs.

    .venv/bin/python benchmarks/members.py [--validators 4 7 13 19] [--round-trips 0 100 250] [--seconds 30]
    .venv/bin/python benchmarks/members.py --links --validators 4 --round-trips 0 100    # see linked.py

Each round starts a network of each size for each engine in turn. For each round trip, all packets between the nodes are
delayed by half of it (`distance.py`). The network then gets five transfers for each period, and then as many private
calls. GoQuorum takes part if QUORUMKIT_GOQUORUM names its binary.

A node's figures are the network's, divided by the number of nodes, during the transfers. Failed rounds are those
of both loads; only bft reports them. A time of `inf` means that transactions were in no block
after 30 s. Where the machine is busy nearly all the time, the times show its limit, so repeat with a longer --period.
"""

from __future__ import annotations

import argparse
import asyncio
import itertools
import math
import sys
import time
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, replace

import psutil

from distance import Distance, enter_namespace
from linked import compare_links
from load import PRIVATE_SPECS, failed_rounds, run_load
from measuring import (
    ENGINES,
    Table,
    engines_here,
    options,
    processes_of,
    processor_seconds,
    ratios,
    rounds_of,
    running_network,
    spread,
)
from quorumkit.errors import QuorumkitError
from quorumkit.loadtest.send import Load
from quorumkit.model.directory import NetworkDirectory

_RATE = 5.0  # transactions for each period
_ACCOUNTS = 20


@dataclass(frozen=True)
class Figures:
    """Result of one network at one round trip."""

    public: float
    """Time in which 95 % of the transfers were final, in seconds."""
    private: float
    """The same for private calls."""
    failed_rounds: int
    traffic: float
    """Kilobytes a second that a node sends."""
    processor: float
    """Percent of a core that a node uses."""
    memory: float
    """A node's PSS, in megabytes."""
    busy: float
    """Percent of the machine's processors that were in use."""


def final_within(directory: NetworkDirectory, load: Load) -> float:
    """Sends a load, and returns the seconds in which 95 % of it were final."""
    try:
        result = asyncio.run(run_load(directory, load))
    except QuorumkitError as error:  # the other sizes still count
        print(error, file=sys.stderr)
        return math.inf
    return math.inf if result.lost else result.latency.p95


def measure(directory: NetworkDirectory, nodes: int, distance: Distance, load: Load) -> Figures:
    """Sends both loads to a running network."""
    failed = failed_rounds(directory)
    began, sent, used = time.monotonic(), distance.bytes_sent, processor_seconds(directory)
    psutil.cpu_percent()  # starts its measurement
    public = final_within(directory, load)
    node_seconds, busy = nodes * (time.monotonic() - began), psutil.cpu_percent()
    sent, used = distance.bytes_sent - sent, processor_seconds(directory) - used
    memory = sum(process.memory_full_info().pss for process in processes_of(directory))
    return Figures(
        public=public,
        private=final_within(directory, replace(load, kind="private")),
        failed_rounds=failed_rounds(directory) - failed,
        traffic=sent / 1e3 / node_seconds,
        processor=100 * used / node_seconds,
        memory=memory / 1e6 / nodes,
        busy=busy,
    )


def run_round(
    engine: str, size: int, distance: Distance, arguments: argparse.Namespace
) -> Iterator[tuple[int, Figures]]:
    """Yields the figures of a new network for each round trip."""
    load = Load(rate=_RATE / arguments.period, seconds=arguments.seconds, accounts=_ACCOUNTS, timeout=30.0)
    with (
        running_network(engine, PRIVATE_SPECS[engine], validators=size) as directory,
        distance.between(port for node in directory.load().nodes for port in node.endpoints.peer_ports),
    ):
        for round_trip in arguments.round_trips:
            distance.set_round_trip(round_trip)
            yield round_trip, measure(directory, size, distance, load)


def print_table(results: dict[tuple[int, int, str], list[Figures]]) -> None:
    """Prints a row for each size, round trip and engine. `results` has the figures of all rounds."""
    table = Table(
        *("validators", "round trip", "engine", "95 % final", "`bft` / this", "95 % final, private", "`bft` / this"),
        *("failed rounds", "a node's traffic", "of a core", "memory (PSS)", "machine busy"),
    )
    for (size, round_trip, engine), rounds in sorted(results.items()):
        ours, is_reference = results[size, round_trip, "bft"], engine != "bft"
        public, private = [each.public for each in rounds], [each.private for each in rounds]
        table.row(
            *(size, f"{round_trip} ms", f"`{engine}`"),
            spread(public, " s"),
            ratios([each.public for each in ours], public) if is_reference else "",
            spread(private, " s"),
            ratios([each.private for each in ours], private) if is_reference else "",
            "" if is_reference else spread([each.failed_rounds for each in rounds]),
            spread([each.traffic for each in rounds], " kB/s"),
            spread([each.processor for each in rounds], " %"),
            spread([each.memory for each in rounds], " MB"),
            spread([round(each.busy) for each in rounds], " %"),
        )


def main() -> None:
    parser = options(__doc__, rounds=3)
    parser.add_argument("--validators", type=int, nargs="+", default=[4, 7, 13, 19], help="(default: 4 7 13 19)")
    parser.add_argument("--round-trips", type=int, nargs="+", default=[0, 100, 250], help="in ms (default: 0 100 250)")
    parser.add_argument("--seconds", type=float, default=30.0, help="duration of each load (default: 30)")
    parser.add_argument("--period", type=int, default=1, help="seconds between blocks (default: 1)")
    parser.add_argument("--links", action="store_true", help="compare members with and without links instead")
    arguments = parser.parse_args()
    if arguments.links and arguments.period != 1:
        parser.error("--period: not with --links")
    enter_namespace()
    distance = Distance()
    engines = [engine for engine in engines_here() if engine in PRIVATE_SPECS]
    for engine in engines:
        ENGINES[engine] = ENGINES[engine].replace("consensus: {", f"consensus: {{period: {arguments.period}, ")
    if arguments.quick:
        arguments.validators, arguments.round_trips, arguments.seconds = [2], [100], 1.0
    if arguments.links:
        compare_links(distance, arguments)
        return
    results: dict[tuple[int, int, str], list[Figures]] = defaultdict(list)
    for _, size, engine in itertools.product(range(rounds_of(arguments)), arguments.validators, engines):
        for round_trip, figures in run_round(engine, size, distance, arguments):
            print(f"{size} validators, {round_trip} ms, {engine}: {figures}", file=sys.stderr)
            results[size, round_trip, engine].append(figures)
    print_table(results)
    ours = (each for (_, _, engine), rounds in results.items() if engine == "bft" for each in rounds)
    if any(math.inf in (each.public, each.private) for each in ours):
        sys.exit("bft did not get all transactions into blocks")


if __name__ == "__main__":
    main()
