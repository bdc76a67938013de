"""Replaces one key of a node, which keeps its name, seat, roles, ether and private contracts: `quorumkit keys rotate`.

The node program creates the key and remembers the rotation (`node/rotation.py`). This module leads through the votes,
and can be run again at any step: after a kill, or after other operators have voted.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from dataclasses import dataclass, replace
from typing import Any

from quorumkit.errors import (
    METHOD_NOT_FOUND,
    NodeError,
    NotRunningError,
    QuorumkitError,
    RpcError,
    UsageError,
    WaitTimeoutError,
)
from quorumkit.model.consensus import consensus_of
from quorumkit.model.device_key import device_keys
from quorumkit.model.rotation import IN_FILE, VALIDATOR_CHANGES, KeyKind, Rotation
from quorumkit.operations.bootstrap import record_nodes
from quorumkit.operations.governance.rules_votes import has_rules
from quorumkit.operations.governance.validator_votes import ValidatorMotion, change_validators
from quorumkit.operations.governance.validators import (
    START_VALIDATORS,
    WITNESSED,
    Candidate,
    ValidatorOverview,
    load_validators,
)
from quorumkit.operations.governance.voting import Decision, short
from quorumkit.operations.lifecycle.create import write_network
from quorumkit.operations.membership.hand_over import Succession, hand_over, party_decisions
from quorumkit.operations.membership.identity_approval import approve_identity
from quorumkit.operations.privacy.finality import private_status
from quorumkit.operations.privacy.private_contracts import (
    NodePast,
    Page,
    can_change_parties,
    counted,
    list_contracts,
    listed,
    load_overview,
    nodes_of,
)
from quorumkit.operations.privacy.private_members import Notify, affected_contracts, ignore
from quorumkit.operations.waiting import SYNC_TIMEOUT, wait_until_synced
from quorumkit.platforms.credentials import shell_credentials, try_pin
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.reporting import Progress
from quorumkit.util.tasks import until

_APPROVAL_WAIT = 10.0  # seconds in which a node whose new key is approved gets in sync
_NEWS_WAIT, _RETRY_DELAY = 20.0, 1.0  # seconds in which the other members learn of a new TM key
_FORGOTTEN_AFTER = 24 * 3600.0  # seconds
_REJOINS, _REJOIN_WAIT = ("waiting", "syncing"), 30.0  # seconds
"""States that a node has for a moment when its peer restarts, as after that peer's own change of keys."""
_RESCUED = 99
"""Percent of a stolen account's ether that is moved at once. The rest pays for its votes."""


@dataclass(frozen=True)
class Rotated:
    """Result of one run of the command."""

    node: str
    rotation: Rotation
    waiting: tuple[Decision, ...] = ()
    """Votes that wait for other operators."""
    left: str | None = None
    """The further steps that somebody must take before the command can finish."""

    @property
    def complete(self) -> bool:
        return not self.waiting and self.left is None

    def to_json(self) -> dict[str, Any]:
        identities = {name: value for name, value in self.rotation.to_json().items() if name in ("key", "old", "new")}
        rest = {"open": [each.to_json() for each in self.waiting], "left": self.left}
        return {"node": self.node, "complete": self.complete, **identities, **rest}


async def already_rotated(
    nodes: OpenNetwork, name: str, key: KeyKind, *, stolen: bool, place: str | None = None
) -> Rotated | None:
    """Returns the result of a change that has just ended, if this command only repeats it. A key that was made without
    `stolen` may have been stolen since."""
    if not has_rules(nodes.spec) or await _rotation(nodes, name):
        return None
    if not (found := await nodes.at(name).ask("node_finished_rotation", key)):
        return None
    finished = Rotation.from_json(found)
    is_other = (stolen and not finished.stolen) or not finished.leads_to(place)
    return None if is_other else Rotated(nodes.label(name), finished)


