"""Approves a node that lost its disk, in a network whose nodes create their own keys: `quorumkit node replace`.

Asks each reachable node for its signature until enough have signed. A node program signs requests that arrive on its
own control socket, which the platform reaches: on this machine, in a container or in a pod. If the nodes belong to
several operators, each runs the command for their own nodes.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from quorumkit.engines.base import ValidatorSet
from quorumkit.errors import NotRunningError, QuorumkitError
from quorumkit.ethereum.hashing import checksum_address
from quorumkit.model.consensus import consensus_of
from quorumkit.model.network import node_name
from quorumkit.model.spec import NetworkSpec
from quorumkit.operations.admission import wait_until_synced
from quorumkit.operations.bootstrap import record_nodes, reported_identity
from quorumkit.operations.members import check_not_denied, check_replaceable, replace_validator
from quorumkit.operations.node_requests import ask_program, validators_seen_by
from quorumkit.operations.private_contracts import can_change_parties
from quorumkit.operations.private_members import PartyUpdates, update_parties
from quorumkit.operations.validators import (
    WITNESSED,
    candidate_of,
    load_validators,
)
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.reporting import Progress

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
    check_not_denied(directory, spec, name)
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
    check_replaceable(overview, name, [recorded])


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
