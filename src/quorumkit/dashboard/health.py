"""Health summary and recent incidents."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from typing import Any, Literal

from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import UNAUTHORIZED
from quorumkit.model.consensus import consensus_of
from quorumkit.model.health import NOT_READY, PEERS_MISSING, SLOW_BLOCK, causes_in, problems_of
from quorumkit.model.node_status import NodeStatus, State, fault_words
from quorumkit.model.problems import BLOCKS_BEHIND, Problem
from quorumkit.operations.lifecycle.nodes import validators_up
from quorumkit.util.reporting import one_line

Level = Literal["good", "fair", "bad", "off"]
"""good: no problems. fair: blocks are made, or will be soon, but there is a problem. bad: no blocks. off: stopped by
request."""

_SOME_PROBLEM = "All nodes are in sync, but there is a problem"
_BEGINNING: frozenset[State] = frozenset({"exchanging", "admitting", "starting", "waiting", "syncing"})
STATE_WORDS: Mapping[State, str] = {
    "stopped": "is stopped",
    "exchanging": "is agreeing on the genesis with the other nodes",
    "admitting": "is waiting for its admission",
    "starting": "is starting",
    "waiting": "has no peers",
    "syncing": "is catching up",
    "stalled": "gets no new blocks",
    "restarting": "crashed and will restart",
    "failed": "cannot run",
    "removed": "was removed by the other members",
    "unknown": "cannot be reached",
}


@dataclass(frozen=True)
class Reason:
    """Problem, and the affected nodes."""

    text: str
    nodes: tuple[str, ...]
    link: str | None = None
    """The page with details, if it is not that of the nodes."""


@dataclass(frozen=True)
class HealthSummary:
    """Health of the whole network."""

    level: Level
    title: str
    detail: str
    reasons: tuple[Reason, ...] = ()


def summarize_health(
    consensus: str, statuses: Sequence[NodeStatus], unseen: int = 0, labels: Mapping[str, str] | None = None
) -> HealthSummary:
    """Summarizes the health of a network. `unseen` is the number of its validators that are not among `statuses`,
    and `labels` are the names to show for nodes."""
    labels = labels or {}
    if not unseen and all(status.state == "stopped" for status in statuses):
        return HealthSummary("off", "The network is stopped", "Its chain and keys are kept.")
    highest = max((status.block or 0 for status in statuses), default=0)
    down = sum(not status.started for status in statuses)
    by_text: dict[str, list[str]] = {}
    named = [replace(status, aliases={**status.aliases, **labels}) for status in statuses]
    found = [(status, _words(status, problem, down)) for status, problem in causes_in(named)]
    lags = ((status, highest - status.block) for status in statuses if status.ready and status.block is not None)
    found += [(status, f"{lag} blocks behind") for status, lag in lags if lag > BLOCKS_BEHIND]
    for status, text in found:
        if text:
            by_text.setdefault(one_line(text), []).append(status.name)
    reasons = tuple(Reason(text, tuple(names)) for text, names in by_text.items())
    statuses = [replace(status, name=labels.get(status.name, status.name)) for status in statuses]  # for the title
    validators = [status for status in statuses if status.role == "validator"]
    # One node that is cut off sees no quorum either, so all that are in sync must agree.
    halts = [_halt_seen_by(status) for status in statuses if status.ready]
    if halts and all(halts):
        return HealthSummary(
            "bad", "No new blocks arrive" if unseen else "Blocks have stopped", f"{halts[0]}.", reasons
        )
    if unseen:
        return _summarize_part(statuses, reasons, len(validators), len(validators) + unseen)
    up = validators_up(statuses)
    needed = consensus_of(consensus).quorum(len(validators)) if validators else 0
    count = f"{len(up)} of {len(validators)} validators {'is' if len(up) == 1 else 'are'} up"
    if len(up) >= needed and any(status.ready for status in statuses):
        spare = _spare(len(up) - needed) if len(up) > 1 else "The network has one validator."
        return _summarize_running(statuses, reasons, spare)
    if all(status in up or status.state in _BEGINNING for status in validators) and not _has_stalled(statuses):
        return HealthSummary("fair", "The network is starting", f"{count}.", reasons)
    why = f"{count}, but blocks need {needed}." if len(up) < needed else "Enough validators are up, but do not agree."
    return HealthSummary("bad", "Blocks have stopped", why, reasons)


def with_contract_problems(health: HealthSummary, headline: str | None, reasons: Sequence[Reason]) -> HealthSummary:
    """Adds the private contracts that take no transactions. They get the title unless a node is not in sync."""
    if headline is None or health.level == "off":
        return health
    title = headline if health.level == "good" or health.title == _SOME_PROBLEM else health.title
    level: Level = "bad" if health.level == "bad" else "fair"
    return HealthSummary(level, title, health.detail, (*reasons, *health.reasons))


def with_unreadable_chain(health: HealthSummary, error: RpcError) -> HealthSummary:
    """Adds that the nodes' JSON-RPC fails, without which the page has no blocks and no figures."""
    title, detail = "The dashboard cannot read the chain", "The nodes run, but requests to them fail."
    if error.code == UNAUTHORIZED:
        title = "The dashboard needs an API key"
        detail = "Start it with QUORUMKIT_API_KEY set to a key with the right read. Private contracts need private too."
    cause = Reason(one_line(error.message), ())
    if health.level == "bad":
        return replace(health, reasons=(Reason(f"{title}: {cause.text}", ()), *health.reasons))
    return HealthSummary("bad", title, detail, (cause, *health.reasons))


