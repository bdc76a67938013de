"""Unexpected errors about one node, transaction manager or log line do not stop the node program."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import sys
from collections.abc import Callable, Coroutine
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorumkit.errors import NodeError
from quorumkit.membership.exchange import IdentityExchange
from quorumkit.node import log as trouble
from quorumkit.node import process
from quorumkit.node.log import ErrorReporter, RotatedFile, SafeSink, StandardOutput, restart_on_error
from quorumkit.node.node import Node
from quorumkit.node.process import lines_of
from quorumkit.node.program import Options, Program
from support.logs import Log
from support.waiting import until

pytestmark = pytest.mark.virtual_time


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(trouble, "FIRST_PAUSE", 0.01)
    monkeypatch.setattr(trouble, "RESOLVED_AFTER", 0.05)


async def test_failure_is_logged_and_retried() -> None:
    log, reported = Log(), list[str | None]()
    reporter = ErrorReporter(log, reported.append)
    tries = 0

    async def work() -> None:
        nonlocal tries
        tries += 1
        if tries < 3:
            raise ValueError("a\x1b[2J\nb")

    await restart_on_error(work, "the care of peer 7", reporter)
    assert tries == 3
    assert reported == ["the care of peer 7: ValueError: a?[2J b", None]
    assert sum("Traceback" in line for line in log.lines) == 2
    assert all(line.isprintable() for line in log.lines)


async def test_problem_clears_after_a_period_without_failures() -> None:
    messages: list[str | None] = []
    tries = 0

    async def work() -> None:
        nonlocal tries
        tries += 1
        if tries == 1:
            raise ValueError("x")
        await asyncio.Event().wait()

    task = asyncio.create_task(restart_on_error(work, "it", ErrorReporter(Log(), messages.append)))
    await until(lambda: messages == ["it: ValueError: x", None])
    assert not task.done()
    task.cancel()


def test_several_problems_are_reported_together() -> None:
    messages: list[str | None] = []
    reporter = ErrorReporter(Log(), messages.append)
    reporter.note("a", "x")
    reporter.note("b", "y")
    reporter.note("b", "y")
    reporter.note("a", None)
    reporter.note("b", None)
    assert messages == ["a: x", "a: x; b: y", "b: y", None]


def split(content: bytes, chunk: int) -> list[str]:
    async def run() -> list[str]:
        reader = asyncio.StreamReader()
        for start in range(0, len(content), chunk):
            reader.feed_data(content[start : start + chunk])
        reader.feed_eof()
        return [line async for line in lines_of(reader)]

    return asyncio.run(run())


@given(st.lists(st.binary(max_size=20).filter(lambda line: b"\n" not in line), max_size=8), st.integers(1, 50))
def test_lines_do_not_depend_on_chunk_boundaries(parts: list[bytes], chunk: int) -> None:
    expected = [part.decode("utf-8", "replace").rstrip() for part in parts]
    assert split(b"".join(part + b"\n" for part in parts), chunk) == expected


def test_long_line_is_truncated_and_the_next_is_intact() -> None:
    longest = process.MAX_LINE_LENGTH
    reported = split(b"before\n" + b"x" * (3 * longest + 5) + b"\nafter\n" + b"y" * (longest + 1), 2**16 - 1)
    assert reported[0] == "before" and reported[2] == "after"
    assert reported[1] == "x" * longest + f" … and {2 * longest + 5} more bytes"
    assert reported[3].endswith("… and 1 more bytes")


class Failing:
    """A sink on a disk that can be full."""

    def __init__(self) -> None:
        self.full = False
        self.lines: list[str] = []

    def line(self, text: str) -> None:
        if self.full:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        self.lines.append(text)

    def close(self) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


def test_unwritable_log_is_survived_and_the_gap_reported() -> None:
    messages: list[str | None] = []
    disk = Failing()
    sink = SafeSink(disk)
    sink.troubled = messages.append
    for text, full in (("one", False), ("two", True), ("three", True), ("four", False), ("five", False)):
        disk.full = full
        sink.line(text)
    assert [disk.lines[0], *disk.lines[2:]] == ["one", "four", "five"]
    assert "2 lines could not be written" in disk.lines[1]
    assert messages == ["No space left on device", None]
    sink.close()


@pytest.mark.parametrize("obstacle", ["folder", "no folder"])
def test_log_recovers_after_its_file_could_not_be_opened(obstacle: str, tmp_path: Path) -> None:
    messages: list[str | None] = []
    path = tmp_path / "logs/node1.log"
    sink = SafeSink(RotatedFile(path))
    sink.troubled = messages.append
    if obstacle == "folder":
        path.mkdir(parents=True)
    sink.line("lost")
    assert messages[0] and path.exists() is (obstacle == "folder")
    if obstacle == "folder":
        path.rmdir()
    path.parent.mkdir(exist_ok=True)
    sink.line("kept \ud800")
    assert path.read_text().splitlines()[1:] == ["kept \\ud800"]
    assert messages[1:] == [None]
    sink.close()


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="a device of Linux")
def test_full_disk_is_detected_at_each_line(tmp_path: Path) -> None:
    messages: list[str | None] = []
    path = tmp_path / "node1.log"
    path.symlink_to("/dev/full")
    sink = SafeSink(RotatedFile(path))
    sink.troubled = messages.append
    for _ in range(3):
        sink.line("x" * 10_000)
    path.unlink()
    sink.line("room again")
    logged = path.read_text().splitlines()
    assert "3 lines could not be written" in logged[0]
    assert logged[1:] == ["room again"]
    assert messages == ["No space left on device", None]
    sink.close()


def test_closed_stdout_is_survived(monkeypatch: pytest.MonkeyPatch) -> None:
    reader, writer = os.pipe()
    os.close(reader)
    with os.fdopen(writer, "w") as pipe:
        monkeypatch.setattr(sys, "stdout", pipe)
        SafeSink(StandardOutput()).line("x")
        monkeypatch.undo()
        with contextlib.suppress(BrokenPipeError):
            pipe.close()


class Broken(Node):
    """A node whose supervision raises an unexpected error."""

    async def _may_start(self) -> bool:
        raise RuntimeError("nobody thought of this")


async def test_unexpected_error_does_not_stop_a_node() -> None:
    log = Log()
    node = Broken(Path("/nowhere/node1"), override=None, log=log, changed=lambda: None)
    running = asyncio.create_task(node.run())
    node.start()
    await until(lambda: node.status.restarts >= 2)
    assert node.status.state == "restarting"
    assert node.status.error == "RuntimeError: nobody thought of this"
    assert "nobody thought of this" in (node.status.trouble or "")
    assert any("Traceback" in line for line in log.lines)
    async with asyncio.timeout(5):
        await node.stop()
    running.cancel()


class Exchanging:
    """An exchange that fails."""

    def __init__(self, error: Exception, *, locked: bool) -> None:
        self.locked = asyncio.Event()
        if locked:
            self.locked.set()
        self.error = error
        self.runs = 0
        self.link = SimpleNamespace(run=asyncio.Event().wait)

    async def run(self) -> None:
        self.runs += 1
        raise self.error


class Extension(IdentityExchange):
    """Runs that exchange in the node program."""

    _invitation_file = None

    def __init__(self, exchange: Exchanging) -> None:
        self._exchange: Any = exchange

    def attach(self, node: Node) -> None:
        self._reporter = node.reporter


Play = Callable[[Program], Coroutine[Any, Any, Any]]


async def with_program(state: Path, exchange: Exchanging, play: Callable[[Program], Coroutine[Any, Any, Any]]) -> None:
    program = Program(
        Options(nodes=[state / "node1"], state=state, stopped=frozenset({"node1"}), extensions=[Extension(exchange)])
    )
    running = asyncio.create_task(program.run())
    playing = asyncio.create_task(play(program))
    try:
        await asyncio.wait([running, playing], return_when=asyncio.FIRST_COMPLETED, timeout=20)
        assert playing.done() or running.done()
        if playing.done():
            playing.result()
        program.shut_down()
        await running
    finally:
        playing.cancel()


@pytest.mark.parametrize(
    ("error", "locked"), [(UnicodeEncodeError("ascii", "\xff", 0, 1, "x"), False), (NodeError("lost"), True)]
)
async def test_failed_exchange_is_restarted(tmp_path: Path, error: Exception, locked: bool) -> None:
    exchange = Exchanging(error, locked=locked)

    async def play(program: Program) -> None:
        await until(lambda: exchange.runs >= 3)
        assert "the exchange: " in str(program.status()[0]["trouble"])

    await with_program(tmp_path, exchange, play)


async def test_exchange_that_cannot_start_fails_the_program(tmp_path: Path) -> None:
    with pytest.raises(NodeError, match="another genesis"):
        await with_program(
            tmp_path,
            Exchanging(NodeError("another genesis"), locked=False),
            lambda _: asyncio.Event().wait(),
        )
