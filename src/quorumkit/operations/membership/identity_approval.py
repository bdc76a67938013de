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
from functools import partial
from typing import Any

from quorumkit.engines.base import ValidatorSet
from quorumkit.errors import NodeError, NotRunningError, QuorumkitError, UsageError
from quorumkit.ethereum.hashing import checksum_address
from quorumkit.model.consensus import consensus_of
from quorumkit.model.decision_ids import replacement_id
from quorumkit.model.network import node_names
from quorumkit.model.spec import NetworkSpec
from quorumkit.operations.bootstrap import record_nodes, reported_identity
from quorumkit.operations.governance.rules_votes import has_rules
from quorumkit.operations.governance.validators import WITNESSED, candidate_of, load_validators, with_peer_states
from quorumkit.operations.governance.voting import Decision, Motion, Tally, decide
from quorumkit.operations.membership.hand_over import check_replaceable, has_roles_or_contracts, pass_to_successor
from quorumkit.operations.membership.members import check_not_denied
from quorumkit.operations.privacy.private_members import PartyUpdates
from quorumkit.operations.waiting import wait_until_synced
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.reporting import Progress, silent
from quorumkit.util.tasks import until

_RECORD_TIMEOUT = 60.0  # seconds
_POLL_INTERVAL = 0.5  # seconds

Ask = Callable[[str], Awaitable[dict[str, Any]]]
"""Asks a node to sign and returns its answer (`membership.exchange.Replacement`). Raises QuorumkitError."""


@dataclass(frozen=True)
class Collected:
    """Signatures collected so far for a node's replacement."""

    answer: dict[str, Any]
    """Answer of the node that knows the most signatures."""
    failures: dict[str, str]
    """Reasons why nodes did not sign, by node."""
    validates: bool = False
    """Whether the new identity is a validator, and no old one is."""
    former: tuple[str, ...] = ()
    """Addresses of the node's old identities that are still validators."""
    parties: PartyUpdates = field(default_factory=PartyUpdates)
    """Changes of private contracts' parties."""
    waiting: tuple[Decision, ...] = ()
    """Votes on the node's seat that wait for other operators."""
    roles_left: str | None = None
    """The next step for the old account's roles, if it still has any."""
    is_early: bool = False
    """Whether the hand-over had to be left out, as the new node is not in sync yet."""

    @property
    def complete(self) -> bool:
        """Whether enough have signed, so that the node is admitted."""
        return bool(self.answer["replaced"])

    @property
    def is_finished(self) -> bool:
        """Whether the node is admitted, and its old keys have no seat, role or private contract any more."""
        return self.complete and not (self.former or self.is_early or self.roles_left) and self.parties.complete

    @property
    def keeps_account(self) -> bool:
        """Whether the node has replaced only its node key (`quorumkit keys rotate --key node --stolen`)."""
        return bool(self.answer.get("keeps_account"))

    def former_validators(self, chain: ValidatorSet) -> tuple[str, ...]:
        """Returns the addresses of old identities that are still validators."""
        return tuple(address for address in self.answer.get("former", ()) if address in chain.addresses)

    def to_json(self) -> dict[str, Any]:
        votes = {"failures": self.failures, "validates": self.validates, "former": self.former}
        rest = {"open": [each.to_json() for each in self.waiting], "roles_left": self.roles_left}
        return {**self.answer, **votes, **rest, "parties": self.parties.to_json()}


async def check_approval(network: OpenNetwork, name: str) -> None:
    """Checks that the validators can approve a node's new identity, and can vote it in.

    Raises:
        NotRunningError: no other node runs.
        UsageError: the node is denied, or is this member's own.
        NodeError: too few validators are left, or are running.
    """
    directory, spec = network.directory, network.spec
    check_not_denied(directory, spec, name)
    if not network.controls_all:
        if name in node_names(spec):
            raise UsageError(
                f"{name} cannot approve its own new identity", hint="the other validators run this command"
            )
        return
    statuses = {status.name: status for status in await network.look()}
    if all(status.state == "stopped" for each, status in statuses.items() if each != name):
        raise NotRunningError("no other node runs", hint="start the network: quorumkit up")
    try:
        overview = await load_validators(network, blocks=WITNESSED)
        recorded = candidate_of(network, name, admits=False).address
    except QuorumkitError:  # the nodes can sign without their clients, and without records in this directory
        return
    address_of, reported = consensus_of(spec.consensus.kind).validator_address, statuses[name]
    has_its_seat = reported.account and address_of(reported_identity(reported)).lower() == recorded
    if has_its_seat or recorded not in overview.chain.addresses:
        return
    if 2 * len(overview.seats.running - {name}) <= len(overview.chain.addresses):
        # The signatures stay incomplete until more validators run, so only their total number matters now.
        overview = replace(overview, states=dict.fromkeys(overview.states, "running"))
    check_replaceable(overview, name, [recorded])


