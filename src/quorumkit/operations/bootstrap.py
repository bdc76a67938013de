"""Starts nodes that create their own keys, and records the agreed network.

The steps are the same on all platforms: check existing nodes, write their initial files, start them, and wait until all
report their identities.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

from quorumkit.engines.base import engine_of
from quorumkit.engines.node_files import check_state_scheme, record_of, render_genesis
from quorumkit.engines.transaction_managers import manager_of
from quorumkit.errors import CorruptFileError, GenesisMismatchError, NewerFormatError, NodeError, WaitTimeoutError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.directory_lock import locked
from quorumkit.model.drift import check_drift
from quorumkit.model.network import Network, NodeEndpoints, node_name, node_names, plan
from quorumkit.model.network_id import ensure_network_id
from quorumkit.model.node_keys import PublicIdentity
from quorumkit.model.node_record import RECORD_NAME, NodeRecord, read_record
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_writing import ensure_spec
from quorumkit.platforms.identities import has_node_records, keep_join_secret, matches_records
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.platforms.storage import forget_restored
from quorumkit.util.addresses import Enode
from quorumkit.util.files import private_directory, read_json, to_json, write_atomic, write_if_changed
from quorumkit.util.reporting import Progress
from quorumkit.util.tasks import poll


def write_start_files(network: OpenNetwork) -> None:
    """Writes the files that the nodes start from, without keys.

    Raises:
        GenesisMismatchError: see `check_spec`.
    """
    directory, spec = network.directory, network.spec
    with locked(directory):
        check_spec(directory, spec)
        _check_edited_files(directory, spec)
        ensure_spec(directory, spec)
        ensure_network_id(directory.path)
        network.platform.write_files(None)


def _check_edited_files(directory: NetworkDirectory, spec: NetworkSpec) -> None:
    """Refuses an unreadable tm.conf. A node does not replace it, as it may have fields of the user's."""
    if spec.transaction_manager and spec.transaction_manager.kind == "builtin":
        manager = manager_of(spec.transaction_manager.kind)
        for path in (directory.node(name) / manager.config for name in node_names(spec)):
            with contextlib.suppress(OSError):
                manager.keep(path.read_bytes(), b"", source=path)


async def start_exchange(network: OpenNetwork, progress: Progress, timeout: float) -> bool:
    """Starts the nodes, waits until they have agreed on a genesis, and records the network. Returns whether nothing of
    the network ran before. If interrupted, stops the network in that case.

    Raises:
        NodeError: a node cannot run, or lost its storage; the message says why.
        WaitTimeoutError: the nodes did not agree in `timeout` seconds; the message names the missing nodes.
    """
    platform = network.platform
    inventory = await platform.check()
    await asyncio.to_thread(write_start_files, network)
    restored = await network.copy_restored(progress)
    is_new = await platform.start(None, progress)
    refused = _refused(network.directory, network.spec)
    raise_lost([name for name in inventory.lost if name not in (*restored, *refused)])
    try:
        statuses = await _agreed(network, progress, timeout)
    except asyncio.CancelledError:  # Ctrl-C
        if is_new:
            progress("interrupted: stopping what was started")
            await platform.stop(None, progress)
        raise
    except UnknownNodesError:
        if is_new:
            await platform.stop(None, progress)
        raise
    if inventory.is_unproven:
        await platform.check()
    if restored:
        await asyncio.to_thread(forget_restored, network.directory)
    if stopped := [status.name for status in statuses if status.state == "stopped"]:  # by `quorumkit node stop`
        await platform.start(stopped, progress)
    return is_new


async def record_nodes(network: OpenNetwork) -> bool:
    """Records the identities that the nodes report now. Returns whether all nodes report theirs.

    Needed for networks that were started without `quorumkit up`, such as by `docker compose up -d`.
    """
    statuses = await network.look()
    if not all(status.account for status in statuses):
        return False
    await _record(network, statuses)
    return True


