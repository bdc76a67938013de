"""The scripts that CI uses: the coverage floor, the list of flaky tests and the search for a newer Python."""

from __future__ import annotations

from pathlib import Path

import pytest

import coverage_floor
import flaky
import newest_python
from support.paths import ROOT


@pytest.mark.parametrize(
    ("total", "floor", "earlier", "enough", "word"),
    [
        (71.5, 71, [70, 71], True, "the floor is 71 %"),
        (70.9, 71, [70], False, "below the floor"),
        (75.0, 70, [72], False, "only rises"),
        (72.1, 71, [], True, "raise"),
    ],
)
def test_the_floor_of_coverage_only_rises(
    total: float, floor: float, earlier: list[float], enough: bool, word: str
) -> None:
    judged, messages = coverage_floor.judged(total, floor, earlier)
    assert judged == enough
    assert word in messages


def test_floors_are_found_in_a_diff_where_they_were_added() -> None:
    assert coverage_floor.floors_in("-fail_under = 70\n+fail_under = 71.5\n context\n") == [71.5]


def test_the_newest_python_is_one_that_runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, words in {
        "python3.98": "cpython 3 98 alpha",
        "python3.97": "",
        "python3.96": "cpython 3 96 final",
    }.items():
        script = tmp_path / name
        script.write_text(f"#!/bin/sh\necho '{words}'\n")
        script.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("PYENV_ROOT", str(tmp_path / "none"))
    assert newest_python.newest(90) == tmp_path / "python3.96"
    assert newest_python.newest(96) is None


@pytest.mark.parametrize(
    ("log", "code"),
    [
        ("FAILED tests/a.py::test_listed[one two] - AssertionError", 0),
        ("FAILED tests/a.py::test_listed\nERROR tests/a.py::test_listed_too - in a fixture", 1),
        ("FAILED tests/a.py::test_without_a_cause", 1),
        ("up: 3 s\nload: 12 s, failed with exit code 1", 0),
        ("up: 3 s, failed with exit code 1", 1),
        ("pytest itself failed", 1),
    ],
)
def test_a_second_try_counts_only_with_a_listed_cause(
    log: str, code: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    listed = "tests/a.py::test_without_a_cause\ntests/a.py::test_listed  a browser's bug\nbenchmarks/load.py  wrk's\n"
    (tmp_path / "list").write_text(f"# benchmarks/up.py  an example\n{listed}")
    (tmp_path / "log").write_text(log)
    monkeypatch.setattr(flaky, "LIST", tmp_path / "list")
    assert flaky.main(str(tmp_path / "log")) == code


def test_the_list_of_flaky_tests_is_short_and_names_tests_that_exist() -> None:
    causes = flaky.causes_in(flaky.LIST.read_text(encoding="utf-8"))
    assert len(causes) <= 5
    for file, _, test in (name.partition("::") for name in causes):
        assert f"def {test or 'main'}(" in (ROOT / file).read_text(encoding="utf-8")
