"""Reads the rules contract, and votes in it."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from quorumkit.engines.base import RulesKeeper, driver_of
from quorumkit.errors import NodeError, NotRunningError, UsageError, WaitTimeoutError
from quorumkit.model.decision_ids import rule_prefix
from quorumkit.model.members import NO_ACCOUNT
from quorumkit.model.rules import (
    PERMISSIONS,
    Change,
    RulesState,
    describe_vote,
    enabling_value,
)
from quorumkit.model.spec import NetworkSpec
from quorumkit.operations.governance.voting import Decision, Motion, Tally, decide, old_account, short
from quorumkit.platforms.handle import Answers, Nodes
from quorumkit.util.reporting import Progress
from quorumkit.util.tasks import until

_SYNC_TIMEOUT = 60.0  # seconds for a node to get a block that another node has
_VOTE_TIMEOUT = 300.0  # seconds for the deployment and the votes, each of which has a shorter limit of its own


@dataclass(frozen=True)
class Outcome:
    """The result of a command that changes rules."""

    state: RulesState
    """The rules afterwards."""
    decisions: Sequence[Decision] = ()

    @property
    def passed(self) -> bool:
        return all(decision.passed for decision in self.decisions)

    @property
    def voted(self) -> list[str]:
        """The nodes that voted now."""
        return [*dict.fromkeys(name for decision in self.decisions for name in decision.voted)]


def has_rules(spec: NetworkSpec) -> bool:
    """Returns whether the rules of such a network can change by vote."""
    return isinstance(driver_of(spec.engine.kind, spec.consensus.kind), RulesKeeper)


async def rules_of_each(nodes: Nodes) -> Answers[RulesState]:
    """Returns the rules as each of this operator's nodes sees them.

    Raises:
        UsageError: the network's rules cannot change.
        NotRunningError: no node answers.
    """
    if not has_rules(nodes.spec):
        raise UsageError(
            f"a network with consensus kind {nodes.spec.consensus.kind} has no rules that change by vote",
            hint="use the default consensus kind",
        )
    found = await nodes.each(lambda name: nodes.at(name).rules())
    if not found.answers:
        raise NotRunningError(
            f"no node reports the rules: {next(iter(found.reasons.values()), 'the other nodes deny this one')}",
            hint="see `quorumkit status`; `quorumkit up` starts stopped nodes"
            if found.errors
            else "start the network with this release: quorumkit up --restart",
        )
    return found


async def current_rules(nodes: Nodes) -> RulesState:
    """Returns the rules at the newest block that a node has. Raises like `rules_of_each`."""
    return newest((await rules_of_each(nodes)).answers)


async def rules_if_any(nodes: Nodes) -> RulesState | None:
    """Returns the rules; None if the network has none, or its nodes are not in sync or run an earlier release.

    Raises:
        QuorumkitError: no node reports them, although one is in sync.
    """
    if not has_rules(nodes.spec):
        return None
    found = await nodes.each(lambda name: nodes.at(name).rules())
    if found.answers:
        return newest(found.answers)
    for status in await nodes.status() if found.errors else ():
        if status.ready and status.name in found.errors:
            raise found.errors[status.name]
    return None


def newest(states: Mapping[str, RulesState]) -> RulesState:
    """Returns the rules at the highest block."""
    return max(states.values(), key=lambda state: state.block)


async def require_feature(nodes: Nodes, feature: str, *, allow_stopped: bool = False) -> RulesState:
    """Checks that each of this operator's nodes supports a feature, and returns the rules.

    Raises:
        NodeError: a node does not answer, or lacks the feature.
    """
    found = await rules_of_each(nodes)
    lacking = [name for name, state in found.answers.items() if feature not in state.features]
    failures = ({} if allow_stopped else found.reasons) | dict.fromkeys(lacking, "its release or client lacks it")
    for name, reason in failures.items():
        raise NodeError(
            f"{nodes.label(name)} may not support {feature}: {reason}",
            hint="run this release on all nodes (quorumkit up --restart); nothing was changed",
        )
    return newest(found.answers)


async def rules_at(nodes: Nodes, name: str, block: int) -> RulesState:
    """Returns the rules as a node sees them, once it has that block."""

    async def look() -> RulesState | None:
        state = await nodes.at(name).rules()
        return state if state.block >= block else None

    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(_SYNC_TIMEOUT):
            return await until(look)
    raise WaitTimeoutError(f"{nodes.label(name)} has not reached block {block}", hint="see `quorumkit status`")


async def change(nodes: Nodes, name: str, action: str, *arguments: Any) -> RulesState:
    """Has a node call the rules contract (`RulesKeeper.change_rules`), and returns the rules afterwards."""
    return await rules_at(nodes, name, await nodes.at(name).change_rules(action, arguments))


async def wait_for_rules(nodes: Nodes, state: RulesState) -> None:
    """Waits until the nodes that answer have these rules."""
    await nodes.each(lambda name: rules_at(nodes, name, state.block))


def names_by_account(nodes: Nodes) -> dict[str, str]:
    """Returns the names of all members' nodes, by account."""
    return {each.identity.account.lower(): each.name for each in nodes.members if each.identity.account != NO_ACCOUNT}


