"""Deploys the rules contract before the first vote needs it, if that vote would depend on a few members' ether.

A founder has all the ether of its network, and may be lost or unwilling when the others need to vote. If most
validators can pay, every majority has one of them, and the deployment waits for the first vote.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence

from quorumkit.engines.bft.cometbft import CometRpc
from quorumkit.engines.bft.governance.reading import (
    seats_at,
)
from quorumkit.engines.bft.governance.rules_client import can_pay_deployment, deploy
from quorumkit.engines.bft.paths import GETH_IPC, RPC_SOCKET
from quorumkit.engines.bft.rules import rules_contract
from quorumkit.engines.process_spec import TaskContext
from quorumkit.errors import QuorumkitError, RpcError
from quorumkit.ethereum.rpc import IpcRpc, Rpc, expecting

_POLL = 2.0  # seconds
_TURN = 15.0
"""Time in seconds that a node leaves to each payer before it, so that only one of them pays."""


def turn_to_pay(own: str, validators: Sequence[str], payers: Sequence[str], *, is_shared: bool) -> int | None:
    """Returns how many validators should pay before the account `own`; None if the contract can wait for the first
    vote. `payers` are the validators that can pay. `is_shared` says that other organisations join the network. Pure."""
    is_founder = is_shared and len(validators) == 1
    if 2 * len(payers) > len(validators) and not is_founder:
        return None
    return payers.index(own) if own in payers else len(payers)


class RulesInAdvance:
    """Decides on one node whether to pay for the rules contract, and does so."""

    def __init__(self, context: TaskContext) -> None:
        self._context = context
        self._independent: list[str] = []
        """The last validators that were found not to depend on a few payers. Their balances are not read again."""
        self._problem: str | None = None

    async def run(self) -> None:
        """Returns once the chain has the contract."""
        context = self._context
        address = rules_contract.address(context.record().chain_id)
        while not context.record().public:  # the account of a public node is locked
            with contextlib.suppress(RpcError):  # a client is starting, busy or stopping
                async with await IpcRpc.connect(context.directory / GETH_IPC) as rpc:
                    while await rpc.call("eth_getCode", address, "latest") == "0x":
                        await self._look(rpc)
                        await asyncio.sleep(_POLL)
                    return
            await asyncio.sleep(_POLL)

    async def _look(self, rpc: Rpc) -> None:
        context, record = self._context, self._context.record()
        own = record.identity.account.lower()
        validators = [*await seats_at(rpc)]
        if validators == self._independent or not await can_pay_deployment(rpc, record.chain_id, own):
            return
        payers = [each for each in validators if await can_pay_deployment(rpc, record.chain_id, each)]
        turn = turn_to_pay(own, validators, payers, is_shared=bool(record.aliases))
        if turn is None:
            self._independent = validators
            return
        await asyncio.sleep(turn * _TURN)
        # A node that is behind may not see the contract yet, and an earlier payment may still wait for a block.
        if (await CometRpc(context.directory / RPC_SOCKET).status()).fetches or await self._is_paying(rpc, own):
            return
        try:
            if await can_pay_deployment(rpc, record.chain_id, own):  # only an operator's vote may ask for the grant
                await deploy(rpc, context.directory, record)
        except QuorumkitError as error:
            if error.message != self._problem:
                context.log("WARN", f"cannot deploy the rules contract yet: {error.message}")
            self._problem = error.message

    async def _is_paying(self, rpc: Rpc, own: str) -> bool:
        sender = rules_contract.deployment(self._context.record().chain_id).sender.lower()
        pool = await rpc.call("txpool_contentFrom", own)
        with expecting("geth: txpool_contentFrom"):
            return any(each["to"] == sender for part in pool.values() for each in part.values())


async def serve(context: TaskContext) -> None:
    """Runs as a task of the node until it is cancelled."""
    context.ready()
    await RulesInAdvance(context).run()
    await asyncio.Event().wait()
