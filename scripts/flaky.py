"""Compares two runs of the same tests: lists tests that failed and then passed, that failed twice, or that lacked time.

    python scripts/flaky.py FIRST.xml AGAIN.xml [FIRST.xml AGAIN.xml …]

Each pair are JUnit reports (pytest's `--junit-xml` with `junit_family=xunit1`): of a run, and of a second run of the
tests that failed. A missing report means that the run was not needed. A test that fails only once has a cause too, so
it is listed by name.
"""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from xml.etree import ElementTree

_MAX_LENGTH = 200  # characters of a failure's line
_NO_TIME = "not run for lack of time"  # tests/support/deadline.py


@dataclass(frozen=True)
class Failure:
    """A test that did not pass."""

    test: str
    line: str
    """First informative line of the failure."""


def report(pairs: Sequence[tuple[Path, Path]]) -> list[str]:
    """Returns the lines of the summary; none if all tests ran, and none failed. Failures come last, as the end of a log
    is read first."""
    left_out, lines = [], []
    for first, again in pairs:
        if late := _late(first):
            files = ", ".join(f"{Path(file).name} ({count})" for file, count in sorted(late.items()))
            left_out.append(f"{_NO_TIME}: {late.total()} of the {first.stem} tests: {files}")
        outcomes = _outcomes(again)
        for test, failure in _outcomes(first).items():
            if failure is None:
                continue
            if test not in outcomes:
                lines.append(f"failed: {test}: {failure.line}")
            elif outcomes[test] is None:
                lines.append(f"flaky: {test}, first failure: {failure.line}")
            else:
                lines.append(f"failed twice: {test}: {failure.line}")
    return [*left_out, *sorted(lines)]


def _cases(report: Path) -> list[ElementTree.Element]:
    """Returns the tests in a report; none if the report is missing."""
    return list(ElementTree.parse(report).iter("testcase")) if report.exists() else []  # noqa: S314 - pytest wrote it


def _late(report: Path) -> Counter[str]:
    """Counts the tests that were skipped after the deadline, by file."""
    return Counter(
        case.get("file", "") for case in _cases(report) if case.find(f"skipped[@message='{_NO_TIME}']") is not None
    )


def _outcomes(report: Path) -> dict[str, Failure | None]:
    """Returns the failure of each test in a report; None if the test passed or was skipped."""
    found: dict[str, Failure | None] = {}
    for case in _cases(report):
        place = case.get("file") or case.get("classname", "").replace(".", "/")
        test = f"{place}::{case.get('name')}" if place else str(case.get("name"))
        said = next((each for each in case if each.tag in ("failure", "error")), None)
        if said is not None:
            found[test] = Failure(test, _line(said.get("message") or said.text or "no word"))
        else:
            found.setdefault(test, None)  # a test that failed and whose clean-up went well has failed
    return found


def _line(text: str) -> str:
    line = next((each.strip() for each in text.splitlines() if each.strip()), "no word")
    return line if len(line) <= _MAX_LENGTH else f"{line[:_MAX_LENGTH]}…"


def main() -> None:
    names = [Path(name) for name in sys.argv[1:]]
    if not names or len(names) % 2:
        sys.exit(__doc__)
    for line in report(list(zip(names[::2], names[1::2], strict=True))):
        print(line)


if __name__ == "__main__":
    main()
