"""Finds what a restore brings back that its operator may not expect."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from quorumkit.backup.contents import RESTORED_COPY
from quorumkit.errors import QuorumkitError
from quorumkit.model.api_keys import read_keys
from quorumkit.model.device_key import device_keys
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_record import RECORD_NAME, read_record
from quorumkit.model.seal import NODE_PLACEHOLDER, read_seal
from quorumkit.model.spec_file import load_spec
from quorumkit.platforms.launch import read_launch

_PROGRAMS = ("keys.seal", "keys.validator", "engine.binary", "engine.image", "transaction_manager.binary")
_IMAGES = ("compose.image", "kubernetes.image")


def field_of(value: Any, path: str) -> Any:
    """Returns a field of a spec's or a record's mapping, by its dotted path; None if it is missing."""
    for name in path.split("."):
        value = value.get(name) if isinstance(value, Mapping) else None
    return value


def programs_of(value: Any, fields: Sequence[str] = _PROGRAMS) -> set[str]:
    """Returns the programs and the key service that the mapping of a spec or a record names."""
    return {str(found) for path in fields if (found := field_of(value, path))}


def as_used_by(name: str, programs: Iterable[str]) -> set[str]:
    """Returns the addresses with a node's name in the place of `{node}`."""
    return {program.replace(NODE_PLACEHOLDER, name) for program in programs}


def programs_in(node: Path) -> set[str]:
    """Returns the programs and the key services that a node's files name. Raises QuorumkitError for damaged files."""
    found = programs_of(read_record(node).model_dump()) if (node / RECORD_NAME).exists() else set()
    if seal := read_seal(node):
        found.add(seal.service)
    found.update(key.address for key in device_keys(node))
    if launch := read_launch(node):
        found |= programs_of(launch.options, ("engine-binary", "tm-binary"))
        if (spec := launch.files(node).get("spec")) and spec.is_file():
            found |= programs_of(load_spec(spec))
    return found


def notes_on(directory: NetworkDirectory, names: Sequence[str]) -> list[str]:
    """Returns sentences about restored nodes, to read before their start."""
    notes: list[str] = []
    for name in names:
        with contextlib.suppress(QuorumkitError):  # the restore has reported the damage
            notes.extend(_notes_on(directory, name))
    return [*dict.fromkeys(notes)]


def _notes_on(directory: NetworkDirectory, name: str) -> Iterator[str]:
    node = directory.node(name)
    settings = (directory.read_spec() if directory.spec.exists() else read_record(node)).model_dump()
    for program in sorted(as_used_by(name, programs_in(node) | programs_of(settings, (*_PROGRAMS, *_IMAGES)))):
        yield f"its start will use {program!r}: make sure that this is yours"
    if keys := read_keys(node):
        listed = ", ".join(key.name for key in keys)
        yield f"{name} has the API keys of that time again: {listed}; remove those that you have removed since"
    if (to := field_of(settings, "backup.to")) and (node / RESTORED_COPY).exists():
        yield (
            f"its scheduled backups stay apart from the original's in {to}; unless this is a drill, run "
            f"`quorumkit backup take-over` after its start"
        )
