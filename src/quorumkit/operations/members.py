"""Adds, removes, replaces, denies and allows nodes of a running network.

If a command is killed at any step, running it again continues from there.
"""

from __future__ import annotations

import asyncio
import contextlib
import shutil
from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Any

from quorumkit.engines.base import ValidatorSet
from quorumkit.errors import CorruptFileError, NodeError, NotRunningError, QuorumkitError, UsageError
from quorumkit.ethereum.hashing import checksum_address
from quorumkit.model.consensus import consensus_of
from quorumkit.model.directory import NetworkDirectory, locked, read_genesis_validators, write_nodes
from quorumkit.model.network import Network, node_name, node_names
from quorumkit.model.node_keys import PublicIdentity
from quorumkit.model.node_record import RECORD_NAME, read_record, unknown_to_first_release
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_sections import NodesSpec
from quorumkit.operations.admission import rejoin_member_list, remove_from_member_list, wait_until_synced
from quorumkit.operations.bootstrap import check_spec, record_nodes, reported_identity, start_exchange
from quorumkit.operations.create import check_files, lost_validators, write_network
from quorumkit.operations.network import find_node, full_name, no_such_node, running_network
from quorumkit.operations.node_requests import ask_program, validators_seen_by
from quorumkit.operations.private_contracts import can_change_parties
from quorumkit.operations.private_members import Notify, PartyUpdates, affected_contracts, ignore, update_parties
from quorumkit.operations.validators import (
    START_VALIDATORS,
    WITNESSED,
    Candidate,
    ValidatorOverview,
    candidate_of,
    change_validators,
    halt_reason,
    load_validators,
    preview_change,
    replacement_obstacle,
)
from quorumkit.operations.verify import always_parties
from quorumkit.operations.waiting import SYNC_TIMEOUT, wait_for_statuses, wait_until_status
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.files import private_directory
from quorumkit.util.reporting import Progress


@dataclass(frozen=True)
class RemovedNode:
    """Result of removing or replacing a node."""

    node: str
    voted_out: bool
    """Whether it was a validator until now."""
    kept: str | None
    """Path that the node's directory was moved to; None if the directory no longer existed."""
    account: str | None = None
    """Account of the node's new identity, if it was replaced."""
    contracts: tuple[str, ...] = ()
    """Private contracts of which the node was a party."""
    parties: PartyUpdates = field(default_factory=PartyUpdates)
    """Changes of these contracts' parties."""

    def to_json(self) -> dict[str, Any]:
        return vars(self) | {"parties": self.parties.to_json()}


def add_places(directory: NetworkDirectory, count: int, *, dry_run: bool = False) -> list[str]:
    """Adds observers to the spec and returns their names. The next start creates and starts them.

    Nodes that the spec names but that were never created, because a start was interrupted, count as new nodes.
    `dry_run` only returns the names.
    """
    with locked(directory):
        spec = directory.read_spec()
        is_known = directory.is_network(spec)
        unmade = [name for name in node_names(spec) if is_known and not directory.node(name).exists()]
        further = max(0, count - len(unmade))
        nodes = spec.nodes
        wanted = nodes.model_copy(update={"observers": nodes.observers + further})
        _check_change(directory, write_nodes(directory, wanted, dry_run=True) if further else spec)
        if further:
            spec = write_nodes(directory, wanted, dry_run=dry_run)
        return [*unmade, *node_names(spec)[len(node_names(spec)) - further :]][:count]


async def check_new_names(directory: NetworkDirectory, names: Sequence[str]) -> None:
    """Checks that no private contract has a party with the name of a node that is about to be added. `node replace`
    would later take the new node for that party's successor.

    Raises:
        NodeError: a contract has such a party.
    """
    spec = directory.read_spec()
    if spec.identities != "generated" or not directory.is_network(spec) or not can_change_parties(spec):
        return
    network = OpenNetwork(directory, spec)
    for name in names if await network.is_running() else ():
        if addresses := (await affected_contracts(network, name)).addresses:
            way = f"node replace {name}" if name in node_names(spec) else f"private remove-party {name} --all"
            raise NodeError(
                f"the new node would be {name}, but an earlier {name} is still a party of {addresses[0]}",
                hint=f"quorumkit {way}{directory.as_option}",
            )


