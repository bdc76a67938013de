"""A dashboard on a fake network and a fake chain."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator

import pytest

from quorumkit.dashboard import nodes
from quorumkit.dashboard.live import LiveNetwork
from quorumkit.dashboard.server import watching_here
from quorumkit.ethereum.abi import Interfaces
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.network import Node
from quorumkit.model.node_status import NodeStatus
from support.branching_chain import BranchingChain, hash_of
from support.fake_platform import FakeNetwork
from support.waiting import until


class ChainPlatform(FakeNetwork):
    """A fake network whose running nodes are at the head, or as far back as `behind` says."""

    chain: BranchingChain
    behind: dict[str, int]

    def _status(self, node: Node) -> NodeStatus:
        status = super()._status(node)
        if status.started:
            status.block = self.chain.height - self.behind.get(node.name, 0)
            status.block_hash = hash_of(status.block, self.chain.branches[status.block])
        return status

    def notify(self) -> None:
        """Notifies watchers of the chain's current head."""
        self.put({})


class Fixture:
    """The fake network, chain and settings of a dashboard test."""

    def __init__(
        self, directory: NetworkDirectory, monkeypatch: pytest.MonkeyPatch, *, height: int = 5, token: str | None = None
    ) -> None:
        self.directory = directory
        self.chain = BranchingChain(height)
        self.platform = ChainPlatform(directory.load(), running=True)
        self.platform.chain, self.platform.behind = self.chain, {}
        self.platform.clients = dict.fromkeys(self.platform.states, self.chain.client)
        self.interfaces = Interfaces()
        self.token = token
        self.platform.replace_all(monkeypatch)
        monkeypatch.setattr(nodes, "RETRY_DELAY", 0.01)
        monkeypatch.setattr(nodes, "STOPPED_RETRY_DELAY", 0.01)
        monkeypatch.setattr(nodes, "VOTES_INTERVAL", 0.01)

    @contextlib.asynccontextmanager
    async def watching(self) -> AsyncIterator[LiveNetwork]:
        """Follows the network, and enters the block once the newest block is known."""
        watching = watching_here(self.directory, self.interfaces, self.token)
        async with asyncio.timeout(30), watching.following():
            await until(lambda: watching.blocks.newest is not None)
            yield watching
