"""Commands that are killed or interrupted: the next `up` finishes the work, and no key is made twice."""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.clique import CLIQUE
from support.networks import TIMEOUT, RunningNetwork, begin, eventually, kill_all, processes_of

pytestmark = pytest.mark.network

NewNetwork = Callable[[str], RunningNetwork]

MOMENTS = [
    ".state",
    "quorumkit.yaml",
    "nodes",
    "nodes/node2",
    "genesis.json",
    "nodes/node3/geth.toml",
    ".state/supervisor.json",
    ".state/control.sock",
    "nodes/node1/data/geth/chaindata",
    "nodes/node2/data/genesis.sha256",
    "nodes/node3/data/geth.ipc",
]
"""Paths in the order in which they appear during `up`. Each is the kill point of at least one test."""

INTERRUPTED = (130, -signal.SIGINT)
"""Exit codes that a shell shows as 130.

Python exits by the signal if it arrived while a string was run as code, as when a data class is created, even if it was
caught (pythonrun.c, run_eval_code_obj).
"""

BEFORE_START = MOMENTS[: MOMENTS.index(".state/supervisor.json")]


def wait_for(moment: str, network: RunningNetwork, command: subprocess.Popen[str]) -> None:
    path = network.path / moment
    eventually(lambda: path.exists() or command.poll() is not None, moment, pause=0.001)


def killed_at(moment: str, network: RunningNetwork, *command: str) -> None:
    """Runs a command and kills it as soon as that path exists."""
    process = begin(*command, *CLIQUE, "-n", "3", network.path)
    wait_for(moment, network, process)
    process.kill()
    process.communicate()


def finishes(network: RunningNetwork, keys: dict[str, bytes]) -> None:
    """Checks that `up` completes the network with the existing keys."""
    network.up(*CLIQUE, "-n", "3")
    assert keys.items() <= network.keys().items()
    assert len(network.keys()) == 9
    assert len(processes_of(network.path)) == 7  # the node program, clients and JSON-RPC servers
    assert [path for path in network.path.rglob(".*.partial") if "data" not in path.parts] == []
    network.down()
    assert processes_of(network.path) == []


def at_once(check: Callable[[str], None], moments: list[str]) -> None:
    with ThreadPoolExecutor(3) as pool:
        list(pool.map(check, moments))


def test_killed_in_the_middle_of_init(new_network: NewNetwork) -> None:
    def check(moment: str) -> None:
        network = new_network(f"init-{BEFORE_START.index(moment)}")
        killed_at(moment, network, "init")
        keys = network.keys()
        network.run("init", *CLIQUE, "-n", "3")
        assert keys.items() <= network.keys().items()
        assert len(network.keys()) == 9
        assert [path for path in network.path.rglob(".*.partial") if "data" not in path.parts] == []

    at_once(check, BEFORE_START)


def test_nodes_keep_running_when_up_is_killed(new_network: NewNetwork) -> None:
    def check(moment: str) -> None:
        network = new_network(f"up-{MOMENTS.index(moment)}")
        killed_at(moment, network, "up")
        finishes(network, network.keys())

    at_once(check, ["nodes/node2", ".state/supervisor.json", "nodes/node1/data/geth/chaindata"])


def test_everything_is_killed_in_the_middle_of_up(new_network: NewNetwork) -> None:
    """As a power cut does."""

    def check(moment: str) -> None:
        network = new_network(f"cut-{MOMENTS.index(moment)}")
        killed_at(moment, network, "up")
        kill_all(network.path)
        finishes(network, network.keys())

    at_once(check, MOMENTS[4::2])


def test_only_the_node_program_is_killed_in_the_middle_of_up(new_network: NewNetwork) -> None:
    def check(moment: str) -> None:
        network = new_network(f"program-{MOMENTS.index(moment)}")
        process = begin("up", *CLIQUE, "-n", "3", network.path)
        wait_for(moment, network, process)
        network.supervisor.kill()
        _, error = process.communicate(timeout=TIMEOUT)
        assert process.returncode == 1
        assert "node program" in error
        assert "Traceback" not in error
        finishes(network, network.keys())

    at_once(check, MOMENTS[6::2])


@pytest.mark.parametrize("number", [signal.SIGINT])
def test_interrupted_up_leaves_nothing_running(number: int, new_network: NewNetwork) -> None:
    def check(moment: str) -> None:
        network = new_network(f"interrupted-{MOMENTS.index(moment)}")
        process = begin("up", *CLIQUE, "-n", "3", "--verify", network.path)
        wait_for(moment, network, process)
        os.kill(process.pid, number)
        _, error = process.communicate(timeout=TIMEOUT)
        assert process.returncode in INTERRUPTED, error
        assert error.splitlines()[-1] == "interrupted"
        assert "Traceback" not in error
        assert processes_of(network.path) == []
        finishes(network, network.keys())

    at_once(check, MOMENTS[3::2])


def test_interrupting_up_on_a_running_network_leaves_it_running(new_network: NewNetwork) -> None:
    network = new_network("bank")
    network.up(*CLIQUE, "-n", "3")
    pids = {process.pid for process in processes_of(network.path)}
    network.on_node("node stop node3")
    process = begin("up", network.path)
    eventually(lambda: "node3" in network.clients(), "node3 is started again")
    process.send_signal(signal.SIGINT)
    process.communicate(timeout=TIMEOUT)
    eventually(network.complete, "all running with all peers")
    # The node program, and the clients and JSON-RPC servers of node1 and node2.
    assert len({process.pid for process in processes_of(network.path)} & pids) == 5
