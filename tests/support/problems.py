"""The check that every kind of problem needs in some unit test; see `tests/unit/test_every_problem.py`."""

from __future__ import annotations

from collections.abc import Iterable

from quorumkit.model.problems import Problem
from support.pasting import paste


def assert_ends(code: str, during: Iterable[Problem], after: Iterable[Problem]) -> None:
    """Takes a node's problems while a cause lasts, and after its end. Pastes the commands of those with this code."""
    found = [problem for problem in during if problem.code == code]
    assert found, f"its cause gives no {code}"
    for problem in found:
        paste(problem.text)
        paste(problem.remedy)
    assert code not in [problem.code for problem in after], f"{code} outlasts its cause"
