"""The one reading of seats, votes and rules for each block."""

import asyncio
from unittest.mock import Mock

from quorumkit.engines.bft.governance.reading import GovernanceReader
from support.rules_network import RulesNetwork


async def test_contracts_are_read_once_for_a_block_and_only_if_they_may_have_changed(monkeypatch):
    chain = RulesNetwork(monkeypatch, validators=2)
    geth = chain.platform.clients["node1"]()
    geth.eth_call = Mock(wraps=geth.eth_call)
    reader = GovernanceReader(geth, 1337)

    async def calls():
        geth.eth_call.reset_mock()
        readings = await asyncio.gather(reader.latest(), reader.latest())
        count = geth.eth_call.call_count
        assert readings == [await GovernanceReader(geth, 1337).latest()] * 2
        return count

    async def send(node, action, *arguments):
        await chain.call(node, "node_change_rules", node, action, arguments)

    assert await calls() == 3
    chain.new_block()
    assert await calls() == 0
    await send("node1", "deploy")
    assert await calls() == 4
    await send("node1", "vote", "gasLimit", 10**8)
    assert await calls() == 4
    chain.seconds_per_block = 8 * 86400  # the vote expires, without a log
    chain.new_block()
    assert await calls() == 4
    chain.seconds_per_block = 1
    await send("node1", "vote", "gasLimit", 10**8)
    chain.new_block()  # the reader has not seen the block with the vote
    assert await calls() == 4