async def approve_identity(
    network: OpenNetwork, name: str, progress: Progress, *, enode_key: str | None = None
) -> Collected:
    """Asks this operator's running nodes to sign for a node's new identity; with `enode_key`, only for that one. Once
    it is approved and in sync, the new identity gets the old one's seat as a validator, its roles and its places in
    private contracts. After an interruption, or when others have voted, the next call continues.

    Raises:
        NotRunningError: no other node runs.
        QuorumkitError: the others refuse (the first node's error); or see `change_validators`.
        WaitTimeoutError: the new node is not in sync in time.
    """
    start = "quorumkit up"
    collected = await collect(
        partial(ask_to_sign, network, name, enode_key), nodes_to_ask(network.spec, name), start=start
    )
    if not collected.complete:
        return collected
    former = collected.answer.get("former", ())  # node programs of an earlier version do not report it
    key = collected.answer.get("enode_key")
    if not await _is_known(network, name, key):
        with contextlib.suppress(QuorumkitError):  # no client runs, but the nodes have signed
            collected = replace(collected, former=collected.former_validators((await load_validators(network)).chain))
        if not has_rules(network.spec) or collected.keeps_account:
            return collected
        tm_key = next((each.identity.tm_key for each in network.members if each.identity.enode_key == key), None)
        is_early = bool(collected.former) or await has_roles_or_contracts(network, name, former, tm_key)
        return replace(collected, is_early=is_early)
    had_seat = bool(former and collected.former_validators((await load_validators(network)).chain))
    if network.controls_all and (had_seat or has_rules(network.spec)):
        await wait_until_synced(network, name, progress)
    left = await pass_to_successor(network, name, former, progress)
    if former and not left.seats:
        overview = await load_validators(network)
        collected = replace(collected, validates=name in overview.seats.holders)
    return replace(collected, former=left.seats, waiting=left.waiting, roles_left=left.roles, parties=left.parties)


async def ask_to_sign(network: OpenNetwork, name: str, enode_key: str | None, signer: str) -> dict[str, Any]:
    """Asks a node to sign for the new identity of the node `name`; see `Ask`."""
    answer: dict[str, Any] = await network.call(signer, "node_replace", name, *filter(None, [enode_key]))
    return answer


async def _is_known(network: OpenNetwork, name: str, key: object) -> bool:
    """Returns whether votes on a node's new identity can begin. The owner of all nodes waits up to a minute until the
    node reports it, and records it. Another operator's node must be in sync now."""

    def has_new_key() -> bool:
        return any(each.name == name and each.identity.enode_key == key for each in network.members)

    async def is_recorded() -> bool:
        return await record_nodes(network) and has_new_key()

    if network.controls_all:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_RECORD_TIMEOUT):
                return await until(is_recorded, every=_POLL_INTERVAL)
        return False
    with contextlib.suppress(QuorumkitError):
        overview = await with_peer_states(network, await load_validators(network))
        return has_new_key() and overview.state_of(name) == "running"
    return False


def nodes_to_ask(spec: NetworkSpec, name: str) -> list[str]:
    """Returns the names of this operator's other nodes, by the spec: nodes that were started by hand have no record."""
    return [other for other in node_names(spec) if other != name]


def describe_replacement(label: str, enode_key: str) -> tuple[str, str]:
    """Returns the id and the subject of the decision to give a member a new node key."""
    return replacement_id(label, enode_key), f"give {label} the new node key {enode_key[:16]}…"


