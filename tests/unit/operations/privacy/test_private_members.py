"""Private contracts of a node that is removed, replaced or denied, on fake nodes."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from quorumkit.errors import NodeError, UsageError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.operations.checks.check import private_blocked
from quorumkit.operations.membership.members import check_new_names
from quorumkit.operations.privacy import private_members
from quorumkit.operations.privacy.private import add_party, remove_party
from quorumkit.operations.privacy.private_members import affected_contracts, update_parties
from quorumkit.platforms.handle import Connections
from quorumkit.util.reporting import silent
from support.fake_parties import FakeParties
from support.fake_rpc import refusal

pytestmark = pytest.mark.virtual_time


@pytest.fixture
def bank(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeParties:
    return FakeParties(tmp_path, monkeypatch)


async def test_contracts_of_a_stopped_node_are_found_at_the_other_parties(bank: FakeParties) -> None:
    shared, _ = bank.deploy("node1", "node2"), bank.deploy("node1", "node3")
    bank.platform.put({"node2": "stopped", "node4": "stopped"})
    affected, notes = await affected_contracts(bank.platform.open(), "node2"), []
    affected.announce("deny", notes.append)
    assert (affected.addresses, affected.has_former_key) == ((shared,), False)
    assert "quorumkit private remove-party node2 --all" in notes[0]
    assert notes[1].startswith("if node2 is honest, void no transaction")
    assert notes[2:] == ["further private contracts may be affected: node4: cannot be reached"]


async def test_denial_names_a_change_that_would_end_without_the_node(bank: FakeParties) -> None:
    bank.when_approved = "approved"
    change = bank.propose("node2", {"contracts": [bank.deploy("node2")], "add": [bank.keys["node1"]]})["address"]
    bank.vote("node1", change, True)
    for name, count in (("node2", 1), ("node3", 0)):
        notes = []
        (await affected_contracts(bank.platform.open(), name)).announce("deny", notes.append)
        assert sum(f"the approved change {change} now ends without" in note for note in notes) == count


async def test_contracts_are_unknown_if_no_node_answers(bank: FakeParties) -> None:
    bank.deploy("node1", "node2")
    bank.platform.clients.clear()
    affected = await affected_contracts(bank.platform.open(), "node2")
    assert (affected.contracts, len(affected.unreachable)) == ((), 1)


async def test_new_key_takes_the_places_of_the_former_key(bank: FakeParties) -> None:
    old = bank.add_member("node2", former=True)
    first, second = bank.deploy("node1", old), bank.deploy("node3", old)
    assert (await affected_contracts(bank.platform.open(), "node2")).has_former_key
    updates = await update_parties(bank.platform.open(), "node2", silent)
    assert (updates.complete, len(updates.changes)) == (True, 2)
    assert (bank.parties_of(first), bank.parties_of(second)) == (["node1", "node2"], ["node2", "node3"])
    again = await update_parties(bank.platform.open(), "node2", silent)
    assert again.to_json() == {"complete": True, "changes": [], "failures": ()}


async def test_removed_node_leaves_its_contracts(bank: FakeParties) -> None:
    contract = bank.deploy("node1", "node2", bank.add_member("node5", former=True))
    assert (await update_parties(bank.platform.open(), "node5", silent)).complete
    assert bank.parties_of(contract) == ["node1", "node2"]


async def test_contract_that_cannot_change_does_not_stop_the_others(bank: FakeParties) -> None:
    old = bank.add_member("node5", former=True)
    stuck, free = bank.deploy("node1", "node3", old), bank.deploy("node1", old)
    bank.platform.put({"node3": "stopped"})
    updates = await update_parties(bank.platform.open(), "node5", silent)
    assert not updates.complete
    assert updates.failures == (
        f"node3 must approve the change of {stuck}, but: node3: cannot be reached",
        "not checked: node3: cannot be reached",
    )
    assert (bank.parties_of(stuck), bank.parties_of(free)) == (["node1", "node3", "node5"], ["node1"])


async def test_refused_vote_is_a_failure_of_the_update(bank: FakeParties) -> None:
    bank.deploy("node1", bank.add_member("node2", former=True))
    bank.nodes["node2"].answers["quorumkit_votePartyChange"] = refusal("node2: disk full")
    assert (await update_parties(bank.platform.open(), "node2", silent)).failures == ("node2: disk full",)


async def test_nothing_changes_while_the_old_key_is_a_member(
    bank: FakeParties, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(private_members, "_MEMBERS_TIMEOUT", 0.01)
    bank.deploy("node1", bank.add_member("node2"))
    updates = await update_parties(bank.platform.open(), "node2", silent)
    assert (updates.failures, bank.changes) == (("the other nodes still know node2 by its old key",), {})


async def test_new_node_does_not_get_the_name_of_a_former_party(bank: FakeParties, tmp_path: Path) -> None:
    bank.deploy("node1", bank.add_member("node5", former=True))
    await check_new_names(NetworkDirectory(tmp_path), ["node6"])
    with pytest.raises(NodeError, match="an earlier node5 is still a party") as refused:
        await check_new_names(NetworkDirectory(tmp_path), ["node5"])
    assert "private remove-party node5 --all" in str(refused.value.hint)


async def test_functions_of_the_python_api_change_only_named_contracts(bank: FakeParties) -> None:
    contract = bank.deploy("node1", "node2")
    with pytest.raises(UsageError, match="no contract is named"):
        await remove_party(bank.platform.open(), "node2", [], silent)
    await add_party(bank.platform.open(), "node3", [contract], silent)
    await remove_party(bank.platform.open(), "node2", [contract], silent)
    assert bank.parties_of(contract) == ["node1", "node3"]


async def test_removal_names_the_contracts_that_join_another_group(bank: FakeParties) -> None:
    bank.found(66, "node1", "node2")
    merging, notes = bank.found(77, "node1", "node2", "node3"), []
    bank.found(88, "node3", "node4")
    (await affected_contracts(bank.platform.open(), "node3")).announce("remove", notes.append)
    assert notes[1:] == [f"another chain id for {merging}"]


async def test_check_finds_blocked_contracts_apart_from_those_of_verify(bank: FakeParties) -> None:
    bank.deploy("node1", "node2")
    assert await private_blocked(Connections(bank.nodes, nodes=bank.platform.open())) == []
    former = bank.add_member("node2", former=True)
    blocked, probe = bank.deploy("node1", former), bank.deploy("node1", former)
    bank.marked.add(probe)
    bank.states |= {("node1", blocked): "blocked", ("node1", probe): "blocked"}
    (found,) = await private_blocked(Connections(bank.nodes, nodes=bank.platform.open()))
    assert found.text.startswith(f"1 private contract ({blocked}) blocked by node2 (former key)")


async def test_new_key_and_removal_of_an_expelled_party_are_one_change(bank: FakeParties, monkeypatch) -> None:
    contract = bank.deploy("node1", bank.add_member("node2", former=True), bank.add_member("node4", former=True))
    nodes = bank.platform.open()
    monkeypatch.setattr(type(nodes), "members", [replace(each, expelled=each.ordinal == 4) for each in nodes.members])
    assert (await update_parties(nodes, "node2", silent)).complete
    assert bank.parties_of(contract) == ["node1", "node2"]
