"""Private contracts that commit c5d2a8d wrote keep their state, and can be used further."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from typing import Any

import pytest

from quorumkit.errors import RpcError
from support import cells
from support.earlier import FACTS, PASSPHRASE, kept, only_copy, unpack
from support.networks import TIMEOUT, RunningNetwork, destroy, eventually, quorumkit

pytestmark = pytest.mark.network

NODES = FACTS["private"]["nodes"]
RECORDED = FACTS["private"]["private"]
CONTRACTS = RECORDED["contracts"]


@pytest.fixture(params=["directory", "backup"])
def network(request: pytest.FixtureRequest, tmp_path, bft) -> Iterator[RunningNetwork]:
    with only_copy("private"):
        if request.param == "backup":
            path = tmp_path / "private"
            restored = quorumkit("restore", kept("private.backup"), path, env={"QUORUMKIT_PASSPHRASE": PASSPHRASE})
            assert restored.code == 0, restored.err
        else:
            path = unpack("private", tmp_path)
        try:
            network = RunningNetwork(path)
            network.up("--timeout", str(3 * int(TIMEOUT)))
            yield network
        finally:
            destroy(path)


def ask(network: RunningNetwork, node: str, method: str, *params: Any) -> Any:
    return network.ask(int(node.removeprefix("node")), method, *params)


def mined(network: RunningNetwork, node: str, sent: str) -> dict[str, Any]:
    return eventually(lambda: ask(network, node, "eth_getTransactionReceipt", sent), "the receipt", pause=0.2)


def wait_for_values(network: RunningNetwork, contracts: dict[str, dict[str, Any]]) -> None:
    """Waits until the parties have the contracts' values, and checks that other nodes have no code there."""

    def value(node: str, address: str) -> int | None:
        try:
            if ask(network, node, "eth_getCode", address, "latest") == "0x":
                return None
            return int(ask(network, node, "eth_getStorageAt", address, "0x0", "latest"), 16)
        except RpcError:  # the node is catching up
            return None

    for name, contract in contracts.items():
        for node in contract["parties"]:
            eventually(lambda n=node, c=contract: value(n, c["address"]) == c["value"], f"{name} on {node}", pause=0.2)
    for name, contract in contracts.items():
        for node in NODES.keys() - contract["parties"]:
            assert ask(network, node, "eth_getCode", contract["address"], "latest") == "0x", (name, node)


def check_receipts(network: RunningNetwork) -> None:
    for recorded in RECORDED["receipts"]:
        receipt = ask(network, recorded["node"], "eth_getTransactionReceipt", recorded["transactionHash"])
        assert {field: receipt.get(field) for field in recorded} | {"node": recorded["node"]} == recorded


def test_contracts_keep_their_state_and_take_further_writes(network: RunningNetwork) -> None:
    assert mined(network, "node2", RECORDED["waiting"])["status"] == "0x1", "the transaction from the journal"
    wait_for_values(network, CONTRACTS)
    check_receipts(network)

    contracts = {name: dict(contract) for name, contract in CONTRACTS.items()}
    for voter in ("node2", "node3"):
        vote = (RECORDED["request"], True, {"from": NODES[voter]["account"]})
        assert mined(network, voter, ask(network, voter, "quorumExtension_approveExtension", *vote))["status"] == "0x1"
    contracts["requested"]["parties"] = [*NODES]
    wait_for_values(network, contracts)

    sent = []
    for name, contract in contracts.items():
        if name != "proxy":  # its implementation has other parties
            *recipients, sender = contract["parties"]
            fields = {"from": NODES[sender]["account"], "to": contract["address"], "data": cells.call("write", 11)}
            fields |= {"gas": cells.GAS, "privateFor": [NODES[node]["tm_key"] for node in recipients]}
            sent.append((sender, ask(network, sender, "eth_sendTransaction", fields)))
            contract["value"] = cells.after_write(contract["value"], 11)
    assert {mined(network, *each)["status"] for each in sent} == {"0x1"}
    wait_for_values(network, contracts)

    network.down()
    for number in (1, 2, 3):
        shutil.rmtree(network.node(number) / "data/private")
    network.up("--timeout", str(3 * int(TIMEOUT)))
    wait_for_values(network, contracts)
    check_receipts(network)
    network.assert_invariants()