def _check_change(directory: NetworkDirectory, spec: NetworkSpec, *, replaced: str | None = None) -> None:
    """Checks that `apply_nodes` can apply a changed spec, before a command changes anything.

    Raises:
        CorruptFileError: keys of a node are lost or damaged.
        GenesisMismatchError: the spec no longer matches the genesis.
    """
    if spec.identities == "generated":
        check_files(directory, spec, replaced=replaced)
    else:
        check_spec(directory, spec)


async def remove_node(
    directory: NetworkDirectory,
    name: str,
    progress: Progress,
    *,
    force: bool = False,
    dry_run: bool = False,
    notify: Notify = ignore,
) -> RemovedNode:
    """Removes a node permanently: votes a validator out, stops the node, keeps its directory, and removes it from its
    peers' lists and from private contracts. `force` as with votes; `dry_run` only returns the expected result. If the
    nodes created their own keys, only the last observer can be removed, and its storage stays, so that the node can
    return with its identity.

    Raises:
        UsageError: there is no such node, or it cannot be removed.
        NotRunningError: the network does not run.
        NodeError: the other parties of a private contract could not continue; and see `change_validators`.
        WaitTimeoutError: see `change_validators`.
    """
    spec = directory.read_spec()
    name = node_name(int(name)) if name.isdecimal() else name
    if name in node_names(spec):
        _check_removable(directory, spec, name)
        network = await running_network(directory, spec)
        result, stopped = await _take_out(network, name, progress, force=force, dry_run=dry_run, notify=notify)
    elif directory.node(name).exists() or (directory.removed / name).exists():  # an earlier call may have been killed
        network = OpenNetwork(directory, spec)
        result, stopped = RemovedNode(name, voted_out=False, kept=None), set()
    else:
        raise no_such_node(spec, name)
    if spec.identities == "generated" and directory.node(name).exists():
        kept = _removed_path(directory, name) if dry_run else _move_to_removed(directory, name)
        result = replace(result, kept=str(kept))
    elif name not in node_names(spec) and (directory.removed / name).exists():
        result = replace(result, kept=str(directory.removed / name))
    # If several validators are lost, they are removed one by one, and the last command updates the other nodes.
    if dry_run or not await network.is_running() or lost_validators(directory, directory.read_spec()):
        return result
    network = await apply_nodes(directory, progress)
    if can_change_parties(spec):
        await _wait_for_started(network, stopped)
    return replace(result, parties=await update_parties(network, name, progress))


async def _take_out(
    network: OpenNetwork, name: str, progress: Progress, *, force: bool, dry_run: bool, notify: Notify
) -> tuple[RemovedNode, set[str]]:
    """Checks a removal, votes the node out, stops it, and takes it out of the spec. Also returns the other nodes that
    are stopped."""
    directory, ordinal = network.directory, int(name.removeprefix("node"))
    remaining = write_nodes(directory, without(network.spec.nodes, ordinal), dry_run=True)
    if directory.node(name).exists() or not lost_validators(directory, remaining):
        _check_change(directory, remaining)
    overview = await load_validators(network)
    candidate = seated_candidate(network.plan, overview, name)
    if candidate:
        await preview_change(network, [candidate], admits=False, force=force)
    affected = await affected_contracts(network, name)
    failed = [each for each, state in overview.states.items() if state == "failed"]
    if not force and (reason := affected.removal_obstacle(failed)):
        raise NodeError(
            f"{name} is not removed: {reason}",
            hint=f"see `quorumkit private list{directory.as_option}`; with --force the contract takes no transactions "
            "until its parties are changed",
        )
    affected.announce("remove", directory.as_option, notify)
    if not dry_run:
        if candidate:
            await change_validators(network, [candidate], progress, admits=False, force=force, stay=False)
        _check_removable(directory, directory.read_spec(), name)
        await remove_from_member_list(network, name)
        await _part(network, name, progress)
        with locked(directory):
            write_nodes(directory, without(directory.read_spec().nodes, ordinal))
    result = RemovedNode(name, voted_out=candidate is not None, kept=None, contracts=affected.addresses)
    return result, _stopped(directory, overview)


