"""When the transactions in the pool are a reason to wake the chain."""

from __future__ import annotations

import asyncio

from quorumkit.engines.bft.bridge.waiting import EAGER_HEIGHTS, WaitingTransactions
from support.bft_payloads import payload


class Node:
    def __init__(self):
        self.pool, self.now = {"too cheap"}, 0.0
        self.waiting = WaitingTransactions(
            count=lambda: asyncio.sleep(0, len(self.pool)),
            listed=lambda: asyncio.sleep(0, self.pool),
            now=lambda: self.now,
        )

    async def heights_in(self, seconds):
        """Returns how many heights the node asks for, none of which takes a transaction."""
        heights = 0
        for _ in range(seconds):
            self.now += 1
            if await self.waiting.due():
                heights += 1
                self.waiting.decided(None)
        return heights


async def test_node_asks_less_and_less_often_and_never_gives_up():
    node = Node()
    assert await node.heights_in(EAGER_HEIGHTS) == EAGER_HEIGHTS
    assert await node.heights_in(4092) == 10
    assert await node.heights_in(7200) == 2


async def test_new_transaction_wakes_at_once_and_the_old_one_keeps_its_pause():
    node = Node()
    await node.heights_in(100)
    node.pool.add("good")
    assert await node.waiting.due() == 2
    node.pool.remove("good")
    node.waiting.decided(payload(transactions=["0x01"]))
    node.waiting.decided(None)
    assert await node.heights_in(100) == 0


async def test_chain_stays_awake_while_the_base_fee_falls():
    node = Node()
    for fee in range(30, 6, -1):
        node.waiting.decided(payload(transactions=[], baseFeePerGas=hex(fee)))
        assert await node.waiting.due()
    for _ in range(EAGER_HEIGHTS):
        node.waiting.decided(payload(transactions=[], baseFeePerGas="0x7"))
    assert not await node.waiting.due()
