"""Sending on `bft`: the account that signs markers, prices, replacements, and the documented methods."""

import json
import re
from pathlib import Path

import pytest

from quorumkit.errors import RpcError
from quorumkit.ethereum.accounts import AccountKey, Transaction, sign
from support.networks import brought_up, eventually, without_blocks
from support.private_client import GAS, STORAGE, Client, clients_of

pytestmark = pytest.mark.network

DOCS = Path(__file__).parents[2] / "docs"
GWEI = 10**9
NO_SUCH_METHOD = -32601


@pytest.fixture(scope="module")
def network(bft, tmp_path_factory):
    with brought_up(tmp_path_factory.mktemp("free") / "mynet", "-n", "1", "--observers", "2", "--private") as network:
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


def test_markers_leave_the_nonces_of_the_nodes_account_to_applications(node, private):
    account, nonce, key = node("quorumkit_markerAccount")["address"], node.nonce(), AccountKey.fresh()

    sent = [send(private, key) for _ in range(3)]

    assert [marker_sender(node, each) for each in sent] == [account] * 3
    assert private.deploy(1, nonce=hex(nonce))["status"] == "0x1"
    assert account not in node("eth_accounts")
    for client in (node, private):
        with pytest.raises(RpcError, match="unknown account"):
            client.deploy(1, **{"from": account})


@pytest.mark.parametrize("path", ["", "/private/node3"], ids=["public", "private"])
def test_account_without_ether_cancels_a_pending_transaction_on_all_nodes(network, path):
    """node2 gets the transactions, and has passed the first ones on."""
    _, node, peer = clients_of(network)
    client, key = Client(node.url + path), AccountKey.fresh()

    def wait_for_peer(sent):
        public = client("quorumkit_transactionStatus", sent)["hash"]
        eventually(lambda: peer("eth_getTransactionByHash", public), "the transaction in node3's pool")
        return public

    client.receipt(send(client, key))
    nonce = client.nonce(key.account)
    cancel = sign(Transaction(int(client("eth_chainId"), 16), nonce, 21_000, key.address, 0, b"", gas_price=0), key)
    with without_blocks(network):
        first, later = send(client, key), send(client, key)
        wait_for_peer(later)
        replaced = client("quorumkit_transactionStatus", first)["hash"]
        second = client("eth_sendRawTransaction", cancel.raw)
        with pytest.raises(RpcError, match=r"underpriced|already known"):  # a wallet repeats the first one
            send(client, key, nonce=nonce)
        cancelling = wait_for_peer(second)
        assert peer("eth_getTransactionByHash", replaced) is None
        assert client("quorumkit_transactionStatus", first)["replacedBy"] == second
        assert client.nonce(key.account) == nonce + 2
        # CometBFT's mempools may still have the first one ahead of its cancellation, and a proposer may take what it
        # gets first. A restart empties them, so only a node that has kept the cancelled transaction could offer it.
        network.on_node("node stop", "node2", "node3", "--yes")
    network.up()
    assert [client.receipt(each)["status"] for each in (later, second)] == ["0x1", "0x1"]
    assert client("eth_getTransactionReceipt", first) is None
    assert client("quorumkit_transactionStatus", first)["state"] == "dropped"
    for each in clients_of(network):
        each.receipt(cancelling)
        assert each("eth_getTransactionByHash", replaced) is None
    with pytest.raises(RpcError, match="nonce too low"):
        send(client, key, nonce=nonce, value=8)


def test_programs_that_share_the_nodes_account_do_not_replace_each_other(network):
    node = clients_of(network)[1]
    node.receipt(node.send(to=node.account))
    fields = {"to": node.account, "nonce": hex(node.nonce()), "gasPrice": "0x0"}
    with without_blocks(network):
        sent = node.send(**fields)
        with pytest.raises(RpcError, match=r"underpriced: .* at least 1 wei"):
            node.send(**fields, data="0x01")
    node.receipt(sent)


