"""Measures how a consortium's size and its members' distance change finality, and what a node costs.

    .venv/bin/python benchmarks/members.py [--validators 4 7 13 19] [--round-trips 0 100 250] [--seconds 30]

Each round starts a network of each size for each engine in turn, with one block a second. For each round trip,
`quorumkit fault delay` delays all traffic between the nodes by half of it. The network then gets five transfers a
second, and then five private calls a second. GoQuorum takes part if QUORUMKIT_GOQUORUM names its binary.

A node's figures are the network's, divided by the number of nodes, during the transfers. Traffic is all that crosses
the loopback interface, so the machine must be otherwise idle. Processor time includes the work of delaying. Failed
rounds are those that the first node saw during both loads; only bft reports them.
"""

from __future__ import annotations

import argparse
import asyncio
import itertools
import json
import time
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, replace

import psutil

from load import PRIVATE_SPECS, run_load
from measuring import (
    QUORUMKIT,
    Table,
    engines_here,
    options,
    processes_of,
    processor_seconds,
    quorumkit,
    ratios,
    rounds_of,
    run,
    running_network,
    spread,
)
from quorumkit.errors import QuorumkitError
from quorumkit.loadtest.send import Load
from quorumkit.model.directory import NetworkDirectory

_RATE = 5.0  # transactions a second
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


def failed_rounds(directory: NetworkDirectory) -> int:
    """Returns the number of rounds without a block that the first node has seen since its start."""
    first = json.loads(run(*QUORUMKIT, "status", directory.path, "--json"))["nodes"][0]
    return sum(first["figures"].get("missed_turns_total", {}).values())


def final_within(directory: NetworkDirectory, load: Load) -> float:
    """Sends a load, and returns the seconds in which 95 % of it were final."""
    result = asyncio.run(run_load(directory, load))
    if result.lost:
        raise QuorumkitError(f"{result.lost} transactions are in no block")
    return result.latency.p95


def loopback_bytes() -> int:
    return int(psutil.net_io_counters(pernic=True)["lo"].bytes_sent)


def measure(directory: NetworkDirectory, nodes: int, seconds: float) -> Figures:
    """Sends both loads to a running network."""
    load, failed = Load(rate=_RATE, seconds=seconds, accounts=_ACCOUNTS, timeout=60.0), failed_rounds(directory)
    began, sent, used = time.monotonic(), loopback_bytes(), processor_seconds(directory)
    public = final_within(directory, load)
    node_seconds = nodes * (time.monotonic() - began)
    sent, used = loopback_bytes() - sent, processor_seconds(directory) - used
    memory = sum(process.memory_full_info().pss for process in processes_of(directory))
    return Figures(
        public=public,
        private=final_within(directory, replace(load, kind="private")),
        failed_rounds=failed_rounds(directory) - failed,
        traffic=sent / 1e3 / node_seconds,
        processor=100 * used / node_seconds,
        memory=memory / 1e6 / nodes,
    )


def run_round(engine: str, size: int, arguments: argparse.Namespace) -> Iterator[tuple[int, Figures]]:
    """Yields the figures of a new network for each round trip."""
    names = [f"node{number}" for number in range(1, size + 1)]
    with running_network(engine, PRIVATE_SPECS[engine], validators=size) as directory:
        for round_trip in sorted(arguments.round_trips):  # each delay replaces the one before
            if round_trip:
                quorumkit("fault", "delay", *names, "--latency", str(round_trip // 2), "--dir", directory.path)
            yield round_trip, measure(directory, size, arguments.seconds)


def print_table(results: dict[tuple[int, int, str], list[Figures]]) -> None:
    """Prints a row for each size, round trip and engine. `results` has the figures of all rounds."""
    table = Table(
        *("validators", "round trip", "engine", "95 % final", "`bft` / this", "95 % final, private", "`bft` / this"),
        *("failed rounds", "a node's traffic", "of a core", "memory (PSS)"),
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
        )


def main() -> None:
    parser = options(__doc__, rounds=3)
    parser.add_argument("--validators", type=int, nargs="+", default=[4, 7, 13, 19], help="(default: 4 7 13 19)")
    parser.add_argument("--round-trips", type=int, nargs="+", default=[0, 100, 250], help="in ms (default: 0 100 250)")
    parser.add_argument("--seconds", type=float, default=30.0, help="duration of each load (default: 30)")
    arguments = parser.parse_args()
    engines = [engine for engine in engines_here() if engine in PRIVATE_SPECS]
    if arguments.quick:
        arguments.validators, arguments.round_trips, arguments.seconds = [2], [100], 1.0
    results: dict[tuple[int, int, str], list[Figures]] = defaultdict(list)
    for _, size, engine in itertools.product(range(rounds_of(arguments)), arguments.validators, engines):
        for round_trip, figures in run_round(engine, size, arguments):
            results[size, round_trip, engine].append(figures)
    print_table(results)


if __name__ == "__main__":
    main()
