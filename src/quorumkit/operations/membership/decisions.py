"""Lists the open decisions of a network, and answers them: `quorumkit votes`."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from quorumkit.errors import NodeError, QuorumkitError, UsageError
from quorumkit.model.rules import AMSTERDAM, EMPTY_BLOCK_PERIOD, GAS_LIMIT, PERMISSIONS, RulesState, expelled_ordinal
from quorumkit.operations.governance.permissions import first_lists
from quorumkit.operations.governance.rules import set_empty_block_period, set_fork, set_gas_limit
from quorumkit.operations.governance.rules_votes import (
    RuleMotion,
    has_rules,
    newest,
    require_feature,
    rules_of_each,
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
)
from quorumkit.operations.governance.voting import Decision, Motion, Tally
from quorumkit.operations.membership.expulsion import check_expulsion, expel
from quorumkit.operations.membership.identity_approval import ReplacementMotion, approve_identity, ask_to_sign
from quorumkit.operations.privacy import private
from quorumkit.operations.privacy.private_contracts import Page, can_change_parties, load_overview, nodes_of
from quorumkit.operations.privacy.private_members import Notify, ignore
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.reporting import Progress, silent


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
    """Changes of parties that have opened because it passed."""


async def list_decisions(nodes: OpenNetwork) -> list[Decision]:
    """Returns the open decisions that this operator's nodes know.

    Raises:
        NotRunningError, RpcError: see `load_validators`.
    """
    async with _Finder(nodes).open() as found:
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
    the proposing command lets users skip. `confirm` gets the subject of a final change, before the first vote.

    Raises:
        UsageError: no such decision is open, or this operator has no part in it.
        QuorumkitError: see the command that proposes such a change.
    """
    finder = _Finder(nodes, progress, force=force, notify=notify, confirm=confirm)
    async with finder.open() as found:
        before = {each.decision.id for each in found}
        chosen = _choose(found, name.strip(), nodes.option)
        await (chosen.approve() if approves else chosen.decline())
    decision = chosen.decision
    changes = ([], [decision.id]) if approves else ([decision.id], [])
    noted = await nodes.each(lambda each: nodes.at(each).ask("node_declined", *changes))
    after = {each.id: each for each in await list_decisions(nodes)}
    if not approves and not noted.answers and decision.id in after and after[decision.id].waits_for:
        notify("the decision is still shown as waiting, as this node's release cannot note that it was declined")
    approved = (*decision.approved, *decision.waits_for)[: decision.needed] if approves else ()
    ended = replace(decision, passed=approves, approved=approved, missing=(), waits_for=())
    further = [each for each in after.values() if each.id not in before and each.kind == "parties"]
    return Answer(after.get(decision.id, ended), tuple(further))


def _choose(found: Sequence[_Open], name: str, option: str) -> _Open:
    matches = [each for each in found if each.decision.id.lower() == name.lower()]
    if len(matches) > 1:
        raise UsageError(f"{len(matches)} decisions have the id {name}", hint="run the command that proposes yours")
    if not matches:
        raise UsageError(
            f"no open decision has the id {name!r}; it may have passed, or expired",
            hint=f"see the open decisions: quorumkit votes{option}",
        )
    return matches[0]


