"""When a node makes a scheduled backup, and what it reports."""

from __future__ import annotations

import contextlib
from dataclasses import replace
from datetime import UTC, datetime

from quorumkit.backup import schedule
from quorumkit.backup.schedule import Arrival, Notes
from quorumkit.model.backup_spec import BackupSpec
from quorumkit.node.log import Sinks
from quorumkit.node.node import Node
from support.settings import SAMPLES

NIGHTLY = BackupSpec(**SAMPLES["backup"])
TWO = datetime(2026, 1, 1, 2, tzinfo=UTC).timestamp()
HOUR, DAY = 3600, 86400
MADE = Notes(since=TWO - DAY, made=TWO + 1, covers="keys")


def codes(notes, now):
    return [problem.code for problem in notes.problems(NIGHTLY, now)]


def test_backup_is_made_at_first_on_schedule_and_after_a_change():
    assert Notes(since=TWO).wants_backup(NIGHTLY, "keys", TWO)
    assert not MADE.wants_backup(NIGHTLY, "keys", TWO + DAY - 1)
    assert MADE.wants_backup(NIGHTLY, "keys", TWO + DAY)
    assert MADE.wants_backup(NIGHTLY, "keys", TWO + DAY + 5 * HOUR), "the node was down at two"
    assert MADE.wants_backup(NIGHTLY, "new keys", TWO + 2)
    assert MADE.wants_backup(NIGHTLY, "keys", TWO - DAY), "the clock was set back"


def test_schedule_may_be_a_name_of_cron():
    assert BackupSpec(**SAMPLES["backup"], schedule="@daily").next_time(TWO) == TWO + 22 * HOUR


def test_failed_backup_is_tried_again_at_least_every_quarter_of_an_hour():
    failed = replace(MADE, failure="full", failures=1, failed=TWO + HOUR)
    assert [failed.wants_backup(NIGHTLY, "keys", failed.failed + after) for after in (4, 5)] == [False, True]
    failed = replace(failed, failures=5000)
    assert [failed.wants_backup(NIGHTLY, "keys", failed.failed + after) for after in (899, 900)] == [False, True]


def test_failed_and_overdue_backups_are_problems():
    assert codes(MADE, TWO + DAY + HOUR) == []
    assert codes(MADE, TWO + DAY + HOUR + 1) == ["backup_overdue"]
    assert codes(replace(MADE, seconds=HOUR), TWO + DAY + 2 * HOUR) == [], "a long chain takes longer"
    assert codes(Notes(since=TWO, failure="full"), TWO + DAY) == ["backup_failed", "backup_overdue"]
    assert codes(replace(MADE, arrival=Arrival(not_deleted="refused")), TWO + 2) == ["backups_not_deleted"]


async def test_node_that_waits_for_its_admission_has_no_problem_with_backups(tmp_path):
    with contextlib.closing(Sinks(tmp_path / "logs")) as logs:
        node = Node(tmp_path / "node", override=None, log=logs.sink("node", alone=False), changed=lambda: None)
        node.network = "ledger"  # the exchange knows the name before there is a record
        assert (schedule._report(node), node.problems.all) == (None, [])
