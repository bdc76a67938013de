"""API keys and TLS on a real network with private transactions."""

from __future__ import annotations

import json
import shutil
import ssl
import subprocess
import urllib.error
import urllib.request

import aiohttp
import pytest

from quorumkit.ethereum.contracts import storage_contract
from support.networks import TIMEOUT, brought_up, eventually, quorumkit

pytestmark = pytest.mark.network


@pytest.fixture(scope="module")
def network(bft, tmp_path_factory):
    path = tmp_path_factory.mktemp("n") / "bank"
    with brought_up(path, "-n", "1", "--observers", "1", "--private", "--api-keys") as network:
        yield network


def add_key(network, name, rights, node="node1"):
    return network.on_node("api-key add", name, "--node", node, "--rights", rights, "--json").json


def post(url, method, *params, context=None):
    body = json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": params}).encode()
    request = urllib.request.Request(url, body, {"Content-Type": "application/json"})
    try:
        with urllib.request.urlopen(request, timeout=TIMEOUT, context=context) as response:
            return json.load(response)
    except urllib.error.HTTPError as refusal:
        return json.load(refusal) | {"status": refusal.code}


def test_key_works_only_on_its_node(network):
    key = add_key(network, "reader", "read")
    urls = {name: node["rpc_url"] for name, node in network.status().items()}
    assert "result" in post(key["url"], "eth_blockNumber")
    assert post(urls["node1"], "eth_blockNumber")["status"] == 401
    assert post(f"{urls['node2']}?key={key['key']}", "eth_blockNumber")["status"] == 401
    assert 'lacks the right "sign"' in post(key["url"], "eth_sendTransaction", {})["error"]["message"]


def test_key_without_private_right_sees_what_a_non_party_sees(network):
    party, outsider = add_key(network, "party", "read,sign,private")["url"], add_key(network, "outsider", "read")["url"]
    non_party = add_key(network, "other", "read,private", node="node2")["url"]
    (account,) = post(party, "eth_accounts")["result"]

    def send(**fields):
        sent = post(party, "eth_sendTransaction", {"from": account, "privateFor": [], **fields})["result"]
        eventually(lambda: post(non_party, "eth_getTransactionReceipt", sent)["result"], "the block on node2")
        return eventually(lambda: post(party, "eth_getTransactionReceipt", sent)["result"], "the receipt")

    contract = send(data=storage_contract().deploy_data(1))["contractAddress"]
    receipt = send(to=contract, data=storage_contract().set_data(42))
    block = receipt["blockNumber"]
    for request in (
        ("eth_call", {"to": contract, "data": storage_contract().get_data()}, block),
        ("eth_getCode", contract, block),
        ("eth_getStorageAt", contract, "0x0", block),
        ("eth_getTransactionReceipt", receipt["transactionHash"]),
        ("eth_getBlockByNumber", block, True),
        ("eth_getHeaderByNumber", block),
        ("eth_getBlockReceipts", block),
        ("eth_getLogs", {"fromBlock": block, "toBlock": block}),
    ):
        assert post(outsider, *request) == post(non_party, *request) != post(party, *request), request

    log = network.on_node("logs", "node1").out
    assert f'key "party": eth_sendTransaction: {receipt["transactionHash"]}' in log
    secret = party.partition("=")[2].encode()
    files = [path for path in network.path.rglob("*") if path.is_file() and path.suffix in (".json", ".log")]
    assert not [path for path in files if secret in path.read_bytes()]


def test_private_url_needs_the_private_right(network):
    def private_url(*options):
        return network.run("connect", "--private-for", "node2", "--json", *options)

    party, outsider = add_key(network, "app", "read,private")["key"], add_key(network, "public", "read")["key"]
    connection = private_url("--api-key", party).json
    assert post(connection["url"], "eth_chainId")["result"] == hex(connection["chain_id"])
    refusal = post(private_url("--api-key", outsider).json["url"], "eth_chainId")
    assert 'lacks the right "private"' in refusal["error"]["message"]
    assert connection["url"] in network.run("connect", "--private-for", "node2", "--api-key", party).out
    without_key = private_url()
    assert "pass --api-key" in without_key.err
    assert post(without_key.json["url"], "eth_chainId")["status"] == 401


async def test_removed_key_loses_its_websocket(network):
    url = add_key(network, "leaving", "read")["url"]
    async with aiohttp.ClientSession() as session, session.ws_connect(url) as ws:
        assert network.on_node("api-key remove", "leaving", "--json").json["removed_from"] == ["node1"]
        assert (await ws.receive(timeout=TIMEOUT)).type in (aiohttp.WSMsgType.CLOSED, aiohttp.WSMsgType.ERROR)
    assert post(url, "eth_blockNumber")["status"] == 401
    assert "leaving" not in network.on_node("api-key list").out


def test_key_is_added_in_the_nodes_own_directory(network):
    inside = {"QUORUMKIT_NODE_DIR": str(network.node(2))}
    key = quorumkit("api-key", "add", "inside", "--json", env=inside).json
    assert key["nodes"] == ["node2"]
    assert "result" in post(key["url"], "eth_blockNumber")


def test_commands_need_no_key(network):
    network.verify()
    network.run("load", "--burst", "20")


def test_commands_take_the_key_for_a_url_from_the_environment(network):
    key = add_key(network, "verifier", "read,send,sign")
    url = key["url"].partition("?")[0]
    refused = quorumkit("verify", "--rpc", url, "--timeout", "5")
    assert refused.code == 1
    assert "requires an API key" in refused.err + refused.out
    assert quorumkit("verify", "--rpc", url, env={"QUORUMKIT_API_KEY": key["key"]}).code == 0


@pytest.mark.skipif(not shutil.which("openssl"), reason="no openssl on PATH")
def test_tls_is_switched_on_for_a_running_network(network):
    def new_certificate(number, days=30):
        folder = network.node(number) / "tls"
        folder.mkdir(exist_ok=True)
        command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=node"
        command += f" -days {days} -addext subjectAltName=IP:127.0.0.1 -keyout tls.key -out tls.crt"
        subprocess.run(command.split(), cwd=folder, check=True, capture_output=True)
        return ssl.create_default_context(cafile=folder / "tls.crt")

    def answers(context):
        try:
            return "result" in post(url, "eth_blockNumber", context=context)
        except urllib.error.URLError:
            return False

    plain = add_key(network, "secure", "read")["url"]
    first, _ = new_certificate(1), new_certificate(2)
    spec = network.path / "quorumkit.yaml"
    spec.write_text(spec.read_text().replace("  api_keys: true", "  api_keys: true\n  tls: true"))
    nodes = network.up("--restart")
    url = plain.replace("http:", "https:")
    assert url.startswith(nodes[0]["rpc_url"])
    assert answers(first)
    assert "requires TLS" in post(plain, "eth_blockNumber")["error"]["message"]
    network.run("load", "--burst", "5")

    assert "certificate" not in network.run("status").out

    second = new_certificate(1, days=13)
    eventually(lambda: answers(second), "the new certificate")
    warning = "the certificate of its JSON-RPC expires on"
    eventually(lambda: f"node1: {warning}" in network.run("status").out, "the warning")
    assert warning in (network.path / ".state/logs/node1.log").read_text()
