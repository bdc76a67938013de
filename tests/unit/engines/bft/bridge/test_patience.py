"""The time that a validator gives to proposers."""

from __future__ import annotations

import pytest

from quorumkit.engines.bft.bridge.patience import Patience, configured_timeout
from quorumkit.engines.bft.cometbft_config import config_of, longest_timeout, propose_timeout
from quorumkit.engines.bft.paths import CONFIG
from quorumkit.model.spec_file import parse_spec
from support.samples import planned

TIMEOUT = propose_timeout(1.0, 4)
LONGEST_DELAY = longest_timeout(1.0, 0) - TIMEOUT


def delays(waits, *, own=lambda height: height % 4 == 0, period=1.0, nodes=4, has_block=True):
    """Returns the delay before each height from 0 on, among four validators. `waits` are the seconds from the end of a
    height to the next proposal; None if the node gets a height without its proposal."""
    patience, now, found = Patience(period, propose_timeout(period, nodes)), 0.0, []
    for height, wait in enumerate(waits):
        found.append(patience.delay_after(height - 1, now, has_block=has_block, validators=4))
        if own(height):
            patience.note_own_turn(height, now)
        if wait is not None:
            patience.note_proposal(height, now + wait)
        now += 10
    return found


def test_chain_at_its_pace_is_never_delayed():
    assert not any(delays([0.95] * 12))


def test_turn_of_an_absent_validator_takes_only_the_short_timeout():
    assert TIMEOUT <= 1.5
    assert not any(delays([0.95, 0.95, TIMEOUT + 0.3, 0.95] * 3))


def test_slow_proposals_get_the_longest_timeout_and_the_next_proposer_starts_at_once():
    assert delays([1.39, *[2.0] * 8])[2:] == pytest.approx([*[LONGEST_DELAY] * 2, 0, *[LONGEST_DELAY] * 3, 0])


def test_proposals_that_are_too_slow_for_the_first_round_count_too():
    assert delays([TIMEOUT + 2.0] * 2)[1] == pytest.approx(LONGEST_DELAY)


@pytest.mark.parametrize("round_trip", [0.02, 0.3, 0.5])
def test_delay_ends_with_the_slow_proposals_although_it_holds_back_later_ones(round_trip):
    patience, found = Patience(1.0, TIMEOUT), []
    for height in range(40):
        found.append(patience.delay_after(height - 1, 10.0 * height, has_block=True, validators=4))
        if height % 4 == 0:
            patience.note_own_turn(height, 10.0 * height)
        patience.note_proposal(height, 10.0 * height + (1.39 if height == 0 else max(0.95, found[-1] + round_trip)))
    assert found[1] > 0.7
    assert not any(found[20:])


@pytest.mark.parametrize("wait", [1.45, 1.8, 2.1])
def test_no_round_fails_once_proposals_are_known_to_be_slow(wait):
    found = delays([1.39, *[wait] * 20])
    assert all(TIMEOUT + delay > wait for height, delay in enumerate(found) if height % 4)


@pytest.mark.parametrize("had_proposal", [False, True])
def test_proposal_in_a_later_round_is_not_taken_for_the_own_turn(had_proposal):
    patience = Patience(1.0, TIMEOUT)
    patience.note_own_turn(3, 0.0)
    patience.delay_after(3, 0.0, has_block=True, validators=4)
    if had_proposal:
        patience.note_proposal(4, 1.39)
    patience.note_own_turn(4, 2.0)
    patience.note_proposal(4, 4.0)
    patience.note_own_turn(7, 20.0)
    assert patience.delay_after(7, 30.0, has_block=True, validators=4) > 0


def test_node_that_catches_up_is_not_delayed():
    assert delays([1.39, None, None, None])[2:] == [0, 0]


@pytest.mark.parametrize(
    "case",
    [{"own": lambda height: False}, {"nodes": 3}, {"period": 0.0}, {"has_block": False}],
    ids=lambda case: next(iter(case)),
)
def test_observers_small_networks_and_sleeping_chains_need_no_delay(case):
    assert not any(delays([1.39] * 8, **case))


@pytest.mark.parametrize(
    ("text", "timeout"), [('[consensus]\ntimeout_propose = "1400ms"', 1.4), ("[consensus]", None), ("[cons", None)]
)
def test_timeout_is_the_one_in_the_configuration(tmp_path, text, timeout):
    assert configured_timeout(tmp_path) is None
    (tmp_path / CONFIG).parent.mkdir(parents=True)
    (tmp_path / CONFIG).write_text(text)
    assert configured_timeout(tmp_path) == timeout


@pytest.mark.parametrize(("validators", "timeout"), [(3, 2.5), (4, 1.4)])
def test_only_a_network_that_can_spare_a_validator_gets_the_short_timeout(tmp_path, validators, timeout):
    network = planned(parse_spec({"name": "bank", "nodes": {"validators": validators}}))
    (tmp_path / CONFIG).parent.mkdir(parents=True)
    (tmp_path / CONFIG).write_bytes(config_of(network, network.nodes[0]))
    assert configured_timeout(tmp_path) == timeout