def _check_removable(directory: NetworkDirectory, spec: NetworkSpec, name: str) -> None:
    """Raises:
    UsageError: the node is the last one, or must stay as the nodes identify each other by number.
    """
    names = node_names(spec)
    if len(names) == 1:
        raise UsageError(
            f"{name} is the last node", hint=f"remove the network: quorumkit destroy{directory.as_argument}"
        )
    if name in always_parties(spec):
        raise UsageError(
            f"{name} is a party of every new private contract",
            hint=f"take it out of transaction_manager.always_for in {directory.spec} first",
        )
    if spec.identities == "exchanged" and (name != names[-1] or not spec.nodes.observers):
        raise UsageError(
            f"{name}: only the last observer can be removed, as these nodes identify each other by number",
            hint=f"deny the node instead: quorumkit members deny {name}{directory.as_option}",
        )


async def _part(network: OpenNetwork, name: str, progress: Progress) -> None:
    """Stops a node that is about to be removed. If the nodes created their own keys, tells the others about it: they
    would keep waiting for the node, which may return later."""
    if network.spec.identities == "exchanged":
        with contextlib.suppress(QuorumkitError):  # its status says how it can return
            await rejoin_member_list(network, name)
        await tell_each(network, [each for each in node_names(network.spec) if each != name], name, allowed=False)
    else:
        progress(f"stopping {name}")
        await network.platform.stop([name], progress)


async def apply_nodes(directory: NetworkDirectory, progress: Progress, *, replaced: str | None = None) -> OpenNetwork:
    """Applies a changed list of nodes: writes the nodes' files, starts new and stopped nodes, stops removed ones, and
    makes running nodes update their peers. `replaced`: see `generate`."""
    network = OpenNetwork(directory, directory.read_spec())
    if network.spec.identities == "exchanged":  # the nodes update their files and peers themselves
        await start_exchange(network, progress, SYNC_TIMEOUT)
        return network
    await asyncio.to_thread(write_network, network, progress, replaced=replaced)
    await network.platform.start(None, progress)
    names = [node.name for node in network.plan.nodes if node.name != replaced]
    await asyncio.gather(*(network.call(name, "node_reload", [name]) for name in names), return_exceptions=True)
    return network


async def tell_each(
    network: OpenNetwork, names: Sequence[str], name: str, *, allowed: bool
) -> dict[str, QuorumkitError]:
    """Tells nodes that created their own keys to allow or deny the node `name`. A node that is told about itself knows
    how the others treat it. Returns the errors by node."""
    answers = await asyncio.gather(
        *(network.call(each, "node_let_in", name, allowed) for each in names), return_exceptions=True
    )
    return {each: answer for each, answer in zip(names, answers, strict=True) if isinstance(answer, QuorumkitError)}


