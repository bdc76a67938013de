"""The seats in a node's roster are read on request."""

from __future__ import annotations

from types import SimpleNamespace

from quorumkit.engines.base import Validator, ValidatorSet
from quorumkit.errors import RpcError
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.problems import ProblemList
from quorumkit.node import seats
from quorumkit.node.roster import LiveRoster


async def test_client_is_asked_once_for_each_block_and_may_fail(monkeypatch) -> None:
    status, asked = NodeStatus("node1"), []
    roster = LiveRoster(status, ProblemList())

    async def validators_by(_):
        asked.append(status.block)
        if status.block == 8:
            raise RpcError("the client restarts")
        return ValidatorSet(7, (Validator("0xaa"),), (), 1).to_json()

    monkeypatch.setattr(seats, "validators_by", validators_by)
    monkeypatch.setattr(seats, "_MAX_AGE", 600)
    reader = seats.SeatReader(SimpleNamespace(status=status, roster=roster), timeout=10)
    await reader.refresh()
    assert roster.current.seats == ()
    for status.block in (7, 7, 8):
        await reader.refresh()
        assert (roster.block, [seat.account for seat in roster.current.seats]) == (7, ["0xaa"])
    assert asked == [7, 8]
