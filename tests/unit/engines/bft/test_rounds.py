"""Parsing CometBFT's consensus state, and explaining slow heights."""

from __future__ import annotations

from typing import Any

import pytest

from quorumkit.engines.bft.cometbft import Height, RoundState, Step, round_state, waiting_reason
from quorumkit.errors import RpcError

VALIDATORS = ["AA", "BB", "CC", "DDDDDDDDDDDDDDDD"]
NAMES = {"AA": "node1", "BB": "node2", "CC": "node3"}

VOTE = "Vote{2:AD82E616FB19 7/00/SIGNED_MSG_TYPE_PREVOTE(Prevote) 2BD9F6D49726 C1B71D18C6C3 000000000000 @ 2026-11-25}"
NONE = "nil-Vote"


def answer(where: str, *, prevotes: list[str], precommits: list[str]) -> dict[str, Any]:
    """Returns a response of CometBFT 0.40, which also has votes for the next round."""
    number = int(where.split("/")[1])
    nobody = [NONE] * len(prevotes)
    return {
        "round_state": {
            "height/round/step": where,
            "start_time": "2026-11-25T21:02:42.165871208Z",
            "proposal_block_hash": "2BD9",
            "height_vote_set": [
                {"round": number, "prevotes": prevotes, "precommits": precommits},
                {"round": number + 1, "prevotes": nobody, "precommits": nobody},
            ],
            "proposer": {"address": "BB", "index": 1},
        }
    }


def state(where: str, prevotes: int = 0, precommits: int = 0) -> RoundState:
    """Returns a state in which that many of four validators have voted."""

    def votes(count: int) -> list[str]:
        return [VOTE] * count + [NONE] * (4 - count)

    return round_state(answer(where, prevotes=votes(prevotes), precommits=votes(precommits)))


def test_consensus_state_is_parsed() -> None:
    read = round_state(answer("7/1/4", prevotes=[NONE, NONE, VOTE, NONE], precommits=[NONE] * 4))
    assert (read.height, read.round, read.step, read.proposer) == (7, 1, Step.PREVOTE, "BB")
    assert read.prevotes == (False, False, True, False)
    assert not any(read.precommits)


@pytest.mark.parametrize("wrong", [None, [], {"round_state": {"height/round/step": "7/1"}}, {"round_state": None}])
def test_malformed_state_is_an_error(wrong: object) -> None:
    with pytest.raises(RpcError, match="consensus_state: unexpected answer"):
        round_state(wrong)


@pytest.mark.parametrize(
    ("present", "text"),
    [
        (state("8/0/1"), None),
        (state("8/0/2"), None),
        (state("8/1/2"), "consensus height 8, round 1: node2 has to propose a block"),
        (state("8/0/3"), "consensus height 8, round 0: node2 has to propose a block"),
        (
            state("8/2/4", 2),
            "consensus height 8, round 2: 2 of 4 validators have given their first vote, "
            "not node3, validator DDDDDDDDDDDD",
        ),
        (
            state("8/2/6", 4, 3),
            "consensus height 8, round 2: 3 of 4 validators have given their second vote, not validator DDDDDDDDDDDD",
        ),
        (state("8/2/5", 4), "consensus height 8, round 2: the validators do not agree on a block"),
        (
            state("8/2/8", 4, 4),
            "consensus height 8, round 2: decided, but the block has not arrived or is not executed yet",
        ),
    ],
)
def test_slow_height_is_explained(present: RoundState, text: str | None) -> None:
    assert waiting_reason(present, VALIDATORS, NAMES) == text


def test_long_list_of_missing_validators_is_abbreviated() -> None:
    votes = [NONE] * 10
    text = waiting_reason(round_state(answer("8/0/4", prevotes=votes, precommits=votes)), list("0123456789"), {})
    assert text is not None
    assert text.endswith("not " + ", ".join(f"validator {each}" for each in "01234567") + " and 2 more")


def test_height_duration_counts_from_its_start() -> None:
    height = Height()
    assert height.look(state("8/0/3"), 100.0) == 0
    assert height.look(state("8/1/4"), 107.0) == 7
    assert height.look(state("9/0/3"), 108.0) == 0
    assert height.look(state("9/0/2"), 118.0) == 0  # waits for transactions
    assert height.look(state("9/0/3"), 120.0) == 2
