"""Passes the seat, the roles and the private contracts of a member's old keys on to its new keys, or takes them away.

`node replace`, `node remove`, `keys rotate` and `members expel` each name the steps that they need, in their order. A
step first reads what is left, so any operator can repeat it, also after a kill.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Literal

from quorumkit.errors import NodeError
from quorumkit.operations.governance.permissions import hand_over_roles, roles_of
from quorumkit.operations.governance.rules_votes import rules_if_any
from quorumkit.operations.governance.validator_votes import change_validators
from quorumkit.operations.governance.validators import (
    WITNESSED,
    Candidate,
    ValidatorOverview,
    candidate_of,
    load_validators,
    replacement_obstacle,
)
from quorumkit.operations.governance.voting import Decision, old_account
from quorumkit.operations.privacy.private import PartyMotion
from quorumkit.operations.privacy.private_contracts import Overview, Proposal
from quorumkit.operations.privacy.private_members import PartyUpdates, affected_contracts, update_parties
from quorumkit.platforms.handle import Connections
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.reporting import Progress

Step = Literal["copy roles", "seat", "roles", "contracts"]
"""`copy roles` leaves the old accounts their roles, and `roles` takes them away too."""


@dataclass(frozen=True)
class Succession:
    """A member's old keys, and what takes their place."""

    name: str
    old: Collection[str]
    """The addresses of its old keys, in lower case."""
    new: Candidate | None = None
    """The member with its new keys; None if it leaves."""
    keeps_chain_id: bool | None = None
    """Whether its groups of private contracts keep their chain ids; see `plan_changes`."""
    had_seat: bool = False
    """Whether the new keys get a seat even if the old ones have none left, as raft drops those to admit the new."""


@dataclass(frozen=True)
class Remaining:
    """The steps that a hand-over has left for others, or for a later run."""

    seats: tuple[str, ...] = ()
    """The old addresses that are still validators."""
    waiting: tuple[Decision, ...] = ()
    """The votes on these seats that wait for other operators."""
    roles: str | None = None
    """The next step for the roles, and who takes it."""
    parties: PartyUpdates = field(default_factory=PartyUpdates)

    @property
    def complete(self) -> bool:
        return not self.seats and self.roles is None and self.parties.complete


async def hand_over(
    nodes: OpenNetwork, succession: Succession, steps: Sequence[Step], progress: Progress, *, wait: bool = False
) -> Remaining:
    """Takes each step as far as this operator can. With `wait`, a vote on a seat must pass now. The caller has checked
    that blocks continue.

    Raises:
        NodeError, WaitTimeoutError: see `change_validators`.
    """
    name, old, new, left = succession.name, succession.old, succession.new, Remaining()
    for step in steps:
        match step:
            case "seat":
                seats, waiting = await _move_seat(nodes, succession, progress, wait=wait)
                left = replace(left, seats=seats, waiting=waiting)
            case "copy roles" | "roles":
                successor = new.address if new else None
                roles = await hand_over_roles(nodes, old, successor, progress, only_give=step == "copy roles")
                left = replace(left, roles=roles)
            case "contracts":
                keeps = succession.keeps_chain_id
                parties = await update_parties(nodes, name, progress, gone=new is None, keep_chain_id=keeps)
                left = replace(left, parties=parties)
    return left


async def _move_seat(
    nodes: OpenNetwork, succession: Succession, progress: Progress, *, wait: bool
) -> tuple[tuple[str, ...], tuple[Decision, ...]]:
    """Votes the new keys in, and then the old ones out. Returns the old seats that remain, and the open votes."""
    if not succession.old:
        return (), ()
    overview, name, new = await load_validators(nodes), succession.name, succession.new
    seats = tuple(sorted(overview.chain.addresses.intersection(succession.old)))
    if not (seats or succession.had_seat) or not (wait or any(map(overview.is_own, overview.chain.addresses))):
        return seats, ()
    label = old_account(nodes.label(name)) if new else nodes.label(name)
    votes = [([new], True)] if new else []
    votes += [([Candidate(name, address, alias=label) for address in seats], False)] if seats else []
    for candidates, admits in votes:
        # With `force`, as an old seat must go even if fewer validators may fail afterwards, as from four to three.
        changes = await change_validators(nodes, candidates, progress, admits=admits, force=True, wait=wait, stay=False)
        if waiting := tuple(change.open for change in changes if change.open):
            return seats, waiting
    return (), ()


async def pass_to_successor(
    nodes: OpenNetwork, name: str, old: Collection[str], progress: Progress, *, had_seat: bool = False
) -> Remaining:
    """Hands everything over to a member's present keys, with which its node is in sync.

    Raises:
        NodeError, WaitTimeoutError: see `check_replaceable` and `hand_over`.
    """
    if old:
        overview = await load_validators(nodes, blocks=WITNESSED)
        if seats := overview.chain.addresses.intersection(old):
            check_replaceable(overview, name, seats)
    succession = Succession(name, old, candidate_of(nodes, name, admits=True), had_seat=had_seat)
    return await hand_over(nodes, succession, ["seat", "roles", "contracts"], progress, wait=nodes.controls_all)


def check_replaceable(overview: ValidatorOverview, name: str, old: Collection[str]) -> None:
    """Checks that the other validators can vote a node's new identity in.

    Raises:
        NodeError: without the identities `old`, they make no blocks, or have too few votes.
    """
    if reason := replacement_obstacle(overview, name, old):
        raise NodeError(
            f"{name} cannot be replaced: {reason}",
            hint=f"start the stopped validators, or restore the node's backup: quorumkit restore FILE --node {name}",
        )


async def has_roles_or_contracts(nodes: OpenNetwork, name: str, old: Collection[str], tm_key: str | None) -> bool:
    """Returns whether a member's old accounts have roles, or a contract here has another key of it than `tm_key`."""
    contracts = (await affected_contracts(nodes, name)).contracts
    has_old_key = any(party.name == name and party.key != tm_key for each in contracts for party in each.parties)
    return has_old_key or bool(roles_of(await rules_if_any(nodes), old))


def party_decisions(clients: Connections, overview: Overview) -> Iterator[tuple[Proposal, Decision]]:
    """Yields the open changes of parties, each with the state of its vote."""
    for proposal in (each for each in overview.pending if each.state == "open"):
        motion = PartyMotion.of(clients, proposal)
        yield proposal, motion.decision(motion.tally_at(proposal.state, [party.key for party in proposal.missing]))
