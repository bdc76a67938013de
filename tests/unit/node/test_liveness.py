"""A client that hangs is restarted; a slow or paused client is not."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import re
import signal
import sys
import time
from collections.abc import AsyncIterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import psutil
import pytest

from quorumkit.engines.base import Binary
from quorumkit.engines.node_files import record_of
from quorumkit.engines.process_spec import LivenessProbe, LogReadinessProbe, ProcessSpec, client_of
from quorumkit.model.engine import engine_profile
from quorumkit.model.network import plan
from quorumkit.model.node_record import NodeRecord
from quorumkit.model.node_status import State
from quorumkit.node import liveness
from quorumkit.node import process as silence
from quorumkit.node.group import Group
from quorumkit.node.liveness import MAX_DELAY, POLL_INTERVAL, AnswerTimer, until_unresponsive
from quorumkit.node.log import ErrorReporter, StandardOutput
from quorumkit.node.node import Node
from quorumkit.node.prepare import Genesis, Prepared
from quorumkit.util.unix_sockets import short_socket_path
from support.logs import Log
from support.running_node import run_node
from support.samples import endpoints_number, identity_number, planned, spec_of
from support.waiting import until


class PendingProbe:
    """Polls one pending probe at those intervals, and returns the time that counts."""

    def __init__(self) -> None:
        self.now = 1000.0
        self.waiting = AnswerTimer(self.now)

    def __call__(self, *paces: float, stopped: bool = False) -> float:
        for pace in paces:
            self.now += pace
            counted = self.waiting.look(self.now, stopped=stopped)
        return counted


def test_time_counts_while_polls_are_punctual() -> None:
    looks = PendingProbe()
    assert looks(*[POLL_INTERVAL] * 120) == 120 * POLL_INTERVAL
    assert looks(POLL_INTERVAL + MAX_DELAY) == 121 * POLL_INTERVAL + MAX_DELAY


def test_time_in_which_the_machine_was_busy_or_asleep_does_not_count() -> None:
    assert PendingProbe()(*[POLL_INTERVAL + 2 * MAX_DELAY] * 1000) == 0
    assert PendingProbe()(POLL_INTERVAL, 3600.0, POLL_INTERVAL) == 2 * POLL_INTERVAL


def test_paused_client_gets_a_full_timeout_after_resuming() -> None:
    looks = PendingProbe()
    assert looks(*[POLL_INTERVAL] * 100) == 100 * POLL_INTERVAL
    assert looks(*[POLL_INTERVAL] * 1000, stopped=True) == 0
    assert looks(POLL_INTERVAL) == POLL_INTERVAL


@pytest.fixture
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(liveness, "PROBE_INTERVAL", 0.01)
    monkeypatch.setattr(liveness, "POLL_INTERVAL", 0.02)
    monkeypatch.setattr(liveness, "SILENT_AFTER", 0.2)
    monkeypatch.setattr(silence, "HANG_STOP_TIMEOUT", 0.2)
    monkeypatch.setattr(silence, "FIRST_RESTART_DELAY", 0.01)


# Answers that many times, and then hangs. If it is going to hang, it ignores SIGTERM from the start: on a busy machine,
# an earlier answer may already come too late.
CLIENT = """
import json, os, signal, socketserver, sys
answers = int(sys.argv[1])
class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        global answers
        for line in self.rfile:
            question = json.loads(line)
            if question["method"] == "eth_blockNumber":
                answers -= 1
            if answers >= 0:
                answer = {"id": question["id"], "error": {"message": "not now"}}
                self.wfile.write(json.dumps(answer).encode() + b"\\n")
class Server(socketserver.ThreadingUnixStreamServer):
    daemon_threads = True
signal.signal(signal.SIGTERM, signal.SIG_IGN if answers < 100 else signal.SIG_DFL)
if os.path.exists("data/client.ipc"):
    os.unlink("data/client.ipc")
with Server("data/client.ipc", Handler) as server:
    print("IPC endpoint opened", flush=True)
    server.serve_forever()
