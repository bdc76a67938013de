"""Rolling upgrade of the client.

The spec names the client to run, and each node reports the client that it runs. The spec changes once the first node is
in sync with the new build. A state file records the upgrade in progress, so that the next call can finish it after a
kill.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Any

from quorumkit import __version__
from quorumkit.engines.base import installer_of
from quorumkit.engines.node_files import client_of
from quorumkit.errors import CorruptFileError, NodeError, QuorumkitError, UsageError
from quorumkit.model.directory import NetworkDirectory, not_running
from quorumkit.model.directory_lock import locked
from quorumkit.model.node_directory import NodeDirectory
from quorumkit.model.node_record import ClientBuild, recorded_build
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import changed_spec
from quorumkit.model.spec_writing import write_fields
from quorumkit.model.values import version_numbers
from quorumkit.model.versions import Versions, is_at_least, newest_of
from quorumkit.operations.lifecycle.cometbft_choice import (
    is_ahead,
    missing_versions,
    runs_given_image,
    versions_after,
    versions_to_install,
)
from quorumkit.operations.lifecycle.create import write_network
from quorumkit.operations.lifecycle.pins import check_programs
from quorumkit.operations.lifecycle.restart import PutBackError, Rolling
from quorumkit.operations.network import load_network
from quorumkit.operations.waiting import SYNC_TIMEOUT
from quorumkit.platforms.nodes import OpenNetwork, open_nodes
from quorumkit.platforms.single_node import SingleNodePlatform
from quorumkit.util.files import SECRET_MODE, private_directory, read_json, to_json, write_atomic
from quorumkit.util.reporting import Progress

_STATE_FILE = "upgrade.json"
"""State file in the network's state directory during an upgrade: see `_Note`."""

Fields = Mapping[str, str | list[str] | None]
"""Changes of the spec, by dotted path; None removes a field."""


@dataclass(frozen=True)
class RequestedClient:
    """Client that the user requested. By default it is the version that this Quorumkit installs."""

    version: str | None = None
    binary: Path | None = None
    image: str | None = None
    cometbft: tuple[str, ...] = ()
    """See `EngineSpec.cometbft`."""


@dataclass(frozen=True)
class UpgradeResult:
    """Result of an upgrade, or with `dry_run` the expected result."""

    network: str
    client: str
    """Client that the nodes run now."""
    nodes: Mapping[str, str] = field(default_factory=dict)
    """Previous clients of the upgraded nodes, by name."""
    resumed: bool = False
    """Whether this call finished an interrupted upgrade."""
    running: bool = True
    """Whether the network runs; if not, the upgrade takes effect at its next start."""
    stood_still: bool = False
    """Whether blocks stopped while a node restarted, as there are too few validators."""
    cometbft: str | None = None
    """The version of CometBFT that the nodes run now, if it is known."""
    notes: tuple[str, ...] = ()
    """Things that the upgrade does not do, although users may expect them."""

    def to_json(self) -> dict[str, Any]:
        nodes = [{"name": name, "before": before} for name, before in self.nodes.items()]
        rest = {"resumed": self.resumed, "running": self.running, "stood_still": self.stood_still}
        return {
            "network": self.network,
            "client": self.client,
            "cometbft": self.cometbft,
            "nodes": nodes,
            "notes": [*self.notes],
            **rest,
        }


def upgrade_network(
    directory: NetworkDirectory,
    asked: RequestedClient,
    progress: Progress,
    *,
    timeout: float | None = None,
    dry_run: bool = False,
) -> UpgradeResult:
    """Upgrades all nodes one after the other, each once the previous one is in sync. If a node does not start, restores
    its previous client and stops. `timeout` is in seconds, for each node; `dry_run` changes nothing.

    Synchronous, as installing a client is: see `start_network`.

    Raises:
        UsageError: the network cannot run this client, or needs another option; the hint says which.
        EngineError: the client is not available.
        NodeError: a node did not start, or blocks would stop without it.
    """
    with _alone(directory):
        plan = _plan(directory, asked)
        versions = versions_after(versions_to_install(plan.spec, directory), plan.statuses)
        if dry_run:
            build = _build_if_there(plan.network)
            return _with_notes(plan, plan.outcome(build and _within_reach(plan, build)), versions)
        wanted = _within_reach(plan, plan.network.platform.install(progress))
        if wanted.version != plan.spec.engine.version:  # an image's version is known only now
            plan = plan.changed({**plan.fields, "engine.version": wanted.version})
        outcome = plan.outcome(wanted)
        if outcome.nodes and plan.runs:
            outcome = _roll(plan, wanted, outcome, progress, timeout or SYNC_TIMEOUT)
            versions = versions_after((), asyncio.run(plan.network.status())) or versions
        _settle(plan)
        _write_files(plan.network, progress)
        check_programs(plan.network, accept=True)
        plan.note.unlink(missing_ok=True)
        return _with_notes(plan, outcome, versions)


