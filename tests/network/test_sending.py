"""A client that got a hash finds its transaction in a block, or learns why not."""

from __future__ import annotations

import asyncio
import contextlib
import time
from concurrent.futures import ThreadPoolExecutor

import aiohttp
import pytest

from quorumkit.errors import RpcError
from quorumkit.ethereum.accounts import TRANSFER_GAS, AccountKey, Transaction, sign
from quorumkit.ethereum.rpc import IpcRpc
from support.networks import brought_up, eventually, quorumkit
from support.private_client import GAS, STORAGE, Client, clients_of, keys_of

pytestmark = [pytest.mark.network, pytest.mark.usefixtures("bft")]

FUNDED = [AccountKey.fresh() for _ in range(6)]
SPEC = f"""\
name: bank
nodes: {{validators: 1, observers: 1}}
consensus: {{empty_blocks: false}}
transaction_manager: {{}}
engine: {{client_arguments: [--graphql]}}
genesis: {{gas_limit: 30000000, alloc: {{{", ".join(f'"{key.account}": 1000000000' for key in FUNDED)}}}}}
"""


def started(folder, spec=SPEC):
    (folder / "bank").mkdir()
    (folder / "bank/quorumkit.yaml").write_text(spec)
    return brought_up(folder / "bank")


@pytest.fixture(scope="module")
def network(bft, tmp_path_factory):
    """A network whose rules no test changes. Each test has its own accounts there."""
    with started(tmp_path_factory.mktemp("n")) as network:
        yield network


@pytest.fixture(scope="module")
def node(network):
    """node1's client. A transaction there waits for a nonce that nobody sends, and grows old during other tests."""
    client = clients_of(network)[0]
    client("eth_sendRawTransaction", transfer(FUNDED[0], 1).raw)
    return client


def transfer(key, nonce, *, price=0, gas=TRANSFER_GAS, data=b""):
    return sign(Transaction(1337, nonce, gas, key.address, 0, data, gas_price=price), key)


def burning_gas(key):
    """Returns a transaction that uses more than half of a block."""
    return sign(Transaction(1337, 0, 16_000_000, b"", 0, b"\xfe", gas_price=0), key)


def send_as_a_peer(network, transaction):
    """Gives a transaction to the validator's geth, as a node of an earlier release would."""

    async def send():
        async with await IpcRpc.connect(network.node(1) / "data/client.ipc") as geth:
            await geth.call("eth_sendRawTransaction", transaction.raw)

    asyncio.run(send())


def runs(node, transaction):
    return node.receipt(node("eth_sendRawTransaction", transaction.raw))["status"] == "0x1"


def reason_for(node, transaction):
    def reason():
        status = node("quorumkit_transactionStatus", transaction)
        return status["state"] == "dropped" and status["reason"]

    return eventually(reason, "the reason")


def wait_until_geth_lacks(node, transaction):
    eventually(lambda: node("eth_getTransactionByHash", transaction) is None, "its removal from the pool")


def test_transaction_that_no_block_can_take_blocks_nobody(network, node):
    with pytest.raises(RpcError, match=r"uses 16000000 gas.* room for 15000000.*nothing was sent"):
        node.send(data="0xfe", gas="0xf42400")
    assert node.receipt(node.send(to=node.account, gas="0xf42400"))["status"] == "0x1", "only its limit is high"

    oversized = burning_gas(FUNDED[1])
    send_as_a_peer(network, oversized)
    wait_until_geth_lacks(node, oversized.hash)
    assert runs(node, transfer(FUNDED[1], 0))


def test_graphql_takes_the_same_path(node):
    async def send(transaction):
        query = {"query": f'mutation {{sendRawTransaction(data: "{transaction.raw}")}}'}
        async with aiohttp.ClientSession() as session, session.post(f"{node.url}/graphql", json=query) as answer:
            return await answer.json(content_type=None)

    assert "nothing was sent" in asyncio.run(send(burning_gas(FUNDED[5])))["errors"][0]["message"]
    accepted = transfer(FUNDED[5], 1)
    assert asyncio.run(send(accepted)) == {"data": {"sendRawTransaction": accepted.hash}}
    assert node("quorumkit_transactionStatus", accepted.hash)["since"], "the node has stored it"
    assert runs(node, transfer(FUNDED[5], 0))


def test_resending_takes_the_same_path(node):
    nonce = node.nonce()
    fields = {"from": node.account, "nonce": hex(nonce + 1), "data": "0xfe", "gas": hex(GAS), "gasPrice": "0x0"}
    waiting = node("eth_sendTransaction", fields)
    with pytest.raises(RpcError, match="uses 16000000 gas"):
        node("eth_resend", fields, "0x1", hex(16_000_000))
    replacement = node("eth_resend", fields, "0x1")
    assert replacement in reason_for(node, waiting)
    node.send(to=node.account)
    assert node.receipt(replacement)["effectiveGasPrice"] == "0x1"


def test_replacement_wakes_a_chain_with_blocks_on_demand(network, node):
    send_as_a_peer(network, burning_gas(FUNDED[2]))
    time.sleep(1.5)  # the proposer finds it unusable, and the node has not dropped it yet
    assert runs(node, transfer(FUNDED[2], 0, price=1))


