"""Members that import at the same time finish by themselves, whatever one contract needs."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from unittest.mock import Mock

from quorumkit.errors import RpcError
from quorumkit.migration.agreement import Agreement
from quorumkit.migration.contracts import contracts_in
from quorumkit.util.reporting import silent
from support.fake_migration import FakeImporter, importer_of
from support.states import Account, address, write_export

STATE = {address(number): Account(nonce=1, code=b"\0", storage={0: number}) for number in range(1, 10)}
ODD = address(4)


def member(tmp_path, key, changes, state, *, parties=(), leave=()):
    write_export(tmp_path / key, state)
    wanted = {
        who: replace(each, parties=parties) for who, each in contracts_in(tmp_path / key).items() if who not in leave
    }
    node = FakeImporter(key, changes)
    node.members = {"A": "bank", "B": "insurer"}
    return Agreement(importer_of(node), wanted, leave, (), silent)


async def unmoved(agreement):
    return {each.address: each.status for each in await agreement.results() if each.status != "moved"}


async def test_contract_that_differs_holds_up_no_other(tmp_path):
    changes = []
    proposer = member(tmp_path, "A", changes, STATE, parties=("A", "B"))
    waiting = asyncio.create_task(proposer.run(60))
    other = member(tmp_path, "B", changes, STATE | {ODD: Account(nonce=2, code=b"\0")})

    await other.run(60)
    assert (await unmoved(other), await unmoved(proposer), waiting.done()) == (
        {ODD: "differs"},
        {ODD: "waiting"},
        False,
    )

    await member(tmp_path, "B", changes, STATE).run(60)
    await waiting
    assert await unmoved(proposer) == {}
    assert {change["state"] for change in changes} == {"done", "declined"}


async def test_proposer_stops_waiting_for_a_contract_that_a_party_leaves_behind(tmp_path):
    changes = []
    pair = {who: STATE[who] for who in (ODD, address(9))}
    proposer = member(tmp_path, "A", changes, pair, parties=("A", "B"))

    await asyncio.gather(proposer.run(60), member(tmp_path, "B", changes, pair, leave=[ODD]).run(60))

    assert await unmoved(proposer) == {ODD: "differs"}


async def test_party_that_cannot_be_reached_is_waited_for(tmp_path, monkeypatch):
    changes, refusal = [], RpcError("insurer cannot be reached")
    proposer = member(tmp_path, "A", changes, STATE, parties=("A", "B"))
    with monkeypatch.context() as patch:
        patch.setattr(FakeImporter, "quorumkit_proposePartyChange", Mock(side_effect=refusal))
        await proposer.run(0.01)
    assert {each.detail for each in await proposer.results()} == {"for this to end: insurer cannot be reached"}

    await asyncio.gather(proposer.run(60), member(tmp_path, "B", changes, STATE).run(60))
    assert await unmoved(proposer) == {}
