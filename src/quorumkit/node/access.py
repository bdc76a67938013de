"""Methods of the control socket for API keys."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Sequence
from typing import Any

from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import IpcRpc
from quorumkit.model.api_keys import change_keys
from quorumkit.node.control import Methods
from quorumkit.node.node import Node


def access_methods(node_of: Callable[[str], Node]) -> Methods:
    """Returns the methods by name. `node_of` returns the node with that name, or raises NodeError."""

    async def call_server(node: Node, method: str) -> Any:
        async with await IpcRpc.connect(node.directory / node.record.engine_profile.ipc, where=node.record.name) as rpc:
            return await rpc.call(method)

    async def api_keys(name: str, add: Sequence[Any] = (), remove: Sequence[str] = ()) -> list[dict[str, Any]]:
        """See `change_keys`."""
        node = node_of(name)
        keys = change_keys(node.directory, add, remove)
        with contextlib.suppress(RpcError):  # a JSON-RPC server that does not run reads the file at its start
            await call_server(node, "quorumkit_reloadApiKeys")
        return keys

    async def operator_key(name: str) -> str:
        """Returns the key with which Quorumkit's own commands use the node's JSON-RPC port."""
        return str(await call_server(node_of(name), "quorumkit_operatorKey"))

    return {"node_api_keys": api_keys, "node_operator_key": operator_key}