"""


SIGN = LivenessProbe(Path("data/client.ipc"), "eth_blockNumber")


@contextlib.asynccontextmanager
async def client(directory: Path, answers: int) -> AsyncIterator[None]:
    """Does what `CLIENT` does, in the test's event loop."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal answers
        with contextlib.closing(writer):
            async for line in reader:
                answers -= 1
                if answers >= 0:
                    answer = {"id": json.loads(line)["id"], "error": {"message": "not now"}}
                    writer.write(json.dumps(answer).encode() + b"\n")

    (directory / "data").mkdir()
    with short_socket_path(directory / SIGN.socket) as name:
        server = await asyncio.start_unix_server(serve, name)
    with contextlib.closing(server):
        yield


async def is_silent(directory: Path, sign: LivenessProbe = SIGN) -> bool:
    try:
        async with asyncio.timeout(3 * liveness.SILENT_AFTER):
            await until_unresponsive(directory, sign, os.getpid())
    except TimeoutError:
        return False
    return True


@pytest.mark.parametrize(
    ("answers", "silent"), [(3, True), (10**9, False), pytest.param(0, False, id="one that has not answered yet")]
)
@pytest.mark.virtual_time
async def test_client_that_stops_answering_is_silent(tmp_path: Path, answers: int, silent: bool) -> None:
    async with client(tmp_path, answers):
        assert await is_silent(tmp_path) is silent


@pytest.mark.parametrize("silent", [True, False])
@pytest.mark.virtual_time
async def test_http_probe_detects_silence_too(tmp_path: Path, silent: bool) -> None:
    asked: list[bytes] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError, asyncio.IncompleteReadError):
            asked.append(await reader.readuntil(b"\r\n\r\n"))
            if silent and len(asked) > 2:
                await reader.read()
            else:
                writer.write(b"HTTP/1.0 500 Not now\r\n\r\n")
            writer.close()

    sign = LivenessProbe(Path("rpc.sock"), "health", is_http=True)
    async with await asyncio.start_unix_server(serve, tmp_path / "rpc.sock"):
        assert await is_silent(tmp_path, sign) is silent
    assert len(asked) >= 3
    assert asked[0].startswith(b"GET /health HTTP/1.0\r\n")


@pytest.mark.virtual_time
async def test_closed_port_is_not_silence(tmp_path: Path) -> None:
    async with client(tmp_path, 3):
        (tmp_path / "data/client.ipc").unlink()
        assert not await is_silent(tmp_path)


def asked_of(kind: str, record: NodeRecord) -> str:
    sign = client_of(
        engine_profile(kind, record.consensus.kind).processes(Binary(Path("client"), "", ""), record)
    ).liveness
    assert sign is not None
    return sign.method


def test_raft_probe_checks_the_raft_lock() -> None:
    network = planned(spec_of(1))
    record = record_of(network, network.node(1))
    goquorum = spec_of(1, engine={"kind": "goquorum"}, consensus={"kind": "raft"})
    endpoints = replace(endpoints_number(1), ports={"raft": 27001})
    raft = plan(goquorum, [identity_number(1)], [endpoints])
    assert asked_of("geth", record) == "eth_blockNumber"
    assert asked_of("goquorum", record) == "eth_blockNumber"
    assert asked_of("goquorum", record_of(raft, raft.node(1))) == "raft_leader"


class ProbedNode(Node):
    """A real node with fake files and a fake client, which goes silent after some probes."""

    answers = 5

    def load(self) -> None:
        network = planned(spec_of(1))
        self._record = record_of(network, network.node(1))
        self.status.describe(self._record)

    async def _prepare(self) -> Prepared:
        client = client_of(engine_profile("geth", "clique").processes(Binary(Path("geth"), "", ""), self.record))
        command = (sys.executable, "-c", CLIENT, str(self.answers))
        genesis = Genesis(self.directory / "genesis.json", "", None)
        return Prepared([replace(client, argv=command)], genesis, client=client.name)


@contextlib.asynccontextmanager
async def watched_node(directory: Path) -> AsyncIterator[tuple[ProbedNode, list[tuple[State, str | None]]]]:
    (directory / "data").mkdir()
    reports: list[tuple[State, str | None]] = []
    node = ProbedNode(
        directory,
        override=None,
        log=StandardOutput(""),
        changed=lambda: reports.append((node.status.state, node.status.error)),
    )
    async with run_node(node, timeout=120):
        yield node, reports


