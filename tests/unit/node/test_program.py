"""The node program with the fake engine: its control methods, its files, and its shutdown."""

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
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from filelock import FileLock

from quorumkit import __version__
from quorumkit.engines.base import ValidatorSet
from quorumkit.errors import NodeError, PortError, RpcError
from quorumkit.ethereum.rpc import IpcRpc
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_record import ClientBuild, read_record, record_build
from quorumkit.node import process, program
from quorumkit.node.admission import Admissions
from quorumkit.node.control import INFO_NAME, LOCK_NAME, SOCKET_NAME, read_info
from quorumkit.node.log import ErrorReporter, StandardOutput
from quorumkit.node.prepare import Preparation
from quorumkit.node.program import Options, Program
from quorumkit.operations.lifecycle.create import generate
from quorumkit.util.reporting import silent
from support import fake_engine
from support.samples import fixed_addresses, spec_of
from support.waiting import until


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    fake_engine.register(monkeypatch)
    monkeypatch.setattr(process, "FIRST_RESTART_DELAY", 0.01)


@pytest.fixture
def network(tmp_path: Path) -> NetworkDirectory:
    """A network of two validators and an observer."""
    directory = NetworkDirectory(tmp_path / "bank")
    generate(directory, spec_of(2, 1, engine={"kind": fake_engine.KIND}), fixed_addresses, silent)
    return directory


class Controlled:
    """A node program and a connection to its socket."""

    def __init__(self, network: NetworkDirectory, program: Program, rpc: IpcRpc) -> None:
        self.network = network
        self.program = program
        self.rpc = rpc

    def state(self, name: str) -> str:
        return next(str(status["state"]) for status in self.program.status() if status["name"] == name)

    async def are_running(self, *names: str) -> None:
        await until(lambda: all(self.state(name) == "running" for name in names))


def options(network: NetworkDirectory, *names: str, **fields: Any) -> Options:
    nodes = [network.node(name) for name in names or ("node1", "node2")]
    fields.setdefault("extensions", [Admissions()])
    return Options(nodes=nodes, state=network.path / ".state", logs=network.path / "logs", **fields)


@contextlib.asynccontextmanager
async def running_program(network: NetworkDirectory, given: Options) -> AsyncIterator[Controlled]:
    given.state.mkdir(exist_ok=True)
    carrying = Program(given)
    running = asyncio.create_task(carrying.run())
    socket = given.state / SOCKET_NAME
    await until(lambda: socket.exists() or running.done())
    try:
        async with asyncio.timeout(40), await IpcRpc.connect(socket) as rpc:
            yield Controlled(network, carrying, rpc)
    finally:
        carrying.shut_down()
        await running
    assert not any(status["processes"] for status in carrying.status())
    assert not socket.exists() and not (given.state / INFO_NAME).exists()


async def test_nodes_are_stopped_and_started_by_name(network: NetworkDirectory) -> None:
    async with running_program(network, options(network, stopped=frozenset({"node2"}))) as asked:
        await asked.are_running("node1")
        assert asked.state("node2") == "stopped"
        await asked.rpc.call("node_start", ["node2"])
        await asked.are_running("node2")
        pid = asked.program.status()[1]["pid"]
        await asked.rpc.call("node_restart", ["node2"])
        await asked.are_running("node2")
        assert asked.program.status()[1]["pid"] != pid
        await asked.rpc.call("node_stop", ["node1", "node2"])
        assert {status["state"] for status in await asked.rpc.call("node_status")} == {"stopped"}
        with pytest.raises(RpcError, match="no node node9 here"):
            await asked.rpc.call("node_stop", ["node1", "node9"])
    log = (network.path / "logs/node2.log").read_text()
    assert log.count("client: client is ready") == 2


async def test_crashed_client_restarts_with_the_same_build(network: NetworkDirectory) -> None:
    """Even if the record has changed: only a stop and a start switch the build."""

    async with running_program(network, options(network, stopped=frozenset({"node2"}))) as asked:
        await asked.are_running("node1")
        began = time.time() - 60
        record_build(network.node("node1"), ClientBuild("2.0.0", sys.executable))
        pid = asked.program.status()[0]["pid"]
        assert asked.program.status()[0]["version"] == __version__
        configured = asked.program.status()[0]["configured"]
        os.kill(pid, signal.SIGKILL)
        await until(lambda: asked.program.status()[0]["pid"] not in (pid, None))
        await asked.are_running("node1")
        assert asked.program.status()[0]["build"]["version"] == "1.0.0"
        await asked.rpc.call("node_restart", ["node1"])
        await asked.are_running("node1")
        status = asked.program.status()[0]
        assert (status["client"], status["build"]["binary"]) == ("fake 2.0.0", sys.executable)
        assert began < configured < status["configured"], "it says since when it runs with its settings"


def test_recorded_program_is_found_from_a_node_on_another_disk(network: NetworkDirectory) -> None:
    node, disk = network.node("node1"), network.path.parent / "disk"
    node.rename(disk)
    node.symlink_to(disk)
    record_build(node, ClientBuild("1.0.0", "../../bin/client"))
    log = StandardOutput("")
    preparation = Preparation(node, read_record(node), log, ErrorReporter(log, lambda _: None))
    assert preparation.find_binary(None).path == network.path / "bin/client"


