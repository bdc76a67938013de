"""A node's processes as one group, with small Python programs in it."""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import psutil
import pytest

from quorumkit.engines.process_spec import MARK, HttpReadinessProbe, PartSpec, ProcessSpec, TaskContext, TaskSpec
from quorumkit.errors import EngineError, NodeError, RestartNeededError
from quorumkit.node import process as restarts
from quorumkit.node.group import Group, GroupExit, TaskServices
from quorumkit.node.log import ErrorReporter
from support import fake_engine
from support.fake_engine.engine import process, task
from support.logs import Log
from support.waiting import until


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(restarts, "ALONE_FIRST_RESTART_DELAY", 0.01)
    fake_engine.register(monkeypatch)


def one(name: str, *after: str, **fields: Any) -> ProcessSpec:
    return process(name, *after, python=sys.executable, **fields)


def killed(log: Log) -> set[str]:
    """Returns the processes that had to be killed. Their timeout depends on the machine's load."""
    return {
        match[1] for line in log.lines if (match := re.search(r"the (\w+) did not end in \S+ s and is killed", line))
    }


def three(**fields: Any) -> Sequence[PartSpec]:
    """Returns three parts; the part that the others need is listed last."""
    return [one("c", "b"), one("b", "a"), one("a", **fields)]


class Running:
    """A group with its log and its reported errors."""

    def __init__(self, directory: Path, specs: Sequence[PartSpec]) -> None:
        self.directory = directory
        self.log = Log()
        self.reporter: list[str | None] = []
        self.figures: dict[str, Any] = {}
        services = TaskServices(lambda: pytest.fail("nobody asks"), self.figures.__setitem__)
        reporter = ErrorReporter(self.log, self.reporter.append)
        self.group = Group(specs, directory, self.log, reporter, main="c", services=services)
        self.life: asyncio.Task[GroupExit]

    @property
    def events(self) -> list[str]:
        path = self.directory / "events"
        return path.read_text().splitlines() if path.exists() else []

    def is_ready(self, name: str) -> bool:
        return self.group[name].ready.is_set()

    def kill(self, name: str) -> None:
        os.kill(self.group.pids[name], signal.SIGKILL)

    async def ending(self) -> GroupExit:
        async with asyncio.timeout(60):
            return await asyncio.shield(self.life)


@contextlib.asynccontextmanager
async def running_group(directory: Path, specs: Sequence[PartSpec]) -> AsyncIterator[Running]:
    """Runs the group during the block, then stops it and checks that no process is left."""
    running = Running(directory, specs)
    running.life = asyncio.create_task(running.group.run())
    try:
        async with asyncio.timeout(90):
            yield running
    finally:
        pids = running.group.pids.values()
        running.group.stop()
        await asyncio.wait([running.life])
        assert not running.group.pids
        assert not any(map(is_alive, pids))


def is_alive(pid: int) -> bool:
    try:
        return psutil.Process(pid).status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


async def test_parts_start_in_order_and_stop_in_reverse(tmp_path: Path) -> None:
    async with running_group(tmp_path, three()) as running:
        await until(lambda: running.is_ready("c"))
        assert set(running.group.pids) == {"a", "b", "c"}
        running.group.stop()
        assert await running.ending() == GroupExit("stopped")
    assert running.events == ["start a", "start b", "start c", "end c", "end b", "end a"]
    assert "a: hello" in running.log.lines


async def test_exit_stops_the_whole_group(tmp_path: Path) -> None:
    async with running_group(tmp_path, three()) as running:
        await until(lambda: running.is_ready("c"))
        running.kill("b")
        assert await running.ending() == GroupExit("its b: killed by SIGKILL")
    assert running.events[3:] == ["end c", "end a"]


async def test_clients_exit_reason_is_the_nodes(tmp_path: Path) -> None:
    async with running_group(tmp_path, three()) as running:
        await until(lambda: running.is_ready("c"))
        running.kill("c")
        assert await running.ending() == GroupExit("killed by SIGKILL")


