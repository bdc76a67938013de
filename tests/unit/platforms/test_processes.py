"""The process platform, with fake node programs."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, ClassVar

import pytest

from quorumkit.engines.base import Binary
from quorumkit.engines.node_files import record_of
from quorumkit.errors import METHOD_NOT_FOUND, NodeError, NotRunningError, RpcError
from quorumkit.ethereum.rpc import IpcRpc, result_of
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_keys import generate_secrets, load_identity, write_secrets
from quorumkit.model.node_record import RECORD_NAME, ClientBuild, read_record
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import changed_spec
from quorumkit.operations.lifecycle.create import generate
from quorumkit.platforms import processes
from quorumkit.platforms.base import Command, Route, open_platform
from quorumkit.platforms.node_program import NodeProgram
from quorumkit.platforms.nodes import OpenNetwork, call_program
from quorumkit.util.files import cache_directory
from quorumkit.util.reporting import silent
from support.fake_engine.install import FakeInstaller
from support.samples import fixed_addresses, planned, spec_of


class Control:
    """A connection to a program."""

    def __init__(self, program: Program) -> None:
        self._program = program

    async def __aenter__(self) -> Control:
        return self

    async def __aexit__(self, *_: object) -> None:
        pass

    async def call(self, method: str, *params: Any, **_: Any) -> Any:
        return await self._program.call(method, *params)

    async def subscribe(self, *, namespace: str) -> AsyncGenerator[list[dict[str, Any]]]:
        """Yields all pending reports, then ends."""
        for nodes in self._program.reports:
            yield nodes
        self._program.runs = False


class Program:
    """A node program that runs nothing."""

    all: ClassVar[list[Program]] = []

    def __init__(self, state: Path, nodes: Sequence[Path], *, network: Path, former: Sequence[Path] = ()) -> None:
        self.state = state
        self.names = [node.name for node in nodes]
        self.carried = [*self.names]
        self.network = network
        self.runs = False
        self.calls: list[tuple[Any, ...]] = []
        self.spawned: list[str] = []
        self.reports: list[list[dict[str, Any]]] = []
        self.on_spawn: Callable[[], None] = lambda: None
        self.on_call: Callable[[], object] = lambda: None
        Program.all.append(self)

    @property
    def log_path(self) -> Path:
        return self.state / "supervisor.log"

    def process(self) -> object | None:
        return self if self.runs else None

    def last_error(self) -> str:
        return NodeProgram.last_error(self)

    def is_orphaned(self) -> object | None:
        return None

    def orphans(self) -> list[object]:
        return []

    def end_orphans(self) -> int:
        return 0

    @contextlib.contextmanager
    def starting_or_stopping(self) -> Iterator[None]:
        yield

    def spawn(self, arguments: Sequence[str]) -> None:
        self.spawned = [*arguments]
        self.state.mkdir(parents=True, exist_ok=True)
        self.runs = True
        self.on_spawn()

    async def connect(self, *, wait_for_start: bool = False) -> Control:
        if not self.runs:
            raise NotRunningError("not running")
        return Control(self)

    async def call(self, method: str, *params: Any, wait_for_start: bool = False) -> Any:
        if not self.runs:
            raise NotRunningError("not running")
        self.calls.append((method, *params))
        self.on_call()
        await asyncio.sleep(0)
        return self.status() if method == "node_status" else None

    def status(self, **fields: Any) -> list[dict[str, Any]]:
        return [
            NodeStatus(name, int(name.removeprefix("node")), "validator", **({"state": "running"} | fields)).to_json()
            for name in self.carried
        ]

    def cmdline(self) -> list[str]:
        return self.spawned

    async def end(self, report: Callable[[list[dict[str, Any]]], None]) -> bool:
        ran, self.runs = self.runs, False
        report(self.status(state="stopped"))
        return ran


@pytest.fixture(autouse=True)
def programs(monkeypatch: pytest.MonkeyPatch) -> list[Program]:
    Program.all = []
    monkeypatch.setattr(processes, "NodeProgram", Program)

    async def connect(path: Path, *, where: str = "") -> Control:
        program = next(each for each in Program.all if each.state.absolute() == path.parent)
        if not program.runs:
            raise RpcError("not reachable")
        return Control(program)

    monkeypatch.setattr(IpcRpc, "connect", connect)
    return Program.all


@pytest.fixture
def exchanging(tmp_path: Path) -> tuple[NetworkDirectory, NetworkSpec]:
    """Three nodes that exchange keys, and a node that was removed from the spec."""
    directory = NetworkDirectory(tmp_path / "bank")
    directory.state.mkdir(parents=True)
    for name in ("node1", "node2", "node3", "node4"):
        (directory.node(name) / ".state").mkdir(parents=True)
    return directory, spec_of(3, identities="exchanged")


async def test_one_program_is_asked_for_all_nodes(generated: NetworkDirectory, programs: list[Program]) -> None:
    network = OpenNetwork(generated, generated.read_spec())
    nodes = network.platform
    assert {status.state for status in await network.status()} == {"stopped"}
    assert [status.role for status in await network.look()] == ["validator"] * 3 + ["observer"]
    assert await nodes.start(None, silent) is True
    (program,) = programs
    program.carried.remove("node4")
    states = [status.state for status in await network.status()]
    assert states == ["running"] * 3 + ["stopped"]
    await nodes.stop(["node2", "node3"], silent)
    assert program.calls[-1] == ("node_stop", ["node2", "node3"])


async def test_running_program_adds_new_nodes_and_refuses_a_smaller_spec(
    generated: NetworkDirectory, programs: list[Program]
) -> None:
    nodes = open_platform(generated, generated.read_spec())
    (program,) = programs
    program.runs = True
    program.carried = ["node1", "node2", "node3"]
    assert await nodes.start(None, silent) is False
    reload, carry, start = program.calls[1:]
    assert reload == ("node_reload", ["node1", "node2", "node3"])
    assert carry == ("node_carry", [str(generated.node("node4").absolute())])
    assert start == ("node_start", ["node1", "node2", "node3", "node4"])
    program.carried = [f"node{number}" for number in range(1, 6)]
    with pytest.raises(NodeError, match=r"5 nodes .* 4"):
        await nodes.start(None, silent)


@pytest.mark.parametrize("exchanged", [False, True])
async def test_interrupt_stops_programs_that_are_starting(
    exchanged: bool, tmp_path: Path, programs: list[Program]
) -> None:
    """The thread that starts a program continues after an interrupt, and must not leave the program behind."""
    spec = spec_of(2, identities="exchanged" if exchanged else "generated")
    directory = NetworkDirectory(tmp_path / "bank")
    generate(directory, spec, fixed_addresses, silent)
    nodes = open_platform(directory, spec)

    starting = asyncio.create_task(nodes.start(None, silent))
    loop = asyncio.get_running_loop()

    def interrupt() -> None:
        loop.call_soon_threadsafe(starting.cancel)

    programs[0].on_spawn = interrupt
    with pytest.raises(asyncio.CancelledError):
        await starting
    assert programs[0].spawned and not any(program.runs for program in programs)


async def test_watch_reports_changes_and_the_programs_exit(
    generated: NetworkDirectory, programs: list[Program]
) -> None:
    network = OpenNetwork(generated, generated.read_spec())

    async def watch() -> list[Sequence[str]]:
        seen: list[Sequence[str]] = []
        async with asyncio.timeout(10):
            try:
                async for statuses in network.watch():
                    seen.append([status.state for status in statuses])
            except NotRunningError as error:
                seen.append([error.message, str(error.hint)])
        return seen

    ((messages, hint),) = await watch()
    assert messages.endswith("not running") and "quorumkit up" in hint
    (program,) = programs
    program.runs = True
    program.carried = ["node1", "node2", "node3"]  # node4 was added to the spec later
    program.reports = [program.status()]
    *_, (messages, hint) = await watch()
    assert messages.endswith("have stopped") and "supervisor.log" in hint


async def test_separate_nodes_are_queried_through_their_own_programs(
    exchanging: tuple[NetworkDirectory, NetworkSpec], programs: list[Program]
) -> None:
    network = OpenNetwork(*exchanging)
    nodes = network.platform
    assert [program.names for program in programs] == [["node1"], ["node2"], ["node3"], ["node4"]]
    programs[1].runs = True
    assert [status.state for status in await network.look()] == ["stopped", "running", "stopped"]
    assert await network.call("node2", "node_replace", "node1") is None
    assert list(programs[1].calls[-1]) == ["node_replace", "node1"]
    with pytest.raises(NotRunningError):
        await network.call("node1", "node_status")
    await nodes.restart(["node2"])
    assert list(programs[1].calls[-1]) == ["node_restart", ["node2"]]
    assert await nodes.stop(None, silent) is True
    assert await nodes.stop(None, silent) is False


async def test_method_missing_in_release_0_1_0_gives_a_hint(
    generated: NetworkDirectory, programs: list[Program], monkeypatch: pytest.MonkeyPatch
) -> None:
    network = OpenNetwork(generated, generated.read_spec())
    (program,) = programs
    program.runs = True

    async def refuse(method: str, *_: Any) -> Any:
        return result_of({"error": {"code": METHOD_NOT_FOUND, "message": f"no method {method}"}}, method, "node1")

    monkeypatch.setattr(program, "call", refuse)
    with pytest.raises(RpcError, match=r"node1: .* an earlier Quorumkit, which has no method") as caught:
        await network.call("node1", "node_fault", "node1", {})
    assert "quorumkit down, then quorumkit up" in str(caught.value.hint)


async def test_container_of_release_0_1_0_is_named_as_too_old(
    generated: NetworkDirectory, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its command line has no `node call`."""
    platform = open_platform(generated, generated.read_spec())
    answer = (
        """{"error": {"kind": "UsageError", "message": "no such command 'call'.", "hint": "quorumkit node --help"}}"""
    )
    monkeypatch.setattr(platform, "route", lambda _: Route())
    monkeypatch.setattr(platform, "command", lambda *_: Command(["echo", answer], generated.path), raising=False)
    with pytest.raises(RpcError, match=r"node1: the node's image is older than this Quorumkit") as caught:
        await call_program(platform, "node1", "node_validators", "node1")
    assert "image build" in str(caught.value.hint)