@dataclass(frozen=True)
class _Plan:
    """Current state and goal of an upgrade."""

    network: OpenNetwork
    """The network with the spec after the changes."""
    before: NetworkSpec
    """The spec before the changes."""
    builds: Mapping[str, ClientBuild]
    """Clients of the nodes; for a stopped network, those of the last run."""
    runs: bool
    fields: Fields
    """Changes of the spec."""
    resumed: bool
    statuses: Sequence[NodeStatus]
    """Of the nodes before the upgrade."""

    @property
    def directory(self) -> NetworkDirectory:
        return self.network.directory

    @property
    def spec(self) -> NetworkSpec:
        return self.network.spec

    @property
    def note(self) -> Path:
        return self.directory.state / _STATE_FILE

    @property
    def keeps_other_release(self) -> bool:
        """Whether one node program of another release runs all nodes. Its restart would stop them all at once."""
        is_other = any(status.version not in ("", __version__) for status in self.statuses)
        return is_other and self.spec.is_for_this_machine_alone

    def changed(self, fields: Fields) -> _Plan:
        """Returns the plan with other changes of the spec.

        Raises:
            SpecError: the changes are invalid for this network.
            UsageError: the nodes have run a newer version.
        """
        spec = changed_spec(self.before, fields, source="the options given")
        _check_not_older(spec, self.builds)
        return replace(self, fields=fields, network=open_nodes(self.directory, spec))

    def _moves_from(self, build: ClientBuild, name: str) -> bool:
        """Whether a node runs a file that the spec no longer names. Its user may delete that file, or has done so."""
        before, after = self.before.engine.binary, self.spec.engine.binary
        is_gone = build.binary and not self.directory.node(name).joinpath(Path(build.binary).expanduser()).exists()
        return self.spec.runtime == "process" and bool(build.binary) and (before != after or bool(is_gone))

    def outcome(self, wanted: ClientBuild | None) -> UpgradeResult:
        """Returns the nodes to upgrade. `wanted` is None if the client is not installed yet."""
        kind = self.spec.engine.kind
        others = {
            name: build.title(kind)
            for name, build in reversed([*self.builds.items()])  # observers come last
            if self.runs and (wanted is None or not build.is_same(wanted) or self._moves_from(build, name))
        }
        client = (wanted or client_of(self.spec)).title(kind)
        return UpgradeResult(self.spec.name, client, others, resumed=self.resumed, running=self.runs)


def _plan(directory: NetworkDirectory, asked: RequestedClient) -> _Plan:
    network = load_network(directory)
    runs = asyncio.run(network.is_running())
    if isinstance(network.platform, SingleNodePlatform):
        network.platform.launch()  # raises if something else runs the node
        if not runs:  # there is no spec to note the client in
            raise not_running(directory)
    builds = asyncio.run(network.builds()) if runs else _recorded(network)
    note = _read(directory.state / _STATE_FILE)
    if runs and note and note.node in {node.name for node in network.plan.nodes}:
        builds.setdefault(note.node, note.before)  # a call was killed before it restarted this node
    plan = _Plan(
        network, network.spec, builds, runs, {}, resumed=False, statuses=asyncio.run(network.status()) if runs else ()
    )
    if note and asked == RequestedClient():
        return replace(plan, resumed=True).changed(note.fields)
    if asked == RequestedClient() and _is_another(_build_if_there(network) or client_of(network.spec), builds):
        return plan.changed({})  # the user edited the spec, or an upgrade has begun
    fields = _fields(network.spec, asked)
    if asked == RequestedClient() and is_ahead(network.spec, directory):  # the operator has taken a later fix
        return plan.changed(fields if network.spec.engine.cometbft else {})
    return plan.changed({**fields, **_cometbft_field(network.spec, asked)})


def _within_reach(plan: _Plan, wanted: ClientBuild) -> ClientBuild:
    """Leaves CometBFT out of an upgrade that does not replace the node program of another release.

    Raises:
        UsageError: the user has chosen a CometBFT.
    """
    if not plan.keeps_other_release:
        return wanted
    if wanted.cometbft:
        raise UsageError(
            "engine.cometbft: the node program is of another Quorumkit",
            hint="run `quorumkit up --restart` first",
        )
    return replace(wanted, cometbft_digests={})