async def test_logged_exit_reason_is_reported(tmp_path: Path) -> None:
    (tmp_path / "b.does").write_text("dies")

    async with running_group(tmp_path, three()) as running:
        assert await running.ending() == GroupExit("its b: it dies")
    assert running.events == ["start a", "start b", "end a"]


async def test_part_that_restarts_alone_leaves_the_others_running(tmp_path: Path) -> None:
    async with running_group(tmp_path, three(restarts_alone=True)) as running:
        await until(lambda: running.is_ready("c"))
        before = running.group.pids
        running.kill("a")
        await until(lambda: running.group.pids.get("a") not in (None, before["a"]))
        assert running.group.pids | {"a": 0} == before | {"a": 0}
        assert not running.life.done()
    assert "the a ended with -9; next start in 0.01 s" in running.log


async def test_process_that_keeps_exiting_before_it_is_ready_is_given_up(tmp_path: Path) -> None:
    (tmp_path / "a.does").write_text("dies")

    async with running_group(tmp_path, three(restarts_alone=True)) as running:
        with pytest.raises(NodeError, match=r"the a .* before it is ready: it dies") as caught:
            await running.ending()
        assert caught.value.hint == "see its lines in the log"
    assert running.events == ["start a"] * restarts.ALONE_MAX_CRASHES


async def test_process_that_ignores_sigterm_is_killed(tmp_path: Path) -> None:
    (tmp_path / "b.does").write_text("stubborn")

    async with running_group(tmp_path, [one("c", "b"), one("b", "a", stop_timeout=0.1), one("a")]) as running:
        await until(lambda: running.is_ready("c"))
    assert killed(running.log) == {"b"}
    assert running.events[3:] == ["end c", "end a"]


async def test_stop_during_a_start_works(tmp_path: Path) -> None:
    (tmp_path / "a.does").write_text("unready")

    async with running_group(tmp_path, three()) as running:
        await until(lambda: running.events)
        running.group.stop()
        assert await running.ending() == GroupExit("stopped before its a was ready")
    assert running.events == ["start a", "end a"]


async def test_stop_before_the_start_starts_nothing(tmp_path: Path) -> None:
    async with running_group(tmp_path, three()) as running:
        running.group.stop()
        assert (await running.ending()).reason == "stopped before it started"
    assert running.events == []


@pytest.mark.parametrize("pause", [0, 0.001, 0.005, 0.02, 0.05])
async def test_stop_at_any_moment_leaves_nothing_behind(tmp_path: Path, pause: float) -> None:
    async with running_group(tmp_path, three()) as running:
        await asyncio.sleep(pause)
        running.group.stop()
        assert (await running.ending()).reason.startswith("stopped")


async def test_process_that_is_never_ready_is_given_up(tmp_path: Path) -> None:
    (tmp_path / "a.does").write_text("unready")

    # On a busy machine it may be stopped before it has logged an event.
    async with running_group(tmp_path, three(ready_timeout=0.5)) as running:
        with pytest.raises(NodeError, match=r"the a was not ready in 0\.5 s"):
            await running.ending()
    assert {"start a", "end a"}.issuperset(running.events)


