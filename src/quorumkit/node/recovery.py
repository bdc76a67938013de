"""Methods of the control socket that recover a chain which has lost too many validators."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from quorumkit.engines.base import ChainRecoverer, driver_of
from quorumkit.errors import RpcError, UsageError
from quorumkit.ethereum.rpc import Rpc
from quorumkit.model.recovery import Recovery
from quorumkit.node.control import Methods
from quorumkit.node.node import Node


def recovery_methods(node_of: Callable[[str], Node]) -> Methods:
    """Returns the methods by name; see `ChainRecoverer`. `node_of` returns the node with that name, or raises
    NodeError."""

    def recoverer(node: Node) -> ChainRecoverer:
        driver = driver_of(node.record.engine.kind, node.record.consensus.kind)
        if not isinstance(driver, ChainRecoverer):
            raise UsageError(
                f"only a network with consensus kind bft can be recovered, not {node.record.consensus.kind}"
            )
        return driver

    async def connect(node: Node) -> Rpc:
        return await driver_of(node.record.engine.kind, node.record.consensus.kind).connect(node.directory, node.record)

    async def plan(name: str, without: Sequence[str], members: Mapping[str, str] | None = None) -> Any:
        node = node_of(name)
        async with await connect(node) as rpc:
            recovery = await recoverer(node).plan_recovery(rpc, node.directory, node.record, without, members or {})
        return recovery.to_json()

    async def sign(name: str, recovery: Any) -> Any:
        node = node_of(name)
        async with await connect(node) as rpc:
            return await recoverer(node).sign_recovery(
                rpc, node.directory, node.record, Recovery.from_json(recovery, name)
            )

    async def apply(name: str, recovery: Any) -> bool:
        """Restarts the node if the recovery is new to it."""
        node, rpc = node_of(name), None
        async with contextlib.AsyncExitStack() as stack:
            with contextlib.suppress(RpcError):  # a restored node does not start before it has the recovery
                rpc = await stack.enter_async_context(await connect(node))
            is_new = await recoverer(node).accept_recovery(
                rpc, node.directory, node.record, Recovery.from_json(recovery, name)
            )
        if is_new:
            node.log("WARN", "the operator applied a recovery: restarting the node")
            try:
                await node.stop()
            finally:  # even if the caller has disconnected
                node.start()
        return is_new

    return {"node_plan_recovery": plan, "node_sign_recovery": sign, "node_apply_recovery": apply}
