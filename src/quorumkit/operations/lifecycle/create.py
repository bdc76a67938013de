"""Creates a network: spec, keys, genesis, files.

If a run is killed at any point, the next run finishes the work.
"""

from __future__ import annotations

import asyncio
import json
import os
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any

from quorumkit.engines.base import engine_of
from quorumkit.engines.node_files import check_state_scheme, keeping, render_genesis, render_node
from quorumkit.errors import CorruptFileError, GenesisMismatchError, QuorumkitError, UsageError
from quorumkit.model.directory import NetworkDirectory, recorded_validators
from quorumkit.model.directory_lock import locked
from quorumkit.model.drift import check_drift, differences
from quorumkit.model.genesis_state import GENESIS_MARKER
from quorumkit.model.genesis_validators import genesis_validators_json, read_genesis_validators
from quorumkit.model.network import Network, NodeEndpoints, node_name, node_names, plan
from quorumkit.model.network_id import ensure_network_id
from quorumkit.model.node_keys import (
    PublicIdentity,
    add_tm_key,
    check_identity,
    generate_secrets,
    load_identity,
    write_secrets,
)
from quorumkit.model.node_record import RECORD_NAME, read_record
from quorumkit.model.seal import write_seal
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_edits import with_last_runtime
from quorumkit.model.spec_writing import ensure_spec
from quorumkit.operations.bootstrap import write_start_files
from quorumkit.operations.lifecycle.chain_copies import copy_from_neighbours
from quorumkit.platforms.nodes import OpenNetwork, open_nodes
from quorumkit.util.files import (
    private_directory,
    read_json,
    remove_leftovers,
    staged_directory,
    sync_file,
    sync_trees,
    write_atomic,
    write_if_changed,
)
from quorumkit.util.reporting import Progress

Addressing = Callable[[list[NodeEndpoints | None]], list[NodeEndpoints]]
"""Function of a platform that assigns endpoints to all nodes, given the existing endpoints."""


def check_runtime(network: OpenNetwork) -> None:
    """Refuses another `runtime` while the nodes run: two platforms would run nodes with the same keys.

    Raises:
        UsageError: the network still runs with the runtime that the spec had before.
    """
    directory, spec = network.directory, network.spec
    before = with_last_runtime(directory.state, spec)
    if before.runtime == spec.runtime:
        return
    runs = False
    with suppress(QuorumkitError, OSError):  # a platform that cannot be asked, such as when Docker is not available
        runs = asyncio.run(open_nodes(directory, before).is_running())
    if runs:
        raise UsageError(
            f"runtime: {spec.name} still runs with runtime {before.runtime}",
            hint="stop it first: quorumkit down",
        )


def write_spec(directory: NetworkDirectory, spec: NetworkSpec) -> None:
    """Writes the spec of a new network. For an existing chain, checks that the spec still matches its genesis.

    Raises:
        GenesisMismatchError: the spec does not match.
    """
    with locked(directory):
        ensure_spec(directory, spec)
        _check_spec(directory, spec)


def write_network(
    network: OpenNetwork, progress: Progress, *, replaced: str | None = None, renews_observers: bool = False
) -> None:
    """Writes the missing files of a network whose keys are created by one command. Refuses to give new keys to a lost
    observer, unless it is the node `replaced`, or `renews_observers` is set. Raises the errors of `generate`."""
    if not renews_observers:
        _check_lost(network.directory, network.spec, replaced)
    platform = network.platform
    network.plan = generate(
        network.directory,
        network.spec,
        platform.endpoints,
        progress,
        replaced=replaced,
        first_format=platform.needs_first_format(),
    )
    platform.write_files(network.plan)
    copy_from_neighbours(network.directory, network.spec, progress)


def write_before_start(network: OpenNetwork, progress: Progress) -> None:
    """Writes all files that can be written before the nodes start.

    Raises:
        UsageError: there are none.
        QuorumkitError: existing files are damaged, or the spec no longer matches them.
    """
    check_runtime(network)
    if network.spec.identities == "generated":
        write_network(network, progress)
        return
    if network.spec.runtime == "process" and not network.spec.member:  # a founder edits its spec before the start
        raise UsageError(
            "with exchanged identities there is nothing to prepare: each node generates its own keys",
            hint="quorumkit up --exchange, with your other options",
        )
    write_start_files(network)


