"""Earlier values of spec fields. They show which running nodes started with other values.

`state` is the state folder of a network directory.
"""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from quorumkit.errors import CorruptFileError, SpecError
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import (
    changed_spec,
)
from quorumkit.util.files import (
    private_directory,
    read_json,
    remove_abandoned,
    to_json,
    write_if_changed,
)

_STATE_FILE = "spec-edits.json"
_MAX_EDITS = 50

_NOT_NODES = (
    "format",
    "name",
    "runtime",
    "identities",
    "nodes",
    "monitoring",
    "dashboard",
    "compose",
    "kubernetes",
    "ports.dashboard",
    "engine.version",
    "engine.binary",
    "engine.image",
    "engine.cometbft",
)
"""Fields, or their prefixes, that need no restart of running nodes. The last four are applied by `quorumkit
upgrade`."""

_OF_COMPOSE = ("gateway", "ports.gateway", "ports.health")
"""Fields that Compose applies itself by recreating containers."""


@dataclass(frozen=True)
class Edits:
    """The spec's values over time, by dotted path."""

    now: Mapping[str, Any]
    earlier: Sequence[tuple[float, Mapping[str, Any]]] = ()
    """Earlier values, with the time of the edit that ended them, in seconds since 1970. The oldest come first."""

    def since(self, when: float) -> list[str]:
        """Fields that have another value than at that time."""
        return _changed(next((values for until, values in self.earlier if until > when), self.now), self.now)


def note_edits(state: Path, spec: NetworkSpec) -> None:
    """Stores the spec's values, and the time if they changed since the last call. The caller must hold the directory's
    lock."""
    edits, now = _read(state), _fields(spec)
    earlier = [*edits.earlier, *([(time.time(), edits.now)] if _changed(edits.now, now) else [])][-_MAX_EDITS:]
    path = private_directory(state) / _STATE_FILE
    remove_abandoned(path)
    write_if_changed(path, to_json({"values": now, "earlier": earlier}))


def with_last_runtime(state: Path, spec: NetworkSpec) -> NetworkSpec:
    """The spec with the runtime that the nodes were last started with, as the user may have edited it since."""
    runtime = _read(state).now.get("runtime", spec.runtime)
    if runtime == spec.runtime:
        return spec
    try:
        return changed_spec(spec, {"runtime": runtime})
    except SpecError:  # another field needs the new runtime
        return spec.model_copy(update={"runtime": runtime})


def edits_of(state: Path, spec: NetworkSpec) -> Edits:
    """Edits of the fields that affect running nodes."""
    ignored = (*_NOT_NODES, *(_OF_COMPOSE if spec.runtime == "compose" else ()))

    def of_nodes(values: Mapping[str, Any]) -> dict[str, Any]:
        return {
            name: value
            for name, value in values.items()
            if not any(f"{name}.".startswith(f"{prefix}.") for prefix in ignored)
        }

    edits = _read(state)
    return Edits(of_nodes(edits.now), [(until, of_nodes(values)) for until, values in edits.earlier])


def _changed(before: Mapping[str, Any], now: Mapping[str, Any]) -> list[str]:
    """Names of the fields that differ. A field that only one side has is new in another release, unless it is the name
    of a section, which is a field only while the spec does not have the section."""
    changed = {name for name in before.keys() & now.keys() if before[name] != now[name]}
    if before:
        changed |= {one for one in now.keys() ^ before.keys() if any(f"{one}." in each for each in (*now, *before))}
    return sorted(changed)


def _fields(spec: NetworkSpec) -> dict[str, Any]:
    """The spec's values by dotted path."""
    fields: dict[str, Any] = {}
    for name, value in spec.model_dump(mode="json", exclude={"genesis": {"alloc", "accounts"}}).items():
        parts = value if isinstance(value, dict) else {"": value}
        fields |= {f"{name}.{part}" if part else name: each for part, each in parts.items()}
    return fields


def _read(state: Path) -> Edits:
    path: Path = state / _STATE_FILE
    try:
        value = read_json(path, what="note of edits")
        now = dict(value["values"])
        earlier = value["earlier"] if "earlier" in value else _earlier_of_times(now, value["edits"])
        return Edits(now, [(float(until), dict(values)) for until, values in earlier])
    except (OSError, CorruptFileError, LookupError, TypeError, ValueError, AttributeError):
        return Edits({})


def _earlier_of_times(now: Mapping[str, Any], edits: Mapping[str, float]) -> list[tuple[float, Mapping[str, Any]]]:
    """Earlier values according to a file of a former build, which has only the time of each field's last edit."""
    return [
        (until, {**now, **{name: "another value" for name, when in edits.items() if when >= until}})
        for until in sorted(set(edits.values()))
    ]
