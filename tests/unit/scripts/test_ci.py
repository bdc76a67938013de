"""The scripts that CI uses: the coverage floor and the search for a newer Python."""

from __future__ import annotations

from pathlib import Path

import pytest

import coverage_floor
import newest_python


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
