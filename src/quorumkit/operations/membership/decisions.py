"""Lists the open decisions of a network, and answers them: `quorumkit votes`."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, TypeVar

from quorumkit.errors import NodeError, RpcError, UsageError, is_unknown_method
from quorumkit.model.members import Member
from quorumkit.model.rotation import Rotation
from quorumkit.model.rules import PERMISSIONS, Change, RulesState, expelled_ordinal
from quorumkit.operations.governance.permissions import first_lists
from quorumkit.operations.governance.rules import set_rule
from quorumkit.operations.governance.rules_votes import (
    RuleMotion,
    has_rules,
    newest,
    require_feature,
    vote,
)
from quorumkit.operations.governance.validator_votes import ValidatorMotion, change_validators
from quorumkit.operations.governance.validators import (
    START_VALIDATORS,
    WITNESSED,
    Candidate,
    ValidatorOverview,
    candidate_of,
    changes_key,
    load_validators,
    old_addresses,
    with_peer_states,
)
from quorumkit.operations.governance.voting import Decision, Motion, Tally, old_account
from quorumkit.operations.membership.expulsion import check_expulsion, expel
from quorumkit.operations.membership.hand_over import party_decisions, pass_to_successor
from quorumkit.operations.membership.identity_approval import ReplacementMotion, approve_identity, ask_to_sign
from quorumkit.operations.membership.in_effect import in_effect
from quorumkit.operations.membership.next_steps import next_hand_over, next_rotation_step, own_step, without_role
from quorumkit.operations.membership.rotation import check_rotation, rotate
from quorumkit.operations.privacy import private
from quorumkit.operations.privacy.finality import void_motions
from quorumkit.operations.privacy.private_contracts import (
    Overview,
    Page,
    can_change_parties,
    list_contracts,
    load_overview,
)
from quorumkit.operations.privacy.private_members import Notify, PartyUpdates, ignore
from quorumkit.platforms.handle import Answers, Connections
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.reporting import Progress, silent

T = TypeVar("T")


@dataclass(frozen=True)
class _Open:
    """An open decision, and the ways to answer it."""

    decision: Decision
    approve: Callable[[], Awaitable[object]]
    """Runs the command that would have proposed the change, with its checks and its further steps."""
    decline: Callable[[], Awaitable[object]]


@dataclass(frozen=True)
class Answer:
    """The result of answering a decision."""

    decision: Decision
    """Its state afterwards."""
    further: tuple[Decision, ...] = ()
    """Decisions that have opened because of the answer."""
    complete: bool = True
    """False if a hand-over that it began waits for others, who have no open decision to answer."""
    was_open: bool = True
    """False if the decision had passed before."""


async def list_decisions(nodes: OpenNetwork, unread: Notify = ignore) -> list[Decision]:
    """Returns the open decisions that this operator's nodes know. `unread` gets the reason if some kind of them cannot
    be read now; the others are still returned.

    Raises:
        NotRunningError, RpcError: see `load_validators`.
    """
    finder = _Finder(nodes)
    async with finder.open() as found:
        for reason in finder.unread:
            unread(reason)
        return [each.decision for each in found]


async def answer(
    nodes: OpenNetwork,
    name: str,
    progress: Progress,
    *,
    approves: bool,
    force: bool = False,
    notify: Notify = ignore,
    confirm: Callable[[str], None] = ignore,
) -> Answer:
    """Approves or declines the decision with that id, for all of this operator's nodes. `force` skips the checks that
    the proposing command lets users skip. `confirm` gets the subject of a change that is final or has warnings, before
    the first vote, and after `notify` has got these.

    Raises:
        UsageError: there is no such decision, it cannot be declined any more, or this operator has no part in it.
        NodeError: the decision is not among those that can be read now.
        QuorumkitError: see the command that proposes such a change.
    """
    finder, name = _Finder(nodes, progress, force=force, notify=notify, confirm=confirm), name.strip()
    async with finder.open() as found:
        before = {each.decision.id for each in found}
        matches = [each for each in found if each.decision.id.lower() == name.lower()]
        if len(matches) > 1:
            raise UsageError(f"{len(matches)} decisions have the id {name}", hint="run the command that proposes yours")
        if not matches:
            passed = await finder.passed(name)
            if not approves:
                raise UsageError(f"the vote to {passed.subject} has passed, so it cannot be declined any more")
            return Answer(passed, was_open=False)
        (chosen,) = matches
        if approves and chosen.decision.warnings:
            for warning in chosen.decision.warnings:
                notify(warning)
            confirm(chosen.decision.subject)
        await (chosen.approve() if approves else chosen.decline())
    decision = chosen.decision
    changes = ([], [decision.id]) if approves else ([decision.id], [])
    noted = await nodes.each(lambda each: nodes.at(each).ask("node_declined", *changes))
    after = {each.id: each for each in await list_decisions(nodes, notify)}
    if not approves and not noted.answers and decision.id in after and after[decision.id].waits_for:
        reason = _failure(noted) or "this node's release cannot note that it was declined"
        notify(f"the decision is still shown as waiting: {reason}")
    approved = (*decision.approved, *decision.waits_for)[: decision.needed] if approves else ()
    ended = replace(decision, passed=approves, approved=approved, missing=(), waits_for=())
    opens_votes = decision.kind in ("hand-over", "replacement")
    opened = [each for each in after.values() if each.id not in before]
    further = [each for each in opened if opens_votes or each.kind in ("parties", "hand-over")]
    now = replace(after.get(decision.id, ended), warnings=decision.warnings)
    return Answer(now, tuple(further), finder.is_complete)


def _failure(found: Answers[Any]) -> str | None:
    """Returns the reason if no node has answered, unless they all just lack the method."""
    reasons = (error.message for error in found.errors.values())
    return None if found.answers else next(reasons, None)


class _Finder:
    """Finds the open decisions in the places that store votes, and the next steps of hand-overs."""

    def __init__(
        self,
        nodes: OpenNetwork,
        progress: Progress = silent,
        *,
        force: bool = False,
        notify: Notify = ignore,
        confirm: Callable[[str], None] = ignore,
    ) -> None:
        self._nodes, self._progress = nodes, progress
        self._force, self._notify, self._confirm = force, notify, confirm
        self.unread: list[str] = []
        """Reasons why some decisions may be missing."""
        self.is_complete = True
        """See `Answer.complete`."""
        self._overview: ValidatorOverview
        self._state: RulesState | None = None
        self._private: Overview | None = None

    @contextlib.asynccontextmanager
    async def open(self) -> AsyncIterator[list[_Open]]:
        """Yields the decisions, which can be answered inside the block."""
        nodes = self._nodes
        overview = self._overview = await load_validators(nodes)
        started = [name for name in nodes.own if overview.states.get(name) != "stopped"]
        with_rules = started if has_rules(nodes.spec) else []
        async with contextlib.AsyncExitStack() as stack:
            states = await self._read("the votes on rules", lambda name: nodes.at(name).rules(), with_rules)
            self._state = newest(states) if states else None
            replacements, parties, rotations = await asyncio.gather(
                self._replacements(started),
                self._parties(stack),
                self._read("the changes of keys", lambda name: nodes.at(name).ask("node_rotation"), with_rules),
            )
            found = [*self._validators(overview), *self._rules(states), *replacements, *parties]
            found += [*self._hand_overs(), *self._rotations(rotations, [each.decision for each in found])]
            found = [*map(self._without_role, found)]
            if found:
                declined = await nodes.each(lambda name: nodes.at(name).ask("node_declined"), started)
                found = [
                    _with_notes(each, {nodes.label(n): ids for n, ids in declined.answers.items()}) for each in found
                ]
            yield found

    def _without_role(self, found: _Open) -> _Open:
        """Does not offer a change of parties to a node that cannot send its answer yet."""
        decision = found.decision
        unable = without_role(self._nodes, self._state).intersection(decision.waits_for)
        if decision.kind != "parties" or not unable:
            return found
        subject = f"{decision.subject} (an admin must first give {', '.join(sorted(unable))} the role send)"
        waits_for = tuple(each for each in decision.waits_for if each not in unable)
        return replace(found, decision=replace(decision, subject=subject, waits_for=waits_for))

    async def passed(self, name: str) -> Decision:
        """Returns the decision with that id, which is not open. Raises the errors of `answer` unless it has passed."""
        nodes, private = self._nodes, self._private
        if private and name.lower().startswith("parties-"):  # a page leaves out the changes that have ended
            private = await list_contracts(nodes)
        if decision := in_effect(name, nodes, self._overview, self._state, private):
            return decision
        if self.unread:
            raise NodeError(self.unread[0], hint="see `quorumkit status`, and repeat the command")
        hint = "see the open decisions: quorumkit votes"
        if name.lower().startswith("void-"):
            hint += (
                ". If another party keeps waiting for this vote, your node may have run the transaction and lost its "
                "payload. It gets the vote once `quorumkit node repair NODE private-state` has given up that result"
            )
        raise UsageError(f"no open decision has the id {name!r}; it may have ended, or expired", hint=hint)

    async def _read(self, what: str, ask: Callable[[str], Awaitable[T]], names: Sequence[str]) -> dict[str, T]:
        found = await self._nodes.each(ask, names)
        if reason := _failure(found):
            self.unread.append(f"cannot read {what}: {reason}")
        return found.answers

    def _leave(self, *reasons: str | None) -> None:
        """Tells why a hand-over is not complete."""
        for reason in filter(None, reasons):
            self.is_complete = False
            self._notify(reason)

    def _report(self, label: str, roles: str | None, parties: PartyUpdates) -> None:
        self._leave(
            roles and f"{old_account(label)} still has roles: {roles}",
            *(f"private contracts may still have {label}'s old key: {failure}" for failure in parties.failures),
        )

    def _validators(self, overview: ValidatorOverview) -> list[_Open]:
        chain, found = overview.chain, {}
        for each in chain.votes:
            name, is_key = overview.names.get(each.candidate), changes_key(chain, each)
            alias = overview.aliases.get(name or "")
            # A member's key is the one that it has published, whatever a vote says.
            keys = {chain.key_name: each.key} if chain.key_name and each.key and (is_key or not name) else {}
            if not name and each.admits and each.candidate not in overview.former:
                alias = f"{overview.name_of(each.candidate)} (no member's account yet)"
            elif name and not each.admits and _changes_its_account(overview, each.candidate):
                alias = old_account(alias or name)
            candidate = Candidate(name or overview.name_of(each.candidate), each.candidate, keys, alias, is_key)
            motion = ValidatorMotion(self._nodes, overview, candidate, admits=each.admits)
            approve = partial(self._change_validator, motion)
            found[each.candidate, each.admits, *keys.values()] = _open(motion, motion.last_tally, approve)
        return [*found.values()]

    async def _change_validator(self, motion: ValidatorMotion) -> None:
        candidate, admits, force = motion.candidate, motion.admits, self._force
        if candidate.changes_key and candidate.name not in motion.last_tally.approved:
            raise NodeError(f"{candidate.label} itself has not voted for this key", hint="decline the decision")
        if admits and candidate.keys and not candidate.changes_key:
            # A validator's new account, which signs only once its old seat is gone.
            overview = await load_validators(self._nodes, blocks=WITNESSED)
            after = overview.seats.adding(candidate.address)
            if not after.makes_blocks and not force:
                raise NodeError(
                    f"the new seat may stay silent, and blocks would need {after.quorum} running validators",
                    hint=f"{START_VALIDATORS}; --force skips this check",
                )
            force = True
        elif not candidate.changes_key:
            candidate = replace(candidate_of(self._nodes, candidate.address, admits=admits), alias=candidate.label)
            # Nobody signs with an old account, so its seat must go even if fewer validators may fail afterwards.
            force = force or (not admits and candidate.address in self._overview.former)
        await change_validators(self._nodes, [candidate], self._progress, admits=admits, force=force)

    def _rules(self, states: dict[str, RulesState]) -> list[_Open]:
        if not states:
            return []
        state = newest(states)
        motions = [RuleMotion(self._nodes, change.name, change.value) for change in state.open_changes]
        return [_open(each, each.tally_in(states), partial(self._change_rule, each, state)) for each in motions]

    async def _change_rule(self, motion: RuleMotion, state: RulesState) -> None:
        nodes, name, value = self._nodes, motion.name, motion.value
        if ordinal := expelled_ordinal(name):
            if int(nodes.member(str(ordinal)).identity.account, 16) != value:
                raise NodeError(
                    f"the vote names node{ordinal} with an account that it does not have", hint="decline it"
                )
            await check_expulsion(nodes, str(ordinal), force=self._force, notify=self._notify)
            self._confirm(motion.subject)
            await self._expel(ordinal)
        elif name == PERMISSIONS and value:
            await require_feature(nodes, PERMISSIONS)
            await vote(nodes, self._enabling(state, value), self._progress)
        else:
            if motion.final:
                self._confirm(motion.subject)
            await set_rule(nodes, Change(name, value), self._progress)

    def _enabling(self, state: RulesState, value: int) -> RuleMotion:
        """Finds the lists of a vote to enable permissions, of which the contract stores only a hash."""
        lists = [first_lists(self._nodes, state), ([], state.validators)]
        for admins, accounts in [*lists, *(([each], state.validators) for each in state.validators)]:
            if (motion := RuleMotion.to_enable(self._nodes, admins, accounts)).value == value:
                return motion
        raise UsageError(
            "this vote names its own admins or accounts, and the chain has only their hash",
            hint="ask who proposed it for the lists, and run: quorumkit permissions enable --admin … --allow …",
        )

    async def _expel(self, ordinal: int) -> None:
        result = await expel(self._nodes, str(ordinal), self._progress)
        self._leave(
            result.roles_left and f"{result.member} still has roles: {result.roles_left}",
            *(f"private contracts still have the expelled member: {failure}" for failure in result.parties.failures),
        )

    async def _replacements(self, started: Sequence[str]) -> list[_Open]:
        nodes = self._nodes
        if nodes.spec.identities != "exchanged":
            return []
        answers = await self._read("the replacements", lambda name: nodes.call(name, "node_replacements"), started)
        known: dict[str, dict[str, Any]] = {}
        for each in sorted((each for some in answers.values() for each in some), key=lambda each: len(each["signed"])):
            known[each["enode_key"]] = each
        found = []
        for key, each in known.items():
            motion = ReplacementMotion(partial(ask_to_sign, nodes, each["name"], key), [*answers], each, nodes.label)
            found.append(_open(motion, await motion.tally(), partial(self._replace, each["name"], key)))
        return found

    async def _replace(self, name: str, key: str) -> None:
        collected = await approve_identity(self._nodes, name, self._progress, enode_key=key)
        label = self._nodes.label(name)
        if collected.is_early:
            self._leave(
                f"{label}'s old keys still have a seat, roles or private contracts; once {label} is in sync, "
                f"`quorumkit votes` offers to pass them on"
            )
        self._report(label, collected.roles_left, collected.parties)

    def _hand_overs(self) -> Iterator[_Open]:
        for member in self._nodes.members:
            if decision := next_hand_over(self._nodes, member, self._overview, self._state, self._private):
                yield _Open(decision, partial(self._hand_over, member), _nothing)

    async def _hand_over(self, member: Member) -> None:
        nodes = self._nodes
        state = (await with_peer_states(nodes, self._overview)).state_of(member.name)
        if state != "running" and not self._force:
            raise NodeError(
                f"{member.label} is {state or 'not known to run'}, and must be in sync with its new keys first",
                hint="repeat the command when it is; --force skips this check",
            )
        left = await pass_to_successor(nodes, member.name, old_addresses(nodes, member), self._progress)
        self._report(member.label, left.roles, left.parties)

    def _rotations(self, answers: dict[str, Any], others: Sequence[Decision]) -> Iterator[_Open]:
        for name, rotation in ((name, Rotation.from_json(each)) for name, each in answers.items() if each):
            if decision := next_rotation_step(self._nodes.label(name), rotation, others):
                yield _Open(decision, partial(self._rotate, name, rotation), _nothing)

    async def _rotate(self, name: str, begun: Rotation) -> None:
        nodes, notify = self._nodes, self._notify
        await check_rotation(nodes, name, begun.key, stolen=begun.stolen, notify=notify)
        result = await rotate(nodes, name, begun.key, self._progress, stolen=begun.stolen, notify=notify)
        self._leave(result.left)
        if result.complete:
            notify(f"{result.node} has a new {begun.key} key; earlier backups have the old one, so make a new backup")

    async def _parties(self, stack: contextlib.AsyncExitStack) -> list[_Open]:
        """Returns the decisions about private contracts. A node with outdated keys has none: the other parties refuse
        it, so it would void payloads that they have, and propose changes that they have made long ago."""
        accepted = [name for name in self._nodes.own if name not in self._overview.refused]
        if not accepted or not can_change_parties(self._nodes.spec):
            return []
        parties = await stack.enter_async_context(self._nodes.connections(accepted))
        return [*await self._voids(parties), *await self._party_changes(parties)]

    async def _voids(self, parties: Connections) -> list[_Open]:
        try:
            motions = await void_motions(parties)
        except RpcError as error:
            self.unread.append(f"cannot read which private groups are paused: {error.message}")
            return []
        return [_open(each, each.last_tally(), partial(each.approve_all, self._progress)) for each in motions]

    async def _party_changes(self, parties: Connections) -> list[_Open]:
        """Returns the open changes of parties, and the removals of expelled members that nobody has proposed yet."""
        expelled = self._state.expelled if self._state else {}
        try:
            # Open changes come with any page, and a node may have very many contracts.
            overview = self._private = await load_overview(parties, page=None if expelled else Page(limit=1))
        except NodeError as error:
            if not is_unknown_method(error.__cause__):
                self.unread.append(f"cannot read the changes of parties: {error.message}")
            return []
        found, proposals = [], []
        for proposal, decision in party_decisions(parties, overview):
            answer = partial(private.vote, parties, proposal.address, self._progress)
            found.append(_Open(decision, partial(answer, approves=True), partial(answer, approves=False)))
            proposals.append(proposal)
        changing = {address for proposal in proposals for address in proposal.contracts}
        for member in self._nodes.members:
            holders = {
                self._nodes.label(name)
                for contract in overview.contracts.values()
                if expelled.get(member.ordinal) == member.identity.account.lower()
                and contract.address not in changing
                and contract.state != "left"
                and any(party.name == member.name for party in contract.parties)
                for name in contract.nodes.keys() - {member.name}
            }
            if holders:
                subject = f"propose to remove the expelled {member.label} from your private contracts"
                decision = own_step(f"drop-{member.label}", subject, holders, "parties")
                found.append(_Open(decision, partial(self._expel, member.ordinal), _nothing))
        return found


async def _nothing() -> None:
    """Declines a step that has no votes; `answer` notes that it no longer waits."""


def _changes_its_account(overview: ValidatorOverview, address: str) -> bool:
    """Returns whether a validator has voted itself out while a seat belongs to no member yet, as `keys rotate` does."""
    chain = overview.chain
    is_unclaimed = bool(chain.addresses - overview.names.keys() - overview.former.keys())
    return is_unclaimed and address in chain.voters_for(address, admits=False)


def _open(motion: Motion, tally: Tally, approve: Callable[[], Awaitable[object]]) -> _Open:
    return _Open(motion.decision(tally), approve, partial(motion.decline, tally))


def _with_notes(found: _Open, declined: dict[str, list[str]]) -> _Open:
    """Marks the nodes as having declined whose operator has noted that. `declined` has the ids, by node."""
    decision = found.decision
    names = [name for name in decision.waits_for if decision.id in declined.get(name, ())]

    def without(voters: Sequence[str]) -> tuple[str, ...]:
        return tuple(name for name in voters if name not in names)

    decision = replace(decision, missing=without(decision.missing), waits_for=without(decision.waits_for))
    return replace(found, decision=replace(decision, declined=(*decision.declined, *names)))