async def test_exit_code_of_a_short_process_is_not_lost(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The code is lost if the process is polled beside asyncio."""
    monkeypatch.setattr(subprocess.Popen, "poll", lambda _: pytest.fail("polled"))

    async with running_group(tmp_path, three()) as running:
        await until(lambda: running.is_ready("c"))
        running.group.reload()
        running.group.stop()
        assert await running.ending() == GroupExit("stopped")


async def test_process_that_logs_a_hang_is_stopped(tmp_path: Path) -> None:
    """As CometBFT does when it cannot write a decided block."""

    hang_detection = {"exit_reason": lambda line: f"it says {line}", "is_hang_message": lambda line: line == "hello"}
    async with running_group(tmp_path, [one("c", "b"), one("b", "a", **hang_detection), one("a")]) as running:
        with pytest.raises(NodeError, match="its b has stopped working: it says hello"):
            await running.ending()
    assert running.events[-1] == "end a"


async def test_reload_signals_only_processes_that_support_it(tmp_path: Path) -> None:
    async with running_group(tmp_path, [one("c", "b"), one("b", "a", reload=None), one("a")]) as running:
        await until(lambda: running.is_ready("c"))
        running.group.reload()
        await until(lambda: len(running.events) == 5)
    assert sorted(running.events[3:5]) == ["reload a", "reload c"]


async def test_log_line_of_any_length_is_harmless(tmp_path: Path) -> None:
    (tmp_path / "a.does").write_text("chatter")

    async with running_group(tmp_path, three()) as running:
        await until(lambda: running.is_ready("c"))
    assert " more bytes" in next(line for line in running.log.lines if line.startswith("a: xxx"))


async def test_log_reader_continues_after_an_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorumkit.node.log.FIRST_PAUSE", 0.01)
    calls = 0

    def fails_once(line: str) -> None:
        nonlocal calls
        calls += 1
        if calls == 1:
            raise ValueError("no such line")

    async with running_group(tmp_path, [one("c", "b", exit_reason=fails_once), one("b", "a"), one("a")]) as running:
        await until(lambda: calls >= 2)
        assert not running.life.done()
    assert running.reporter[0] == "the log of its c: ValueError: no such line"


async def test_command_that_cannot_run_is_reported(tmp_path: Path) -> None:
    async with running_group(tmp_path, [ProcessSpec("c", ("/nowhere",))]) as running:
        with pytest.raises(EngineError, match=r"/nowhere: cannot be run \(No such file or directory\)"):
            await running.ending()


async def test_part_that_restarts_alone_and_cannot_run_is_given_up(tmp_path: Path) -> None:
    spec = ProcessSpec("c", ("/nowhere",), restarts_alone=True, ready=HttpReadinessProbe(Path("c.ipc")))
    async with running_group(tmp_path, [spec]) as running:
        with pytest.raises(NodeError, match=r"the c .* before it is ready: /nowhere: cannot be run"):
            await running.ending()
    assert "the c /nowhere: cannot be run" in running.log


async def test_stop_does_not_wait_for_the_next_restart(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorumkit.node.log.FIRST_PAUSE", 1000.0)
    (tmp_path / "left").mkdir()

    async with running_group(tmp_path, three(restarts_alone=True, unlink_first=(Path("left"),))) as running:
        await until(lambda: running.reporter)
        assert str(running.reporter[0]).startswith("the supervision of its a: ")
        running.group.stop()
        assert await running.ending() == GroupExit("stopped before its a was ready")


async def test_leftover_child_processes_are_stopped(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A wrapper that did not `exec` its program exited, and the node hung: the program still held the output."""
    monkeypatch.setattr("quorumkit.node.process._OUTPUT_TIMEOUT", 0.2)
    script = 'sleep 300 & echo $! > left; echo "c is ready"; wait'

    async with running_group(tmp_path, [one("c", argv=("/bin/sh", "-c", script))]) as running:
        await until(lambda: running.is_ready("c") and (tmp_path / "left").read_text().strip())
        running.kill("c")
        assert await running.ending() == GroupExit("killed by SIGKILL")
        await until(lambda: not is_alive(int((tmp_path / "left").read_text())))
    assert "the c left a child process behind" in running.log


async def test_refusal_stops_the_group_and_is_reported(tmp_path: Path) -> None:
    async with running_group(tmp_path, three()) as running:
        await until(lambda: running.is_ready("c"))
        running.group.refuse("it is on another chain")
        running.group.refuse("and more")
        assert await running.ending() == GroupExit("it is on another chain")
    assert running.events[3:] == ["end c", "end b", "end a"]


async def test_processes_without_a_probe_and_external_processes(tmp_path: Path) -> None:
    specs = [one("c", "b"), one("b", "a", ready=None), one("a", ready=None, is_external=True)]
    async with running_group(tmp_path, specs) as running:
        await until(lambda: len(running.events) == 2)
        assert set(running.group.pids) == {"b", "c"}
    assert sorted(running.events[:2]) == ["start b", "start c"]


async def test_environment_and_working_directory_follow_the_spec(tmp_path: Path) -> None:
    argv = ("/bin/sh", "-c", f"echo $COLOUR ${MARK} > seen; pwd >> seen; exit 3")
    async with running_group(tmp_path, [ProcessSpec("c", argv, environment={"COLOUR": "red"})]) as running:
        assert await running.ending() == GroupExit("exit code 3")
    assert (tmp_path / "seen").read_text().split() == ["red", "c", str(tmp_path)]


def with_task(**fields: Any) -> Sequence[PartSpec]:
    """Returns parts with a task between two processes."""
    return [one("c", "b"), task("b", "a", **fields), one("a")]


async def test_task_is_a_part_of_the_group(tmp_path: Path) -> None:
    async with running_group(tmp_path, with_task()) as running:
        await until(lambda: running.is_ready("c"))
        assert set(running.group.pids) == {"a", "c"}
        running.group.reload()
        running.group.stop()
        assert await running.ending() == GroupExit("stopped")
    assert [event for event in running.events if "reload" not in event] == [
        "start a",
        "start b",
        "start c",
        "end c",
        "end b",
        "end a",
    ]
    assert any(line.endswith("] quorumkit: b: hello") for line in running.log.lines)
    assert running.figures == {"answers": 42}


@pytest.mark.parametrize(
    ("does", "ending"),
    [
        ("dies", GroupExit("its b: it dies (let it)")),
        ("fails", GroupExit("its b: ValueError: no such value")),
        ("restarts", GroupExit("its b: it must begin anew", restarts_at_once=True)),
        ("returns", GroupExit("its b: it ended unexpectedly")),
    ],
)
async def test_task_that_returns_stops_the_group(tmp_path: Path, does: str, ending: GroupExit) -> None:
    (tmp_path / "b.does").write_text(does)

    async with running_group(tmp_path, with_task()) as running:
        assert await running.ending() == ending
    assert running.events == ["start a", "start b", "end a"]
    assert running.reporter == (["its b: ValueError: no such value"] if does == "fails" else [])
    assert ("in run" in running.log) is (does == "fails")  # the traceback


async def test_planned_restart_stops_in_order_and_leaves_the_client_its_time(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quorumkit.node.group.ORPHANS_STOP_TIMEOUT", 0.2)
    (tmp_path / "d.does").write_text("stubborn")
    slow_end = (
        "trap 'sleep 0.5; echo end c >>events; exit' TERM INT; echo start c >>events; while sleep 0.02; do :; done"
    )
    wanted = asyncio.Event()

    async def restart(context: TaskContext) -> None:
        context.ready()
        await wanted.wait()
        raise RestartNeededError("it must begin anew")

    async def note_end(context: TaskContext) -> None:
        context.ready()
        try:
            await asyncio.Event().wait()
        finally:
            context.publish("running at the end of b", set(running.group.pids))

    specs = [
        TaskSpec("a", restart),
        ProcessSpec("c", ("/bin/sh", "-c", slow_end), after=("a",)),
        TaskSpec("b", note_end, after=("c",)),
        one("d", "b"),
    ]
    async with running_group(tmp_path, specs) as running:
        await until(lambda: running.is_ready("d") and "start c" in running.events)
        wanted.set()
        assert await running.ending() == GroupExit("its a: it must begin anew", restarts_at_once=True)
    assert running.figures == {"running at the end of b": {"c"}}
    assert (killed(running.log), running.events[-1]) == ({"d"}, "end c")


async def test_task_that_is_never_ready_is_given_up(tmp_path: Path) -> None:
    (tmp_path / "b.does").write_text("unready")

    async with running_group(tmp_path, with_task(ready_timeout=0.1)) as running:
        with pytest.raises(NodeError, match=r"the b was not ready in 0\.1 s"):
            await running.ending()
    assert running.events == ["start a", "start b", "end b", "end a"]


async def test_task_that_does_not_end_is_abandoned(tmp_path: Path) -> None:
    """Nothing waits for it, the end of the event loop included."""
    (tmp_path / "b.does").write_text("stubborn")

    async with running_group(tmp_path, with_task(stop_timeout=0.1)) as running:
        await until(lambda: running.is_ready("c"))
    messages = [line for line in running.log.lines if "b: did not end in" in line]
    # the count depends on the machine's load
    assert [line.endswith(" s and is left behind") for line in messages] == [True]
    assert running.events[3:] == ["end c", "end a"]


async def test_exit_of_a_dependency_is_named_as_the_cause(tmp_path: Path, monkeypatch) -> None:
    if sys.version_info < (3, 12) and hasattr(os, "pidfd_open"):
        # As in the node program. By default a thread reports the exit, which can be late on a busy machine.
        watcher = asyncio.PidfdChildWatcher()
        watcher.attach_loop(asyncio.get_running_loop())
        monkeypatch.setattr(asyncio.events, "get_child_watcher", lambda: watcher)

    async def falls(context: TaskContext) -> None:
        context.ready()
        while not (tmp_path / "fall").exists():  # noqa: ASYNC110
            await asyncio.sleep(0)
        raise EngineError("connection lost")

    async with running_group(tmp_path, [one("c", "b"), TaskSpec("b", falls, after=("a",)), one("a")]) as running:
        await until(lambda: running.is_ready("c"))
        pid = running.group.pids["a"]
        os.kill(pid, signal.SIGKILL)
        while is_alive(pid):
            pass  # the group has not noticed it yet
        (tmp_path / "fall").touch()
        assert await running.ending() == GroupExit("its a: killed by SIGKILL")


async def test_processes_that_ignore_sigterm_share_one_timeout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorumkit.node.group.GROUP_STOP_TIMEOUT", 0.9)
    for name in ("a", "b", "c"):
        (tmp_path / f"{name}.does").write_text("stubborn")

    async with running_group(tmp_path, [replace(each, stop_timeout=100) for each in three()]) as running:
        await until(lambda: running.is_ready("c"))
        began = time.monotonic()
        running.group.stop()
        await running.ending()
        assert time.monotonic() - began > 0.8
    assert killed(running.log) == {"a", "b", "c"}


@pytest.mark.parametrize("ready", [True, False])
async def test_process_is_ready_once_its_http_probe_succeeds(tmp_path: Path, ready: bool) -> None:
    status = "200 OK" if ready else "503 Not yet"
    script = (
        "import os, socket; s = socket.socket(socket.AF_UNIX); s.bind('rpc.sock'); s.listen()\n"
        "while True:\n"
        "    c, _ = s.accept(); asked = c.recv(999).split(b' ')[1].decode(); open('asked', 'w').write(asked)\n"
        f"    c.sendall(b'HTTP/1.0 {status}\\r\\n\\r\\n{{}}'); c.close()\n"
    )

    check = HttpReadinessProbe(Path("rpc.sock"), "/health")
    async with running_group(tmp_path, [one("c", argv=(sys.executable, "-c", script), ready=check)]) as running:
        await until((tmp_path / "asked").exists)
        if ready:
            await until(lambda: running.is_ready("c"))
        assert running.is_ready("c") is ready
    assert (tmp_path / "asked").read_text() == "/health"


async def test_dependents_of_an_exited_part_stop_soon(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A process that waits for another, which waits for the exited part, does not handle its signal."""
    monkeypatch.setattr("quorumkit.node.group.ORPHANS_STOP_TIMEOUT", 0.2)
    monkeypatch.setattr("quorumkit.node.group.GROUP_STOP_TIMEOUT", 300)
    (tmp_path / "c.does").write_text("stubborn")

    async with running_group(tmp_path, [replace(each, stop_timeout=100) for each in with_task()]) as running:
        await until(lambda: running.is_ready("c"))
        running.kill("a")
        assert await running.ending() == GroupExit("its a: killed by SIGKILL")
    assert killed(running.log) == {"c"}