async def replace_lost(
    directory: NetworkDirectory, name: str, progress: Progress, *, dry_run: bool = False, notify: Notify = ignore
) -> RemovedNode:
    """Gives new keys to a node that lost its own, under its old name. If its old identity is a validator, votes the new
    one in and then the old one out. The new key takes the old key's place in private contracts. Keeps what remains of
    the directory. `dry_run` only returns the expected result.

    Raises:
        UsageError: there is no such node, or it cannot be replaced.
        NodeError: the node is running, so it still has its keys; or too few other validators run.
        NotRunningError: the network does not run.
        WaitTimeoutError: the new node is not in sync in time; and see `change_validators`.
    """
    spec = directory.read_spec()
    name = full_name(spec, name)
    network = await running_network(directory, spec)
    address_of = consensus_of(spec.consensus.kind).validator_address
    overview = await load_validators(network, blocks=WITNESSED)
    seated = overview.chain.addresses
    present = _recorded(directory.node(name))
    # From its peers' records, if its own is lost.
    known = [node.identity for node in network.plan.nodes if node.name == name]
    former = {address_of(one).lower() for one in (*_former(directory, spec, name), *known)}
    old = (former | ({address_of(present).lower()} if present else set())) & seated
    affected = await affected_contracts(network, name)
    is_running = overview.states[name] == "running"
    # A killed command may have created the new keys already.
    if present and (old - {address_of(present).lower()} or (is_running and affected.has_former_key)):
        old.discard(address_of(present).lower())
        result = RemovedNode(name, bool(old), None, present.account, affected.addresses)
    elif is_running:
        raise NodeError(
            f"{name} is running, so it still has its keys",
            hint=f"to replace them anyway, stop the node first: quorumkit node stop {name}{directory.as_option}",
        )
    else:
        kept = str(_removed_path(directory, name)) if directory.node(name).exists() else None
        result = RemovedNode(name, bool(old), kept, None, affected.addresses)
    _check_not_denied(directory, spec, name)
    _check_replaceable(_after_start(directory, overview), name, old)
    _check_change(directory, spec, replaced=name)
    affected.announce("replace", directory.as_option, notify)
    if dry_run:
        return result
    if result.account is None:
        with contextlib.suppress(QuorumkitError):  # it may have stopped already, as its directory is lost
            await network.platform.stop([name], progress)
        _move_to_removed(directory, name)
    network = await apply_nodes(directory, progress, replaced=name)
    await _wait_for_started(network, _stopped(directory, overview) - {name})
    await replace_validator(network, name, old, progress)
    account = find_node(network.plan, name).identity.account
    return replace(result, account=account, parties=await update_parties(network, name, progress))


def _stopped(directory: NetworkDirectory, overview: ValidatorOverview) -> set[str]:
    """Returns the stopped nodes that `apply_nodes` starts again."""
    return {name for name, state in overview.states.items() if state == "stopped" and directory.node(name).exists()}


def _after_start(directory: NetworkDirectory, overview: ValidatorOverview) -> ValidatorOverview:
    """Returns the overview as it is expected after `apply_nodes`."""
    started = _stopped(directory, overview)
    stalled = {name for name, state in overview.states.items() if started and state in ("waiting", "stalled")}
    return replace(overview, states={**overview.states, **dict.fromkeys(started | stalled, "running")})


async def _wait_for_started(network: OpenNetwork, names: Collection[str]) -> None:
    """Waits until these nodes run or have failed, as their votes may be needed."""

    def have_settled(statuses: Sequence[NodeStatus]) -> bool:
        return all(each.state in ("running", "failed", "removed") for each in statuses if each.name in names)

    if names:
        await wait_for_statuses(network, have_settled, timeout=SYNC_TIMEOUT)


def _check_not_denied(directory: NetworkDirectory, spec: NetworkSpec, name: str) -> None:
    if int(name.removeprefix("node")) in spec.nodes.denied:
        raise UsageError(
            f"{name} is denied, so it could not get in sync with new keys",
            hint=f"allow it first: quorumkit members allow {name}{directory.as_option}",
        )


def _check_replaceable(overview: ValidatorOverview, name: str, old: Collection[str]) -> None:
    """Raises:
    NodeError: without the identities `old`, the validators make no blocks, or cannot vote the node in.
    """
    if reason := replacement_obstacle(overview, name, old):
        raise NodeError(
            f"{name} cannot be replaced: {reason}",
            hint=f"start the stopped validators, or restore the node's backup: quorumkit restore FILE --node {name}",
        )


async def replace_validator(network: OpenNetwork, name: str, old: Collection[str], progress: Progress) -> None:
    """Waits until a node with new keys is in sync. If its `old` identities are validators, votes the new one in, and
    then the old ones out; see `change_validators`."""
    await wait_until_synced(network, name, progress)
    if not old:
        return
    newcomer = candidate_of(network.plan, name, admits=True)
    _check_replaceable(await load_validators(network, blocks=WITNESSED), name, old)
    await change_validators(network, [newcomer], progress, admits=True, force=True)
    lost = [Candidate(f"{name}'s old identity", address) for address in old]
    # Remove the lost validators even if that lowers fault tolerance, as from four to three: nobody has their keys.
    await change_validators(network, lost, progress, admits=False, force=True)


