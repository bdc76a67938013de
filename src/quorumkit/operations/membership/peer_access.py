"""Lists, denies and allows nodes: `quorumkit members list`, `deny` and `allow`.

If one command created all keys, it writes the denied nodes to each node's files. Nodes that created their own keys
are told one by one, and each follows its own operator.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from functools import partial
from typing import Any

from quorumkit.errors import NodeError, UsageError
from quorumkit.model.consensus import consensus_of
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.directory_lock import locked
from quorumkit.model.link_spec import LOCAL_PORTS
from quorumkit.model.members import NO_ACCOUNT, Member
from quorumkit.model.network import node_names
from quorumkit.model.node_record import read_record, unknown_to_first_release
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.software import Software, software_in
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_writing import write_nodes
from quorumkit.operations.admission import rejoin_member_list, remove_from_member_list
from quorumkit.operations.governance.rules_votes import rules_if_any
from quorumkit.operations.governance.validators import (
    START_VALIDATORS,
    ValidatorOverview,
    address_of,
    halt_reason,
    load_validators,
)
from quorumkit.operations.lifecycle.nodes import wait_until_started
from quorumkit.operations.membership.members import (
    after_start,
    apply_nodes,
    check_change,
    current_validator,
    send_peer_access,
)
from quorumkit.operations.network import running_network
from quorumkit.operations.privacy.private_members import Notify, affected_contracts, ignore
from quorumkit.operations.waiting import wait_until_status, wait_until_synced
from quorumkit.platforms.handle import Nodes
from quorumkit.platforms.nodes import OpenNetwork, open_nodes
from quorumkit.util.addresses import Enode
from quorumkit.util.reporting import Progress, silent
from quorumkit.util.tasks import until

_FILES_TIMEOUT = 30.0  # seconds for a node to write its files again


@dataclass(frozen=True)
class AccessChange:
    """Result of allowing or denying a node."""

    name: str
    allowed: bool
    changed: bool
    """Whether the node was not already allowed or denied."""
    unreached: tuple[str, ...] = ()
    """Nodes that were not reached, and treat the node as before."""
    contracts: tuple[str, ...] = ()
    """Private contracts that take no transactions while the node is denied."""

    def to_json(self) -> dict[str, Any]:
        return asdict(self) | {"untold": self.unreached}  # the key of earlier releases


@dataclass(frozen=True)
class MemberInfo:
    """A line of `quorumkit members list`."""

    name: str
    member: str | None
    own: bool
    allowed: bool
    expelled: bool
    role: str | None
    """None for another operator's node, if no node here can read the chain."""
    peers: int | None
    enode: str | None
    versions: Software | None
    """None if the member does not answer."""


async def list_members(nodes: Nodes) -> list[MemberInfo]:
    """Returns all members, with what this operator's nodes know about them."""
    statuses = {status.name: status for status in await nodes.status()}
    roster = await nodes.roster([*statuses.values()])
    enodes = {peer.name: str(peer.enode) for peer in nodes.plan.peers_of(nodes.plan.nodes[0])}
    software = software_in(statuses.values())
    seats = {seat.account for seat in roster.seats}

    def describe(member: Member) -> MemberInfo:
        known = member.name, member.alias, member.own, not member.denied, member.expelled
        if status := statuses.get(member.name):
            return MemberInfo(
                *known, status.role, status.peers, _shown(status.enode, member), software.get(member.name)
            )
        address = address_of(nodes, member)
        role = None if not seats or address == NO_ACCOUNT else "validator" if address in seats else "observer"
        return MemberInfo(*known, role, None, _shown(enodes.get(member.name), member), software.get(member.name))

    return [*map(describe, roster.members)]


def _shown(enode: str | None, member: Member) -> str | None:
    """Returns an enode URL with the member's own address, if the client knows only the link's loopback address."""
    if enode and member.published and Enode.parse(enode).endpoint.port == LOCAL_PORTS["p2p"]:
        return str(Enode(Enode.key_in(enode), member.published, "discport=0"))
    return enode


