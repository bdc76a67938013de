"""The one list of what is wrong with a node. Commands, the dashboard, the metrics and the alerts all show it. Pure."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping, Sequence

from quorumkit.model.node_status import (
    CERTIFICATE_EXPIRY,
    NodeStatus,
    certificate_words,
    clock_words,
    disk_words,
    fault_words,
    private_words,
    stuck_words,
)
from quorumkit.model.problems import Problem
from quorumkit.model.recovery import MISSED_RECOVERY

NOT_READY, PEERS_MISSING, SLOW_BLOCK = "not_ready", "peers_missing", "slow_block"
CLOCK, PRIVATE, STUCK = "clock", "private", "transactions_stuck"

KEYS_OUTDATED, SECOND_COPY, PORT_CLOSED = "keys_outdated", "second_copy", "port_closed"
UNKNOWN_MEMBER, PROCESS_DOWN = "unknown_member", "process_down"
DECISION_WAITS, BLOCKED = "decision_waits", "contracts_blocked"

WAITING_DECISION = Problem(DECISION_WAITS, "a decision waits for its operator", "see `quorumkit votes`", warning=True)

PREVENT_START = frozenset({KEYS_OUTDATED, SECOND_COPY})
"""Problems with which `up` fails, as waiting cannot end them."""

_FROM_STATUS = frozenset(
    {NOT_READY, PEERS_MISSING, SLOW_BLOCK, CLOCK, PRIVATE, STUCK}
    | {"error", "injected_fault", "disk", "certificate", "missed_recovery"}
)


def problems_of(status: NodeStatus, parties: Mapping[str, str] | None = None) -> list[Problem]:
    """Returns all problems of a node: those that follow from its status, which also covers stopped nodes and earlier
    releases, and those that its parts have reported. `parties` are names by TM public key."""
    reported = [problem for problem in status.problems or () if problem.code not in _FROM_STATUS]
    return [*_from_status(status, parties or {}), *reported]


def _from_status(status: NodeStatus, parties: Mapping[str, str]) -> Iterator[Problem]:
    if status.error or not status.ready:
        yield Problem(NOT_READY, status.error or f"its state is {status.state}", "", warning=status.ready)
    if status.ready and not status.complete and not any(each.names_an_absent_member for each in status.problems or ()):
        yield Problem(PEERS_MISSING, f"{status.peers or 0} of {status.expected_peers} peers", "")
    if status.trouble:
        yield Problem("error", status.trouble, "")
    if status.faults:
        text = f"injected fault: {fault_words(status.faults)} (quorumkit fault heal)"
        yield Problem("injected_fault", text, "", warning=True)
    if clock := clock_words(status):
        yield _split(CLOCK, clock)
    if disk := disk_words(status):
        yield _split("disk", disk, warning=True)
    for text in certificate_words(status):
        yield Problem("certificate", text, "", warning=not 0 < status.figures.get(CERTIFICATE_EXPIRY, 0) < time.time())
    yield from (Problem(PRIVATE, text, "") for text in private_words(status, parties))
    yield from (Problem(STUCK, text, "") for text in stuck_words(status))
    if (waits_for := status.figures.get("waits_for")) and waits_for != status.error:
        yield Problem(SLOW_BLOCK, str(waits_for), "", warning=True)
    if missed := status.figures.get(MISSED_RECOVERY):
        yield Problem("missed_recovery", missed, "")


def _split(code: str, words: str, *, warning: bool = False) -> Problem:
    text, _, remedy = words.partition(": ")
    return Problem(code, text, remedy, warning=warning)


def label_of(status: NodeStatus) -> str:
    """Returns the name by which users know a node."""
    return status.aliases.get(status.name, status.name)


def problems_in(statuses: Sequence[NodeStatus]) -> list[tuple[NodeStatus, Problem]]:
    """Returns the problems of several nodes. If one of them is not in sync, its own entry says so, and those of the
    others about it are left out."""
    parties = {status.tm_key: label_of(status) for status in statuses if status.tm_key}
    away = {label_of(status) for status in statuses if not status.ready}
    return [
        (status, problem)
        for status in statuses
        for problem in problems_of(status, parties)
        if problem.member not in away
    ]
