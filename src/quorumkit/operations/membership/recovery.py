"""Continues a chain that has lost too many validators: `quorumkit recover`."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Sequence
from dataclasses import dataclass
from functools import reduce
from pathlib import Path

from quorumkit.errors import CorruptFileError, NodeError, UsageError
from quorumkit.ethereum.rpc import expecting
from quorumkit.model.members import NO_ACCOUNT
from quorumkit.model.network import node_names
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.recovery import Recovery, Seat
from quorumkit.operations.governance.rules_votes import has_rules
from quorumkit.operations.lifecycle.create import lost_nodes
from quorumkit.operations.membership.members import drop_nodes, without
from quorumkit.operations.membership.peer_access import write_denied
from quorumkit.operations.privacy.private_members import affected_contracts
from quorumkit.operations.waiting import SYNC_TIMEOUT
from quorumkit.platforms.nodes import OpenNetwork, open_nodes
from quorumkit.util.files import to_json, write_atomic
from quorumkit.util.reporting import Progress
from quorumkit.util.text import read_text


@dataclass(frozen=True)
class Applied:
    """The result of applying a recovery to this operator's nodes."""

    nodes: list[str]
    unreachable: dict[str, str]
    """Reasons why other nodes of this operator do not have it yet, by name."""
    is_new: bool
    """False if all `nodes` had it before."""
    continues: bool
    """Whether the chain makes blocks again."""


def read_plan(path: Path) -> Recovery:
    """Reads a plan, or the newest one in a node's list of recoveries. Raises CorruptFileError or NewerFormatError."""
    try:
        value = json.loads(read_text(path))
    except (ValueError, RecursionError):
        raise CorruptFileError(f"{path}: not JSON", hint="`recover plan` writes a plan") from None
    match value:
        case {"recoveries": [*_, newest]}:
            value = newest
    return Recovery.from_json(value, str(path))


def write_plan(path: Path, recovery: Recovery) -> None:
    write_atomic(path, to_json(recovery.to_json()))


def label(nodes: OpenNetwork, seats: Sequence[Seat]) -> str:
    """Returns the names by which the operators know these validators."""
    return ", ".join(nodes.label(seat.node) if seat.node else seat.account for seat in seats)


async def plan_recovery(nodes: OpenNetwork, names: Sequence[str], path: Path, progress: Progress) -> Recovery:
    """Writes the plan to continue the chain without these validators, given by name or by account. Keeps the file if it
    has this plan, with its signatures.

    Raises:
        UsageError: the network cannot be recovered or needs no recovery, or the file is no plan.
        NodeError, RpcError: no node answers, or a lost validator does.
    """
    _check_engine(nodes)
    lost = [text.lower() if text.lower().startswith("0x") else _name(nodes, text) for text in names]
    await _start_survivors(nodes, progress)
    running = [status for status in await nodes.status() if status.block is not None]
    if not running:
        raise NodeError("no node of yours runs", hint="start one that has survived: quorumkit up")
    name = max(running, key=lambda status: (status.name not in lost, status.block or 0)).name
    members = {member.identity.account.lower(): member.name for member in nodes.members}
    progress("asking the other nodes")
    recovery = Recovery.from_json(await nodes.at(name).ask("node_plan_recovery", lost, members), name)
    _check_can_leave(nodes, recovery)
    if path.exists():
        try:
            earlier = read_plan(path)
        except CorruptFileError:
            raise UsageError(f"{path} exists, and is no plan", hint="name another file with --output") from None
        if earlier.message == recovery.message:
            return earlier
        if not earlier.unsigned:  # nodes that were away still need it
            raise UsageError(f"{path} is a signed recovery", hint="keep it, and name another file with --output")
    write_plan(path, recovery)
    return recovery


async def sign_recovery(nodes: OpenNetwork, path: Path, progress: Progress) -> tuple[Recovery, list[str]]:
    """Adds the signatures of this operator's surviving validators to a plan. Also returns those of them whose last vote
    may have decided a block that no survivor has.

    Raises:
        UsageError: this operator has no surviving validator.
        NodeError, RpcError: one of them does not answer, or refuses the plan.
    """
    _check_engine(nodes)
    recovery = _with_valid_signatures(nodes, read_plan(path))
    own = {node.identity.account.lower(): node.name for node in nodes.plan.members}
    if not own.keys() & {seat.account for seat in recovery.survivors}:
        raise UsageError(f"only the surviving validators sign: {label(nodes, recovery.survivors)}")
    accounts = {own[seat.account]: seat.account for seat in recovery.unsigned if seat.account in own}
    await _start_survivors(nodes, progress)
    progress("checking the plan")
    answers = await nodes.each(lambda name: nodes.at(name).ask("node_sign_recovery", recovery.to_json()), accounts)
    with expecting("the signature of a recovery"):
        signed = recovery.with_signatures({accounts[name]: each["signature"] for name, each in answers.answers.items()})
    write_plan(path, signed)
    for error in answers.failures.values():
        raise error
    return signed, [name for name, each in answers.answers.items() if each["may_lose_block"]]


