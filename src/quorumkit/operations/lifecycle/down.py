"""Stops or destroys a network, even if its spec is invalid.

The network may have been started with an earlier spec, or by an earlier version with fewer rules. Stopping it needs
only its name, runtime and kind of identities, so other invalid fields are ignored.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from difflib import get_close_matches
from pathlib import Path
from typing import Any

from pydantic import ValidationError

from quorumkit.errors import NewerFormatError, SpecError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.spec import SPEC_FORMAT, NetworkSpec
from quorumkit.model.spec_edits import with_last_runtime
from quorumkit.model.values import load_yaml
from quorumkit.operations.lifecycle.requested_spec import name_from
from quorumkit.platforms.identities import JOIN_SECRET
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.files import remove_tree
from quorumkit.util.reporting import Progress
from quorumkit.util.text import MAX_DATA_SIZE, UnreadableTextError, read_text

_NODE = re.compile(r"node([1-9]\d{0,3})")
_SERVICE = re.compile(r"^ +node([1-9]\d{0,3}):", re.MULTILINE)
_FIELD = re.compile(r"[a-z_]+(\.[a-z_]+)*")
_MAX_WRONG_FIELDS = 100
"""Maximum number of invalid fields to remove one by one, before keeping only the needed fields."""

Value = dict[Any, Any]


@dataclass(frozen=True)
class NetworkToStop:
    """Network to stop or destroy, with a spec that may be incomplete."""

    spec: NetworkSpec
    problem: str | None = None
    """Error in the spec file, with the path of the field; `spec` does not have this field."""


def load_for_stop(directory: NetworkDirectory) -> NetworkToStop:
    """Loads the spec. If it is invalid, returns the valid fields that are needed to stop the network.

    Raises:
        NotANetworkError, NewerFormatError: see `NetworkDirectory.read_spec`.
        SpecError: an invalid field is needed to find the running network; the hint says how to fix it.
    """
    try:
        return NetworkToStop(with_last_runtime(directory.state, directory.read_spec()))
    except NewerFormatError:
        raise
    except SpecError as error:
        return NetworkToStop(_spec_for_stop(directory, error), error.message)


def _spec_for_stop(directory: NetworkDirectory, refused: SpecError) -> NetworkSpec:
    value = _written(directory)
    if value is None:
        raise SpecError(
            refused.message,
            hint=f"fix or restore the file; to stop the network, a {directory.spec.name} with only name, runtime and "
            "identities is enough",
        )
    value["format"] = SPEC_FORMAT
    wrong = {path for path, _ in _problems(value)}
    _check_location(directory, value, refused)
    if "name" in wrong and value.get("runtime", "process") == "process":  # processes are not found by the name
        value["name"] = name_from(directory.path)
    if "identities" in wrong or "identities" not in value:
        value["identities"] = "exchanged" if (directory.path / JOIN_SECRET).exists() else "generated"
        if value.get("runtime") == "kubernetes":
            del value["identities"]  # always exchanged
    if any(path.split(".")[0] == "nodes" for path in wrong):
        value["nodes"] = {"validators": _highest_ordinal(directory)}
    return _without_invalid_fields(directory, value, refused)


def _written(directory: NetworkDirectory) -> Value | None:
    """Reads the fields without checking them; None if the file is not a YAML mapping."""
    from ruamel.yaml.error import YAMLError

    try:
        value = load_yaml(read_text(directory.spec, max_size=MAX_DATA_SIZE))
    except (YAMLError, UnreadableTextError):
        return None
    return value if isinstance(value, dict) else None


def _problems(value: Value) -> list[tuple[str, str]]:
    """Returns the path and pydantic's error type of each invalid field; the path is empty if unknown."""
    try:
        NetworkSpec.model_validate(value)
    except ValidationError as error:
        found = []
        for problem in error.errors():
            path = ".".join(str(part) for part in problem["loc"] if part != "[key]")
            if not path:  # a rule about several fields, whose message begins with the one to change
                prefix = problem["msg"].removeprefix("Value error, ").partition(":")[0]
                path = prefix if _FIELD.fullmatch(prefix) else ""
            found.append((path, problem["type"]))
        return found
    return []


def _check_location(directory: NetworkDirectory, value: Value, refused: SpecError) -> None:
    """Checks the fields that locate the running network.

    Raises:
        SpecError: the network's platform, or its name there, is unclear.
    """
    problems = _problems(value)
    wrong = {path for path, _ in problems}
    unknown = [path for path, kind in problems if kind == "extra_forbidden"]
    needed = ["runtime"]
    if value.get("runtime", "process") != "process":
        needed.append("name")
    if value.get("runtime") == "kubernetes":
        needed += ["kubernetes", "kubernetes.context", "kubernetes.namespace"]
    for path in needed:
        mistyped = not _has(value, path) and get_close_matches(path, unknown, cutoff=0.8)
        containers = path == "runtime" and path not in value and directory.compose.exists()
        if path in wrong or mistyped or containers:
            raise SpecError(
                refused.message, hint=f"fix {path}, which is needed to find the running network; other errors can stay"
            )


