"""Expels a member by one decision of the validators: `quorumkit members expel`.

The command only votes. The nodes carry the decision out by themselves (`RulesState.expelled`), so it does not matter
which operators are present when it passes.
"""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import dataclass, field
from typing import Any

from quorumkit.errors import NodeError, UsageError, WaitTimeoutError
from quorumkit.model.consensus import consensus_of
from quorumkit.model.members import NO_ACCOUNT, Member
from quorumkit.model.rules import EXPELLED
from quorumkit.operations.governance.permissions import describe_loss, roles_of
from quorumkit.operations.governance.rules_votes import (
    RuleMotion,
    current_rules,
    has_rules,
    labels_by_account,
    require_feature,
    vote,
)
from quorumkit.operations.governance.validator_votes import new_blocks
from quorumkit.operations.governance.validators import START_VALIDATORS, WITNESSED, load_validators
from quorumkit.operations.governance.voting import Decision
from quorumkit.operations.membership.hand_over import Step, Succession, hand_over
from quorumkit.operations.membership.invitations import admission_of
from quorumkit.operations.membership.peer_access import set_peer_access
from quorumkit.operations.privacy.private_members import (
    Notify,
    PartyUpdates,
    affected_contracts,
    ignore,
)
from quorumkit.platforms.nodes import OpenNetwork, open_nodes
from quorumkit.util.reporting import Progress

_TIMEOUT = 120.0  # seconds, plus twenty block periods, for the nodes to carry out the decision


@dataclass(frozen=True)
class Expulsion:
    """Result of a vote to expel a member."""

    member: str
    decision: Decision
    keeps_seat: bool = False
    """Whether its seat as a validator stays, empty, until another validator is added."""
    parties: PartyUpdates = field(default_factory=PartyUpdates)
    roles_left: str | None = None
    """The next step for its roles, if no node can take them away."""

    def to_json(self) -> dict[str, Any]:
        details = {"decision": self.decision.to_json(), "parties": self.parties.to_json()}
        return vars(self) | {"expelled": self.decision.passed} | details


async def check_expulsion(network: OpenNetwork, name: str, *, force: bool, notify: Notify = ignore) -> bool:
    """Checks that a member can be expelled, and tells the effects. Returns whether it is a member still.

    Raises:
        UsageError: there is no such member, or the network cannot expel any.
        NodeError: a node here runs an earlier release, or blocks would stop, which `force` allows.
    """
    member = network.member(name)
    label, account = member.label, member.identity.account.lower()
    if not has_rules(network.spec):
        raise UsageError(
            f"a network with consensus kind {network.spec.consensus.kind} has no place for this decision",
            hint=f"each operator runs `quorumkit validators remove {label}`, and then `quorumkit members deny {label}`",
        )
    if account == NO_ACCOUNT:
        raise UsageError(f"{label}: its account is not known here", hint="run the command in the network directory")
    state = await require_feature(network, EXPELLED, allow_stopped=True)
    if account in state.expelled.values():
        return False
    if account in state.validators:
        seats = (await load_validators(network, blocks=WITNESSED)).seats
        if len(seats.holders) == 1:
            raise NodeError(f"{label} is the last validator; without it no blocks are made")
        keeps_seat = len(seats.holders) == consensus_of(seats.consensus).protected_size
        after = seats.stopping([member.name]) if keeps_seat else seats.removing(member.name)
        if not after.makes_blocks and not force:
            raise NodeError(
                f"{label} is not expelled: {len(after.running)} other validators run, but blocks would need "
                f"{after.quorum}",
                hint=f"{START_VALIDATORS}; --force skips this check",
            )
        notify(empty_seat(label) if keeps_seat else f"{label} stops being a validator")
    if roles := roles_of(state, [account]):
        notify(describe_loss(network, label, ", ".join(roles), state.heir_of([account, *state.expelled.values()])))
    affected = await affected_contracts(network, member.name)
    affected.announce("remove", notify)
    if reason := affected.removal_obstacle(()):
        notify(f"a private contract will take no transactions until its parties are changed, as {reason}")
    if network.spec.identities == "exchanged" and await admission_of(network) == "secret":
        notify(f"{label} could join again with the join secret: set `admission: invitation` on every node")
    return True


def empty_seat(label: str) -> str:
    """Describes what happens to one of exactly four validators."""
    return (
        f"{label}'s seat as a validator stays empty, as there are never fewer than four: no other validator may fail "
        "until you add one with `quorumkit validators add NAME`, and the nodes then remove that seat by themselves"
    )


async def expel(network: OpenNetwork, name: str, progress: Progress) -> Expulsion:
    """Votes to expel a member, after `check_expulsion`. If the vote has passed, waits until this operator's nodes
    refuse the member, and proposes or approves its removal from their private contracts. Safe to repeat.

    Raises:
        NodeError: see `decide`.
        WaitTimeoutError: the nodes have not carried out the decision in time.
    """
    member = network.member(name)
    account = member.identity.account.lower()
    outcome = await vote(network, RuleMotion(network, f"{EXPELLED}{member.ordinal}", int(account, 16)), progress)
    (decision,) = outcome.decisions
    if not decision.passed or (member.own and not network.controls_all):
        return Expulsion(member.label, decision)
    await _wait_until_refused(network, member, progress)
    if member.own and account not in outcome.state.lost:  # the spec and the nodes' files must say it too
        await set_peer_access(network.directory, member.name, progress, allowed=False, expelled=True)
        network = open_nodes(network.directory)
    state = await current_rules(network)
    # The nodes take the seat and the roles away by themselves, except if no member's node is an admin.
    has_admin_node = not labels_by_account(network).keys().isdisjoint(state.admins)
    steps: list[Step] = ["contracts"] if has_admin_node else ["roles", "contracts"]
    left = await hand_over(network, Succession(member.name, [account]), steps, progress)
    return Expulsion(member.label, decision, account in state.validators, left.parties, left.roles)


async def _wait_until_refused(network: OpenNetwork, member: Member, progress: Progress) -> None:
    """Waits until this operator's running nodes refuse the member. If one of them is an admin, or all validators are
    here, also waits until the member has no roles."""
    progress(f"waiting until the nodes refuse {member.label}")
    account, names = member.identity.account.lower(), [name for name in network.own if name != member.name]
    own = {each.identity.account.lower() for each in network.members if each.name in names}

    async def is_done() -> bool:
        running = [status for status in await network.status() if status.name in names and status.ready]
        if not running or any(member.ordinal not in status.expelled for status in running):
            return False
        state = await current_rules(network)
        admins = {status.account.lower() for status in running} & {*state.admins}
        roles = {*state.roles.get(account, ())}
        return not (admins and roles - {"admin"}) and not ("admin" in roles and own >= {*state.validators} - {account})

    seconds = _TIMEOUT + 20 * network.spec.consensus.period
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(seconds), contextlib.aclosing(new_blocks(network, names)) as heads:
            async for _ in heads:
                if await is_done():
                    return
    raise WaitTimeoutError(
        f"{member.label} is expelled, but the nodes have not carried that out after {seconds:g} s",
        hint="more than half of the validators must run this release; see `quorumkit logs`, and repeat the command",
    )
