"""Adds, removes and replaces nodes of a running network.

If a command is killed at any step, running it again continues from there.
"""

from __future__ import annotations

import asyncio
import contextlib
import shutil
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from quorumkit.errors import CorruptFileError, NodeError, QuorumkitError, UsageError
from quorumkit.model.consensus import consensus_of
from quorumkit.model.device_key import DeviceKey
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.directory_lock import locked
from quorumkit.model.genesis_validators import read_genesis_validators
from quorumkit.model.network import node_name, node_names, own_ordinals
from quorumkit.model.node_keys import PublicIdentity
from quorumkit.model.node_record import RECORD_NAME, read_record
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_sections import NodesSpec
from quorumkit.model.spec_writing import write_nodes
from quorumkit.operations.admission import rejoin_member_list, remove_from_member_list
from quorumkit.operations.bootstrap import check_spec, start_exchange
from quorumkit.operations.governance.permissions import describe_handover, roles_of
from quorumkit.operations.governance.rules_votes import rules_if_any
from quorumkit.operations.governance.validators import (
    WITNESSED,
    Candidate,
    ValidatorOverview,
    candidate_of,
    load_validators,
    preview_change,
)
from quorumkit.operations.lifecycle.create import check_files, lost_nodes, write_network
from quorumkit.operations.membership.hand_over import Succession, check_replaceable, hand_over, pass_to_successor
from quorumkit.operations.network import full_name, running_network
from quorumkit.operations.privacy.private_contracts import can_change_parties
from quorumkit.operations.privacy.private_members import (
    Notify,
    PartyUpdates,
    affected_contracts,
    ignore,
)
from quorumkit.operations.waiting import SYNC_TIMEOUT, wait_until_synced
from quorumkit.platforms.handle import Nodes, no_such_node
from quorumkit.platforms.nodes import OpenNetwork, open_nodes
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
    roles_left: str | None = None
    """The next step for the roles of the node's old account, if it still has any."""

    def to_json(self) -> dict[str, Any]:
        return vars(self) | {"parties": self.parties.to_json()}


def add_observers(directory: NetworkDirectory, count: int, *, dry_run: bool = False) -> list[str]:
    """Adds observers to the spec and returns their names. The next start creates and starts them.

    Nodes that the spec names but that were never created, because a start was interrupted, count as new nodes.
    `dry_run` only returns the names.
    """
    with locked(directory):
        spec = directory.read_spec()
        is_known = directory.is_network(spec)
        allowed = [node_name(each) for each in own_ordinals(spec) if each not in spec.nodes.denied]
        unmade = [name for name in allowed if is_known and not directory.node(name).exists()]
        further = max(0, count - len(unmade))
        nodes = spec.nodes
        wanted = nodes.model_copy(update={"observers": nodes.observers + further})
        check_change(directory, write_nodes(directory, wanted, dry_run=True) if further else spec)
        if further:
            spec = write_nodes(directory, wanted, dry_run=dry_run)
        return [*unmade, *node_names(spec)[len(node_names(spec)) - further :]][:count]


async def check_new_names(directory: NetworkDirectory, names: Sequence[str]) -> None:
    """Checks that no invited member, and no party of a private contract, has the name of a node that is about to be
    added. `node replace` would later take the new node for that party's successor.

    Raises:
        UsageError: an invitation has given out the name, or the network admits only invited nodes.
        NodeError: a contract has such a party.
    """
    spec = directory.read_spec()
    if spec.identities == "exchanged" and directory.is_network(spec):
        await _check_not_invited(open_nodes(directory, spec), names)
    if spec.identities != "generated" or not directory.is_network(spec) or not can_change_parties(spec):
        return
    network = open_nodes(directory, spec)
    for name in names if await network.is_running() else ():
        if addresses := (await affected_contracts(network, name)).addresses:
            way = f"node replace {name}" if name in node_names(spec) else f"private remove-party {name} --all"
            raise NodeError(
                f"the new node would be {name}, but an earlier {name} is still a party of {addresses[0]}",
                hint=f"quorumkit {way}",
            )


