"""Private contracts after lost stores and old copies, on a validator and two observers."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import json
import os
import re
import shutil
import urllib.request
from collections.abc import Iterator

import aiohttp
import pytest

from quorumkit.errors import RpcError
from quorumkit.ethereum.accounts import AccountKey, Transaction, sign, sign_private
from quorumkit.ethereum.contracts import storage_contract
from quorumkit.util.unix_sockets import short_socket_path
from support.networks import RunningNetwork, brought_up, destroy, eventually, quorumkit
from support.ports import free_ports
from support.private_client import Client, clients_of
from support.releases import LAST_WITHOUT_TAGS, release_environment

pytestmark = pytest.mark.network

STORAGE = storage_contract()
NODES = ("-n", "1", "--observers", "2", "--private")


@pytest.fixture(scope="module")
def network(tmp_path_factory) -> Iterator[RunningNetwork]:
    path = tmp_path_factory.mktemp("n") / "bank"
    with brought_up(path, *NODES) as network:
        yield network


def key_of(network: RunningNetwork, number: int) -> str:
    return (network.node(number) / "tm/tm.pub").read_text().strip()


def transact(network: RunningNetwork, sender: int, parties: list[int], **fields) -> dict:
    fields |= {"from": network.ask(sender, "eth_accounts")[0], "gas": hex(300_000)}
    sent = network.ask(sender, "eth_sendTransaction", fields | {"privateFor": [key_of(network, n) for n in parties]})
    receipt = eventually(lambda: network.ask(sender, "eth_getTransactionReceipt", sent), "the receipt")
    assert receipt["status"] == "0x1", receipt
    return receipt


def create(network: RunningNetwork, *parties: int) -> str:
    return transact(network, 1, list(parties), data=STORAGE.deploy_data(42))["contractAddress"]


def write(network: RunningNetwork, contract: str, value: int, *parties: int) -> None:
    transact(network, 1, list(parties), to=contract, data=STORAGE.set_data(value))


def value_at(network: RunningNetwork, number: int, contract: str) -> int | None:
    with contextlib.suppress(RpcError, ValueError):
        return int(network.ask(number, "eth_call", {"to": contract, "data": STORAGE.get_data()}, "latest"), 16)
    return None


def wait_for_value(network: RunningNetwork, contract: str, value: int, *nodes: int) -> None:
    for number in nodes:
        eventually(lambda n=number: value_at(network, n, contract) == value, f"{value} on node{number}")


@contextlib.contextmanager
def stopped(network: RunningNetwork, number: int) -> Iterator[None]:
    network.on_node("node stop", f"node{number}", "--yes")
    try:
        yield
    finally:
        network.on_node("node start", f"node{number}")
        eventually(lambda: network.reported()[f"node{number}"]["state"] == "running", f"the start of node{number}")


def lose_payloads(network: RunningNetwork, number: int) -> None:
    for file in network.node(number).glob("tm/payloads.sqlite*"):
        file.unlink()


def lose_state(network: RunningNetwork, number: int) -> None:
    shutil.rmtree(network.node(number) / "data/private")


def copy_node(network: RunningNetwork, number: int, copy) -> None:
    with stopped(network, number):
        shutil.copytree(network.node(number), copy, ignore=shutil.ignore_patterns("*.ipc", "*.sock"))


def put_back(network: RunningNetwork, number: int, copy) -> None:
    shutil.rmtree(network.node(number))
    shutil.move(copy, network.node(number))


def private_violations(network: RunningNetwork) -> str:
    checked = quorumkit("check", "--timeout", "0", "--json", network.path).json
    return "\n".join(each["text"] for each in checked["breaches"] if each["invariant"] == "private")


def test_contract_survives_the_loss_of_every_store_in_turn(network):
    contract = create(network, 2, 3)
    for number in (1, 2, 3):
        with stopped(network, number):
            lose_payloads(network, number)
            lose_state(network, number)
        wait_for_value(network, contract, 42, number)
    write(network, contract, 43, 2, 3)
    wait_for_value(network, contract, 43, 1, 2, 3)


def test_node_that_rebuilds_its_state_publishes_nothing_and_is_not_ready(network):
    contract = create(network, 2)
    write(network, contract, 43, 2)
    public_call = {"from": network.ask(2, "eth_accounts")[0], "to": contract, "data": STORAGE.set_data(44)}
    events = {"address": contract, "fromBlock": "0x0"}
    expected = network.ask(1, "eth_getLogs", events)
    assert expected

    def has_rebuilt() -> bool:
        is_ready = network.reported()["node2"]["state"] == "running"
        with pytest.raises(RpcError):
            network.ask(2, "eth_sendTransaction", public_call | {"gas": hex(300_000)})
        try:
            assert network.ask(2, "eth_getLogs", events) == expected
        except RpcError:
            assert not is_ready
        return is_ready

    with stopped(network, 2):
        lose_payloads(network, 2)
        lose_state(network, 2)
        network.control("node_start", ["node2"])
        eventually(has_rebuilt, "the private state of node2", pause=0.01)


async def store_raw(network: RunningNetwork, payload: bytes) -> bytes:
    with short_socket_path(network.node(1) / "tm/tm.ipc") as path:
        session = aiohttp.ClientSession(connector=aiohttp.UnixConnector(path))
        body = {"payload": base64.b64encode(payload).decode()}
        async with session, session.post("http://tm/storeraw", json=body) as answer:
            return base64.b64decode((await answer.json())["key"])


def test_signed_transaction_keeps_its_first_recipients(network):
    payload_hash = asyncio.run(store_raw(network, bytes.fromhex(STORAGE.deploy_data(42)[2:])))
    creation = Transaction(chain_id=1337, nonce=0, gas=300_000, to=b"", value=0, data=payload_hash, gas_price=0)
    signed = sign_private(creation, AccountKey(os.urandom(32))).raw
    keys = [key_of(network, 2), key_of(network, 3)]
    sent = network.ask(1, "eth_sendRawPrivateTransaction", signed, {"privateFor": keys})
    with pytest.raises(RpcError, match="nothing was sent"):
        network.ask(1, "eth_sendRawPrivateTransaction", signed, {"privateFor": keys[:1]})
    contract = eventually(lambda: network.ask(1, "eth_getTransactionReceipt", sent), "the receipt")["contractAddress"]
    write(network, contract, 43, 2, 3)
    wait_for_value(network, contract, 43, 1, 2, 3)


def test_old_copy_refuses_reads_until_its_party_answers(network, tmp_path):
    node = clients_of(network)[1]
    group = Client(f"{node.url}/private/node3")
    contract, other = transact(network, 2, [3], data=STORAGE.deploy_data(42))["contractAddress"], create(network, 2)
    copy_node(network, 2, tmp_path / "copy")
    transact(network, 3, [2], to=contract, data=STORAGE.set_data(43))
    missed = transact(network, 3, [2], data=STORAGE.deploy_data(7))["contractAddress"]
    with stopped(network, 3):
        # An ordinary restart, during which another group is busy.
        with stopped(network, 2):
            alone, key = Client(f"{clients_of(network)[0].url}/private/node1"), AccountKey.fresh()
            code = bytes.fromhex(STORAGE.deploy_data(1)[2:])
            creation = Transaction(int(alone("eth_chainId"), 16), alone.nonce(key.account), 300_000, b"", 0, code)
            alone.receipt(alone("eth_sendRawTransaction", sign(creation, key).raw))
            last = alone.deploy(1)
        assert group.stored(contract, last) == 43
        assert int(group("eth_blockNumber"), 16) >= int(last["blockNumber"], 16)

        with stopped(network, 2):
            put_back(network, 2, tmp_path / "copy")
        assert node.stored(other, last) == 42
        for client, *request in (
            (node, "eth_call", {"to": contract, "data": STORAGE.get_data()}, "latest"),
            (node, "eth_call", {"to": missed, "data": STORAGE.get_data()}, "latest"),
            (node, "eth_getCode", missed, "latest"),
            (node, "eth_getLogs", {"address": missed}),
            (node, "eth_getLogs", {"fromBlock": "0x0"}),
            (node, "eth_sendTransaction", {"from": node.account, "to": missed, "data": STORAGE.set_data(8)}),
            (group, "eth_blockNumber"),
            (group, "eth_getBlockByNumber", last["blockNumber"], False),
        ):
            with pytest.raises(RpcError, match=r"the group of node2 and node3 is paused .* which node3 sent"):
                client(*request)
        eventually(lambda: "node2 and node3 is paused" in private_violations(network), "the violation")
        shown = network.run("status")
        assert "node2 and node3 is paused" in shown.out + shown.err
    wait_for_value(network, missed, 7, 2)
    wait_for_value(network, contract, 43, 2)
    transact(network, 3, [2], to=contract, data=STORAGE.set_data(44))
    wait_for_value(network, contract, 44, 2, 3)
    network.assert_invariants()


@pytest.mark.slow
def test_stopped_contract_is_hidden_at_the_health_port_and_has_a_way_out(tmp_path, request):
    """The only copy of a payload is lost after node1 has run it, in a group that is not final yet."""
    path, port = tmp_path / "bank", free_ports(1)[0]
    assert quorumkit("init", path, "-n", "1", "--observers", "1", "--private", env=release_environment()).code == 0
    spec = path / "quorumkit.yaml"
    spec.write_text(f"{spec.read_text()}ports:\n  health: {port}\n")
    network = RunningNetwork(path, release=LAST_WITHOUT_TAGS)
    request.addfinalizer(lambda: destroy(path))
    network.up()
    contract = create(network, 2)
    copy_node(network, 2, tmp_path / "copy")
    write(network, contract, 43, 2)
    only_in_state = create(network, 2)
    network.down()
    put_back(network, 2, tmp_path / "copy")
    lose_payloads(network, 1)
    network.release = None
    network.up()
    text = f"node2: the private contract {contract} is stopped"
    eventually(lambda: text in private_violations(network), "the stopped contract")
    assert "differs from that of node1" in private_violations(network)
    metrics, status = (
        urllib.request.urlopen(f"http://127.0.0.1:{port}/{page}").read().decode() for page in ("metrics", "status")
    )
    assert re.search(r'quorumkit_stopped_private_contracts{.*node="node2".*of="#1"', metrics)
    for address in (contract, only_in_state):
        assert address[2:].lower() not in (metrics + status).lower()
    assert key_of(network, 1) not in metrics + json.dumps(json.loads(status)[1])
    network.down()
    for number in (1, 2):
        lose_state(network, number)
    network.up()
    network.assert_invariants()
    write(network, contract, 44, 2)
    wait_for_value(network, contract, 44, 1, 2)


@pytest.mark.slow
def test_added_party_is_refilled_after_the_asking_party_has_left(tmp_path):
    with brought_up(tmp_path / "bank", *NODES) as network:
        contract = transact(network, 2, [1], data=STORAGE.deploy_data(42))["contractAddress"]
        accounts = {number: network.ask(number, "eth_accounts")[0] for number in (1, 2, 3)}
        extension = [contract, key_of(network, 3), accounts[3], {"from": accounts[2]}]
        sent = network.ask(2, "quorumExtension_extendContract", *extension)
        for number in (1, 3):
            receipt = eventually(lambda n=number: network.ask(n, "eth_getTransactionReceipt", sent), "the request")
            vote = [receipt["contractAddress"], True, {"from": accounts[number]}]
            network.ask(number, "quorumExtension_approveExtension", *vote)
        wait_for_value(network, contract, 42, 3)
        network.on_node("members deny", "node2")
        with stopped(network, 3):
            lose_payloads(network, 3)
            lose_state(network, 3)
        wait_for_value(network, contract, 42, 3)
        assert "blocked by node2 (denied)" in private_violations(network)
        network.on_node("private remove-party node2 --all")
        network.assert_invariants()


@pytest.mark.slow
def test_always_for_follows_deny_allow_and_replace(tmp_path):
    path = tmp_path / "bank"
    assert quorumkit("init", path, *NODES).code == 0
    spec = path / "quorumkit.yaml"
    spec.write_text(spec.read_text().replace("  kind: builtin\n", "  kind: builtin\n  always_for: [node2]\n"))
    with brought_up(path) as network:
        network.on_node("members deny", "node2")
        network.down()
        network.up()
        with pytest.raises(RpcError, match=r"always_for makes node2 a party .* members allow node2"):
            create(network, 3)
        network.on_node("members allow", "node2")
        network.up("--restart")
        wait_for_value(network, create(network, 3), 42, 2)
        network.on_node("node stop", "node2")
        network.on_node("node replace", "node2")
        wait_for_value(network, create(network, 3), 42, 2)
