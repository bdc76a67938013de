"""Compose networks, controlled through the command line and inspected from outside."""

from __future__ import annotations

import contextlib
import ipaddress
import json
import os
import socket
import subprocess
import threading
import urllib.request
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psutil
import pytest

from quorumkit.model.node_record import NodeRecord, read_record
from support import evidence
from support.clique import CLIQUE
from support.commands import COMMAND, Result, check_fields
from support.forked import run_command
from support.waiting import poll

TIMEOUT = 240.0
"""Timeout in seconds for every step, generous for busy machines."""

OTHER_USER = 4242

Statuses = dict[str, dict[str, Any]]


def run(
    *command: str | Path, code: int | None = 0, env: dict[str, str] | None = None, cwd: Path | None = None
) -> Result:
    """Runs a command and checks its exit code, if one is given."""
    evidence.before(command)
    done = subprocess.run(
        [*map(str, command)],
        capture_output=True,
        text=True,
        timeout=3 * TIMEOUT,
        check=False,
        cwd=cwd,
        env=os.environ | (env or {}),
        stdin=subprocess.DEVNULL,
    )
    assert code is None or done.returncode == code, f"{command}: {done.returncode}\n{done.stdout}{done.stderr}"
    return Result(done.returncode, done.stdout, done.stderr)


def quorumkit(
    *arguments: str | Path,
    other_user: bool = False,
    code: int | None = 0,
    env: dict[str, str] | None = None,
    cwd: Path | None = None,
) -> Result:
    if other_user:
        result = run(*as_other_user(), *COMMAND, *arguments, code=code, env=env, cwd=cwd)
    else:
        done = run_command(arguments, env=os.environ | (env or {}), cwd=cwd, timeout=3 * TIMEOUT)
        assert code is None or done.returncode == code, f"{arguments}: {done.returncode}\n{done.stdout}{done.stderr}"
        result = Result(done.returncode, done.stdout, done.stderr)
    assert "Traceback" not in result.err, result.err
    check_fields(arguments, result)
    return result


def as_other_user(*, reads_all: bool = True) -> list[str]:
    """Lets root run a command as another user. With `reads_all`, that user can still read the interpreter."""
    readable = "+dac_read_search" if reads_all else "-all"
    who = ["--reuid", str(OTHER_USER), "--regid", str(OTHER_USER), "--clear-groups"]
    return ["setpriv", *who, "--inh-caps", readable, "--ambient-caps", readable]


def docker(*arguments: str | Path, **options: Any) -> str:
    return run("docker", *arguments, **options).out


def eventually(check: Callable[[], Any], what: str, *, pause: float = 0.2) -> Any:
    """Polls `check` and returns its first true result."""
    return poll(check, what, timeout=TIMEOUT, pause=pause)


