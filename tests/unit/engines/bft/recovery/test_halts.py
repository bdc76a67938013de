"""Tells when validators that do not vote halt the chain, and when voting again is a risk."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from quorumkit.engines.bft.cometbft_files import LAST_HEIGHT, SIGNED, signing_state, skips_up_to
from quorumkit.engines.bft.light.light_client import Height
from quorumkit.engines.bft.recovery import halts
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