class _Finder:
    """Finds the open decisions in the four places that store votes."""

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

    @contextlib.asynccontextmanager
    async def open(self) -> AsyncIterator[list[_Open]]:
        """Yields the decisions, which can be answered inside the block."""
        nodes = self._nodes
        overview = await load_validators(nodes)
        started = [name for name in nodes.own if overview.states.get(name) != "stopped"]
        async with contextlib.AsyncExitStack() as stack:
            states: dict[str, RulesState] = {}
            if has_rules(nodes.spec):
                with contextlib.suppress(QuorumkitError):  # the nodes run a release without rules
                    states = (await rules_of_each(nodes)).answers
            replacements, parties = await asyncio.gather(self._replacements(started), self._parties(stack, states))
            found = [*self._validators(overview), *self._rules(states), *replacements, *parties]
            if found:
                declined = await nodes.each(lambda name: nodes.at(name).ask("node_declined"), started)
                found = [
                    _with_notes(each, {nodes.label(n): ids for n, ids in declined.answers.items()}) for each in found
                ]
            yield found

    def _validators(self, overview: ValidatorOverview) -> list[_Open]:
        chain, found = overview.chain, {}
        for each in chain.votes:
            name, is_key = overview.names.get(each.candidate), changes_key(chain, each)
            alias = overview.aliases.get(name or "")
            # A member's key is the one that it has published, whatever a vote says.
            keys = {chain.key_name: each.key} if chain.key_name and each.key and (is_key or not name) else {}
            if not name and each.admits:
                alias = f"{overview.name_of(each.candidate)} (no member's account yet)"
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
            candidate = candidate_of(self._nodes, candidate.address, admits=admits)
        await change_validators(self._nodes, [candidate], self._progress, admits=admits, force=force)

    def _rules(self, states: dict[str, RulesState]) -> list[_Open]:
        if not states:
            return []
        state, found = newest(states), []
        for name, value in dict.fromkeys((each.name, each.value) for each in state.votes):
            is_void = name == AMSTERDAM and (state.fork == AMSTERDAM or value <= state.time)
            is_unknown = name.startswith("0x") or (expelled_ordinal(name) and (not value or state.value_of(name)))
            if not (is_void or is_unknown or state.is_in_effect(name, value)):
                motion = RuleMotion(self._nodes, name, value)
                found.append(_open(motion, motion.tally_in(states), partial(self._change_rule, motion, state)))
        return found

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
        elif name == AMSTERDAM:
            self._confirm(motion.subject)
            await set_fork(nodes, value, self._progress)
        elif name == GAS_LIMIT:
            await set_gas_limit(nodes, value, self._progress)
        elif name == EMPTY_BLOCK_PERIOD and value:
            await set_empty_block_period(nodes, value, self._progress)
        elif name == PERMISSIONS and value:
            await require_feature(nodes, PERMISSIONS)
            await vote(nodes, self._enabling(state, value), self._progress)
        else:
            await vote(nodes, motion, self._progress)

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
        for failure in (await expel(self._nodes, str(ordinal), self._progress)).parties.failures:
            self._notify(f"private contracts still have the expelled member: {failure}")

    async def _replacements(self, started: Sequence[str]) -> list[_Open]:
        nodes = self._nodes
        if nodes.spec.identities != "exchanged":
            return []
        answers = (await nodes.each(lambda name: nodes.call(name, "node_replacements"), started)).answers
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
        if collected.is_early or collected.waiting:
            label = self._nodes.label(name)
            self._notify(
                f"once {label} is in sync, `quorumkit node replace {label}{self._nodes.option}` passes on its old "
                "seat, roles and private contracts"
            )

    async def _parties(self, stack: contextlib.AsyncExitStack, states: dict[str, RulesState]) -> list[_Open]:
        """Returns the open changes of parties, and the removals of expelled members that nobody has proposed yet."""
        if not can_change_parties(self._nodes.spec):
            return []
        expelled = newest(states).expelled if states else {}
        try:
            parties = await stack.enter_async_context(nodes_of(self._nodes))
            # Open changes come with any page, and a node may have very many contracts.
            overview = await load_overview(parties, page=None if expelled else Page(limit=1))
        except NodeError:  # the nodes are starting, or run a release that cannot change parties
            return []
        found, proposals = [], [each for each in overview.pending if each.state == "open"]
        for proposal in proposals:
            motion = private.PartyMotion.of(parties, proposal)
            tally = motion.tally_at(proposal.state, [party.key for party in proposal.missing])
            answer = partial(private.vote, parties, proposal.address, self._progress)
            found.append(_Open(motion.decision(tally), partial(answer, approves=True), partial(answer, approves=False)))
        changing = {address for proposal in proposals for address in proposal.contracts}
        for member in self._nodes.members:
            holders = {
                self._nodes.label(name)
                for contract in overview.contracts.values()
                if expelled.get(member.ordinal) == member.identity.account.lower()
                and contract.address not in changing
                and contract.state != "left"
                and any(party.key == member.identity.tm_key for party in contract.parties)
                for name in contract.nodes.keys() - {member.name}
            }
            if names := tuple(sorted(holders)):
                subject = f"propose to remove the expelled {member.label} from your private contracts"
                decision = Decision(f"drop-{member.label}", "parties", subject, False, 1, (), (), names, names)
                found.append(_Open(decision, partial(self._expel, member.ordinal), partial(asyncio.sleep, 0)))
        return found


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
