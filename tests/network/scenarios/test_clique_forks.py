"""Real Clique validators on branches of equal weight converge by themselves."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest

from quorumkit.engines.base import Binary
from quorumkit.ethereum.rpc import IpcRpc
from support.clique import CLIQUE
from support.goquorum import GOQUORUM, needs_goquorum
from support.networks import RunningNetwork, brought_up, eventually

pytestmark = [pytest.mark.network, pytest.mark.slow]


NODES = (1, 2, 3, 4)


def head(network: RunningNetwork, number: int) -> dict[str, Any]:
    block: dict[str, Any] = network.ask(number, "eth_getBlockByNumber", "latest", False)
    return block


class Halves:
    """Two halves of the validators, adjacent in turn order, and the connections between them."""

    def __init__(self, network: RunningNetwork) -> None:
        self.network = network
        self.status = network.status()
        accounts = {self.status[f"node{number}"]["account"].lower(): number for number in NODES}
        turns = [accounts[signer] for signer in sorted(network.ask(1, "clique_getSigners"))]
        self.halves = turns[:2], turns[2:]

    def cut(self) -> None:
        self._call_all("admin_removeTrustedPeer", "admin_removePeer")

    def join(self) -> None:
        self._call_all("admin_addTrustedPeer", "admin_addPeer")

    def _call_all(self, *methods: str) -> None:
        """Calls both sides of each connection at once, because the next block comes in a second."""

        async def call_node(number: int, others: list[int]) -> None:
            async with await IpcRpc.connect(self.network.node(number) / "data/geth.ipc") as rpc:
                for method in methods:
                    for other in others:
                        await rpc.call(method, self.status[f"node{other}"]["enode"])

        async def everyone() -> None:
            one, other = self.halves
            pairs = [(number, theirs) for ours, theirs in ((one, other), (other, one)) for number in ours]
            await asyncio.gather(*(call_node(number, theirs) for number, theirs in pairs))

        asyncio.run(everyone())

    def can_part_evenly(self) -> bool:
        """Returns whether all blocks were in turn and the halves would continue with equal weight: one half seals one
        block in turn (weight 2), the other two blocks out of turn (weight 1 each)."""
        top = self.network.height()
        blocks = [self.network.ask(1, "eth_getBlockByNumber", hex(n), False) for n in range(max(1, top - 3), top + 1)]
        return top % 2 == 0 and top > 4 and all(block["difficulty"] == "0x2" for block in blocks)

    def stand_still(self, height: int) -> bool:
        """Returns whether each half has sealed all that it can seal alone: one block or two."""
        return sorted({int(head(self.network, number)["number"], 16) for number in NODES}) == [height + 1, height + 2]


def pay_oneself(network: RunningNetwork, number: int, account: str) -> str:
    return str(network.ask(number, "eth_sendTransaction", {"from": account, "to": account, "gas": hex(21_000)}))


@pytest.mark.parametrize("engine", ["geth", pytest.param("goquorum", marks=needs_goquorum)])
def test_equal_branches_converge_and_lose_no_transaction(tmp_path: Path, geth: Binary, engine: str) -> None:
    arguments = (
        list(CLIQUE)
        if engine == "geth"
        else [
            "--engine",
            "goquorum",
            "--consensus",
            "clique",
            "--engine-binary",
            str(GOQUORUM),
        ]
    )
    with brought_up(tmp_path / "bank", "-n", "4", *arguments) as network:
        halves = Halves(network)
        eventually(halves.can_part_evenly, "all turns are kept", pause=0.02)
        halves.cut()
        height = network.height() // 2 * 2
        accounts = {number: halves.status[f"node{number}"]["account"] for number in NODES}
        sent = [pay_oneself(network, number, account) for number, account in accounts.items()]
        eventually(lambda: halves.stand_still(height), "both halves have sealed what they can alone")
        heads = [head(network, number) for number in NODES]
        assert len({block["totalDifficulty"] for block in heads}) == 1
        numbers = {block["hash"]: int(block["number"], 16) for block in heads}
        assert len(numbers) == 2

        halves.join()
        eventually(lambda: all(network.height(number) > height + 6 for number in NODES), "blocks on all nodes")
        # The smaller hash wins, unless a half makes another block before it hears of the other half.
        for number in NODES:
            kept = [name for name, height_ in numbers.items() if network.block_hash(number, height_) == name]
            assert len(kept) == 1
            assert kept == [name for name, height_ in numbers.items() if network.block_hash(1, height_) == name]
        eventually(lambda: all(network.ask(1, "eth_getTransactionReceipt", each) for each in sent), "all transactions")
        eventually(network.complete, "all run, and are connected")
        assert not list(network.path.glob("nodes/*/data/own-branch.rlp"))
