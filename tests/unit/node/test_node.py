"""One node of three processes, from its files to running and back, with the fake engine."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import sys
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import psutil
import pytest

from quorumkit.engines.base import Binary
from quorumkit.engines.node_files import record_of
from quorumkit.engines.process_spec import ProcessSpec, TaskSpec
from quorumkit.errors import EngineError, NodeError, RpcError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.health import problems_of
from quorumkit.model.network import plan
from quorumkit.model.node_record import RECORD_NAME, NodeRecord
from quorumkit.node import log as trouble
from quorumkit.node import process
from quorumkit.node.admission import Admission
from quorumkit.node.group import NodeTask, TaskServices
from quorumkit.node.log import ErrorReporter
from quorumkit.node.node import Node
from quorumkit.node.prepare import companion_parts, read_genesis
from quorumkit.operations.lifecycle.create import generate
from quorumkit.util.addresses import Endpoint
from quorumkit.util.reporting import silent
from support import fake_engine
from support.fake_engine import driver, install
from support.fake_engine.engine import ENGINE
from support.logs import Log
from support.problems import assert_ends
from support.running_node import run_node
from support.samples import endpoints_number, fixed_addresses, identity_number, spec_of
from support.waiting import until


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    fake_engine.register(monkeypatch)
    monkeypatch.setattr(process, "FIRST_RESTART_DELAY", 0.01)
    monkeypatch.setattr(process, "ALONE_FIRST_RESTART_DELAY", 0.01)
    monkeypatch.setattr(trouble, "FIRST_PAUSE", 0.01)
    monkeypatch.setattr(trouble, "RESOLVED_AFTER", 0.2)


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    """The directory of a single validator."""
    return made(tmp_path, 1).node("node1")


def made(tmp_path: Path, validators: int, observers: int = 0) -> NetworkDirectory:
    network = NetworkDirectory(tmp_path / "bank")
    generate(network, spec_of(validators, observers, engine={"kind": fake_engine.KIND}), fixed_addresses, silent)
    return network


class SupervisedNode:
    """A running node and its reports."""

    def __init__(self, directory: Path, **options: Any) -> None:
        self.log = Log()
        self.states: list[str] = []
        self.node = Node(directory, override=None, log=self.log, changed=self._changed, **options)
        self.admission = Admission(self.node)
        self.node.start_hooks.append(self.admission)

    def _changed(self) -> None:
        state = self.node.status.state
        if self.states[-1:] != [state]:
            self.states.append(state)

    @property
    def events(self) -> list[str]:
        """Returns the events of its processes."""
        return [event for event in self.all_events if "signer" not in event]

    @property
    def all_events(self) -> list[str]:
        return (self.node.directory / "events").read_text().splitlines()

    def kill(self, name: str) -> None:
        os.kill(self.node.status.processes[name], signal.SIGKILL)

    async def is_running(self) -> None:
        await until(lambda: self.node.status.ready)


@contextlib.asynccontextmanager
async def supervised_node(directory: Path) -> AsyncIterator[SupervisedNode]:
    supervised = SupervisedNode(directory)
    async with run_node(supervised.node, timeout=40):
        yield supervised
    assert supervised.node.status.processes == {}


async def test_node_is_created_from_the_genesis_runs_and_stops(directory: Path) -> None:
    async with supervised_node(directory) as supervised:
        supervised.node.start()
        await supervised.is_running()
        status = supervised.node.status
        assert set(status.processes) == {"engine", "store", "client"}
        assert status.pid == status.processes["client"]
        assert (status.role, status.peers, status.block_hash) == ("validator", 0, hex(status.block or 0))
    assert supervised.states == ["starting", "syncing", "running", "stopped"]
    assert supervised.events == [f"start {name}" for name in ("engine", "store", "client")] + [
        f"end {name}" for name in ("client", "store", "engine")
    ]
    assert (directory / "data/chain").read_bytes() == (directory.parent.parent / "genesis.json").read_bytes()


@pytest.mark.parametrize(("name", "reason"), [("client", "killed by SIGKILL"), ("engine", "its engine: killed by")])
async def test_exit_of_a_required_process_restarts_the_group(directory: Path, name: str, reason: str) -> None:
    async with supervised_node(directory) as supervised:
        supervised.node.start()
        await supervised.is_running()
        before = supervised.node.status.processes
        supervised.kill(name)
        await until(lambda: supervised.node.status.restarts == 1)
        await supervised.is_running()
        assert before.items().isdisjoint(supervised.node.status.processes.items())
    assert f"node1 exited: {reason}" in supervised.log
    assert supervised.states[3:6] == ["restarting", "starting", "syncing"]


async def test_process_that_restarts_alone_leaves_the_node_running(directory: Path) -> None:
    async with supervised_node(directory) as supervised:
        supervised.node.start()
        await supervised.is_running()
        before = dict(supervised.node.status.processes)
        supervised.kill("store")
        await until(lambda: supervised.node.status.processes.get("store") not in (None, before["store"]))
        assert (supervised.node.status.restarts, supervised.node.status.pid) == (0, before["client"])


async def test_process_that_keeps_exiting_is_a_problem_until_a_run_lasts(directory, monkeypatch):
    monkeypatch.setattr(process, "ALONE_MAX_RESTART_DELAY", 3600)
    async with supervised_node(directory) as supervised:
        node, seen = supervised.node, []
        node.processes_changed.append(lambda: seen.append([each.text for each in node.problems.all]))
        node.start()
        await supervised.is_running()

        async def crash():
            """Returns the problems at the end of the process, at its start, and when it is ready."""
            seen.clear()
            supervised.kill("store")
            await until(lambda: len(seen) >= 3)
            return seen[:3]

        restarting = ["its store is restarting (killed by SIGKILL)"]
        assert await crash() == await crash() == [restarting, restarting, []]
        assert await crash() == [["its store keeps exiting (killed by SIGKILL)"]] * 3
        monkeypatch.setattr(process, "ALONE_MAX_RESTART_DELAY", 0.01)
        await crash()
        await until(lambda: not node.problems.all)


async def test_node_that_keeps_crashing_is_failed_until_it_is_repaired(directory: Path) -> None:
    (directory / "store.does").write_text("dies")

    async with supervised_node(directory) as supervised:
        supervised.node.start()
        await until(lambda: supervised.node.status.state == "failed")
        assert supervised.node.status.error == (
            "the store keeps exiting before it is ready: it dies (see its lines in the log)"
        )
        (directory / "store.does").unlink()
        await supervised.is_running()
        assert supervised.node.status.error is None


async def test_stop_works_while_a_process_is_not_ready(directory: Path) -> None:
    (directory / "engine.does").write_text("unready")

    async with supervised_node(directory) as supervised:
        supervised.node.start()
        await until(lambda: "engine: hello" in supervised.log)
        async with asyncio.timeout(30):
            await supervised.node.stop()
        assert (supervised.node.status.state, supervised.node.status.error) == ("stopped", None)
    assert supervised.events == ["start engine", "end engine"]


async def test_changed_files_reach_processes_and_driver(tmp_path: Path) -> None:
    network = made(tmp_path, 2)
    directory = network.node("node1")

    async with supervised_node(directory) as supervised:
        supervised.node.start()
        await supervised.is_running()
        assert supervised.node.status.peers == 1
        record = supervised.node.record
        alone = record.model_copy(update={"peers": ()})
        (directory / RECORD_NAME).write_text(alone.model_dump_json())
        supervised.node.reload()
        await until(lambda: supervised.node.status.peers == 0)
        await until(lambda: len([event for event in supervised.events if event.startswith("reload")]) == 3)
        (directory / RECORD_NAME).write_text("torn")
        supervised.node.reload()  # it keeps its current settings
        assert supervised.node.record == alone


async def test_node_waits_for_its_admission_and_passes_it_to_the_client(tmp_path: Path) -> None:
    network = made(tmp_path, 1, 1)

    async with supervised_node(network.node("node2")) as supervised:
        supervised.node.start()
        await until(lambda: supervised.node.status.state == "admitting")
        assert supervised.node.status.error == "waiting for a member to admit it: `quorumkit up` requests it"
        supervised.admission.admitted(await admitted_by(network.node("node1"), str(supervised.node.record.node.enode)))
        await supervised.is_running()
        assert psutil.Process(supervised.node.status.pid).environ()["ARGUMENTS"].startswith("--join=")


async def admitted_by(directory: Path, enode: str) -> str:
    member = SupervisedNode(directory)
    running = asyncio.create_task(member.node.run())
    member.node.start()
    try:
        await member.is_running()
        return await member.admission.admit(enode)
    finally:
        await member.node.stop()
        running.cancel()


class Locked:
    """A start condition."""

    def __init__(self) -> None:
        self.locked = asyncio.Event()


async def test_node_waits_for_its_start_condition_and_says_why(directory: Path) -> None:
    async with supervised_node(directory) as supervised:
        gate = supervised.node.gate = Locked()
        supervised.node.set_waiting("not wanted yet")
        assert supervised.node.status.error is None
        supervised.node.start()
        await asyncio.sleep(0)
        supervised.node.set_waiting("waits for node2")
        assert supervised.node.status.line() == "node1: exchanging, block -, 0 of 0 peers; waits for node2"
        await supervised.node.stop()
        supervised.node.start()
        gate.locked.set()
        await supervised.is_running()
        supervised.node.set_waiting("late")
        assert supervised.node.status.error is None


async def test_refusal_by_the_driver_stops_the_node_with_its_reason(
    directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def refuses(self: driver.FakeMonitor, rpc: object) -> None:
        self._report.log("WARN", "wrong password")
        self._report.refuse("the password is wrong")
        await asyncio.Event().wait()

    monkeypatch.setattr(driver.FakeMonitor, "run", refuses)
    async with supervised_node(directory) as supervised:
        supervised.node.start()
        await until(lambda: supervised.node.status.state == "failed")
        assert supervised.node.status.error == "the password is wrong"
    assert "WARN" in supervised.log


async def test_failed_monitor_is_restarted(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    original, calls = driver.FakeMonitor.run, 0

    async def fails_first(self: driver.FakeMonitor, rpc: Any) -> None:
        nonlocal calls
        calls += 1
        if calls < 3:
            raise ValueError("nobody thought of this")
        await original(self, rpc)

    monkeypatch.setattr(driver.FakeMonitor, "run", fails_first)
    async with supervised_node(directory) as supervised:
        supervised.node.start()
        await until(lambda: supervised.node.status.trouble)
        assert supervised.node.status.trouble == "the monitoring of its client: ValueError: nobody thought of this"
        await supervised.is_running()
        await until(lambda: supervised.node.status.trouble is None)
        assert (supervised.node.status.restarts, calls) == (0, 3)
    assert any("Traceback" in line for line in supervised.log.lines)


async def test_monitor_reconnects_while_the_client_runs(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    original, calls = driver.FakeMonitor.run, 0
    monkeypatch.setattr("quorumkit.node.state._RETRY_DELAY", 0.01)

    async def ends_first(self: driver.FakeMonitor, rpc: Any) -> None:
        nonlocal calls
        calls += 1
        if calls > 1:
            await original(self, rpc)

    monkeypatch.setattr(driver.FakeMonitor, "run", ends_first)
    async with supervised_node(directory) as supervised:
        supervised.node.start()
        await supervised.is_running()
        assert (supervised.node.status.restarts, calls) == (0, 2)


async def test_client_with_another_chain_is_stopped(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    genesis = replace(read_genesis(directory), block_hash="0x12")
    monkeypatch.setattr("quorumkit.node.prepare.read_genesis", lambda _: genesis)
    connect = driver.FakeDriver.connect

    async def connected(self: driver.FakeDriver, *where: Any) -> Any:
        rpc: Any = await connect(self, *where)
        ask = rpc.call

        async def call(method: str, *params: Any) -> Any:
            return {"hash": "0x34"} if method == "eth_getBlockByNumber" else await ask(method, *params)

        rpc.call = call
        return rpc

    monkeypatch.setattr(driver.FakeDriver, "connect", connected)
    async with supervised_node(directory) as supervised:
        supervised.node.start()
        await until(lambda: supervised.node.status.state == "failed")
        assert "node1: its client has another chain: block 0 is 0x34" in (supervised.node.status.error or "")
        assert supervised.node.status.block is None


async def test_missing_file_is_reported_and_used_once_it_exists(directory: Path) -> None:
    (directory / RECORD_NAME).rename(directory / "kept")

    async with supervised_node(directory) as supervised:
        supervised.node.start()
        await until(lambda: supervised.node.status.state == "failed")
        assert "node.json: there is no such file" in (supervised.node.status.error or "")
        assert supervised.node.host_names == frozenset()
        (directory / "kept").rename(directory / RECORD_NAME)
        supervised.node.start()
        await supervised.is_running()
        assert "127.0.0.1" in supervised.node.host_names


async def test_unreadable_directory_is_reported(directory: Path) -> None:
    (directory / "admission").mkdir()
    (directory / "client.does").mkdir()

    async with supervised_node(directory) as supervised:
        supervised.node.start()
        await until(lambda: supervised.node.status.state == "failed")
        assert supervised.node.status.error == f"{directory}/admission: Is a directory"


async def test_node_without_a_running_client_admits_no_other(directory: Path) -> None:
    supervised = SupervisedNode(directory)
    supervised.node.load()
    with pytest.raises(RpcError, match="node1: not reachable over its socket"):
        await supervised.admission.admit("enode://")


async def test_missing_binary_is_reported_with_a_hint(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(install.FakeInstaller, "find", lambda *_, **__: None)

    async with supervised_node(directory) as supervised:
        supervised.node.start()
        await until(lambda: supervised.node.status.state == "failed")
        assert "fake 1.0.0 is not installed (`quorumkit up`" in (supervised.node.status.error or "")


@pytest.mark.parametrize("apart", [False, True])
def test_transaction_manager_is_one_more_process_of_the_group(apart: bool, tmp_path: Path) -> None:
    """In a separate container it is only waited for."""
    record = with_manager()
    assert record.tm is not None
    record = record.model_copy(update={"tm": record.tm.model_copy(update={"apart": apart})})
    (manager,) = companion_parts(record, tmp_path, override=None)
    assert isinstance(manager, ProcessSpec)
    assert (manager.name, manager.is_external, manager.restarts_alone) == ("tm", apart, True)
    assert companion_parts(record.model_copy(update={"tm": None}), tmp_path, override=None) == []


async def test_client_waits_for_lost_payloads(tmp_path: Path) -> None:
    asked = tmp_path / "tm/recover"
    asked.parent.mkdir()
    asked.touch()
    manager, payloads = companion_parts(with_manager(), tmp_path, override=None)
    assert isinstance(payloads, TaskSpec)
    assert payloads.after == (manager.name,)
    figures: dict[str, Any] = {}

    services = TaskServices(with_manager, figures.__setitem__)
    task = NodeTask(payloads, tmp_path, log := Log(), ErrorReporter(log, lambda _: None), services)
    living = asyncio.create_task(task.live())
    asked.write_text("http://node2:9001/")
    await until(lambda: "from http://node2:9001/ (to start without" in figures.get("waits_for", ""))
    assert not task.ready.is_set()
    asked.unlink()
    await until(task.ready.is_set)
    assert figures == {"waits_for": None}
    task.stop()
    await living


def test_client_that_handles_late_payloads_starts_at_once(tmp_path: Path) -> None:
    (tmp_path / "tm").mkdir()
    (tmp_path / "tm/recover").touch()
    assert [part.name for part in companion_parts(with_manager("bft"), tmp_path, override=None)] == ["tm"]


def with_manager(consensus: str = "qbft") -> NodeRecord:
    """Returns the directory of a node with a transaction manager."""
    kind = "geth" if consensus == "bft" else "goquorum"
    spec = spec_of(1, engine={"kind": kind}, consensus={"kind": consensus}, transaction_manager={})
    at = Endpoint("127.0.0.1", 24001)
    further = dict.fromkeys(
        spec.engine_profile.further_keys.names if spec.engine_profile.further_keys else (), f"{1:064x}"
    )
    identity = replace(identity_number(1), tm_key="key", further_keys=further)
    network = plan(spec, [identity], [replace(endpoints_number(1), tm=at, tm_bind=at)])
    return record_of(network, network.node(1))


async def test_task_can_request_an_immediate_restart(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The restart does not count as a crash."""
    monkeypatch.setattr(process, "FIRST_RESTART_DELAY", 1000.0)
    (directory / "signer.does").write_text("restarts")

    async with supervised_node(directory) as supervised:
        supervised.node.start()
        await supervised.is_running()
        assert supervised.node.status.restarts == 0
        assert supervised.node.status.figures == {"answers": 42, "validators": 1}
    assert supervised.all_events.count("start signer") == 2
    assert "node1 restarts: its signer: it must begin anew" in supervised.log
    assert supervised.node.status.figures == {}


