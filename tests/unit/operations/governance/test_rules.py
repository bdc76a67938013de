"""Votes on the gas limit and the fork, from the operation through the node's methods to the contract."""

from __future__ import annotations

import pytest

from quorumkit.errors import NodeError, NotRunningError, UsageError, WaitTimeoutError
from quorumkit.model.rules import GAS_LIMIT, Change
from quorumkit.operations.governance import rules
from quorumkit.operations.governance.rules import blocks_until, set_fork, set_rule
from quorumkit.util.reporting import silent
from support.rules_network import RulesNetwork

pytestmark = pytest.mark.usefixtures("in_tmp_path")

DAY = 86_400


@pytest.fixture
def network(monkeypatch):
    return RulesNetwork(monkeypatch, validators=4, observers=1)


@pytest.mark.parametrize("target", [10**9, 10**9 + 1, 2 * 10**9, 5 * 10**8, 4 * 10**7])
def test_estimate_matches_the_steps_of_geth(target):
    limit, blocks = 10**9, 0
    while limit != target:
        step = limit // 1024 - 1  # core/block_validator.go, CalcGasLimit
        limit, blocks = min(limit + step, target) if limit < target else max(limit - step, target), blocks + 1
    assert blocks_until(10**9, target) == pytest.approx(blocks, abs=1)


async def test_exactly_a_majority_votes_and_only_once(network):
    outcome = await set_rule(network.voters(), Change(GAS_LIMIT, 2 * 10**9), silent)
    assert (outcome.passed, outcome.voted) == (True, ["node1", "node2", "node3"])
    assert (outcome.state.voted_gas_limit, outcome.state.votes) == (2 * 10**9, [])
    sent = len(network.sent)
    again = await set_rule(network.voters(), Change(GAS_LIMIT, 2 * 10**9), silent)
    assert (again.passed, again.voted, len(network.sent)) == (True, [], sent)


async def test_gas_limit_is_refused_out_of_range_or_without_all_nodes(network):
    with pytest.raises(UsageError, match="is not between"):
        await set_rule(network.voters(), Change(GAS_LIMIT, 21_000), silent)
    network.stopped = {"node5"}
    with pytest.raises(NodeError, match="node5 may not support gasLimit: node5 does not run"):
        await set_rule(network.voters(), Change(GAS_LIMIT, 10**8), silent)
    network.stopped = {*network.accounts}
    with pytest.raises(NotRunningError, match="no node reports the rules"):
        await set_rule(network.voters(), Change(GAS_LIMIT, 10**8), silent)
    assert network.sent == []


async def test_observer_alone_cannot_vote(network):
    with pytest.raises(NodeError, match="no running node here has a vote on whether to set the gas limit"):
        await set_rule(network.voters("node5"), Change(GAS_LIMIT, 10**8), silent)


@pytest.mark.parametrize("makes_empty_blocks", [True, False])
async def test_fork_without_a_time_has_begun_when_the_command_ends(network, makes_empty_blocks):
    network.makes_empty_blocks, began = makes_empty_blocks, network.now
    outcome = await set_fork(network.voters(), None, silent)
    assert (outcome.passed, outcome.state.fork, outcome.state.fork_time) == (True, "amsterdam", None)
    assert 5 * 8 < network.fork_time - began <= network.now - began < 60
    sent = len(network.sent)
    assert (await set_fork(network.voters(), int(network.now) + DAY, silent)).voted == []
    assert len(network.sent) == sent


async def test_large_network_forks_within_two_minutes(monkeypatch):
    network = RulesNetwork(monkeypatch, validators=13)
    began = network.now
    assert (await set_fork(network.voters(), None, silent)).state.fork == "amsterdam"
    assert network.now - began < 120


async def test_time_of_the_fork_can_move_until_it_has_begun(network):
    for at in (int(network.now) + DAY, int(network.now) + 2 * DAY):
        outcome = await set_fork(network.voters(), at, silent)
        assert (outcome.state.fork, outcome.state.fork_time, outcome.state.client_fork_time) == ("osaka", at, at)
    assert (await set_fork(network.voters(), at, silent)).voted == []
    assert (await set_fork(network.voters(), None, silent)).state.fork == "amsterdam"


async def test_repeated_command_waits_for_the_near_time_that_is_decided(network):
    at = int(network.now) + 40
    await set_fork(network.voters(), at, silent)
    outcome = await set_fork(network.voters(), None, silent)
    assert (outcome.voted, outcome.state.fork, network.fork_time) == ([], "amsterdam", at)


async def test_operators_vote_one_after_the_other(network):
    with pytest.raises(UsageError, match="needs the votes of 3 validators, and 2 can vote here"):
        await set_fork(network.voters("node1", "node2"), None, silent)
    at = int(network.now) + DAY
    assert not (await set_fork(network.voters("node1", "node2"), at, silent)).passed
    second = await set_fork(network.voters("node3"), None, silent)  # joins the open vote
    assert (second.passed, second.state.fork_time) == (True, at)
    assert (await set_fork(network.voters("node4"), None, silent)).voted == []


@pytest.mark.parametrize(
    ("reachable", "outdated"), [((), "node2"), ((), "node5"), (("node1",), "node4")], ids=["own", "observer", "foreign"]
)
async def test_fork_is_refused_while_a_release_lacks_it(network, reachable, outdated):
    network.earlier_release = {outdated}
    with pytest.raises(NodeError, match=f"^{outdated}: the release or the client lacks amsterdam"):
        await set_fork(network.voters(*reachable), int(network.now) + DAY, silent)
    assert network.sent == []


async def test_fork_is_refused_while_a_client_lacks_it(network):
    network.change("node3", engine=network.records["node3"].engine.model_copy(update={"version": "1.17.10"}))
    with pytest.raises(NodeError, match=r"^node3: the release or the client lacks"):
        await set_fork(network.voters(), None, silent)


async def test_observer_of_another_operator_cannot_prevent_the_fork(network):
    network.earlier_release = {"node5"}
    assert (await set_fork(network.voters("node1", "node2", "node3"), None, silent)).passed


async def test_fewer_than_a_third_of_the_validators_may_be_away(network):
    network.stopped = {"node1", "node2"}
    with pytest.raises(NodeError, match="only 2 of 4 validators"):
        await set_fork(network.voters(), None, silent)
    network.stopped = {"node1", "node5"}
    assert (await set_fork(network.voters(), None, silent)).voted == ["node2", "node3", "node4"]


async def test_times_that_would_have_no_effect_are_errors(network):
    with pytest.raises(UsageError, match="is over, or less than 10 s away"):
        await set_fork(network.voters(), int(network.now) + 9, silent)
    network.genesis_forks["bpo1Time"] = 1_900_000_000
    with pytest.raises(NodeError, match="cannot begin before bpo1, which the genesis sets to 2030-03-17T17:46:40Z"):
        await set_fork(network.voters(), None, silent)
    del network.genesis_forks["bpo1Time"]
    network.seconds_per_block = 30
    with pytest.raises(NodeError, match=r"the votes passed after .* and so have no effect"):
        await set_fork(network.voters(), int(network.now) + 20, silent)


async def test_node_that_does_not_restart_ends_the_wait(network, monkeypatch):
    network.never_restarting = {"node2"}
    for name in ("_RESTART_TIMEOUT", "RESTART_TURN", "_VOTING_BLOCKS"):
        monkeypatch.setattr(rules, name, 0)
    with pytest.raises(WaitTimeoutError, match="not all nodes have followed"):
        await set_fork(network.voters(), int(network.now) + DAY, silent)
