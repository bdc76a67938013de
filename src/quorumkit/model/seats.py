"""Answers "would blocks stop?" for every command that asks."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass, replace

from quorumkit.model.consensus import consensus_of
from quorumkit.model.node_status import NodeStatus


@dataclass(frozen=True)
class Seats:
    """The validators of a chain, and which of them sign now.

    A validator is named by its node, such as `node2`, or by its address if no member has that address.
    """

    consensus: str
    holders: frozenset[str]
    running: frozenset[str]
    """The holders that are in sync, answer now, and have the key that the chain expects."""

    @classmethod
    def of(cls, consensus: str, statuses: Iterable[NodeStatus]) -> Seats:
        """Counts the validators among these nodes by their last roles, for when no node can read the chain."""
        validators = [status for status in statuses if status.role == "validator"]
        running = frozenset(status.name for status in validators if status.ready)
        return cls(consensus, frozenset(status.name for status in validators), running)

    @property
    def quorum(self) -> int:
        """Number of validators that must run for blocks to continue."""
        return consensus_of(self.consensus).quorum(len(self.holders)) if self.holders else 0

    @property
    def absent(self) -> frozenset[str]:
        return self.holders - self.running

    @property
    def makes_blocks(self) -> bool:
        return len(self.running) >= self.quorum

    @property
    def spare(self) -> int:
        """Number of validators that may fail now, besides those that are absent."""
        return max(0, min(self.tolerated, len(self.running) - self.quorum))

    @property
    def tolerated(self) -> int:
        """Number of validators that may fail while all run."""
        return consensus_of(self.consensus).tolerated_faults(len(self.holders)) if self.holders else 0

    def stopping(self, names: Collection[str]) -> Seats:
        """Returns the seats while these nodes are stopped."""
        return replace(self, running=self.running.difference(names))

    def starting(self, names: Collection[str]) -> Seats:
        """Returns the seats once these nodes run."""
        return replace(self, running=self.running | self.holders.intersection(names))

    def adding(self, name: str) -> Seats:
        """Returns the seats with a further validator, which does not sign yet."""
        return replace(self, holders=self.holders | {name})

    def removing(self, name: str) -> Seats:
        """Returns the seats after a validator is voted out."""
        return replace(self, holders=self.holders - {name}, running=self.running - {name})

    def stop_warning(self, names: Collection[str]) -> str | None:
        """Returns a warning if blocks are made now, and would stop without these nodes; else None."""
        after = self.stopping(names)
        if after.makes_blocks or not self.makes_blocks:
            return None
        return (
            f"Blocks stop: {len(after.running)} of {len(self.holders)} validators would be up, but blocks need "
            f"{self.quorum}, so {len(self.holders) - self.quorum or 'none'} may be down."
        )

    def __str__(self) -> str:
        count = len(self.holders)
        outlook = f"{self.spare} may fail" if self.makes_blocks else "none are made"
        return (
            f"{count} validator{'s' if count != 1 else ''}, {len(self.running)} running; blocks need {self.quorum}, "
            f"so {outlook}"
        )