async def test_exchange_nodes_get_their_options_and_removed_nodes_are_stopped(
    exchanging: tuple[NetworkDirectory, NetworkSpec], programs: list[Program]
) -> None:
    directory, _ = exchanging
    platform = open_platform(*exchanging)
    programs[3].runs = True
    assert (await platform.check()).running
    platform.write_files(None)
    await platform.start(None, silent)
    assert [program.runs for program in programs] == [True, True, True, False]
    secret = directory.path / "join-secret"
    assert secret.stat().st_mode & 0o777 == 0o600
    words = programs[1].spawned
    assert words[words.index("--ordinal") + 1] == "2"
    assert words[words.index("--join-secret-file") + 1] == str(secret)
    assert secret.read_text() not in " ".join(words)
    peers = words[words.index("--peers") + 1].split(",")
    assert words[words.index("--exchange-bind") + 1] == peers[1] and len(set(peers)) == 3


async def test_interrupt_keeps_previously_running_nodes(
    exchanging: tuple[NetworkDirectory, NetworkSpec], programs: list[Program]
) -> None:
    nodes = open_platform(*exchanging)
    programs[0].runs = True

    starting = asyncio.create_task(nodes.start(None, silent))
    programs[0].on_call = starting.cancel
    with pytest.raises(asyncio.CancelledError):
        await starting
    assert programs[0].runs