def test_account_without_ether_replaces_a_waiting_transaction(node):
    key = AccountKey.fresh()
    node.receipt(send(node, key))
    first, later = send(node, key, nonce=2, value=1), send(node, key, nonce=3)

    second = send(node, key, nonce=2, value=2)

    assert node("quorumkit_transactionStatus", first)["replacedBy"] == second
    send(node, key, nonce=1)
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


def priced_network(path, **nodes):
    genesis = {"base_fee": "1 gwei", "gas_price": "1 gwei"}
    spec = {"name": "priced", "nodes": nodes, "genesis": genesis, "transaction_manager": {}}
    (path / "priced").mkdir()
    (path / "priced/quorumkit.yaml").write_text(json.dumps(spec))
    return brought_up(path / "priced")


def marker_account(node):
    return node("quorumkit_markerAccount")["address"]


def wait_until_able(node):
    eventually(lambda: "lacks" not in node("quorumkit_markerAccount"), "the marker account's role and ether")


def test_prices_and_markers_with_a_gas_price_and_permissions(bft, tmp_path):
    with priced_network(tmp_path, validators=1, observers=1) as network:
        (node, observer), key = clients_of(network), AccountKey.fresh()
        private, account = Client(f"{observer.url}/private/node1"), marker_account(observer)

        def remedies():
            problems = network.status()["node2"].get("problems") or ()
            return "".join(each["remedy"] for each in problems if each["code"] == "marker_account")

        with pytest.raises(RpcError, match="never less than 1000000007; nothing was sent"):
            node.send(to=key.account, gasPrice=hex(GWEI))

        network.on_node("faucet", observer.account, "0.01", "ether")  # too little to share
        eventually(lambda: observer("eth_getBalance", observer.account, "latest") != "0x0", "the ether on node2")
        assert marker_sender(observer, send(private, key)) == observer.account
        eventually(lambda: f"quorumkit faucet {account} 1 ether" in remedies(), "the warning about ether")
        network.on_node("faucet", observer.account, "100", "ether")
        network.on_node("permissions enable")
        network.on_node("permissions grant", key.account, "--role", "deploy")
        wait_until_able(observer)
        nonce = observer.nonce()
        assert marker_sender(observer, send(private, key)) == account
        eventually(lambda: not remedies(), "the end of the warning")

        network.on_node("permissions revoke", "node2", "--role", "send")
        wait_for_roles(node, account)
        assert observer.nonce() == nonce == 3, "the group's record, one marker and one payment"


def wait_for_roles(node, account, *roles):
    eventually(lambda: node("quorumkit_accountRoles", account) == [*roles], f"the roles {roles} of {account}")


@pytest.mark.slow
def test_new_account_gets_the_role_and_ether_of_the_old_marker_account(bft, tmp_path):
    with priced_network(tmp_path, validators=1, observers=1) as network:
        node, observer = clients_of(network)
        old = marker_account(observer)
        network.on_node("faucet", observer.account, "100", "ether")
        network.on_node("permissions enable")
        wait_until_able(observer)
        network.on_node("keys rotate node2 --key account")
        wait_for_roles(node, old)
        assert int(node("eth_getBalance", old, "latest"), 16) < 10**16
        wait_until_able(observer)


@pytest.mark.slow
def test_no_role_stays_after_the_only_admin_is_replaced_or_a_node_removed(bft, tmp_path):
    with brought_up(tmp_path / "mynet", "-n", "4", "--observers", "1", "--private") as network:
        network.on_node("permissions enable")
        admin, witness, *_, leaving = clients_of(network)
        old = [marker_account(admin), marker_account(leaving)]
        for account in old:
            wait_for_roles(witness, account, "send")
        network.on_node("node stop node1")
        network.on_node("node replace node1")
        network.on_node("node remove node5")
        for account in old:
            wait_for_roles(witness, account)
        wait_until_able(admin)