async def check_rotation(
    nodes: OpenNetwork, name: str, key: KeyKind, *, stolen: bool, notify: Notify, place: str | None = None
) -> None:
    """Checks that a node's key can be replaced now, and tells the effects. `place` is the address of the new validator
    key, or `IN_FILE`.

    Raises:
        UsageError: the network cannot change such a key, or not from here.
        NodeError: the node does not run, another change is open, the device fails, or blocks would stop.
    """
    spec, label = nodes.spec, nodes.label(name)
    if not has_rules(spec):
        raise UsageError(
            f"a node with consensus kind {spec.consensus.kind} cannot change one key",
            hint=f"`quorumkit node replace {label}` gives the node new keys of all kinds",
        )
    if key == "tm" and not can_change_parties(spec):
        raise UsageError(f"{label} has no such key, as the network has no private transactions")
    if not nodes.controls_all and not await nodes.at(name).ask("node_has_exchange"):
        raise UsageError(
            f"{label} cannot tell the other nodes of a new key, as one directory has the keys of all",
            hint=f"run `quorumkit keys rotate {name} --key {key}` in the network's directory",
        )
    if begun := await _rotation(nodes, name):
        begun.check_continues(key, stolen=stolen, place=place)
        if begun.stage == "switched" and time.time() - begun.began > _FORGOTTEN_AFTER:
            day = time.strftime("%Y-%m-%d", time.gmtime(begun.began))
            notify(f"this run only finishes the change that began on {day}; then --again creates a newer key")
        return
    overview = await load_validators(nodes, blocks=WITNESSED)
    if overview.states[name] in _REJOINS:
        notify(f"{label} is {overview.states[name]}; waiting up to {_REJOIN_WAIT:g} s until it runs")
        await nodes.until(
            lambda statuses: not any(each.name == name and each.state in _REJOINS for each in statuses),
            timeout=_REJOIN_WAIT,
        )
        overview = await load_validators(nodes, blocks=WITNESSED)
    if overview.states[name] != "running":
        hint = "repeat the command when `quorumkit status` shows that it is"
        raise NodeError(f"{label} is {overview.states[name]}, and must be running", hint=hint)
    if key == "account":
        notify(f"contracts that know {label}'s old address, such as its owner, do not follow; its keystore is kept")
    if key == "tm":
        await _check_no_handover(nodes, name, stolen=stolen, notify=notify)
        await _announce_contracts(nodes, name, notify)
    if nodes.member(name).identity.account.lower() in overview.chain.addresses:
        _check_seat(nodes, overview, name, key, stolen=stolen, notify=notify)
    if key in VALIDATOR_CHANGES:
        await _check_device(nodes, name, key, place, notify)


async def _check_device(nodes: OpenNetwork, name: str, key: KeyKind, place: str | None, notify: Notify) -> None:
    """Has the node try the device of its new validator key, if there is one."""
    spec, offered = nodes.spec, {}
    named = place or (spec.keys.device_of(name) if spec.keys else None)
    if named == IN_FILE or not (named or device_keys(nodes.directory.node(name))):
        return
    if place and spec.runtime == "compose" and not (spec.keys and spec.keys.validator):
        raise UsageError(
            "containers get the device's credentials only if the spec names the key",
            hint=f"set keys.validator in {nodes.directory.spec}, and run `quorumkit up`",
        )
    if spec.runtime == "process":
        await try_pin(spec, [nodes.directory.node(name)], place)
        offered = shell_credentials()
    try:
        device = await nodes.at(name).ask("node_check_device", key, place, offered)
    except RpcError as error:
        if error.code != METHOD_NOT_FOUND:
            raise
        device = None
    if device is None:
        hint = "run `quorumkit up --restart` first"
        raise NodeError(f"{nodes.label(name)} still runs with an earlier spec or release, without a device", hint=hint)
    notify(f"the new validator key is the one in {device}, which the node needs for every vote")