def without(nodes: NodesSpec, ordinal: int) -> NodesSpec:
    """Returns the nodes without one. The others keep their ordinals; those of removed last observers become free."""
    removed, observers = {*nodes.removed, ordinal}, nodes.observers
    while observers and nodes.validators + observers in removed:
        removed.discard(nodes.validators + observers)
        observers -= 1
    denied = tuple(each for each in nodes.denied if each != ordinal)
    return NodesSpec(validators=nodes.validators, observers=observers, removed=tuple(sorted(removed)), denied=denied)


def seated_candidate(network: Network, validator_overview: ValidatorOverview, name: str) -> Candidate | None:
    """Returns the node as a candidate for removal; None if it is not a validator.

    Raises:
        UsageError: its record is lost, and an unnamed validator may be this node.
    """
    seats = validator_overview.chain.addresses
    try:
        candidate = candidate_of(network, name, admits=False)
    except UsageError:
        if seats - validator_overview.names.keys():
            raise
        return None
    return candidate if candidate.address in seats else None


def _recorded(node: Path) -> PublicIdentity | None:
    """Reads a node's identity from the record in its directory, if possible."""
    try:
        return read_record(node).identity if (node / RECORD_NAME).exists() else None
    except CorruptFileError:
        return None


def _former(directory: NetworkDirectory, spec: NetworkSpec, name: str) -> Sequence[PublicIdentity]:
    """Returns the known former identities of a node."""
    places = [path for path in directory.removed.glob(f"{name}*") if path.name.partition(".")[0] == name]
    found = [identity for path in places if (identity := _recorded(path))]
    ordinal = int(name.removeprefix("node"))
    genesis_validators = read_genesis_validators(directory.genesis_validators, spec.nodes) or []
    return [*found, *genesis_validators[ordinal - 1 : ordinal]]


def _move_to_removed(directory: NetworkDirectory, name: str) -> Path | None:
    """Moves the node's directory, if it exists, to the folder of removed nodes."""
    source = directory.node(name)
    if not source.exists():
        return None
    private_directory(directory.removed)
    target = _removed_path(directory, name)
    shutil.move(source, target)
    return target


def _removed_path(directory: NetworkDirectory, name: str) -> Path:
    """Returns a free path for a removed node, next to earlier nodes of the same name."""
    numbers = iter(range(2, 10_000))
    target = directory.removed / name
    while target.exists():
        target = directory.removed / f"{name}.{next(numbers)}"
    return target


# Denies and allows nodes: `quorumkit members deny` and `allow`.
#
# If one command created all keys, it writes the denied nodes to each node's files. Nodes that created their own keys
# are told one by one, and each follows its own operator.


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
    is_so = is_written and (status.ready if allowed else _is_out(status))
    if not is_so:
        _check_access_change(directory, overview, name, allowed=allowed, is_validator=is_validator)
    contracts = () if allowed else await _announce_denial(network, name, notify)
    if dry_run:
        return AccessChange(name, allowed, changed=not is_so, contracts=contracts)
    if not is_so:
        await remove_from_member_list(network, name)
    spec = _write_denied(directory, ordinal, allowed=allowed)
    untold: tuple[str, ...] = ()
    if spec.identities == "exchanged":
        progress("updating the other nodes")
        others = [node.name for node in network.plan.nodes if node.name != name]
        failed = await tell_each(network, others, name, allowed=allowed)
        if len(failed) == len(others):
            raise NodeError(f"{name}: no other node was reached: {failed[others[0]].message}")
        await tell_each(network, [name], name, allowed=allowed)
        untold = tuple(failed)
    elif not is_so:
        network = await apply_nodes(directory, progress)
    if not is_so:
        progress(f"restarting {name}")
        if allowed:
            await rejoin_member_list(network, name)
        await network.platform.restart([name])
        if allowed:
            await wait_until_synced(network, name, progress)
        else:
            await wait_until_status(network, name, _is_out, "still connected")
    return AccessChange(name, allowed, changed=not is_so, untold=untold, contracts=contracts)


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
    _check_change(directory, spec)
    # An allowed node waits for a block, and raft changes its members with a block.
    needs_blocks = allowed or consensus_of(spec.consensus.kind).has_fixed_addresses
    expected = _after_start(directory, overview) if allowed and spec.identities == "generated" else overview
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
            await tell_each(OpenNetwork(directory, spec), others, name, allowed=True)


