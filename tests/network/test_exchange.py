"""Nodes that share nothing, with real clients: formed, restarted, moved, replaced and joined."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import psutil
import pytest

from quorumkit.engines.base import Binary
from support.clique import CLIQUE
from support.isolated_nodes import IsolatedNetwork
from support.networks import TIMEOUT, RunningNetwork, eventually

pytestmark = pytest.mark.network


@pytest.fixture
def party(geth: Binary, tmp_path: Path) -> Iterator[Callable[[int], IsolatedNetwork]]:
    made: list[IsolatedNetwork] = []

    def make(total: int) -> IsolatedNetwork:
        made.append(IsolatedNetwork(tmp_path, total))
        return made[-1]

    yield make
    for each in made:
        for node in each.everyone:
            node.stop()


@pytest.mark.smoke
@pytest.mark.costly
def test_up_with_exchange_ends_in_a_verified_network(new_network: Callable[[str], RunningNetwork]) -> None:
    network = new_network("bank")
    try:
        answer = network.run("up", "--exchange", *CLIQUE, "-n", "4", "--json", "--verify").json
        assert answer["verify"]["ok"] is True
        assert {node["state"] for node in answer["nodes"]} == {"running"}
        genesis = {(network.node(number) / "genesis.json").read_bytes() for number in range(1, 5)}
        assert len(genesis) == 1
        assert len({(network.node(number) / "data/geth/nodekey").read_bytes() for number in range(1, 5)}) == 4
        assert not (network.path / "genesis.json").exists()
        secret = (network.path / "join-secret").read_text()
        for process in psutil.process_iter():
            try:
                if str(network.path) in " ".join(process.cmdline()):
                    assert secret not in " ".join(process.cmdline())
                    assert secret not in "".join(process.environ().values())
            except psutil.Error:
                continue
        for log in network.path.glob("nodes/*/.state/logs/*"):
            assert secret not in log.read_text(errors="replace")
        assert network.down()
        assert network.run("up", "--json", "--verify").json["verify"]["ok"] is True
    finally:
        network.run("down")


def test_any_node_restarts_alone(party: Callable[[int], IsolatedNetwork]) -> None:
    here = party(3)
    here.form()
    here.verify(*here.nodes)
    for node in here.nodes:
        node.stop()
    here.hosts.write_text("")  # and no name resolves
    alone = here.nodes[1]
    alone.start()
    height = eventually(
        lambda: (alone.path / "data/geth.ipc").exists() and int(alone.ask("eth_blockNumber"), 16),
        "its chain",
        pause=0.5,
    )
    assert height > 0
    assert alone.record.role == "validator"
    here.write_hosts(*here.nodes)
    here.nodes[0].start()
    here.nodes[2].start()
    for node in here.nodes:
        eventually(node.runs, f"{node.path.name} runs", timeout=2 * TIMEOUT, pause=0.2)
    here.verify(*here.nodes)


def test_hostile_client_does_not_prevent_agreement(party: Callable[[int], IsolatedNetwork]) -> None:
    here = party(3)
    one, two, three = here.nodes
    one.start()
    two.start()
    eventually(lambda: "node3" in one.readyz()[1], "it says whom it waits for")
    code, reason = one.readyz()
    assert (code, "exchanging" in reason) == (503, True)
    hostile = subprocess.Popen(
        [sys.executable, "-c", HOSTILE, one.address, str(here.exchange)],
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
    try:
        eventually(lambda: "refused [rubbish]" in one.log, "garbage is reported")
        three.start()
        for node in here.nodes:
            eventually(node.runs, f"{node.path.name} runs", timeout=2 * TIMEOUT, pause=0.2)
        assert hostile.poll() is None
        assert one.log.count("refused [rubbish]") < 10, "it does not fill the log"
        here.verify(*here.nodes)
    finally:
        hostile.kill()
        hostile.wait()


HOSTILE = """
import os, random, socket, sys, threading, time
address = (sys.argv[1], int(sys.argv[2]))
def attack(kind):
    while True:
        try:
            with socket.create_connection(address, timeout=5) as s:
                if kind == 0:
                    s.sendall(os.urandom(random.randrange(1, 4000)))
                elif kind == 1:
                    s.sendall(b"POST /v1/pull HTTP/1.1\\r\\nHost: x\\r\\nContent-Length: 9999999\\r\\n\\r\\n")
                    s.sendall(bytes(60000))
                elif kind == 2:
                    for byte in b"POST /v1/pull HTTP/1.1\\r\\n" * 10:
                        s.sendall(bytes([byte])); time.sleep(0.2)
                elif kind == 3:
                    s.sendall(b"GET /data/geth/nodekey HTTP/1.1\\r\\nHost: x\\r\\n\\r\\n")
                s.recv(1000)
        except OSError:
            pass
        time.sleep(0.01)
for kind in (0, 1, 2, 3):
    threading.Thread(target=attack, args=(kind,), daemon=True).start()
time.sleep(600)
"""


def test_changed_address_is_healed_without_a_restart(party: Callable[[int], IsolatedNetwork]) -> None:
    here = party(3)
    here.form()
    one, two, three = here.nodes
    clients = {node: node.client.pid for node in (one, three)}
    key = two.record.identity.enode_key
    two.stop()
    two.address = "127.0.0.122"
    here.write_hosts(*here.nodes)
    two.start()
    for node in (one, three):
        eventually(
            lambda node=node: f"@127.0.0.122:{two.p2p}" in (node.path / "geth.toml").read_text(),  # type: ignore[misc]
            "the file of the next start",
            pause=0.2,
        )
        eventually(lambda node=node: key in node.peers(), "connected again", pause=0.2)  # type: ignore[misc]
    for node in here.nodes:
        eventually(node.runs, f"{node.path.name} runs", timeout=2 * TIMEOUT, pause=0.2)
    assert {node: node.client.pid for node in (one, three)} == clients
    here.verify(*here.nodes)


def test_running_client_learns_a_moved_peers_address(party: Callable[[int], IsolatedNetwork]) -> None:
    """A node whose own list is useless cannot dial, so it must be dialled."""
    here = party(2)
    here.form()
    one, two = here.nodes
    client = one.client.pid
    two.stop()
    two.address = "127.0.0.122"
    two.start()  # it dials before its peers know the new address; node 1 learns it whether connected or not
    here.write_hosts(one, two)
    eventually(lambda: "node2 moved from 127.0.0.12 to 127.0.0.122" in one.log, "it is noticed")
    two.stop()
    eventually(lambda: "updated peer addresses in the running client" in one.log, "the client has the new address")
    two.start()
    eventually(lambda: two.record.identity.enode_key in one.peers(), "connected again", pause=0.2)
    assert one.client.pid == client
