"""The one list of what is wrong with a node. Commands, the dashboard, the metrics and the alerts all show it. Pure."""

from __future__ import annotations

import re
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime

from quorumkit.model.advice import with_names
from quorumkit.model.node_status import (
    CERTIFICATE_EXPIRY,
    CERTIFICATE_PROBLEM,
    REFUSAL_REASON,
    NodeStatus,
    fault_words,
    private_words,
    stuck_words,
)
from quorumkit.model.problems import Problem
from quorumkit.model.recovery import MISSED_RECOVERY
from quorumkit.model.roster import NOT_CONNECTED
from quorumkit.util.amounts import duration_words, size_words

NOT_READY, PEERS_MISSING, SLOW_BLOCK = "not_ready", "peers_missing", "slow_block"
CLOCK, PRIVATE, STUCK = "clock", "private", "transactions_stuck"

SECOND_COPY, PORT_CLOSED = "second_copy", "port_closed"
UNKNOWN_MEMBER, PROCESS_DOWN = "unknown_member", "process_down"
DECISION_WAITS, BLOCKED = "decision_waits", "contracts_blocked"

WAITING_DECISION = Problem(DECISION_WAITS, "a decision waits for its operator", "see `quorumkit votes`")

CLOCK_OFF = 10.0
"""Seconds by which a machine's clock may differ from the chain's time without a problem. A busy node receives blocks
that late."""

_DAY = 86_400  # seconds
_NOTICE = 14 * _DAY
"""Seconds before a certificate expires or a disk is full from which a node warns."""

_NOT_COMPARED = re.compile(r"could not compare with ([\w-]+) \(")
"""Finds the party in a problem of `private_words`, if it is the only one that does not answer."""

_FROM_STATUS = frozenset(
    {NOT_READY, PEERS_MISSING, SLOW_BLOCK, CLOCK, PRIVATE, STUCK}
    | {"error", "injected_fault", "disk", "certificate", "missed_recovery"}
)


def problems_of(status: NodeStatus, parties: Mapping[str, str] | None = None) -> list[Problem]:
    """Returns all problems of a node: those that follow from its status, which also covers stopped nodes and earlier
    releases, and those that its parts have reported. `parties` are names by TM public key."""
    reported = [problem for problem in status.problems or () if problem.code not in _FROM_STATUS]
    found = [*_from_status(status, parties or {}), *reported]
    errors = {problem.code for problem in found if not problem.warning}
    return [_named(problem, status) for problem in found if errors.isdisjoint(problem.kind.hidden_by)]


def _named(problem: Problem, status: NodeStatus) -> Problem:
    return replace(problem, text=with_names(problem.text, status.aliases)) if status.aliases else problem


def _from_status(status: NodeStatus, parties: Mapping[str, str]) -> Iterator[Problem]:
    if status.error or not status.ready:
        yield Problem(NOT_READY, status.error or f"its state is {status.state}", "", warning=status.ready)
    if status.ready and not status.complete:
        yield Problem(PEERS_MISSING, f"{status.peers or 0} of {status.expected_peers} peers", "")
    if status.trouble:
        yield Problem("error", status.trouble, f"see `quorumkit logs {label_of(status)}`")
    if status.faults:
        text = f"injected fault: {fault_words(status.faults)} (quorumkit fault heal)"
        yield Problem("injected_fault", text, "")
    yield from filter(None, [clock_problem(status), _disk_problem(status), *_certificate_problems(status)])
    reason = status.figures.get(REFUSAL_REASON)
    yield from (Problem(PRIVATE, text, "", reason=reason) for text in private_words(status, parties))
    yield from (Problem(STUCK, text, "") for text in stuck_words(status))
    if (waits_for := status.figures.get("waits_for")) and waits_for != status.error:
        yield Problem(SLOW_BLOCK, str(waits_for), "")
    if missed := status.figures.get(MISSED_RECOVERY):
        yield Problem("missed_recovery", missed, "")


