"""Methods of the control socket that read and change the network's rules."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import asdict
from typing import Any

from quorumkit.engines.base import RulesKeeper, driver_of
from quorumkit.errors import NodeError
from quorumkit.node.control import Methods
from quorumkit.node.node import Node


def rules_methods(node_of: Callable[[str], Node]) -> Methods:
    """Returns the methods by name. `node_of` returns the node with that name, or raises NodeError."""

    async def with_keeper(name: str, use: Callable[[RulesKeeper, Any, Node], Awaitable[Any]]) -> Any:
        node = node_of(name)
        driver = driver_of(node.record.engine.kind, node.record.consensus.kind)
        if not isinstance(driver, RulesKeeper):
            raise NodeError(f"the rules of a network with consensus kind {node.record.consensus.kind} cannot change")
        async with await driver.connect(node.directory, node.record) as rpc:
            return await use(driver, rpc, node)

    async def rules(name: str) -> Any:
        """Returns `RulesState.to_json`."""
        state = await with_keeper(name, lambda keeper, rpc, node: keeper.rules(rpc, node.directory, node.record))
        return state.to_json()

    async def fork_support(name: str) -> Any:
        """See `RulesKeeper.fork_support`."""
        found = await with_keeper(name, lambda keeper, rpc, node: keeper.fork_support(rpc, node.directory, node.record))
        return [asdict(each) for each in found]

    async def change(name: str, action: str, arguments: Sequence[Any] = ()) -> Any:
        """See `RulesKeeper.change_rules`."""
        return await with_keeper(
            name, lambda keeper, rpc, node: keeper.change_rules(rpc, node.directory, node.record, action, arguments)
        )

    return {"node_rules": rules, "node_fork_support": fork_support, "node_change_rules": change}