def generate(
    directory: NetworkDirectory,
    spec: NetworkSpec,
    addressing: Addressing,
    progress: Progress,
    *,
    replaced: str | None = None,
    first_format: bool = False,
) -> Network:
    """Writes the missing files of a network: spec, keys, genesis, and each node's files.

    Checks existing keys, and never changes them. Writes generated files again if they differ. The node `replaced` may
    get new keys even though the genesis names its old ones. `first_format`: see `record_bytes`.

    Raises:
        CorruptFileError: a key or the genesis on disk is damaged.
        GenesisMismatchError: the spec no longer matches the genesis that the chain was started from.
        PortError: see the platform's addressing.
        NodeError: see `record_bytes`.
    """
    with locked(directory):
        remove_leftovers(directory.path)
        ensure_spec(directory, spec)
        _check_spec(directory, spec)
        ensure_network_id(directory.path)
        identities = _identities(directory, spec, progress, replaced)
        # Include removed nodes, so that the others keep their ports and addresses.
        places = range(1, spec.nodes.total + 1)
        endpoints = addressing([_endpoints_on_disk(directory.node(node_name(place))) for place in places])
        genesis_validators = (
            read_genesis_validators(directory.genesis_validators, spec.nodes) if _has_chain(directory, spec) else None
        )
        network = plan(
            spec,
            identities,
            [endpoints[ordinal - 1] for ordinal in spec.nodes.ordinals],
            genesis_validators=genesis_validators,
        )
        files = {node.name: render_node(network, node, first_format=first_format) for node in network.nodes}
        _write_genesis(directory, network)
        if write_if_changed(directory.genesis_validators, genesis_validators_json(network.genesis_validators)):
            sync_file(directory.genesis_validators)  # it cannot be derived again
        for node in network.nodes:
            remove_leftovers(directory.node(node.name))
            for name, content in files[node.name].items():
                path = directory.node(node.name) / name
                write_if_changed(path, content, keep=keeping(network, name, path))
    return network


def check_files(directory: NetworkDirectory, spec: NetworkSpec, *, replaced: str | None = None) -> None:
    """Checks that `generate` would accept the spec and the existing keys, and would give new keys to no lost node
    except `replaced`. Writes nothing.

    Raises:
        CorruptFileError, GenesisMismatchError: see `generate`.
    """
    _check_spec(directory, spec)
    _check_lost(directory, spec, replaced)
    for node in (directory.node(name) for name in node_names(spec) if name != replaced):
        if (node / RECORD_NAME).exists():
            check_identity(node, read_record(node).identity, spec.engine_profile.further_keys)


def _check_spec(directory: NetworkDirectory, spec: NetworkSpec) -> None:
    """Checks that the spec still matches the genesis of an existing chain. Call it before writing any file."""
    if directory.genesis.exists() and _has_chain(directory, spec):
        check_state_scheme(engine_of(spec), spec.engine.state, directory.nodes.glob("node*"))
        genesis_validators = read_genesis_validators(directory.genesis_validators, spec.nodes)
        validators = recorded_validators(directory) if genesis_validators is None else len(genesis_validators)
        check_drift(spec, _read_genesis(directory.genesis), validators=validators)


def _has_chain(directory: NetworkDirectory, spec: NetworkSpec) -> bool:
    """Whether any node has a chain, or had one that can be restored, so that the genesis must not change."""
    nodes = directory.nodes.glob("node*")
    return any(engine_of(spec).has_chain(node) or (node / GENESIS_MARKER).exists() for node in nodes)


def _read_genesis(path: Path) -> Any:
    return read_json(
        path,
        what="genesis",
        hint="remove it: the next `quorumkit up` creates it again from the spec and the keys",
    )


def _identities(
    directory: NetworkDirectory, spec: NetworkSpec, progress: Progress, replaced: str | None
) -> list[PublicIdentity]:
    """Returns every node's identity, by ordinal. Creates keys for new nodes."""
    private_directory(directory.nodes)
    remove_leftovers(directory.nodes)
    ordinals = spec.nodes.ordinals
    missing = [ordinal for ordinal in ordinals if not directory.node(node_name(ordinal)).exists()]
    _check_lost(directory, spec, replaced, only_validators=True)
    made = _make_nodes(directory, missing, spec, progress)
    return [made.get(ordinal) or _identity_on_disk(directory.node(node_name(ordinal)), spec) for ordinal in ordinals]


