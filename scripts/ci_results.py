"""Records the results of tests, and judges a run by them. It is also a plugin of pytest:

    pytest -p ci_results --results FILE

The plugin writes each result at once, so that an interruption loses none.
"""

from __future__ import annotations

import json
import re
import subprocess
import textwrap
from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path

import pytest

from ci_plan import file_of

ROOT = Path(__file__).resolve().parent.parent

_MAY_SKIP = re.compile(
    "GoQuorum|Tessera"  # they have no packages
    r"|(?<![/\w])root\b"  # some tests are for root, and some for other users
    "|x86-64|IPv6|QUORUMKIT_TOOLS=all|make their files themselves"
)
"""Reasons for which a test may skip. Any other means that the machine lacks something which CI must install."""


@dataclass
class Result:
    """The outcome of one test with its fixtures."""

    test: str
    outcome: str = "passed"
    seconds: float = 0
    reason: str = ""
    commit: str = ""

    @property
    def is_good(self) -> bool:
        return self.outcome == "passed" or (self.outcome == "skipped" and bool(_MAY_SKIP.search(self.reason)))


def git(*words: str) -> str:
    return subprocess.run(["git", *words], cwd=ROOT, capture_output=True, text=True, check=False).stdout.strip()


def write_result(path: Path, result: Result) -> None:
    with path.open("a", encoding="utf-8") as file:
        file.write(json.dumps(asdict(result)) + "\n")


def read_results(path: Path) -> list[Result]:
    lines = path.read_text(encoding="utf-8").splitlines() if path.exists() else []
    return [Result(**json.loads(line)) for line in lines]


class _Recorder:
    def __init__(self, path: Path) -> None:
        self._path = path
        self._commit = git("describe", "--always", "--dirty", "--exclude=*")
        self._running: dict[str, Result] = {}

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        result = self._running.setdefault(report.nodeid, Result(report.nodeid, commit=self._commit))
        result.seconds += report.duration
        if report.failed:
            crash = getattr(report.longrepr, "reprcrash", None)
            result.outcome, result.reason = "failed", crash.message.partition("\n")[0][:200] if crash else ""
        elif isinstance(report.longrepr, tuple) and result.outcome == "passed":
            result.outcome, result.reason = "skipped", report.longrepr[2].removeprefix("Skipped: ")
        if report.when == "teardown":
            write_result(self._path, self._running.pop(report.nodeid))


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--results", type=Path, help="append each test's result to this file")


def pytest_configure(config: pytest.Config) -> None:
    # The workers of xdist send their reports to the main process.
    if (path := config.getoption("results")) and not hasattr(config, "workerinput"):
        config.pluginmanager.register(_Recorder(path.absolute()))


def summarise(tests: Sequence[str], required: Collection[str], results: Sequence[Result]) -> tuple[int, list[str]]:
    """Returns the exit code of a run and the lines of its summary. `tests` are all that exist, or that were selected.

    The code is 1 if a test has failed or has skipped for lack of a program, and otherwise 3 if a required test has no
    result. So no test can be lost between the targets of make and the other groups.
    """
    known = set(tests)
    newest = {each.test: each for each in results if each.test in known}
    bad = [each for each in newest.values() if not each.is_good]
    missing = [test for test in tests if test in required and test not in newest]
    left_out = [test for test in tests if test not in required and test not in newest]
    skips = Counter(each.reason for each in newest.values() if each.is_good and each.outcome == "skipped")
    failed_before = dict.fromkeys(each.test for each in results if each.outcome == "failed" and each.test in known)

    lines = _by_folder("left out; `.ci/run all` runs them", left_out)
    lines += [f"{count} skipped: {reason}" for reason, count in skips.most_common()]
    lines += [f"good after an earlier failure: {test}" for test in failed_before if newest[test].is_good]
    lines += _by_folder("NOT RUN, although this run must have them", missing)
    lines += [f"{'FAILED' if each.outcome == 'failed' else 'MUST NOT SKIP'} {each.test}: {each.reason}" for each in bad]
    lines.append(f"results of commit {', '.join(sorted({each.commit for each in newest.values()})) or 'none'}")
    lines.append(f"{len(newest) - len(bad) - skips.total()} passed, {len(bad)} failed, {skips.total()} skipped")
    return 1 if bad else 3 if missing else 0, lines


def _by_folder(title: str, tests: Sequence[str]) -> list[str]:
    """Names the files of these tests, each with the number of its tests among them."""
    folders: dict[str, list[str]] = {}
    for file, count in sorted(Counter(map(file_of, tests)).items()):
        folders.setdefault(str(Path(file).parent), []).append(f"{Path(file).stem}({count})")
    lines = [f"{len(tests)} tests {title}:"] if tests else []
    for folder, files in folders.items():
        lines += textwrap.wrap(f"{folder}: {' '.join(files)}", 120, initial_indent="  ", subsequent_indent="    ")
    return lines
