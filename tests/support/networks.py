"""Networks of real clients, controlled through the command line."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import signal
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psutil

from quorumkit.engines.geth_common.json_rpc import RPC_SERVER
from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import HttpRpc, IpcRpc
from quorumkit.model.node_record import read_record
from quorumkit.node.control import INFO_NAME, SOCKET_NAME
from support import evidence
from support.commands import COMMAND, Result, check_fields
from support.forked import run_command
from support.releases import release_environment
from support.waiting import poll

TIMEOUT = 120.0
"""Timeout in seconds for every step, generous for busy machines."""


def eventually(check: Callable[[], Any], what: str, *, timeout: float = TIMEOUT, pause: float = 0.05) -> Any:
    """Polls `check` and returns its first true result."""
    return poll(check, what, timeout=timeout, pause=pause)


def quorumkit(*arguments: str | Path, env: dict[str, str] | None = None, input: str | None = None) -> Result:
    done = run_command(arguments, env=os.environ | (env or {}), input=input, timeout=3 * TIMEOUT)
    assert "Traceback" not in done.stderr, done.stderr
    result = Result(done.returncode, done.stdout, done.stderr)
    check_fields(arguments, result)
    return result


def begin(*arguments: str | Path) -> subprocess.Popen[str]:
    """Starts a command without waiting for it."""
    return subprocess.Popen(
        [*COMMAND, *map(str, arguments)],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,
    )


@dataclass
class RunningNetwork:
    """A network's directory, with shortcuts for commands and queries."""

    path: Path
    release: str | None = None
    """The commit of an earlier release that runs the commands, such as `support.releases.PREVIOUS`."""

    def run(self, command: str, *arguments: str | Path) -> Result:
        """A command on this network that must succeed."""
        result = quorumkit(command, *arguments, self.path, env=release_environment(self.release))
        assert result.code == 0, f"{result.err or result.out}\n{self.last_words()}"
        return result

    def last_words(self) -> str:
        """Returns the ends of the logs, for failure messages."""
        logs = sorted((self.path / ".state").rglob("*.log"))
        return "\n".join(f"{log.name}:\n" + "\n".join(log.read_text().splitlines()[-30:]) for log in logs)

    def assert_invariants(self, *arguments: str | Path) -> None:
        """Asserts that `quorumkit check` passes."""
        assert self.run("check", "--timeout", "120", "--json", *arguments).json["ok"] is True

    def on_node(self, command: str, *arguments: str | Path, code: int = 0, **options: Any) -> Result:
        """Runs a command that takes the network as `--dir`."""
        words = command.split()
        options["env"] = release_environment(self.release) | (options.get("env") or {})
        result = quorumkit(*words, "--dir", self.path, *arguments, **options)
        assert result.code == code, result.err or result.out
        return result

    def up(self, *arguments: str) -> list[dict[str, Any]]:
        nodes: list[dict[str, Any]] = self.run("up", "--json", *arguments).json["nodes"]
        return nodes

    def down(self) -> bool:
        stopped: bool = self.run("down", "--json").json["stopped"]
        return stopped

    def status(self) -> dict[str, dict[str, Any]]:
        """Nodes by name."""
        return {node["name"]: node for node in self.run("status", "--json").json["nodes"]}

    def reported(self) -> dict[str, dict[str, Any]]:
        """Returns the nodes by name from the node program, which is faster than a command."""
        return {node["name"]: node for node in self.control("node_status")}

    def control(self, method: str, *params: Any) -> Any:
        """Calls the node program from another thread, because some tests run an event loop in theirs."""

        async def call() -> Any:
            async with await IpcRpc.connect(self.path / ".state" / SOCKET_NAME) as rpc:
                return await rpc.call(method, *params)

        with ThreadPoolExecutor(1) as thread:
            return thread.submit(asyncio.run, call()).result()

    def complete(self) -> bool:
        """Whether every node runs with all its processes and peers, as the node program says."""
        nodes = self.reported().values()
        if any(problem["code"] == "process_down" for node in nodes for problem in node.get("problems") or ()):
            return False
        return all(node["state"] == "running" and node["peers"] == node["expected_peers"] for node in nodes)

    def verify(self) -> dict[str, Any]:
        answer: dict[str, Any] = self.run("verify", "--json").json
        assert answer["ok"] is True, answer
        return answer

    def node(self, number: int) -> Path:
        return self.path / f"nodes/node{number}"

    def ask(self, number: int, method: str, *params: Any) -> Any:
        """JSON-RPC over the node's unix socket."""

        async def call() -> Any:
            async with await IpcRpc.connect(self.node(number) / "data/geth.ipc") as rpc:
                return await rpc.call(method, *params)

        return asyncio.run(call())

    def ask_old_state(self, number: int, method: str, *params: Any) -> Any:
        """Like `ask`, but waits for geth to index its old states, which it does after a start."""

        def answer() -> list[Any]:
            try:
                return [self.ask(number, method, *params)]
            except RpcError as error:
                if "historical state" not in error.message:
                    raise
                return []

        return eventually(answer, f"node{number} has the old state", pause=0.5)[0]

    def ask_http(self, number: int, method: str, *params: Any) -> Any:
        """JSON-RPC over the node's HTTP port."""

        async def call() -> Any:
            async with HttpRpc(read_record(self.node(number)).endpoints.rpc_url) as rpc:
                return await rpc.call(method, *params)

        return asyncio.run(call())

    def height(self, number: int = 1) -> int:
        return int(self.ask(number, "eth_blockNumber"), 16)

    def block_hash(self, number: int, height: int) -> str | None:
        block = self.ask(number, "eth_getBlockByNumber", hex(height), False)
        return str(block["hash"]) if block else None

    @property
    def supervisor(self) -> psutil.Process:
        return psutil.Process(json.loads((self.path / ".state" / INFO_NAME).read_text())["pid"])

    def processes(self) -> list[psutil.Process]:
        """The node program and all it started."""
        return [self.supervisor, *self.supervisor.children(recursive=True)]

    def clients(self) -> dict[str, psutil.Process]:
        """The nodes' clients by node name."""
        return {
            Path(process.cwd()).name: process for process in clients_below(self.path) if process.name() != RPC_SERVER
        }

    def keys(self) -> dict[str, bytes]:
        """Every key file of finished nodes, by path."""
        files = [*self.path.glob("nodes/node*/password"), *self.path.glob("nodes/node*/data/geth/nodekey")]
        files += self.path.glob("nodes/node*/data/keystore/*")
        return {str(file.relative_to(self.path)): file.read_bytes() for file in files}


