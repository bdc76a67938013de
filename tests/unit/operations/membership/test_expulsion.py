"""How nodes carry out an expulsion by themselves."""

from __future__ import annotations

import pytest

from quorumkit.engines.bft.governance import expulsions
from quorumkit.engines.bft.peers import peer_names_of
from quorumkit.errors import UsageError
from quorumkit.operations.governance.rules_votes import RuleMotion, current_rules, vote
from quorumkit.operations.membership.expulsion import check_expulsion
from quorumkit.util.reporting import silent
from support.fake_platform import FakePlatform
from support.rules_network import RulesNetwork
from support.samples import planned, spec_of


async def with_expelled_node3(monkeypatch):
    network = RulesNetwork(monkeypatch, validators=3)
    await vote(network.voters(), RuleMotion(network.voters(), "expelled3", int(network.accounts["node3"], 16)), silent)
    network.follow_expulsions()
    return network


async def test_validator_keeps_its_peers_until_consensus_no_longer_needs_it(monkeypatch):
    """Blocks need all of three validators, so an earlier refusal would halt the chain for good."""
    network = await with_expelled_node3(monkeypatch)
    await network.let_nodes_act()
    assert len((await current_rules(network.voters())).validators) == 2
    removed_in = network.evm.number
    while not network.platform.figures["node1"]["expelled"]:
        await network.let_nodes_act()
    assert network.evm.number == removed_in + 3


async def test_node_restarts_only_if_the_expelled_member_stays_connected(monkeypatch):
    network = await with_expelled_node3(monkeypatch)
    monkeypatch.setattr(expulsions, "RESTART_TURN", 0)
    record = network.records["node1"]
    ids = {name: each for each, name in peer_names_of(record).items()}
    network.expulsions["node1"].update_record(record.model_copy(update={"peers": record.peers[:1]}))
    network.connected = {ids["node2"]}
    for _ in range(6):
        await network.let_nodes_act()
    assert (network.platform.figures["node1"]["expelled"], network.restarted) == ([3], [])
    network.connected.add(ids["node3"])
    for _ in range(2):
        await network.let_nodes_act()
    assert network.restarted == ["node1"]


async def test_expelled_member_is_a_problem_for_as_long_as_it_is_connected(monkeypatch):
    network = await with_expelled_node3(monkeypatch)
    network.connected = {*peer_names_of(network.records["node1"])}
    while not network.platform.figures["node1"].get("expelled"):
        await network.let_nodes_act()
    assert [(each.code, each.member) for each in network.problems["node1"]] == [("still_connected", "node3")]
    network.connected = {*peer_names_of(network.records["node3"])}
    await network.let_nodes_act()
    assert network.problems["node1"] == []


async def test_clique_names_the_two_commands_that_it_has():
    with pytest.raises(UsageError) as refusal:
        await check_expulsion(FakePlatform(planned(spec_of(3))).open(), "node3", force=False)
    assert "validators remove node3" in refusal.value.hint
