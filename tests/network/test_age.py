"""A private network with four validators whose chain is older than CometBFT's store."""

from __future__ import annotations

import shutil

import pytest

from quorumkit.engines.bft.catch_up import CATCHING_UP, MIN_BUFFERED_BLOCKS
from support.networks import RunningNetwork, eventually, quorumkit
from support.old_chain import SPEC, grow_old

pytestmark = pytest.mark.network

CELL = "0x7236600c575f545f5260205ff35b5f355f5500005f526013600df3"
"""Creates a contract that stores its call data, and returns the stored word if it is called without any."""
PASSPHRASE = {"QUORUMKIT_PASSPHRASE": "a passphrase for a test"}


class Cell:
    """A private contract of node1, node4 and node5."""

    def __init__(self, network: RunningNetwork) -> None:
        self.address = self._send(network, data=CELL)["contractAddress"]

    def _send(self, network: RunningNetwork, **fields):
        nodes = network.reported()
        fields |= {
            "from": nodes["node1"]["account"],
            "privateFor": [nodes[each]["tm_key"] for each in ("node4", "node5")],
        }
        sent = network.ask(1, "eth_sendTransaction", fields)
        return eventually(lambda: network.ask(1, "eth_getTransactionReceipt", sent), "a receipt")

    def store(self, network: RunningNetwork, value: int) -> None:
        assert self._send(network, to=self.address, data=f"0x{value:064x}")["status"] == "0x1"

    def expect(self, network: RunningNetwork, number: int, value: int) -> None:
        def has_value() -> bool:
            return network.ask(number, "eth_call", {"to": self.address}) == f"0x{value:064x}"

        eventually(has_value, f"node{number} reads {value}")


def log_of(network: RunningNetwork, number: int) -> str:
    return network.on_node("logs", f"node{number}", "--lines", "10000").out


def test_nodes_join_return_and_are_replaced_and_restored(bft, new_network, tmp_path):
    network = new_network()
    network.path.mkdir()
    (network.path / "quorumkit.yaml").write_text(SPEC.format(validators=4, observers=1))
    network.up()
    cell = Cell(network)
    grow_old(network, bft, MIN_BUFFERED_BLOCKS + 200, present=(1, 2, 3, 4), away=5)

    # A party returns, and executes the missed blocks with a write buffer.
    network.up()
    assert not (network.node(5) / CATCHING_UP).exists(), "`up` waits for the restart"
    log = log_of(network, 5)
    assert "no longer have the blocks" in log and "geth has caught up" in log
    assert "CONSENSUS FAILURE" not in log, "CometBFT stops before the bridge"
    cell.store(network, 1)
    cell.expect(network, 5, 1)

    # A node joins from a copy of a running node's chain, with all old states and without private data.
    assert "copying the chain" in network.on_node("node add").err
    assert "geth has caught up" not in log_of(network, 6)
    assert network.ask(6, "eth_call", {"to": cell.address}) == "0x"
    first = network.reported()["node1"]["account"], "0x1"
    assert network.ask_old_state(6, "eth_getBalance", *first) == network.ask_old_state(1, "eth_getBalance", *first)

    # A validator that is a party loses its disk.
    network.on_node("node stop", "node4", "--yes")
    shutil.rmtree(network.node(4))
    assert "copying the chain" in network.on_node("node replace", "node4").err
    cell.store(network, 2)
    cell.expect(network, 4, 2)

    backup = tmp_path / "bank.backup"
    assert quorumkit("backup", network.path, "--to", backup, env=PASSPHRASE).code == 0
    cell.store(network, 3)

    # One validator is restored with the backup's chain, and continues with the others.
    network.on_node("node stop", "node4", "--yes")
    shutil.rmtree(network.node(4))
    assert quorumkit("restore", backup, network.path, "--node", "node4", env=PASSPHRASE).code == 0
    assert (network.node(4) / "data/geth/chaindata").is_dir()
    network.up()
    cell.expect(network, 4, 3)

    # The whole network continues from the backup, with its private state.
    network.down()
    restored = new_network("restored")
    assert quorumkit("restore", backup, restored.path, env=PASSPHRASE).code == 0
    assert any((restored.node(5) / "data/private").glob("MANIFEST*"))
    restored.up()
    cell.expect(restored, 5, 2)
    cell.store(restored, 4)
    cell.expect(restored, 4, 4)
    restored.assert_invariants()
