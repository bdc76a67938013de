"""Runs the tests of a run of CI that `make test` and `make test-costly` do not have, and judges all results together.

`.ci/run` prepares the machine and calls this script; scripts/ci_plan.py chooses the tests. The exit code is 1 if a test
has failed, and otherwise 3 if tests are left that the run must have.
"""

from __future__ import annotations

import argparse
import contextlib
import io
import json
import math
import os
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from dataclasses import dataclass
from itertools import chain, count
from pathlib import Path

import pytest

from ci_plan import Case, Group, Plan, form_groups, plan_all, plan_commit, slowest_functions
from ci_results import ROOT, Result, git, read_results, summarise, write_result

DURATIONS = ROOT / ".ci/seconds.json"
COSTLY = ROOT / ".ci/costly.txt"

_NETWORK_OF_THE_SESSION = "started_bank"
"""The tests of containers share this fixture's network. Other fixtures of the session only provide programs."""
_RECENT = 24 * 3600
"""Commits of this many seconds before the newest one count as changes, unless `--since` names a commit."""


def collect(selection: Sequence[str]) -> list[Case]:
    """Returns the tests that pytest selects with these arguments."""
    cases: list[Case] = []

    class Collector:
        def pytest_collection_finish(self, session: pytest.Session) -> None:
            cases.extend(map(_case_of, session.items))

    with contextlib.redirect_stdout(io.StringIO()) as output:
        code = pytest.main(["--collect-only", "-qq", *selection], [Collector()])
    if code:
        sys.exit(f"{output.getvalue()}error: the tests cannot be collected")
    return cases


def _case_of(item: pytest.Item) -> Case:
    # A fixture with an underscore only cleans up.
    scopes = {found[-1].scope for name, found in item._fixtureinfo.name2fixturedefs.items() if name[0] != "_"}
    return Case(
        item.nodeid,
        frozenset(each.name for each in item.iter_markers()),
        shares_fixture=bool(scopes & {"module", "class"}) or _NETWORK_OF_THE_SESSION in item.fixturenames,
        will_skip=any(each.args[0] is True for each in item.iter_markers("skipif")),
    )


def changed_files(since: str | None) -> list[str]:
    """Returns the changed files, the newest change first. Those that are not committed count too."""
    if since and git("rev-parse", "--quiet", "--verify", f"{since}^{{commit}}"):
        commits = f"{since}..HEAD"
    else:  # also for the first push of a branch, which has no earlier commit
        commits = f"--since=@{int(git('log', '-1', '--format=%ct') or 0) - _RECENT}"
    lists = (
        git("diff", "--name-only", "HEAD"),
        git("ls-files", "--others", "--exclude-standard"),
        git("log", "--name-only", "--format=", commits),
    )
    return [*dict.fromkeys(filter(None, "\n".join(lists).splitlines()))]


@dataclass
class _Running:
    group: Group
    process: subprocess.Popen[bytes]
    log: Path
    began: float


def run(plan: Plan, results: Path, workers: int, deadline: float) -> list[Group]:
    """Runs a pytest for each group, with its log beside the results. Returns the groups that it has started."""
    waiting, started = [*plan.required, *plan.optional], []
    running: dict[Future[int], _Running] = {}

    def may_start(group: Group) -> bool:
        is_full = sum(each.group.weight for each in running.values()) >= workers
        must_wait = is_full or (group.uses_images and any(each.group.uses_images for each in running.values()))
        return not must_wait and (group in plan.required or time.monotonic() + group.seconds <= deadline)

    with ThreadPoolExecutor(workers) as threads:
        try:
            while True:
                while group := next(filter(may_start, waiting), None):
                    waiting.remove(group)
                    started.append(group)
                    job = _start(group, results)
                    running[threads.submit(job.process.wait)] = job
                if not running:
                    return started
                for ended in wait(running, return_when=FIRST_COMPLETED).done:
                    _report(running.pop(ended), results)
        except KeyboardInterrupt:
            for job in running.values():
                job.process.kill()  # tests/support/leftovers.py removes its nodes
                print(f"interrupted: {job.group.file}, see {job.log}")
            return started


def _start(group: Group, results: Path) -> _Running:
    name = group.file.removeprefix("tests/").removesuffix(".py").replace("/", "-")
    log = next(path for number in count(1) if not (path := results.with_name(f"{name}.{number}.log")).exists())
    command = [sys.executable, "-m", "pytest", "-v", "-p", "no:cacheprovider", "-p", "ci_results"]
    with log.open("wb") as output:
        process = subprocess.Popen(
            [*command, f"--results={results}", *group.tests], stdin=subprocess.DEVNULL, stdout=output, stderr=output
        )
    return _Running(group, process, log, time.monotonic())


