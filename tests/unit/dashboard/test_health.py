"""The dashboard's summary of a network's health."""

from __future__ import annotations

from typing import Any
from unittest.mock import Mock

import pytest

from quorumkit.dashboard.health import HealthSummary, summarize_health
from quorumkit.dashboard.votes import with_waiting_decisions
from quorumkit.model.health import WAITING_DECISION
from quorumkit.model.node_status import STUCK_TRANSACTIONS, DiskUsage, NodeStatus, State


def nodes(*states: State, observers: int = 0, **more: Any) -> list[NodeStatus]:
    """Returns validators, then observers. `more` sets fields of the last node."""
    statuses = [
        NodeStatus(
            f"node{number}",
            number,
            "observer" if number > len(states) - observers else "validator",
            state=state,
            block=None if state == "stopped" else 100,
            peers=len(states) - 1,
            expected_peers=len(states) - 1,
        )
        for number, state in enumerate(states, 1)
    ]
    for name, value in more.items():
        setattr(statuses[-1], name, value)
    return statuses


def reasons(health: HealthSummary) -> list[str]:
    return [f"{' '.join(reason.nodes)}: {reason.text}" for reason in health.reasons]


UP: State = "running"


@pytest.mark.parametrize(
    ("states", "level", "title", "detail"),
    [
        ([UP] * 4, "good", "All 4 nodes are in sync", "New blocks are being created. One more validator may stop."),
        ([UP] * 7, "good", "All 7 nodes are in sync", "New blocks are being created. 2 more validators may stop."),
        ([UP], "good", "The node is in sync", "New blocks are being created. The network has one validator."),
        (
            [UP, UP, UP, "stopped"],
            "fair",
            "node4 is stopped",
            "New blocks are being created. If one more validator stops, blocks stop too.",
        ),
        (
            ["restarting", UP, UP, UP],
            "fair",
            "node1 crashed and will restart",
            "New blocks are being created. If one more validator stops, blocks stop too.",
        ),
        (
            [*[UP] * 5, "syncing", "failed"],
            "fair",
            "node6 and node7 are not in sync",
            "New blocks are being created. One more validator may stop.",
        ),
        (
            ["stalled", "stalled", "stopped", "stopped"],
            "bad",
            "Blocks have stopped",
            "2 of 4 validators are up, but blocks need 3.",
        ),
        (["stalled"] * 4, "bad", "Blocks have stopped", "Enough validators are up, but do not agree."),
        (
            ["starting", "waiting", "syncing", "starting"],
            "fair",
            "The network is starting",
            "2 of 4 validators are up.",
        ),
        (["syncing"] * 4, "fair", "The network is starting", "4 of 4 validators are up."),
        (["stopped"] * 4, "off", "The network is stopped", "Its chain and keys are kept."),
    ],
)
def test_headline_names_the_main_problem(states: list[State], level: str, title: str, detail: str) -> None:
    found = summarize_health("bft", nodes(*states))
    assert (found.level, found.title, found.detail) == (level, title, detail)


def test_shared_problem_is_reported_once() -> None:
    statuses = nodes("stalled", "stalled", "stopped", "stopped")
    statuses[0].error = statuses[1].error = "waits for\nnode3"
    assert reasons(summarize_health("bft", statuses)) == [
        "node1 node2: stalled: waits for node3",
        "node3 node4: stopped",
    ]


def test_nodes_are_not_blamed_for_stopped_peers() -> None:
    statuses = nodes(UP, UP, UP, "stopped")
    for status in statuses[:3]:
        status.peers = 2
    assert reasons(summarize_health("bft", statuses)) == []
    statuses[0].peers = 1
    assert reasons(summarize_health("bft", statuses)) == ["node1: 1 of 3 peers"]


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({"block": 79}, "21 blocks behind"),
        ({"peers": 2}, "2 of 4 peers"),
        ({"trouble": "its log: no room"}, "its log: no room: see `quorumkit logs node5`"),
        ({"figures": {"waits_for": "votes of node2"}}, "waiting for a block: votes of node2"),
    ],
)
def test_synced_node_can_have_a_fault(fields: dict[str, Any], text: str) -> None:
    found = summarize_health("bft", nodes(UP, UP, UP, UP, UP, observers=1, **fields))
    assert (found.level, found.title) == ("fair", "All nodes are in sync, but there is a problem")
    assert reasons(found) == [f"node5: {text}"]


def test_private_contract_that_is_stopped_is_named() -> None:
    figures = {"stopped_private_contracts": {"0xc0": 70}, "disagreeing_parties": {"0xc0": "unknown"}}
    health = summarize_health("bft", nodes(UP, UP, figures=figures))
    assert health.level == "fair"
    assert reasons(health) == [
        "node2: the private contract 0xc0 is stopped: its state at block 70 differs from that of unknown"
    ]


def test_filling_disk_and_stuck_transactions_are_reasons() -> None:
    statuses = nodes(UP, UP, disk=DiskUsage(10**9, 10**9, 10**8, 10.0), figures={STUCK_TRANSACTIONS: "1 account"})
    health = summarize_health("bft", statuses)
    assert health.level == "fair"
    assert [text.split(" (")[0] for text in reasons(health)] == [
        "node2: its disk is full in 10 days",
        "node2: transactions are stuck: 1 account",
    ]


def test_waiting_decision_is_named_once() -> None:
    health = summarize_health("bft", nodes("running", problems=[WAITING_DECISION]), 3, {"node1": "insurer"})
    named = with_waiting_decisions(health, [Mock(subject="make auditor a validator", waits_for=("insurer",))])
    assert (named.level, reasons(named)) == ("fair", [": A decision waits for you: make auditor a validator"])
    for decisions in None, [Mock(waits_for=())]:
        assert reasons(with_waiting_decisions(health, decisions)) == [f"node1: {WAITING_DECISION}"]
