"""Denies and allows nodes: `quorumkit members deny` and `allow`.

If one command created all keys, it writes the denied nodes to each node's files. Nodes that created their own keys
are told one by one, and each follows its own operator.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from typing import Any

from quorumkit.errors import NodeError, UsageError
from quorumkit.model.consensus import consensus_of
from quorumkit.model.directory import NetworkDirectory, locked, write_nodes
from quorumkit.model.network import node_names
from quorumkit.model.node_record import unknown_to_first_release
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.spec import NetworkSpec
from quorumkit.operations.admission import rejoin_member_list, remove_from_member_list, wait_until_synced
from quorumkit.operations.members import after_start, apply_nodes, check_change, seated_candidate, send_peer_access
from quorumkit.operations.network import find_node, running_network
from quorumkit.operations.private_members import Notify, affected_contracts, ignore
from quorumkit.operations.validators import (
    START_VALIDATORS,
    ValidatorOverview,
    halt_reason,
    load_validators,
)
from quorumkit.operations.verify import always_parties
from quorumkit.operations.waiting import wait_until_status
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.reporting import Progress


@dataclass(frozen=True)
class AccessChange:
    """Result of allowing or denying a node."""

    name: str
    allowed: bool
    changed: bool
    """Whether the node was not already allowed or denied."""
    untold: tuple[str, ...] = ()
    """Nodes that were not reached, and treat the node as before."""
    contracts: tuple[str, ...] = ()
    """Private contracts that take no transactions while the node is denied."""

    def to_json(self) -> dict[str, Any]:
        return asdict(self)


async def set_peer_access(
    directory: NetworkDirectory,
    name: str,
    progress: Progress,
    *,
    allowed: bool,
    dry_run: bool = False,
    notify: Notify = ignore,
) -> AccessChange:
    """Allows or denies a node's connections to the other nodes. The others keep running, and remember the change after
    a restart; the node itself is restarted, which ends its connections. `dry_run` only returns the expected result.

    Raises:
        UsageError: there is no such node, it is a validator, or it cannot be denied.
        NotRunningError: the network does not run.
        NodeError: no other node was reached, or the node could not get in sync.
        WaitTimeoutError: the node is still connected, or not in sync again, after the time limit.
    """
    spec = directory.read_spec()
    network = await running_network(directory, spec)
    name = find_node(network.plan, name).name
    if not allowed and await asyncio.to_thread(network.platform.needs_first_format):
        raise unknown_to_first_release(f"{name}: members deny")
    overview = await load_validators(network)
    is_validator = seated_candidate(network.plan, overview, name) is not None
    if not allowed and is_validator:
        raise UsageError(
            f"{name} is a validator, and the others would miss its votes",
            hint=f"vote it out first: quorumkit validators remove {name}{directory.as_option}",
        )
    ordinal = int(name.removeprefix("node"))
    is_written = (ordinal not in spec.nodes.denied) == allowed
    status = next(one for one in await network.status() if one.name == name)
    already_applied = is_written and (status.ready if allowed else _is_out(status))
    if not already_applied:
        _check_access_change(directory, overview, name, allowed=allowed, is_validator=is_validator)
    contracts = () if allowed else await _announce_denial(network, name, notify)
    if dry_run:
        return AccessChange(name, allowed, changed=not already_applied, contracts=contracts)
    if not already_applied:
        await remove_from_member_list(network, name)
    spec = _write_denied(directory, ordinal, allowed=allowed)
    untold: tuple[str, ...] = ()
    if spec.identities == "exchanged":
        progress("updating the other nodes")
        others = [node.name for node in network.plan.nodes if node.name != name]
        failed = await send_peer_access(network, others, name, allowed=allowed)
        if len(failed) == len(others):
            raise NodeError(f"{name}: no other node was reached: {failed[others[0]].message}")
        await send_peer_access(network, [name], name, allowed=allowed)
        untold = tuple(failed)
    elif not already_applied:
        network = await apply_nodes(directory, progress)
    if not already_applied:
        progress(f"restarting {name}")
        if allowed:
            await rejoin_member_list(network, name)
        await network.platform.restart([name])
        if allowed:
            await wait_until_synced(network, name, progress)
        else:
            await wait_until_status(network, name, _is_out, "still connected")
    return AccessChange(name, allowed, changed=not already_applied, untold=untold, contracts=contracts)


async def _announce_denial(network: OpenNetwork, name: str, notify: Notify) -> tuple[str, ...]:
    """Tells the effects of a denial on private contracts, and returns the node's contracts."""
    affected = await affected_contracts(network, name)
    affected.announce("deny", network.directory.as_option, notify)
    if name in always_parties(network.spec):
        notify(f"no private contract can be created while {name} is denied, as transaction_manager.always_for names it")
    return affected.addresses


def _check_access_change(
    directory: NetworkDirectory, overview: ValidatorOverview, name: str, *, allowed: bool, is_validator: bool
) -> None:
    """Checks that a node can be allowed or denied now."""
    spec = _write_denied(directory, int(name.removeprefix("node")), allowed=allowed, dry_run=True)
    check_change(directory, spec)
    # An allowed node waits for a block, and raft changes its members with a block.
    needs_blocks = allowed or consensus_of(spec.consensus.kind).has_fixed_addresses
    expected = after_start(directory, overview) if allowed and spec.identities == "generated" else overview
    if needs_blocks and not is_validator and (reason := halt_reason(expected)):
        raise NodeError(f"{name} is not {'allowed' if allowed else 'denied'}: {reason}", hint=START_VALIDATORS)
    other_states = {state for each, state in overview.states.items() if each != name}
    if spec.identities == "exchanged" and other_states == {"stopped"}:
        raise NodeError(f"{name}: no other node runs", hint=f"start them: quorumkit up{directory.as_argument}")


def _is_out(status: NodeStatus) -> bool:
    return status.state == "removed" and not status.peers


def _write_denied(directory: NetworkDirectory, ordinal: int, *, allowed: bool, dry_run: bool = False) -> NetworkSpec:
    """Writes the denied node to the spec, or removes it. Returns the spec."""
    with locked(directory):
        spec = directory.read_spec()
        denied = set(spec.nodes.denied) - {ordinal} if allowed else {*spec.nodes.denied, ordinal}
        if denied == set(spec.nodes.denied):
            return spec
        return write_nodes(directory, spec.nodes.model_copy(update={"denied": tuple(sorted(denied))}), dry_run=dry_run)


async def allow_again(directory: NetworkDirectory, names: Sequence[str]) -> None:
    """Tells running nodes to allow nodes that are about to be added, as a removed node may be returning. If one command
    created all keys, the nodes' files say this instead."""
    spec = directory.read_spec()
    if spec.identities == "exchanged" and directory.is_network(spec):
        others = [node for node in node_names(spec) if node not in names]
        for name in names:
            await send_peer_access(OpenNetwork(directory, spec), others, name, allowed=True)
