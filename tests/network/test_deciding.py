"""Four members with one node each decide together, and expel the one that founded the network."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from quorumkit.errors import RpcError
from support import cells
from support.networks import RunningNetwork, destroy, eventually, quorumkit

pytestmark = pytest.mark.network

NAMES = ("bank", "insurer", "carrier", "auditor")


@pytest.fixture
def members(bft, tmp_path: Path) -> Iterator[list[RunningNetwork]]:
    paths = [tmp_path / name / "ledger" for name in NAMES]
    hosts = [f"127.{100 + os.getpid() % 100}.{os.getpid() // 100 % 250}.{number}" for number in range(11, 15)]
    with contextlib.ExitStack() as stack:
        for name, path, host in zip(NAMES, paths, hosts, strict=True):
            path.parent.mkdir()
            stack.callback(destroy, path)
            if name == NAMES[0]:
                started = quorumkit("up", path, "-n", "1", "--private", "--member", name, "--host", host)
            else:
                invitation = RunningNetwork(paths[0]).on_node("members invite", name, "--json").json["invitation"]
                started = quorumkit("join", path, "--invitation-file", "-", "--host", host, input=invitation)
            assert started.code == 0, started.err
        yield [*map(RunningNetwork, paths)]


def own_status(member: RunningNetwork) -> dict[str, Any]:
    (status,) = member.status().values()
    return status


def send(member: RunningNetwork, parties: list[RunningNetwork], **fields: str) -> dict[str, Any]:
    """Sends a private transaction, and returns its receipt."""
    own, keys = own_status(member), [own_status(party)["tm_key"] for party in parties]
    fields |= {"from": own["account"], "gas": cells.GAS}
    sent = member.ask(own["ordinal"], "eth_sendTransaction", fields | {"privateFor": keys})

    def look() -> Any:
        with contextlib.suppress(RpcError):  # geth is indexing transactions after its start
            return member.ask(own["ordinal"], "eth_getTransactionReceipt", sent)
        return None

    receipt: dict[str, Any] = eventually(look, "the receipt")
    assert receipt["status"] == "0x1", receipt
    return receipt


def waiting_for(member: RunningNetwork, start: str) -> str:
    """Waits until a decision whose id has that start waits for the member, and returns the id."""

    def look() -> str | None:
        decisions = member.on_node("votes", "--json").json["decisions"]
        return next((each["id"] for each in decisions if each["id"].startswith(start) and each["waits_for"]), None)

    return str(eventually(look, f"the decision {start}", pause=0.5))


def test_members_vote_at_different_times_and_expel_their_founder(members: list[RunningNetwork]) -> None:
    bank, insurer, carrier, auditor = members
    contract = send(bank, [carrier, auditor], data=cells.CREATION)["contractAddress"]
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