def labels_by_account(nodes: Nodes) -> dict[str, str]:
    """Returns the names that users know for all members, by account."""
    return {each.identity.account.lower(): each.label for each in nodes.members if each.identity.account != NO_ACCOUNT}


class RuleMotion(Motion):
    """A motion to give a parameter a value, or to add or remove an admin."""

    kind = "rules"

    def __init__(self, nodes: Nodes, name: str, value: int) -> None:
        labels = labels_by_account(nodes)
        self._former = {
            identity.account.lower(): old_account(member.label)
            for member in nodes.members
            for identity in member.former
            if identity.account.lower() not in labels
        }
        subject = describe_vote(name, value, lambda account: (self._former | labels).get(account, account))
        super().__init__(_id_of(name, value, labels), subject, nodes.label)
        self.name, self.value = name, value
        self.final = Change(name, value).rule.final
        self.call: Sequence[Any] = ("vote", name, value)
        self._nodes, self._names = nodes, names_by_account(nodes)
        self._deploying = asyncio.Lock()
        self.state: RulesState
        """The rules at the last tally."""

    @classmethod
    def to_enable(cls, nodes: Nodes, admins: Sequence[str], accounts: Sequence[str]) -> RuleMotion:
        """Returns the motion to enforce roles, which first gives these accounts theirs."""
        lists = sorted(admins), sorted(accounts)
        motion = cls(nodes, PERMISSIONS, enabling_value(*lists))
        motion.call = ("voteToEnable", *lists)
        return motion

    async def tally(self) -> Tally:
        return self.tally_in((await rules_of_each(self._nodes)).answers)

    def tally_in(self, states: Mapping[str, RulesState]) -> Tally:
        """Counts the votes in the rules that this operator's nodes have reported."""
        state = self.state = newest(states)
        votes = {self._names.get(each.voter, each.voter): each.value for each in state.votes if each.name == self.name}
        return Tally(
            voters=[self._names.get(account, account) for account in state.validators if account not in self._former],
            approved=[name for name, value in votes.items() if value == self.value],
            needed=state.needed,
            own=[name for name, seen in states.items() if seen.account in state.validators],
            passed=state.is_in_effect(self.name, self.value),
            declined=[name for name, value in votes.items() if state.is_in_effect(self.name, value)],
        )

    async def approve(self, name: str) -> None:
        async with self._deploying:
            if not self.state.deployed:
                self.state = await change(self._nodes, name, "deploy", self.name)
        await rules_at(self._nodes, name, self.state.block)
        await change(self._nodes, name, *self.call)

    async def decline(self, tally: Tally) -> None:
        """Votes for the present value. That replaces an approval, and a majority of such votes voids all others."""
        present = self.state.value_of(self.name)
        call = ("voteToEnable", [], []) if self.name == PERMISSIONS and present else ("vote", self.name, present)
        undecided = [name for name in tally.own if name not in tally.declined]
        undecided.sort(key=lambda name: name not in tally.approved)
        count = max(1, tally.needed - len(tally.declined))
        (await self._nodes.each(lambda name: change(self._nodes, name, *call), undecided[:count])).of_all()


def _id_of(name: str, value: int, labels: Mapping[str, str]) -> str:
    subject = Change(name, value)
    account = subject.rule.account(subject) if subject.rule.account else ""
    return rule_prefix(name, value) + (labels.get(account) or short(account))


async def vote(nodes: Nodes, motion: RuleMotion, progress: Progress) -> Outcome:
    """Votes for a change of the rules, and waits until this operator's nodes have the result. Deploys the contract if
    it is missing. Raises like `decide` and `rules_of_each`."""
    try:
        async with asyncio.timeout(_VOTE_TIMEOUT):
            decision = await decide(motion, progress)
    except TimeoutError:
        raise WaitTimeoutError(
            f"the votes to {motion.subject} have had no effect", hint="see `quorumkit votes` and `quorumkit status`"
        ) from None
    if decision.voted:
        await wait_for_rules(nodes, motion.state)
    return Outcome(motion.state, [decision])
