"""Real GoQuorum nodes that share nothing: each makes its keys, its transaction manager's too, and all agree over HTTP.

Needs a GoQuorum 24.4.1 binary in QUORUMKIT_GOQUORUM.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from quorumkit.ethereum.contracts import storage_contract
from support.goquorum import GOQUORUM, needs_goquorum
from support.isolated_nodes import IsolatedNetwork, IsolatedNode
from support.networks import TIMEOUT, RunningNetwork, destroy, eventually, quorumkit

pytestmark = [
    pytest.mark.network,
    needs_goquorum,
]


@pytest.fixture
def party(tmp_path: Path) -> Iterator[Callable[..., IsolatedNetwork]]:
    made: list[IsolatedNetwork] = []

    def make(total: int, **more: str) -> IsolatedNetwork:
        made.append(IsolatedNetwork(tmp_path, total, **{"engine": "goquorum", "engine-binary": str(GOQUORUM), **more}))
        return made[-1]

    yield make
    for each in made:
        for node in each.everyone:
            node.stop()


@pytest.mark.parametrize("consensus", ["qbft", "ibft", "raft", "clique"])
def test_only_parties_read_a_private_contract(tmp_path: Path, consensus: str) -> None:
    network = RunningNetwork(tmp_path / "bank")
    try:
        up = quorumkit(
            *("up", network.path, "-n", "4", "--exchange", "--engine", "goquorum", "--consensus", consensus),
            *("--engine-binary", str(GOQUORUM), "--timeout", str(int(TIMEOUT)), "--json", "--verify"),
        )
        assert up.code == 0, up.err
        verified = up.json["verify"]
        assert verified["ok"] is True
        assert verified["private"]["reads"] == {"node1": 42, "node2": 42, "node3": None, "node4": None}
        keys = {(network.node(number) / "tm/tm.pub").read_text() for number in range(1, 5)}
        assert len(keys) == 4
        network.down()
        assert network.run("up", "--json", "--verify").json["verify"]["private"]["ok"] is True
    finally:
        destroy(network.path)


def private(sender: IsolatedNode, *parties: IsolatedNode) -> tuple[str, str]:
    """Creates a private `storage` from `sender` for `parties`, and returns its address and block."""
    transaction = {
        "from": sender.record.identity.account,
        "gas": hex(300_000),
        "data": storage_contract().deploy_data(42),
        "privateFrom": sender.record.identity.tm_key,
        "privateFor": [party.record.identity.tm_key for party in parties],
    }
    sent = sender.ask("eth_sendTransaction", transaction)
    receipt = eventually(lambda: sender.ask("eth_getTransactionReceipt", sent), "the private contract", pause=0.2)
    return receipt["contractAddress"], receipt["blockNumber"]


def read(node: IsolatedNode, contract: tuple[str, str]) -> Any:
    address, block = contract
    eventually(lambda: int(node.ask("eth_blockNumber"), 16) >= int(block, 16), "the block", pause=0.2)
    answer = node.ask("eth_call", {"to": address, "data": storage_contract().get_data()}, "latest")
    return None if answer == "0x" else int(answer, 16)


def test_late_and_replaced_nodes_become_parties_without_restarts(party: Callable[..., IsolatedNetwork]) -> None:
    here = party(4)
    here.form()
    started = {node.path: (node.client.pid, node.record.node.enode) for node in here.nodes}
    late = here.add(IsolatedNode(here, 5))
    here.write_hosts(*here.nodes, late)
    late.start()
    eventually(late.runs, "the latecomer runs", pause=0.2)
    one, two, three, four = here.nodes
    contract = eventually(lambda: attempt(one, late), "node1 knows the latecomer's key", pause=0.5)
    assert read(one, contract) == 42
    assert read(late, contract) == 42
    assert read(two, contract) is None
    backwards = eventually(lambda: attempt(late, three), "the latecomer sends, too", pause=0.5)
    assert read(three, backwards) == 42
    assert read(one, backwards) is None

    four.stop()
    shutil.rmtree(four.path)
    new = here.add(IsolatedNode(here, 4, "node4-new-disk"))
    new.start()
    eventually(lambda: "quorumkit node replace" in new.readyz()[1], "it names the remedy")
    assert here.replace("node4", *here.nodes[:3]) == [False, False, True]
    eventually(new.runs, "the new identity runs", timeout=2 * TIMEOUT, pause=0.2)
    contract = eventually(lambda: attempt(two, new), "node2 knows the new key", pause=0.5)
    assert read(new, contract) == 42
    assert {node.path: (node.client.pid, node.record.node.enode) for node in here.nodes[:3]} == {
        node.path: started[node.path] for node in here.nodes[:3]
    }


def attempt(sender: IsolatedNode, receiver: IsolatedNode) -> tuple[str, str] | None:
    """Returns a private contract, or None while the sender's manager does not know the receiver's key."""
    try:
        return private(sender, receiver)
    except Exception as error:
        assert "no transaction manager of this network has" in str(error), error
        return None


def test_raft_leader_admits_late_and_replaced_nodes(party: Callable[..., IsolatedNetwork]) -> None:
    here = party(3, consensus="raft")
    here.form()
    one, two, three = here.nodes
    late = here.add(IsolatedNode(here, 4))
    here.write_hosts(*here.nodes, late)
    late.start()
    eventually(late.runs, "the latecomer runs", timeout=2 * TIMEOUT, pause=0.2)
    here.verify(one, two, three, late)
    contract = eventually(lambda: attempt(one, late), "node1 knows the latecomer's key", pause=0.5)
    assert read(late, contract) == 42
    roles = {member["nodeId"]: member["role"] for member in one.ask("raft_cluster")}
    assert roles[late.record.identity.enode_key] == "learner"
    late.stop()
    late.start()  # it is a member now, and needs no admission
    eventually(late.runs, "the latecomer runs again", timeout=2 * TIMEOUT, pause=0.2)

    three.stop()
    shutil.rmtree(three.path)
    new = here.add(IsolatedNode(here, 3, "node3-new-disk"))
    new.start()
    eventually(lambda: "quorumkit node replace" in new.readyz()[1], "it names the remedy")
    assert here.replace("node3", one, two) == [False, True]
    eventually(new.runs, "the new identity runs", timeout=2 * TIMEOUT, pause=0.2)
    here.verify(one, two, new, late)
