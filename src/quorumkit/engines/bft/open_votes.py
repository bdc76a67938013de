"""Publishes the number of open votes, so that `status` need not ask a container or pod for them."""

from __future__ import annotations

import asyncio
import contextlib

from quorumkit.engines.base import ClientEvents
from quorumkit.engines.bft import rules_contract, validator_contract
from quorumkit.engines.bft.rules_client import chain_rules
from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import Rpc, expecting
from quorumkit.model.rules import OPEN_VOTES

_POLL = 5.0  # seconds


async def publish_open_votes(rpc: Rpc, chain_id: int, report: ClientEvents) -> None:
    """Counts the votes again after new blocks, until it is cancelled."""
    counted_at = None
    while True:
        with contextlib.suppress(RpcError):  # geth is busy, or still fetches the state
            if (head := await rpc.call("eth_blockNumber")) != counted_at:
                report.publish(OPEN_VOTES, await count_open_votes(rpc, chain_id))
                counted_at = head
        await asyncio.sleep(_POLL)


async def count_open_votes(rpc: Rpc, chain_id: int) -> int:
    """Counts the votes on validators, and those that would change a rule."""

    async def read(to: str, data: str) -> str:
        return str(await rpc.call("eth_call", {"to": to, "data": data}, "latest"))

    with expecting("the votes"):
        count = len(
            validator_contract.read_votes(await read(validator_contract.ADDRESS, validator_contract.votes_call()))
        )
        if rules_contract.read_rows(await read(rules_contract.address(chain_id), rules_contract.call("votes")), 4):
            rules = await chain_rules(rpc, chain_id)
            count += sum(not rules.is_in_effect(vote.name, vote.value) for vote in rules.votes)
    return count
