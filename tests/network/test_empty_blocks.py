"""A chain with a period for empty blocks sleeps between them, and wakes for whatever needs a block."""

from __future__ import annotations

import json
import time
from urllib.request import Request, urlopen

import pytest

from quorumkit.engines.bft.keys import SIGNED, skips_up_to
from quorumkit.engines.bft.paths import IDLE
from quorumkit.model.node_record import read_record
from support.networks import eventually

pytestmark = [pytest.mark.network, pytest.mark.usefixtures("bft")]

RETURN_TIME = "0x425f5260205ff3"
"""Code that returns `block.timestamp`."""
CLOCK = "0x66" + RETURN_TIME[2:] + "5f5260076019f3"
"""Creates a contract with that code."""
SPEC = "name: bank\nnodes: {validators: 4}\nconsensus: {empty_block_period: 1h}\ntransaction_manager: true\n"
SPEC += "engine: {client_arguments: [--graphql]}\n"


def test_idle_chain_serves_transactions_calls_restarts_and_votes(new_network):
    network = new_network()
    network.path.mkdir()
    (network.path / "quorumkit.yaml").write_text(SPEC)
    nodes = network.up()

    def receipt(**fields):
        sent = network.ask(1, "eth_sendTransaction", {"from": nodes[0]["account"], **fields})
        return eventually(lambda: network.ask(1, "eth_getTransactionReceipt", sent), "a receipt")

    def latest():
        return network.ask(1, "eth_getHeaderByNumber", "latest")

    public = receipt(data=CLOCK)["contractAddress"]
    private = receipt(data=CLOCK, privateFor=[nodes[1]["tm_key"]])["contractAddress"]
    eventually((network.node(1) / IDLE).exists, "the chain sleeps")
    eventually(lambda: time.time() > int(latest()["timestamp"], 16) + 17, "a pause that would count as a stall")
    block = latest()
    assert network.complete()
    assert "every 1 s (3600 s when idle)" in network.run("status").out
    for contract in (public, private):
        assert int(network.ask(1, "eth_call", {"to": contract}), 16) >= int(block["timestamp"], 16) + 15
        assert int(network.ask(1, "eth_call", {"to": contract}, block["number"]), 16) == int(block["timestamp"], 16)
    # Reverts at the time of the last block, so the transaction is sent only if its gas is estimated at the present.
    after_deadline = f"0x63{int(block['timestamp'], 16) + 10:08x}4211600d575f5ffd5b"
    assert "error" not in network.ask(1, "eth_createAccessList", {"data": after_deadline})
    assert not network.ask(1, "debug_traceCall", {"data": after_deadline}, "latest")["failed"]
    data = f'(data: {{data: "{after_deadline}"}})'
    query = f"{{block {{call{data} {{status}} estimateGas{data}}} pending {{estimateGas{data}}}}}"
    url = read_record(network.node(1)).endpoints.rpc_url + "/graphql"
    request = Request(url, json.dumps({"query": query}).encode(), {"Content-Type": "application/json"})
    with urlopen(request) as response:
        gas = network.ask(1, "eth_estimateGas", {"data": after_deadline})
        expected = {"block": {"call": {"status": "0x1"}, "estimateGas": gas}, "pending": {"estimateGas": gas}}
        assert json.load(response) == {"data": expected}
    assert receipt(data=after_deadline)["status"] == "0x1"

    # A validator that does not know its last vote skips heights, which only its own wake-up brings about.
    network.on_node("node stop", "node4", "--yes")
    (network.node(4) / SIGNED).unlink()
    network.on_node("node start", "node4")
    eventually(network.complete, "node4 is in sync")
    network.on_node("node stop", "node3", "--yes")
    receipt(to=public)
    assert skips_up_to(network.node(4)) == 0
    network.on_node("node start", "node3")
    eventually(network.complete, "node3 is in sync")

    assert network.on_node("rules set", "--empty-block-period", "4s", "--json").json["empty_block_period"] == 4
    first = network.height() + 1
    eventually(lambda: network.height() > first, "two empty blocks", pause=0.2)
    one, two = (int(network.ask(1, "eth_getHeaderByNumber", hex(n))["timestamp"], 16) for n in (first, first + 1))
    assert two - one >= 3
    assert {node["figures"]["rejected_proposals_total"] for node in network.reported().values()} == {0}
