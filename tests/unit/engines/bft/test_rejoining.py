"""A node that returns is ready only once it has what its peers have."""

import asyncio
import contextlib
import time
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from quorumkit.engines.base import ConsensusStatus
from quorumkit.engines.bft import rejoining
from quorumkit.engines.node_files import record_of
from quorumkit.model.node_status import NodeStatus
from quorumkit.node.state import RunningState
from quorumkit.util.tasks import background_tasks
from support.fake_rpc import FakeRpc
from support.samples import planned, spec_of

pytestmark = pytest.mark.virtual_time


class Returning:
    """A node at block 8, whose peers have block 10. Not every height has a block, so heights are 100 ahead."""

    def __init__(self, monkeypatch):
        self.status, network = NodeStatus("node1", expected_peers=3), planned(spec_of(4))
        self.heard, self.fetches = {"node2": 110, "node3": 0}, False
        self.geth, self.private = FakeRpc(eth_blockNumber="0x8"), {"block": 8}
        monkeypatch.setattr(rejoining, "heights_heard", AsyncMock(return_value=self.heard))
        monkeypatch.setattr(
            rejoining.IpcRpc, "connect", AsyncMock(return_value=FakeRpc(quorumkit_privateStatus=self.private))
        )
        monkeypatch.setattr(rejoining.CometRpc, "call", AsyncMock())
        monkeypatch.setattr(
            rejoining, "round_state", lambda _: Mock(height=100 + int(self.geth.answers["eth_blockNumber"], 16))
        )
        self.state = RunningState(self.status, lambda state, error: setattr(self.status, "state", state))
        self.state.begin(record_of(network, network.node(1)))
        self.rejoining = rejoining.Rejoining(Path(), self.state, lambda: self.fetches, Path("rpc.ipc"))

    def see_peers(self, count):
        self.rejoining.see_peers(count)
        self.state.on_peers(count)

    def reach(self, block):
        self.geth.answers["eth_blockNumber"], self.private["block"] = hex(block), block

    async def is_ready_after(self, seconds=1):
        for _ in range(seconds):
            self.state.on_head(8, "0x08")
            await asyncio.sleep(1)
        return self.status.ready


@contextlib.asynccontextmanager
async def returning(monkeypatch):
    node = Returning(monkeypatch)
    node.see_peers(0)
    node.state.on_account_unlocked()
    node.state.on_consensus_status(ConsensusStatus(validates=True, validators=4))
    node.state.on_first_head(7, "0x07")
    node.see_peers(2)
    async with background_tasks(node.rejoining.follow(node.geth)):
        yield node
    node.state.forget()


async def test_node_needs_the_blocks_their_private_results_and_their_payloads(monkeypatch):
    async with returning(monkeypatch) as node:
        assert not await node.is_ready_after()
        node.geth.answers["eth_blockNumber"] = "0xa"
        assert not await node.is_ready_after()
        node.private |= {"block": 10, "held": [{"since": time.time()}]}
        assert not await node.is_ready_after()
        node.private["held"] = [{"since": time.time() - 60}]  # a party withholds it, and the other groups go on
        assert await node.is_ready_after()


async def test_node_that_was_cut_off_catches_up_again(monkeypatch):
    async with returning(monkeypatch) as node:
        node.reach(10)
        assert await node.is_ready_after()
        node.heard["node2"] = 120
        assert await node.is_ready_after(), "a peer's claim does not take a node out of service"
        node.see_peers(0)
        node.see_peers(1)
        assert not node.status.ready and not await node.is_ready_after()
        node.reach(20)
        assert await node.is_ready_after()


async def test_false_height_delays_the_node_only_for_a_while(monkeypatch):
    async with returning(monkeypatch) as node:
        node.heard["node3"], node.fetches = 10**9, True
        assert not await node.is_ready_after(60)
        node.fetches = False
        assert not await node.is_ready_after(25)
        assert await node.is_ready_after(10)


async def test_private_transactions_may_take_any_time_unless_they_have_failed(monkeypatch):
    async with returning(monkeypatch) as node:
        node.geth.answers["eth_blockNumber"] = "0xa"
        assert not await node.is_ready_after(60)
        node.private["problem"] = "the transaction manager does not answer"
        assert await node.is_ready_after()
