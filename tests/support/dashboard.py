"""A dashboard on a network whose nodes run nowhere, and on a chain that tests make."""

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
    """Its running nodes are at the head of the chain, or where `behind` has them."""

    chain: BranchingChain
    behind: dict[str, int]

    def _status(self, node: Node) -> NodeStatus:
        status = super()._status(node)
        if status.started:
            status.block = self.chain.height - self.behind.get(node.name, 0)
            status.block_hash = hash_of(status.block, self.chain.branches[status.block])
        return status

    def tell(self) -> None:
        """Whoever watches sees where the chain is now."""
        self.put({})


class Fixture:
    """What a test of the dashboard has."""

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
        """Once it knows the newest block."""
        watching = watching_here(self.directory, self.interfaces, self.token)
        async with asyncio.timeout(30), watching.following():
            await until(lambda: watching.blocks.newest is not None)
            yield watching