def _check_seat(
    nodes: OpenNetwork, overview: ValidatorOverview, name: str, key: KeyKind, *, stolen: bool, notify: Notify
) -> None:
    """Checks that the other validators are enough while a validator changes a key. Raises NodeError."""
    consensus, label = consensus_of(nodes.spec.consensus.kind), nodes.label(name)
    seats = overview.seats
    count, running = len(seats.holders), len(seats.running)
    if key == "validator" and count == 1:
        raise NodeError("the only validator cannot change its key", hint="add a validator first")
    if key == "account" and not (with_second := seats.adding("the new account")).makes_blocks:
        quorum = with_second.quorum
        raise NodeError(
            f"the new account has a second seat for a while, so blocks need {quorum} running validators, not {running}",
            hint=START_VALIDATORS if count >= quorum else "add validators first; four are enough",
        )
    if key == "account" and count + 1 == consensus.protected_size:
        raise NodeError("the old account could not leave a set of four validators", hint="add a validator first")
    if key == "account" and not seats.stopping([name]).makes_blocks:
        raise NodeError(
            f"{label} signs nothing from the removal of its old seat until the change continues, so blocks need "
            f"{seats.quorum} other running validators, not {len(seats.running - {name})}",
            hint=START_VALIDATORS,
        )
    needs_approval = _needs_approval(nodes, key, stolen=stolen)
    if needs_approval and 2 * (count - 1) <= count:
        raise NodeError(
            f"more than half of the validators must approve the new key, and {label} is one of only {count}",
            hint="leave out --stolen: the old key then signs for the new one, and is refused from then on",
        )
    if not seats.stopping([name]).makes_blocks:
        when = "until the new key is approved" if needs_approval else f"while {label} restarts"
        notify(f"blocks pause {when}, as they need {seats.quorum} validators, and {running} run")


def _needs_approval(nodes: OpenNetwork, key: KeyKind, *, stolen: bool) -> bool:
    """Returns whether the node is refused until the other validators have signed for its new key."""
    return key == "node" and stolen and nodes.spec.identities == "exchanged"


async def _check_no_handover(nodes: OpenNetwork, name: str, *, stolen: bool, notify: Notify) -> None:
    """Raises NodeError while contracts are on their way to the present TM key, unless that key is stolen. Nobody hands
    them to a former key, so they would stay paused on this node. Names the decisions that would go on without it, and
    the results that a restore has lost."""
    try:
        status = await private_status(nodes, name)
    except (NotRunningError, RpcError) as error:
        text = f"{nodes.label(name)} does not say whether contracts are on their way to its TM key: {error.message}"
        if not stolen:
            raise NodeError(text, hint="repeat the command when `quorumkit private list` answers") from error
        notify(text)
        return
    for first in (first for first, last in NodePast.read(status).lost_blocks if last is None):
        notify(
            f"a new key does not bring back the private receipts and events from block {first} on, as a later "
            f"backup would; {nodes.label(name)}'s contracts take no transactions until their other parties have "
            "given them back in `votes`"
        )
    for text in status.get("failing") or ():
        notify(f"once {nodes.label(name)} has a new key, the other parties can end this without its check: {text}")
    for hold in status.get("held") or ():
        if hold["cause"] == "state":
            text = f"{nodes.label(name)} cannot get these contracts once it has a new key: {hold['text']}"
            if not stolen:
                raise NodeError(text, hint="repeat the command when `quorumkit private list` shows them as active")
            notify(text)


async def _announce_contracts(nodes: OpenNetwork, name: str, notify: Notify) -> None:
    """Names the private contracts that must wait for other parties."""
    contracts = (await affected_contracts(nodes, name)).contracts
    others = dict.fromkeys(party for each in contracts for party in each.parties if party.name != name)
    if shared := [each for each in contracts if not others.keys().isdisjoint(each.parties)]:
        notify(f"no transactions can go to {counted(shared)} until the new key is approved by {listed(others)}")
        notify("until then they can decide on these contracts without this node, so agree on a time with them")


async def rotate(
    nodes: OpenNetwork,
    name: str,
    key: KeyKind,
    progress: Progress,
    *,
    stolen: bool = False,
    notify: Notify = ignore,
    place: str | None = None,
) -> Rotated:
    """Replaces a key, after `check_rotation`. Returns early if other operators must act; the next call continues.

    Raises:
        NodeError, WaitTimeoutError: see `change_validators`; or the node is not in sync again in time.
    """
    node, label = nodes.at(name), nodes.label(name)
    progress("preparing the new key")
    further = [place] if place else []  # a node program of an earlier release takes no place
    rotation = Rotation.from_json(await node.ask("node_prepare_keys", key, stolen, *further))
    if rotation.stage == "prepared":
        result = await _before_switch(nodes, name, rotation, progress, notify)
        if not result.complete:
            return result
    elif rotation.stage == "switching":  # a file could not be renamed
        await node.ask("node_switch_keys")
    if not await _tell_others(nodes, name, rotation, progress):
        shown = f"the new key {rotation.new.enode_key[:16]}…"
        left = f"more than half of the validators approve {shown} with `quorumkit node replace {label}`"
        return Rotated(label, rotation, left=left)
    await wait_until_synced(nodes, name, progress)
    succession = _succession(nodes, name, rotation)
    if key == "account" and (roles := (await hand_over(nodes, succession, ["roles"], progress)).roles):
        return Rotated(label, rotation, left=f"the old account {rotation.old.account} still has roles: {roles}")
    if key == "tm" and not (result := await _move_contracts(nodes, name, rotation, progress)).complete:
        return result
    await node.ask("node_end_rotation")
    return Rotated(label, rotation)


