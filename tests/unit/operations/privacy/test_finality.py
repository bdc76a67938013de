"""The decision to void, on fake nodes."""

from __future__ import annotations

import time
from copy import deepcopy
from functools import partial

import pytest

from quorumkit.errors import NodeError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.operations.network import load_network
from quorumkit.operations.privacy import private
from quorumkit.operations.privacy.finality import VoidMotion, void_motions
from quorumkit.util.reporting import silent
from support.fake_parties import FakeParties

pytestmark = pytest.mark.virtual_time

VOIDED = "the parties have voted to go on without this transaction"


@pytest.mark.parametrize(
    ("reason", "is_record"), [(VOIDED, False), ("execution reverted", False), (None, False), (None, True)]
)
async def test_vote_passes_only_if_the_transaction_was_voided(tmp_path, monkeypatch, reason, is_record):
    bank = FakeParties(tmp_path, monkeypatch)
    *own, other = keys = [bank.keys["node1"], bank.keys["node2"], bank.add_member("node5")]
    hold = {"id": "0x" + "ab" * 32, "parties": keys, "transaction": "0xcd", "sender": other, "block": 7, "count": 2}
    hold |= {"since": time.time(), "cause": "payload", "canVoid": True, "approved": [], "missing": [*keys]}
    hold |= {"notAsked": [bank.add_member("node6")], "further": ["0xef"], "isRecord": is_record}

    def vote(key, _, approves):
        hold["missing" if approves else "approved"].remove(key)
        hold["approved" if approves else "missing"].append(key)

    for name in ("node1", "node2"):
        bank.nodes[name].answers |= {
            "quorumkit_privateStatus": lambda: {"held": [deepcopy(hold)] if hold["missing"] else []},
            "quorumkit_voidPrivate": partial(vote, bank.keys[name]),
            "eth_getTransactionReceipt": {"reason": reason},
        }
    async with load_network(NetworkDirectory(tmp_path)).connections() as clients:
        assert not await void_motions(clients)
        hold["since"] -= 60
        [motion] = await void_motions(clients)
        assert motion.decision(motion.last_tally()).waits_for == ("node1", "node2")
        await motion.approve_all(silent)
        assert sorted(hold["approved"]) == sorted(own)
        assert "0xcd of node5 and 1 more" in motion.subject
        assert "it also voids 0xef" in motion.subject
        assert "node6 has a new key and is not asked" in motion.warnings[-1]
        await motion.decline(await motion.tally())
        assert not hold["approved"]
        vote(other, None, True)
        if is_record:  # the wait ends although votes are missing
            missing, hold["missing"] = hold["missing"], []
            with pytest.raises(NodeError, match="no longer waits"):
                await motion.tally()
            hold["missing"] = missing
        if reason == VOIDED or is_record:
            await motion.approve_all(silent)
            assert (await motion.tally()).passed
        else:
            with pytest.raises(NodeError, match="nothing was voided"):
                await motion.approve_all(silent)


@pytest.mark.parametrize(
    ("served", "start"),
    [
        ([False, True], "this undoes a result that your node has served, and the group's results from block 7 on"),
        ([False, False], "this undoes no result that your node has served"),
        ([False, None], "if a payload was lost after it had run"),
    ],
)
def test_void_says_what_it_undoes_on_any_node_and_who_is_not_asked(served, start):
    hold = {
        "id": "0xab",
        "parties": ["key"],
        "transaction": "0xcd",
        "sender": "key",
        "block": 7,
        "count": 1,
        "since": 0,
    }
    holds = {f"node{number}": hold | {"absent": ["key"], "hasServed": each} for number, each in enumerate(served, 1)}
    effect, absent = VoidMotion(None, holds, {"key": private.Party("key", "bank", "denied")}).warnings
    assert effect.startswith(start)
    assert absent.startswith("bank (denied) is not asked, so it may keep other results")


async def test_change_of_parties_names_the_hold_that_it_waits_for(tmp_path, monkeypatch):
    bank = FakeParties(tmp_path, monkeypatch)
    monkeypatch.setattr(private, "HELD_SECONDS", 0.01)
    bank.when_approved = "approved"
    change = bank.propose("node1", {"contracts": [bank.deploy("node1")], "add": [bank.keys["node2"]]})
    holds = [
        {"parties": [bank.keys[name] for name in names], "cause": cause, "since": 0, "text": text}
        for names, cause, text in [
            (["node1", "node3"], "payload", "another group"),
            (["node1", "node2"], "state", "the hand-over itself"),
            (["node1"], "payload", "a lost payload"),
        ]
    ]
    for node in bank.nodes.values():
        node.answers["quorumkit_privateStatus"] = {"held": holds}
    async with load_network(NetworkDirectory(tmp_path)).connections() as clients:
        motion = private.PartyMotion(clients, change["address"], map(private.Party, change["voters"]))
        with pytest.raises(NodeError, match="when this has ended: a lost payload"):
            await motion.approve_all()
