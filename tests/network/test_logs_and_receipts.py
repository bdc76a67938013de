"""The limit of `eth_getLogs`, and the receipts of old blocks, with both versions of geth."""

from __future__ import annotations

import json
import urllib.request

import pytest

from support.networks import TIMEOUT, brought_up, eventually

pytestmark = pytest.mark.network

LOGS = 600
EMITS_LOGS = f"0x61{LOGS:04x}5b60006000a0600190038060035700"
"""Creation code that runs LOG0 in a loop."""


def write_spec(path, consensus, *client_arguments):
    engine = {"state": "pruned", "client_arguments": client_arguments}
    rpc = {"max_logs": 2 * LOGS, "path_prefixes": ["/rpc"]}
    spec = {"name": "bank", "nodes": {"validators": 1}, "consensus": {"kind": consensus}, "engine": engine, "rpc": rpc}
    (path / "quorumkit.yaml").write_text(json.dumps(spec))


@pytest.fixture(scope="module", params=["bft", "clique"])
def chain(request, tmp_path_factory):
    """A network with three blocks of logs. Like a pruned node of an earlier release, but sooner, it forgets the hashes
    of old transactions."""
    path = tmp_path_factory.mktemp("n") / "bank"
    path.mkdir()
    write_spec(path, request.param, "--history.transactions=2")
    with brought_up(path) as network:

        def emit():
            fields = {"from": network.ask(1, "eth_accounts")[0], "data": EMITS_LOGS, "gas": hex(10**6)}
            sent = network.ask(1, "eth_sendTransaction", fields)
            return eventually(lambda: network.ask(1, "eth_getTransactionReceipt", sent), "a receipt", pause=0.1)

        yield network, request.param, [emit() for _ in range(3)]


def test_query_for_too_many_logs_suggests_a_range_that_fits(chain):
    network, _, receipts = chain
    url = network.status()["node1"]["rpc_url"] + "/rpc"

    def post(method, *params):
        body = json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": params}).encode()
        request = urllib.request.Request(url, body, {"Content-Type": "application/json"})
        with urllib.request.urlopen(request, timeout=TIMEOUT) as response:
            return json.load(response)

    everything = {"fromBlock": "0x0", "topics": [], "address": [receipt["contractAddress"] for receipt in receipts]}
    error, last = post("eth_getLogs", everything)["error"], hex(int(receipts[2]["blockNumber"], 16) - 1)
    assert (error["code"], error["data"]) == (-32005, {"from": "0x0", "to": last, "limit": 2 * LOGS})
    assert post("eth_getFilterLogs", post("eth_newFilter", everything)["result"])["error"] == error
    found = post("eth_getLogs", everything | {"toBlock": last})["result"]
    assert found == receipts[0]["logs"] + receipts[1]["logs"]


def test_pruned_node_gets_its_old_receipts_back(chain):
    network, consensus, [first, *_] = chain

    def receipt():
        return network.ask(1, "eth_getTransactionReceipt", first["transactionHash"])

    eventually(lambda: int(network.ask(1, "eth_blockNumber"), 16) > int(first["blockNumber"], 16) + 4, "later blocks")
    network.run("down")  # geth caches the transactions that it has looked up
    network.up()
    eventually(lambda: receipt() is None, "the end of the receipt's index", pause=0.2)
    write_spec(network.path, consensus)
    network.up("--restart")
    assert eventually(receipt, "the receipt", pause=0.2) == first
