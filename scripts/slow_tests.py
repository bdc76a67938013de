"""Runs the slow tests, in shares of about five minutes.

    make test-slow                                       # all shares
    make test-slow SLOW_ARGS="--continue --limit 2"      # the next two shares that have tests without a result
    make test-slow SLOW_ARGS="--share 7"                 # repeats the share that the summary of .ci/run names

The shares follow from the tests and from their durations in .ci/slow-seconds.json, so a commit always has the same
ones, and no clock cuts one short. A share runs its tests on processes beside those on containers and pods.

The exit code is 1 if a test has failed, and otherwise 3 if tests are left.
"""

from __future__ import annotations

import argparse
import contextlib
import io
import json
import math
import os
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from itertools import chain
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parent.parent
DURATIONS = ROOT / ".ci/slow-seconds.json"
SHARE_SECONDS = 300

_GUESS_ALONE, _GUESS_IN_GROUP = 80, 20
"""Seconds for a test that was never measured: with a network of its own, and with that of an earlier test."""

Group = tuple[str, ...]
"""Ids of tests that run together and in this order, as they share a network."""


@dataclass
class Result:
    """The outcome of one test with its fixtures."""

    test: str
    outcome: str = "passed"
    seconds: float = 0
    reason: str = ""
    commit: str = ""


# Forming the shares.


def collect() -> list[Group]:
    """Returns all slow tests. Those of a file that use one of its module's fixtures form one group."""
    groups: dict[str, list[str]] = {}

    class Collector:
        def pytest_collection_finish(self, session: pytest.Session) -> None:
            for item in session.items:
                # A fixture with an underscore only cleans up.
                fixtures = (found[-1] for name, found in item._fixtureinfo.name2fixturedefs.items() if name[0] != "_")
                is_shared = any(each.scope == "module" for each in fixtures)
                groups.setdefault(str(item.path) if is_shared else item.nodeid, []).append(item.nodeid)

    with contextlib.redirect_stdout(io.StringIO()) as output:
        code = pytest.main(["--collect-only", "-qq", "-m", "slow"], [Collector()])
    if code:
        sys.exit(f"{output.getvalue()}error: the slow tests cannot be collected")
    return [*map(tuple, groups.values())]


def lanes_of(groups: Sequence[Group]) -> dict[str, list[Group]]:
    """Separates the groups that can run at the same time. Containers and pods take turns, as they share images."""
    lanes: dict[str, list[Group]] = {}
    for group in groups:
        has_images = group[0].startswith(("tests/compose/", "tests/kubernetes/"))
        lanes.setdefault("containers" if has_images else "processes", []).append(group)
    return lanes


def seconds_of(groups: Sequence[Group], durations: Mapping[str, int]) -> int:
    guesses = {test: _GUESS_IN_GROUP if place else _GUESS_ALONE for group in groups for place, test in enumerate(group)}
    return sum(durations.get(test, guess) for test, guess in guesses.items())


def split(groups: Sequence[Group], durations: Mapping[str, int]) -> list[list[Group]]:
    """Returns the shares. In each lane, the longest group that is left goes to the share that has least so far."""
    lanes = lanes_of(groups).values()
    count = math.ceil(max(seconds_of(lane, durations) for lane in lanes) / SHARE_SECONDS)
    shares: list[list[Group]] = [[] for _ in range(count)]
    for lane in lanes:
        filled = [0] * count
        for group in sorted(lane, key=lambda each: (-seconds_of([each], durations), each)):
            emptiest = filled.index(min(filled))
            shares[emptiest].append(group)
            filled[emptiest] += seconds_of([group], durations)
    return [sorted(share) for share in shares if share]


# Results. This file is also a plugin of pytest, which writes each result at once, so that an interruption loses none.

_RESULTS_VARIABLE = "SLOW_TEST_RESULTS"
_running: dict[str, Result] = {}


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    result = _running.setdefault(report.nodeid, Result(report.nodeid))
    result.seconds += report.duration
    if not report.passed:
        result.outcome = report.outcome
        result.reason = report.longrepr[2] if isinstance(report.longrepr, tuple) else ""
    if report.when == "teardown":
        result.commit = _git("describe", "--always", "--dirty", "--exclude=*")
        with Path(os.environ[_RESULTS_VARIABLE]).open("a", encoding="utf-8") as file:
            print(json.dumps(asdict(result)), file=file)


def read_results(path: Path) -> list[Result]:
    lines = path.read_text(encoding="utf-8").splitlines() if path.exists() else []
    return [Result(**json.loads(line)) for line in lines]


