"""Networks move to the Amsterdam fork by vote, or start with it."""

from __future__ import annotations

import random
import shutil
from itertools import pairwise

import pytest

from quorumkit.engines.bft.fork_time import FORK_TIMES
from quorumkit.engines.bft.joining.sync import MIN_STATE_SYNC_BLOCKS
from quorumkit.errors import RpcError
from quorumkit.ethereum.accounts import AccountKey, Transaction, sign
from support import cells
from support.earlier import FACTS, only_copy, unpack
from support.networks import RunningNetwork, destroy, eventually, quorumkit
from support.private_client import STORAGE, clients_of, keys_of

pytestmark = [pytest.mark.network, pytest.mark.usefixtures("bft")]

LARGEST_CODE = b"\0" + random.Random(1).randbytes(65_535)
LARGEST = "0x" + "6201000080600c5f395ff300" + LARGEST_CODE.hex()
"""Creation code that returns the 65,536 bytes after its first 12."""
NEWCOMER = "0x" + "77" * 20
PASSPHRASE = {"QUORUMKIT_PASSPHRASE": "these keys guard nothing"}


def create(network, spec):
    network.path.mkdir()
    (network.path / "quorumkit.yaml").write_text(f"name: bank\n{spec}\n")
    network.up()


def fork(network):
    answer = network.on_node("rules set", "--fork", "amsterdam", "--json").json
    assert (answer["passed"], answer["fork"]) == (True, "amsterdam")
    return answer["block"]


def wait_for_same_block(network, number, *, of=1):
    height = network.height(of)
    wanted = network.block_hash(of, height)

    def has_it():
        try:
            return network.block_hash(number, height) == wanted
        except RpcError:  # the node restarts for the fork
            return False

    eventually(has_it, f"block {height} on node{number}", pause=0.2)
    eventually(network.complete, "all nodes with all peers", pause=0.2)


def deploy_largest(client, **fields):
    """Leaves the gas to the node, as tools do."""
    receipt = client.receipt(client("eth_sendTransaction", {"from": client.account, "data": LARGEST, **fields}))
    assert receipt["status"] == "0x1"
    return receipt


def has_largest(client, receipt):
    client.receipt(receipt["transactionHash"])
    return client("eth_getCode", receipt["contractAddress"], "latest") == f"0x{LARGEST_CODE.hex()}"


def test_vote_moves_a_running_network_and_a_node_that_was_away(new_network):
    network = new_network()
    network.up("-n", "2", "--observers", "1", "--private")
    (first, second, away), keys = clients_of(network), keys_of(network)
    private = first.deploy(7, privateFor=[keys[2]])
    assert away.stored(private["contractAddress"], private) == 7
    with pytest.raises(RpcError, match="max initcode size exceeded"):
        deploy_largest(first)
    network.on_node("node stop", "node3")
    before = network.height()
    last_osaka = network.block_hash(1, before)

    fork(network)
    assert network.block_hash(1, before) == network.block_hash(2, before) == last_osaka
    assert {node["restarts"] for node in network.reported().values()} == {0}, "no failure"
    assert network.on_node("rules").out.startswith("fork: amsterdam\n")
    network.on_node("node start", "node3")
    wait_for_same_block(network, 3)

    assert has_largest(away, deploy_largest(second))
    large = deploy_largest(first, privateFor=[keys[2]])
    assert (has_largest(away, large), has_largest(second, large)) == (True, False)
    written = first.receipt(first.send(to=private["contractAddress"], data=STORAGE.set_data(8), privateFor=[keys[2]]))
    assert away.stored(private["contractAddress"], written) == 8
    assert network.verify()["private"]["ok"] is True
    assert first("eth_gasPrice") == first("eth_getBlockByNumber", "latest", False)["baseFeePerGas"] == "0x0"


@pytest.mark.slow
def test_four_validators_keep_their_pace_and_restored_nodes_follow(new_network, tmp_path):
    network = new_network()
    network.up("-n", "4")

    def backup(name):
        assert quorumkit("backup", network.path, "--to", tmp_path / name, env=PASSPHRASE).code == 0
        eventually(network.complete, "all nodes with all peers")
        return tmp_path / name

    old, before = backup("osaka.backup"), network.height()
    after = fork(network)
    times = [int(network.ask(1, "eth_getHeaderByNumber", hex(each))["timestamp"], 16) for each in range(before, after)]
    assert max(later - earlier for earlier, later in pairwise(times)) <= 6, "a round or two without a proposer"

    network.on_node("node stop", "node4")
    shutil.rmtree(network.node(4))
    restored = quorumkit("restore", old, network.path, "--node", "node4", env=PASSPHRASE)
    assert restored.code == 0, restored.err
    network.up()
    wait_for_same_block(network, 4)

    new = backup("amsterdam.backup")
    destroy(network.path)
    assert quorumkit("restore", new, network.path, env=PASSPHRASE).code == 0
    (network.node(2) / FORK_TIMES).unlink()
    network.up("--verify")
    assert network.on_node("rules", "--json").json["fork"] == "amsterdam"
    network.assert_invariants()


