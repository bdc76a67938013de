"""The commands that change the parties of private contracts, on a network with a gas price and a regulator."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
from collections.abc import Iterator
from typing import Any

import pytest

from quorumkit.errors import RpcError
from quorumkit.faults import rehearse
from quorumkit.faults.fault import Fault
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_record import read_record
from quorumkit.operations.membership import hand_over, members
from quorumkit.operations.network import load_network
from quorumkit.operations.privacy.private import add_party, remove_party
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.reporting import silent
from support import cells
from support.networks import TIMEOUT, RunningNetwork, begin, brought_up, eventually, quorumkit

pytestmark = pytest.mark.network

SPEC = """\
name: bank
nodes: {validators: 1, observers: 3}
consensus: {kind: bft, period: 0, empty_blocks: false}
genesis: {free_gas: false}
transaction_manager: {always_for: [node2]}
"""


@pytest.fixture(scope="module")
def network(bft, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningNetwork]:
    path = tmp_path_factory.mktemp("parties") / "bank"
    path.mkdir()
    (path / "quorumkit.yaml").write_text(SPEC)
    with brought_up(path) as running:
        # node1 pays its marker account by itself, in a block that must not come while a test counts blocks.
        eventually(lambda: "lacks" not in running.ask(1, "quorumkit_markerAccount"), "the marker account's ether")
        yield running


def send(network: RunningNetwork, recipients: list[int], **fields: str) -> dict[str, Any]:
    """Sends a private transaction from node1, and returns its receipt."""
    keys = [read_record(network.node(number)).identity.tm_key for number in recipients]
    fields |= {"from": read_record(network.node(1)).identity.account, "gas": cells.GAS}
    sent = network.ask(1, "eth_sendTransaction", fields | {"privateFor": keys})

    def look() -> Any:
        with contextlib.suppress(RpcError):  # geth is indexing transactions after its start
            return network.ask(1, "eth_getTransactionReceipt", sent)
        return None

    receipt = eventually(look, "the receipt")
    assert receipt["status"] == "0x1", receipt
    return receipt


def create(network: RunningNetwork, *recipients: int, code: str = cells.CREATION) -> str:
    return send(network, [*recipients], data=code)["contractAddress"]


def write(network: RunningNetwork, contract: str, number: int, *recipients: int) -> None:
    send(network, [*recipients], to=contract, data=cells.call("write", number))


def wait_for_value(network: RunningNetwork, node: int, contract: str, value: int) -> None:
    def has_it() -> bool:
        try:
            return int(network.ask(node, "eth_getStorageAt", contract, "0x0", "latest"), 16) == value
        except RpcError:  # the node is catching up
            return False

    eventually(has_it, f"{value} on node{node}")


def listed(network: RunningNetwork, contract: str, *node: str) -> tuple[list[str], str]:
    """Returns the names of a contract's parties, and its state."""
    contracts = network.on_node("private list", *node, "--json").json["contracts"]
    (found,) = [each for each in contracts if each["address"].lower() == contract]
    return [party["name"] for party in found["parties"]], found["state"]


def test_contracts_that_belong_together_get_and_lose_a_party_in_one_step(network: RunningNetwork) -> None:
    implementation = create(network)
    proxy = create(network, code=cells.proxy_creation(implementation))
    write(network, proxy, 7, 2)
    height = network.height()
    alone = network.on_node("private add-party node3", proxy, "--dry-run")
    assert "would be node1, node2, node3 (now node1, node2)" in alone.out
    assert implementation in alone.err.lower(), "a warning"
    assert "always_for" in network.on_node("private remove-party node2", proxy, code=2).err
    assert "neither a node nor" in network.on_node("private add-party node9", proxy, code=2).err
    assert "not a private contract" in network.on_node("private add-party node3", "0x" + "ab" * 20, code=2).err
    assert "which contracts?" in network.on_node("private remove-party node3", code=2).err
    assert network.height() == height

    (change,) = network.on_node("private add-party 3 --parties node2,node1 --json").json["changes"]
    assert {address.lower() for address in change["contracts"]} == {implementation, proxy}
    assert (change["missing"], change["warnings"]) == ([], [])
    assert int(network.ask(3, "eth_getStorageAt", proxy, "0x0", "latest"), 16) == 7
    assert "no contract needs this change" in network.on_node("private add-party node3", proxy).out

    assert "the parties are now node1, node2" in network.on_node("private remove-party node3 --all").out
    write(network, proxy, 1, 2)
    wait_for_value(network, 2, proxy, cells.after_write(7, 1))
    wait_for_value(network, 3, proxy, 7)
    assert listed(network, proxy, "node3") == (["node1", "node2"], "left")
    assert "active on node1, node2; left on node3" in network.on_node("private list").out


def test_parties_are_changed_over_http_as_in_pods(network: RunningNetwork, monkeypatch) -> None:
    async def connect(opened: OpenNetwork, node: Any) -> Any:
        return opened.over_http(node)

    contract = create(network)
    monkeypatch.setattr(OpenNetwork, "connect", connect)
    opened = load_network(NetworkDirectory(network.path))
    for change, parties in ((add_party, ["node1", "node2", "node3"]), (remove_party, ["node1", "node2"])):
        asyncio.run(change(opened, "node3", [contract], silent))
        assert listed(network, contract) == (parties, "active")


