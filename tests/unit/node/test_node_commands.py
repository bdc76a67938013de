"""Stop and start requests to a node whose client only sleeps."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
from collections.abc import AsyncIterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from quorumkit.engines.base import Binary, ConsensusStatus
from quorumkit.engines.node_files import record_of
from quorumkit.engines.process_spec import LogReadinessProbe, ProcessSpec, client_of
from quorumkit.engines.storage import DATABASE_DAMAGE
from quorumkit.errors import NodeError
from quorumkit.model import node_status
from quorumkit.model.engine import engine_profile
from quorumkit.model.stores import DataStore, Storage
from quorumkit.node import process
from quorumkit.node.admission import ADMISSION, Admission
from quorumkit.node.log import StandardOutput
from quorumkit.node.node import Node
from quorumkit.node.prepare import Genesis, Prepared
from quorumkit.node.process import RepeatedLineFilter
from quorumkit.node.upkeep import explain_disk_problem
from support import fake_engine
from support.fake_engine.driver import FakeMembers
from support.running_node import run_node
from support.samples import planned, spec_of
from support.waiting import until

SLOW_TO_END = "trap 'sleep 0.3; exit 0' TERM; while :; do sleep 0.02; done"


@pytest.fixture(autouse=True)
def fake(monkeypatch: pytest.MonkeyPatch) -> None:
    fake_engine.register(monkeypatch)


class Sleeper(Node):
    """A real node with a fake client and fake files."""

    newcomer = False
    starts = 0
    arguments: Sequence[str] = ()

    def __init__(self, directory: Path, **options: Any) -> None:
        super().__init__(directory, **options)
        self.admission = Admission(self)
        self.start_hooks.append(self.admission)

    def load(self) -> None:
        network = planned(spec_of(1, 1, engine={"kind": fake_engine.KIND}))  # its observers need admission
        self._record = record_of(network, network.node(2 if self.newcomer else 1))
        self.status.describe(self._record)

    async def _prepare(self) -> Prepared:
        self.starts += 1
        self.arguments = self.admission.client_arguments()
        genesis = Genesis(self.directory / "genesis.json", "", None)
        client = ProcessSpec("client", ("/bin/sh", "-c", SLOW_TO_END), ready=LogReadinessProbe(lambda line: False))
        return Prepared([client], genesis, client="client")

    @property
    def pid(self) -> int | None:
        return self.status.pid

    def kill(self) -> None:
        assert self.pid is not None
        os.kill(self.pid, signal.SIGKILL)


@contextlib.asynccontextmanager
async def sleeping_node(directory: Path) -> AsyncIterator[Sleeper]:
    node = Sleeper(directory, override=None, log=StandardOutput(""), changed=lambda: None)
    async with run_node(node, timeout=60):
        yield node


async def test_stop_returns_although_a_start_follows_at_once(tmp_path: Path) -> None:
    async with sleeping_node(tmp_path) as node:
        node.start()
        await until(lambda: node.pid)
        first = node.pid
        stopping = asyncio.create_task(node.stop())
        await until(lambda: not node.is_to_run)
        node.start()
        async with asyncio.timeout(30):
            await stopping
        await until(lambda: node.pid and node.pid != first)
        assert node.status.restarts == 0  # a requested stop is not a crash


async def test_two_stops_and_a_start_end_with_a_client_that_runs(tmp_path: Path) -> None:
    async with sleeping_node(tmp_path) as node:
        node.start()
        await until(lambda: node.pid)
        stops = [asyncio.create_task(node.stop()) for _ in range(2)]
        await until(lambda: not node.is_to_run)
        node.start()
        await asyncio.gather(*stops)
        await until(lambda: node.pid)


async def test_stop_at_the_moment_of_the_start_works(tmp_path: Path) -> None:
    async with sleeping_node(tmp_path) as node:
        for pause in (0, 0, 0.001, 0.002, 0.005):
            node.start()
            await asyncio.sleep(pause)
            async with asyncio.timeout(30):
                await node.stop()
            assert node.pid is None and node.status.state == "stopped"


async def test_stop_before_the_node_is_supervised_works(tmp_path: Path) -> None:
    node = Sleeper(tmp_path, override=None, log=StandardOutput(""), changed=lambda: None)
    node.start()
    running = asyncio.create_task(node.run())
    async with asyncio.timeout(30):
        await node.stop()
    running.cancel()
    assert node.starts == 0


async def test_crash_counts_after_a_stop_and_a_start(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(process, "FIRST_RESTART_DELAY", 0.01)

    async with sleeping_node(tmp_path) as node:
        node.start()
        await until(lambda: node.pid)
        await node.stop()
        await node.stop()  # it is stopped already
        node.start()
        await until(lambda: node.pid)
        node.kill()
        await until(lambda: node.status.restarts == 1)
        await until(lambda: node.pid)


def died_often(node: Sleeper, times: int) -> bool:
    return node.status.restarts == times


async def test_client_that_was_in_sync_restarts_without_back_off(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(process, "FIRST_RESTART_DELAY", 0.01)
    monkeypatch.setattr(process, "MAX_RESTART_DELAY", 1000.0)

    async with sleeping_node(tmp_path) as node:
        node.start()
        for deaths in range(10):  # with doubling, the last delay would be 10 s
            await until(lambda: node.pid)
            node._state.on_all_ready()
            node._state.on_account_unlocked()
            node._state.on_consensus_status(ConsensusStatus(validates=True, validators=1))
            node._state.on_head(1, "0x01")
            node._state._first_block = 0
            node._state.on_head(2, "0x02")
            assert node.status.ready
            node.kill()
            await until(partial(died_often, node, deaths + 1))
            assert node.status.state != "failed"


async def test_node_that_needs_admission_waits_for_it_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Sleeper, "newcomer", True)

    async with sleeping_node(tmp_path) as node:
        node.start()
        await until(lambda: node.status.state == "admitting")
        await node.stop()  # while it waits
        assert node.status.state == "stopped"
        node.start()
        await until(lambda: node.status.state == "admitting")
        node.admission.admitted("4")
        await until(lambda: node.pid)
        assert node.arguments == ("--join=4",)
        await node.stop()
        node.start()
        await until(lambda: node.pid)
        assert node.arguments == ("--join=4",)
    assert (tmp_path / ADMISSION).read_text() == "4\n"


async def test_removed_node_waits_to_be_admitted_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    forgotten: list[Path] = []
    monkeypatch.setattr(FakeMembers, "forget", forgotten.append)

    async with sleeping_node(tmp_path) as node:
        node.start()
        await until(lambda: node.pid)  # a founder needed no admission
        node.admission.dismissed()
        assert node.status.state != "admitting"  # at its next start
        await node.stop()
        assert not forgotten
        node.start()
        await until(lambda: node.status.state == "admitting")
        assert forgotten == [tmp_path]
        async with asyncio.timeout(30):
            await node.admission.wait_until_admission_needed()
        node.admission.admitted("5")
        await until(lambda: node.pid)
        assert node.arguments == ("--join=5",)


async def test_start_resets_earlier_crashes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A node whose disk had space again was reported as failed after one more exit."""
    monkeypatch.setattr(process, "FIRST_RESTART_DELAY", 0.01)

    async with sleeping_node(tmp_path) as node:
        node.start()
        for deaths in range(node_status.FAILED_AFTER):
            await until(lambda: node.pid)
            if deaths == node_status.FAILED_AFTER - 1:
                node.start()  # while it runs
            node.kill()
            await until(partial(died_often, node, deaths + 1))
            assert node.status.state != "failed"


