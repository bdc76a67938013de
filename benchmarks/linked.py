"""Compares members that have links with members that have five ports: `members.py --links`.

Each round founds a network of each kind, with a directory for each member. For each round trip, the first member gets
five transfers a second. Then an observer misses a burst of 10,000, and the transfers are repeated for a third of the
time while it starts and catches up. A node's costs are those during the first transfers.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import itertools
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

from distance import Distance
from load import run_load
from measuring import QUORUMKIT, Table, processes_of, processor_seconds, quorumkit, ratios, rounds_of, run, spread
from quorumkit.loadtest.send import Load
from quorumkit.model.directory import NetworkDirectory

_LINK_PORT, _DIRECT_PORTS = 8443, (9546, 30303, 26656, 26657, 9001)
_MORE_VOTES_NEEDED = 3
_UNITS = {"95 % final": " s", "95 % final, during a catch-up": " s", "of a core": " %", "memory (PSS)": " MB"}


@contextlib.contextmanager
def running_members(validators: int, *, is_linked: bool) -> Iterator[list[NetworkDirectory]]:
    """Yields the validators, and last an observer."""
    with tempfile.TemporaryDirectory(prefix="quorumkit-bench-") as folder, contextlib.ExitStack() as stack:
        paths = [Path(folder, f"member{number}") for number in range(1, validators + 2)]
        for number, path in enumerate(paths, 1):
            stack.callback(subprocess.run, [*QUORUMKIT, "down", path], capture_output=True, check=False)
            host = f"--host=127.0.1.{number}"
            if number == 1:
                quorumkit(
                    "up", path, "--private", "--member", path.name, host, *[f"--link-port={_LINK_PORT}"] * is_linked
                )
            else:
                invitation = run(*QUORUMKIT, "members", "invite", path.name, "-d", paths[0])
                run(*QUORUMKIT, "join", path, "--invitation-file=-", host, input=invitation)
        for seats, candidate in enumerate(paths[1:validators], 1):
            for voter in paths[:seats]:
                vote = [*QUORUMKIT, "validators", "add", candidate.name, "-d", str(voter)]
                if (done := subprocess.run(vote, capture_output=True, check=False)).returncode != _MORE_VOTES_NEEDED:
                    break
            done.check_returncode()
        yield [*map(NetworkDirectory, paths)]


def measure(members: list[NetworkDirectory], load: Load, burst: int) -> tuple[float, ...]:
    """Returns the figures in the order of `_UNITS`."""

    def final_within(load: Load) -> float:
        result = asyncio.run(run_load(members[0], load))
        if result.lost:
            sys.exit("transactions did not get into blocks")
        return result.latency.p95

    began, used = time.monotonic(), sum(map(processor_seconds, members))
    final = final_within(load)
    processor = (sum(map(processor_seconds, members)) - used) / (time.monotonic() - began)
    memory = sum(process.memory_full_info().pss for member in members for process in processes_of(member))
    quorumkit("down", members[-1].path)
    final_within(replace(load, rate=None, burst=burst))
    with ThreadPoolExecutor() as threads:
        catching_up = threads.submit(quorumkit, "up", members[-1].path)
        during = final_within(replace(load, seconds=load.seconds / 3))
        catching_up.result()
    return final, during, 100 * processor / len(members), memory / 1e6 / len(members)


def compare_links(distance: Distance, arguments: argparse.Namespace) -> None:
    """Prints a row for each size, round trip and figure."""
    load = Load(rate=5.0, seconds=arguments.seconds, accounts=20, timeout=30.0)
    results: dict[tuple[int, int, str], tuple[list[float], list[float]]] = defaultdict(lambda: ([], []))
    for _, size, is_linked in itertools.product(range(rounds_of(arguments)), arguments.validators, (False, True)):
        distance.set_round_trip(0)
        with distance.between([_LINK_PORT, *_DIRECT_PORTS]), running_members(size, is_linked=is_linked) as members:
            for round_trip in arguments.round_trips:
                distance.set_round_trip(round_trip)
                for figure, value in zip(
                    _UNITS, measure(members, load, 100 if arguments.quick else 10_000), strict=True
                ):
                    results[size, round_trip, figure][is_linked].append(value)
    table = Table("validators", "round trip", "figure", "five ports", "link", "link / five ports")
    for (size, round_trip, figure), (direct, linked) in results.items():
        unit = _UNITS[figure]
        table.row(size, f"{round_trip} ms", figure, spread(direct, unit), spread(linked, unit), ratios(linked, direct))