async def _move_contracts(nodes: OpenNetwork, name: str, rotation: Rotation, progress: Progress) -> Rotated:
    """Gives the new TM key the places of the old one in all private contracts, as far as the parties approve."""
    label, deadline = nodes.label(name), time.monotonic() + _NEWS_WAIT
    succession = _succession(nodes, name, rotation)
    while (updates := (await hand_over(nodes, succession, ["contracts"], progress)).parties).failures:
        if time.monotonic() >= deadline:
            return Rotated(label, rotation, left=f"private contracts still have the old key: {updates.failures[0]}")
        await asyncio.sleep(_RETRY_DELAY)
    if not (open_ := {f"parties-{short(each.address or '')}" for each in updates.changes if each.missing}):
        return await _await_return(nodes, name, rotation)
    return Rotated(label, rotation, tuple(each for each in await _party_decisions(nodes) if each.id in open_))


async def _await_return(nodes: OpenNetwork, name: str, rotation: Rotation) -> Rotated:
    """Returns what is left for the contracts of a TM key that a restore has lost. The node is no party of these any
    more, so only the other parties can propose to give them back."""
    label, losses = nodes.label(name), (await private_status(nodes, name)).get("lostBlocks") or ()
    lost = {key for each in losses if rotation.old.tm_key in each.get("keptKeys", ()) for key in each["lostKeys"]}
    if not lost:
        return Rotated(label, rotation)
    overview = await list_contracts(nodes)
    blocked = [
        contract
        for contract in overview.contracts.values()
        if any(party.key in lost for party in contract.parties)
        and any(party.membership == "member" for party in contract.parties)
    ]
    if not blocked:
        return Rotated(label, rotation)
    addresses = {contract.address for contract in blocked}
    offers = {f"parties-{short(each.address)}" for each in overview.pending if addresses.intersection(each.contracts)}
    if waiting := tuple(each for each in await _party_decisions(nodes) if each.id in offers):
        return Rotated(label, rotation, waiting)
    return Rotated(
        label,
        rotation,
        left=f"no party can write to {counted(blocked)} until the lost key is replaced. Another party proposes that "
        f"with `votes approve hand-over-{label}`. If none has that step, the parties have changed since the backup, "
        "which this node cannot see, and --cancel ends the wait",
    )


async def _party_decisions(nodes: OpenNetwork) -> list[Decision]:
    async with nodes_of(nodes) as clients:
        overview = await load_overview(clients, page=Page(limit=1))
        return [decision for _, decision in party_decisions(clients, overview)]


async def _before_switch(
    nodes: OpenNetwork, name: str, rotation: Rotation, progress: Progress, notify: Notify
) -> Rotated:
    """Holds the votes that the new key needs, and restarts the node with it once they have passed."""
    node, label = nodes.at(name), nodes.label(name)
    has_voted = False
    if rotation.key == "account":
        if rotation.stolen:
            await _move_ether(nodes, name, _RESCUED, notify)
        succession = _succession(nodes, name, rotation)
        if roles := (await hand_over(nodes, succession, ["copy roles"], progress)).roles:
            return Rotated(label, rotation, left=f"the new account {rotation.new.account} lacks roles: {roles}")
        if waiting := (await hand_over(nodes, succession, ["seat"], progress)).waiting:
            return Rotated(label, rotation, waiting)
        progress("moving the ether")
        await _move_ether(nodes, name, 100, notify)
    elif rotation.key == "validator":
        candidate = _candidate(nodes, name, rotation)
        if has_voted := candidate.address in (await load_validators(nodes)).chain.addresses:
            (change,) = await change_validators(nodes, [candidate], progress, admits=True, force=True)
            if change.open:
                return Rotated(label, rotation, (change.open,))
    progress(f"restarting {label} with the new key")
    if has_voted:
        await _wait_for_own_switch(nodes, name)
    else:
        await node.ask("node_switch_keys")
    return Rotated(label, rotation)


