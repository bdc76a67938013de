"""Two of four validators are lost for good, and the survivors continue the chain: `quorumkit recover`."""

from __future__ import annotations

import contextlib
import json
import shutil

import pytest

from quorumkit.errors import RpcError
from support import tutorial
from support.migration import STORAGE, deploy, send, values
from support.networks import brought_up, eventually, kill_all, quorumkit
from support.paths import ROOT

pytestmark = pytest.mark.network

PAGE = ROOT / "docs/how-to/when-things-go-wrong.md"


def lose(network, *numbers):
    """Stops nodes, and waits until the chain stands still."""
    network.on_node("node stop", *(f"node{number}" for number in numbers))
    eventually(lambda: network.reported()["node1"]["figures"].get("waits_for"), "the chain to stand still")


def recover(network, plan, without):
    network.on_node("recover plan", "--without", without, "--output", plan)
    assert "lacks the signature" in network.on_node("recover apply", plan, code=2).err
    network.on_node("recover sign", plan)
    return network.on_node("recover apply", plan, "--json").json


def reads(network, contract, numbers):
    with contextlib.suppress(RpcError):  # a node is catching up
        return values(network, contract, numbers)


def test_survivors_continue_the_chain(tmp_path):
    with brought_up(tmp_path / "net", "-n", "4", "--private") as network:
        public, shared = (
            deploy(network, 1, None, STORAGE.deploy_data(1)),
            deploy(network, 1, [2, 3], STORAGE.deploy_data(2)),
        )
        receipt = send(network, 1, to=public, data=STORAGE.set_data(5))
        network.on_node("rules set", "--gas-limit", "900000000")
        alive = network.on_node("recover plan", "--without", "node3,node4", "--output", tmp_path / "early", code=1)
        assert "answers, so it is not lost" in alive.err

        lose(network, 3, 4)
        shutil.rmtree(network.node(4))
        in_network = {"quorumkit ": f"QUORUMKIT_NETWORK={network.path} quorumkit "}
        tutorial.follow("Too many validators are gone", "A disk is stolen", tmp_path, in_network, PAGE)
        applied = network.on_node("recover apply", tmp_path / "recovery.json", "--json").json
        assert applied["is_new"] is False
        assert [address.lower() for address in applied["waiting_contracts"]["node3"]] == [shared]

        kill_all(network.path)  # geth then has only the states that it had on its disk
        network.up()
        assert network.ask(2, "eth_getTransactionReceipt", receipt["transactionHash"]) == receipt
        assert [*network.status()] == ["node1", "node2"]

        network.on_node("private remove-party", "node3", "--all")
        send(network, 1, [2], to=shared, data=STORAGE.set_data(3))
        network.on_node("rules set", "--gas-limit", "800000000")
        network.on_node("node add")
        network.on_node("validators add", "node5")
        assert (reads(network, public, [1, 2, 5]), reads(network, shared, [1, 2, 5])) == ([5, 5, 5], [3, 3, None])
        assert network.ask(5, "eth_getStorageAt", public, "0x0", receipt["blockNumber"]) == f"0x{5:064x}"


@pytest.mark.slow
@pytest.mark.parametrize("state", ["history", "pruned", "archive"])
def test_second_recovery_with_kills_and_an_old_backup(tmp_path, state):
    (tmp_path / "net").mkdir()
    spec = {
        "name": "net",
        "nodes": {"validators": 3, "observers": 1},
        "consensus": {"kind": "bft"},
        "engine": {"state": state},
    }
    (tmp_path / "net/quorumkit.yaml").write_text(json.dumps(spec))
    secret = {"QUORUMKIT_PASSPHRASE": "a test"}
    with brought_up(tmp_path / "net") as network:
        contract = deploy(network, 1, None, STORAGE.deploy_data(1))
        network.on_node("node stop", "node4")
        assert quorumkit("backup", network.path, "--to", tmp_path / "backup", env=secret).code == 0
        lose(network, 3)
        first = tmp_path / "first.json"
        network.on_node("recover plan", "--without", "node3", "--output", first)
        network.on_node("recover sign", first)

        # Killed between storing the plan and adding its block: geth loses the block that the plan names.
        for number in (1, 2):
            (network.node(number) / "recoveries.json").write_text(
                json.dumps({"recoveries": [json.loads(first.read_text())]})
            )
        kill_all(network.path)
        quorumkit("up", network.path, "--timeout", "5")
        eventually(lambda: network.reported()["node4"]["figures"].get("missed_recovery"), "the observer's advice")
        network.on_node("recover apply", first)
        send(network, 1, to=contract, data=STORAGE.set_data(2))

        lose(network, 2)
        recover(network, tmp_path / "second.json", "node2")
        send(network, 1, to=contract, data=STORAGE.set_data(3))

        network.on_node("node stop", "node4")
        shutil.rmtree(network.node(4))
        assert quorumkit("restore", tmp_path / "backup", network.path, "--node", "node4", env=secret).code == 0
        network.up()
        eventually(lambda: reads(network, contract, [1, 4]) == [3, 3], "the restored node to follow both recoveries")