def clock_problem(status: NodeStatus) -> Problem | None:
    """Returns None if the machine's clock is close to the chain's time, or if the consensus kind does not report it."""
    ahead = status.figures.get("clock_ahead_seconds")
    if not isinstance(ahead, int | float) or abs(ahead) < CLOCK_OFF:
        return None
    text = f"its clock is {duration_words(abs(ahead))} {'ahead of' if ahead > 0 else 'behind'} the chain's time,"
    remedy = "synchronize all machines with NTP"
    if ahead > 0:
        return Problem(CLOCK, f"{text} which follows the validators' clocks", remedy)
    remedy += ". Until the clock is right, blocks are slightly slower"
    return Problem(CLOCK, f"{text} which never goes back", remedy)


def _disk_problem(status: NodeStatus) -> Problem | None:
    disk = status.disk
    if disk is None or disk.days_left is None or disk.days_left * _DAY >= _NOTICE:
        return None
    text = f"its disk is full in {duration_words(disk.days_left * _DAY)} ({size_words(disk.free_bytes)} free)"
    return Problem("disk", text, "enlarge it, see docs/how-to/disks.md")


def expiry_problem(expires: float, *, now: float) -> Problem | None:
    """Says that the certificate of JSON-RPC has expired or soon will; None if there is more time."""
    if expires - now > _NOTICE:
        return None
    when = f"{datetime.fromtimestamp(expires, UTC):%Y-%m-%d %H:%M} UTC"
    what = f"expires on {when}" if expires > now else f"expired on {when}, so clients refuse it"
    remedy = "replace its files, which needs no restart"
    return Problem("certificate", f"the certificate of its JSON-RPC {what}", remedy, warning=expires > now)


def _certificate_problems(status: NodeStatus) -> Iterator[Problem | None]:
    if isinstance(expires := status.figures.get(CERTIFICATE_EXPIRY), int) and expires > 0:
        yield expiry_problem(expires, now=time.time())
    if reason := status.figures.get(CERTIFICATE_PROBLEM):
        yield Problem("certificate", f"{reason}; the previous certificate stays in use", "", warning=True)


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


def causes_in(statuses: Sequence[NodeStatus]) -> list[tuple[NodeStatus, Problem]]:
    """Like `problems_in`, for a reader: a failed connection comes first, and stands for what follows from it."""
    found = problems_in(statuses)
    return [
        (status, cause)
        for status in statuses
        for cause in _causes([problem for each, problem in found if each is status], status)
    ]


def _causes(problems: Sequence[Problem], status: NodeStatus) -> list[Problem]:
    absences = [problem for problem in problems if problem.code == "validator_absent"]

    def cause_of(problem: Problem) -> Problem:
        if problem in absences and not problem.text.endswith(NOT_CONNECTED):
            return problem
        causes = (each for each in problems if each.code in problem.kind.follows)
        compared = _NOT_COMPARED.search(problem.text) if problem.code == PRIVATE else None
        member = compared[1] if compared else problem.member
        cause = next((each for each in causes if member and each.member in (None, member)), None)
        return cause_of(cause) if cause else problem

    cause = {problem: cause_of(problem) for problem in problems}
    halt = next((problem for problem in problems if problem.kind.stops_blocks), None)
    if halt and absences and all(cause[each] != each for each in absences):
        waits = (SLOW_BLOCK, NOT_READY) if status.state in ("waiting", "syncing", "stalled") else (SLOW_BLOCK,)
        cause |= {each: cause[absences[0]] for each in problems if each == halt or each.code in waits}

    def with_effects(problem: Problem) -> Problem:
        effects = [each for each in problems if cause[each] == problem and each != problem]
        shown = replace(problem, text=f"{problem.text}, so it sees no new blocks") if halt in effects else problem
        if not all(each.warning for each in effects):  # a cause is as grave as its effects, whatever its kind
            return shown.as_error()
        return shown

    first = dict.fromkeys(each for problem, each in cause.items() if each != problem)
    return [*map(with_effects, first), *(each for each in problems if cause[each] == each and each not in first)]