async def _check_not_invited(network: OpenNetwork, names: Sequence[str]) -> None:
    """Raises the `UsageError` of `check_new_names`. Such a directory cannot skip a number."""
    aliases = {member.name: member.alias for member in network.members if member.alias}
    aliases |= {name: alias for status in await network.status() for name, alias in status.aliases.items()}
    hint = "run `quorumkit members invite NAME`, and `join` in a new directory"
    if taken := next((name for name in names if name in aliases), None):
        raise UsageError(f"the new node would be {taken}, but {aliases[taken]} has joined with that number", hint=hint)
    if network.spec.admission == "invitation":
        raise UsageError(f"{network.spec.name} admits only invited nodes", hint=hint)


def check_change(directory: NetworkDirectory, spec: NetworkSpec, *, replaced: str | None = None) -> None:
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
    """Removes a node permanently: takes its roles, votes it out, stops it, keeps its directory, and removes it from its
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
        accounts = {network.member(name).identity.account.lower()}
        result, stopped = await _take_out(network, name, progress, force=force, dry_run=dry_run, notify=notify)
    elif directory.node(name).exists() or (directory.removed / name).exists():  # an earlier call may have been killed
        network = open_nodes(directory, spec)
        result, stopped, accounts = RemovedNode(name, voted_out=False, kept=None), set(), set()
    else:
        raise no_such_node(spec.name, name, node_names(spec))
    if spec.identities == "generated" and directory.node(name).exists():
        kept = _removed_path(directory, name) if dry_run else _move_to_removed(directory, name)
        result = replace(result, kept=str(kept))
    elif name not in node_names(spec) and (directory.removed / name).exists():
        result = replace(result, kept=str(directory.removed / name))
    # If several nodes are lost, they are removed one by one, and the last command updates the other nodes.
    if dry_run or not await network.is_running() or lost_nodes(directory, directory.read_spec()):
        return result
    network = await apply_nodes(directory, progress)
    if can_change_parties(spec):
        await _wait_for_started(network, stopped)
    # The roles again, as an earlier call may have left some to an admin, and as only now all nodes run.
    accounts = {*accounts, *(each.account.lower() for each in _former(directory, spec, name))}
    left = await hand_over(network, Succession(name, accounts), ["roles", "contracts"], progress)
    return replace(result, roles_left=left.roles, parties=left.parties)


async def drop_nodes(network: OpenNetwork, names: Sequence[str], progress: Progress) -> None:
    """Takes nodes that have no seat out of a directory with generated keys, all at once, as some may have lost their
    directories. Keeps the directories of the others, and changes no private contract."""
    directory = network.directory
    if running := [each.name for each in await network.status() if each.name in names and each.state != "stopped"]:
        await network.platform.stop(running, progress)
    with locked(directory):
        nodes = directory.read_spec().nodes
        for ordinal in {int(name.removeprefix("node")) for name in names} & {*nodes.ordinals}:
            nodes = without(nodes, ordinal)
        spec = write_nodes(directory, nodes)
    for name in names:
        _move_to_removed(directory, name)
    if not lost_nodes(directory, spec):  # otherwise the command that removes or replaces the last of those does it
        await apply_nodes(directory, progress)


async def _take_out(
    network: OpenNetwork, name: str, progress: Progress, *, force: bool, dry_run: bool, notify: Notify
) -> tuple[RemovedNode, set[str]]:
    """Checks a removal, votes the node out, stops it, and takes it out of the spec. Also returns the other nodes that
    are stopped."""
    directory, ordinal = network.directory, int(name.removeprefix("node"))
    remaining = write_nodes(directory, without(network.spec.nodes, ordinal), dry_run=True)
    if directory.node(name).exists() or not lost_nodes(directory, remaining):
        check_change(directory, remaining)
    overview = await load_validators(network)
    candidate = current_validator(network, overview, name)
    if candidate:
        await preview_change(network, [candidate], admits=False, force=force)
    affected = await affected_contracts(network, name)
    failed = [each for each, state in overview.states.items() if state == "failed"]
    if not force and (reason := affected.removal_obstacle(failed)):
        raise NodeError(
            f"{name} is not removed: {reason}",
            hint="see `quorumkit private list`; with --force the contract takes no transactions "
            "until its parties are changed",
        )
    affected.announce("remove", notify)
    old = {network.member(name).identity.account.lower(), *([candidate.address] if candidate else [])}
    roles_left = None
    if note := await describe_handover(network, name, replaced=False):
        notify(note)
    if not dry_run:
        # The roles go first, as the node may be the only admin.
        roles_left = (await hand_over(network, Succession(name, old), ["roles", "seat"], progress, wait=True)).roles
        _check_removable(directory, directory.read_spec(), name)
        await remove_from_member_list(network, name)
        await _detach(network, name, progress)
        with locked(directory):
            write_nodes(directory, without(directory.read_spec().nodes, ordinal))
    result = RemovedNode(
        name, voted_out=candidate is not None, kept=None, contracts=affected.addresses, roles_left=roles_left
    )
    return result, _stopped(directory, overview)


def _check_removable(directory: NetworkDirectory, spec: NetworkSpec, name: str) -> None:
    """Raises:
    UsageError: the node is the last one, or must stay as the nodes identify each other by number.
    """
    names = node_names(spec)
    if len(names) == 1:
        raise UsageError(f"{name} is the last node", hint="remove the network: quorumkit destroy")
    if name in open_nodes(directory, spec).always_for:
        raise UsageError(
            f"{name} is a party of every new private contract",
            hint=f"take it out of transaction_manager.always_for in {directory.spec} first",
        )
    if spec.identities == "exchanged" and (name != names[-1] or not spec.nodes.observers):
        raise UsageError(
            f"{name}: only the last observer can be removed, as these nodes identify each other by number",
            hint=f"deny the node instead: quorumkit members deny {name}",
        )


async def _detach(network: OpenNetwork, name: str, progress: Progress) -> None:
    """Stops a node that is about to be removed. If the nodes created their own keys, tells the others about it: they
    would keep waiting for the node, which may return later."""
    if network.spec.identities == "exchanged":
        with contextlib.suppress(QuorumkitError):  # its status says how it can return
            await rejoin_member_list(network, name)
        await send_peer_access(
            network, [each for each in node_names(network.spec) if each != name], name, allowed=False
        )
    else:
        progress(f"stopping {name}")
        await network.platform.stop([name], progress)


async def apply_nodes(directory: NetworkDirectory, progress: Progress, *, replaced: str | None = None) -> OpenNetwork:
    """Applies a changed list of nodes: writes the nodes' files, starts new and stopped nodes, stops removed ones, and
    makes running nodes update their peers. `replaced`: see `generate`."""
    network = open_nodes(directory)
    if network.spec.identities == "exchanged":  # the nodes update their files and peers themselves
        await start_exchange(network, progress, SYNC_TIMEOUT)
        return network
    await asyncio.to_thread(write_network, network, progress, replaced=replaced)
    await network.platform.start(None, progress)
    names = [node.name for node in network.plan.nodes if node.name != replaced]
    await network.each(lambda name: network.call(name, "node_reload", [name]), names)
    return network


async def send_peer_access(
    network: OpenNetwork, names: Sequence[str], name: str, *, allowed: bool
) -> dict[str, QuorumkitError]:
    """Tells nodes that created their own keys to allow or deny the node `name`. A node that is told about itself knows
    how the others treat it. Returns the errors by node."""
    return (await network.each(lambda each: network.call(each, "node_let_in", name, allowed), names)).failures


async def replace_lost(
    directory: NetworkDirectory, name: str, progress: Progress, *, dry_run: bool = False, notify: Notify = ignore
) -> RemovedNode:
    """Gives new keys to a node that lost its own, under its old name. If its old identity is a validator, votes the new
    one in and then the old one out. The new keys get the old ones' roles and places in private contracts. Keeps
    what remains of the directory. `dry_run` only returns the expected result.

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
    validators = overview.chain.addresses
    present = _recorded(directory.node(name))
    # From its peers' records, if its own is lost.
    known = [node.identity for node in network.plan.nodes if node.name == name]
    former = {address_of(one).lower() for one in (*_former(directory, spec, name), *known)}
    former |= {address_of(present).lower()} if present else set()
    old = former & validators
    affected = await affected_contracts(network, name)
    is_running = overview.states[name] == "running"
    # A killed command may have created the new keys already.
    earlier = former - {address_of(present).lower()} if present else former
    is_unfinished = affected.has_former_key or roles_of(await rules_if_any(network), earlier)
    if present and (earlier & validators or (is_running and is_unfinished)):
        former, old = earlier, earlier & validators
        result = RemovedNode(name, bool(old), None, present.account, affected.addresses)
    elif is_running:
        raise NodeError(
            f"{name} is running, so it still has its keys",
            hint=f"to replace them anyway, stop the node first: quorumkit node stop {name}",
        )
    else:
        kept = str(_removed_path(directory, name)) if directory.node(name).exists() else None
        result = RemovedNode(name, bool(old), kept, None, affected.addresses)
    if result.account is None:
        await asyncio.to_thread(_check_new_device_key, spec, name, [*_former(directory, spec, name), *known])
    check_not_denied(directory, spec, name)
    check_replaceable(after_start(directory, overview), name, old)
    check_change(directory, spec, replaced=name)
    affected.announce("replace", notify)
    if note := await describe_handover(network, name, former, replaced=True):
        notify(note)
    if dry_run:
        return result
    if result.account is None:
        with contextlib.suppress(QuorumkitError):  # it may have stopped already, as its directory is lost
            await network.platform.stop([name], progress)
        _move_to_removed(directory, name)
    network = await apply_nodes(directory, progress, replaced=name)
    await _wait_for_started(network, _stopped(directory, overview) - {name})
    await wait_until_synced(network, name, progress)
    left = await pass_to_successor(network, name, former, progress, had_seat=bool(old))
    return replace(result, account=network.member(name).identity.account, roles_left=left.roles, parties=left.parties)