@dataclass
class Project:
    """A network's directory, with shortcuts for commands and queries."""

    path: Path
    name: str

    def init(self, nodes: int, *arguments: str, **options: Any) -> Result:
        """Runs `init`, with Clique unless the arguments name another client."""
        words = [*(() if "--engine" in arguments else CLIQUE), "-n", str(nodes), "--runtime", "compose"]
        return quorumkit("init", *words, "--name", self.name, *arguments, self.path, **options)

    def up(self, *arguments: str, **options: Any) -> Result:
        return quorumkit("up", *arguments, self.path, **options)

    def compose(self, command: str, *arguments: str) -> Result:
        """Runs Compose directly in the directory."""
        return run(*command.split(), *arguments, cwd=self.path)

    def on_node(self, command: str, *arguments: str, code: int | None = 0, **options: Any) -> Result:
        """Runs a command that takes the network as `--dir`."""
        return quorumkit(*command.split(), "--dir", self.path, *arguments, code=code, **options)

    def status(self) -> Statuses:
        return by_name(quorumkit("status", self.path, "--json").json)

    def until(self, check: Callable[[Statuses], bool], what: str) -> Statuses:
        """Returns the first statuses from `status --watch` that meet the condition."""
        statuses: Statuses = {}
        with subprocess.Popen(
            [*COMMAND, "status", self.path, "--watch", "--json"], stdout=subprocess.PIPE, text=True
        ) as watching:
            late = threading.Timer(TIMEOUT, watching.kill)
            late.start()
            try:
                assert watching.stdout is not None
                for line in watching.stdout:
                    statuses = by_name(json.loads(line))
                    if check(statuses):
                        return statuses
            finally:
                late.cancel()
                watching.kill()
        raise AssertionError(f"not in {TIMEOUT:g} s: {what}; last: {statuses}")

    def until_complete(self) -> Statuses:
        return self.until(complete, "all nodes run and see each other")

    def verify(self) -> dict[str, Any]:
        answer: dict[str, Any] = quorumkit("verify", self.path, "--json").json
        assert answer["ok"] is True, answer
        assert set(answer["reads"].values()) == {42}
        return answer

    def node(self, number: int) -> Path:
        return self.path / f"nodes/node{number}"

    def record(self, number: int) -> NodeRecord:
        return read_record(self.node(number))

    def ask(self, number: int, method: str, *params: Any) -> Any:
        """JSON-RPC over the port that is published for the node."""
        body = json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": params}).encode()
        request = urllib.request.Request(
            self.record(number).endpoints.rpc_url, body, {"Content-Type": "application/json"}
        )
        with urllib.request.urlopen(request, timeout=60) as response:
            return json.load(response)["result"]

    def height(self, number: int = 1) -> int:
        return int(self.ask(number, "eth_blockNumber"), 16)

    def block_hash(self, number: int, height: int) -> str:
        """Returns a block's hash, or an empty string if the node lacks the block."""
        block = self.ask(number, "eth_getBlockByNumber", hex(height), False)
        return str(block["hash"]) if block else ""

    def containers(self) -> list[str]:
        return docker("ps", "--all", "--quiet", "--filter", f"label=com.docker.compose.project={self.name}").split()

    def container(self, number: int) -> dict[str, Any]:
        """`docker inspect` of a node's container."""
        found = docker(
            "ps",
            "--all",
            "--quiet",
            "--filter",
            f"label=com.docker.compose.project={self.name}",
            "--filter",
            f"label=com.docker.compose.service=node{number}",
        ).split()
        inspected: dict[str, Any] = json.loads(docker("inspect", *found))[0]
        return inspected

    @contextlib.contextmanager
    def moved(self, number: int) -> Iterator[None]:
        """Restarts a node's container with another address, without restarting other nodes.

        Another container takes the old address.
        """
        network = f"{self.name}_quorum"
        container = self.container(number)
        before = container["NetworkSettings"]["Networks"][network]["IPAddress"]
        others = [other for other in range(1, 5) if other != number]
        starts = {other: self.container(other)["State"]["StartedAt"] for other in others}
        docker("stop", container["Id"])
        docker("network", "disconnect", network, container["Id"])
        somebody = docker(
            "run", "--detach", "--network", network, "--entrypoint", "sleep", container["Config"]["Image"], "600"
        ).strip()
        try:
            docker("network", "connect", "--alias", f"node{number}", network, container["Id"])
            docker("start", container["Id"])
            assert self.container(number)["NetworkSettings"]["Networks"][network]["IPAddress"] != before
            self.until_complete()
            yield
            assert {other: self.container(other)["State"]["StartedAt"] for other in others} == starts
        finally:
            docker("rm", "--force", somebody)

    def remove(self) -> None:
        """Removes the project, whatever its state."""
        quorumkit("destroy", self.path, "--yes", code=None)
        if left := self.containers():
            docker("rm", "--force", *left, code=None)
        docker("network", "rm", f"{self.name}_quorum", code=None)
        if images := docker("image", "ls", "--format", "{{.Repository}}:{{.Tag}}", self.name).split():
            docker("image", "rm", "--force", *images)


@dataclass
class Built:
    """The node image that all these networks run."""

    tag: str
    size: int
    base: str


@dataclass
class Bank:
    """Five running nodes, and the output of the `up` that started them."""

    project: Project
    started: Result


def by_name(answer: dict[str, Any]) -> Statuses:
    return {node["name"]: node for node in answer["nodes"]}


def complete(statuses: Statuses) -> bool:
    return all(node["state"] == "running" and node["peers"] == node["expected_peers"] for node in statuses.values())


def this_machine() -> str:
    """Returns the address at which containers reach the test's servers. A new Docker does not name its gateway."""
    subnet = docker("network", "inspect", "bridge", "--format", "{{(index .IPAM.Config 0).Subnet}}").strip()
    for each in (each for addresses in psutil.net_if_addrs().values() for each in addresses):
        if each.family == socket.AF_INET and ipaddress.ip_address(each.address) in ipaddress.ip_network(subnet):
            return each.address
    return pytest.skip("Docker's bridge is not on this machine")
