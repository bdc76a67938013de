"""Tells when validators that do not vote halt the chain, and when voting again is a risk."""

from __future__ import annotations

import json
import os
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from quorumkit.engines.bft.keys import LAST_HEIGHT, SIGNED, VALIDATOR, signing_state, skips_up_to
from quorumkit.engines.bft.light.light_client import Height
from quorumkit.engines.bft.recovery import halts, lost_votes
from quorumkit.engines.bft.recovery.halts import Survey
from quorumkit.errors import NodeError
from quorumkit.model.unknown_members import note_unknown_member

VOTING, SKIPPING = Height(8, 1), Height(8, 1, skips_up_to=10)


def survey(*validators, observer=None):
    """Returns the survey of node1. None stands for a validator that does not answer."""
    names = [f"node{number}" for number in range(1, len(validators) + 1)]
    heights = dict(zip(names, validators, strict=True)) | {"observer": observer}
    answers = {name: height for name, height in heights.items() if height}
    return Survey("node1", dict.fromkeys(names, 10), answers, {name: name for name in heights})


@pytest.mark.parametrize(
    ("skipping", "voting", "halted"),
    [(1, 0, True), (1, 1, True), (1, 2, True), (1, 3, False), (2, 2, True), (2, 5, False)],
)
def test_a_third_of_the_votes_halts_the_chain(skipping, voting, halted):
    assert survey(*[SKIPPING] * skipping, *[VOTING] * voting).is_halted == halted


def test_reason_names_the_height_the_validators_and_the_command():
    reason = survey(SKIPPING, VOTING, Height(8, 1, LAST_HEIGHT), VOTING).halt_reason()
    assert "height 9 needs the vote of node1, node3" in reason
    assert "quorumkit validators resume" in reason


def test_skipped_heights_that_others_have_decided_halt_nothing():
    assert not survey(SKIPPING, Height(10, 1)).is_halted


def test_silent_validator_and_any_node_that_is_ahead_are_risks():
    assert survey(SKIPPING, Height(7, 1)).risk() is None
    assert "no answer from node2" in survey(SKIPPING, None).risk()
    assert "behind observer" in survey(SKIPPING, VOTING, observer=Height(9, 1)).risk()


@pytest.mark.parametrize(
    ("content", "height"), [(signing_state(10), 10), (b'{"height": "10", "round": 0, "step": 3}', 0), (b"", 0)]
)
def test_only_a_record_that_the_node_program_wrote_skips_heights(tmp_path, content, height):
    (tmp_path / SIGNED).parent.mkdir(parents=True)
    (tmp_path / SIGNED).write_bytes(content)
    assert skips_up_to(tmp_path) == height


@pytest.mark.parametrize(("own", "is_halted"), [(288, True), (40, False)])
async def test_node_that_catches_up_does_not_judge_by_its_old_validators(monkeypatch, tmp_path, own, is_halted):
    (tmp_path / SIGNED).parent.mkdir(parents=True)
    (tmp_path / SIGNED).write_bytes(signing_state(290))
    monkeypatch.setattr(halts, "survey", AsyncMock(return_value=survey(Height(own, 1, 290), Height(288, 1))))
    monkeypatch.setattr(halts, "start_height", lambda _: 0)
    monkeypatch.setattr(halts, "lacks_recovery", AsyncMock(return_value=False))
    assert (await halts.voting_pause(tmp_path, None, own)).halts == is_halted
    halts.lacks_recovery.return_value = True
    assert not (await halts.voting_pause(tmp_path, None, own)).halts


def test_unproven_answer_is_a_risk():
    found = survey(SKIPPING, VOTING)
    assert "node2 is neither signed" in replace(found, unproven=found.powers.keys() - {found.own}).risk()


async def test_node_itself_refuses_to_resume_after_an_unknown_member_has_called(monkeypatch, tmp_path):
    monkeypatch.setattr(halts, "survey", AsyncMock(return_value=survey(SKIPPING)))
    note_unknown_member(tmp_path, "node5")
    with pytest.raises(NodeError, match="node5, which it does not know"):
        await halts.resume_voting(tmp_path, SimpleNamespace(name="node1"), force=False, dry_run=True)
    assert await halts.resume_voting(tmp_path, SimpleNamespace(name="node1"), force=True, dry_run=True)


@pytest.mark.parametrize(
    ("at", "own_vote", "peer", "is_lost"),
    [
        ("9/0/4", "nil-Vote", VOTING, True),
        ("9/0/4", "Vote{0}", VOTING, False),
        ("9/0/4", "nil-Vote", None, False),  # the peer may have it
        ("9/0/5", "nil-Vote", VOTING, False),  # the others have enough votes
        ("9/0/6", "nil-Vote", VOTING, False),  # it may sign its second vote
        ("9/1/4", "nil-Vote", VOTING, False),
    ],
)
async def test_vote_that_no_node_has_any_more_halts_the_chain(monkeypatch, tmp_path, at, own_vote, peer, is_lost):
    (tmp_path / SIGNED).parent.mkdir(parents=True)
    (tmp_path / SIGNED).write_text(json.dumps({"height": "9", "round": 0, "step": 2, "signature": "AA=="}))
    votes = [own_vote, "Vote{1}"]
    rounds = [{"round": number, "prevotes": votes, "precommits": votes} for number in (0, 1)]
    answer = {
        "round_state": {"height/round/step": at, "height_vote_set": rounds, "proposer": {"address": "node1"}},
        "validators": [{"address": "node1"}, {"address": "node2"}],
    }
    monkeypatch.setattr(lost_votes.CometRpc, "call", AsyncMock(return_value=answer))
    monkeypatch.setattr(lost_votes, "validator_address", str)
    monkeypatch.setattr(halts, "survey", AsyncMock(return_value=survey(VOTING, peer)))
    monkeypatch.setattr(halts, "start_height", lambda _: 0)
    monkeypatch.setattr(halts, "_lost_decision", AsyncMock(return_value=None))
    record = SimpleNamespace(identity=SimpleNamespace(further_keys={VALIDATOR: "node1"}))
    assert await halts.voting_pause(tmp_path, record, 8) is None, "it has just signed"
    os.utime(tmp_path / SIGNED, (0, 0))
    pause = await halts.voting_pause(tmp_path, record, 8)
    assert bool(pause and pause.halts and "validators resume" in pause.text) == is_lost
    if peer:
        assert await halts.resume_voting(tmp_path, record, force=False, dry_run=False) == (9 if is_lost else None)
        assert skips_up_to(tmp_path) == (8 if is_lost else 0)