def lost_nodes(directory: NetworkDirectory, spec: NetworkSpec, *, replaced: str | None = None) -> list[str]:
    """Returns the nodes whose directories are gone, except the node `replaced`. A node that was just added to the spec
    is not lost: it is nobody's peer yet."""
    missing = [name for name in node_names(spec) if name != replaced and not directory.node(name).exists()]
    if not missing or not directory.genesis.exists():
        return []
    known = _peers_of(directory, [name for name in node_names(spec) if name not in (*missing, replaced)])
    return [name for name in missing if name in known]


def _check_lost(
    directory: NetworkDirectory, spec: NetworkSpec, replaced: str | None, *, only_validators: bool = False
) -> None:
    """Refuses to create new keys for a lost node, unless it is the node `replaced`."""
    lost = lost_nodes(directory, spec, replaced=replaced)
    if lost := [name for name in lost if _is_in_genesis(spec, name) or not only_validators]:
        change = "remove" if replaced else "replace"
        way = f"{change} the node: quorumkit node {change} {lost[0]}"
        is_validator = _is_in_genesis(spec, lost[0])
        reason = "the genesis names the validator's account" if is_validator else "its peers accept only its old keys"
        raise CorruptFileError(
            f"{directory.nodes}: {', '.join(lost)} {'is' if len(lost) == 1 else 'are'} gone, and {reason}",
            hint=f"restore the directory from a backup, or {way}",
        )


def _is_in_genesis(spec: NetworkSpec, name: str) -> bool:
    return int(name.removeprefix("node")) <= spec.nodes.validators


def _peers_of(directory: NetworkDirectory, names: Iterable[str]) -> set[str]:
    """Returns the names of all peers in these nodes' records."""
    present = [directory.node(name) for name in names if (directory.node(name) / RECORD_NAME).exists()]
    return {peer.name for node in present for peer in read_record(node).peers}


def _make_nodes(
    directory: NetworkDirectory, ordinals: Sequence[int], spec: NetworkSpec, progress: Progress
) -> dict[int, PublicIdentity]:
    """Creates keys for new nodes. The nodes' directories appear once all keys are on disk."""
    made: dict[int, PublicIdentity] = {}
    total = len(spec.nodes.ordinals)
    make = partial(_make_node, spec=spec)
    with ExitStack() as staging:
        stages = {n: staging.enter_context(staged_directory(directory.node(node_name(n)))) for n in ordinals}
        with ThreadPoolExecutor(os.cpu_count() or 1) as pool:
            for ordinal, identity in zip(
                ordinals, pool.map(make, stages.values(), map(node_name, ordinals)), strict=True
            ):
                made[ordinal] = identity
                progress("creating keys", total - len(ordinals) + len(made), total)
        sync_trees(stages.values())
    return made


def _make_node(stage: Path, name: str, spec: NetworkSpec) -> PublicIdentity:
    if spec.keys and spec.keys.seal:
        write_seal(stage, spec.keys)
    further = spec.further_keys_of(name)
    secrets = generate_secrets(transaction_manager=spec.transaction_manager is not None, further=further)
    write_secrets(stage, secrets, staged=True)
    return secrets.identity


def _identity_on_disk(directory: Path, spec: NetworkSpec) -> PublicIdentity:
    """Returns the identity of an existing node. Adds a TM key if the spec got a transaction manager since."""
    further = spec.engine_profile.further_keys
    if (directory / RECORD_NAME).exists():
        identity = read_record(directory).identity
        check_identity(directory, identity, further)
        if identity.tm_key is not None or spec.transaction_manager is None:
            return identity
        add_tm_key(directory)
    return load_identity(directory, further)


def _endpoints_on_disk(directory: Path) -> NodeEndpoints | None:
    return read_record(directory).endpoints if (directory / RECORD_NAME).exists() else None


def _write_genesis(directory: NetworkDirectory, network: Network) -> None:
    content = render_genesis(network)
    if directory.genesis.exists():
        if directory.genesis.read_bytes() == content:
            return
        present = _read_genesis(directory.genesis)
        wanted = json.loads(content)
        if present != wanted and _has_chain(directory, network.spec):  # the same content in another layout is fine
            where = ", ".join(differences(present, wanted))
            raise GenesisMismatchError(
                f"{directory.genesis}: {directory.spec.name} or the keys no longer match the genesis that the chain "
                f"was started from; they differ in {where}",
                hint="undo the change, or create a new network: a chain cannot change its genesis",
            )
    write_atomic(directory.genesis, content)
