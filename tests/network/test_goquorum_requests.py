"""Requests as GoQuorum's applications send them, with the answers in the table of docs/reference/goquorum.md.

The tests run on `bft`, and on GoQuorum 24.4.1 if QUORUMKIT_GOQUORUM names its binary.
"""

import asyncio
import base64
import http.server
import json
import queue
import threading
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import aiohttp
import pytest

from quorumkit import start_network
from quorumkit.errors import RpcError
from quorumkit.ethereum.accounts import AccountKey, Transaction, contract_address, sign, sign_private
from quorumkit.model.node_record import read_record
from quorumkit.util.unix_sockets import short_socket_path
from support.goquorum import GOQUORUM, needs_goquorum
from support.networks import TIMEOUT, RunningNetwork, eventually
from support.private_client import GAS, STORAGE, Client, clients_of, keys_of

pytestmark = pytest.mark.network

GRAPHQL = {"engine.client_arguments": ["--graphql"]}
SETTINGS = {"transaction_manager.callback_hosts": ["127.0.0.1"], "transaction_manager.auto_approve": ["node2"]}
DEBUG = {"rpc.http.modules": ["eth", "net", "web3", "txpool", "debug"], "rpc.dangerous_modules": ["debug"]}
EMPTY_ROOT = "0x56e81f171bcc55a6ff8345e692c0f86e5b48e01b996cadc001622fb5e363b421"
REVERTS = "0x602a60005260206000fd"
"""Code that reverts with the number 42."""


@pytest.fixture(
    scope="module",
    params=[
        pytest.param({"private": True, "settings": SETTINGS | GRAPHQL | DEBUG}, id="bft"),
        pytest.param(
            {"engine": "goquorum", "settings": {"engine.binary": str(GOQUORUM)} | GRAPHQL},
            id="goquorum",
            marks=needs_goquorum,
        ),
    ],
)
def network(request, tmp_path_factory):
    path = tmp_path_factory.mktemp("requests") / "bank"
    with start_network(path, nodes=1, observers=2, timeout=TIMEOUT, **request.param):
        yield RunningNetwork(path)


@pytest.fixture(scope="module")
def nodes(network):
    return clients_of(network)


@pytest.fixture(scope="module")
def keys(network):
    return keys_of(network)


@pytest.fixture(scope="module")
def created(nodes, keys):
    """The receipt of a private contract of node1 and node2 that holds 42."""
    return nodes[0].deploy(42, privateFor=[keys[1]], privateFrom=keys[0], privacyFlag=0)


@pytest.fixture
def only_bft(network):
    if read_record(network.node(1)).engine.kind == "goquorum":
        pytest.skip("GoQuorum differs")


def store_raw(network, data):
    """Stores a payload in node1's transaction manager, and returns its hash."""

    async def post():
        body = {"payload": base64.b64encode(bytes.fromhex(data[2:])).decode()}
        with short_socket_path(network.node(1) / "tm/tm.ipc") as path:
            session = aiohttp.ClientSession(connector=aiohttp.UnixConnector(path))
            async with session, session.post("http://tm/storeraw", json=body) as answer:
                return base64.b64decode((await answer.json())["key"])

    return asyncio.run(post())


def signed_private(network, key, data, *, to="0x", gas=GAS):
    return sign_private(Transaction(0, 0, gas, bytes.fromhex(to[2:]), 0, store_raw(network, data), gas_price=0), key)


def test_default_privacy_flag_without_recipients_is_public(nodes):
    receipt = nodes[0].deploy(3, privacyFlag=0)
    assert nodes[2].stored(receipt["contractAddress"], receipt) == 3


@pytest.mark.parametrize("fields", [{"privateFor": None}, {"privateFrom": "node1"}, {"privacyFlag": 1}])
def test_lost_list_of_recipients_is_refused(only_bft, nodes, fields):
    with pytest.raises(RpcError, match="may have been lost"):
        nodes[0].deploy(3, **fields)


def test_public_and_private_transactions_share_one_queue_of_nonces(nodes, keys):
    kinds = [{}, {"privateFor": [keys[1]]}] * 20
    with ThreadPoolExecutor(len(kinds)) as threads:
        sent = list(threads.map(lambda fields: nodes[0].send(data=STORAGE.deploy_data(1), **fields), kinds))
    assert len(set(sent)) == len(kinds)
    assert {nodes[0].receipt(each)["status"] for each in sent} == {"0x1"}


