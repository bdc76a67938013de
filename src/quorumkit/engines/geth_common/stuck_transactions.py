"""Publishes the transactions that a node has accepted, and that have waited much longer than a block takes."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import IpcRpc, expecting
from quorumkit.model.node_status import STUCK_ACCOUNTS, STUCK_TRANSACTIONS

if TYPE_CHECKING:
    from quorumkit.engines.base import ClientEvents
    from quorumkit.model.node_record import NodeRecord

_MIN_WAIT, _PERIODS = 30.0, 10
"""A transaction is stuck after these seconds, or after this many block periods if that is longer."""
_POLL, _STUCK_POLL = 5.0, 1.0  # seconds; a warning ends soon after its cause
_NAMED = 3


async def publish_stuck_transactions(directory: Path, record: NodeRecord, report: ClientEvents) -> None:
    """Asks the node's JSON-RPC server until it is cancelled. The server may be starting."""
    socket, wait = directory / record.engine_profile.ipc, max(_MIN_WAIT, _PERIODS * record.consensus.period)
    while True:
        stuck = []
        with contextlib.suppress(RpcError), expecting("quorumkit_outbox"):
            async with await IpcRpc.connect(socket, where="the JSON-RPC server") as server:
                stuck = (await server.call("quorumkit_outbox", wait))["stuck"]
            report.publish(STUCK_ACCOUNTS, len(stuck))
            report.publish(STUCK_TRANSACTIONS, describe(stuck))
        await asyncio.sleep(_STUCK_POLL if stuck else _POLL)


def describe(stuck: Sequence[Mapping[str, Any]]) -> str | None:
    """Returns a text that names the first of these results of `quorumkit_transactionStatus`. Pure."""
    named = []
    for one in stuck[:_NAMED]:
        since = time.strftime("%H:%M:%S UTC", time.gmtime(one["since"]))
        if one["state"] == "waiting":
            cause = f"waits for the account's nonce {int(one['waitsForNonce'], 16)}"
        else:
            cause = one.get("reason") or "no block has taken it"
        named.append(f"{one['hash']} of {one['from']} since {since} ({cause})")
    return "; ".join([*named, "and more"] if len(stuck) > _NAMED else named) or None
