"""A node is `syncing` until it knows all its private contracts."""

from __future__ import annotations

import asyncio
import contextlib
from pathlib import Path
from typing import Any

import pytest

from quorumkit.engines.base import ConsensusStatus
from quorumkit.engines.bft import private_status
from quorumkit.engines.node_files import record_of
from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import IpcRpc
from quorumkit.model.node_status import NodeStatus, State, lacks_private_details, without_private_details
from quorumkit.node.state import RunningState
from support.samples import planned, spec_of
from support.waiting import until


class FakeServer:
    """Connection to a JSON-RPC server that answers `quorumkit_privateStatus`."""

    def __init__(self) -> None:
        self.status = {"block": 1200, "head": 30000, "contracts": 0, "stopped": [], "syncing": True}
        self.ended = asyncio.Event()

    @property
    def is_open(self) -> bool:
        return not self.ended.is_set()

    async def closed(self) -> None:
        await self.ended.wait()

    async def connect(self, socket: Path, *, where: str) -> FakeServer:
        return self

    async def call(self, method: str) -> dict[str, Any]:
        if not self.is_open:
            raise RpcError("the connection is closed")
        return self.status

    async def close(self) -> None:
        pass


async def test_node_is_not_ready_while_it_rebuilds_its_private_state(monkeypatch: pytest.MonkeyPatch) -> None:
    server, network, status = FakeServer(), planned(spec_of(1)), NodeStatus("node1")
    monkeypatch.setattr(IpcRpc, "connect", server.connect)
    monkeypatch.setattr(private_status, "_PRIVATE_POLL", 3600)  # the end of the server must show without a poll

    def set_state(state: State, error: str | None) -> None:
        status.state, status.error = state, error

    state = RunningState(status, set_state)
    state.begin(record_of(network, network.node(1)))
    state.on_account_unlocked()
    state.on_consensus_status(ConsensusStatus(validates=True, validators=1))
    state.on_first_head(29999, "0x01")
    state.on_head(30000, "0x02")
    publishing = asyncio.create_task(private_status.publish_private_state(Path("rpc.ipc"), state))
    try:
        await until(lambda: status.error == "running private transactions: block 1,200 of 30,000")
        assert (status.state, status.ready) == ("syncing", False)
        server.status["block"] = 30000
        await until(lambda: status.error == "fetching private transactions from the other members")
        server.status["syncing"] = False
        await until(lambda: status.ready and status.error is None)
        server.ended.set()
        await until(lambda: (status.state, status.error) == ("syncing", "opening its private state"))
    finally:
        state.forget()
        publishing.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await publishing


def test_problems_of_groups_name_parties_only_to_the_operator() -> None:
    answer = {
        "held": [{"since": since, "text": f"seller sent it at {since}"} for since in (*range(8), 95)],
        "incidents": [{"id": "0x" + "ab" * 32, "kind": kind, "text": "seller"} for kind in ("rewritten", "left_out")],
        "failing": ["seller does not sign"],
        "notFinal": [{"outdated": [], "text": "signing"}, {"outdated": ["key"], "text": "seller must upgrade"}],
        "lacking": [{"name": "seller", "payloads": 1200, "since": 60}],
    }
    status = NodeStatus("node1", problems=[*private_status.group_problems(answer, now=100)])
    assert {each.code: each.text for each in status.problems} == {
        "group_held": "seller sent it at 4 (and 3 more)",
        "results_rewritten": "seller",
        "party_left_out": "seller",
        "hand_over_fails": "seller does not sign",
        "not_final": "seller must upgrade (and 1 more)",
        "payloads_lacking": "seller lacks 1,200 payloads since 1970-01-01 00:01:00 UTC",
    }
    hidden = without_private_details(status)
    assert (len(hidden.problems), lacks_private_details(hidden), lacks_private_details(status)) == (6, True, False)
    assert not any(word in str(hidden.to_json()) for word in ("seller", "abab"))
    assert not [*private_status.group_problems({}, now=100)]
