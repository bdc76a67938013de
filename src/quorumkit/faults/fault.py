"""Description of one fault: kind, processes, duration."""

from __future__ import annotations

from dataclasses import dataclass, fields
from typing import Any, Literal, get_args

Kind = Literal["kill", "pause", "partition", "loss", "delay", "clock", "disk-full", "corrupt", "lost-private-data"]
KINDS: tuple[Kind, ...] = get_args(Kind)
LINUX_KINDS: tuple[Kind, ...] = ("partition", "loss", "delay", "clock", "disk-full")
"""Faults that need system calls of Linux."""

_MAX_AHEAD = 2**31 - 1  # seconds


@dataclass(frozen=True)
class Fault:
    """Fault to inject into a node."""

    kind: Kind
    processes: tuple[str, ...] = ()
    """Names of the affected processes, for `kill`, `pause`, `clock` and `disk-full`; empty for all of the node's."""
    seconds: float | None = None
    """Duration; None until it is healed. A killed process stays down for this time."""
    percent: float = 100.0
    """Share of the time in which the node receives nothing; `loss` only."""
    ahead: int = 0
    """Seconds that the processes' clocks are ahead, negative for behind; `clock` only."""
    late: int = 0
    """Delay of traffic from peers, in milliseconds; `delay` only."""
    kept: frozenset[tuple[str, str]] = frozenset()
    """Connections (local and remote host and port) that `partition` keeps."""
    apart: tuple[str, ...] = ()
    """Nodes on the other side of a `partition`, for the status."""

    @property
    def lasts(self) -> bool:
        """Whether the fault must be healed. A process that was killed without a duration is restarted at once."""
        return self.kind != "kill" or self.seconds is not None

    @classmethod
    def from_json(cls, value: dict[str, Any]) -> Fault:
        """Parses a fault.

        Raises:
            TypeError, ValueError: the value is not a fault.
        """
        fault = cls(
            **value
            | {
                "processes": tuple(map(str, value.get("processes", ()))),
                "apart": tuple(map(str, value.get("apart", ()))),
                "kept": frozenset((str(local), str(remote)) for local, remote in value.get("kept", ())),
            }
        )
        if fault.kind not in KINDS:
            raise ValueError(f"no fault {fault.kind!r}")
        if (fault.seconds is not None and not fault.seconds > 0) or not 0 < fault.percent <= 100:
            raise ValueError("a fault takes more than 0 seconds, and more than 0 percent")
        if (fault.kind == "clock") != bool(fault.ahead) or not abs(fault.ahead) <= _MAX_AHEAD:
            raise ValueError("a clock is set wrong by some seconds, and nothing else is")
        if (fault.kind == "delay") != bool(fault.late) or fault.late < 0:
            raise ValueError("a delay takes some milliseconds, and nothing else does")
        return fault

    def to_json(self) -> dict[str, Any]:
        """The fields that differ from their defaults: node programs of an earlier version do not know all fields."""
        details = {name: value for name, value in vars(self).items() if value != _DEFAULTS[name]}
        return details | ({"kept": sorted(self.kept)} if self.kept else {})

    def shown(self) -> dict[str, Any]:
        """Returns the fault as the node's status shows it."""
        details = {name: value for name, value in self.to_json().items() if name not in ("kind", "seconds", "kept")}
        return details | {name: list(value) for name, value in details.items() if isinstance(value, tuple)}


_DEFAULTS = {each.name: each.default for each in fields(Fault)}
