"""Comparing the parties' versions, in exports that GoQuorum 24.4.1 wrote."""

from __future__ import annotations

import json

import pytest

from quorumkit.errors import UsageError
from quorumkit.migration.contracts import contracts_in
from quorumkit.migration.plan import plan_contracts
from support.migration import EXPORTS

CONTRACTS = json.loads((EXPORTS / "contracts.json").read_text())
PAIR, DISPUTED = CONTRACTS["pair"], CONTRACTS["disputed"]
KEYS = {name: (EXPORTS / f"{name}.pub").read_text() for name in ("node1", "node2", "node3")}


@pytest.fixture
def exports():
    return {name: contracts_in(EXPORTS / f"{name}.state") for name in KEYS}


def result(plan, address):
    return next(each for each in plan.results if each.address == address)


def test_only_contracts_with_equal_versions_move(exports):
    plan = plan_contracts(exports, KEYS, {}, ())

    assert plan.moving.keys() == {CONTRACTS[name] for name in ("pair", "factory", "factory2", "child", "child2")}
    assert result(plan, CONTRACTS["child2"]).parties == ("node2", "node3")
    versions = result(plan, DISPUTED).versions
    assert versions["node1"] == versions["node2"] != versions["node3"]


@pytest.mark.parametrize(("node", "value"), [("node1", 6), ("node3", 5)])
def test_chosen_version_moves_to_all_parties(exports, node, value):
    contract = plan_contracts(exports, KEYS, {DISPUTED: node}, ()).moving[DISPUTED]

    assert [stored for _, stored in contract.storage()] == [value]
    assert contract.parties == tuple(sorted(KEYS.values()))


def test_recipient_without_the_contract_is_a_difference(exports):
    del exports["node2"][PAIR]

    found = result(plan_contracts(exports, KEYS, {}, ()), PAIR)

    assert (found.status, found.versions["node2"]) == ("differs", None)


def test_removed_node_is_no_party(exports):
    del exports["node2"]

    plan = plan_contracts(exports, {name: KEYS[name] for name in exports}, {}, ())

    assert plan.moving[PAIR].parties == (KEYS["node1"],)
    assert (PAIR, "former_party") in [(finding.address, finding.kind) for finding in plan.findings]


@pytest.mark.parametrize(
    ("use", "leave", "reason"),
    [
        ({PAIR: "node3"}, (), "node3 does not have"),
        ({}, [CONTRACTS["public"]], "not a private contract"),
        ({PAIR: "node1"}, [PAIR], "cannot both"),
    ],
)
def test_impossible_choice_is_refused(exports, use, leave, reason):
    with pytest.raises(UsageError, match=reason):
        plan_contracts(exports, KEYS, use, leave)
