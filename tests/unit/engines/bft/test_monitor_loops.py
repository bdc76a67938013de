"""The reports of a `bft` node's monitor. The parts that it only starts are idle here."""

import asyncio
import contextlib
from unittest import mock  # pytest would unwrap a global `call` until the memory is full
from unittest.mock import AsyncMock, Mock

import pytest

from quorumkit.engines.bft import monitor
from quorumkit.errors import RpcError
from quorumkit.model.node_status import PRIVATE_SYNCING
from quorumkit.util.tasks import background_tasks
from support.fake_rpc import FakeRpc
from support.waiting import until

LOOPS = (
    *("follow_heads", "follow_peers", "follow_other_chains", "keep_gas_price_zero"),
    *("publish_stuck_transactions", "publish_open_votes", "publish_private_state"),
)
PARTS = (
    *("PeerUpdater", "PeerDialer", "Progress", "Rejoining"),
    *("Expulsions", "VersionWatch", "MarkerAccounts", "PartyWatch"),
)


async def forever(*_):
    await asyncio.Event().wait()


class Monitored:
    def __init__(self, directory, monkeypatch):
        self.comet_works = asyncio.Event()
        loops = dict.fromkeys(("maintain", "follow", "follow_chain", "follow_peers"), forever)
        for name in LOOPS:
            monkeypatch.setattr(monitor, name, AsyncMock(side_effect=forever))
        for name in PARTS:
            monkeypatch.setattr(monitor, name, Mock(return_value=Mock(is_known=self.comet_works, **loops)))
        for name in ("_ACCOUNT_POLL", "_POOL_POLL", "_SEATS_PAUSE"):
            monkeypatch.setattr(monitor, name, 0.001)
        self.read = AsyncMock(side_effect=RpcError("geth still fetches the state"))
        monkeypatch.setattr(monitor.GovernanceReader, "latest", self.read)
        monkeypatch.setattr(monitor, "double_vote_problems", lambda *_: [])
        self.record = Mock(chain_id=7, tm=None, public=False, free_gas=False, engine_profile=Mock(ipc="rpc.ipc"))
        self.record.identity.account = "0xAb"
        self.report = Mock(head="0x2", wait_for_head=asyncio.sleep)
        self.geth = FakeRpc(txpool_status={"pending": "0x10", "queued": "0x1"}, eth_accounts=["0xaB"])
        self.geth.is_open = True
        self.monitor = monitor.BftMonitor(directory, self.record, self.report)

    @contextlib.asynccontextmanager
    async def running(self):
        async with background_tasks(self.monitor.run(self.geth)) as (task,):
            await self.some_rounds()
            yield
            await self.some_rounds()
            assert not task.done()

    async def some_rounds(self):
        before = self.read.await_count
        await until(lambda: self.read.await_count >= before + 3)

    def published(self, name):
        return [each.args[1] for each in self.report.publish.call_args_list if each.args[0] == name]


@pytest.fixture
def node(tmp_path, monkeypatch):
    return Monitored(tmp_path, monkeypatch)


@pytest.mark.parametrize("public", [False, True])
async def test_account_is_open_once_cometbft_works_and_geth_lists_it(node, public):
    node.record.public, opened = public, node.report.on_account_unlocked
    async with node.running():
        assert not opened.called
        node.geth.answers["eth_accounts"] = accounts = []
        node.comet_works.set()
        await node.some_rounds()
        assert opened.called == public, "a public node has no account to wait for"
        accounts.append("0xaB")
        await until(lambda: opened.called)


async def test_only_the_seats_at_the_nodes_head_are_reported(node):
    async with node.running():
        node.read.side_effect, node.read.return_value = None, Mock(block_hash="0x3", seats={"0xab": "key"})
        await node.some_rounds()
        assert not node.report.on_seats.called
        node.report.head = "0x3"
    node.report.on_seats.assert_called_with({"0xab": "key"})


async def test_figures_of_the_pool_the_peers_and_the_blocks(node, monkeypatch):
    monkeypatch.setattr(monitor, "time", Mock(monotonic=Mock(side_effect=[10.0, 11.5])))
    async with node.running():
        monitor.follow_peers.call_args.args[1](3)
        monitor.PeerDialer.call_args.kwargs["on_peers"](2)
        heads = monitor.follow_heads.call_args.args[1]
        heads.on_first_head(1, "0x1")
        heads.on_head(2, "0x2")
        heads.on_head(3, "0x3")
    assert node.published("pooled_transactions")[-1] == {"pending": 16, "queued": 1}
    assert node.report.on_peers.call_args_list == [mock.call(0), mock.call(2)], (
        "a peer counts only if both clients have it"
    )
    assert node.published("block_interval_seconds") == [1.5]
    assert (monitor.publish_private_state.called, monitor.keep_gas_price_zero.called) == (False, False)


async def test_returning_peer_of_geth_makes_the_node_look_at_those_of_cometbft(node):
    async with node.running():
        for count in (2, 2, 3):
            monitor.follow_peers.call_args.args[1](count)
    assert monitor.PeerDialer.return_value.look_soon.call_count == 2


async def test_new_connection_to_geth_does_not_report_the_private_state_as_opening_again(node):
    node.record.tm = Mock()
    for _ in range(2):
        async with node.running():
            assert node.published(PRIVATE_SYNCING) == [monitor.OPENING]
    assert monitor.publish_private_state.call_count == 2
