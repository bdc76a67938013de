"""The transaction manager's process next to a client: readiness, restart and end."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import sys
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest

from quorumkit.engines.goquorum.tessera import Tessera
from quorumkit.errors import NodeError
from quorumkit.node.group import Group
from quorumkit.node.log import ErrorReporter
from quorumkit.node.process import Process
from support.logs import Log
from support.waiting import until

TIMEOUT = 60.0
TESSERA = Tessera()

STAND_IN = f"""#!{sys.executable}
import socket, sys
assert sys.argv[1:] == ["-configfile", "tm/tessera.json"]
server = socket.socket(socket.AF_UNIX)
server.bind("tm/tm.ipc")
server.listen()
print("listening", flush=True)
while True:
    connection, _ = server.accept()
    print("asked", flush=True)
    connection.recv(1000)
    connection.sendall(b"HTTP/1.1 200 OK\\r\\n\\r\\n" + open("answer", "rb").read())
    connection.close()
"""


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A node's directory, with the fake manager beside it."""
    program = tmp_path / "tessera"
    program.write_text(STAND_IN)
    program.chmod(0o755)
    monkeypatch.setenv("JAVA_HOME", str(_home(tmp_path)))
    directory = tmp_path / "node1"
    (directory / "tm").mkdir(parents=True)
    (directory / "answer").write_text("I'm up!")
    return directory


def _home(tmp_path: Path) -> Path:
    java = tmp_path / "jvm/bin/java"
    java.parent.mkdir(parents=True)
    java.touch(mode=0o755)
    return tmp_path / "jvm"


@contextlib.asynccontextmanager
async def running(
    node: Path,
    log: Log,
    unwanted: asyncio.Event | None = None,
    *,
    apart: bool = False,
    on_error: Callable[[str | None], None] = lambda _: None,
) -> AsyncIterator[Process]:
    """Runs a group that has only the manager, and enters the block once it is ready."""
    program = None if apart else TESSERA.find(override=node.parent / "tessera")
    group = Group([TESSERA.process(program, apart=apart)], node, log, ErrorReporter(log, on_error), main="client")
    life = asyncio.create_task(group.run())
    waits = [life, asyncio.create_task(group["tm"].ready.wait())]
    if unwanted is not None:
        unwanting = asyncio.create_task(unwanted.wait())
        unwanting.add_done_callback(lambda _: group.stop())
    try:
        await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
        if life.done():
            raise NodeError(life.result().reason)
        manager = group["tm"]
        assert isinstance(manager, Process)
        yield manager
    finally:
        group.stop()
        await asyncio.wait(waits[:1])


async def test_manager_becomes_ready_and_stops_with_the_group(node: Path) -> None:
    log = Log()
    (node / "answer").write_text("Database unavailable")

    async def recover() -> None:
        await until(lambda: log.lines.count("tm: asked") > 1)
        (node / "answer").write_text("I'm up!")

    recovering = asyncio.create_task(recover())
    async with running(node, log) as companion:
        assert recovering.done()
        assert companion.pid is not None and companion.returncode is None
    assert companion.returncode == -signal.SIGTERM


async def test_killed_manager_restarts_despite_a_stale_socket(node: Path) -> None:
    log = Log()
    async with running(node, log) as companion:
        assert companion.pid is not None
        os.kill(companion.pid, signal.SIGKILL)
        await until(lambda: log.lines.count("tm: listening") == 2)
        assert any("the transaction manager ended with -9" in line for line in log.lines)


async def test_stop_cancels_the_wait_for_readiness(node: Path) -> None:
    (node / "answer").write_text("")
    log, unwanted = Log(), asyncio.Event()

    async def change() -> None:
        await until(lambda: "tm: asked" in log.lines)
        unwanted.set()

    changing = asyncio.create_task(change())
    with pytest.raises(NodeError, match="stopped before"):
        async with running(node, log, unwanted):
            raise AssertionError
    await changing


async def test_silent_manager_is_given_up(node: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Tessera, "ready_timeout", 0.3)
    (node / "answer").write_text("")

    with pytest.raises(NodeError, match=r"not ready in 0\.3 s"):
        async with running(node, Log()):
            raise AssertionError


async def test_external_manager_is_only_waited_for(node: Path) -> None:
    waiting = running(node, Log(), apart=True)
    entering = asyncio.create_task(waiting.__aenter__())
    await asyncio.sleep(0.2)
    assert not entering.done()
    async with running(node, Log()) as other:
        companion = await entering
        assert companion.pid is None
        await waiting.__aexit__(None, None, None)
        assert other.pid is not None and other.returncode is None


async def test_long_log_line_does_not_break_supervision(node: Path) -> None:
    """A line of 200 kB once ended the log reader, and the manager was never restarted."""
    program = node.parent / "tessera"
    program.write_text(program.read_text().replace('print("listening"', 'print("x" * 200_000 + "\\nlistening"'))

    log = Log()
    async with running(node, log) as companion:
        await until(lambda: "tm: listening" in log.lines)
        first = companion.pid
        assert first is not None
        os.kill(first, signal.SIGKILL)
        await until(lambda: companion.pid != first and log.lines.count("tm: listening") == 2)


async def test_supervision_error_is_reported_and_survived(node: Path) -> None:
    messages: list[str | None] = []
    (node / "tm/tm.ipc").mkdir()

    log = Log()
    manager = running(node, log, on_error=messages.append)

    async def make_room() -> None:
        await until(lambda: messages)
        (node / "tm/tm.ipc").rmdir()

    making = asyncio.create_task(make_room())
    async with manager as companion:
        assert making.done()
        assert companion.pid is not None
    assert any("Traceback" in line for line in log.lines)
    assert "its transaction manager: " in str(messages[0])


async def test_crashing_manager_is_given_up_with_its_message(node: Path) -> None:
    (node.parent / "tessera").write_text("#!/bin/sh\necho Error: tm/tm.conf: port: is taken\nexit 2\n")

    with pytest.raises(NodeError, match=r"before it is ready: tm/tm\.conf: port: is taken"):
        async with running(node, Log()):
            raise AssertionError
