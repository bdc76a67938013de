"""A dashboard on a fake network and a fake chain."""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator, Mapping
from types import MappingProxyType
from typing import Any

import pytest

from quorumkit.dashboard import changes, view
from quorumkit.dashboard.live import LiveNetwork
from quorumkit.dashboard.server import watching_here
from quorumkit.ethereum.abi import Interfaces
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.network import Node
from quorumkit.model.node_status import NodeStatus
from support.branching_chain import BranchingChain, hash_of
from support.fake_platform import FakePlatform
from support.waiting import until


class ChainPlatform(FakePlatform):
    """A fake network whose running nodes are at the head, or as far back as `behind` says."""

    chain: BranchingChain
    behind: dict[str, int]
    is_private = False
    """Whether the nodes have transaction managers. The key of node1 is `key1`."""
    aliases: Mapping[str, str] = MappingProxyType({})
    running_figures: Mapping[str, Any] = MappingProxyType({})

    def _status(self, node: Node) -> NodeStatus:
        status = super()._status(node)
        status.aliases = dict(self.aliases)
        if self.is_private:
            status.tm_key = f"key{node.ordinal}"
        if status.started:
            status.figures = {**status.figures, **self.running_figures}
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
        monkeypatch.setattr(view, "RETRY_DELAY", 0.01)
        monkeypatch.setattr(view, "STOPPED_RETRY_DELAY", 0.01)
        monkeypatch.setattr(changes, "RELOAD_INTERVAL", 0.01)

    def own_chain(self, *names: str) -> BranchingChain:
        """Returns a chain with the same blocks and its own answers and receipts, which these nodes serve."""
        chain = BranchingChain()
        chain.branches, chain.transactions = self.chain.branches, self.chain.transactions
        chain.answers, chain.receipts = dict(self.chain.answers), dict(self.chain.receipts)
        self.platform.clients |= dict.fromkeys(names, chain.client)
        return chain

    @contextlib.asynccontextmanager
    async def watching(self) -> AsyncIterator[LiveNetwork]:
        """Follows the network, and enters the block once the newest block is known."""
        watching = watching_here(self.directory, self.interfaces, self.token)
        async with asyncio.timeout(30), watching.following():
            await until(lambda: watching.blocks.newest is not None)
            yield watching


def shown(watching: LiveNetwork) -> dict[str, Any]:
    """Returns the state that pages receive."""
    return dict(json.loads(watching.state()))


SENDER, CONTRACT = "0x" + "aa" * 20, "0x" + "cc" * 20


def transaction(number: int, data: str = "0x", to: str | None = CONTRACT) -> dict[str, Any]:
    """Returns a transaction of block 3, as in JSON-RPC."""
    return {
        "hash": hash_of(number, "d"),
        "from": SENDER,
        "to": to,
        "value": hex(10**18),
        "input": data,
        "nonce": "0x1",
        "gas": hex(50_000),
        "gasPrice": "0x0",
        "blockNumber": "0x3",
        "type": "0x2",
    }


def receipt(number: int, **fields: Any) -> dict[str, Any]:
    """Returns the receipt of `transaction(number)`."""
    plain = {"transactionHash": hash_of(number, "d"), "status": "0x1", "gasUsed": hex(30_000), "logs": []}
    return plain | {"contractAddress": None, "effectiveGasPrice": "0x0"} | fields
