"""The minimum coverage."""

from __future__ import annotations

import pytest

import coverage_floor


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