def _with_notes(plan: _Plan, result: UpgradeResult, versions: Versions | None) -> UpgradeResult:
    spec, notes = plan.spec, []
    if plan.keeps_other_release:
        notes.append("the nodes keep their Quorumkit until `quorumkit up --restart`")
    if versions and (version := versions.next_switch) and versions.has(version):
        notes.append(f"CometBFT {version} is installed, and runs once all members have it: see `quorumkit status`")
    support, own = spec.engine_profile.private_transactions, spec.engine_profile.default_version
    if spec.transaction_manager and support and support.rpc_server and not is_at_least(own, spec.engine.version):
        notes.append(f"private contracts keep the EVM of {spec.engine.kind} {own}: see docs/how-to/upgrade.md")
    return replace(result, cometbft=versions.cometbft if versions else None, notes=tuple(notes))


def _is_another(running: ClientBuild, builds: Mapping[str, ClientBuild]) -> bool:
    """Whether some nodes run a different client than the spec names."""
    return any(
        build.version != running.version
        or running.binary not in (None, build.binary)
        or running.cometbft != build.cometbft
        for build in builds.values()
    )


def _fields(spec: NetworkSpec, asked: RequestedClient) -> Fields:
    """Returns the changes of the spec.

    Raises:
        UsageError: the option does not apply to this network.
        EngineError: the given program is a different client.
    """
    if asked == RequestedClient():
        version = spec.engine_profile.default_version
        if version_numbers(spec.engine.version) > version_numbers(version):  # the operator has taken a later fix
            return {}
        image = spec.engine.image if version == spec.engine.version else None
        return {"engine.version": version, "engine.binary": None, "engine.image": image}
    if asked == RequestedClient(cometbft=asked.cometbft):
        return {}
    if asked.binary and asked.image:
        raise UsageError("--engine-binary and --image both name the client", hint="give one of them")
    fields: dict[str, str | None] = {"engine.binary": None, "engine.image": None}
    if asked.image:
        fields[_image_field(spec)] = asked.image
    if asked.binary:
        if spec.runtime == "kubernetes" or spec.compose.image:
            raise UsageError(
                "--engine-binary: the nodes run in containers of a given image", hint="name another image with --image"
            )
        fields["engine.binary"] = str(asked.binary.expanduser().absolute())
        installer = installer_of(spec.engine.kind, spec.consensus.kind)
        fields["engine.version"] = installer.version_of(asked.binary.expanduser())
    if asked.version:
        fields["engine.version"] = asked.version
    return fields


def _cometbft_field(spec: NetworkSpec, asked: RequestedClient) -> Fields:
    """Returns the change of `engine.cometbft`. An upgrade of geth alone keeps it.

    Raises:
        UsageError: an image decides the version.
    """
    if not asked.cometbft:
        return {"engine.cometbft": None} if spec.engine.cometbft and (asked.image or asked == RequestedClient()) else {}
    if asked.image or runs_given_image(spec):
        raise UsageError(
            "--cometbft: the nodes run in containers of a given image",
            hint="build one with `quorumkit image build --cometbft VERSION --tag IMAGE`, and name it with --image",
        )
    return {"engine.cometbft": [*asked.cometbft]}


def _image_field(spec: NetworkSpec) -> str:
    if spec.runtime != "process":
        return f"{spec.runtime}.image"
    if spec.engine_profile.comes_in_image:
        return "engine.image"
    raise UsageError("--image: the nodes are processes on this machine", hint="name a program with --engine-binary")


def _check_not_older(spec: NetworkSpec, builds: Mapping[str, ClientBuild]) -> None:
    """Refuses a downgrade, as an older client may not be able to read newer databases. A version that some nodes still
    run is allowed, so that a partial upgrade can be reverted.

    Raises:
        UsageError: the nodes have run a newer version.
    """
    version, present = spec.engine.version, {build.version for build in builds.values()}
    newest = max(present, key=version_numbers, default=version)
    if version not in present and version_numbers(version) < version_numbers(newest):
        kind = spec.engine.kind
        raise UsageError(
            f"engine.version: {kind} {version} may not be able to read the database of {newest}",
            hint=f"use {newest} or a newer version; to go back, restore a backup from before the upgrade",
        )


def _recorded(network: OpenNetwork) -> dict[str, ClientBuild]:
    """Returns the last known clients of the nodes of a stopped network."""
    builds = {}
    for node in network.plan.nodes:
        with contextlib.suppress(CorruptFileError):
            builds[node.name] = recorded_build(network.directory.node(node.name))
    return builds


