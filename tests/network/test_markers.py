"""Sending on `bft`: the account that signs markers, prices, replacements, and the documented methods."""

import contextlib
import json
import re
from pathlib import Path

import pytest

from quorumkit.errors import RpcError
from quorumkit.ethereum.accounts import AccountKey, Transaction, sign
from support.networks import brought_up, eventually
from support.private_client import GAS, STORAGE, Client, clients_of

pytestmark = pytest.mark.network

DOCS = Path(__file__).parents[2] / "docs"
GWEI = 10**9
NO_SUCH_METHOD = -32601


@pytest.fixture(scope="module")
def network(bft, tmp_path_factory):
    with brought_up(tmp_path_factory.mktemp("free") / "mynet", "-n", "1", "--observers", "1", "--private") as network:
        yield network


@pytest.fixture(scope="module")
def node(network):
    return clients_of(network)[0]


@pytest.fixture(scope="module")
def private(node):
    return Client(f"{node.url}/private/node2")


def send(client, key, *, nonce=None, value=7, price=0):
    """Sends the creation of a storage contract, and returns its hash."""
    nonce = client.nonce(key.account) if nonce is None else nonce
    data = bytes.fromhex(STORAGE.deploy_data(value)[2:])
    transaction = Transaction(int(client("eth_chainId"), 16), nonce, GAS, b"", 0, data, gas_price=price)
    return client("eth_sendRawTransaction", sign(transaction, key).raw)


def marker_sender(node, sent):
    """Returns the sender of a private transaction's marker, once the transaction has succeeded."""
    assert node.receipt(sent)["status"] == "0x1"
    return node("quorumkit_transactionStatus", sent)["from"]


@contextlib.contextmanager
def without_blocks(network):
    engines = [each for each in network.processes() if each.name().startswith("cometbft")]
    assert engines
    for each in engines:
        each.suspend()
    try:
        yield
    finally:
        for each in engines:
            each.resume()


def test_markers_leave_the_nonces_of_the_nodes_account_to_applications(node, private):
    account, nonce, key = node("quorumkit_markerAccount")["address"], node.nonce(), AccountKey.fresh()

    sent = [send(private, key) for _ in range(3)]

    assert [marker_sender(node, each) for each in sent] == [account] * 3
    assert private.deploy(1, nonce=hex(nonce))["status"] == "0x1"
    assert account not in node("eth_accounts")
    for client in (node, private):
        with pytest.raises(RpcError, match="unknown account"):
            client.deploy(1, **{"from": account})


def test_pending_private_transaction_is_not_called_confirmed(network, node, private):
    key = AccountKey.fresh()
    node.receipt(send(private, key))
    nonce = private.nonce(key.account)
    with without_blocks(network):
        height = int(node("eth_blockNumber"), 16)
        sent = send(private, key)
        with pytest.raises(RpcError) as refusal:
            send(private, key, nonce=nonce, value=8)
        # A block that was under way may still have come, but it was built before the transaction.
        assert int(node("eth_blockNumber"), 16) <= height + 1
    assert "replacement transaction underpriced: a private transaction cannot be replaced" in refusal.value.message
    node.receipt(sent)
    with pytest.raises(RpcError, match="nonce too low"):
        send(private, key, nonce=nonce, value=8)


def test_account_without_ether_replaces_a_waiting_transaction(network, node):
    key = AccountKey.fresh()
    node.receipt(send(node, key))
    first, later = send(node, key, nonce=2, value=1), send(node, key, nonce=3)

    second = send(node, key, nonce=2, value=2)

    assert node("quorumkit_transactionStatus", first)["replacedBy"] == second
    with without_blocks(network):
        send(node, key, nonce=1)
        with pytest.raises(RpcError, match=r"underpriced: .* may have reached other nodes"):
            send(node, key, nonce=1, value=2)
    assert [node.receipt(each)["status"] for each in (second, later)] == ["0x1", "0x1"]
    assert node("eth_getTransactionByHash", first) is None


def test_group_has_one_chain_id(node, private):
    chain_id = node("quorumkit_privateGroup", ["node2"])["chainId"]
    assert private("eth_chainId") == private("eth_config")["current"]["chainId"] == chain_id
    assert node("eth_config")["current"]["chainId"] == node("eth_chainId")


def test_port_has_every_documented_method(node):
    text = "".join(page.read_text() for page in DOCS.rglob("*.md"))
    methods = set(re.findall(r"\b(?:quorumkit|quorumExtension|eth|personal)_[a-z]+[A-Z][a-zA-Z0-9]*", text))
    missing = set()
    for method in methods:
        try:
            node(method)
        except RpcError as error:
            assert error.code is not None, error
            if error.code == NO_SUCH_METHOD:
                missing.add(method)
    # The docs say that these exist only on the node's socket, or not at all.
    assert missing == {
        *("quorumkit_stageImport", "quorumkit_stagedStorageRoot", "quorumkit_discardImport"),
        *("eth_signTypedData", "eth_decryptQuorumPayload", "eth_getQuorumPayloadExtra"),
    }


def test_prices_and_markers_with_a_gas_price_and_permissions(bft, tmp_path):
    genesis = {"base_fee": "1 gwei", "gas_price": "1 gwei"}
    spec = {"name": "priced", "nodes": {"validators": 1, "observers": 1}, "genesis": genesis, "transaction_manager": {}}
    (tmp_path / "priced").mkdir()
    (tmp_path / "priced/quorumkit.yaml").write_text(json.dumps(spec))
    with brought_up(tmp_path / "priced") as network:
        node, key = clients_of(network)[0], AccountKey.fresh()
        private, account = Client(f"{node.url}/private/node2"), node("quorumkit_markerAccount")["address"]

        def remedies():
            problems = network.status()["node1"].get("problems") or ()
            return "".join(each["remedy"] for each in problems if each["code"] == "marker_account")

        with pytest.raises(RpcError, match="never less than 1000000007; nothing was sent"):
            node.send(to=key.account, gasPrice=hex(GWEI))

        assert marker_sender(node, send(private, key)) == node.account
        eventually(lambda: f"quorumkit faucet {account} 1 ether`" in remedies(), "the warning about ether")
        network.on_node("faucet", account, "1", "ether")
        assert marker_sender(node, send(private, key)) == account

        network.on_node("permissions enable")
        network.on_node("permissions grant", key.account, "--role", "deploy")
        assert marker_sender(node, send(private, key)) == node.account
        assert node("quorumkit_markerAccount") == {"address": account, "lacks": "role", "wasMissed": True}
        network.on_node("permissions grant", account, "--role", "send")
        assert marker_sender(node, send(private, key)) == account
        eventually(lambda: not remedies(), "the end of the warning")