async def test_stop_interrupts_chain_initialisation(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    command = ["/bin/sh", "-c", "echo begun; exec sleep 300"]
    monkeypatch.setattr("quorumkit.node.prepare._COMMAND_TIMEOUT", 300)  # SIGTERM must suffice
    monkeypatch.setattr(ENGINE, "setup_commands", lambda *_: [command], raising=False)

    async with supervised_node(directory) as supervised:
        supervised.node.start()
        await until(lambda: "begun" in supervised.log)
        async with asyncio.timeout(30):
            await supervised.node.stop()
        assert supervised.node.status.state == "stopped"
    assert "failed" not in supervised.states
    assert not (directory / "events").exists()


@pytest.mark.parametrize("name", ["client", "engine"])
async def test_node_is_not_running_while_its_remaining_processes_are_stopped(directory: Path, name: str) -> None:
    async with supervised_node(directory) as supervised:
        node, seen = supervised.node, set()
        node.start()
        await supervised.is_running()
        node.changed = lambda: name in node.status.processes or seen.add((node.status.state, node.status.error))
        supervised.kill(name)
        await until(lambda: node.status.restarts == 1)
        assert "running" not in dict(seen)
        assert {error.removeprefix("its engine: ") for state, error in seen if state == "restarting"} == {
            "killed by SIGKILL"
        }


@pytest.mark.parametrize("where", ["the supervision of the node", "its task", "the end of its task"])
async def test_unexpected_error_of_a_start_ends_with_the_next_good_one(directory, monkeypatch, where) -> None:
    """The disk refuses writes for a while."""
    is_broken = True

    def write(place):
        if is_broken and place == where:
            raise RuntimeError("Operation not permitted")

    async def work(context):
        write("its task")
        context.ready()
        try:
            await asyncio.Event().wait()
        finally:
            write("the end of its task")

    def parts(*_, **__):
        write("the supervision of the node")
        return [TaskSpec(name="task", run=work)]

    monkeypatch.setattr("quorumkit.node.prepare.companion_parts", parts)
    async with supervised_node(directory) as supervised:
        status = supervised.node.status
        supervised.node.start()
        await until(lambda: status.ready or status.trouble)
        await supervised.node.stop()
        assert status.trouble.startswith(f"{where}: RuntimeError")
        during, is_broken = problems_of(status), False
        supervised.node.start()
        await supervised.is_running()
        assert_ends("error", during, problems_of(status))


async def test_node_notices_that_its_client_is_gone_and_refuses_a_restart(directory, tmp_path, monkeypatch) -> None:
    (client := tmp_path / "client").symlink_to(sys.executable)
    searches = []

    def find(version, **_):
        searches.append(version)
        if not client.exists():
            raise EngineError(f"{client}: no such file")
        return Binary(Path(sys.executable), version, "", helpers={"helper": Binary(client, version, "")})

    monkeypatch.setattr(install.INSTALLER, "find", find)
    async with supervised_node(directory) as supervised:
        supervised.node.start()
        await supervised.is_running()
        await supervised.node.check_restart()
        assert len(searches) == 1, "unchanged programs are not read again"
        client.unlink()
        with pytest.raises(NodeError, match=r"node1 keeps running, as it could not start again: .*no such file"):
            await supervised.node.check_restart()
        client.symlink_to(sys.executable)
        await supervised.node.check_restart()