def test_private_message_to_an_account_is_delivered(nodes, keys):
    nodes[0].receipt(nodes[0].send(to=nodes[1].account, value="0x1"))  # an observer's account is unused so far
    sent = nodes[0].send(to=nodes[1].account, data="0xc0ffee", privateFor=[keys[1]])
    assert [node.receipt(sent)["status"] for node in nodes] == ["0x1"] * 3
    payload_hash = nodes[0]("eth_getTransactionByHash", sent)["input"]
    assert [node("eth_getQuorumPayload", payload_hash) for node in nodes] == ["0xc0ffee", "0xc0ffee", "0x"]


def test_signed_private_transaction_is_found_under_the_hash_of_its_signer(network, nodes, keys):
    data = STORAGE.deploy_data(8)
    signed = signed_private(network, AccountKey.fresh(), data)
    sent = nodes[0]("eth_sendRawPrivateTransaction", signed.raw, {"privateFor": [keys[1]]})
    for node in nodes:
        assert [node.receipt(each)["transactionHash"] for each in (sent, signed.hash)] == [sent, signed.hash]
        transaction = node("eth_getTransactionByHash", signed.hash)
        assert (transaction["hash"], int(transaction["v"], 16)) == (signed.hash, signed.v)
    assert [node("eth_getQuorumPayload", transaction["input"]) for node in nodes] == [data, data, "0x"]


def test_groups_blocks_and_traces_have_the_call_of_a_signed_private_transaction(only_bft, network, nodes, keys):
    parties, data = {"privateFor": [keys[1]]}, STORAGE.set_data(9)
    signed = signed_private(network, AccountKey.fresh(), data, to=nodes[0].deploy(8, **parties)["contractAddress"])
    receipt = nodes[0].receipt(nodes[0]("eth_sendRawPrivateTransaction", signed.raw, parties))
    number, index = receipt["blockNumber"], int(receipt["transactionIndex"], 16)
    for party, is_own in (("node2", True), ("node3", False)):
        group = Client(f"{nodes[0].url}/private/{party}")
        shown = [
            group("debug_traceBlockByNumber", number, {"tracer": "callTracer"})[index]["result"],
            group("eth_getBlockByNumber", number, True)["transactions"][index],
            group("eth_getTransactionByBlockNumberAndIndex", number, hex(index)),
            *(group("eth_getTransactionByHash", each) for each in (signed.hash, receipt["transactionHash"])),
        ]
        assert [each["input"] == data for each in shown] == [is_own] * len(shown)


def test_call_takes_private_fields(nodes, keys, created):
    public = nodes[0].deploy(3)
    for fields in ({"privateFor": [keys[1]]}, {"privateFrom": keys[0]}, {"privateFor": None}, {"privateFor": []}):
        assert [node.stored(created["contractAddress"], created, **fields) for node in nodes] == [42, 42, None]
        assert nodes[0].stored(public["contractAddress"], public, **fields) == 3


def test_estimated_gas_suffices_for_a_signed_private_transaction(only_bft, network, nodes, keys, created):
    parties = {"privateFor": [keys[1]]}
    for call in ({"to": created["contractAddress"], "data": STORAGE.get_data()}, {"data": "0x00"}):
        key = AccountKey.fresh()
        gas = int(nodes[0]("eth_estimateGas", {"from": key.account, **call, **parties}), 16)
        signed = signed_private(network, key, call["data"], to=call.get("to", "0x"), gas=gas)
        assert nodes[0].receipt(nodes[0]("eth_sendRawPrivateTransaction", signed.raw, parties))["status"] == "0x1"


def test_gas_below_the_intrinsic_gas_is_refused(nodes, keys):
    with pytest.raises(RpcError, match="intrinsic gas too low"):
        nodes[0].send(data=STORAGE.deploy_data(1), gas=hex(25_000), privateFor=[keys[1]])


def test_ether_is_refused_in_the_words_of_goquorum(nodes, keys):
    with pytest.raises(RpcError, match=r"ether value is not supported for private transactions$"):
        nodes[0].send(to=nodes[1].account, value="0x1", privateFor=[keys[1]])


def test_storage_root_is_that_of_a_public_contract_with_the_same_storage(nodes, created):
    public = nodes[0].deploy(42)
    root = nodes[0]("eth_storageRoot", public["contractAddress"])
    for node in nodes:
        node.receipt(public["transactionHash"])
    assert [node("eth_storageRoot", created["contractAddress"], "latest") for node in nodes[:2]] == [root, root]
    assert nodes[2]("eth_storageRoot", created["contractAddress"]) == EMPTY_ROOT