# Approves a node that lost its disk, in a network whose nodes create their own keys: `quorumkit node replace`.
#
# Asks each reachable node for its signature until enough have signed. A node program signs requests that arrive on its
# own control socket, which the platform reaches: on this machine, in a container or in a pod. If the nodes belong to
# several operators, each runs the command for their own nodes.


_RECORD_TIMEOUT = 60.0  # seconds
_POLL_INTERVAL = 0.5  # seconds

Ask = Callable[[str], Awaitable[dict[str, Any]]]
"""Asks a node to sign and returns its answer (`bootstrap.exchange.Replacement`). Raises QuorumkitError."""


@dataclass(frozen=True)
class Collected:
    """Signatures collected so far for a node's replacement."""

    answer: dict[str, Any]
    """Answer of the node that knows the most signatures."""
    failures: dict[str, str]
    """Reasons why nodes did not sign, by node."""
    validates: bool = False
    """Whether the new identity is a validator, and no old one is."""
    seated: tuple[str, ...] = ()
    """Addresses of the node's old identities that are still validators."""
    parties: PartyUpdates = field(default_factory=PartyUpdates)
    """Changes of private contracts' parties."""

    @property
    def complete(self) -> bool:
        """Whether enough have signed, so that the node is admitted."""
        return bool(self.answer["replaced"])

    def seated_in(self, chain: ValidatorSet) -> tuple[str, ...]:
        """Returns the addresses of old identities that are still validators."""
        return tuple(address for address in self.answer.get("former", ()) if address in chain.addresses)

    def to_json(self) -> dict[str, Any]:
        votes = {"failures": self.failures, "validates": self.validates, "former": self.seated}
        return {**self.answer, **votes, "parties": self.parties.to_json()}


async def check_approval(network: OpenNetwork, name: str) -> None:
    """Checks that the validators can approve a node's new identity, and can vote it in.

    Raises:
        NotRunningError: no other node runs.
        UsageError: the node is denied.
        NodeError: too few validators are left, or are running.
    """
    directory, spec = network.directory, network.spec
    _check_not_denied(directory, spec, name)
    statuses = {status.name: status for status in await network.look()}
    if all(status.state == "stopped" for each, status in statuses.items() if each != name):
        raise NotRunningError("no other node runs", hint=f"start the network: quorumkit up{directory.as_argument}")
    try:
        overview = await load_validators(network, blocks=WITNESSED)
        recorded = candidate_of(network.plan, name, admits=False).address
    except QuorumkitError:  # the nodes can sign without their clients, and without records in this directory
        return
    address_of, reported = consensus_of(spec.consensus.kind).validator_address, statuses[name]
    has_its_seat = reported.account and address_of(reported_identity(reported)).lower() == recorded
    if has_its_seat or recorded not in overview.chain.addresses:
        return
    if 2 * len({*overview.running} - {recorded}) <= len(overview.chain.addresses):
        # The signatures stay incomplete until more validators run, so only their total number matters now.
        overview = replace(overview, states=dict.fromkeys(overview.states, "running"))
    _check_replaceable(overview, name, [recorded])


async def approve_identity(network: OpenNetwork, name: str, progress: Progress) -> Collected:
    """Asks the other running nodes to sign for a node's new identity, and votes it in if the old one is a validator.
    The new key takes the old key's place in private contracts. After an interruption, the next call continues.

    Raises:
        NotRunningError: no other node runs.
        QuorumkitError: the others refuse (the first node's error); or see `change_validators`.
        WaitTimeoutError: the new node is not in sync in time.
    """

    async def ask(other: str) -> dict[str, Any]:
        answer: dict[str, Any] = await network.call(other, "node_replace", name)
        return answer

    start = f"quorumkit up{network.directory.as_argument}"
    collected = await collect(ask, nodes_to_ask(network.spec, name), start=start)
    if not collected.complete:
        return collected
    is_recorded = await _until_recorded(network, name, collected.answer.get("enode_key"))
    if collected.answer.get("former"):  # node programs of an earlier version do not report it
        collected = await _move_seat(network, name, collected, progress, is_recorded=is_recorded)
    if can_change_parties(network.spec):
        await wait_until_synced(network, name, progress)
    return replace(collected, parties=await update_parties(network, name, progress))


