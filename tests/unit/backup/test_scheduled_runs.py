"""A node runs its scheduled backups, with a shell command in place of the job."""

import json
import shlex
from unittest.mock import AsyncMock, Mock

import psutil
import pytest
from filelock import FileLock

from quorumkit.backup import schedule
from quorumkit.backup.contents import RESTORED_COPY
from quorumkit.errors import RpcError
from quorumkit.model.backup_spec import BackupSpec
from quorumkit.model.node_keys import NODEKEY
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.problems import ProblemList
from quorumkit.util.commands import start
from quorumkit.util.tasks import background_tasks
from support.settings import SAMPLES
from support.waiting import until


def arrives(**fields):
    return f"echo {shlex.quote(json.dumps({'address': 'backups/first', **fields}))}"


class Runs:
    """One node of a network directory, and the jobs that it has started."""

    def __init__(self, directory, monkeypatch):
        status = NodeStatus("node1", 1, "validator", "running")
        self.node = Mock(directory=directory.node("node1"), status=status, problems=ProblemList(), probe=AsyncMock())
        self.node.record.backup = BackupSpec(**SAMPLES["backup"])
        self.validators = AsyncMock(return_value={"validators": [{"address": "a"}]})
        self.script, self.jobs = arrives(), []
        self.now = schedule.read_notes(directory).since
        monkeypatch.setattr(schedule, "time", Mock(time=lambda: self.now))
        monkeypatch.setattr(schedule, "validators_by", self.validators)
        monkeypatch.setattr(schedule, "start", self._start)
        monkeypatch.setattr(schedule, "_INTERVAL", 0.01)

    async def _start(self, command, **options):
        self.jobs.append(await start(["sh", "-c", self.script], **options))
        return self.jobs[-1]

    async def starts_job(self):
        before = len(self.jobs)
        await schedule._back_up_if_due(self.node, self.node.record.backup)
        return len(self.jobs) > before

    @property
    def problems(self):
        return {each.code: str(each) for each in self.node.problems.all}


@pytest.fixture
def runs(generated, monkeypatch):
    return Runs(generated, monkeypatch)


async def test_new_keys_new_validators_and_the_schedule_each_cause_one_backup(runs, generated):
    for change in (
        lambda: None,
        lambda: (generated.node("node2") / NODEKEY).write_text("1" * 64),
        lambda: runs.validators.return_value["validators"].append({"address": "b"}),
        lambda: setattr(runs, "now", runs.node.status.next_backup),
    ):
        change()
        assert [await runs.starts_job(), await runs.starts_job()] == [True, False]
        assert (runs.node.status.last_backup, runs.problems) == (runs.now, {})
    assert runs.node.probe.await_count == 4


async def test_backup_waits_for_the_chain_the_client_and_another_nodes_backup(runs, generated):
    runs.node.status.state = "syncing"
    assert not await runs.starts_job()
    runs.node.status.state, runs.validators.side_effect = "stalled", RpcError("not reachable")
    assert not await runs.starts_job()
    runs.validators.side_effect = None
    with FileLock(generated.state / "backups.lock"):
        assert not await runs.starts_job()
    assert await runs.starts_job()


@pytest.mark.parametrize(
    ("script", "words"),
    [
        ("echo the store is full >&2; exit 1", "(the store is full): the node tries again"),
        (f"echo a key is missing >&2; exit {schedule.DAMAGED}", "(a key is missing): repair the node"),
        ("kill -9 $$", "its process ended with -9"),
    ],
)
async def test_failure_is_a_problem_until_a_backup_arrives(runs, script, words):
    runs.script = script
    assert [await runs.starts_job(), await runs.starts_job()] == [True, False]
    assert words in runs.problems["backup_failed"]
    assert runs.node.status.last_backup is None
    runs.script, runs.now = arrives(), runs.now + 5
    assert (await runs.starts_job(), runs.problems) == (True, {})


async def test_copy_that_takes_over_makes_a_backup_at_once(runs):
    (mark := runs.node.directory / RESTORED_COPY).write_text("drill")
    runs.script = arrives(address="backups/drill/first", is_apart=True, spared=["old"])
    assert [await runs.starts_job(), await runs.starts_job()] == [True, False]
    assert "go to backups/drill:" in runs.problems["backups_apart"]
    mark.unlink()
    runs.script = arrives(spared=["old"])
    assert (await runs.starts_job(), runs.problems) == (True, {})
    assert sum("is never deleted" in call.args[1] for call in runs.node.log.call_args_list) == 1


async def test_hung_job_becomes_overdue_and_ends_with_the_node(runs, tmp_path, monkeypatch):
    monkeypatch.setattr(schedule, "_STOP_TIMEOUT", 0.01)
    runs.script = f"trap '' TERM; touch {tmp_path}/hangs; exec sleep 100"
    backups = schedule.ScheduledBackups()
    backups.attach(runs.node)
    async with background_tasks(backups.run()):
        await until((tmp_path / "hangs").exists)
        assert runs.problems == {}
        runs.now += 3601
        await until(lambda: "backup_overdue" in runs.problems)
    (job,) = runs.jobs
    await until(lambda: not psutil.pid_exists(job.pid))
