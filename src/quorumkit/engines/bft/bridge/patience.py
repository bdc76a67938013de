"""Gives proposers more time while proposals are slow.

CometBFT's timeout for a proposal is fixed, and each turn of an absent validator takes all of it. So it is short
(`cometbft_config.propose_timeout`), and too short for a large block on a busy machine. It starts when the bridge has
answered Commit. So after slow proposals a validator delays that answer, while the next proposer is still building. The
block is geth's head by then, and no client waits for the answer.
"""

from __future__ import annotations

import contextlib
import tomllib
from collections import deque
from pathlib import Path

from quorumkit.engines.bft.cometbft_config import longest_timeout
from quorumkit.engines.bft.paths import CONFIG

_REMEMBERED = 4  # proposals
_GAIN = 2.0
"""Delay for each second by which a proposal took longer than a period. The next proposal may be slower still."""


def configured_timeout(directory: Path) -> float | None:
    """Returns the timeout for proposals with which a node's CometBFT starts, in seconds. None if its configuration
    cannot be read, which CometBFT reports."""
    with contextlib.suppress(OSError, ValueError, KeyError):
        text = str(tomllib.loads((directory / CONFIG).read_text(encoding="utf-8"))["consensus"]["timeout_propose"])
        return int(text.removesuffix("ms")) / 1000
    return None


class Patience:
    """Follows how long one node waits for proposals. Times are seconds on a steady clock."""

    def __init__(self, period: float, timeout: float | None) -> None:
        """`timeout` is CometBFT's timeout for proposals. If it is unknown, nothing is delayed."""
        self._period = period
        self._timeout = timeout or longest_timeout(period, 0)
        self._needed: deque[float] = deque(maxlen=_REMEMBERED)
        """The delay that each of the last proposals calls for."""
        self._delay = 0.0
        self._own_turns: set[int] = set()
        """Heights at which this node has proposed, since each validator last had a turn."""
        self._proposed_at = -1
        """The last height for which a proposal has arrived."""
        self._waiting: tuple[float, float] | None = None
        """Since when the node waits for a proposal, and when the first round ends without one."""

    def note_own_turn(self, height: int, now: float) -> None:
        """Notes that this node proposes at a height. A later round does not count, as it comes at no fixed height."""
        if self._proposed_at != height and (self._waiting is None or now < self._waiting[1]):
            self._own_turns.add(height)

    def note_proposal(self, height: int, now: float) -> None:
        """Notes that a proposal has arrived. If its round is a later one, the time of the first round does not count:
        its proposer may be absent."""
        self._proposed_at = height
        if self._waiting is not None:
            since, timeout = self._waiting
            waited = now - (since if now < timeout else timeout)
            # Peers send a proposal only after the delay. Between distant nodes, the delay would thus keep itself up.
            self._needed.append(_GAIN * (waited - self._period) - self._delay / 2)
            self._waiting = None

    def delay_after(self, height: int, now: float, *, has_block: bool, validators: int) -> float:
        """Returns the seconds for which to delay the answer to the Commit of a height.

        The next proposer must not wait. Validators have equal power, so their turns repeat after as many heights as
        there are validators. A node that has had no turn in that time is no validator, or does not know its turn yet.
        """
        if self._waiting is not None:  # the node got this height while it caught up
            self._needed.clear()
        self._own_turns = {turn for turn in self._own_turns if turn > height - validators}
        delay = 0.0
        if has_block and self._own_turns and height + 1 - validators not in self._own_turns:
            delay = min(max([0.0, *self._needed]), longest_timeout(self._period, 0) - self._timeout)
        self._delay = delay
        self._waiting = (now, now + delay + self._timeout) if has_block else None  # or CometBFT may sleep
        return delay