class Failing(Sleeper):
    """A node whose preparation fails until it is repaired."""

    mended = False

    async def _prepare(self) -> Prepared:
        if not self.mended:
            raise NodeError("write data/geth/LOCK: no space left on device")
        return await super()._prepare()


async def test_start_retries_a_failed_node_and_clears_its_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The node used to wait for its next try, and `up` repeated the old error although the disk had space."""
    monkeypatch.setattr(process, "MAX_RESTART_DELAY", 1000.0)

    node = Failing(tmp_path, override=None, log=StandardOutput(""), changed=lambda: None)
    running = asyncio.create_task(node.run())
    async with asyncio.timeout(60):
        node.start()
        await until(lambda: node.status.state == "failed")
        assert f"{tmp_path}: no space left on the disk: write data/geth/LOCK" in (node.status.error or "")
        node._restarts._backoff.pause = 500.0
        await until(lambda: node._restarts._backoff.pause == 1000.0)
        node.mended = True
        node.start()
        assert (node.status.state, node.status.error) == ("starting", None)
        await until(lambda: node.pid)
        await node.stop()
    running.cancel()


def test_repeated_lines_are_logged_once_and_counted() -> None:
    network = planned(spec_of(1))
    record = record_of(network, network.node(1))
    noise = RepeatedLineFilter(
        client_of(engine_profile("geth", "clique").processes(Binary(Path("geth"), "", ""), record)).noise
    )
    often = (
        'WARN [11-25|13:29:54.031] Block sealing failed                     err="signed recently, must wait for others"'
    )
    other = 'WARN [11-25|13:29:54.031] Block sealing failed                     err="authentication needed: password"'
    assert [noise.matches(line) for line in (often, other, often, often, often + " and more")] == [
        *(False, False, True, True, False)
    ]
    assert noise.left_out == 2
    assert not RepeatedLineFilter(None).matches(often)


@pytest.mark.parametrize(
    ("reason", "free", "expected"),
    [
        ("exit code 0", 2**30, False),
        ("exit code 0", 100, True),
        ("write x: no space left on device", 2**30, True),
        ("Disk quota exceeded", 2**30, True),
    ],
)
def test_full_disk_is_named(reason: str, free: int, expected: bool) -> None:
    text = explain_disk_problem(reason, Path("/bank/node1"), Storage(), free=free, can_sync=False)
    assert text.startswith("/bank/node1: no space left on the disk: ") is expected
    assert reason in text


def test_damaged_database_is_named_with_a_remedy() -> None:
    reason = 'could not open database: pebble: malformed manifest file "MANIFEST-000046"'
    storage = Storage((DataStore("chain", (), DATABASE_DAMAGE),))
    text = explain_disk_problem(reason, Path("/bank/node1"), storage, free=2**30, can_sync=True)
    assert text.startswith(f"/bank/node1: files on the disk are corrupted: {reason} (run `quorumkit node repair ")
    assert "node replace" in explain_disk_problem(reason, Path("/bank/node1"), storage, free=2**30, can_sync=False)


def test_client_that_exits_on_a_full_disk_says_so() -> None:
    line = (
        "ERROR[11-25|13:35:58.014] Low disk space. Gracefully shutting down Geth to prevent database corruption. "
        "available=360.00KiB path=/x/node1/data/geth"
    )
    assert engine_profile("geth", "clique").exit_reason(line) == (
        "low disk space: the client stops itself when only 360.00KiB are left"
    )
