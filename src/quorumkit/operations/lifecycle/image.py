"""Builds the node image for a network, or for any engine."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from quorumkit.engines.base import installer_of
from quorumkit.errors import EngineError, SpecError, UsageError
from quorumkit.model.directory import NetworkDirectory, default_directory
from quorumkit.model.engine import kinds
from quorumkit.model.spec_file import changed_spec, parse_spec
from quorumkit.platforms.compose.project import Project
from quorumkit.platforms.image import Image, build_image, chart_image_tag, find_image, image_tag
from quorumkit.platforms.image_target import image_machine, install_clients
from quorumkit.util.commands import docker
from quorumkit.util.reporting import Progress


def build_node_image(
    progress: Progress,
    *,
    directory: Path | None = None,
    engine: str | None = None,
    consensus: str | None = None,
    engine_binary: Path | None = None,
    engine_version: str | None = None,
    cometbft: Sequence[str] = (),
    tag: str | None = None,
    base: str | None = None,
    again: bool = False,
) -> Image:
    """Builds the node image for the network in `directory`, or for the newest version of an engine and consensus kind,
    which have defaults. `again` builds it even if nothing changed. If the network's Compose project names a missing
    image, the new image gets that name too. Without `tag` it also gets the name that the Helm chart uses by default.

    Raises:
        UsageError: the network has another engine or consensus kind.
        SpecError: the engine does not support the consensus kind.
        EngineError: the client is not available.
        RuntimeUnavailableError: Docker is missing or fails.
    """
    override = engine_binary and engine_binary.expanduser().absolute()
    network = None
    if directory is not None:
        network = NetworkDirectory(directory)
        spec = network.read_spec()
        if engine not in (None, spec.engine.kind):
            raise UsageError(f"{directory}: its engine is {spec.engine.kind}, not {engine}", hint="leave --engine out")
        if consensus not in (None, spec.consensus.kind):
            raise UsageError(
                f"{directory}: its consensus is {spec.consensus.kind}, not {consensus}", hint="leave --consensus out"
            )
        override = override or network.engine_override(spec)
    else:
        chosen = {"consensus": {"kind": consensus}} if consensus else {}
        spec = parse_spec({"name": "image", "engine": {"kind": engine or kinds()[0]}, **chosen})
    if engine_version and not engine_binary:
        override = None
    elif engine_binary and override and not engine_version:
        engine_version = installer_of(spec.engine.kind, spec.consensus.kind).version_of(override)
    choice = {
        "engine.version": engine_version or spec.engine.version,
        "engine.cometbft": cometbft or spec.engine.cometbft,
    }
    spec = changed_spec(spec, choice, source="the options given")
    machine = image_machine()
    binary = install_clients(spec, machine, override, progress)
    name = tag or image_tag(spec.engine.kind, spec.engine.version, spec.engine.cometbft)
    built = build_image(name, spec.engine_profile, binary, progress, base=base, again=again, machine=machine)
    if tag is None:
        chart_tag = chart_image_tag(spec.engine.kind, spec.engine.version, spec.engine.cometbft)
        docker("tag", built.tag, chart_tag)
        built = replace(built, chart_tag=chart_tag)
    named = Project(network, spec).image() if network and not spec.compose.image else None
    if named is None or find_image(named):
        return built
    docker("tag", built.tag, named)
    return replace(built, also=named)


def default_project() -> Path | None:
    """Returns the default network directory, if it is a Compose project."""
    directory = default_directory()
    return directory if NetworkDirectory(directory).compose.is_file() else None


def check_client(binary: Path, *, engine: str, consensus: str, image: str) -> str:
    """Checks that the client in this image supports an engine and consensus kind, and returns its version. `image` is
    the image's name, for messages.

    Raises:
        EngineError: the client does not support them.
    """
    try:
        version = installer_of(engine, consensus).version_of(binary)
        parse_spec({"name": "image", "engine": {"kind": engine, "version": version}, "consensus": {"kind": consensus}})
    except (EngineError, SpecError) as error:
        reason = error.message.rpartition("engine.version: ")[2]
        raise EngineError(
            f"the image {image} cannot run this network, whose consensus kind is {consensus}: {reason}",
            hint=f"quorumkit image build --engine {engine} --consensus {consensus} --tag {image}",
        ) from None
    return version