async def test_added_nodes_are_started_and_admitted(network: NetworkDirectory) -> None:
    async with running_program(network, options(network)) as asked:
        await asked.are_running("node1", "node2")
        for _ in range(2):  # adding it again changes nothing
            await asked.rpc.call("node_carry", [str(network.node("node3"))])
        await until(lambda: asked.state("node3") == "admitting")
        admission = await asked.rpc.call("node_admit", "node1", "enode://")
        await asked.rpc.call("node_admitted", "node3", admission)
        await asked.are_running("node3")
        await asked.rpc.call("node_reload", ["node1", "node2", "node3"])
        with pytest.raises(RpcError, match="generated together, not exchanged"):
            await asked.rpc.call("node_replace", "node1")
        await asked.rpc.call("node_dismissed", "node3")
        await asked.rpc.call("node_restart", ["node3"])
        await until(lambda: asked.state("node3") == "admitting")
    assert "reload client" in (network.node("node3") / "events").read_text()


async def test_validators_and_votes_go_through_the_socket(network: NetworkDirectory) -> None:
    async with running_program(network, options(network)) as asked:
        await asked.are_running("node1")
        candidate = "0x" + "5a" * 20
        for admits, validators in ((None, []), (True, [candidate]), (False, [])):
            await asked.rpc.call("node_propose", "node1", candidate, {}, admits)
            answer = ValidatorSet.from_json(await asked.rpc.call("node_validators", "node1", 100))
            assert [validator.address for validator in answer.validators] == validators
        with pytest.raises(RpcError, match="no node node9 here"):
            await asked.rpc.call("node_propose", "node9", candidate, {}, True)


async def test_program_reports_its_address_and_node_statuses(network: NetworkDirectory) -> None:
    names = frozenset({"bank.example"})
    async with running_program(
        network, options(network, "node1", health=("127.0.0.1", 0), health_names=names)
    ) as asked:
        await asked.are_running("node1")
        info = await asked.rpc.call("supervisor_info")
        assert read_info(network.path / ".state") == info
        assert (info["pid"], info["network"]) == (os.getpid(), "bank")
        async with aiohttp.ClientSession(f"http://127.0.0.1:{info['health_port']}") as session:
            async with session.get("/readyz", headers={"Host": "bank.example"}) as answer:
                assert answer.status == 200
                # The height keeps rising meanwhile.
                assert re.fullmatch(r"node1: running, block \d+, 2 of 2 peers\n", await answer.text())
            async with session.get("/readyz", headers={"Host": "other.example"}) as answer:
                assert answer.status != 200


async def test_subscribers_are_notified_of_changes(network: NetworkDirectory) -> None:
    async with running_program(network, options(network, "node1")) as asked:
        states = set()
        async for statuses in asked.rpc.subscribe(namespace="status"):
            states |= {status["state"] for status in statuses}
            if "running" in states:
                break


async def test_failing_node_does_not_block_the_others(network: NetworkDirectory) -> None:
    (network.node("node1") / "node.json").write_text("torn")

    async with running_program(network, options(network)) as asked:
        await asked.are_running("node2")
        await until(lambda: asked.state("node1") == "failed")


async def test_parent_is_notified_when_the_program_listens(network: NetworkDirectory) -> None:
    reader, writer = os.pipe()

    async with running_program(
        network, options(network, stopped=frozenset({"node1", "node2"}), ready_descriptor=writer)
    ):
        assert os.read(reader, 100) == b"ready\n"
    os.close(reader)


def test_signal_stops_the_program_and_its_nodes(network: NetworkDirectory, monkeypatch: pytest.MonkeyPatch) -> None:
    made: list[Program] = []

    class Noted(Program):
        def __init__(self, given: Options) -> None:
            super().__init__(given)
            made.append(self)
            ending = asyncio.create_task(self._ends())
            ending.add_done_callback(lambda task: task.result())

        async def _ends(self) -> None:
            await until(lambda: all(status["state"] == "running" for status in self.status()))
            os.kill(os.getpid(), signal.SIGTERM)

    monkeypatch.setattr(program, "Program", Noted)
    program.run(options(network))
    assert {status["state"] for status in made[0].status()} == {"stopped"}
    assert "end engine" in (network.node("node1") / "events").read_text()


def test_two_programs_cannot_run_the_same_nodes(network: NetworkDirectory) -> None:
    given = options(network)
    given.state.mkdir(exist_ok=True)
    with (
        FileLock(given.state / LOCK_NAME),
        pytest.raises(NodeError, match="another node program already runs these nodes"),
    ):
        program.run(given)


async def test_health_port_in_use_is_reported_and_cleaned_up(network: NetworkDirectory) -> None:
    server = await asyncio.start_server(lambda reader, writer: None, "127.0.0.1", 0)
    port = server.sockets[0].getsockname()[1]
    given = options(network, "node1", health=("127.0.0.1", port))
    given.state.mkdir(exist_ok=True)
    async with server:
        with pytest.raises(PortError, match=f"health endpoint: 127.0.0.1:{port}: "):
            await Program(given).run()
    assert not (given.state / INFO_NAME).exists()


@pytest.mark.parametrize("content", ["", "[]", "{}", json.dumps({"pid": "1", "created": 0})])
def test_damaged_info_file_counts_as_missing(tmp_path: Path, content: str) -> None:
    assert read_info(tmp_path) is None
    (tmp_path / INFO_NAME).write_text(content)
    assert read_info(tmp_path) is None