@pytest.mark.slow
def test_each_operator_approves_for_their_own_node(network: RunningNetwork) -> None:
    def through(number: int, *words: str, code: int = 0) -> Any:
        result = quorumkit("private", *words, "--through", network.node(number), "--json")
        assert result.code == code, result.out + result.err
        return result.json

    def propose() -> str:
        (change,) = through(1, "add-party", "node4", contract, code=3)["changes"]
        assert [party["name"] for party in change["missing"]] == ["node2", "node4"]
        eventually(lambda: through(4, "list")["changes"], "the new party sees the change")
        return change["address"]

    assert "made in one directory do not try" in quorumkit("check", "--through", network.node(1)).out
    contract = create(network)
    declined = propose()
    assert "no ether" in through(4, "decline", declined, code=1)["error"]["message"]
    for number in (2, 4):
        network.on_node("faucet", read_record(network.node(number)).identity.account, "1 ether")
    through(4, "decline", declined)
    assert "declined" in through(2, "approve", declined, code=1)["error"]["message"]

    change = propose()
    assert propose() == change
    assert [party["name"] for party in through(2, "approve", change, code=3)["changes"][0]["missing"]] == ["node4"]
    assert network.ask(4, "eth_getCode", contract, "latest") == "0x"
    assert through(4, "approve", change)["complete"]
    assert listed(network, contract, "node4") == (["node1", "node2", "node4"], "active")


def test_contracts_continue_after_a_party_is_denied_and_then_removed(network: RunningNetwork) -> None:
    contract = create(network, 4)
    for command in ("members deny", "node remove"):
        assert contract in network.on_node(command, "node4", "--dry-run").err.lower()
    assert contract in network.on_node("members deny node4").err.lower()
    eventually(lambda: listed(network, contract)[1] == "blocked", "the contract is blocked")
    assert "node4 (denied)" in network.on_node("private list").out

    assert network.on_node("node remove node4 --json").json["parties"]["complete"]
    assert listed(network, contract) == (["node1", "node2"], "active")
    write(network, contract, 5, 2)
    wait_for_value(network, 2, contract, 5)


def test_the_regulator_cannot_be_removed_and_its_successor_gets_old_and_new_contracts(network: RunningNetwork) -> None:
    contract = create(network, 3)
    write(network, contract, 5, 2, 3)
    assert "always_for" in network.on_node("node remove node2", code=2).err
    assert network.status()["node2"]["state"] == "running"

    network.on_node("node stop node2")
    shutil.rmtree(network.node(2))
    replaced = network.on_node("node replace node2")
    assert "node2 is a party of" in replaced.err
    assert "the parties are now node1, node2, node3" in replaced.out
    write(network, contract, 6, 2, 3)
    wait_for_value(network, 2, contract, cells.after_write(5, 6))
    assert listed(network, create(network), "node1") == (["node1", "node2"], "active")


@pytest.mark.slow
def test_an_interrupted_replace_finishes_when_it_is_repeated(network: RunningNetwork, monkeypatch) -> None:
    async def interrupt(*arguments: Any, **options: Any) -> None:
        raise InterruptedError

    contract = create(network, 3)
    write(network, contract, 5, 2, 3)
    network.on_node("node stop node3")
    shutil.rmtree(network.node(3))
    monkeypatch.setattr(hand_over, "update_parties", interrupt)
    with pytest.raises(InterruptedError):
        asyncio.run(members.replace_lost(NetworkDirectory(network.path), "node3", silent))
    key = read_record(network.node(3)).identity.tm_key
    eventually(lambda: "node3 (former key)" in network.on_node("private list").out, "the former key")
    assert "name the party by its key" in network.on_node("private remove-party node3 --all", code=2).err

    assert network.on_node("node replace node3 --json").json["parties"]["complete"]
    assert read_record(network.node(3)).identity.tm_key == key
    wait_for_value(network, 3, contract, 5)
    assert "still has its keys" in network.on_node("node replace node3", code=1).err


@pytest.mark.slow
def test_a_rehearsal_hides_private_data_and_loses_nothing(network: RunningNetwork, monkeypatch) -> None:
    def plan(seed: int, rounds: int, nodes: Any, processes: Any, kinds: list[str]) -> list[rehearse.PlannedFault]:
        return [rehearse.PlannedFault(Fault(kinds[-1]), ("node3",))]

    shared = create(network, 3)
    write(network, shared, 5, 2, 3)
    wait_for_value(network, 3, shared, 5)
    monkeypatch.setattr(rehearse, "plan_faults", plan)
    opened = load_network(NetworkDirectory(network.path))
    (done,) = asyncio.run(rehearse.rehearse(opened, silent, seed=1, rounds=1, rate=1)).rounds
    assert (done.kind, done.breaches) == ("lost-private-data", [])
    assert not [*network.node(3).glob("*/*.hidden")]
    write(network, shared, 6, 2, 3)
    wait_for_value(network, 3, shared, cells.after_write(5, 6))


@pytest.mark.slow
def test_nodes_that_created_their_own_keys_are_replaced_and_removed(bft, tmp_path) -> None:
    with brought_up(tmp_path / "bank", "-n", "1", "--observers", "2", "--private", "--exchange") as network:
        contract = create(network, 2, 3)
        write(network, contract, 5, 2, 3)
        network.down()
        shutil.rmtree(network.node(2))
        with begin("up", network.path) as starting:
            eventually(lambda: quorumkit("node", "replace", "node2", "-d", network.path).code == 0, "replace", pause=1)
            starting.communicate(timeout=TIMEOUT)
        wait_for_value(network, 2, contract, 5)
        assert network.on_node("node remove node3 --json").json["parties"]["complete"]
        assert listed(network, contract) == (["node1", "node2"], "active")
        write(network, contract, 6, 2)
        wait_for_value(network, 2, contract, cells.after_write(5, 6))
