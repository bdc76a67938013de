"""The release times and timestamps of blocks."""

from __future__ import annotations

import itertools
import math
import random

import pytest

from quorumkit.engines.bft.bridge.proposal import (
    AHEAD,
    BEHIND,
    PATIENT,
    UNSURE,
    Instant,
    NetworkClock,
    Released,
    acceptable_timestamps,
    build_lead,
    chosen_timestamp,
    release_mark,
    release_time,
    too_far_ahead,
)
from quorumkit.engines.bft.cometbft_config import propose_timeout

NOW = Instant(wall=1_000_000.0, steady=500.0)


def synced_clock(network: float = NOW.wall) -> NetworkClock:
    """Returns a clock that knows that the network time is `network`."""
    clock = NetworkClock()
    clock.learn(network, NOW)
    return clock


def at(seconds: float) -> Instant:
    return Instant(NOW.wall + seconds, NOW.steady + seconds)


def test_next_block_is_due_one_period_after_the_last_mark() -> None:
    last = Released(mark=NOW.wall - 0.030, seen=NOW)
    assert release_time(last, parent=0, period=1, clock=synced_clock(), now=at(0.1)) == pytest.approx(
        NOW.steady + 0.970
    )


def test_late_block_is_due_now() -> None:
    last = Released(mark=NOW.wall, seen=NOW)
    assert release_time(last, parent=0, period=1, clock=synced_clock(), now=at(7)) == NOW.steady + 7


def test_after_a_start_a_block_is_due_at_once() -> None:
    assert release_time(None, parent=0, period=1, clock=NetworkClock(), now=NOW) == NOW.steady


@pytest.mark.parametrize("wrong", [-30.0, 30.0, -1e9, 1e9, -NOW.wall])
def test_impossible_mark_is_ignored(wrong: float) -> None:
    last = Released(mark=NOW.wall + wrong, seen=NOW)
    assert release_time(last, parent=0, period=1, clock=synced_clock(), now=at(0.1)) == NOW.steady + 1


def test_clock_change_while_waiting_has_no_effect() -> None:
    last = Released(mark=NOW.wall - 0.030, seen=NOW)
    now = Instant(NOW.wall - 3_600, NOW.steady + 0.1)
    assert release_time(last, parent=0, period=1, clock=synced_clock(), now=now) == pytest.approx(NOW.steady + 0.970)


@pytest.mark.parametrize("period", [1, 5])
@pytest.mark.parametrize(("mark_ahead", "parent_ahead"), [(0.0, 30), (0.45, 0), (0.45, 30)])
def test_times_that_are_ahead_delay_a_block_but_fail_no_round(period, mark_ahead, parent_ahead):
    last, parent = Released(mark=NOW.wall + mark_ahead, seen=NOW), math.floor(NOW.wall) + parent_ahead
    delay = release_time(last, parent=parent, period=period, clock=synced_clock(), now=NOW) - NOW.steady
    assert period < delay < propose_timeout(period, 4) - 0.15


def test_mark_keeps_the_pace_for_slightly_late_blocks() -> None:
    assert release_mark(NOW.steady - 0.1, NOW, 1) == pytest.approx(NOW.wall - 0.1)
    assert release_mark(NOW.steady - 0.6, NOW, 1) == NOW.wall


def test_larger_blocks_start_building_earlier() -> None:
    assert build_lead(0, 1) < build_lead(1_000, 1) < build_lead(10**9, 1) <= 0.5