def _build_if_there(network: OpenNetwork) -> ClientBuild | None:
    with contextlib.suppress(QuorumkitError):
        build = network.platform.install(None)
        return None if missing_versions(network.spec, network.directory) else build
    return None


def _roll(
    plan: _Plan, wanted: ClientBuild, outcome: UpgradeResult, progress: Progress, timeout: float
) -> UpgradeResult:
    """Upgrades the nodes.

    Raises:
        NodeError: see `Rolling`; the hint says how to continue and how to go back.
    """

    def begins(name: str) -> None:
        note = _Note(plan.fields, name, plan.builds[name])
        write_atomic(plan.note, to_json(asdict(note)), mode=SECRET_MODE)

    rolling = Rolling(plan.network, plan.builds, wanted, progress, timeout=timeout)
    try:
        asyncio.run(rolling.run([*outcome.nodes], begins=begins, settled=lambda: _settle(plan)))
    except (QuorumkitError, KeyboardInterrupt) as error:
        plan.note.unlink(missing_ok=True)  # all nodes run again, so there is nothing to resume
        if not isinstance(error, PutBackError):
            raise
        builds = asyncio.run(plan.network.builds())
        new = [name for name, build in builds.items() if build.is_same(wanted)]
        if not new:
            _write_files(open_nodes(plan.directory, plan.before), progress)
            raise NodeError(f"{error.message}; nothing else was changed", hint=error.hint) from None
        old = next(build for build in builds.values() if not build.is_same(wanted))
        raise NodeError(
            f"{error.message}; {', '.join(new)} {'run' if len(new) > 1 else 'runs'} the new client",
            hint=f"to continue: quorumkit upgrade; "
            f"to revert: quorumkit upgrade{_option_for(plan, old)}{_cometbft_option(old, wanted)}",
        ) from None
    return replace(outcome, stood_still=rolling.stood_still)


def _write_files(network: OpenNetwork, progress: Progress) -> None:
    """Writes the files that depend on the spec, for stopped nodes too. Nodes that created their own keys do this
    themselves."""
    if network.spec.identities == "generated":
        write_network(network, progress)


def _option_for(plan: _Plan, build: ClientBuild) -> str:
    """Returns the command-line option that selects this build."""
    if build.binary:
        node = plan.directory.node(plan.network.plan.nodes[0].name)
        return f" --engine-binary {shlex.quote(os.path.normpath(node.absolute().joinpath(build.binary)))}"
    return f" --image {build.image}" if build.image else f" --engine-version {build.version}"


def _cometbft_option(old: ClientBuild, wanted: ClientBuild) -> str:
    """Returns the options that select the CometBFT of `old`, if the upgrade has chosen another."""
    if old.cometbft == wanted.cometbft or not old.cometbft_digests:
        return ""
    return "".join(f" --cometbft {shlex.quote(each)}" for each in old.cometbft or [newest_of(old.cometbft_digests)])


def _settle(plan: _Plan) -> None:
    """Writes the new client to the spec, if the directory has one."""
    with locked(plan.directory):
        if not isinstance(plan.directory, NodeDirectory) and plan.directory.read_spec() != plan.spec:
            write_fields(plan.directory, plan.fields)


@dataclass(frozen=True)
class _Note:
    """Upgrade in progress, so that the next call can finish it after a kill."""

    fields: Fields
    """Changes of the spec."""
    node: str
    """Node that is being upgraded; it may be stopped."""
    before: ClientBuild
    """Previous client of this node."""


def _read(path: Path) -> _Note | None:
    """Reads the state file; None if no upgrade was killed."""
    hint = "remove it, and name the client to upgrade to"
    try:
        value = read_json(path, what="note of an upgrade", hint=hint)
        return _Note(dict(value["fields"]), str(value["node"]), ClientBuild.from_json(value["before"]))
    except FileNotFoundError:
        return None
    except (KeyError, TypeError, ValueError, AttributeError):
        raise CorruptFileError(f"{path}: not a note of an upgrade", hint=hint) from None


@contextlib.contextmanager
def _alone(directory: NetworkDirectory) -> Iterator[None]:
    """Allows only one upgrade of a network at a time.

    Raises:
        NodeError: another upgrade is running.
    """
    from filelock import FileLock, Timeout

    directory.read_spec()  # fails if this is not a network, before creating a file
    try:
        with FileLock(private_directory(directory.state) / "upgrade.lock", timeout=0, mode=SECRET_MODE):
            yield
    except Timeout:
        raise NodeError(f"{directory.path}: another upgrade is under way", hint="wait for it") from None
