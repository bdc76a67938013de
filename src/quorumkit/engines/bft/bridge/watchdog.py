"""Restarts a CometBFT that stays in a step of consensus although nothing keeps it there.

The known cause is a clock that is set back. CometBFT notes the wall-clock time when it starts and before it executes a
block, and afterwards sleeps until that time (consensus/state.go, `scheduleRound0`). Its `/health` answers meanwhile.

A restart does not help in a step that waits for other nodes, for geth or for a transaction. The node's status says what
such a step waits for (`cometbft.waiting_reason`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from quorumkit.engines.bft.bridge.engine_api import NewStartError
from quorumkit.engines.bft.cometbft import CometRpc, RoundState, Step, round_state
from quorumkit.engines.bft.cometbft_config import longest_timeout
from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import expecting

POLL: Final = 2.0
"""Interval between two checks, and time limit for each answer, in seconds."""
MARGIN: Final = 5.0
"""Time that a step may last beyond CometBFT's own timeout, in seconds."""
LOCKED_AFTER: Final = 60.0
"""Time for which CometBFT may hide its step, in seconds. It does so while it writes to its disk, which may be slow."""


@dataclass(frozen=True)
class _Step:
    """A step that CometBFT must leave by itself within `limit` seconds."""

    where: str
    limit: float


async def watch_steps(comet: CometRpc, *, period: float, is_working: Callable[[], bool]) -> None:
    """Watches CometBFT, and never returns. `is_working` returns whether the bridge has worked on a request of consensus
    since the previous call; CometBFT is not asked then.

    Counts checks instead of reading a clock, so that a paused process or machine is not restarted when it continues.

    Raises:
        NewStartError: CometBFT is stuck.
    """
    last, waited = None, 0.0
    while True:
        await asyncio.sleep(POLL)
        try:
            step = None if is_working() else await _step_with_limit(comet, period)
        except RpcError:  # CometBFT is starting, stopping or paused
            step = None
        last, waited = step, waited + POLL if step == last else 0.0
        if step is not None and waited >= step.limit:
            raise NewStartError(
                f"CometBFT has stayed {step.where} for {waited:.0f} s, perhaps because the clock was set back: "
                "restarting the node"
            )


async def _step_with_limit(comet: CometRpc, period: float) -> _Step | None:
    """Returns CometBFT's step; None if it may stay there for any time."""
    try:
        state = round_state(await comet.call("consensus_state", timeout=POLL))
    except RpcError:  # this request needs the lock of consensus, and `health` does not
        await comet.call("health", timeout=POLL)
        return _Step("locked", LOCKED_AFTER)
    if not await _ends_by_itself(comet, state):
        return None
    where = f"in the step {state.step.words!r} of height {state.height}, round {state.round}"
    return _Step(where, longest_timeout(period, state.round) + MARGIN)


async def _ends_by_itself(comet: CometRpc, state: RoundState) -> bool:
    """Returns whether CometBFT needs no further message to leave its step."""
    if state.step == Step.NEW_HEIGHT:
        return not (await comet.status()).fetches
    if state.is_idle:
        answer = await comet.call("num_unconfirmed_txs")
        with expecting("CometBFT: num_unconfirmed_txs"):
            return int(answer["total"]) > 0
    if state.step in (Step.PREVOTE, Step.PRECOMMIT):  # these votes start the round's last timeout, in any step
        return 3 * sum(state.precommits) > 2 * len(state.precommits)
    return state.step != Step.COMMIT