def simulated(offsets: list[float], blocks: int, period: float = 1.0, jitter: float = 0.02) -> list[tuple[float, int]]:
    """Returns the real release times and the timestamps of blocks.

    The validators propose in turn, their clocks are off by `offsets`, and each proposal arrives within `jitter`
    seconds.
    """
    chance = random.Random(1)
    clocks = [NetworkClock() for _ in offsets]
    last: list[Released | None] = [None] * len(offsets)
    signed: list[Instant | None] = [None] * len(offsets)
    now, parent, block_time = 1_000_000.4, 1_000_000, 1_000_000.4
    found = []
    for number in range(blocks):
        turn = number % len(offsets)
        instants = [Instant(now + offset, now - 900_000) for offset in offsets]
        for clock, was in zip(clocks, signed, strict=True):
            clock.learn(block_time, was)
        release = max(
            now, release_time(last[turn], parent=parent, period=period, clock=clocks[turn], now=instants[turn]) + 9e5
        )
        moment = Instant(release + offsets[turn], release - 900_000)
        stamp = chosen_timestamp(parent, block_time, clocks[turn], moment, seen=0)
        for index, clock in enumerate(clocks):
            if index != turn and number > 1:
                there = Instant(release + offsets[index], release - 900_000)
                times = acceptable_timestamps(parent, block_time, clock, there, seen=0)
                assert times.earliest <= stamp <= times.latest, (number, index)
        for index, offset in enumerate(offsets):
            seen = release + chance.uniform(0, jitter)
            last[index] = Released(release + offsets[turn], Instant(seen + offset, seen - 900_000))
        now = release + 0.06
        signed = [Instant(now + offset, now - 900_000) for offset in offsets]
        # CometBFT: the median of those that signed, each at least a millisecond after the block that it signs.
        times_signed = sorted(max(now + offset, block_time + 0.001) for offset in offsets)
        block_time, parent = times_signed[len(offsets) // 2], stamp
        found.append((release, stamp))
    return found


def test_pace_is_exact() -> None:
    blocks = simulated([0.0] * 4, 400)
    steps = [after - before for (before, _), (after, _) in itertools.pairwise(blocks[8:])]
    assert max(abs(step - 1) for step in steps) < 0.020
    assert blocks[-1][0] - blocks[8][0] == pytest.approx(391, abs=0.1)


def test_timestamps_follow_real_time() -> None:
    assert all(-1.5 < stamp - released < 1.1 for released, stamp in simulated([0.0, 0.01, -0.01, 0.02], 400)[8:])


@pytest.mark.parametrize("offsets", [[0, 0, 0, 30], [0, 0, 0, -30], [0, 0, -30, 30], [0, 0, 0, 0.4], [0, 0, 0.4, 0.4]])
def test_wrong_minority_clocks_change_neither_pace_nor_block_time(offsets: list[float]) -> None:
    """`simulated` asserts that all validators accept every proposal."""
    blocks = simulated(offsets, 400)
    assert (blocks[-1][0] - blocks[100][0]) / 299 == pytest.approx(1, abs=0.03)
    median = sorted(offsets)[len(offsets) // 2]
    assert all(-2 < stamp - released - median < 2 for released, stamp in blocks[100:])


def test_evenly_split_clocks_follow_one_half() -> None:
    blocks = simulated([0, 0, 30, 30], 200)
    assert all(28 < stamp - released < 32 for released, stamp in blocks[50:])


def test_timestamps_accepted_with_known_network_time() -> None:
    now = NOW.wall
    times = acceptable_timestamps(int(now) - 3_600, now - 3_000, synced_clock(), NOW, seen=0)
    assert (times.earliest, times.latest) == (now - BEHIND, now + AHEAD)


def test_timestamp_never_precedes_consensus_time_or_parent() -> None:
    now = int(NOW.wall)
    assert acceptable_timestamps(now - 1, now - 5.0, synced_clock(), NOW, seen=0).earliest == now
    assert acceptable_timestamps(now - 20, now - 5.5, synced_clock(), NOW, seen=0).earliest == now - 6


def test_freshly_started_node_accepts_a_wider_range() -> None:
    times = acceptable_timestamps(0, 0.0, NetworkClock(), NOW, seen=0)
    assert (times.earliest, times.latest) == (NOW.wall - BEHIND - UNSURE, NOW.wall + AHEAD + UNSURE)


def test_timestamp_is_valid_after_failed_rounds() -> None:
    """On a busy machine a height took minutes: some validators had seen three proposals, others fewer."""
    parent, block_time = int(NOW.wall) - 100, NOW.wall - 99
    stamp = chosen_timestamp(parent, block_time, synced_clock(), NOW, seen=PATIENT)
    times = acceptable_timestamps(parent, block_time, synced_clock(), NOW, seen=PATIENT - 1)
    assert times.earliest <= stamp <= times.latest


def test_earliest_timestamp_is_always_accepted_after_failed_rounds() -> None:
    """Otherwise wrong clocks could halt the chain."""
    for network in (NOW.wall - 1e6, NOW.wall + 1e6):
        clock = synced_clock(network)
        stamp = chosen_timestamp(999_000, 999_500.0, clock, NOW, seen=2 * PATIENT)
        times = acceptable_timestamps(999_000, 999_500.0, clock, NOW, seen=PATIENT)
        assert stamp == 999_500
        assert times.earliest <= stamp <= times.latest


def test_one_failed_proposal_does_not_backdate_the_next() -> None:
    now = NOW.wall
    assert chosen_timestamp(int(now) - 3_600, now - 3_000, synced_clock(), NOW, seen=1) == now


def test_network_time_follows_the_monotonic_clock() -> None:
    clock = synced_clock(NOW.wall + 30)
    assert clock.at(Instant(wall=5.0, steady=NOW.steady + 10)) == NOW.wall + 40


HOURS = 7_200.0


def judged(block_time: float, *, parent: float = NOW.wall - 1, clock: NetworkClock, seen: int = 0) -> float | None:
    return too_far_ahead(block_time, int(parent), clock, NOW, seen=seen, members=7)


def test_corrected_clocks_do_not_halt_the_chain() -> None:
    """All clocks were two hours fast, and the last votes carry that time."""
    ahead = NOW.wall + HOURS
    assert judged(ahead + 1, parent=ahead, clock=NetworkClock()) is None  # a node that was started again
    # no block for ten minutes, on demand
    assert judged(ahead + 600, parent=ahead, clock=synced_clock(ahead + 600)) is None


def test_few_fast_clocks_do_not_push_the_chain_ahead() -> None:
    for clock in (synced_clock(), NetworkClock()):
        assert judged(NOW.wall + HOURS, clock=clock) == HOURS
        assert judged(NOW.wall + HOURS, clock=clock, seen=6) == HOURS
        assert judged(NOW.wall + 59, clock=clock) is None


def test_time_that_all_proposers_observed_is_accepted() -> None:
    assert judged(NOW.wall + HOURS, clock=synced_clock(), seen=7) is None