@pytest.mark.slow
def test_network_of_an_earlier_release_forks_and_rebuilds_its_private_state(tmp_path):
    facts = FACTS["private"]
    with only_copy("private"):
        network = RunningNetwork(unpack("private", tmp_path))
        try:
            network.up()
            fork(network)
            clients = dict(zip(facts["nodes"], clients_of(network), strict=True))
            contracts = facts["private"]["contracts"]
            name = next(name for name, each in contracts.items() if name != "proxy" and len(each["parties"]) == 2)
            sender, other = contracts[name]["parties"]
            data, parties = cells.call("write", 11), [facts["nodes"][other]["tm_key"]]
            written = clients[sender].send(to=contracts[name]["address"], data=data, privateFor=parties)
            assert clients[other].receipt(written)["status"] == "0x1"

            network.down()
            for number in (1, 2, 3):
                shutil.rmtree(network.node(number) / "data/private")
            network.up()
            network.assert_invariants()
            for each, contract in contracts.items():
                value = cells.after_write(contract["value"], 11) if each == name else contract["value"]
                for party in contract["parties"]:
                    assert int(clients[party]("eth_getStorageAt", contract["address"], "0x0", "latest"), 16) == value
            for recorded in facts["private"]["receipts"]:
                receipt = clients[recorded["node"]]("eth_getTransactionReceipt", recorded["transactionHash"])
                assert {field: receipt.get(field) for field in recorded} | {"node": recorded["node"]} == recorded
        finally:
            destroy(network.path)


@pytest.mark.slow
@pytest.mark.timeout(1500)
def test_nodes_join_after_the_fork_block_by_block_and_from_a_recent_state(new_network):
    network = new_network()
    create(network, "nodes: {validators: 1}\nengine: {state: pruned}")
    fork(network)
    network.on_node("node add")
    wait_for_same_block(network, 2)
    eventually(lambda: network.height() > MIN_STATE_SYNC_BLOCKS + 10, "a long chain", timeout=900, pause=2)
    network.on_node("node add")
    wait_for_same_block(network, 3)
    assert "the other nodes are far ahead" in network.on_node("logs", "node3", "--lines", "10000").out
    network.verify()


@pytest.mark.slow
def test_fork_with_permissions_and_blocks_on_demand(new_network):
    network = new_network()
    create(network, "nodes: {validators: 1}\nconsensus: {empty_blocks: false}")
    network.on_node("permissions enable")
    later = network.on_node("rules set", "--fork", "amsterdam", "--at", "2100-01-01T00:00Z", "--json").json
    assert (later["fork"], later["next_fork"]["time"]) == ("osaka", 4102444800)
    fork(network)
    accounts = [f"0x{number:040x}" for number in range(0xA001, 0xA001 + 50)]
    network.on_node("permissions grant", *accounts, "--role", "deploy")
    key = AccountKey.fresh()
    with pytest.raises(RpcError, match="may not send"):
        network.ask_http(
            1, "eth_sendRawTransaction", sign(Transaction(1337, 0, 21_000, key.address, 0, b"", 0), key).raw
        )
    network.verify()


@pytest.mark.slow
def test_own_transactions_have_enough_gas_on_a_new_network_with_a_price(new_network, tmp_path):
    network = new_network()
    genesis = "genesis: {fork: amsterdam, base_fee: 1 gwei, gas_price: 1 gwei}"
    create(network, f"nodes: {{validators: 1, observers: 1}}\ntransaction_manager: {{}}\n{genesis}")
    assert network.on_node("rules set", "--fork", "amsterdam", "--json").json["voted"] == []
    network.verify()
    network.on_node("faucet", NEWCOMER, "1", "ether")
    first = clients_of(network)[0]
    contract = first.receipt(first.send(data=STORAGE.deploy_data(1), gas=hex(10**6), privateFor=[]))["contractAddress"]
    network.on_node("private add-party", "node2", contract)
    for kind in ("transfer", "storage", "erc20", "private"):
        start = network.height()
        network.on_node("load", "--kind", kind, "--burst", "40", "--accounts", "20")
        for number in range(start, network.height() + 1):
            assert {each["status"] for each in first("eth_getBlockReceipts", hex(number))} <= {"0x1"}, kind
    network.on_node("validators add", "node2")
    network.on_node("faucet", network.status()["node2"]["account"], "1", "ether")
    network.on_node("rules set", "--gas-limit", "2000000000")
    network.on_node("permissions enable")
    assert has_largest(first, deploy_largest(first))
    network.on_node("export state", "--to", tmp_path / "bank.state")
    network.assert_invariants()


@pytest.mark.slow
def test_transaction_that_would_end_free_gas_is_refused(new_network):
    network = new_network()
    create(network, "nodes: {validators: 1}\ngenesis: {fork: amsterdam, gas_limit: 150000000}")
    (client,) = clients_of(network)
    with pytest.raises(RpcError, match="a block has room for 75000000"):
        client.send(data=LARGEST, gas=hex(110_000_000))
    network.verify()
    assert client("eth_getBlockByNumber", "latest", False)["baseFeePerGas"] == "0x0"
