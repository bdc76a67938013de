"""Compares the digests of named binaries and images with those of the last start (`pins.json`)."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from pathlib import Path

from quorumkit.engines.base import installer_of
from quorumkit.engines.transaction_managers import manager_of
from quorumkit.errors import CorruptFileError, EngineError, RuntimeUnavailableError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.spec import NetworkSpec
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.commands import docker
from quorumkit.util.files import read_json, sha256_of, to_json, write_atomic


def check_programs(network: OpenNetwork, *, accept: bool = False) -> list[str]:
    """Compares the network's programs with those of the last start, and returns a line for each change. Call it when
    all programs are installed, before any node starts. `accept`: see `compare_digests`.

    Raises:
        EngineError: an image changed under its name.
    """
    directory, spec = network.directory, network.spec
    pins: dict[str, ProgramDigest] = {}
    if spec.runtime != "kubernetes":  # the cluster pulls images; kubernetes.image accepts a digest
        pins |= _client(directory, spec, network.binary) | _images(spec) | _manager(directory, spec, network.tm_binary)
    return compare_digests(directory.path, pins, accept=accept)


def _client(directory: NetworkDirectory, spec: NetworkSpec, binary: Path | None) -> dict[str, ProgramDigest]:
    named = binary or directory.engine_override(spec)
    if named is not None:
        return {"engine.binary": ProgramDigest(str(named), sha256_of(named), is_image=False)} if named.is_file() else {}
    installer = installer_of(spec.engine.kind, spec.consensus.kind)
    source = installer.source_image(spec.engine.version, spec.engine.image)
    if source is None:
        return {}  # built here from pinned sources
    found = installer.find(spec.engine.version, image=spec.engine.image)
    return {"engine.image": ProgramDigest(source, f"client sha256:{found.sha256}", is_image=True)} if found else {}


def _images(spec: NetworkSpec) -> dict[str, ProgramDigest]:
    """Digests of the images that containers run."""
    if spec.runtime != "compose":
        return {}
    names = {"compose.image": spec.compose.image}
    if spec.transaction_manager:
        manager = spec.transaction_manager
        names["transaction_manager.image"] = manager_of(manager.kind).image(manager)
    return {
        field: ProgramDigest(name, digest, is_image=True)
        for field, name in names.items()
        if name and (digest := _image_digest(name))
    }


def _manager(directory: NetworkDirectory, spec: NetworkSpec, binary: Path | None) -> dict[str, ProgramDigest]:
    named = binary or directory.manager_override(spec)
    if named is None or not named.is_file():
        return {}
    return {"transaction_manager.binary": ProgramDigest(str(named), sha256_of(named), is_image=False)}


def _image_digest(name: str) -> str | None:
    try:
        return str(json.loads(docker("image", "inspect", name))[0]["Id"])
    except RuntimeUnavailableError:
        return None  # the start itself reports the error


# Stores the digest of each named program and image at its first use, in the network directory.
#
# A publisher can move an image's tag, so a changed image is refused until the user accepts it. A program at a path
# belongs to the user, so a change is only reported.


PINS_NAME = "pins.json"
_FORMAT = 1


@dataclass(frozen=True)
class ProgramDigest:
    """A program or image with its current digest."""

    name: str
    """The image's name or the program's path."""
    digest: str
    is_image: bool
    """Whether it is an image, which its publisher can change."""


def compare_digests(directory: Path, current: Mapping[str, ProgramDigest], *, accept: bool = False) -> list[str]:
    """Compares the current programs, by spec field, with the recorded ones, and records new ones. Returns a line for
    each changed program. `accept` accepts all changes, as the user has just requested them.

    Raises:
        EngineError: an image changed under its name.
        CorruptFileError: the recorded digests are not readable.
    """
    path = directory / PINS_NAME
    known = _read(path)
    messages = []
    for spec_field, pin in current.items():
        before = known.get(spec_field)
        if before is None or before.name != pin.name or before.digest == pin.digest:
            continue
        if accept:
            continue
        if pin.is_image:
            raise EngineError(
                f"{spec_field}: {pin.name} is a different image than before: {pin.digest}, not {before.digest}",
                hint=f"to accept it, remove its entry from {path}; to pin an image, give its digest",
            )
        messages.append(
            f"{spec_field}: {pin.name} has changed since the last start: SHA-256 {pin.digest[:16]}…, "
            f"before {before.digest[:16]}…"
        )
    if changed := {**known, **current}:
        content = to_json({"format": _FORMAT, "pins": {field: asdict(pin) for field, pin in sorted(changed.items())}})
        if changed != known:
            write_atomic(path, content)
    return messages


def _read(path: Path) -> dict[str, ProgramDigest]:
    try:
        value = read_json(path, what="list of digests", hint="remove it to accept the current programs")
    except FileNotFoundError:
        return {}
    try:
        return {
            str(field): ProgramDigest(str(pin["name"]), str(pin["digest"]), bool(pin["is_image"]))
            for field, pin in value["pins"].items()
        }
    except (KeyError, TypeError, AttributeError):
        raise CorruptFileError(
            f"{path}: not a list of digests", hint="remove it to accept the current programs"
        ) from None
