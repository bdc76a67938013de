"""Incidents that have ended."""

from __future__ import annotations

from typing import Any

from quorumkit.dashboard.health import IncidentLog
from quorumkit.model.node_status import NodeStatus, State


def observe(incidents: IncidentLog, now: float, *states: State, **fields: Any) -> None:
    """Feeds in statuses. `fields` apply to the first node."""
    statuses = [NodeStatus(f"node{number}", number, state=state) for number, state in enumerate(states, start=1)]
    for name, value in fields.items():
        setattr(statuses[0], name, value)
    incidents.look(statuses, now)


def descriptions(incidents: IncidentLog) -> list[tuple[Any, ...]]:
    return [(each["text"], each["nodes"], each["began"], each["ended"]) for each in incidents.to_json()]


def test_start_and_stop_cause_no_incidents() -> None:
    incidents = IncidentLog()
    observe(incidents, 1, "starting", "syncing")
    observe(incidents, 2, "running", "running")
    observe(incidents, 3, "stopped", "running")
    observe(incidents, 4, "stopped", "stopped")
    observe(incidents, 5, "starting", "starting")
    observe(incidents, 6, "running", "running")
    assert descriptions(incidents) == []


def test_crash_is_recorded_with_message_and_duration() -> None:
    incidents = IncidentLog()
    observe(incidents, 1, "running", "running")
    observe(incidents, 2, "restarting", "running", error="killed by SIGKILL")
    assert descriptions(incidents) == [("crashed: killed by SIGKILL", ["node1"], 2, None)]
    observe(incidents, 3, "syncing", "running", restarts=1)
    observe(incidents, 4, "running", "running", restarts=1)
    observe(incidents, 9, "running", "running", restarts=2)  # too fast to be observed
    assert descriptions(incidents) == [
        ("crashed", ["node1"], 9, 9),
        ("crashed: killed by SIGKILL", ["node1"], 2, 4),
    ]


def test_simultaneous_problems_are_one_incident() -> None:
    incidents = IncidentLog()
    observe(incidents, 1, "running", "running")
    observe(incidents, 2, "stalled", "running")
    observe(incidents, 3, "stalled", "stalled")
    observe(incidents, 4, "running", "stalled")
    assert descriptions(incidents) == [("gets no new blocks", ["node1", "node2"], 2, None)]
    observe(incidents, 5, "running", "running")
    assert descriptions(incidents) == [("gets no new blocks", ["node1", "node2"], 2, 5)]


def test_only_the_latest_incidents_are_kept() -> None:
    incidents = IncidentLog()
    for restarts in range(30):
        observe(incidents, restarts, "running", restarts=restarts)
    assert [each["began"] for each in incidents.to_json()] == [*range(29, 19, -1)]