def summarise(tests: Sequence[str], results: Sequence[Result]) -> int:
    """Prints the newest results of these tests, and returns the exit code."""
    newest = {each.test: each for each in results if each.test in tests}
    for test in dict.fromkeys(each.test for each in results if each.outcome == "failed" and each.test in tests):
        outcome = newest[test].outcome
        print(f"FAILED {test}" if outcome == "failed" else f"{outcome} after an earlier failure: {test}")
    for reason, count in Counter(each.reason for each in newest.values() if each.outcome == "skipped").items():
        print(f"{count} {reason}")
    counts = Counter(newest[test].outcome if test in newest else "not run" for test in tests)
    commits = ", ".join(sorted({each.commit for each in newest.values()})) or "none"
    print(f"slow tests: {', '.join(f'{count} {outcome}' for outcome, count in counts.items())}; commit {commits}")
    return 1 if counts["failed"] else 3 if counts["not run"] else 0


# Running.


def run(groups: Sequence[Group], name: str, results: Path) -> None:
    """Runs one pytest for each lane, with its log beside the results."""
    environment = os.environ | {_RESULTS_VARIABLE: str(results)}
    with contextlib.ExitStack() as stack:
        for lane, its_groups in lanes_of(groups).items():
            log = stack.enter_context((results.parent / f"{name}-{lane}.log").open("a"))
            command = [sys.executable, "-m", "pytest", "-v", "-p", "slow_tests", "-p", "no:cacheprovider"]
            command += [test for group in its_groups for test in group]
            stack.enter_context(
                subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
            )


def _git(*words: str) -> str:
    return subprocess.run(["git", *words], cwd=ROOT, capture_output=True, text=True, check=False).stdout.strip()


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--share", help="only the share with this number; `auto` takes the next one with each commit")
    add("--continue", dest="continues", action="store_true", help="keep the results so far, and run the other tests")
    add("--again", action="store_true", help="like --continue, and also run the tests that have failed or skipped")
    add("--limit", type=int, help="stop after that many shares")
    add("--list", action="store_true", help="print the shares, and run nothing")
    add("--write", action="store_true", help=f"store the durations of the passed tests in .ci/{DURATIONS.name}")
    add("--logs", type=Path, default=ROOT / "build/slow", help="folder for logs and results (default: build/slow)")
    return parser


def main(arguments: Sequence[str] | None = None) -> int:
    parser = _parser()
    options = parser.parse_args(arguments)
    results = options.logs.absolute() / f"slow-{options.share or 'all'}.jsonl"
    os.chdir(ROOT)
    groups, durations = collect(), json.loads(DURATIONS.read_bytes())
    shares = {str(number): share for number, share in enumerate(split(groups, durations), start=1)}
    if options.share == "auto":
        options.share = str(int(_git("rev-list", "--count", "HEAD") or 0) % len(shares) + 1)
    if options.share and options.share not in shares:
        parser.error(f"the shares have the numbers 1 to {len(shares)}")
    chosen = {options.share: shares[options.share]} if options.share else shares
    if options.list:
        for number, share in chosen.items():
            seconds = max(seconds_of(lane, durations) for lane in lanes_of(share).values())
            print(f"share {number} of {len(shares)}, about {seconds} s", *chain(*share), sep="\n  ")
        return 0

    results.parent.mkdir(parents=True, exist_ok=True)
    if not (options.continues or options.again):
        results.unlink(missing_ok=True)
    outcomes = {each.test: each.outcome for each in read_results(results)}
    done = {test for test, outcome in outcomes.items() if outcome == "passed" or not options.again}
    left = {number: [group for group in share if not done.issuperset(group)] for number, share in chosen.items()}
    for number in [number for number in left if left[number]][: options.limit]:
        print(f'share {number} of {len(shares)}; to repeat it: make test-slow SLOW_ARGS="--share {number}"', flush=True)
        began = time.monotonic()
        run(left[number], f"slow-{number}", results)
        print(f"  {time.monotonic() - began:.0f} s, logs in {options.logs}/slow-{number}-*.log", flush=True)

    found = read_results(results)
    if options.write:
        durations |= {each.test: math.ceil(each.seconds) for each in found if each.outcome == "passed"}
        kept = {test: durations[test] for test in sorted(chain(*groups)) if test in durations}
        DURATIONS.write_text(json.dumps(kept, indent=1) + "\n", encoding="utf-8")
    return summarise([test for share in chosen.values() for test in chain(*share)], found)


if __name__ == "__main__":
    sys.exit(main())
