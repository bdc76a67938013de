"""Faults, applied to small processes that communicate like clients."""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import platform
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import psutil
import pytest

from quorumkit.errors import NodeError
from quorumkit.faults import linux
from quorumkit.faults.effects import Faults, FaultTarget, repair_database, requests_about_faults
from quorumkit.faults.fault import Fault
from quorumkit.model.node_status import NodeStatus
from support.waiting import poll

pytestmark = pytest.mark.costly

ECHO = """
import selectors, socket, sys
ready = selectors.DefaultSelector()
for family, address in ((socket.AF_INET, "127.0.0.1"), (socket.AF_INET6, "::")):
    server = socket.create_server((address, 0), family=family, dualstack_ipv6=family == socket.AF_INET6)
    ready.register(server, selectors.EVENT_READ, True)
    print(server.getsockname()[1], flush=True)
while True:
    for key, _ in ready.select():
        if key.data:
            connection = key.fileobj.accept()[0]
            connection.setblocking(False)
            ready.register(connection, selectors.EVENT_READ, False)
            continue
        try:
            data = key.fileobj.recv(100)
        except BlockingIOError:
            continue
        if data:
            key.fileobj.send(data)
        else:
            ready.unregister(key.fileobj)
            key.fileobj.close()
"""
"""An echo server on a peer port and a user port. Like a Go server, it never blocks in a read."""


class Node:
    """Two echo processes under a fake node program."""

    def __init__(self, directory: Path) -> None:
        self.processes: dict[str, subprocess.Popen[str]] = {}
        self.status = NodeStatus("node1")
        self.asked: list[str] = []
        self.ports: dict[str, list[int]] = {}
        for name in ("geth", "cometbft"):
            self.begin(name)
        self.faults = Faults(
            FaultTarget(
                self.status,
                lambda: [ports[0] for ports in self.ports.values()],
                stop=self.stop,
                start=self.start,
                is_to_run=lambda: "stop" not in self.asked[-1:],
                directory=directory,
                database=lambda: Path("chain"),
            ),
            changed=lambda: None,
        )

    def begin(self, name: str) -> None:
        process = subprocess.Popen([sys.executable, "-c", ECHO], stdout=subprocess.PIPE, text=True)
        assert process.stdout is not None
        self.ports[name] = [int(process.stdout.readline()) for _ in range(2)]
        self.processes[name], self.status.processes[name] = process, process.pid

    async def stop(self) -> None:
        self.asked.append("stop")
        for process in self.processes.values():
            process.terminate()
            process.wait(10)
        self.status.processes = {}
        self.faults.processes_changed()

    def start(self) -> None:
        self.asked.append("start")

    def state(self, name: str) -> str:
        return str(psutil.Process(self.processes[name].pid).status())

    def connect(self, name: str = "geth", port: int = 0, timeout: float = 30) -> socket.socket:
        return socket.create_connection(("127.0.0.1", self.ports[name][port]), timeout=timeout)

    def end(self) -> None:
        for process in self.processes.values():
            process.kill()
            process.wait(10)


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    node = Node(tmp_path)
    yield node
    node.end()