async def set_peer_access(
    directory: NetworkDirectory,
    name: str,
    progress: Progress,
    *,
    allowed: bool,
    dry_run: bool = False,
    expelled: bool = False,
    notify: Notify = ignore,
) -> AccessChange:
    """Allows or denies a node's connections to the other nodes. The others keep running, and remember the change after
    a restart; the node itself is restarted, which ends its connections. `dry_run` only returns the expected result.
    A member changes only what its own node does. `expelled` denies a node even if it still has a validator's seat.

    Raises:
        UsageError: there is no such node, it is a validator, or it cannot be denied.
        NotRunningError: the network does not run.
        NodeError: no other node was reached, or the node could not get in sync.
        WaitTimeoutError: the node is still connected, or not in sync again, after the time limit.
    """
    spec = directory.read_spec()
    network = await running_network(directory, spec)
    member = network.member(name)
    name = member.name
    if allowed:
        await _check_not_expelled(network, member)
    if not allowed and await asyncio.to_thread(network.platform.needs_first_format):
        raise unknown_to_first_release(f"{name}: members deny")
    overview = await load_validators(network)
    is_validator = not expelled and current_validator(network, overview, name) is not None
    if not allowed and is_validator:
        raise UsageError(
            f"{member.label} is a validator, and the others would miss its votes",
            hint=f"vote it out first: quorumkit validators remove {member.label}",
        )
    if not (network.controls_all and member.own):
        return await _set_as_member(network, member, allowed=allowed, dry_run=dry_run, notify=notify)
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
    spec = write_denied(directory, ordinal, allowed=allowed)
    unreached: tuple[str, ...] = ()
    if spec.identities == "exchanged":
        progress("updating the other nodes")
        others = [node.name for node in network.plan.nodes if node.name != name]
        failed = await send_peer_access(network, others, name, allowed=allowed)
        if len(failed) == len(others):
            raise NodeError(f"{name}: no other node was reached: {failed[others[0]].message}")
        await send_peer_access(network, [name], name, allowed=allowed)
        unreached = tuple(failed)
    elif not already_applied:
        network = await apply_nodes(directory, progress)
    if not already_applied:
        await _restart(network, name, progress, allowed=allowed)
    return AccessChange(name, allowed, changed=not already_applied, unreached=unreached, contracts=contracts)


async def _restart(network: OpenNetwork, name: str, progress: Progress, *, allowed: bool) -> None:
    """Restarts a node that was allowed or denied, and waits for the effect."""
    progress(f"restarting {name}")
    if allowed:
        await rejoin_member_list(network, name)
    await network.platform.restart([name])
    if allowed:
        await wait_until_synced(network, name, progress)
    else:
        await wait_until_status(network, name, _is_out, "still connected")


async def _check_not_expelled(nodes: Nodes, member: Member) -> None:
    rules = await rules_if_any(nodes)
    if rules and member.identity.account.lower() in rules.expelled.values():
        raise UsageError(f"{member.label} was expelled, which is final", hint="it can join again with new keys")


async def _set_as_member(
    network: OpenNetwork, member: Member, *, allowed: bool, dry_run: bool, notify: Notify
) -> AccessChange:
    """Has this operator's nodes allow or deny another operator's node. A denial restarts them in turn, as consensus
    checks a peer only when it connects."""
    if member.own:
        raise UsageError(
            f"{member.label} is the node in this directory, and only the other members can refuse it",
            hint="to leave the network, stop it: quorumkit down",
        )
    contracts = () if allowed else await _announce_denial(network, member.name, notify)
    changed = member.denied == allowed

    async def has_new_peers(own: str) -> bool:
        return all(peer.name != member.name for peer in read_record(network.directory.node(own)).peers)

    if not dry_run:
        for error in (await send_peer_access(network, network.own, member.name, allowed=allowed)).values():
            raise error
        for own in network.own if changed and not allowed else ():
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_FILES_TIMEOUT):
                    await until(partial(has_new_peers, own))
            await network.call(own, "node_restart", [own])
            await wait_until_started(network, [own], silent)
    return AccessChange(member.label, allowed, changed, contracts=contracts)


async def _announce_denial(network: OpenNetwork, name: str, notify: Notify) -> tuple[str, ...]:
    """Tells the effects of a denial on private contracts, and returns the node's contracts."""
    affected = await affected_contracts(network, name)
    affected.announce("deny", notify)
    if name in network.always_for:
        notify(f"no private contract can be created while {name} is denied, as transaction_manager.always_for names it")
    return affected.addresses


def _check_access_change(
    directory: NetworkDirectory, overview: ValidatorOverview, name: str, *, allowed: bool, is_validator: bool
) -> None:
    """Checks that a node can be allowed or denied now."""
    spec = write_denied(directory, int(name.removeprefix("node")), allowed=allowed, dry_run=True)
    check_change(directory, spec)
    # An allowed node waits for a block, and a member list changes only while blocks can be made.
    needs_blocks = allowed or consensus_of(spec.consensus.kind).keeps_member_list
    expected = after_start(directory, overview) if allowed and spec.identities == "generated" else overview
    if needs_blocks and not is_validator and (reason := halt_reason(expected)):
        raise NodeError(f"{name} is not {'allowed' if allowed else 'denied'}: {reason}", hint=START_VALIDATORS)
    other_states = {state for each, state in overview.states.items() if each != name}
    if spec.identities == "exchanged" and other_states == {"stopped"}:
        raise NodeError(f"{name}: no other node runs", hint="start them: quorumkit up")


def _is_out(status: NodeStatus) -> bool:
    return status.state == "removed" and not status.peers


def write_denied(directory: NetworkDirectory, ordinal: int, *, allowed: bool, dry_run: bool = False) -> NetworkSpec:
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
            await send_peer_access(open_nodes(directory, spec), others, name, allowed=True)
