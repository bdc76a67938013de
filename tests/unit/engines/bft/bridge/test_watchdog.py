"""The steps of CometBFT that end with a restart, and those that may last."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from quorumkit.engines.bft.bridge import watchdog
from quorumkit.engines.bft.bridge.engine_api import NewStartError
from quorumkit.engines.bft.cometbft import Step
from quorumkit.errors import RpcError


async def restarts(monkeypatch, step, *, precommits=0, mempool=0, fetches=False, silent=(), is_working=False):
    """Returns whether the node restarts within a hundred checks."""
    votes = ["vote"] * precommits + ["nil-Vote"] * (4 - precommits)
    state = {
        "height/round/step": f"7/0/{step.value}",
        "proposer": {"address": "AB"},
        "height_vote_set": [{"round": 0, "prevotes": votes, "precommits": votes}],
    }
    answers = {"consensus_state": {"round_state": state}, "health": {}, "num_unconfirmed_txs": {"total": str(mempool)}}
    checks = list(range(100))

    async def sleep(_):
        checks.pop()

    async def call(method, **_):
        if method in silent:
            raise RpcError("no answer")
        return answers[method]

    monkeypatch.setattr(watchdog, "asyncio", SimpleNamespace(sleep=sleep))
    comet = SimpleNamespace(call=call, status=lambda: asyncio.sleep(0, SimpleNamespace(fetches=fetches)))
    with pytest.raises((NewStartError, IndexError)) as end:
        await watchdog.watch_steps(comet, period=1, is_working=lambda: is_working)
    return end.type is NewStartError


@pytest.mark.parametrize(
    ("step", "state", "expected"),
    [
        (Step.NEW_HEIGHT, {}, True),
        (Step.NEW_HEIGHT, {"fetches": True}, False),
        (Step.NEW_ROUND, {}, False),
        (Step.NEW_ROUND, {"mempool": 1}, True),
        (Step.PROPOSE, {}, True),
        (Step.PROPOSE, {"is_working": True}, False),
        (Step.PREVOTE, {}, False),
        (Step.PREVOTE_WAIT, {}, True),
        (Step.PRECOMMIT, {"precommits": 2}, False),
        (Step.PRECOMMIT, {"precommits": 3}, True),
        (Step.COMMIT, {"precommits": 3}, False),
        (Step.COMMIT, {"silent": ["consensus_state"]}, True),
        (Step.NEW_HEIGHT, {"silent": ["consensus_state", "health"]}, False),
    ],
)
async def test_only_a_step_that_needs_no_message_has_a_limit(monkeypatch, step, state, expected):
    assert await restarts(monkeypatch, step, **state) is expected