async def apply_recovery(nodes: OpenNetwork, recovery: Recovery, progress: Progress, *, timeout: float) -> Applied:
    """Applies a signed plan to this operator's nodes, and waits up to `timeout` seconds for blocks. Safe to repeat.

    Raises:
        UsageError: a signature is missing.
        NodeError, RpcError: no node takes the plan.
    """
    _check_engine(nodes)
    if unsigned := _with_valid_signatures(nodes, recovery).unsigned:
        hint = "each survivor runs `recover sign` on the same file, and nobody edits it"
        raise UsageError(f"the plan lacks a valid signature of {label(nodes, unsigned)}", hint=hint)
    _check_can_leave(nodes, recovery)
    await _start_survivors(nodes, progress)
    lost = _lost_names(nodes, recovery)
    names = [name for name in nodes.own if name not in lost] or nodes.own
    progress("restarting the nodes with the recovery")
    answers = await nodes.each(lambda name: nodes.at(name).ask("node_apply_recovery", recovery.to_json()), names)
    if not answers.answers:
        raise next(iter(answers.failures.values()))

    def continues(statuses: Sequence[NodeStatus]) -> bool:
        applied = [status for status in statuses if status.name in answers.answers]
        if failed := [status for status in applied if status.state == "failed"]:
            raise NodeError(f"{failed[0].name}: {failed[0].error}", hint=f"see quorumkit logs {failed[0].name}")
        return all(status.ready and status.figures.get("height", 0) > recovery.height for status in applied)

    progress("waiting for the first new block")
    is_back = await nodes.until(continues, timeout=timeout)
    if is_back and nodes.spec.identities == "generated":
        await drop_nodes(nodes, lost, progress)
    elif is_back and nodes.controls_all:
        _deny(nodes, lost)
    return Applied([*answers.answers], answers.reasons, any(answers.answers.values()), is_back)


async def waiting_contracts(nodes: OpenNetwork, recovery: Recovery) -> dict[str, list[str]]:
    """Returns the private contracts of this operator's nodes that have a lost party, by the party's name."""
    found = await asyncio.gather(*(affected_contracts(nodes, name) for name in _lost_names(nodes, recovery)))
    return {nodes.label(each.node): [*each.addresses] for each in found if each.contracts}


def blocking_parties(nodes: OpenNetwork, recovery: Recovery) -> list[str]:
    """Returns the lost members that the spec makes parties of every new private contract."""
    return [name for name in _lost_names(nodes, recovery) if name in nodes.always_for]


def _lost_names(nodes: OpenNetwork, recovery: Recovery) -> list[str]:
    """Returns the names of the lost nodes, except those that new nodes have got since."""
    accounts = {member.name: member.identity.account.lower() for member in nodes.members}
    named = ((seat.node, seat.account) for seat in recovery.lost if seat.node)
    return [name for name, account in named if accounts.get(name, NO_ACCOUNT) in (NO_ACCOUNT, account)]


def _with_valid_signatures(nodes: OpenNetwork, recovery: Recovery) -> Recovery:
    """Returns the plan without the signatures that an edit has made void."""
    keys = nodes.spec.engine_profile.further_keys
    valid = {
        seat.account: signature
        for seat in recovery.survivors
        if keys and keys.is_proven(seat.key, recovery.message, signature := recovery.signatures.get(seat.account, ""))
    }
    return recovery.model_copy(update={"signatures": valid})


def _check_can_leave(nodes: OpenNetwork, recovery: Recovery) -> None:
    """Refuses a plan whose lost nodes could not be taken out of the spec."""
    if nodes.spec.identities == "generated" and (names := blocking_parties(nodes, recovery)):
        raise UsageError(
            f"{names[0]} is a party of every new private contract",
            hint=f"take it out of transaction_manager.always_for in {nodes.directory.spec} first",
        )


async def _start_survivors(nodes: OpenNetwork, progress: Progress) -> None:
    """Starts a stopped network without the nodes whose directories are gone, which `up` refuses to do."""
    spec = nodes.spec
    gone = lost_nodes(nodes.directory, spec) if spec.identities == "generated" else []
    if not gone or await nodes.is_running():
        return
    ordinals = (int(name.removeprefix("node")) for name in gone)
    spec = spec.model_copy(update={"nodes": reduce(without, ordinals, spec.nodes)})
    platform, names = open_nodes(nodes.directory, spec).platform, node_names(spec)
    await asyncio.to_thread(platform.install, progress)
    await platform.start(None if spec.runtime == "process" else names, progress)  # compose.yaml has all nodes

    def have_chains(statuses: Sequence[NodeStatus]) -> bool:
        return all(
            "consensus_height" in each.figures or each.state == "failed" for each in statuses if each.name in names
        )

    progress(f"starting {', '.join(names)}")
    await nodes.until(have_chains, timeout=SYNC_TIMEOUT)


def _deny(nodes: OpenNetwork, names: Sequence[str]) -> None:
    """Notes in the spec that nodes with their own keys are gone, so that no command waits for them. The other nodes
    refuse them by themselves."""
    for member in nodes.members:
        if member.name in names:
            write_denied(nodes.directory, member.ordinal, allowed=False)


def _name(nodes: OpenNetwork, text: str) -> str:
    """Returns the name of a node, which may have lost its directory."""
    return text if text in [f"node{ordinal}" for ordinal in nodes.spec.nodes.ordinals] else nodes.member(text).name


def _check_engine(nodes: OpenNetwork) -> None:
    if not has_rules(nodes.spec):
        raise UsageError(
            f"a network with consensus kind {nodes.spec.consensus.kind} cannot be recovered, only one with bft",
            hint="restore the validators from a backup, or move the state to a new network: quorumkit export state",
        )
