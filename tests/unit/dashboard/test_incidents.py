"""What was wrong with nodes, once it is over."""

from __future__ import annotations

from typing import Any

from quorumkit.dashboard.health import IncidentLog
from quorumkit.model.node_status import NodeStatus, State


def look(incidents: IncidentLog, now: float, *states: State, **fields: Any) -> None:
    """`fields` are the first node's."""
    statuses = [NodeStatus(f"node{number}", number, state=state) for number, state in enumerate(states, start=1)]
    for name, value in fields.items():
        setattr(statuses[0], name, value)
    incidents.look(statuses, now)


def told(incidents: IncidentLog) -> list[tuple[Any, ...]]:
    return [(each["text"], each["nodes"], each["began"], each["ended"]) for each in incidents.to_json()]


def test_a_network_that_starts_and_is_stopped_has_no_faults() -> None:
    incidents = IncidentLog()
    look(incidents, 1, "starting", "syncing")
    look(incidents, 2, "running", "running")
    look(incidents, 3, "stopped", "running")
    look(incidents, 4, "stopped", "stopped")
    look(incidents, 5, "starting", "starting")
    look(incidents, 6, "running", "running")
    assert told(incidents) == []


def test_a_client_that_died_is_told_with_its_words_and_how_long_it_took() -> None:
    incidents = IncidentLog()
    look(incidents, 1, "running", "running")
    look(incidents, 2, "restarting", "running", error="killed by SIGKILL")
    assert told(incidents) == [("crashed: killed by SIGKILL", ["node1"], 2, None)]
    look(incidents, 3, "syncing", "running", restarts=1)
    look(incidents, 4, "running", "running", restarts=1)
    look(incidents, 9, "running", "running", restarts=2)  # so fast that nobody saw it
    assert told(incidents) == [
        ("crashed", ["node1"], 9, 9),
        ("crashed: killed by SIGKILL", ["node1"], 2, 4),
    ]


def test_what_several_nodes_have_at_once_is_one_thing() -> None:
    incidents = IncidentLog()
    look(incidents, 1, "running", "running")
    look(incidents, 2, "stalled", "running")
    look(incidents, 3, "stalled", "stalled")
    look(incidents, 4, "running", "stalled")
    assert told(incidents) == [("gets no new blocks", ["node1", "node2"], 2, None)]
    look(incidents, 5, "running", "running")
    assert told(incidents) == [("gets no new blocks", ["node1", "node2"], 2, 5)]


def test_only_the_last_ones_are_kept() -> None:
    incidents = IncidentLog()
    for restarts in range(30):
        look(incidents, restarts, "running", restarts=restarts)
    assert [each["began"] for each in incidents.to_json()] == [*range(29, 19, -1)]
