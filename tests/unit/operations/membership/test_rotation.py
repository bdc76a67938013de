"""`quorumkit keys rotate` as members run it, with votes in the real contracts and nodes that only note their keys."""

from __future__ import annotations

from dataclasses import replace
from unittest.mock import AsyncMock

import pytest

from quorumkit.engines.bft.keys import VALIDATOR
from quorumkit.errors import NotRunningError
from quorumkit.model.rotation import Rotation
from quorumkit.operations.governance.voting import Decision
from quorumkit.operations.membership import hand_over, rotation
from quorumkit.operations.privacy.private import PartyChange
from quorumkit.operations.privacy.private_contracts import Contract, Overview, Party, Proposal
from quorumkit.operations.privacy.private_members import Affected, PartyUpdates
from support.operators import on_chain

NEW_ACCOUNT, NEW_KEY = "0x" + "ac" * 20, "4e" * 32


@pytest.fixture
def create(monkeypatch, capsys, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("QUORUMKIT_NODE_DIR", raising=False)
    monkeypatch.setattr(rotation, "write_network", lambda *_: None)

    def create(validators=4):
        world = on_chain(monkeypatch, capsys, tmp_path, validators=validators)
        world.keys = Keys(world)
        return world

    return create


class Keys:
    """The methods of node2's program for its keys."""

    def __init__(self, world):
        self._world, self._call = world, world.platform.call
        self.rotation, self.moved, self.has_exchange = None, [], True
        self.finished = None
        world.platform.call = self.call

    async def call(self, name, method, *params):
        if method == "node_has_exchange":
            return self.has_exchange
        if method == "node_finished_rotation":
            return self.finished and self.finished.to_json()
        if method == "node_rotation" and name != "node2":
            return None
        if not hasattr(self, method):
            return await self._call(name, method, *params)
        await getattr(self, method)(*params[1:])
        return self.rotation and self.rotation.to_json()

    async def node_rotation(self):
        chain = await self._call("node2", "node_validators", "node2")
        if self.rotation and self.rotation.key == "validator" and NEW_KEY in chain["keys"]["validators"]:
            await self.node_switch_keys()

    async def node_prepare_keys(self, key, stolen):
        old = self._world.chain.records["node2"].identity
        new = replace(old, further_keys={**old.further_keys, VALIDATOR: NEW_KEY})
        new = {
            "validator": new,
            "account": replace(new, account=NEW_ACCOUNT),
            "tm": old,
            "node": replace(old, enode_key="5e" * 64),
        }
        self.rotation = self.rotation or Rotation(key, stolen, old, new[key])

    async def node_switch_keys(self):
        self.rotation, chain = replace(self.rotation, stage="switched"), self._world.chain
        chain.change("node2", node=replace(chain.records["node2"].node, identity=self.rotation.new))

    async def node_move_ether(self, percent):
        self.moved.append(percent)

    async def node_end_rotation(self):
        self.finished = self.rotation if self.rotation.stage == "switched" else self.finished
        self.rotation = None


def approve(world, start):
    (name,) = [name for name in world.decisions("node1") if name.startswith(start)]
    world.run("node1", f"votes approve {name}", code=3)
    return world.run("node3", f"votes approve {name} --json")["subject"]


def test_validator_key_takes_one_vote(create):
    world = create()
    assert "votes approve key-node2-4e4e4e4e4e4e" in world.run("node2", "keys rotate --key validator", code=3)
    assert "node2 to get a new key, 1 of 3 votes" in world.run("node1", "validators")
    approve(world, "key-node2")
    assert "is in use already" in world.run("node2", "keys rotate --key validator --cancel", code=1)
    assert "has a new validator key" in world.run("node2", "keys rotate --key validator")
    assert (world.keys.rotation, world.decisions("node1")) == (None, {})


def test_change_waits_for_a_node_that_syncs_for_a_moment(create, monkeypatch):
    world, load, states = create(), rotation.load_validators, ["syncing"]

    async def syncs_once(*arguments, **options):
        overview = await load(*arguments, **options)
        return replace(overview, states={**overview.states, "node2": states.pop()}) if states else overview

    monkeypatch.setattr(rotation, "load_validators", syncs_once)
    assert "node2 is syncing; waiting" in world.run("node2", "keys rotate --key validator", code=3)


def test_votes_offers_to_continue_a_change_only_while_no_vote_on_it_is_open(create):
    world = create()
    world.run("node2", "keys rotate --key account", code=3)
    for start, code in (("add-acac", 3), ("remove-node2", 0)):
        assert "rotate-node2" not in world.decisions("node2")
        approve(world, start)
        assert "continue the change of node2's account key" in world.run("node2", "votes")
        world.run("node2", "votes approve rotate-node2", code=code)
    assert (world.keys.finished.new.account, world.decisions("node2")) == (NEW_ACCOUNT, {})


def test_key_that_its_validator_has_not_asked_for_is_not_approved(create):
    world = create()
    account = world.chain.accounts["node2"]
    assert "gets the key" in world.run("node4", f"node vote add {account} --key validator={NEW_KEY}")
    assert "node2 itself has not voted" in world.run("node1", "votes approve key-node2-4e4e4e4e4e4e", code=1)


def test_stolen_account_passes_on_its_ether_roles_and_seat(create):
    world, command = create(), "keys rotate --key account --stolen"
    world.run(None, "permissions enable")
    grant = f"permissions grant {NEW_ACCOUNT} --role deploy"
    assert f"ask node1 to run `{grant}`" in world.run("node2", command, code=3)
    assert world.keys.moved == [99]
    world.run("node1", grant)
    for start in ("add-acac", "remove-node2"):
        assert f"votes approve {start}" in world.run("node2", command, code=3)
        subject = approve(world, start)
    assert subject == "remove the validator node2's old account"
    assert "still has roles" in world.run("node2", command, code=3)
    assert (world.keys.moved[-1], world.keys.rotation.stage) == (100, "switched")
    world.run("node1", f"permissions revoke {world.chain.accounts['node2']}")
    assert world.run("node2", f"{command} --json")["new"]["account"] == NEW_ACCOUNT


def test_cancelled_change_leaves_no_vote(create):
    world = create()
    world.run("node2", "keys rotate --key validator", code=3)
    assert world.run("node2", "keys rotate --key validator --cancel --json")["cancelled"]
    assert (world.keys.rotation, world.decisions("node1")) == (None, {})
    assert "no change of it was open" in world.run("node2", "keys rotate --key validator --cancel")


def test_forgotten_change_does_not_pass_for_a_new_one(create):
    world, command = create(), "keys rotate --key validator"
    world.run("node2", command, code=3)
    approve(world, "key-node2")
    world.keys.rotation = replace(world.keys.rotation, began=86400)
    assert "the thief may have its new key too" in world.run("node2", f"{command} --stolen --dry-run", code=1)
    assert "only finishes the change that began on 1970-01-02" in world.run("node2", command)


def test_cancelled_account_is_named_as_it_may_have_ether(create):
    world = create()
    world.run("node2", "keys rotate --key account --stolen", code=3)
    assert f"{NEW_ACCOUNT} keeps any ether" in world.run("node2", "keys rotate --key account --cancel")


def test_node_that_could_not_reach_its_peers_with_a_new_key_keeps_the_old_one(create):
    world = create(validators=2)
    assert "is one of only 2" in world.run("node2", "keys rotate --key node --stolen", code=1)
    world.keys.has_exchange = False
    assert "in the network's directory" in world.run("node2", "keys rotate --key node", code=2)
    assert world.keys.rotation is None


def test_node_key_needs_no_vote(create):
    world = create(validators=2)
    assert "blocks pause while node2 restarts" in world.run(None, "keys rotate node2 --key node --dry-run")
    assert "has a new node key" in world.run(None, "keys rotate node2 --key node")
    assert world.chain.sent == []


def test_repeated_command_keeps_the_new_key_unless_it_is_stolen_or_the_user_insists(create):
    world, command = create(), "keys rotate node2 --key node"
    world.run(None, command)
    first = world.keys.finished
    assert "keeps it; --again replaces it" in world.run(None, command)
    assert world.run(None, f"{command} --json")["complete"]
    assert world.keys.finished is first
    assert "has a new node key" in world.run(None, f"{command} --again")
    assert "has a new node key" in world.run(None, f"{command} --stolen")
    assert "keeps it" in world.run(None, f"{command} --stolen")


def test_tm_key_is_finished_when_the_parties_have_approved(create, monkeypatch):
    world, contract = create(), "0x" + "c0" * 20
    parties = Party("own", "node2", "member"), Party("other", "node3", "member")
    change = PartyChange((contract,), parties, parties, parties[1:], "0x" + "ab" * 20)
    results = [PartyUpdates(failures=("node3 is away",)), PartyUpdates((change,)), PartyUpdates()]
    decision = Decision("parties-abababababab", "parties", "change", False, 2, ("node2",), (), ("node3",), ())
    affected = Affected("node2", (Contract(contract, parties, (), "active", {}),))
    monkeypatch.setattr(rotation, "_NEWS_WAIT", 0)
    monkeypatch.setattr(rotation, "can_change_parties", lambda _: True)
    monkeypatch.setattr(rotation, "affected_contracts", AsyncMock(return_value=affected))
    monkeypatch.setattr(hand_over, "update_parties", AsyncMock(side_effect=results))
    monkeypatch.setattr(rotation, "_party_decisions", AsyncMock(return_value=[decision]))
    monkeypatch.setattr(rotation, "private_status", AsyncMock(side_effect=NotRunningError("no answer")))
    assert "on their way to its TM key: no answer" in world.run(None, "keys rotate node2 --key tm", code=1)
    assert "on their way to its TM key: no answer" in world.run(None, "keys rotate node2 --key tm --stolen --dry-run")
    held = [{"cause": "state", "text": "the contracts are on their way"}]
    monkeypatch.setattr(rotation, "private_status", AsyncMock(return_value={"held": held, "failing": ["it fails"]}))
    assert "are on their way" in world.run(None, "keys rotate node2 --key tm", code=1)
    assert "are on their way" in world.run(None, "keys rotate node2 --key tm --stolen --dry-run")
    held.clear()
    assert "without its check: it fails" in world.run(None, "keys rotate node2 --key tm --dry-run")
    assert "is approved by node3" in world.run(None, "keys rotate node2 --key tm --dry-run")
    assert "still have the old key: node3 is away" in world.run(None, "keys rotate node2 --key tm", code=3)
    assert "votes approve parties-abababababab" in world.run(None, "keys rotate node2 --key tm", code=3)
    waiting = world.keys.rotation
    assert "has a new tm key" in world.run(None, "keys rotate node2 --key tm")
    world.keys.rotation = waiting
    assert "the parties can still approve it" in world.run(None, "keys rotate node2 --key tm --cancel")
    assert world.keys.rotation is None


def test_change_after_a_restore_is_open_until_the_contracts_of_the_lost_key_are_back(create, monkeypatch):
    world = create()
    record = world.chain.records["node2"]
    world.chain.change("node2", node=replace(record.node, identity=replace(record.identity, tm_key="kept")))
    lost, other = Party("lost"), Party("key", "node3", "member")
    shared, alone = Contract("0x01", (lost, other), (), "left", {}), Contract("0x02", (lost,), (), "left", {})
    contracts, proposals = {"0x01": shared, "0x02": alone}, {}
    loss = {"first": 5, "last": 9, "keptKeys": ["kept"], "lostKeys": ["lost"]}
    decision = Decision("parties-abababababab", "parties", "give it back", False, 2, ("node3",), (), ("node2",), ())
    monkeypatch.setattr(rotation, "can_change_parties", lambda _: True)
    monkeypatch.setattr(rotation, "private_status", AsyncMock(return_value={"lostBlocks": [loss]}))
    monkeypatch.setattr(rotation, "list_contracts", AsyncMock(return_value=Overview(contracts, proposals, {}, {})))
    monkeypatch.setattr(rotation, "_party_decisions", AsyncMock(return_value=[decision]))
    command = "keys rotate node2 --key tm --again"

    shown = world.run(None, command, code=3)
    assert "no party can write to 1 private contract (0x01)" in shown
    assert "`votes approve hand-over-node2`" in shown
    proposals["offer"] = Proposal("0x" + "ab" * 20, ("0x01",), (), (), (), "open")
    assert "votes approve parties-abababababab" in world.run(None, command, code=3)
    del contracts["0x01"]
    assert "has a new tm key" in world.run(None, command)

    contracts["0x01"], loss["keptKeys"] = shared, ["older"]  # a contract that never came back holds up no later change
    assert "has a new tm key" in world.run(None, command)


@pytest.mark.parametrize(
    ("validators", "options", "code", "reason"),
    [
        (1, "node1 --key validator", 1, "the only validator cannot change its key"),
        (2, "node2 --key account", 1, "blocks need 3 running validators, not 2"),
        (3, "node2 --key account", 1, "could not leave a set of four"),
        (2, "--key node", 2, "which node?"),
        (2, "node2 --key tm", 2, "has no private transactions"),
    ],
)
def test_change_that_cannot_succeed_is_refused_before_a_key_exists(create, validators, options, code, reason):
    world = create(validators)
    assert reason in world.run(None, f"keys rotate {options}", code=code)
    assert world.keys.rotation is None