@pytest.mark.usefixtures("quick")
async def test_silent_client_is_restarted_with_the_reason(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    async with watched_node(tmp_path) as (node, reported):
        deaths: list[tuple[float, float]] = []
        died = node._restarts.died

        def heard(*, ran_for: float, was_ready: bool) -> float:
            deaths.append((time.monotonic(), ran_for))
            return died(ran_for=ran_for, was_ready=was_ready)

        node._restarts.died = heard  # type: ignore[method-assign]
        began = time.monotonic()
        node.start()
        await until(lambda: node.status.pid)
        first = node.status.pid
        assert first is not None
        node.answers = 10**9  # for the next client
        await until(lambda: node.status.pid and node.status.pid != first)
        assert not psutil.pid_exists(first)
        assert ("restarting", "its client has not answered for 0.2 s") in reported
        [(ended, ran_for)] = deaths
        assert ran_for <= ended - began - liveness.SILENT_AFTER  # the silence does not count
    output = capsys.readouterr().out
    assert "its client has not answered for 0.2 s: stopping it" in output
    assert re.search(r"did not end in \S+ s and is killed", output)  # the count depends on the machine's load


def has_died(node: ProbedNode, times: int) -> bool:
    return node.status.restarts == times


@pytest.mark.usefixtures("quick")
async def test_repeatedly_silent_clients_back_off(tmp_path: Path) -> None:
    async with watched_node(tmp_path) as (node, _):
        node.start()
        for deaths in range(4):
            await until(lambda: node.status.pid)
            node._state._was_ready = True  # any other crash would then reset the delay
            await until(partial(has_died, node, deaths + 1))
        assert node._restarts._backoff.pause >= 0.01 * 2**4
        assert node.status.state == "failed"
        assert node.status.error == "its client has not answered for 0.2 s"


@pytest.mark.usefixtures("quick")
async def test_paused_client_is_not_killed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The limit is short only while the client is paused, as it must answer before and afterwards."""
    monkeypatch.setattr(liveness, "SILENT_AFTER", 600)
    monkeypatch.setattr(liveness, "until_answered", probe := AsyncMock(wraps=liveness.until_answered))
    monkeypatch.setattr(liveness, "_is_stopped", look := Mock(wraps=liveness._is_stopped))

    async with watched_node(tmp_path) as (node, _):
        node.answers = 10**9
        node.start()
        await until(lambda: probe.call_count > 1)
        pid = node.status.pid
        assert pid is not None
        os.kill(pid, signal.SIGSTOP)
        try:
            await until(lambda: psutil.Process(pid).status() == psutil.STATUS_STOPPED)
            with monkeypatch.context() as paused:
                paused.setattr(liveness, "SILENT_AFTER", 2 * liveness.POLL_INTERVAL)
                look.reset_mock()
                await until(lambda: look.call_count > 10)
            assert node.status.pid == pid
        finally:
            os.kill(pid, signal.SIGCONT)
        probe.reset_mock()
        await until(lambda: probe.call_count > 1)
        assert node.status.pid == pid


@pytest.mark.usefixtures("quick")
async def test_silent_process_that_restarts_alone_leaves_its_group_running(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(silence, "ALONE_FIRST_RESTART_DELAY", 0.01)
    (tmp_path / "data").mkdir()
    spec = ProcessSpec(
        "one",
        (sys.executable, "-c", CLIENT, "3"),
        ready=LogReadinessProbe("IPC endpoint opened".__eq__),
        restarts_alone=True,
        stop_timeout=0.2,  # it ignores SIGTERM
        liveness=LivenessProbe(Path("data/client.ipc"), "eth_blockNumber"),
    )
    log = Log()

    group = Group([spec], tmp_path, log, ErrorReporter(log, lambda _: None), main="client")
    life = asyncio.create_task(group.run())
    await until(lambda: log.lines.count("IPC endpoint opened") == 3)
    assert not life.done()
    group.stop()
    assert (await life).silent_since is None
    assert "its one has not answered for 0.2 s: stopping it" in log
