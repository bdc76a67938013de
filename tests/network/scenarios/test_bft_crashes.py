"""Each part of a node is killed at each consensus call, on all nodes at once. Decided blocks survive."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
import random
import signal
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from eth_account import Account

from quorumkit.engines.base import Binary
from quorumkit.engines.bft.bridge.application import Application
from quorumkit.errors import QuorumkitError, RpcError
from support.bft_geth import CHAIN_ID
from support.bft_network import BftNetwork, BftNode
from support.waiting import until

pytestmark = [pytest.mark.network, pytest.mark.slow]

CALLS = ("info", "prepare_proposal", "process_proposal", "finalize_block", "commit")
PARTS = ("geth", "bridge", "cometbft", "all")
WAYS = [(part, call, after) for part, call, after in itertools.product(PARTS, CALLS, (False, True))]


class CrashingNode:
    """A node that kills one of its parts before or after a given CometBFT call.

    Like the node program, it restarts all parts when one exits.
    """

    def __init__(self, node: BftNode) -> None:
        self.node = node
        self.starts = 0
        self.failures: list[str] = []
        self._armed: tuple[str, str, bool] | None = None
        self._stuck = False
        kept = self

        class Struck(Application):
            @property
            def handlers(self) -> dict[str, Any]:
                return {call: kept.around(call, answer) for call, answer in super().handlers.items()}

        node.application = Struck

    @property
    def struck(self) -> bool:
        return self._armed is None

    async def arm(self, part: str, call: str, *, after: bool) -> None:
        self._armed = (part, call, after)
        if call == "info":  # CometBFT calls it at its start
            await self.node.kill()

    def around(self, call: str, answer: Any) -> Any:
        async def answered(request: Any) -> Any:
            await self._strike(call, after=False)
            given = await answer(request)
            await self._strike(call, after=True)
            return given

        return answered

    async def _strike(self, call: str, *, after: bool) -> None:
        if self._armed is None or self._armed[1:] != (call, after):
            return
        part, self._armed = self._armed[0], None
        if part in {"geth", "all"}:
            self.node.geth.kill()
        if part in {"cometbft", "all"}:
            self.node.kill_cometbft()
        if part in {"bridge", "all"}:
            self._stuck = True
            await asyncio.Event().wait()  # block forever

    async def _ended(self) -> bool:
        return self._stuck or not self.node.is_whole

    async def keep(self) -> None:
        while True:
            await until(self._ended, what="a part ends", timeout=600)
            if (failure := self.node.failure) is not None:
                self.failures.append(str(failure))
            self.node.kill_cometbft()  # SIGKILL, because CometBFT stops slowly when its application does not answer
            await self.node.end_bridge()
            await asyncio.to_thread(self.node.geth.kill, signal.SIGTERM)
            self._stuck = False
            self.starts += 1
            with contextlib.suppress(QuorumkitError):
                await self.node.start()


@contextlib.asynccontextmanager
async def kept(network: BftNetwork) -> AsyncIterator[list[CrashingNode]]:
    nodes = [CrashingNode(node) for node in network.nodes]
    async with network:
        keeping = [asyncio.create_task(node.keep()) for node in nodes]
        try:
            yield nodes
        finally:
            for task in keeping:
                task.cancel()
            results = await asyncio.gather(*keeping, return_exceptions=True)
        for result in results:
            if isinstance(result, Exception):
                raise result


class Sender:
    """Sends transactions from an empty account, and records which were acknowledged."""

    def __init__(self) -> None:
        self.account = Account.create()
        self.acknowledged: list[str] = []
        self._nonce = 0

    async def send(self, node: BftNode) -> None:
        transaction = {
            "chainId": CHAIN_ID,
            "nonce": self._nonce,
            "gas": 21000,
            "gasPrice": 0,
            "to": "0x" + "11" * 20,
            "value": 0,
        }
        raw = self.account.sign_transaction(transaction).raw_transaction.hex()
        with contextlib.suppress(RpcError):
            self.acknowledged.append(await node.send("0x" + raw))
            self._nonce += 1

    async def all_mined(self, node: BftNode) -> bool:
        with contextlib.suppress(RpcError):
            return all([await node.call("eth_getTransactionReceipt", name) for name in self.acknowledged])
        return False


async def number_of(node: BftNode) -> int:
    """Returns the node's height, or -1 while it does not answer."""
    with contextlib.suppress(RpcError):
        return await node.number()
    return -1


async def chain_of(node: BftNode, last: int) -> list[tuple[str, int]]:
    blocks = [await node.block(number) for number in range(1, last + 1)]
    return [(block["hash"], int(block["parentBeaconBlockRoot"], 16)) for block in blocks]


@pytest.fixture(scope="module")
def binaries(bft: Binary) -> tuple[Path, Path, Path]:
    return bft.path, bft.helpers["cometbft"].path, bft.helpers["quorumkit-rpc"].path


ROUNDS = int(os.environ.get("QUORUMKIT_BFT_CRASHES", "4"))
"""Rounds of four crashes each; 10 rounds cover all combinations."""


def test_chain_stays_consistent_when_any_part_is_killed_at_any_call(
    binaries: tuple[Path, Path, Path], tmp_path: Path
) -> None:
    seed = random.randrange(2**32)
    print("seed", seed)
    chance = random.Random(seed)

    async def test() -> None:
        network = BftNetwork(tmp_path, geth=binaries[0], cometbft=binaries[1], server=binaries[2])
        sender = Sender()
        ways = chance.sample(WAYS, len(WAYS))
        async with kept(network) as nodes:
            await network.nodes[0].reached(2)
            known: list[tuple[str, int]] = []
            for number in range(ROUNDS):
                round_ = ways[number * 4 % len(ways) :][:4]
                print(number, round_, len(known))
                for node, (part, call, after) in zip(nodes, round_, strict=True):
                    await node.arm(part, call, after=after)
                await sender.send(chance.choice(network.nodes))

                async def all_struck() -> bool:
                    return all(node.struck for node in nodes)

                await until(all_struck, what=f"{round_}: all struck", timeout=120)
                # A geth that has just started may have lost blocks, which must return too.
                top = max([len(known), *[await number_of(node) for node in network.nodes]])

                async def level(top: int = top) -> bool:
                    return min([await number_of(node) for node in network.nodes]) >= max(top, 1) + 2

                await until(
                    level,
                    what=f"{round_}: level at {top + 2}: {[node.node.messages[-3:] for node in nodes]}",
                    timeout=120,
                )
                chains = [await chain_of(node, top) for node in network.nodes]
                assert chains.count(chains[0]) == 4
                assert chains[0][: len(known)] == known
                known = chains[0]
                heights = [height for _, height in known]
                assert heights == sorted(set(heights))
            await until(lambda: sender.all_mined(network.nodes[0]), what="all acknowledged are mined", timeout=90)
            print("starts", [node.starts for node in nodes], "failures", [node.failures for node in nodes])

    async def bounded() -> None:
        async with asyncio.timeout(300 + 150 * ROUNDS):
            await test()

    asyncio.run(bounded())
