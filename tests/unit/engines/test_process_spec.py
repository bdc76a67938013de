"""The order in which the processes of a group start."""

from __future__ import annotations

import pytest

from quorumkit.engines.process_spec import GROUP_STOP_TIMEOUT, ProcessSpec, in_order, stop_share
from quorumkit.platforms.compose.render import STOP_GRACE
from quorumkit.platforms.node_program import CONTROL_TIMEOUT


def spec(name: str, *after: str) -> ProcessSpec:
    return ProcessSpec(name, ("true",), after=after)


def test_order_follows_dependencies_and_is_otherwise_stable() -> None:
    specs = [spec("client", "bridge", "tm"), spec("bridge", "engine"), spec("engine"), spec("tm")]
    assert [each.name for each in in_order(specs)] == ["engine", "bridge", "tm", "client"]
    assert [each.name for each in in_order([spec("b"), spec("a")])] == ["b", "a"]


@pytest.mark.parametrize(
    ("specs", "wrong"),
    [
        ([spec("a", "b"), spec("b", "a"), spec("c")], "depend on each other: a, b"),
        ([spec("a", "a")], "depend on each other: a"),
        ([spec("a", "b")], "a depends on b"),
        ([spec("a"), spec("a")], "two parts have the same name"),
    ],
)
def test_impossible_order_is_refused(specs: list[ProcessSpec], wrong: str) -> None:
    with pytest.raises(ValueError, match=wrong):
        in_order(specs)


def test_messages_use_the_title_or_else_the_name() -> None:
    assert spec("bridge").words == "bridge"
    assert ProcessSpec("tm", ("true",), title="transaction manager").words == "transaction manager"


@pytest.mark.parametrize(
    ("left", "others", "share"),
    [(65, [], 60), (65, [5], 60), (65, [60, 60], 65 / 3), (20, [], 20), (0, [60], 0), (-1, [60], 0)],
)
def test_unresponsive_part_leaves_stop_time_for_the_others(left: float, others: list[float], share: float) -> None:
    assert stop_share(left, 60, others) == pytest.approx(share)


def test_node_stop_timeout_exceeds_the_group_stop_timeout() -> None:
    assert GROUP_STOP_TIMEOUT < CONTROL_TIMEOUT
    assert int(STOP_GRACE.removesuffix("s")) > GROUP_STOP_TIMEOUT
