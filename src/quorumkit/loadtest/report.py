"""Report of a load test: rates, latencies and losses. Compares two reports."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import asdict, dataclass
from itertools import accumulate
from typing import Any

from pydantic import ConfigDict, TypeAdapter, ValidationError
from pydantic.dataclasses import dataclass as checked

from quorumkit.loadtest.send import Load, SentTransaction
from quorumkit.util.reporting import Curve, chart, number, page, table

FORMAT = 1
_BUSY = 0.9  # share of a core above which this process is the limit
_LATE = 0.1  # seconds; the sender is too slow above this delay

_EXACT = ConfigDict(defer_build=True, extra="ignore")


@checked(frozen=True, config=_EXACT)
class Latency:
    """Latency in seconds, from the scheduled time of a transaction."""

    p50: float
    p95: float
    p99: float
    max: float

    @classmethod
    def of(cls, values: Iterable[float]) -> Latency | None:
        """Computes the percentiles; None without values."""
        ordered = sorted(values)
        return cls(*(round(at(ordered, part), 4) for part in (0.5, 0.95, 0.99, 1.0))) if ordered else None


@checked(frozen=True, config=_EXACT)
class Counts:
    """Numbers of transactions: total, or per second."""

    offered: int | float | None
    """Scheduled transactions. Per second: the requested rate, None for a burst."""
    sent: int | float
    accepted: int | float
    """Accepted by a node."""
    included: int | float
    """Included in a block."""
    finalized: int | float | None
    """In a final block; None if the chain does not report final blocks."""


@checked(frozen=True, config=_EXACT)
class NodeFigures:
    """Results of the transactions sent to one node."""

    sent: int
    accepted: int
    included: int
    answer: Latency | None
    """Time until the node accepted a transaction."""
    inclusion: Latency | None


@checked(frozen=True, config=_EXACT)
class Second:
    """One second of the test. Latencies are those of transactions scheduled in it."""

    second: int
    due: int
    included: int
    """Transactions in blocks of this second."""
    p50: float | None
    p95: float | None


@checked(frozen=True, config=_EXACT)
class Generator:
    """Load of the sender itself."""

    cpu: float
    """Share of one core."""
    late: float
    """95th percentile of the sender's own delay, in seconds."""

    @property
    def was_the_limit(self) -> bool:
        return self.cpu > _BUSY or self.late > _LATE


@checked(frozen=True, config=_EXACT)
class Report:
    """Results of a load test."""

    network: str
    engine: str
    consensus: str
    kind: str
    rate: float | None
    """Requested transactions per second; None for a burst."""
    accounts: int
    seconds: float
    """Time from the first scheduled transaction to the last one in a block."""
    interrupted: bool
    counts: Counts
    per_second: Counts
    inclusion: Latency | None
    finality: Latency | None
    lost: dict[str, int]
    """Number of transactions that are not in a block, by reason."""
    nodes: dict[str, NodeFigures]
    timeline: list[Second]
    generator: Generator
    format: int = FORMAT

    @property
    def nothing_lost(self) -> bool:
        return not self.lost

    def to_json(self) -> dict[str, Any]:
        return asdict(self)


_REPORT = TypeAdapter(Report)


def report_of(text: bytes) -> Report:
    """Parses a report written by `to_json`.

    Raises:
        ValueError: the text is not a report.
    """
    try:
        return _REPORT.validate_json(text)
    except ValidationError as error:
        first = error.errors()[0]
        path = ".".join(map(str, first["loc"]))
        raise ValueError(f"{path}: {first['msg']}" if path else first["msg"]) from None


@dataclass(frozen=True)
class Names:
    """Names of the tested network, engine and consensus."""

    network: str
    engine: str
    consensus: str


def build_report(
    names: Names,
    load: Load,
    all_sent: Sequence[SentTransaction],
    lost: dict[str, int],
    generator: Generator,
    *,
    finality: bool,
    interrupted: bool,
) -> Report:
    """Builds the report; `lost` has the reasons for missing transactions."""
    included = [one for one in all_sent if one.included is not None]
    final = [one for one in all_sent if one.final is not None]
    accepted = [one for one in all_sent if one.accepted is not None]
    last = max((one.included or 0.0 for one in included), default=0.0)

    def rate(ones: Sequence[SentTransaction], when: Callable[[SentTransaction], float | None]) -> float:
        """Rate from the first scheduled transaction to the last result."""
        span = max((when(one) or 0.0 for one in ones), default=0.0)
        return round(len(ones) / span, 1) if span else 0.0

    counts = Counts(
        len(all_sent) if interrupted else load.total,
        len(all_sent),
        len(accepted),
        len(included),
        len(final) if finality else None,
    )
    per_second = Counts(
        load.rate,
        rate(all_sent, lambda one: one.sent),
        rate(accepted, lambda one: one.accepted),
        rate(included, lambda one: one.included),
        rate(final, lambda one: one.final) if finality else None,
    )
    return Report(
        network=names.network,
        engine=names.engine,
        consensus=names.consensus,
        kind=load.kind,
        rate=load.rate,
        accounts=load.accounts,
        seconds=round(last, 2),
        interrupted=interrupted,
        counts=counts,
        per_second=per_second,
        inclusion=Latency.of((one.included or 0.0) - one.due for one in included),
        finality=Latency.of((one.final or 0.0) - one.due for one in final),
        lost=lost,
        nodes=_by_node(all_sent),
        timeline=_timeline(all_sent),
        generator=generator,
    )