def _succession(nodes: OpenNetwork, name: str, rotation: Rotation) -> Succession:
    return Succession(name, [rotation.old.account.lower()], _candidate(nodes, name, rotation), keeps_chain_id=True)


async def _move_ether(nodes: OpenNetwork, name: str, percent: int, notify: Notify) -> None:
    """Sends the old account's ether to the new one. A failure must not stop the change, as the seat may have moved."""
    try:
        await nodes.at(name).ask("node_move_ether", percent)
    except QuorumkitError as error:
        notify(f"the ether stays in the old account, from which the node can still send it: {error.message}")


def _candidate(nodes: OpenNetwork, name: str, rotation: Rotation) -> Candidate:
    """Returns the node with its new keys, as the subject of a vote."""
    account, keys, label = rotation.new.account, dict(rotation.new.further_keys), nodes.label(name)
    if rotation.key == "account":
        return Candidate(account, account.lower(), keys, f"{label}'s new account")
    return Candidate(name, account.lower(), keys, label, changes_key=True)


async def _wait_for_own_switch(nodes: OpenNetwork, name: str) -> None:
    """Waits until the node has switched to its new validator key, as only it knows when consensus expects that."""

    async def has_switched() -> bool:
        return (rotation := await _rotation(nodes, name)) is None or rotation.stage == "switched"

    try:
        async with asyncio.timeout(SYNC_TIMEOUT):
            await until(has_switched)
    except TimeoutError:
        raise WaitTimeoutError(
            f"{nodes.label(name)} has not switched to its new key after {SYNC_TIMEOUT:g} s",
            hint="see `quorumkit status`; it switches by itself once it is in sync, and this command then finishes",
        ) from None


async def _tell_others(nodes: OpenNetwork, name: str, rotation: Rotation, progress: Progress) -> bool:
    """Makes the other nodes, and the network directory, know the new key. Returns False if the validators of other
    operators must still approve it."""
    if nodes.spec.identities == "generated":
        await asyncio.to_thread(write_network, nodes, progress)
        await nodes.each(lambda each: nodes.call(each, "node_reload", [each]))
        return True
    needs_approval = _needs_approval(nodes, rotation.key, stolen=rotation.stolen)

    async def is_recorded() -> bool:
        return await record_nodes(nodes) and nodes.member(name).identity == rotation.new

    if not nodes.controls_all:
        own = replace(nodes.node(name), identity=rotation.new)
        nodes.plan = replace(nodes.plan, nodes=(own,))
        return not needs_approval or await nodes.until(lambda statuses: statuses[0].ready, timeout=_APPROVAL_WAIT)
    if needs_approval and not (await approve_identity(nodes, name, progress)).complete:
        return False
    with contextlib.suppress(TimeoutError):  # the next `up` records it
        async with asyncio.timeout(SYNC_TIMEOUT):
            await until(is_recorded, every=0.5)
    return True


async def cancel_rotation(nodes: OpenNetwork, name: str, key: KeyKind, notify: Notify) -> bool:
    """Withdraws this operator's votes for a node's new key, and deletes that key. Returns False if there is none. A new
    TM key stays if the node has it already: a party that never approves it must not hold up other changes.

    Raises:
        NodeError: the node or the chain has the new key already.
    """
    rotation = await _rotation(nodes, name)
    if rotation is None or rotation.key != key:
        return False
    in_use = NodeError("the new key is in use already", hint="finish the change: run the command without --cancel")
    if (key, rotation.stage) == ("tm", "switched"):
        notify("the node has switched to its new key already; the parties can still approve it for their contracts")
    elif rotation.stage != "prepared":
        raise in_use
    elif key in ("validator", "account"):
        motion = ValidatorMotion(nodes, await load_validators(nodes), _candidate(nodes, name, rotation), admits=True)
        if motion.last_tally.passed:
            raise in_use
        await motion.decline(motion.last_tally)
    if key == "account":
        notify(f"{rotation.new.account} keeps any ether and roles that it has got; the node can still send from it")
    await nodes.at(name).ask("node_end_rotation")
    return True


async def _rotation(nodes: OpenNetwork, name: str) -> Rotation | None:
    found = await nodes.at(name).ask("node_rotation")
    return Rotation.from_json(found) if found else None
