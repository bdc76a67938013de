"""A private contract in containers, on a network with API keys, account permissions and a gas price."""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable

import pytest
from web3 import Web3
from web3.exceptions import Web3RPCError

from support import cells
from support.compose_projects import Project, eventually, quorumkit

pytestmark = pytest.mark.compose


@pytest.fixture
def project(new_project: Callable[[str], Project]) -> Project:
    project = new_project("private")
    spec = {
        "name": project.name,
        "runtime": "compose",
        "nodes": {"validators": 1, "observers": 2},
        "genesis": {"free_gas": False},
        "transaction_manager": {},
        "rpc": {"api_keys": True},
    }
    project.path.mkdir()
    (project.path / "quorumkit.yaml").write_text(json.dumps(spec))
    project.up()
    project.on_node("permissions enable")
    return project


def connect(project: Project, number: int, path: str = "") -> Web3:
    """Connects to a node with a new API key."""
    words = f"api-key add app{len(path)} --node node{number} --rights read,sign,private --json"
    headers = {"Authorization": f"Bearer {project.on_node(words).json['key']}", "Content-Type": "application/json"}
    url = project.record(number).endpoints.rpc_url + path
    return Web3(Web3.HTTPProvider(url, request_kwargs={"headers": headers}))


def send(w3: Web3, **fields: str) -> str:
    """Sends a transaction from the node's account, and returns the address of the contract that it created."""
    sent = w3.eth.send_transaction({"from": w3.eth.accounts[0], **fields})
    receipt = w3.eth.wait_for_transaction_receipt(sent)
    assert receipt["status"] == 1, receipt
    return receipt["contractAddress"]


def wait_for_value(w3: Web3, contract: str, value: int) -> None:
    def has_value() -> bool:
        try:
            return int.from_bytes(w3.eth.get_storage_at(contract, 0)) == value
        except (Web3RPCError, OSError):  # the node is starting or catching up
            return False

    eventually(has_value, f"the value {value}")


def test_contract_follows_its_parties_and_returns_after_lost_stores(project: Project) -> None:
    private_url, second, third = connect(project, 1, "/private/node2"), connect(project, 2), connect(project, 3)
    contract = send(private_url, data=cells.CREATION)
    send(private_url, to=contract, data=cells.call("write", 7))
    wait_for_value(second, contract, 7)
    assert third.eth.get_code(contract) == b""

    project.on_node("private add-party node3", contract)
    wait_for_value(third, contract, 7)

    project.on_node("node stop node3")
    shutil.rmtree(project.node(3) / "data/private")
    for file in project.node(3).glob("tm/payloads.sqlite*"):
        file.unlink()
    project.on_node("node start node3")
    wait_for_value(third, contract, 7)

    project.on_node("private remove-party node3", contract)
    send(private_url, to=contract, data=cells.call("write", 1))
    wait_for_value(second, contract, cells.after_write(7, 1))
    wait_for_value(third, contract, 7)
    assert quorumkit("verify", project.path, "--json").json["private"]["ok"]