@contextlib.contextmanager
def brought_up(path: Path, *arguments: str) -> Iterator[RunningNetwork]:
    """Runs `up` with these arguments, and destroys the network after the block."""
    network = RunningNetwork(path)
    try:
        started = quorumkit("up", path, *arguments, "--timeout", str(int(TIMEOUT)))
        assert started.code == 0, started.err + network.last_words()
        yield network
    finally:
        destroy(path)


@contextlib.contextmanager
def without_blocks(network: RunningNetwork) -> Iterator[None]:
    """Stops node1, which must be the only validator, during the block."""
    network.on_node("node stop", "node1", "--yes")
    try:
        yield
    finally:
        network.on_node("node start", "node1")


def clients_below(path: Path) -> Iterator[psutil.Process]:
    """Every process whose working directory is a node's of that network."""
    nodes = (path / "nodes").resolve()
    for process in psutil.process_iter():
        with contextlib.suppress(psutil.Error, OSError):
            if Path(process.cwd()).parent == nodes and process.status() != psutil.STATUS_ZOMBIE:
                yield process


def supervisors_of(path: Path) -> Iterator[psutil.Process]:
    """Every node program of that network. A node that generates its own keys has one to itself."""
    states = {str(each.absolute() / ".state") for each in (path, *path.glob("nodes/*"))}
    for process in psutil.process_iter():
        with contextlib.suppress(psutil.Error):
            if states.intersection(process.cmdline()) and process.status() != psutil.STATUS_ZOMBIE:
                yield process


def processes_of(path: Path) -> list[psutil.Process]:
    """Returns all processes of that network."""
    return [*supervisors_of(path), *clients_below(path)]


def kill_all(path: Path) -> None:
    """Kills all processes of the network, like a power cut."""
    evidence.keep_if_failing()
    while processes := processes_of(path):  # a starting node may have begun another one meanwhile
        for process in processes:
            with contextlib.suppress(psutil.Error):
                process.send_signal(signal.SIGKILL)
                process.wait(TIMEOUT)


def destroy(path: Path) -> None:
    """Removes the network, whatever its state."""
    try:
        quorumkit("destroy", path, "--yes")
    finally:
        kill_all(path)