async def test_exited_program_is_reported_with_its_message(
    exchanging: tuple[NetworkDirectory, NetworkSpec], programs: list[Program]
) -> None:
    network = OpenNetwork(*exchanging)
    await network.platform.start(None, silent)
    assert {status.state for status in await network.look()} == {"running"}
    programs[2].runs = False
    programs[2].log_path.write_text("starting\nerror: no space left on the disk\nbye\n")
    status = (await network.look())[2]
    assert status.state == "failed" and str(status.error).endswith(": no space left on the disk")
    assert {status.state for status in await OpenNetwork(*exchanging).look()} == {"running", "stopped"}


class AnyVersionInstaller(FakeInstaller):
    """An installer with a different program for each version."""

    def find(
        self, version: str, *, override: Path | None = None, image: str | None = None, alone: bool = False
    ) -> Binary | None:
        return Binary(override or Path(f"/cache/{version}"), version, f"digest of {override or version}")


async def test_node_restarts_with_another_build(
    generated: NetworkDirectory, programs: list[Program], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(processes, "installer_for", lambda *_: AnyVersionInstaller())
    network = OpenNetwork(generated, generated.read_spec())
    nodes = network.platform
    programs[0].runs = True
    with pytest.raises(NotRunningError, match="from an earlier Quorumkit"):
        await network.builds()
    old = ClientBuild("1.13.14", "../../old", digest="old")
    monkeypatch.setattr(programs[0], "status", partial(programs[0].status, build=old))
    assert (await network.builds())["node1"] == old
    assert nodes.install(None).digest == "digest of 1.13.15"
    for build in (old, nodes.install(None)):
        await nodes.restart(["node1"], build)
        assert programs[0].calls[-1] == ("node_restart", ["node1"])
        engine = read_record(generated.node("node1")).engine
        assert (engine.version, engine.binary) == (build.version, build.binary)
    assert '"binary"' not in (generated.node("node1") / "node.json").read_text()
    programs[0].spawned = ["--engine-binary", "other"]
    with pytest.raises(NodeError, match="for this start only"):
        await network.builds()


async def test_separate_node_gets_another_build_from_its_program(
    exchanging: tuple[NetworkDirectory, NetworkSpec], programs: list[Program], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(processes, "installer_for", lambda *_: AnyVersionInstaller())
    network = OpenNetwork(*exchanging)
    nodes = network.platform
    programs[1].runs = True
    for build, path in ((nodes.install(None), "/cache/1.13.15"), (ClientBuild("1.13.14", "/old"), "/old")):
        await nodes.restart(["node2"], build)
        assert programs[1].spawned[-2:] == ["--engine-binary", path]
    for binary, named in (("/old", "/old"), (str(cache_directory() / "engines/geth"), None)):
        ran = partial(programs[1].status, build=ClientBuild("1.13.14", binary))
        with monkeypatch.context() as patched:
            patched.setattr(programs[1], "status", ran)
            assert (await network.builds())["node2"].binary == named
    directory, spec = exchanging
    theirs = changed_spec(spec, {"engine.binary": "/theirs"})
    assert open_platform(directory, theirs).install(None).binary == "/theirs"


async def test_node_with_a_key_unknown_to_its_peers_counts_as_lost(
    exchanging: tuple[NetworkDirectory, NetworkSpec], programs: list[Program]
) -> None:
    directory, spec = exchanging
    host, network = open_platform(*exchanging), planned(spec)
    assert (await host.check()).lost == []  # they have yet to agree
    for node in network.nodes[:2]:
        (directory.node(node.name) / RECORD_NAME).write_text(record_of(network, node).model_dump_json())
    assert (await host.check()).lost == ["node3"]
    write_secrets(directory.node("node3"), generate_secrets())
    assert (await host.check()).lost == ["node3"]  # it has generated new keys
    own = load_identity(directory.node("node3"))
    network = replace(network, nodes=(*network.nodes[:2], replace(network.nodes[2], identity=own)))
    for node in network.nodes[:2]:
        (directory.node(node.name) / RECORD_NAME).write_text(record_of(network, node).model_dump_json())
    assert (await host.check()).lost == []  # only its record is gone
