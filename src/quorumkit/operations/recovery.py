"""Continues a chain that has lost too many validators: `quorumkit recover`."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from quorumkit.errors import CorruptFileError, NodeError, UsageError
from quorumkit.ethereum.rpc import expecting
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.recovery import Recovery, Seat
from quorumkit.operations.members import drop_nodes
from quorumkit.operations.peer_access import set_peer_access
from quorumkit.operations.private_members import affected_contracts
from quorumkit.operations.rules_votes import has_rules
from quorumkit.platforms.nodes import OpenNetwork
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
    """Raises CorruptFileError or NewerFormatError."""
    try:
        return Recovery.from_json(json.loads(read_text(path)), str(path))
    except (ValueError, RecursionError):
        raise CorruptFileError(f"{path}: not JSON", hint="`quorumkit recover plan` writes a plan") from None


def write_plan(path: Path, recovery: Recovery) -> None:
    write_atomic(path, to_json(recovery.to_json()))


def label(nodes: OpenNetwork, seats: Sequence[Seat]) -> str:
    """Returns the names by which the operators know these validators."""
    return ", ".join(nodes.label(seat.node) if seat.node else seat.account for seat in seats)


async def plan_recovery(nodes: OpenNetwork, without: Sequence[str], path: Path) -> Recovery:
    """Writes the plan to continue the chain without these validators, given by name or by account. Keeps the file if it
    has this plan, with its signatures.

    Raises:
        UsageError: the network cannot be recovered or needs no recovery, or the file is no plan.
        NodeError, RpcError: no node answers, or a lost validator does.
    """
    _check_engine(nodes)
    lost = [text.lower() if text.lower().startswith("0x") else _name(nodes, text) for text in without]
    running = [status for status in await nodes.status() if status.block is not None]
    if not running:
        raise NodeError("no node of yours runs", hint=f"start one that has survived: quorumkit up{nodes.option}")
    name = max(running, key=lambda status: (status.name not in lost, status.block or 0)).name
    recovery = Recovery.from_json(await nodes.at(name).ask("node_plan_recovery", lost), name)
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


async def sign_recovery(nodes: OpenNetwork, path: Path) -> tuple[Recovery, list[str]]:
    """Adds the signatures of this operator's surviving validators to a plan. Also returns those of them whose last vote
    may have decided a block that no survivor has.

    Raises:
        UsageError: this operator has no surviving validator.
        NodeError, RpcError: one of them does not answer, or refuses the plan.
    """
    _check_engine(nodes)
    recovery = read_plan(path)
    own = {node.identity.account.lower(): node.name for node in nodes.plan.members}
    if not own.keys() & {seat.account for seat in recovery.survivors}:
        raise UsageError(f"only the surviving validators sign: {label(nodes, recovery.survivors)}")
    accounts = {own[seat.account]: seat.account for seat in recovery.unsigned if seat.account in own}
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
    if recovery.unsigned:
        hint = "they run `quorumkit recover sign` on the same file"
        raise UsageError(f"the plan lacks the signature of {label(nodes, recovery.unsigned)}", hint=hint)
    lost = [seat.node for seat in recovery.lost if seat.node]
    names = [name for name in nodes.own if name not in lost] or nodes.own
    progress("restarting the nodes with the recovery")
    answers = await nodes.each(lambda name: nodes.at(name).ask("node_apply_recovery", recovery.to_json()), names)
    if not answers.answers:
        raise next(iter(answers.failures.values()))

    def continues(statuses: Sequence[NodeStatus]) -> bool:
        applied = [status for status in statuses if status.name in answers.answers]
        if failed := [status for status in applied if status.state == "failed"]:
            raise NodeError(
                f"{failed[0].name}: {failed[0].error}", hint=f"see quorumkit logs {failed[0].name}{nodes.option}"
            )
        return all(status.ready and status.figures.get("height", 0) > recovery.height for status in applied)

    progress("waiting for the first new block")
    is_back = await nodes.until(continues, timeout=timeout)
    if is_back and nodes.spec.identities == "generated":
        await drop_nodes(nodes, lost, progress)
    elif is_back and nodes.controls_all:  # the spec must say it too; a member's node refuses them by itself
        for member in nodes.members:
            if member.name in lost and not member.denied:
                await set_peer_access(nodes.directory, member.name, progress, allowed=False, expelled=True)
    return Applied([*answers.answers], answers.reasons, any(answers.answers.values()), is_back)


async def waiting_contracts(nodes: OpenNetwork, recovery: Recovery) -> dict[str, list[str]]:
    """Returns the private contracts of this operator's nodes that have a lost party, by the party's name."""
    lost = [seat.node for seat in recovery.lost if seat.node]
    found = await asyncio.gather(*(affected_contracts(nodes, name) for name in lost))
    return {nodes.label(each.node): [*each.addresses] for each in found if each.contracts}


def _name(nodes: OpenNetwork, text: str) -> str:
    """Returns the name of a node, which may have lost its directory."""
    return text if text in [f"node{ordinal}" for ordinal in nodes.spec.nodes.ordinals] else nodes.member(text).name


def _check_engine(nodes: OpenNetwork) -> None:
    if not has_rules(nodes.spec):
        raise UsageError(
            f"a network with consensus kind {nodes.spec.consensus.kind} cannot be recovered, only one with bft",
            hint="restore the validators from a backup, or move the state to a new network: quorumkit export state",
        )