async def _agreed(network: OpenNetwork, progress: Progress, timeout: float) -> list[NodeStatus]:
    """Waits until every node reports an agreed identity, and records the network. Raises the errors of
    `start_exchange`."""
    statuses: list[NodeStatus] = []
    terms = network.platform.terms
    try:
        async with asyncio.timeout(timeout):
            async for statuses in poll(network.look, every=terms.poll_interval):
                refused = _refused(network.directory, network.spec)
                needed = [status for status in statuses if status.name not in refused]
                raise_failed(needed)
                if all(status.account for status in needed):
                    await _record(network, statuses)
                    return statuses
                if all(status.state == "stopped" for status in statuses):
                    await network.require_running()
                progress(*_stage(statuses, terms.unit))
    except TimeoutError:
        pass
    missing = [
        f"{status.name} is {status.state}{f' ({status.error})' if status.error else ''}"
        for status in statuses
        if not status.account
    ]
    raise WaitTimeoutError(
        f"not agreed after {timeout:g} s: {'; '.join(missing) or f'no {terms.unit} answered'}",
        hint=f"the nodes keep trying: see {terms.see}; `quorumkit down` stops them",
    )


async def _record(network: OpenNetwork, statuses: Sequence[NodeStatus]) -> None:
    """Records the network, unless its nodes are processes or a member's, which write their records here themselves."""
    directory = network.directory
    if network.spec.runtime == "process" or network.spec.member:
        network.plan = directory.load_available()
        if network.spec.member:  # it shows that the network exists, even if the node's directory gets lost
            own = directory.node(statuses[0].name) / GENESIS_NAME
            with contextlib.suppress(FileNotFoundError, CorruptFileError):  # the node is about to write it again
                read_json(own, what="genesis")
                write_if_changed(directory.genesis, own.read_bytes())
    else:
        endpoints = await asyncio.to_thread(network.platform.endpoints, [])
        network.plan = await asyncio.to_thread(record_network, network.directory, network.spec, statuses, endpoints)


def _refused(directory: NetworkDirectory, spec: NetworkSpec) -> list[str]:
    """Returns the denied nodes of an existing network. Nothing waits for them, as they may be lost for good."""
    return [*map(node_name, spec.nodes.denied)] if has_node_records(directory) else []


def _stage(statuses: Sequence[NodeStatus], unit: str) -> tuple[str, int, int]:
    """Returns the current stage, how many nodes have passed it, and the number of nodes."""
    total = len(statuses)
    trouble = next(
        (
            f": {status.name}: {status.error}"
            for status in statuses
            if status.error and status.state in ("starting", "restarting")
        ),
        "",
    )
    up = sum(status.state not in ("stopped", "starting", "restarting") for status in statuses)
    if up < total:
        return f"starting {unit}s{trouble}", up, total
    return "exchanging identities", sum(bool(status.account) for status in statuses), total


# Records the network that the nodes have agreed on, and compares it with the spec.


GENESIS_NAME = "genesis.json"
"""File name of the genesis, in the network's and each node's directory."""


class UnknownNodesError(NodeError):
    """None of the running nodes is recorded in the network directory."""


def raise_failed(statuses: Iterable[NodeStatus]) -> None:
    """Raises the errors of failed nodes.

    Raises:
        NodeError: a node cannot run; the message says why.
    """
    failed = [status for status in statuses if status.state == "failed"]
    if failed:
        raise NodeError(
            "; ".join(f"{status.name}: {status.error}" for status in failed),
            hint="fix it and run `quorumkit up` again; `quorumkit down` stops the rest",
        )


def raise_lost(nodes: Sequence[str]) -> None:
    """Reports nodes that lost their storage.

    Raises:
        NodeError: nodes lost their storage and now run with new keys.
    """
    if nodes:
        many = len(nodes) > 1
        raise NodeError(
            f"{', '.join(nodes)}: lost {'their disks' if many else 'its disk'}, so {'they have' if many else 'it has'} "
            "new keys, which the others refuse",
            hint=f"to accept this: quorumkit node replace {nodes[0]}; else `quorumkit down`, and restore the disk",
        )


def check_spec(directory: NetworkDirectory, spec: NetworkSpec) -> None:
    """Checks that the spec still matches the genesis that the nodes agreed on. Call it before any change.

    Raises:
        GenesisMismatchError: the spec differs; the message names the fields.
        NodeError: a node is new or has lost its files, and would not get into the network.
    """
    nodes = [directory.node(name) for name in node_names(spec)]
    _check_can_enter(directory, spec)
    present = [path for path in [directory.genesis, *(node / GENESIS_NAME for node in nodes)] if path.exists()]
    if not present or not has_node_records(directory):
        return
    made_as = next((read_record(node).network for node in nodes if (node / RECORD_NAME).exists()), spec.name)
    if made_as != spec.name:
        raise GenesisMismatchError(
            f"name: this network was created as {made_as}, and cannot be renamed to {spec.name}",
            hint="undo the change, or create a new network",
        )
    check_state_scheme(engine_of(spec), spec.engine.state, nodes)
    if spec.member:
        keep_join_secret(directory)
    genesis = _first_whole(present)
    check_drift(spec, genesis, validators=None if spec.member else _genesis_validators(directory, spec))


