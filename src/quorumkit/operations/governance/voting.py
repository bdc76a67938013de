"""The one way to vote: reads the tally, casts this operator's votes, and reports who is missing.

Votes on validators, rules, private contracts and replacements live in different places. A `Motion` hides which. Votes
stay open, so the operators need not act at the same time, and a command that is killed can be run again.
"""

from __future__ import annotations

import contextlib
import time
from abc import ABC, abstractmethod
from collections.abc import AsyncGenerator, Callable, Collection, Sequence
from dataclasses import asdict, dataclass
from typing import Any, Literal

from quorumkit.errors import NodeError, NotRunningError, QuorumkitError
from quorumkit.platforms.handle import ask_each
from quorumkit.util.reporting import Progress
from quorumkit.util.tasks import poll

Kind = Literal["validators", "rules", "parties", "void", "replacement", "hand-over"]

_POLL = 0.1  # seconds


@dataclass(frozen=True)
class Tally:
    """The votes on a motion. Voters are named by their node, or else by their address or key."""

    voters: Sequence[str]
    """All who may vote."""
    approved: Collection[str]
    needed: int
    own: Sequence[str]
    """The voters that this operator can ask now, in the order in which to ask them."""
    passed: bool = False
    declined: Collection[str] = ()


@dataclass(frozen=True)
class Decision:
    """The state of a motion, for users. Members have the names that users know."""

    id: str
    """The name of the decision in `quorumkit votes approve`."""
    kind: Kind
    subject: str
    passed: bool
    needed: int
    approved: tuple[str, ...]
    declined: tuple[str, ...]
    missing: tuple[str, ...]
    """The voters that have not answered."""
    waits_for: tuple[str, ...]
    """Those among them that this operator controls."""
    voted: tuple[str, ...] = ()
    """The nodes that voted in this command."""
    final: bool = False
    """Whether the change cannot be undone."""
    warnings: tuple[str, ...] = ()
    """What this operator risks by approving, and whom it has to trust."""

    def to_json(self) -> dict[str, Any]:
        return asdict(self)


class Motion(ABC):
    """A proposed change, and the way to its votes."""

    kind: Kind
    final = False
    warnings: tuple[str, ...] = ()
    patience = 0.0
    """Seconds within which a vote must show in the tally. After that another node is asked."""
    in_turn = False
    """Whether a node may vote only after the one before has answered."""

    def __init__(self, name: str, subject: str, label: Callable[[str], str]) -> None:
        """`subject` continues "a vote to". `label` returns the name that users know for a voter."""
        self.id, self.subject, self._label = name, subject, label

    @abstractmethod
    async def tally(self) -> Tally:
        """Reads the votes."""

    @abstractmethod
    async def approve(self, name: str) -> None:
        """Has one of this operator's nodes vote for the change."""

    @abstractmethod
    async def decline(self, tally: Tally) -> None:
        """Has this operator's nodes vote against the change, or withdraw their votes if the form has no "no"."""

    def tallies(self) -> AsyncGenerator[Tally]:
        """Yields the tally now, and again whenever it may have changed."""
        return poll(self.tally, every=_POLL)

    def decision(self, tally: Tally, voted: Collection[str] = ()) -> Decision:
        """Describes the motion at a tally."""

        def among(names: Collection[str]) -> tuple[str, ...]:
            return tuple(self._label(name) for name in sorted(names, key=in_order))

        missing = set() if tally.passed else {*tally.voters} - {*tally.approved, *tally.declined}
        return Decision(
            id=self.id,
            kind=self.kind,
            subject=self.subject,
            passed=tally.passed,
            needed=tally.needed,
            approved=among(tally.approved),
            declined=among({*tally.declined} - {*tally.approved}),
            missing=among(missing),
            waits_for=among(missing & {*tally.own}),
            voted=among(voted),
            final=self.final,
            warnings=self.warnings,
        )


async def decide(motion: Motion, progress: Progress, *, wait: bool = False) -> Decision:
    """Casts as many of this operator's votes as the motion needs. Returns when it has passed, or when only the votes of
    others are missing; with `wait`, only when it has passed. The caller sets a time limit.

    Raises:
        NodeError: none of this operator's nodes can vote, or so many refuse that the motion cannot pass.
    """
    casting = _Casting(motion)
    async with contextlib.aclosing(motion.tallies()) as tallies:
        while not (tally := await anext(tallies)).passed:
            progress(f"voting to {motion.subject}", len(tally.approved), tally.needed)
            try:
                if not await casting.continue_from(tally) and not wait:
                    break
            except NodeError:
                # Another command may have just made the change, so that no more votes for it are possible.
                if not (tally := await motion.tally()).passed:
                    raise
                break
    return motion.decision(tally, casting.cast_at)


class _Casting:
    """The votes that one command casts on one motion."""

    def __init__(self, motion: Motion) -> None:
        self._motion = motion
        self.cast_at: dict[str, float] = {}
        """Time of each node's last vote."""
        self._failures: dict[str, QuorumkitError] = {}

    async def continue_from(self, tally: Tally) -> bool:
        """Casts the votes that are missing at this tally. Returns False if the outcome now depends on others."""
        recent = {name for name, when in self.cast_at.items() if time.monotonic() - when < self._motion.patience}
        has_cast = False
        while True:
            expected = {*tally.approved, *recent}
            missing, on_the_way = tally.needed - len(expected), recent - {*tally.approved}
            if missing <= 0 and (on_the_way or has_cast):
                return True
            # If all votes are there but have had no effect, as after another change in the same block, one is repeated.
            passed_over = {*(recent if missing <= 0 else expected), *self._failures}
            free = sorted((name for name in tally.own if name not in passed_over), key=lambda n: self.cast_at.get(n, 0))
            self._check(tally, can_ask=bool(free))
            if not free:
                return bool(on_the_way) or has_cast or missing <= 0
            found = await ask_each(self._motion.approve, free[: 1 if self._motion.in_turn else max(1, missing)])
            self._failures |= found.failures
            self.cast_at |= dict.fromkeys(found.answers, time.monotonic())
            if not found.failures:
                return True
            recent |= found.answers.keys()
            has_cast = has_cast or bool(found.answers)

    def _check(self, tally: Tally, *, can_ask: bool) -> None:
        """Raises the errors of `decide`."""
        refusals = {name: error for name, error in self._failures.items() if not isinstance(error, NotRunningError)}
        possible = len({*tally.voters} - refusals.keys() | {*tally.approved})
        has_voted = bool(self.cast_at or {*tally.approved} & {*tally.own})
        if (has_voted or can_ask) and not (refusals and possible < tally.needed):
            return
        first = next(iter((refusals or self._failures).values()), None)
        if first is None:
            raise NodeError(
                f"no running node here has a vote on whether to {self._motion.subject}",
                hint="`quorumkit status` shows which nodes run, and `quorumkit validators` which are validators",
            )
        raise NodeError(first.message, hint=first.hint)


def in_order(name: str) -> tuple[int, str]:
    """Sort key that puts node2 before node10."""
    return len(name), name


def old_account(label: str) -> str:
    """Returns the name to show for an account that a member had before its present one."""
    return f"{label}'s old account"


def short(address: str) -> str:
    """Returns the start of an address or a key in hex, for the id of a decision."""
    return address.removeprefix("0x")[:12].lower()
