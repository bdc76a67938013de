"""Four members with one node each decide together, and expel the one that founded the network."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from support import cells
from support.members import NAMES, four_members, own_status, send, waiting_for
from support.networks import RunningNetwork, eventually

pytestmark = pytest.mark.network


@pytest.fixture
def members(bft, tmp_path: Path) -> Iterator[list[RunningNetwork]]:
    with four_members(tmp_path) as found:
        yield found


def test_members_vote_at_different_times_and_expel_their_founder(members: list[RunningNetwork]) -> None:
    bank, insurer, carrier, auditor = members
    contract = send(bank, [carrier, auditor], data=cells.CREATION)["contractAddress"]
    eventually(lambda: insurer.on_node("permissions", "--json").json["contract"], "the rules contract, before any vote")
    bank.on_node("permissions enable", *(word for name in NAMES for word in ("--allow", name)))
    assert "insurer: validator as of block" in bank.on_node("validators add insurer").out
    assert "votes approve add-carrier" in bank.on_node("validators add carrier", code=3).out
    decision = waiting_for(insurer, "add-carrier")
    assert "a decision waits for you: make carrier a validator" in insurer.run("status").out
    insurer.on_node("votes approve", decision)

    assert "it is the only admin" in insurer.on_node("members expel bank", code=3).err
    decision = waiting_for(carrier, "expel-bank")
    auditor.down()  # it learns of the decision from the chain
    assert "passed: expel bank" in carrier.on_node("votes approve", decision, code=3).out  # a party is away
    auditor.up()
    auditor.on_node("votes approve", waiting_for(auditor, "drop-bank"), code=3)
    carrier.on_node("votes approve", waiting_for(carrier, "parties-"))
    send(auditor, [carrier], to=contract, data=cells.call("write", 1))

    assert [each["member"] for each in auditor.on_node("validators", "--json").json["validators"]] in (
        ["insurer", "carrier"],
        ["carrier", "insurer"],
    )

    def roles() -> dict[str, list[str]]:
        return {each["node"]: each["roles"] for each in carrier.on_node("permissions", "--json").json["accounts"]}

    eventually(lambda: "bank" not in roles(), "the founder has no role", pause=0.5)
    assert sum("admin" in each for each in roles().values()) == 1
    for member in members[1:]:
        assert member.on_node("members list", "--json").json["members"][0]["expelled"]
    assert "is final" in auditor.on_node("members allow bank", code=2).err
    eventually(lambda: own_status(bank).get("figures", {}).get("layer_peers") == {"geth": 0, "cometbft": 0}, "no peers")
    send(auditor, [carrier], to=contract, data=cells.call("write", 2))
    assert (own_status(bank)["block"] or 0) < auditor.height(4)