def at(ordered: Sequence[float], part: float) -> float:
    """Returns a percentile of sorted values (nearest rank)."""
    return ordered[max(0, math.ceil(part * len(ordered)) - 1)]


def _by_node(all_sent: Sequence[SentTransaction]) -> dict[str, NodeFigures]:
    names = Counter(one.node for one in all_sent)
    figures = {}
    for name in sorted(names, key=lambda name: (len(name), name)):
        own = [one for one in all_sent if one.node == name]
        figures[name] = NodeFigures(
            sent=len(own),
            accepted=sum(one.accepted is not None for one in own),
            included=sum(one.included is not None for one in own),
            answer=Latency.of(one.accepted - (one.sent or 0.0) for one in own if one.accepted is not None),
            inclusion=Latency.of(one.included - one.due for one in own if one.included is not None),
        )
    return figures


def _timeline(all_sent: Sequence[SentTransaction]) -> list[Second]:
    due: dict[int, list[float]] = {}
    count = Counter(int(one.due) for one in all_sent)
    included = Counter(int(one.included) for one in all_sent if one.included is not None)
    for one in all_sent:
        if one.included is not None:
            due.setdefault(int(one.due), []).append(one.included - one.due)
    seconds = []
    for second in range(max([*count, *included], default=-1) + 1):
        latency = Latency.of(due.get(second, ()))
        seconds.append(
            Second(
                second,
                count[second],
                included[second],
                latency.p50 if latency else None,
                latency.p95 if latency else None,
            )
        )
    return seconds


@dataclass(frozen=True)
class Compared:
    """One value of two reports."""

    what: str
    before: float | None
    after: float | None

    @property
    def ratio(self) -> float | None:
        """Second value divided by the first."""
        return self.after / self.before if self.before and self.after is not None else None

    def to_json(self) -> dict[str, Any]:
        return {**asdict(self), "ratio": self.ratio}


def compared(before: Report, after: Report) -> list[Compared]:
    """Compares the main results of two reports."""
    rows = [
        # `--json` prints these names, so they stay as they are.
        Compared("included a second", before.per_second.included, after.per_second.included),
        Compared("final a second", before.per_second.finalized, after.per_second.finalized),
        Compared("lost", sum(before.lost.values()), sum(after.lost.values())),
    ]
    for what, one, other in (
        ("to a block", before.inclusion, after.inclusion),
        ("to final", before.finality, after.finality),
    ):
        rows += [
            Compared(f"{what}, {part} (s)", getattr(one, part, None), getattr(other, part, None))
            for part in ("p50", "p95", "p99", "max")
        ]
    return [row for row in rows if row.before is not None or row.after is not None]


# Writes a report as one HTML page.


def page_of(report: Report) -> str:
    """Returns the page."""
    what = f"{report.rate:g} per second" if report.rate else "all at once"
    about = f"{report.engine}, {report.consensus}; {report.kind}, {what}, from {report.accounts} accounts"
    parts = [_counts(report), _latencies(report), *_curves(report), _losses(report)]
    return page(f"Load on {report.network}", about, parts)


def _counts(report: Report) -> str:
    rows = [
        [name, *(number(value) for value in (c.offered, c.sent, c.accepted, c.included, c.finalized))]
        for name, c in (("total", report.counts), ("per second", report.per_second))
    ]
    return table("Transactions", ["", "offered", "sent", "accepted", "in blocks", "final"], rows)


def _latencies(report: Report) -> str:
    named = [("to a block", report.inclusion), ("to a final block", report.finality)]
    named += [(f"to a block, by {name}", node.inclusion) for name, node in report.nodes.items()]
    rows = [[name, *_cells(latency)] for name, latency in named if latency]
    return table("Seconds from the scheduled time", ["", "p50", "p95", "p99", "longest"], rows) if rows else ""


def _curves(report: Report) -> list[str]:
    seconds = report.timeline
    if not seconds:
        return []
    included = Curve("in blocks", [(each.second + 1.0, float(each.included)) for each in seconds])
    if report.rate is None:
        so_far = accumulate((each.included for each in seconds), initial=0)
        return [
            chart("In blocks so far", [Curve("transactions", [(float(x), float(y)) for x, y in enumerate(so_far)])])
        ]
    due = Curve("due", [(each.second + 1.0, float(each.due)) for each in seconds if each.due])
    p50 = Curve("p50", [(each.second + 1.0, each.p50) for each in seconds if each.p50 is not None])
    p95 = Curve("p95", [(each.second + 1.0, each.p95) for each in seconds if each.p95 is not None])
    return [chart("Transactions per second", [included, due]), chart("Seconds to a block", [p50, p95])]


def _losses(report: Report) -> str:
    rows = [[reason, str(count)] for reason, count in report.lost.items()]
    return table("Not in a block", ["reason", "transactions"], rows) if rows else "<p>Nothing was lost.</p>"


def _cells(latency: Latency) -> list[str]:
    return [f"{value:.2f}" for value in (latency.p50, latency.p95, latency.p99, latency.max)]
