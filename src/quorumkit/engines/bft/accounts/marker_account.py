"""Reports the account with which a node signs the markers of users' private transactions."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import IpcRpc, expecting
from quorumkit.model.problems import Problem

if TYPE_CHECKING:
    from quorumkit.engines.base import ClientEvents

_POLL = 3.0  # seconds


async def follow_marker_account(socket: Path, report: ClientEvents) -> None:
    """Asks the JSON-RPC server at `socket`, which may be starting, until it is cancelled."""
    while True:
        with contextlib.suppress(RpcError), expecting("quorumkit_markerAccount"):
            async with await IpcRpc.connect(socket, where="the JSON-RPC server") as server:
                account = await server.call("quorumkit_markerAccount")
            if account:
                report.publish("marker_account", account["address"])
                report.on_problems("marker account", [_warning(account)] if account["wasMissed"] else [])
        await asyncio.sleep(_POLL)


def _warning(account: Mapping[str, Any]) -> Problem:
    address = account["address"]
    cause, command = {
        "role": ("has no role", f"quorumkit permissions grant {address} --role send"),
        "ether": ("has too little ether", f"quorumkit faucet {address} 1 ether"),
    }[account["lacks"]]
    text = f"its marker account {cause}, so users' private transactions take nonces of the node's account"
    return Problem("marker_account", text, f"run `{command}`", warning=True)
