"""Tests of validators that stop and return together, the same on every platform."""

from __future__ import annotations

from collections.abc import Callable, Iterable

UP_TO_F_AND_MORE = ((4,), (2, 3), (1, 2, 3), (1, 2, 3, 4))
"""The validators, out of four, that stop together: up to f, and more."""


def wait_for_blocks(
    height: Callable[[int], int],
    nodes: Iterable[int],
    eventually: Callable[[Callable[[], bool], str], object],
    what: str,
) -> None:
    """Waits until all these nodes have two blocks more than any has now."""
    numbers = list(nodes)
    goal = max(map(height, numbers)) + 2
    eventually(lambda: all(height(number) >= goal for number in numbers), what)


def settled(heads: Iterable[int]) -> int:
    """Returns the number of a block that all nodes have and that cannot be replaced: three of four have sealed on
    it."""
    return max(0, min(heads) - 3)
