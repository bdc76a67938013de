"""Checks an upgrade's choice of CometBFT against the version that the network has agreed on."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from quorumkit.engines.binaries import GoInstaller, installer_for, only_for
from quorumkit.errors import UsageError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.network import node_names
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.software import versions_in
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.versions import Versions, is_at_least, newest_of


def runs_given_image(spec: NetworkSpec) -> bool:
    """Returns whether the nodes' programs are those of an image that the spec names."""
    return bool({"compose": spec.compose.image, "kubernetes": spec.kubernetes.image}.get(spec.runtime))


def versions_to_install(spec: NetworkSpec, directory: NetworkDirectory | None = None) -> tuple[str, ...]:
    """Returns the versions of CometBFT that the spec's nodes get, without building them; nothing if they are unknown.
    With `directory`, those beside the spec's client count too.

    Raises:
        EngineError: a chosen version or file cannot be used.
    """
    installer = installer_for(spec)
    if runs_given_image(spec) or not isinstance(installer, GoInstaller):
        return ()
    helpers = installer.helpers_for(directory.engine_override(spec) if directory else None)
    return tuple(each.version for name, each in helpers.items() if name.startswith("cometbft"))


def missing_versions(spec: NetworkSpec, directory: NetworkDirectory, binary: Path | None = None) -> list[str]:
    """Returns the versions of CometBFT that nodes need to run as processes, and that are not installed. `binary`
    replaces the spec's client."""
    installer = only_for(map(directory.node, node_names(spec)), installer_for(spec))
    if spec.runtime != "process" or not isinstance(installer, GoInstaller):
        return []
    missing = installer.missing_helpers(binary or directory.engine_override(spec))
    return [each.version for each in missing if each.name == "cometbft"]


def is_ahead(spec: NetworkSpec, directory: NetworkDirectory | None = None) -> bool:
    """Returns whether the spec chooses a later CometBFT than this release ships."""
    chosen = versions_to_install(spec, directory)
    shipped = versions_to_install(spec.model_copy(update={"engine": spec.engine.model_copy(update={"cometbft": ()})}))
    return bool(chosen) and not is_at_least(newest_of(shipped), newest_of(chosen))


def versions_after(installed: tuple[str, ...], statuses: Sequence[NodeStatus]) -> Versions | None:
    """Returns what a node runs once it has these versions; None if no node runs CometBFT. Without `installed`, returns
    what it runs now.

    Raises:
        UsageError: the node could not follow its network, or would lose a fix while it waits for a switch.
    """
    known = versions_in(statuses)
    before = next((known[status.name] for status in statuses if status.name in known), None)
    if before is None or not installed:
        return before
    after, newest = replace(before, installed=installed), newest_of(installed)
    if not after.has(after.agreed):
        raise UsageError(
            f"CometBFT {newest} cannot follow this network, which has switched to {after.agreed}",
            hint=f"use --cometbft {after.agreed}, or a later version",
        )
    if not after.fitting or (after.to_run != newest and not is_at_least(after.to_run, before.cometbft)):
        raise UsageError(
            f"CometBFT {newest} waits for the network's switch, and the nodes need {before.cometbft} until then",
            hint=f"name both: --cometbft {before.cometbft} --cometbft {newest}",
        )
    return replace(after, cometbft=after.to_run)
