"""Adding, removing and replacing validators and nodes in a running network with the default consensus."""

from __future__ import annotations

import shutil
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from quorumkit.engines.base import Binary
from quorumkit.engines.bft.validators import validator_contract
from quorumkit.engines.bft.validators.validator_contract import ADDRESS
from quorumkit.errors import RpcError
from support.networks import RunningNetwork, begin, brought_up, eventually

pytestmark = pytest.mark.network

ALL_ROLES = ["send", "deploy", "admin"]


@pytest.fixture(scope="module")
def network(bft: Binary, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningNetwork]:
    with brought_up(tmp_path_factory.mktemp("members") / "bank", "-n", "4", "--observers", "1") as running:
        yield running


def validator_overview(network: RunningNetwork) -> dict[str, Any]:
    answer: dict[str, Any] = network.on_node("validators", "--json").json
    return answer


def names(answer: dict[str, Any]) -> list[str]:
    return [validator["node"] for validator in answer["validators"]]


def test_denied_member_is_disconnected_until_it_is_allowed(network: RunningNetwork) -> None:
    before = {name: client.pid for name, client in network.clients().items()}
    network.on_node("members deny node5")
    eventually(lambda: [node["peers"] for node in network.status().values()] == [3, 3, 3, 3, 0], "it has no peers")
    assert network.status()["node5"]["state"] == "removed"
    now = {name: client.pid for name, client in network.clients().items()}
    assert [name for name in now if now[name] != before[name]] == ["node5"]

    network.on_node("members allow node5")
    eventually(lambda: [node["peers"] for node in network.status().values()] == [4] * 5, "all are connected again")


def test_interrupted_vote_for_an_observer_succeeds_on_retry(network: RunningNetwork) -> None:
    first = validator_overview(network)
    assert names(first) == [f"node{n}" for n in range(1, 5)]
    assert (first["running"], first["quorum"], first["tolerated_faults"], first["votes"]) == (4, 3, 1, [])
    refused = network.on_node("validators remove node4", code=1)
    assert "with 3 validators none may fail" in refused.err
    # A JSON-RPC client can send anything from the node's account, except a vote.
    account = network.status()["node1"]["account"]
    own = {
        "from": account,
        "to": ADDRESS,
        "data": validator_contract.vote_call(account, bytes(31) + b"\1"),
        "gas": hex(5_500_000),
    }
    with pytest.raises(RpcError, match=r"validator contract.*`validators add`"):
        network.ask(1, "eth_sendTransaction", own)

    voting = begin("validators", "add", "node5", "--dir", network.path)
    assert voting.stderr is not None
    assert "voting to make node5 a validator (0/3)" in voting.stderr.readline()
    voting.send_signal(signal.SIGINT)
    output, errors = voting.communicate()
    assert (voting.returncode, output) == (130, ""), errors
    eventually(lambda: validator_overview(network)["votes"] == [], "no vote is left")

    (change,) = network.on_node("validators add node5 5", "--json").json["changes"]
    assert len(change["voters"]) >= 3  # one more validator is asked if a vote is late
    found = validator_overview(network)
    assert names(found)[-1] == "node5"
    assert found["validators"][-1]["since"] > 0
    eventually(lambda: network.status()["node5"]["role"] == "validator", "its role is what the chain says")


def test_nodes_are_added_removed_and_replaced_without_restarts(network: RunningNetwork) -> None:
    before = {name: client.pid for name, client in network.clients().items()}
    network.on_node("permissions enable --admin node2 --allow node1 --allow node2 --allow node3")
    assert "quorumkit permissions grant node6 --role deploy" in network.on_node("node add").out
    assert "as it is the only admin, node1 becomes the admin" in network.on_node("node remove node2 --dry-run").err
    left = network.on_node("node remove node2", "--json").json
    assert (left["voted_out"], Path(left["kept"]).name, left["roles_left"]) == (True, "node2", None)
    network.on_node("permissions grant node3 --role admin")

    network.on_node("node stop node3")
    shutil.rmtree(network.node(3))
    replaced = network.on_node("node replace node3", "--json").json
    assert replaced["voted_out"] is True
    assert sorted(names(validator_overview(network))) == ["node1", "node3", "node4", "node5"]
    accounts = network.on_node("permissions", "--json").json["accounts"]
    assert {each["node"]: each["roles"] for each in accounts} == dict.fromkeys(("node1", "node3"), ALL_ROLES)
    now = {name: client.pid for name, client in network.clients().items()}
    assert {name: now[name] for name in ("node1", "node4", "node5")} == {
        name: before[name] for name in ("node1", "node4", "node5")
    }

    network.down()
    assert [node["name"] for node in network.up("--verify")] == ["node1", "node3", "node4", "node5", "node6"]


@pytest.mark.slow
def test_one_of_four_validators_is_expelled_and_its_seat_goes_with_a_fifth(bft: Binary, tmp_path: Path) -> None:
    with brought_up(tmp_path / "bank", "-n", "4", "--observers", "1") as network:
        network.on_node("permissions enable")
        assert "seat as a validator stays empty" in network.on_node("members expel node1").err
        assert "node1" not in [each["node"] for each in network.on_node("permissions", "--json").json["accounts"]]
        assert "is final" in network.on_node("members allow node1", code=2).err
        network.on_node("validators add node5")
        eventually(lambda: "node1" not in names(validator_overview(network)), "the empty seat is gone", pause=0.5)
        network.down()
        network.up("--verify")
        assert [node["peers"] for node in network.status().values()] == [0, 3, 3, 3, 3]
