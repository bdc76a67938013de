"""The node's methods for the rules, and the transactions that they send."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from quorumkit.engines.bft.bridge.grant import GRANT_REQUEST
from quorumkit.engines.bft.governance import rules_client
from quorumkit.engines.bft.rules import rules_contract
from quorumkit.engines.node_files import record_of
from quorumkit.errors import NodeError, WaitTimeoutError
from quorumkit.model.rules import EXPELLED
from quorumkit.node.rules import rules_methods
from support import rules_network
from support.rules_network import RulesNetwork
from support.samples import planned, spec_of

pytestmark = pytest.mark.virtual_time

DEPLOYER = rules_contract.deployment(1337).sender
USERS = [f"0x{number:040x}" for number in range(0xA001, 0xA001 + 50)]


@pytest.fixture
def network(monkeypatch):
    return RulesNetwork(monkeypatch, validators=1, observers=1)


def change(network, action, *arguments, name="node1"):
    return network.call(name, "node_change_rules", name, action, arguments)


async def test_rules_without_the_contract(network):
    state = await network.call("node2", "node_rules", "node2")
    assert (state["deployed"], state["fork"], state["parameters"], state["roles"]) == (False, "osaka", {}, {})
    assert (state["account"], state["validators"]) == (network.accounts["node2"], [network.accounts["node1"]])


async def test_deployment_pays_only_what_its_sender_lacks_and_happens_once(network):
    network.balances[DEPLOYER] = 10**17
    assert await change(network, "deploy") == await change(network, "deploy")
    assert [(call["to"], int(call["value"], 16)) for call in network.sent] == [(DEPLOYER, 65 * 10**16)]
    assert network.is_deployed


async def test_deployment_names_what_prevents_it(network):
    network.balances[network.accounts["node1"]] = 0
    network.earlier_release.add("node2")
    with pytest.raises(NodeError, match="node2: the release lacks the grant"):
        await change(network, "deploy")
    network.change("node1", gas_price=1)
    with pytest.raises(NodeError, match="cannot pay for a vote") as refusal:
        await change(network, "deploy")
    assert network.accounts["node1"] in refusal.value.hint.lower()
    network.gas_limit = 10_000_000
    with pytest.raises(NodeError, match="needs a block gas limit of 15,000,000"):
        await change(network, "deploy")


async def test_member_with_an_earlier_release_cannot_prevent_the_grant_for_its_expulsion(
    network, tmp_path, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    request = tmp_path / "node1" / GRANT_REQUEST
    request.parent.mkdir(parents=True)
    network.balances[network.accounts["node1"]] = 0
    network.earlier_release.add("node2")
    new_block = network.new_block

    def propose():
        if request.exists():
            network.balances[DEPLOYER] = rules_contract.DEPLOYMENT_COST
        new_block()

    monkeypatch.setattr(network, "new_block", propose)
    await change(network, "deploy", f"{EXPELLED}2")
    assert network.is_deployed


async def test_refusals_come_before_any_transaction(network):
    network.is_deployed = True
    with pytest.raises(NodeError, match="node2: this node is no validator"):
        await change(network, "vote", "gasLimit", 10**8, name="node2")
    with pytest.raises(NodeError, match="this node's account is no admin"):
        await change(network, "grant", USERS[:1], ["send"])
    with pytest.raises(NodeError, match="the rules contract refused: InvalidValue"):
        await change(network, "vote", "permissions", 1)
    network.change("node1", public=True)
    with pytest.raises(NodeError, match="its account is locked"):
        await change(network, "touch")
    assert network.sent == []


@pytest.mark.parametrize(
    ("fork_time", "gas_limit", "gas"),
    [(None, 10**9, 2**24), (1, 10**9, 21_600_000 + 400_000), (1, 3 * 10**7, 15 * 10**6)],
)
async def test_gas_of_a_call_fits_the_fork_and_a_free_block(network, fork_time, gas_limit, gas):
    network.is_deployed, network.fork_time, network.gas_limit = True, fork_time, gas_limit
    await change(network, "voteToEnable", USERS[:1], USERS)
    assert int(network.sent[0]["gas"], 16) == gas


async def test_failed_and_missing_transactions_are_reported(network, monkeypatch):
    network.is_deployed, network.gas_limit = True, 50_000
    with pytest.raises(NodeError, match="the transaction 0x0 failed"):
        await change(network, "vote", "gasLimit", 10**8)
    monkeypatch.setattr(rules_network._Geth, "eth_getTransactionReceipt", lambda *_: None)
    monkeypatch.setattr(rules_client, "_BLOCK_TIMEOUT", 0.01)
    with pytest.raises(WaitTimeoutError, match="in no block"):
        await change(network, "touch")


async def test_node_reports_the_fork_support_of_its_peers(network):
    network.earlier_release = {"node1"}
    assert await network.call("node2", "node_fork_support", "node2") == [
        {"node": "node2", "validator": None, "has_fork": True, "behind": None},
        {"node": "node1", "validator": network.accounts["node1"], "has_fork": False, "behind": 0},
    ]


async def test_clique_node_has_no_rules():
    plan = planned(spec_of())
    methods = rules_methods(lambda _: SimpleNamespace(record=record_of(plan, plan.node(1))))
    with pytest.raises(NodeError, match="consensus kind clique cannot change"):
        await methods["node_rules"]("node1")