def _first_whole(copies: Sequence[Path]) -> Any:
    """Reads the genesis from one of its copies, all of which a start writes again."""
    for path in copies[:-1]:
        with contextlib.suppress(CorruptFileError):
            return read_json(path, what="genesis", hint="")
    return read_json(copies[-1], what="genesis", hint="restore it from a backup, or copy it from a node")


def _check_can_enter(directory: NetworkDirectory, spec: NetworkSpec) -> None:
    """Refuses to start a node that only an invitation could bring into the network. A founder that has lost its files
    would even found another network."""
    if member := spec.member:
        from quorumkit.membership.store import ExchangeStore  # `status` starts faster without it

        node = directory.node(node_name(member.ordinal))
        is_founding = member.ordinal == spec.nodes.total == 1 and not directory.genesis.exists()
        if not is_founding and not ExchangeStore(node).lock_path.exists():
            raise NodeError(
                f"{node}: the node's files are missing",
                hint="if `join` was interrupted, run it again. Otherwise restore a backup, or join with an "
                f"invitation from `members invite {member.name or node.name} --replace`",
            )
    elif spec.admission == "invitation" and spec.identities == "exchanged":
        known = _recorded_names(_records(directory), spec)
        if known and (new := [name for name in node_names(spec) if name not in known]):
            raise NodeError(
                f"{new[0]}: with `admission: invitation`, the nodes accept no new node without an invitation",
                hint="use `members invite` and `join`",
            )


def _records(directory: NetworkDirectory) -> dict[str, NodeRecord]:
    """Returns the readable records of the directory's nodes, by name."""
    records = {}
    for path in directory.nodes.glob("node*"):
        with contextlib.suppress(CorruptFileError, NewerFormatError):
            records[path.name] = read_record(path)
    return records


def _recorded_names(records: Mapping[str, NodeRecord], spec: NetworkSpec) -> set[str]:
    """Returns the names of these nodes, of their peers, and of the denied nodes, which are nobody's peers."""
    denied = map(node_name, spec.nodes.denied if records else ())
    return {*records, *denied, *(peer.name for record in records.values() for peer in record.peers)}


def _genesis_validators(directory: NetworkDirectory, spec: NetworkSpec) -> int | None:
    """Counts the validators of the genesis by the nodes' records. A node that lost its disk has no record, and reports
    itself as an observer after its replacement, so the spec's role counts for such nodes. The nodes check the genesis
    themselves."""
    records = _records(directory)
    validators = {name for name, record in records.items() if record.role == "validator"}
    first = {node_name(ordinal) for ordinal in range(1, spec.nodes.validators + 1)}
    return len(validators | (first & _recorded_names(records, spec))) or None


def reported_identity(status: NodeStatus) -> PublicIdentity:
    """Returns the identity that a node reports in its status."""
    return PublicIdentity(Enode.key_in(status.enode), status.account, status.tm_key, status.further_keys)


def record_network(
    directory: NetworkDirectory, spec: NetworkSpec, statuses: Sequence[NodeStatus], endpoints: Sequence[NodeEndpoints]
) -> Network:
    """Records the agreed network here: genesis and node records, but no keys, which never leave the nodes, and no
    client files. `statuses` and `endpoints` have one entry for each node, by ordinal.

    Raises:
        UnknownNodesError: the directory has records of nodes, and none of them matches.
    """
    if has_node_records(directory) and not matches_records(directory, statuses):
        raise UnknownNodesError(
            f"{directory.path}: the running nodes belong to another network, as they match no node file here",
            hint="restore the disks from a backup; or, to keep the running nodes, remove nodes/ and genesis.json",
        )
    identities = [  # a denied node may have lost its keys
        reported_identity(status) if status.account else read_record(directory.node(status.name)).identity
        for status in statuses
    ]
    network = plan(spec, identities, endpoints)
    with locked(directory):
        if not directory.genesis.exists():  # an existing genesis may name the old account of a replaced node
            write_atomic(directory.genesis, render_genesis(network))
        for node in network.nodes:
            folder = private_directory(directory.node(node.name))
            write_if_changed(folder / RECORD_NAME, to_json(record_of(network, node).model_dump()))
    return network
