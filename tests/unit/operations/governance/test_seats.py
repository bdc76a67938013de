"""All commands count only the validators that sign now, also if old blocks have the signatures of others."""

from __future__ import annotations

import asyncio
from collections import Counter
from dataclasses import replace
from unittest.mock import AsyncMock

import pytest

from quorumkit.engines.bft.governance import validators_client
from quorumkit.engines.bft.keys import VALIDATOR, validator_address
from quorumkit.model.seats import Seats
from quorumkit.operations.checks.readiness import check_readiness
from quorumkit.operations.governance.validators import load_seats
from support.operators import on_chain

ONE_ABSENT = "4 validators, 3 running; blocks need 3, so 0 may fail"


@pytest.fixture
def idle(monkeypatch, capsys, tmp_path):
    """Four validators, all of which have signed the last blocks."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("QUORUMKIT_NODE_DIR", raising=False)
    world = on_chain(monkeypatch, capsys, tmp_path, validators=4)
    keys = [validator_address(each.identity.further_keys[VALIDATOR]) for each in world.chain.records.values()]

    async def who_signed(comet, blocks):
        signed = Counter(dict.fromkeys(keys, blocks))
        return signed, signed, blocks

    monkeypatch.setattr(validators_client, "_who_signed", who_signed)
    return world


def assert_that_none_may_fail(world, operator):
    assert ONE_ABSENT in world.run(operator, "validators")
    shown = world.run(operator, "validators --json")
    assert (shown["may_fail"], [each["node"] for each in shown["validators"] if not each["running"]]) == (0, ["node4"])
    nodes = world.nodes_of(operator)
    finding = asyncio.run(check_readiness(nodes, asyncio.run(nodes.status())))[0]
    assert (finding.verdict, finding.text) == ("note", f"{ONE_ABSENT}; not signing: node4")
    assert "Blocks stop: 2 of 4" in asyncio.run(load_seats(nodes)).stop_warning(["node1"])
    assert "2 other validators run, but blocks would need 3" in world.run(operator, "members expel node3", code=1)


@pytest.mark.parametrize("operator", [None, "node1"])
def test_validator_that_is_down_does_not_count(idle, operator):
    assert "4 running; blocks need 3, so 1 may fail" in idle.run(operator, "validators")
    idle.stopped.add("node4")
    assert_that_none_may_fail(idle, operator)


def test_validator_that_is_far_behind_does_not_count(idle):
    idle.chain.behind["node4"] = 500
    assert_that_none_may_fail(idle, "node1")


@pytest.mark.parametrize("operator", [None, "node4"])
def test_own_node_with_an_outdated_key_does_not_count(idle, operator):
    plan = idle.platform.plan
    identity = plan.nodes[3].identity
    restored = replace(plan.nodes[3], identity=replace(identity, further_keys={VALIDATOR: "01" * 32}))
    idle.platform.plan = replace(plan, nodes=(*plan.nodes[:3], restored, *plan.nodes[4:]))
    shown = idle.run(operator, "validators")
    assert ONE_ABSENT in shown
    assert "outdated key" in shown


@pytest.mark.parametrize(("age", "running"), [(2, 4), (50, 3)])
def test_validator_that_answers_must_have_signed_unless_it_is_new(idle, monkeypatch, age, running):
    chain, who_signed = idle.chain, validators_client._who_signed
    chain.evm.number = 100

    async def without_node4(comet, blocks):
        signed, _, _ = await who_signed(comet, blocks)
        del signed[validator_address(chain.records["node4"].identity.further_keys[VALIDATOR])]
        return signed, signed, blocks

    monkeypatch.setattr(validators_client, "_who_signed", without_node4)
    monkeypatch.setattr(validators_client, "_since", AsyncMock(return_value={chain.accounts["node4"]: 100 - age}))
    assert idle.run("node1", "validators --json")["running"] == running


def test_validator_without_a_consensus_connection_does_not_count(idle):
    nodes = idle.nodes_of("node1")
    (status,) = asyncio.run(nodes.status())
    status.absent_validators = (idle.chain.accounts["node4"],)
    nodes.status = AsyncMock(return_value=[status])
    assert asyncio.run(load_seats(nodes)).absent == {"node4"}


def test_changes_of_seats():
    seats = Seats("bft", frozenset("abcd"), frozenset("abc"))
    assert (seats.spare, seats.tolerated, seats.absent) == (0, 1, {"d"})
    assert seats.starting("de").running == {*"abcd"}
    assert not seats.adding("e").makes_blocks
    assert seats.adding("e").starting("e").makes_blocks
    assert seats.removing("d").makes_blocks
    assert not seats.removing("a").makes_blocks
    assert seats.stop_warning("d") is None
    assert seats.stopping("a").stop_warning("b") is None, "blocks have stopped already"
    assert str(seats.stopping("a")) == "4 validators, 2 running; blocks need 3, so none are made"