def _report(job: _Running, results: Path) -> None:
    """Prints a line for a group that has ended, and its whole log if it has failed."""
    group, code = job.group, job.process.returncode
    own = {each.test: each for each in read_results(results) if each.test in group.tests}
    unfinished = [test for test in group.tests if test not in own]
    if (code or unfinished) and not any(each.outcome == "failed" for each in own.values()):
        reason = f"pytest ended with the code {code}, see {job.log}"
        write_result(results, Result((unfinished or group.tests)[0], "failed", reason=reason))
    if code or unfinished:
        print(job.log.read_text(encoding="utf-8", errors="replace"))
    verdict = ": FAILED" if code or unfinished else ""
    seconds = time.monotonic() - job.began
    print(f"{seconds:4.0f} s  {group.kind:7} {group.file}, {len(group.tests)} tests{verdict}", flush=True)


def store_durations(cases: Sequence[Case], results: Sequence[Result], *, is_complete: bool) -> None:
    """Stores the durations of the passed tests. If `cases` are all that exist, also forgets tests that are gone."""
    own = {case.id for case in cases if case.kind != "make"}
    durations = {
        test: each for test, each in json.loads(DURATIONS.read_bytes()).items() if test in own or not is_complete
    }
    passed = (each for each in results if each.outcome == "passed" and each.test in own)
    durations |= {each.test: math.ceil(10 * each.seconds) / 10 for each in passed}
    DURATIONS.write_text(json.dumps(durations, indent=1, sort_keys=True) + "\n", encoding="utf-8")


def store_costly(cases: Sequence[Case], results: Sequence[Result]) -> None:
    """Stores the slowest unit tests among those that no marker in their source keeps out of `make test`."""
    unit = (case for case in cases if case.kind == "make" and "smoke" not in case.markers)
    own = {case.id for case in unit if "costly" not in case.markers or "measured_costly" in case.markers}
    durations = {each.test: each.seconds for each in results if each.test in own}
    if len(durations) == len(own):
        COSTLY.write_text("".join(f"{each}\n" for each in slowest_functions(durations)), encoding="utf-8")


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        ".ci/run", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter, allow_abbrev=False
    )
    add = parser.add_argument
    add("mode", choices=["commit", "all", "only"], help="`only` is followed by pytest's arguments that select tests")
    add("--continue", dest="continues", action="store_true", help="keep the results so far, and run the other tests")
    add("--again", action="store_true", help="like --continue, and also run the tests that have failed or skipped")
    add("--write", action="store_true", help=f"store the durations of the passed tests in .ci/{DURATIONS.name}")
    add("--list", action="store_true", help="print the groups, and run nothing")
    add("--since", metavar="COMMIT", help="the changes are those after this commit (default: those of the last day)")
    add("--turn", type=int, help="the turn of the rotation (default: the number of commits)")
    add("--workers", type=int, default=(os.cpu_count() or 1) + 1, help="groups at once (default: processors + 1)")
    add("--seconds", type=int, default=0, help="tests of the changed areas start only if they can end in this time")
    add("--results", type=Path, required=True, help="the file with the results so far; logs are written beside it")
    return parser


def main(arguments: Sequence[str] | None = None) -> int:
    parser = _parser()
    options, selection = parser.parse_known_args(arguments)
    if bool(selection) != (options.mode == "only"):
        parser.error(f"unknown arguments: {' '.join(selection)}" if selection else "`only` needs tests, as for pytest")
    deadline, results = time.monotonic() + options.seconds, options.results.absolute()
    os.chdir(ROOT)
    cases = collect(selection)
    of_make = set() if selection else {case.id for case in cases if case.kind == "make"}
    groups = form_groups([case for case in cases if case.id not in of_make], json.loads(DURATIONS.read_bytes()))
    if options.mode == "commit":
        turn = int(git("rev-list", "--count", "HEAD") or 0) if options.turn is None else options.turn
        print(f"turn {turn} of the rotation", flush=True)
        plan = plan_commit(groups, changed_files(options.since), turn)
    else:
        plan = plan_all(groups)
    if options.list:
        for title, listed in (("required", plan.required), ("if there is time", plan.optional)):
            print(f"{title}: {len(listed)} groups, {sum(each.seconds for each in listed):.0f} s")
            for group in listed:
                print(f"{group.seconds:4.0f} s  {group.kind:7} {group.file}, {len(group.tests)} tests")
        return 0

    newest = {each.test: each for each in read_results(results)}
    done = {test for test, each in newest.items() if each.outcome == "passed" or not options.again}
    left = Plan(
        *([each for each in part if not done.issuperset(each.tests)] for part in (plan.required, plan.optional))
    )
    results.parent.mkdir(parents=True, exist_ok=True)
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):  # a shell's background jobs ignore SIGINT
        signal.signal(number, signal.default_int_handler)
    started = run(left, results, options.workers, deadline)

    found = read_results(results)
    if options.write:
        store_durations(cases, found, is_complete=not selection)
        if not selection:
            store_costly(cases, found)
    required = of_make.union(*(each.tests for each in chain(plan.required, started)))
    code, lines = summarise([case.id for case in cases], required, found)
    results.with_name("summary.txt").write_text("\n".join(lines) + "\n", encoding="utf-8")
    return code


if __name__ == "__main__":
    sys.exit(main())