def test_new_account_can_use_the_nonce_that_it_got_by_block_number(node):
    private, key = Client(f"{node.url}/private/node2"), AccountKey.fresh()
    nonce = int(private("eth_getTransactionCount", key.account, private("eth_blockNumber")), 16)
    code = bytes.fromhex(STORAGE.deploy_data(5)[2:])
    signed = sign(Transaction(int(private("eth_chainId"), 16), nonce, GAS, b"", 0, code), key)
    assert runs(private, signed)
    assert private("quorumkit_transactionStatus", signed.hash)["state"] == "included"


@pytest.fixture
def single_node(tmp_path):
    with started(tmp_path, SPEC.replace(", observers: 1", "").replace("transaction_manager: {}\n", "")) as network:
        yield network, Client(network.status()["node1"]["rpc_url"])


def test_transaction_with_too_little_gas_for_a_fork_is_dropped(single_node):
    (network, node), key = single_node, FUNDED[3]
    enough_for_osaka = transfer(key, 1, gas=TRANSFER_GAS + 40 * 1000, data=b"\x01" * 1000)
    node("eth_sendRawTransaction", enough_for_osaka.raw)
    network.on_node("rules set", "--fork", "amsterdam")
    assert runs(node, transfer(key, 0))

    assert "gas" in reason_for(node, enough_for_osaka.hash)
    wait_until_geth_lacks(node, enough_for_osaka.hash)
    assert runs(node, transfer(key, 1))


def test_status_and_check_name_a_stuck_transaction(network, node):
    forgotten = transfer(FUNDED[0], 1).hash
    status = node("quorumkit_transactionStatus", forgotten)
    assert (status["state"], status["waitsForNonce"]) == ("waiting", "0x0")
    eventually(lambda: network.reported()["node1"]["figures"].get("stuck_accounts"), "the warning", pause=0.5)
    checked = quorumkit("check", network.path, "--timeout", "1")
    assert checked.code == 1
    for text in (network.run("status").out, checked.out + checked.err):
        assert forgotten in text
        assert "waits for the account's nonce 0" in text

    assert runs(node, transfer(FUNDED[0], 0))
    node.receipt(forgotten)
    network.assert_invariants()


@contextlib.contextmanager
def started_with_roles(folder):
    """Yields a network in which only node1 and one user may send, node1's client, and two private contracts: one of
    node2's, and one of both nodes."""
    with started(folder) as network:
        first, second = clients_of(network)
        contracts = [second.deploy(7, privateFor=[name], gas=hex(4 * GAS)) for name in ("node2", "node1")]
        network.on_node("permissions enable", "--allow", "node1", "--allow", FUNDED[4].account)
        yield network, first, [each["contractAddress"] for each in contracts]


@pytest.fixture(scope="module")
def with_roles(bft, tmp_path_factory):
    with started_with_roles(tmp_path_factory.mktemp("n")) as parts:
        yield parts


def assert_reports_missing_role(network, *command, code=1):
    began = time.monotonic()
    result = network.on_node(*command, code=code)
    assert "may not send transactions" in " ".join((result.out + result.err).split())
    assert time.monotonic() - began < 30, "the command must not wait for a receipt that cannot come"


def test_own_commands_report_a_missing_role_at_once(with_roles):
    network, node, contracts = with_roles
    assert_reports_missing_role(network, "private add-party", "node1", contracts[0])
    change = {"contracts": [contracts[1]], "remove": [keys_of(network)[1]]}
    proposed = network.ask(1, "quorumkit_proposePartyChange", change)
    node.receipt(proposed["transaction"])
    assert_reports_missing_role(network, "private approve", proposed["address"])


def test_transaction_dropped_for_a_missing_role_stays_dropped(with_roles):
    (network, node, _), key = with_roles, FUNDED[4]
    waiting = node("eth_sendRawTransaction", transfer(key, 1).raw)
    network.on_node("permissions revoke", key.account)
    assert "may not send" in reason_for(node, waiting)
    network.on_node("permissions grant", key.account)
    network.on_node("node restart", "node1")

    assert runs(node, transfer(key, 0))
    assert runs(node, transfer(key, 1, data=b"\x01", gas=GAS)), "its nonce is free"
    assert "may not send" in reason_for(node, waiting)


@pytest.mark.slow
def test_node_replace_reports_a_missing_role_at_once(tmp_path):
    with started_with_roles(tmp_path) as (network, _, _):
        network.on_node("node stop", "node2")
        assert_reports_missing_role(network, "node replace", "node2", code=3)


def test_private_url_loses_nothing_to_a_small_pool(new_network):
    network = new_network()
    network.path.mkdir()
    (network.path / "quorumkit.yaml").write_text(
        "name: bank\nnodes: {validators: 1}\nconsensus: {period: 10}\ntransaction_manager: {}\n"
        "engine: {client_arguments: [--txpool.globalslots=16, --txpool.accountslots=16]}\n"
    )
    network.up()
    # Until then, the node's own transaction for the gas price may take a place in the pool.
    eventually(lambda: network.ask(1, "eth_maxPriorityFeePerGas") == "0x0", "a suggested price of 0")
    private = Client(f"{clients_of(network)[0].url}/private/node1")
    private.deploy(0)  # the record that opens the group would take a place too

    def send(number):
        with contextlib.suppress(RpcError):
            return private.send(data=STORAGE.deploy_data(number))

    with ThreadPoolExecutor(30) as threads:
        accepted = [each for each in threads.map(send, range(30)) if each]

    assert len(accepted) >= 14
    assert {private.receipt(each)["status"] for each in accepted} == {"0x1"}
    assert private.nonce() == int(private("eth_getTransactionCount", private.account, "latest"), 16)