def test_graphql_has_the_private_fields(nodes, created):
    def fields_at(node, receipt):
        node.receipt(receipt["transactionHash"])
        query = f'{{ transaction(hash: "{receipt["transactionHash"]}") {{ isPrivate data: privateInputData }} }}'
        body, headers = json.dumps({"query": query}).encode(), {"Content-Type": "application/json"}
        with urllib.request.urlopen(urllib.request.Request(f"{node.url}/graphql", body, headers)) as response:
            return json.load(response)["data"]["transaction"]

    expected = [{"isPrivate": True, "data": data} for data in (STORAGE.deploy_data(42), STORAGE.deploy_data(42), "0x")]
    assert [fields_at(node, created) for node in nodes] == expected
    assert fields_at(nodes[0], nodes[0].deploy(3)) == {"isPrivate": False, "data": "0x"}


def test_coinbase_is_the_account_of_the_node(only_bft, nodes):
    assert nodes[1]("eth_coinbase") == nodes[1].account


def test_distributed_transaction_runs_with_its_marker(only_bft, network, nodes, keys):
    key = AccountKey.fresh()
    signed = signed_private(network, key, STORAGE.deploy_data(9))
    payload_hash = nodes[0]("eth_distributePrivateTransaction", signed.raw, {"privateFor": [keys[1]]})
    to, data = bytes.fromhex(nodes[0]("eth_getPrivacyPrecompileAddress")[2:]), bytes.fromhex(payload_hash[2:])
    marker = sign(Transaction(int(nodes[0]("eth_chainId"), 16), 0, GAS, to, 0, data, gas_price=0), key)
    receipt = nodes[0].receipt(nodes[0]("eth_sendRawTransaction", marker.raw))
    assert [node.stored(contract_address(key.account, 0), receipt) for node in nodes] == [9, 9, None]


