"""The delay before a crashed client restarts."""

from __future__ import annotations

from quorumkit.model.node_status import FAILED_AFTER
from quorumkit.node.process import CRASH_WINDOW, MAX_CRASHES, MAX_RESTART_DELAY, RestartPolicy


class Clock:
    """A clock that tests advance."""

    def __init__(self) -> None:
        self.now = 1000.0

    def __call__(self) -> float:
        return self.now


def die(restarts: RestartPolicy, clock: Clock, *, after: float, was_ready: bool) -> float:
    clock.now += after
    return restarts.died(ran_for=after, was_ready=was_ready)


def test_client_that_never_ran_backs_off_and_fails() -> None:
    restarts, clock = RestartPolicy(), Clock()
    pauses = []
    for number in range(1, 12):
        pauses.append(die(restarts, clock, after=1.0, was_ready=False))
        assert restarts.any
        assert restarts.failed is (number >= FAILED_AFTER)
    assert pauses[:4] == [0.1, 0.2, 0.4, 0.8]
    assert pauses[-1] == MAX_RESTART_DELAY


def test_synced_client_restarts_at_once() -> None:
    clock = Clock()
    restarts = RestartPolicy(clock)
    for _ in range(MAX_CRASHES):
        assert die(restarts, clock, after=4.0, was_ready=True) == 0.1
        assert not restarts.failed


def test_resynced_client_is_no_longer_failed() -> None:
    clock = Clock()
    restarts = RestartPolicy(clock)
    for _ in range(FAILED_AFTER):
        die(restarts, clock, after=1.0, was_ready=False)
    assert restarts.failed
    assert die(restarts, clock, after=5.0, was_ready=True) == 0.1
    assert not restarts.failed


def test_minute_of_uptime_resets_the_delay() -> None:
    restarts, clock = RestartPolicy(), Clock()
    for _ in range(5):
        die(restarts, clock, after=1.0, was_ready=False)
    assert die(restarts, clock, after=61.0, was_ready=False) == 0.1


def test_crash_loop_of_a_synced_client_backs_off_and_fails() -> None:
    clock = Clock()
    restarts = RestartPolicy(clock)
    pauses = [die(restarts, clock, after=2.0, was_ready=True) for _ in range(MAX_CRASHES + 8)]
    assert pauses[MAX_CRASHES - 1 : MAX_CRASHES + 2] == [0.1, 0.2, 0.4]
    assert pauses[-1] > 20
    assert restarts.failed


def test_long_crash_loop_stays_slowed_down() -> None:
    clock = Clock()
    restarts = RestartPolicy(clock)
    deaths = []
    while clock.now < 1000.0 + 20 * CRASH_WINDOW:
        pause = die(restarts, clock, after=2.0, was_ready=True)
        deaths.append(clock.now)
        clock.now += pause
    for first in deaths:
        assert sum(first <= other <= first + CRASH_WINDOW for other in deaths) <= 2 * MAX_CRASHES


def test_stable_client_restarts_at_once_again() -> None:
    clock = Clock()
    restarts = RestartPolicy(clock)
    for _ in range(MAX_CRASHES + 8):
        die(restarts, clock, after=2.0, was_ready=True)
    clock.now += CRASH_WINDOW
    assert die(restarts, clock, after=5.0, was_ready=True) == 0.1


def test_manual_start_resets_the_delay() -> None:
    clock = Clock()
    restarts = RestartPolicy(clock)
    for _ in range(MAX_CRASHES + 8):
        die(restarts, clock, after=2.0, was_ready=True)
    restarts.forget()
    assert not restarts.any
    assert die(restarts, clock, after=2.0, was_ready=True) == 0.1