def _check_new_device_key(spec: NetworkSpec, name: str, former: Sequence[PublicIdentity]) -> None:
    """Refuses to give a node's successor the validator key that the node has left in its device. Raises NodeError."""
    if device := spec.keys and spec.keys.device_of(name):
        key = DeviceKey.at(device).public.hex()
        if any(key in identity.further_keys.values() for identity in former):
            raise NodeError(
                f"{device} still has the lost node's key, whose last vote is unknown",
                hint="create a new key under that name, or rotate it in Vault; or restore the node from a backup",
            )


def _stopped(directory: NetworkDirectory, overview: ValidatorOverview) -> set[str]:
    """Returns the stopped nodes that `apply_nodes` starts again."""
    return {name for name, state in overview.states.items() if state == "stopped" and directory.node(name).exists()}


def after_start(directory: NetworkDirectory, overview: ValidatorOverview) -> ValidatorOverview:
    """Returns the overview as it is expected after `apply_nodes`."""
    started = _stopped(directory, overview)
    stalled = {name for name, state in overview.states.items() if started and state in ("waiting", "stalled")}
    return replace(overview, states={**overview.states, **dict.fromkeys(started | stalled, "running")})


async def _wait_for_started(network: OpenNetwork, names: Collection[str]) -> None:
    """Waits until these nodes run or have failed, as their votes may be needed."""

    def have_settled(statuses: Sequence[NodeStatus]) -> bool:
        return all(each.state in ("running", "failed", "removed") for each in statuses if each.name in names)

    if names:
        await network.until(have_settled, timeout=SYNC_TIMEOUT)


def check_not_denied(directory: NetworkDirectory, spec: NetworkSpec, name: str) -> None:
    """Refuses to replace a denied node, with a UsageError."""
    if int(name.removeprefix("node")) in spec.nodes.denied:
        raise UsageError(
            f"{name} is denied, so it could not get in sync with new keys",
            hint=f"allow it first: quorumkit members allow {name}",
        )


def without(nodes: NodesSpec, ordinal: int) -> NodesSpec:
    """Returns the nodes without one. The others keep their ordinals; those of removed last observers become free."""
    removed, observers = {*nodes.removed, ordinal}, nodes.observers
    while observers and nodes.validators + observers in removed:
        removed.discard(nodes.validators + observers)
        observers -= 1
    denied = tuple(each for each in nodes.denied if each != ordinal)
    return NodesSpec(validators=nodes.validators, observers=observers, removed=tuple(sorted(removed)), denied=denied)


def current_validator(network: Nodes, validator_overview: ValidatorOverview, name: str) -> Candidate | None:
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