@pytest.fixture(params=["copied", "lent"])
def sockets(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """The way to reach sockets: outside containers, and inside."""

    def refuse(process: int, descriptor: int) -> None:
        raise PermissionError(1, "Operation not permitted")

    if request.param == "lent":
        monkeypatch.setattr(linux, "_copied", refuse)


copied_or_lent = pytest.mark.usefixtures("sockets")


def answers(line: socket.socket, timeout: float = 10) -> bool:
    """Returns whether a reply arrives within that many seconds."""
    line.settimeout(timeout)
    with contextlib.suppress(TimeoutError):
        line.send(b"x")
        return bool(line.recv(100))
    return False


async def comes(condition: Callable[[], bool]) -> None:
    while not condition():  # noqa: ASYNC110
        await asyncio.sleep(0.01)


async def test_killed_processes_are_left_to_the_supervisor(node: Node) -> None:
    async with asyncio.timeout(30):
        await node.faults.put(Fault("kill", ("cometbft",)))
        assert node.processes["cometbft"].wait(10) == -signal.SIGKILL
        assert node.processes["geth"].poll() is None
        assert node.status.faults == {}
        assert node.asked == []


async def test_killed_node_stays_down_for_the_duration(node: Node) -> None:
    async with asyncio.timeout(30):
        began = time.time()
        await node.faults.put(Fault("kill", seconds=0.3))
        assert [process.returncode for process in node.processes.values()] == [-signal.SIGKILL] * 2
        assert node.asked == ["stop"]
        assert began + 0.3 <= node.status.faults["kill"]["until"] <= time.time() + 0.3
        await comes(lambda: node.asked == ["stop", "start"])
        assert node.status.faults == {}


async def test_starting_a_killed_node_ends_the_fault(node: Node) -> None:
    async with asyncio.timeout(30):
        await node.faults.put(Fault("kill", seconds=60))
        node.begin("geth")
        node.faults.processes_changed()
        assert node.status.faults == {}
        assert await node.faults.heal() == []
        assert node.asked == ["stop"]


async def test_paused_processes_stay_paused_until_healed(node: Node) -> None:
    async with asyncio.timeout(30):
        await node.faults.put(Fault("pause"))
        await comes(lambda: node.state("geth") == node.state("cometbft") == psutil.STATUS_STOPPED)
        assert node.status.faults == {"pause": {"until": None}}
        assert await node.faults.heal() == ["pause"]
        await comes(lambda: node.state("geth") != psutil.STATUS_STOPPED != node.state("cometbft"))

        await node.faults.put(Fault("pause", ("geth",), seconds=0.2))
        assert node.status.faults["pause"]["processes"] == ["geth"]
        # This blocks the event loop, so the pause cannot end before it was seen.
        poll(lambda: node.state("geth") == psutil.STATUS_STOPPED, "the pause", timeout=30, pause=0.01)
        assert node.state("cometbft") != psutil.STATUS_STOPPED
        await comes(lambda: not node.status.faults)
        await comes(lambda: node.state("geth") != psutil.STATUS_STOPPED)

        await node.faults.put(Fault("pause", ("geth",)))
        node.status.processes.pop("geth")  # it exited
        node.faults.processes_changed()
        assert node.status.faults == {}


@copied_or_lent
async def test_partitioned_node_hears_only_its_own_side(node: Node) -> None:
    async with asyncio.timeout(30):
        friend, other, person = node.connect(), node.connect("cometbft"), node.connect(port=1)
        with friend, other, person:
            assert answers(friend)
            assert answers(other)
            assert len(await node.faults.links()) == 2
            host, port = friend.getsockname()
            kept = frozenset([(f"127.0.0.1:{node.ports['geth'][0]}", f"{host}:{port}")])
            await node.faults.put(Fault("partition", kept=kept))
            assert answers(friend)
            assert answers(person)
            assert not answers(other, timeout=0.4)
            with pytest.raises(TimeoutError):
                node.connect(timeout=0.4)
            # A restarted process is partitioned too.
            node.processes["cometbft"].kill()
            node.begin("cometbft")
            node.faults.processes_changed()
            await comes(lambda: not _reached(node))
            assert await node.faults.heal() == ["partition"]
            with node.connect() as new, node.connect("cometbft") as anew:
                assert answers(new)
                assert answers(anew)


def _reached(node: Node) -> bool:
    with contextlib.suppress(TimeoutError), node.connect("cometbft", timeout=0.4):
        return True
    return False


@copied_or_lent
async def test_dropped_data_arrives_after_healing(node: Node) -> None:
    async with asyncio.timeout(30):
        with node.connect() as line:
            await node.faults.put(Fault("partition"))
            line.send(b"kept")
            await node.faults.heal()
            line.settimeout(10)
            assert await asyncio.to_thread(line.recv, 100) == b"kept"


@copied_or_lent
async def test_lossy_link_drops_some_packets(node: Node) -> None:
    async with asyncio.timeout(30):
        with node.connect() as line:
            line.settimeout(20)
            line.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            await node.faults.put(Fault("loss", percent=40))
            slowest = 0.0
            while slowest < 0.15:  # a retransmission takes at least 0.2 s
                began = time.monotonic()
                line.send(b"x")
                await asyncio.to_thread(line.recv, 100)
                slowest = max(slowest, time.monotonic() - began)
                await asyncio.sleep(0.05)
            await node.faults.put(Fault("partition", seconds=0.2))  # replaces the previous fault
            assert [*node.status.faults] == ["partition"]
            await comes(lambda: not node.status.faults)
            assert answers(line)


@copied_or_lent
async def test_latency_delays_every_response(node: Node) -> None:
    async with asyncio.timeout(30):
        line, person = node.connect(), node.connect(port=1)
        assert answers(line)
        assert answers(person)

        async def took(connection: socket.socket) -> float:
            began = time.monotonic()
            connection.send(b"x")
            await asyncio.to_thread(connection.recv, 100)
            return time.monotonic() - began

        await node.faults.put(Fault("delay", late=300))
        assert node.status.faults == {"delay": {"until": None, "late": 300}}
        # On a busy machine, a message may pass together with the previous message.
        late = 0
        while late < 3:
            late += await took(line) > 0.25
        while await took(person) > 0.25:
            pass
        line.send(b"x")
        await node.faults.heal()
        assert await asyncio.to_thread(line.recv, 100) == b"x"  # queued data is delivered
        while await took(line) > 0.25:
            pass


WRITES = """
import sys
while path := input():
    try:
        with open(path, "ab", buffering=0) as file: file.write(b"x")
        print("written", flush=True)
    except OSError as error: print(error.strerror, flush=True)
"""


async def test_full_disk_fails_every_write(node: Node, tmp_path: Path) -> None:
    def begin() -> None:
        node.processes["geth"].kill()
        node.processes["geth"].wait(10)
        node.processes["geth"] = subprocess.Popen(
            [sys.executable, "-c", WRITES], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        node.status.processes["geth"] = node.processes["geth"].pid

    def writes() -> str:
        process = node.processes["geth"]
        assert process.stdin is not None
        assert process.stdout is not None
        process.stdin.write(f"{tmp_path / 'file'}\n")
        process.stdin.flush()
        return process.stdout.readline().strip()

    async with asyncio.timeout(30):
        begin()
        assert writes() == "written"
        await node.faults.put(Fault("disk-full"))
        assert writes() == "File too large"
        begin()  # the fault applies to a restarted process
        node.faults.processes_changed()
        await comes(lambda: writes() == "File too large")
        await node.faults.heal()
        assert writes() == "written"
        assert node.asked == ["start"]  # at once, and not when its next try is due


async def test_damaged_database_is_restored_on_healing(node: Node, tmp_path: Path) -> None:
    files = [tmp_path / "chain" / f"MANIFEST-00000{number}" for number in (1, 2)]
    was = [bytes(range(256)) * 20, b"short"]

    async with asyncio.timeout(30):
        with pytest.raises(NodeError, match="has no database yet in chain"):
            await node.faults.put(Fault("corrupt"))
        node.begin("geth")
        files[0].parent.mkdir()
        for file, content in zip(files, was, strict=True):
            file.write_bytes(content)
        node.asked.clear()
        await node.faults.put(Fault("corrupt"))
        assert node.status.faults == {"corrupt": {"until": None, "file": "chain/MANIFEST-000002"}}
        assert [file.read_bytes() == content for file, content in zip(files, was, strict=True)] == [True, False]
        assert node.asked == ["stop", "start"]
        # After the node program exits, its successor restores the database.
        assert repair_database(tmp_path)
        assert [file.read_bytes() for file in files] == was
        assert not repair_database(tmp_path)

        node.begin("geth")
        await node.faults.put(Fault("corrupt"))
        await node.faults.heal()
        assert [file.read_bytes() for file in files] == was

        # The user removed the chain, as the node's status advises.
        node.begin("geth")
        await node.faults.put(Fault("corrupt"))
        files[1].unlink()
        node.asked.clear()
        node.faults.processes_changed()
        assert node.status.faults == {}
        assert await node.faults.heal() == []
        assert node.asked == []
        assert [path.name for path in tmp_path.iterdir()] == ["chain"]


TELLS_TIME = "import time\nwhile input(): print(time.time(), time.monotonic(), flush=True)"


async def test_concurrent_faults_are_both_healed(node: Node) -> None:
    async with asyncio.timeout(30):
        line = node.connect()
        await asyncio.gather(*(node.faults.put(Fault("loss")) for _ in range(2)))
        assert await node.faults.heal() == ["loss"]
        await asyncio.sleep(0.6)  # longer than the link stays up or down
        assert answers(line)
        assert [task for task in asyncio.all_tasks() if task.get_name() == "loss of node1"] == []


async def test_interrupted_healing_can_be_repeated(node: Node) -> None:
    async with asyncio.timeout(30):
        line = node.connect()
        await node.faults.put(Fault("partition"))
        healing = asyncio.create_task(node.faults.heal())
        await asyncio.sleep(0)
        healing.cancel()
        await asyncio.wait([healing])
        assert await node.faults.heal() == ["partition"]
        assert answers(line)


async def test_clock_shift_affects_one_process_only(node: Node) -> None:
    def begin() -> subprocess.Popen[str]:
        return subprocess.Popen(
            [sys.executable, "-c", TELLS_TIME], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )

    def ahead(process: subprocess.Popen[str]) -> float:
        assert process.stdin is not None
        assert process.stdout is not None
        asked = time.monotonic()
        process.stdin.write("go\n")
        process.stdin.flush()
        wall, steady = map(float, process.stdout.readline().split())
        assert asked <= steady <= time.monotonic()
        return wall - time.time()

    async with asyncio.timeout(30):
        for name in ("geth", "cometbft"):
            node.processes[name].kill()
            node.processes[name].wait(10)
            node.processes[name] = begin()
            node.status.processes[name] = node.processes[name].pid
            assert abs(ahead(node.processes[name])) < 5
        await node.faults.put(Fault("clock", ("geth",), ahead=-3600))
        assert node.status.faults["clock"] == {"until": None, "processes": ["geth"], "ahead": -3600}
        assert abs(ahead(node.processes["geth"]) + 3600) < 5
        assert abs(ahead(node.processes["cometbft"])) < 5
        # The fault applies to a restarted process.
        node.processes["geth"].kill()
        node.processes["geth"].wait(10)
        node.processes["geth"] = begin()
        node.status.processes["geth"] = node.processes["geth"].pid
        node.faults.processes_changed()
        await comes(lambda: abs(ahead(node.processes["geth"]) + 3600) < 5)
        await node.faults.heal()
        assert abs(ahead(node.processes["geth"])) < 5


@pytest.mark.skipif(platform.machine() != "x86_64", reason="written for x86-64")
def test_process_that_polls_the_clock_survives_a_shift() -> None:
    """The clock's code is patched while the process runs it."""
    asks = "import time\nprint(flush=True)\nwhile True: time.clock_gettime(0)"
    with subprocess.Popen([sys.executable, "-c", asks], stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        process.stdout.readline()
        for seconds in [30, 0] * 15:
            linux.shift_clock(process.pid, seconds)
        time.sleep(0.05)
        assert process.poll() is None
        process.kill()


@pytest.mark.skipif(platform.machine() != "x86_64", reason="written for x86-64")
@pytest.mark.parametrize("paused", [False, True])
def test_clock_is_left_alone_while_its_code_is_in_use(monkeypatch: pytest.MonkeyPatch, paused: bool) -> None:
    monkeypatch.setattr(linux, "_STOP_TIMEOUT", 0.02)
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        try:
            assert process.stdin is not None
            assert process.stdout is not None
            process.stdin.write(b"\n")
            process.stdin.flush()
            process.stdout.readline()
            code = linux.library_of(process.pid)
            before = content_of(process.pid, code)
            if paused:
                process.send_signal(signal.SIGSTOP)
                eventually_stopped(process.pid)
            with monkeypatch.context() as patched:
                patched.setattr(linux, "_is_within", lambda *_: True)
                with pytest.raises(NodeError, match="cannot shift the clock now"):
                    linux.shift_clock(process.pid, 30)
            assert content_of(process.pid, code) == before
            assert (psutil.Process(process.pid).status() == psutil.STATUS_STOPPED) == paused
            linux.shift_clock(process.pid, 30)
            assert content_of(process.pid, code) != before
        finally:
            process.kill()


def content_of(pid: int, addresses: range) -> bytes:
    with Path(f"/proc/{pid}/mem").open("rb", buffering=0) as memory:
        memory.seek(addresses.start)
        return memory.read(len(addresses))


def eventually_stopped(pid: int) -> None:
    while psutil.Process(pid).status() != psutil.STATUS_STOPPED:
        time.sleep(0.001)


def test_unsupported_clock_shift_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    linux.shift_clock(2**22 + 1, 5)  # it has exited
    with pytest.raises(NodeError, match="this kernel"):
        linux.function_in(bytes(64))
    monkeypatch.setattr(platform, "machine", lambda: "riscv64")
    with pytest.raises(NodeError, match="this needs x86_64, not riscv64"):
        linux.shift_clock(1, 5)


@pytest.mark.parametrize("fault", [Fault("partition"), Fault("delay", late=100)])
async def test_network_faults_are_refused_without_socket_access(
    node: Node, monkeypatch: pytest.MonkeyPatch, fault: Fault
) -> None:
    """This holds even for a node without connections."""

    class Refusing:
        def syscall(self, *arguments: int) -> int:
            return -1

        ptrace = syscall

    monkeypatch.setattr("quorumkit.faults.linux._libc", Refusing)
    monkeypatch.setattr(ctypes, "get_errno", lambda: 1)

    # The rollback needs the same access, and fails with the same message.
    async with asyncio.timeout(30):
        with pytest.raises(NodeError, match="does not let the node program reach its client's sockets"):
            await node.faults.put(fault)
    assert node.status.faults == {}


async def test_control_socket_methods(node: Node) -> None:
    requests = requests_about_faults({"node1": node.faults}.__getitem__)

    async with asyncio.timeout(30):
        fault = Fault("pause", ("geth",), 60.0).to_json()
        await requests["node_fault"]("node1", fault)
        assert [*node.status.faults] == ["pause"]
        assert await requests["node_heal"](["node1"]) == {"node1": ["pause"]}
        with node.connect() as line:
            host, port = line.getsockname()
            # The other side has yet to accept it.
            while not (links := await requests["node_links"]("node1")):  # noqa: ASYNC110
                await asyncio.sleep(0.01)
            assert links == [(f"127.0.0.1:{node.ports['geth'][0]}", f"{host}:{port}")]


@pytest.mark.parametrize(
    "wrong",
    [
        {"kind": "flood"},
        {"kind": "pause", "seconds": 0},
        {"kind": "loss", "percent": 101},
        {"kind": "pause", "how": 1},
        {"kind": "clock"},
        {"kind": "clock", "ahead": 2**40},
        {"kind": "pause", "ahead": 3},
        {"kind": "delay"},
        {"kind": "loss", "late": 3},
    ],
)
def test_invalid_fault_is_refused(wrong: dict[str, Any]) -> None:
    with pytest.raises((TypeError, ValueError)):
        Fault.from_json(wrong)


async def test_process_that_does_not_run_is_named(node: Node) -> None:
    async with asyncio.timeout(30):
        with pytest.raises(NodeError, match="no process tm runs, but geth, cometbft"):
            await node.faults.put(Fault("pause", ("tm",)))
        node.status.processes = {}
        with pytest.raises(NodeError, match="not running"):
            await node.faults.put(Fault("kill", seconds=1))


@copied_or_lent
def test_reused_descriptor_is_left_alone(node: Node) -> None:
    with node.connect() as line:
        assert answers(line)
        found = linux.links_of([node.processes["geth"].pid], [node.ports["geth"][0]])
        (link,) = [each for each in found if each.remote is not None]
        linux.cut(linux.Link(link.pid, link.descriptor, "127.0.0.1:1", link.remote))
        linux.cut(linux.Link(link.pid, 0, link.local, link.remote))  # no socket
        linux.cut(linux.Link(link.pid, 99, link.local, link.remote))  # closed
        assert answers(line)
    gone = subprocess.Popen(["true"])
    gone.wait()
    assert linux.links_of([gone.pid], []) == []
    linux.cut(linux.Link(gone.pid, 1, "", None))
