"""The rules, the roles and decoded votes on the dashboard."""

from __future__ import annotations

import pytest

from quorumkit.dashboard import decoding, rules
from quorumkit.dashboard.lookup import NothingFoundError
from quorumkit.dashboard.view import DirectoryView
from quorumkit.dashboard.votes import open_decisions
from quorumkit.engines.base import driver_of
from quorumkit.engines.bft.rules.rules_contract import address, call, encode_name
from quorumkit.model.rules import RulesState, RuleVote
from support.branching_chain import hash_of
from support.dashboard import SENDER, Fixture, receipt, shown, transaction
from support.waiting import until

ADMIN = "0x" + "ff" * 20


@pytest.fixture
def fixture(generated, monkeypatch):
    return Fixture(generated, monkeypatch)


@pytest.fixture
def contract(generated, monkeypatch):
    """Gives the fake network the contracts and some rules of bft. Returns the rules contract's address."""
    keeper, contract = driver_of("geth", "bft"), address(generated.read_spec().chain_id).lower()
    parameters, roles = {"permissions": 1, "amsterdam": 2000}, {SENDER: ["send"], ADMIN: ["admin"]}
    votes = [RuleVote(SENDER, "gasLimit", 10**8), RuleVote(ADMIN, "permissions", 1)]

    async def chain_rules(client, chain_id):
        return RulesState(contract, True, 5, "", [], [], parameters, roles, votes, "osaka", 10**9, time=1000)

    monkeypatch.setattr(keeper, "chain_rules", chain_rules)
    for module in (decoding, rules):
        monkeypatch.setattr(module, "rules_keeper", lambda about: keeper)
    decoding.network_contracts.cache_clear()
    yield contract
    decoding.network_contracts.cache_clear()


async def test_fork_and_roles_are_shown(fixture, contract):
    fixture.chain.answers |= {"eth_getBalance": "0x0", "eth_getTransactionCount": "0x1", "eth_getCode": "0x"}
    async with fixture.watching() as watching:
        await until(lambda: shown(watching)["rules"])
        found = shown(watching)["rules"]
        assert (found["fork"], found["next_fork_time"], found["permissions"]) == ("osaka", 2000, True)
        assert [row["address"] for row in (await watching.lookup.roles())["rows"]] == [ADMIN, SENDER]
        assert (await watching.lookup.address(SENDER))["roles"] == ["send"]
        assert (await watching.lookup.address("0x" + "12" * 20))["roles"] == []


async def test_only_a_call_of_the_rules_contract_is_shown_as_a_vote(fixture, contract):
    vote = call("vote", encode_name("gasLimit"), 10**9)
    fixture.chain.transactions[3] = [transaction(1, vote, to=contract), transaction(2, vote)]
    fixture.chain.receipts[hash_of(1, "d")] = receipt(1)
    async with fixture.watching() as watching:
        rows = (await watching.lookup.block("3"))["rows"]
        assert [(row["method"], row["meaning"]) for row in rows] == [
            ("vote", "A vote to set the gas limit to 1,000,000,000"),
            ("0x9ef1204c", None),
        ]


async def test_network_without_rules_has_no_roles(fixture):
    async with fixture.watching() as watching:
        assert shown(watching)["rules"] is None
        with pytest.raises(NothingFoundError, match="no account permissions"):
            await watching.lookup.roles()


async def test_viewer_who_is_no_operator_sees_the_votes_of_the_chain(fixture, contract):
    view = DirectoryView(fixture.directory, {"node1": "http://127.0.0.1:1"})
    votes = {"needed": 2, "pending": [{"candidate": "node4", "admits": False, "voters": ["node2"]}]}
    found = open_decisions(view, await view.decisions(), votes, await rules.load_rules(view, None))
    assert [(each["subject"], each["approved"]) for each in found] == [
        ("remove the validator node4", ["node2"]),
        ("set the gas limit to 100,000,000", [SENDER]),
    ]
