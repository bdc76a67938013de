"""Reads the transactions in geth's pool, for a proposer that has to choose among them.

The JSON-RPC server removes transactions that no block can take (`rpc/internal/outbox`), but only after a moment, and
consensus must not depend on it.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import sys
from itertools import takewhile
from pathlib import Path

from quorumkit.engines.bft.bridge.engine_api import geth_rpc
from quorumkit.engines.bft.bridge.permissions import Caller, Permissions, read_roles
from quorumkit.engines.bft.rules.rules_contract import VALIDATOR
from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import expecting
from quorumkit.ethereum.signed import Addresses

_INTERVAL = 1.0  # seconds between two looks at whether roles are enforced


async def usable_pending(
    geth: Caller, parent: str, permissions: Permissions | None, max_gas: int = sys.maxsize
) -> list[str]:
    """Returns the raw transactions that can run and are allowed after `parent`, and whose gas limit is at most
    `max_gas`, those of validators first. The transactions of accounts without any role are not read, as they can be
    large."""
    usable: list[str] = []
    with expecting("geth: the transaction pool"):
        senders = [sender.lower() for sender in (await geth.call("txpool_inspect"))["pending"]]
        # A random order, so that a transaction that cannot run does not hold back the same others in every block.
        random.shuffle(senders)
        if roles := permissions and await read_roles(geth, permissions.rules, senders, "latest"):
            senders = sorted(filter(roles.get, senders), key=lambda sender: not roles[sender] & VALIDATOR)
        for sender in senders:
            by_nonce = (await geth.call("txpool_contentFrom", sender))["pending"]
            in_order = [by_nonce[nonce] for nonce in sorted(by_nonce, key=int)]
            fitting = takewhile(lambda each: int(each["gas"], 16) <= max_gas, in_order)
            requests = (geth.call("eth_getRawTransactionByHash", each["hash"]) for each in fitting)
            raws = [*takewhile(lambda raw: raw not in (None, "0x"), await asyncio.gather(*requests))]  # or replaced
            problems = await permissions.problems(geth, parent, raws) if permissions else []
            usable += raws[: next((index for index, problem in enumerate(problems) if problem), None)]
    return usable


async def follow_senders(ipc: Path, permissions: Permissions) -> None:
    """Tells `permissions` the senders of new transactions while roles are enforced, until it is cancelled. geth has
    recovered them already, which saves doing that again for each block."""
    while True:
        await asyncio.sleep(_INTERVAL)
        if not permissions.are_enforced:
            continue
        with contextlib.suppress(RpcError):  # geth is starting or stopping, which the node program reports
            async with (
                await geth_rpc(ipc) as geth,
                contextlib.aclosing(geth.subscribe("newPendingTransactions", True)) as transactions,
            ):
                async for fields in transactions:
                    with expecting("geth: a pending transaction"):
                        if fields["type"] != "0x4":  # geth does not report who signed its authorizations
                            permissions.remember(fields["hash"], Addresses(fields["from"], fields["to"]))
                    if not permissions.are_enforced:
                        break