def _summarize_part(
    statuses: Sequence[NodeStatus], reasons: tuple[Reason, ...], in_view: int, validators: int
) -> HealthSummary:
    """Summarizes some of a network's nodes. Only their blocks show whether the other validators are up."""
    count = f"{in_view} of {validators} validators {'is' if in_view == 1 else 'are'} in view."
    if any(status.ready for status in statuses):
        return _summarize_running(statuses, reasons, count)
    if _has_stalled(statuses):
        return HealthSummary("bad", "No new blocks arrive", count, reasons)
    return HealthSummary("fair", "No node in view is in sync", f"The other nodes may still run. {count}", reasons)


def _summarize_running(statuses: Sequence[NodeStatus], reasons: tuple[Reason, ...], spare: str) -> HealthSummary:
    away = [status for status in statuses if not status.ready]
    if len(away) == 1:
        title = f"{away[0].name} {STATE_WORDS.get(away[0].state, away[0].state)}"
        reasons = tuple(reason for reason in reasons if reason.text != away[0].state)
    elif away:
        title = f"{_list([status.name for status in away])} are not in sync"
    elif reasons:
        title = _SOME_PROBLEM
    else:
        title = f"All {len(statuses)} nodes are in sync" if len(statuses) > 1 else "The node is in sync"
    return HealthSummary(
        "fair" if reasons or away else "good", title, f"New blocks are being created. {spare}", reasons
    )


def _halt_seen_by(status: NodeStatus) -> str | None:
    return next((one_line(problem.text) for problem in problems_of(status) if problem.kind.stops_blocks), None)


def _has_stalled(statuses: Sequence[NodeStatus]) -> bool:
    return any(status.state == "stalled" for status in statuses)


def _words(status: NodeStatus, problem: Problem, down: int) -> str | None:
    """Returns a problem's text on the page, which has no table of states beside it. `down` is the number of stopped
    nodes, which explain missing peers."""
    if problem.code == NOT_READY:
        return status.state + (f": {status.error}" if status.error else "")
    if problem.code == PEERS_MISSING and (status.peers or 0) + down >= status.expected_peers:
        return None
    return f"waiting for a block: {problem}" if problem.code == SLOW_BLOCK else str(problem)


def _spare(count: int) -> str:
    if count == 0:
        return "If one more validator stops, blocks stop too."
    return f"{'One more validator' if count == 1 else f'{count} more validators'} may stop."


def _list(names: Sequence[str]) -> str:
    if len(names) > 3:
        return f"{len(names)} nodes"
    return " and ".join(filter(None, [", ".join(names[:-1]), names[-1]]))


# Keeps recent incidents that have ended, as the nodes' current states no longer show them.


MAX_INCIDENTS = 10

_STOPPED = "was stopped"
_WORDS: Mapping[State, str] = {**STATE_WORDS, "stopped": _STOPPED, "restarting": "crashed"}

MERGE_WINDOW = 3.0
"""Seconds within which the same problem of several nodes counts as one incident."""


@dataclass
class Incident:
    """Past or current problem. Times are in seconds since 1970."""

    text: str
    nodes: list[str]
    began: float
    ended: float | None = None
    """None until all affected nodes have recovered."""


class IncidentLog:
    """Incidents since the dashboard was started."""

    def __init__(self) -> None:
        self._incidents: list[Incident] = []
        self._open: dict[str, Incident] = {}
        """Current incidents, by node."""
        self._restarts: dict[str, int] = {}
        """Restart counts of nodes that have been ready once: before that, a node is only starting."""

    def look(self, statuses: Sequence[NodeStatus], now: float) -> None:
        """Updates the incidents from new statuses."""
        if all(status.state == "stopped" for status in statuses):
            # Somebody stopped the network, node by node.
            self._incidents = [each for each in self._incidents if each.ended is not None or each.text != _STOPPED]
            self._restarts.clear()
        for status in statuses:
            text = _wrong(status)
            before = self._restarts.get(status.name)
            if before is not None and status.name not in self._open:
                if text is None and status.restarts > before:
                    text = _WORDS["restarting"]
                if text is not None:
                    self._begin(status.name, text, now)
            if _wrong(status) is None:
                self._restarts[status.name] = status.restarts
                self._end(status.name, now)

    def to_json(self) -> list[dict[str, Any]]:
        """Returns the incidents, the newest first."""
        return [asdict(incident) for incident in reversed(self._incidents)]

    def _begin(self, name: str, text: str, now: float) -> None:
        for incident in self._open.values():
            if incident.text == text and now - incident.began < MERGE_WINDOW:
                break
        else:
            incident = Incident(text, [], now)
            self._incidents = [*self._incidents, incident][-MAX_INCIDENTS:]
        incident.nodes.append(name)
        self._open[name] = incident

    def _end(self, name: str, now: float) -> None:
        incident = self._open.pop(name, None)
        if incident is not None and incident not in self._open.values():
            incident.ended = now


def _wrong(status: NodeStatus) -> str | None:
    if status.faults:
        return f"had an injected fault: {fault_words(status.faults)}"
    if status.ready:
        return None
    words = _WORDS.get(status.state, status.state)
    return one_line(f"{words}: {status.error}" if status.error else words)