async def _move_seat(
    network: OpenNetwork, name: str, collected: Collected, progress: Progress, *, is_recorded: bool
) -> Collected:
    """Votes an approved identity in and the old one out, if the old one is a validator."""
    validator_overview = await load_validators(network)
    old = collected.seated_in(validator_overview.chain)
    if not old or not is_recorded:
        seats = {validator_overview.name_of(address) for address in validator_overview.chain.addresses}
        return replace(collected, seated=old, validates=is_recorded and name in seats)
    await replace_validator(network, name, old, progress)
    return replace(collected, validates=True)


async def sign_alone(node: Path, name: str) -> Collected:
    """Asks the node in this directory to sign for the new identity of the node `name`.

    Raises:
        NotRunningError: the node program does not run.
        QuorumkitError: the node refuses.
    """
    collected = Collected(await ask_program(node, "node_replace", [name]), {})
    if collected.complete:
        with contextlib.suppress(QuorumkitError):  # its client does not run, but it has signed
            return replace(collected, seated=collected.seated_in(await validators_seen_by(node)))
    return collected


def nodes_to_ask(spec: NetworkSpec, name: str) -> list[str]:
    """Returns the names of all other nodes, by the spec: nodes that were started by hand have no record here."""
    return [other for other in map(node_name, range(1, spec.nodes.total + 1)) if other != name]


async def collect(ask: Ask, names: Sequence[str], *, start: str = "quorumkit up") -> Collected:
    """Asks the nodes in turn. `start` is the command that starts the network, for the hint.

    Raises:
        NotRunningError: none of the nodes runs.
        QuorumkitError: all running nodes refuse; this is the first node's error.
    """
    best: dict[str, Any] | None = None
    failures: dict[str, str] = {}
    refused: QuorumkitError | None = None
    for name in names:
        try:
            answer = await ask(name)
        except QuorumkitError as error:
            failures[name] = error.message
            if not isinstance(error, NotRunningError):
                refused = refused or error
            continue
        if best is None or answer["replaced"] or len(answer["signed"]) >= len(best["signed"]):
            best = answer
        if best["replaced"]:
            break
    if best is None:
        raise refused or NotRunningError("no other node runs", hint=f"start the network: {start}")
    return Collected(best, failures)


def outcome(collected: Collected) -> str:
    """Describes the result in one line."""
    answer = collected.answer
    name, needed = answer["name"], answer["needed"]
    if collected.complete:
        now = "has replaced its old identity as a validator" if collected.validates else "is an observer"
        left = ", ".join(checksum_address(address[2:]) for address in collected.seated)
        todo = (
            f". Its old identity is still a validator: once {name} is in sync, vote it in, and then {left} out"
            if left
            else ""
        )
        return f"{name}: replaced; its account is now {answer['account']}, and it {now}{todo}"
    own = "" if answer["counts"] else "; the node that was asked is not a validator, so its signature does not count"
    signed = ", ".join(answer["signed"]) or "none"
    # The replaced node counts as a validator, but its old key is lost.
    others = ", ".join(each for each in answer["missing"] if each != name)
    left = (
        f"of {others} have signed: run this command on their nodes too, or once in the network directory"
        if others
        else "have signed, but no validator is left to sign"
    )
    return (
        f"{name}: {len(answer['signed'])} of {needed} signatures ({signed}){own}; it takes effect when "
        f"{needed - len(answer['signed'])} more {left}"
    )


async def _until_recorded(network: OpenNetwork, name: str, key: object) -> bool:
    """Waits until the node reports its new identity, and records it. Returns False after a minute: then the next `up`
    records it."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(_RECORD_TIMEOUT):
            while True:
                if await record_nodes(network) and any(
                    node.name == name and node.identity.enode_key == key for node in network.plan.nodes
                ):
                    return True
                await asyncio.sleep(_POLL_INTERVAL)
    return False
