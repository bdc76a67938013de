"""Measures what final private results cost.

    .venv/bin/python benchmarks/private.py [--rounds 3] [--cases away,burst,groups] [--earlier COMMIT]

Cases:
    away    five private writes a second to four parties, while one restarts, hangs for a minute or is down for three
    burst   --count private calls at once, against the release --earlier in each round
    groups  the first transaction of a new group, and a node that is a party of 100 and of 1,000 groups
"""

from __future__ import annotations

import asyncio
import itertools
import os
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from statistics import median, quantiles
from unittest import mock

from load import PRIVATE_SPECS, Run, run_load
from measuring import Table, options, processes_of, ratios, rounds_of, running_network, spread
from quorumkit.loadtest.send import Load
from quorumkit.model.directory import NetworkDirectory
from support.networks import RunningNetwork
from support.outages import OUTAGES, Write, write_during
from support.private_client import Client, clients_of
from support.releases import PREVIOUS, release_environment

CASES = ("away", "burst", "groups")
_SPEC = PRIVATE_SPECS["bft"]


def measure_outages(observers: int, *, quick: bool) -> None:
    """Fails if a write is refused or lost. Public writes show what the absence of a validator costs by itself."""
    table = Table(
        f"another party, {'an observer' if observers else 'a validator'}",
        "private writes",
        "95 % final within",
        "of undisturbed",
        "of public writes meanwhile",
    )
    usual = 0.0
    with running_network("bft", _SPEC, validators=4 - observers, observers=observers) as directory:
        for outage, seconds in OUTAGES.items():
            private, public = write_during(RunningNetwork(directory.path), outage, seconds / (10 if quick else 1))
            own = _p95(private)
            usual = usual or own
            table.row(outage, len(private), f"{own:.2f} s", f"{own / usual:.2f}", f"{own / _p95(public):.2f}")


def _p95(writes: Sequence[Write]) -> float:
    return quantiles((each.seconds for each in writes), n=20, method="inclusive")[-1]


def measure_bursts(earlier: str, count: int, rounds: int) -> None:
    runs: dict[str | None, list[Run]] = {None: [], earlier: []}
    for _, release in itertools.product(range(rounds), runs):
        with mock.patch.dict(os.environ, release_environment(release)), running_network("bft", _SPEC) as directory:
            runs[release].append(_burst(directory, count))
    table = Table(f"burst of {count:,} private calls", "now", earlier, "ratio")
    for title, name in (("calls a second", "rate"), ("processor time of a node for each, µs", "processor_time")):
        now, before = ([getattr(run, name) for run in each] for each in runs.values())
        table.row(title, spread(now), spread(before), ratios(now, before))


def _burst(directory: NetworkDirectory, count: int) -> Run:
    return asyncio.run(run_load(directory, Load(rate=None, burst=count, kind="private", timeout=120.0)))


def measure_groups(sizes: Sequence[int], count: int, rounds: int) -> None:
    """A group is a set of parties, so 1,000 groups need eleven nodes."""
    others = [f"node{number + 2}" for number in range((sizes[-1] + rounds + 2).bit_length())]
    unused = (each for size in range(2, len(others) + 1) for each in itertools.combinations(others, size))
    table = Table(
        "groups of node1",
        "first transaction of a group",
        "second",
        "burst: calls a second",
        "of the first row",
        "node1 at rest: processor",
        "memory",
    )
    usual: list[float] = []
    with running_network("bft", _SPEC, validators=1, observers=len(others)) as directory:
        node = clients_of(RunningNetwork(directory.path))[0]
        for size in sizes:
            missing = max(0, size - len(node("quorumkit_privateGroups")) - rounds)
            with ThreadPoolExecutor(8) as threads:
                list(threads.map(lambda parties: _create(node, parties), itertools.islice(unused, missing)))
            pairs = [(_create(node, each), _create(node, each)) for each in itertools.islice(unused, rounds)]
            rates = [_burst(directory, count).rate for _ in range(rounds)]
            usual = usual or rates
            times = (spread(each, " s") for each in zip(*pairs, strict=True))
            groups = len(node("quorumkit_privateGroups"))
            table.row(groups, *times, spread(rates), f"{median(rates) / median(usual):.2f}", *_at_rest(directory))


def _create(node: Client, parties: Sequence[str]) -> float:
    """Creates a contract, and returns the seconds until its receipt."""
    began = time.monotonic()
    receipt = node.deploy(1, privateFor=parties)
    if receipt["status"] != "0x1":
        raise SystemExit(f"a contract was not created: {receipt}")
    return time.monotonic() - began


def _at_rest(directory: NetworkDirectory) -> tuple[str, str]:
    own = [each for each in processes_of(directory) if each.cwd().endswith("/node1")]
    time.sleep(5)  # the parties compare their digests
    for each in own:
        each.cpu_percent()
    time.sleep(10)
    return f"{sum(each.cpu_percent() for each in own):.1f} %", f"{sum(each.memory_info().rss for each in own) >> 20} MB"


def main() -> None:
    parser = options(__doc__, rounds=3)
    parser.add_argument("--cases", type=lambda text: text.split(","), default=CASES, help=", ".join(CASES))
    parser.add_argument("--count", type=int, default=3000, help="private calls of a burst (default: 3000)")
    parser.add_argument("--earlier", default=PREVIOUS, help=f"commit to compare with (default: {PREVIOUS})")
    arguments = parser.parse_args()
    if unknown := {*arguments.cases} - {*CASES}:
        parser.error(f"there is no case {', '.join(sorted(unknown))}")
    count, rounds = 100 if arguments.quick else arguments.count, rounds_of(arguments)
    if "away" in arguments.cases:
        for observers in (1, 0):
            measure_outages(observers, quick=arguments.quick)
    if "burst" in arguments.cases:
        measure_bursts(arguments.earlier, count, rounds)
    if "groups" in arguments.cases:
        measure_groups((1, 4) if arguments.quick else (1, 100, 1000), count, rounds)


if __name__ == "__main__":
    main()