def _without_invalid_fields(directory: NetworkDirectory, value: Value, refused: SpecError) -> NetworkSpec:
    """Removes invalid fields until the spec is valid.

    Raises:
        SpecError: see `_check_location`. Rules about several fields apply only once each field is valid.
    """
    for _ in range(_MAX_WRONG_FIELDS):
        problems = _problems(value)
        if not problems:
            return NetworkSpec.model_validate(value)
        _check_location(directory, value, refused)
        removed = [_remove_field(value, path) for path in {path for path, _ in problems}]
        if not any(removed):
            break
    kept = ("format", "name", "runtime", "identities", "nodes", "kubernetes")
    value = {field: value[field] for field in kept if field in value}
    if _problems(value):
        raise refused
    return NetworkSpec.model_validate(value)


def _remove_field(value: Value, path: str) -> bool:
    """Removes a field, or its nearest existing parent. Returns whether one existed."""
    *parents, last = path.split(".")
    part: Any = value
    for place, parent in enumerate(parents):
        if not isinstance(part.get(parent), dict):
            parents, last = parents[:place], parent
            break
        part = part[parent]
    if last in part:
        del part[last]
        return True
    return bool(parents) and _remove_field(value, ".".join(parents))


def _has(value: Any, path: str) -> bool:
    for part in path.split("."):
        if not isinstance(value, dict) or part not in value:
            return False
        value = value[part]
    return True


def _highest_ordinal(directory: NetworkDirectory) -> int:
    """Returns the highest node number, by the nodes' directories and the Compose services."""
    found = [int(match[1]) for path in directory.nodes.glob("node*") if (match := _NODE.fullmatch(path.name))]
    if directory.compose.is_file():
        text = directory.compose.read_text(encoding="utf-8", errors="replace")
        found += map(int, _SERVICE.findall(text))
    return max(_allowed(found), default=1)


def _allowed(ordinals: Iterable[int]) -> list[int]:
    return [ordinal for ordinal in ordinals if ordinal <= 1000]


# Deletes a network permanently, with its keys and chain: `quorumkit destroy`.
#
# Parts of the network's directory may be links to other disks, where keys are stored too. They are deleted only if the
# user agrees. Otherwise the command prints their paths, so that nobody believes the keys are deleted.


@dataclass(frozen=True)
class ExternalPath:
    """File or directory of the network outside its directory."""

    link: Path
    """Link in the network's directory, or in another external path."""
    target: Path
    """Resolved target of the link."""


def external_paths(directory: NetworkDirectory) -> list[ExternalPath]:
    """Finds links to the outside among the nodes' files and the join secret. Also follows links in their targets; a
    directory comes before the targets of its links."""
    home = directory.path.resolve()
    places: list[ExternalPath] = []
    left = [directory.nodes, directory.path / JOIN_SECRET]
    while left:
        for link in _links_below(left.pop(0)):
            target = link.resolve()
            found = any(target.is_relative_to(place.target) for place in places)
            # A parent of the network's directory does not belong to the network.
            if not target.exists() or found or target.is_relative_to(home) or home.is_relative_to(target):
                continue
            places.append(ExternalPath(link, target))
            left.append(target)
    return places


async def destroy_network(
    network: OpenNetwork, progress: Progress, *, linked: Sequence[ExternalPath] = ()
) -> list[ExternalPath]:
    """Stops a network and deletes its storage and directory. Also deletes the external paths in `linked`; returns the
    remaining ones.

    After an interruption, the next call continues, as the spec is deleted last.

    Raises:
        QuorumkitError: the network cannot be stopped, or its storage cannot be deleted.
        OSError: a file cannot be removed.
    """
    directory = network.directory
    await network.platform.stop(None, progress, delete_storage=True)
    progress("removing files")
    left = [place for place in external_paths(directory) if place not in linked]
    for place in reversed(linked):  # a link in one path may lead to the next
        _remove(place.target)
    home = directory.path.resolve()
    for path in sorted(home.iterdir(), key=lambda path: path.name == directory.spec.name):
        _remove(path)
    remove_tree(home)
    if directory.path.is_symlink():
        directory.path.unlink()
    return [place for place in left if place.target.exists()]


def _links_below(path: Path) -> Iterator[Path]:
    """Finds links at and below a path, without following them."""
    if path.is_symlink():
        yield path
        return
    for folder, folders, files in os.walk(path):
        yield from (Path(folder) / name for name in sorted([*folders, *files]) if (Path(folder) / name).is_symlink())


def _remove(path: Path) -> None:
    if path.is_dir() and not path.is_symlink():
        remove_tree(path)
    else:
        path.unlink(missing_ok=True)