@pytest.fixture
def callbacks():
    """The URL of a web server, and a queue of the JSON that is posted there."""
    posted = queue.Queue()

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            posted.put(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
            self.send_response(200)
            self.end_headers()

    with http.server.HTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield f"http://127.0.0.1:{server.server_port}/done", posted
        server.shutdown()
        thread.join()


def test_asynchronous_transaction_reports_to_its_callback(only_bft, nodes, keys, callbacks):
    url, posted = callbacks
    creation = {"from": nodes[0].account, "data": STORAGE.deploy_data(4), "privateFor": [keys[1]], "callbackUrl": url}
    assert int(nodes[0]("eth_sendTransactionAsync", creation), 16) == 0
    receipt = nodes[0].receipt(posted.get(timeout=TIMEOUT)["txHash"])
    assert [node.stored(receipt["contractAddress"], receipt) for node in nodes] == [4, 4, None]

    nodes[0]("eth_sendTransactionAsync", creation | {"from": AccountKey.fresh().account})
    assert "unknown account" in posted.get(timeout=TIMEOUT)["error"]
    with pytest.raises(RpcError, match="callback_hosts"):
        nodes[0]("eth_sendTransactionAsync", creation | {"callbackUrl": url.replace("127.0.0.1", "localhost")})


def test_personal_methods_use_the_account_of_the_node(only_bft, network, nodes, keys):
    node, parties = nodes[0], {"privateFor": [keys[1]]}
    assert node("personal_listAccounts") == [node.account]
    assert node("personal_unlockAccount", node.account, "", 0) is True
    with pytest.raises(RpcError, match="unknown account"):
        node("personal_unlockAccount", nodes[1].account, "")
    creation = {"from": node.account, "gas": hex(GAS), "gasPrice": "0x0", "data": STORAGE.deploy_data(6), **parties}
    receipts = [node.receipt(node("personal_sendTransaction", creation, ""))]
    stored = creation | {"data": f"0x{store_raw(network, creation['data']).hex()}", "nonce": hex(node.nonce())}
    raw = node("personal_signTransaction", stored, "")["raw"]
    receipts.append(node.receipt(node("eth_sendRawPrivateTransaction", raw, parties)))
    for receipt in receipts:
        assert [each.stored(receipt["contractAddress"], receipt) for each in nodes] == [6, 6, None]


def test_mandatory_recipients_must_be_parties(only_bft, nodes, keys):
    fields = {"privateFor": [keys[1]], "privacyFlag": 2}
    contract = nodes[0].deploy(1, mandatoryFor=[keys[1]], **fields)["contractAddress"]
    metadata = nodes[0]("eth_getContractPrivacyMetadata", contract)
    assert (metadata["privacyFlag"], metadata["mandatoryFor"]) == (2, [keys[1]])
    call = nodes[0].send(to=contract, data=STORAGE.set_data(2), mandatoryFor=[keys[1]], **fields)
    assert nodes[0].receipt(call)["status"] == "0x1"
    for mandatory, refusal in (([keys[2]], r"node3 .* not in privateFor"), ([], "missing mandatory recipients")):
        with pytest.raises(RpcError, match=refusal):
            nodes[0].deploy(1, mandatoryFor=mandatory, **fields)


def test_extension_needs_only_the_vote_of_the_new_party(only_bft, nodes, keys):
    contract = nodes[0].deploy(11, privateFor=[keys[1]])["contractAddress"]
    asking = {"from": nodes[0].account, "privateFor": [keys[2]]}
    sent = nodes[0]("quorumExtension_extendContract", contract, keys[2], nodes[2].account, asking)
    request = nodes[2].receipt(sent)
    voting = {"from": nodes[2].account, "privateFor": [keys[0]]}
    nodes[2]("quorumExtension_approveExtension", request["contractAddress"], True, voting)
    assert eventually(lambda: nodes[2].stored(contract, request), "the contract at the new party") == 11


def test_receipt_of_a_reverted_public_transaction_has_the_reason(only_bft, nodes):
    receipt = nodes[0].receipt(nodes[0].send(data=REVERTS))
    assert (receipt["status"], int(receipt["revertReason"], 16)) == ("0x0", 42)


def test_console_has_the_methods_of_goquorum(network, nodes, created):
    code = f"eth.getQuorumPayload(eth.getTransaction('{created['transactionHash']}').input)"
    assert json.loads(network.on_node("console", "node1", "--exec", code).out) == STORAGE.deploy_data(42)
    names = [
        *("sendRawPrivateTransaction", "distributePrivateTransaction", "getPrivacyPrecompileAddress", "getPSI"),
        *("getContractPrivacyMetadata", "sendTransactionAsync", "getPrivateTransaction"),
        "getPrivateTransactionReceipt",
    ]
    code = f"{names}.filter(function (name) {{ return typeof eth[name] !== 'function' }})"
    assert json.loads(network.on_node("console", "node1", "--exec", code).out) == []


def test_recipients_can_be_named(only_bft, nodes):
    receipt = nodes[0].deploy(5, privateFor=["node3"], privateFrom="node1")
    assert [node.stored(receipt["contractAddress"], receipt) for node in nodes] == [5, None, 5]


def test_call_right_after_the_creation_is_private_or_refused(only_bft, nodes, keys):
    node = nodes[0]
    call = {"to": contract_address(node.account, node.nonce()), "data": STORAGE.set_data(2)}
    node.send(data=STORAGE.deploy_data(1), privateFor=[keys[1]])
    with pytest.raises(RpcError, match=r'is private to .*node2.*: set privateFor to \["node2"\]'):
        node.send(**call)
    receipt = node.receipt(node.send(**call, privateFor=[keys[1]]))
    assert [each.stored(call["to"], receipt) for each in nodes] == [2, 2, None]


@pytest.mark.parametrize("filled_for", [["node2", "node3"], []], ids=["more", "fewer"])
def test_filled_transaction_is_refused_for_other_recipients(only_bft, nodes, filled_for):
    node = nodes[0]
    creation = {"from": node.account, "gas": hex(GAS), "data": STORAGE.deploy_data(1), "privateFor": filled_for}
    filled = node("eth_fillTransaction", creation)["tx"]
    unsigned = creation | {"data": filled["input"], "nonce": filled["nonce"], "gasPrice": "0x0"}
    raw = node("eth_signTransaction", unsigned)["raw"]
    with pytest.raises(RpcError, match="fill it again"):
        node("eth_sendRawPrivateTransaction", raw, {"privateFor": ["node2"]})
    sent = node("eth_sendRawPrivateTransaction", raw, {"privateFor": filled_for})
    assert eventually(lambda: node("eth_getTransactionReceipt", sent), "the receipt")["status"] == "0x1"