class ReplacementMotion(Motion):
    """A motion to give a node's name to a new identity. The votes are signatures, and a node reports the tally when it
    is asked to sign."""

    kind = "replacement"
    in_turn = True  # each node first fetches the signatures of the others

    def __init__(
        self, ask: Ask, names: Sequence[str], known: dict[str, Any] | None = None, label: Callable[[str], str] = str
    ) -> None:
        """`names` are this operator's nodes. `known` is an answer of theirs, if there is one yet."""
        name, key = (label(known["name"]), known["enode_key"]) if known else ("a node", "")
        super().__init__(*describe_replacement(name, key), label)
        self.best = known
        """The answer with the most signatures."""
        self.failures: dict[str, QuorumkitError] = {}
        self._ask, self._unasked = ask, [*names]

    async def tally(self) -> Tally:
        if (best := self.best) is None:
            return Tally([*self._unasked, *self.failures], (), 1, [*self._unasked])
        if best.get("replaced"):
            return Tally((), (), best["needed"], (), passed=True)
        voters = [*best["signed"], *(name for name in best["missing"] if name != best["name"])]
        own = [name for name in self._unasked if name in voters]
        return Tally(voters, best["signed"], best["needed"], own)

    async def approve(self, name: str) -> None:
        self._unasked.remove(name)
        try:
            answer = await self._ask(name)
        except QuorumkitError as error:
            self.failures[name] = error
            raise
        if self.best is None or answer["replaced"] or len(answer["signed"]) >= len(self.best["signed"]):
            self.best = answer

    async def decline(self, tally: Tally) -> None:
        if signed := [name for name in tally.own if name in tally.approved]:
            raise NodeError(f"{self._label(signed[0])} has signed already, and a signature cannot be taken back")


async def collect(ask: Ask, names: Sequence[str], *, start: str = "quorumkit up") -> Collected:
    """Asks as many of these nodes to sign as needed. `start` is the command that starts the network, for the hint.

    Raises:
        NotRunningError: none of the nodes runs.
        QuorumkitError: all running nodes refuse; this is the first node's error.
    """
    motion = ReplacementMotion(ask, names)
    with contextlib.suppress(NodeError):  # the signatures so far stay valid, and the result names the failures
        await decide(motion, silent)
    if motion.best is None:
        refusals = (error for error in motion.failures.values() if not isinstance(error, NotRunningError))
        raise next(refusals, NotRunningError("no other node runs", hint=f"start the network: {start}"))
    return Collected(motion.best, {name: error.message for name, error in motion.failures.items()})


def outcome(collected: Collected, label: Callable[[str], str] = str) -> str:
    """Describes the result in one line. `label` returns the name to show for a node."""
    answer = collected.answer
    name, needed = label(answer["name"]), answer["needed"]
    if collected.complete and collected.keeps_account and not collected.parties.changes:
        return f"{name}: has its new node key, and keeps its account {answer['account']}"
    if collected.complete:
        now = "has replaced its old identity as a validator" if collected.validates else "is an observer"
        left = ", ".join(checksum_address(address[2:]) for address in collected.former)
        todo = (
            f". Its old identity is still a validator: once {name} is in sync, vote it in, and then {left} out"
            if left and not collected.waiting and not collected.is_early
            else ""
        )
        return f"{name}: replaced; its account is now {answer['account']}, and it {now}{todo}"
    own = "" if answer["counts"] else "; the node that was asked is not a validator, so its signature does not count"
    signed = ", ".join(map(label, answer["signed"])) or "none"
    # The replaced node counts as a validator, but its old key is lost.
    others = ", ".join(label(each) for each in answer["missing"] if each != answer["name"])
    left = (
        f"of {others} have signed: their operators run this command too, or answer `votes`"
        if others
        else "have signed, but no validator is left to sign"
    )
    return (
        f"{name}: {len(answer['signed'])} of {needed} signatures ({signed}){own}; it takes effect when "
        f"{needed - len(answer['signed'])} more {left}\n"
        f"compare with {name}'s operator: account {answer['account']}, node key {answer['enode_key'][:16]}…"
    )
