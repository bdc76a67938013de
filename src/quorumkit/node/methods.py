"""Methods of the control socket that export the chain's state, list validators and cast votes."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from dataclasses import asdict
from typing import TYPE_CHECKING, Any

from quorumkit.engines.base import ChainComparer, VoteResumer, driver_of
from quorumkit.model.declined import change_declined
from quorumkit.node.control import Methods
from quorumkit.node.node import Node
from quorumkit.node.prepare import genesis_of

if TYPE_CHECKING:
    from quorumkit.engines.base import StateReader


def state_methods(node_of: Callable[[str], Node]) -> Methods:
    """Control socket methods for the state export (see `control`). `node_of` returns the node with that name, or raises
    NodeError."""

    @contextlib.asynccontextmanager
    async def reader(name: str) -> AsyncGenerator[StateReader]:
        node = node_of(name)
        driver = driver_of(node.record.engine.kind, node.record.consensus.kind)
        async with await driver.connect(node.directory, node.record) as rpc:
            yield driver.state(rpc, node.record, genesis_of(node.directory))

    async def begin(name: str, number: int | None, accounts: Sequence[str] = ()) -> dict[str, Any] | None:
        """Returns `StateStart.to_json`."""
        async with reader(name) as state:
            start = await state.begin(number, accounts)
            return start.to_json() if start else None

    async def read(name: str, position: str) -> dict[str, Any]:
        """Returns `StatePart.to_json`."""
        async with reader(name) as state:
            return (await state.read(position)).to_json()

    return {"node_state_begin": begin, "node_state_read": read}


# Methods about validators: list them, and vote as a node.


async def validators_by(node: Node, blocks: int = 0) -> dict[str, Any]:
    """The validators as a node's client reports them (`ValidatorSet.to_json`).

    Raises:
        QuorumkitError: the client cannot be reached now.
    """
    driver = driver_of(node.record.engine.kind, node.record.consensus.kind)
    async with await driver.connect(node.directory, node.record) as rpc:
        return (await driver.validators(rpc, node.directory, node.record, blocks=blocks)).to_json()


def voting_methods(node_of: Callable[[str], Node]) -> Methods:
    """Control socket methods for voting (see `control`). `node_of` returns the node with that name, or raises
    NodeError."""

    async def validators(name: str, blocks: int = 0) -> dict[str, Any]:
        return await validators_by(node_of(name), blocks)

    async def propose(name: str, candidate: str, keys: Mapping[str, str], admits: bool | None) -> None:
        """See `Driver.propose`."""
        node = node_of(name)
        driver = driver_of(node.record.engine.kind, node.record.consensus.kind)
        if admits is False and node.before_removing is not None:
            await node.before_removing()
        async with await driver.connect(node.directory, node.record) as rpc:
            await driver.propose(rpc, node.directory, node.record, candidate, keys, admits=admits)

    async def resume_voting(name: str, force: bool = False, dry_run: bool = False) -> int | None:
        """See `VoteResumer.resume_voting`. Restarts the node if it may vote again."""
        node = node_of(name)
        driver = driver_of(node.record.engine.kind, node.record.consensus.kind)
        if not isinstance(driver, VoteResumer):
            return None
        height = await driver.resume_voting(node.directory, node.record, force=force, dry_run=dry_run)
        if height is not None and not dry_run:
            node.log("WARN", f"the operator allowed the node to vote from height {height} on")
            try:
                await node.stop()
            finally:  # even if the caller has disconnected
                node.start()
        return height

    async def compare_chains(name: str) -> dict[str, Any] | None:
        """See `ChainComparer`; None if the node's peers do not show their chains."""
        node = node_of(name)
        driver = driver_of(node.record.engine.kind, node.record.consensus.kind)
        if not isinstance(driver, ChainComparer):
            return None
        return asdict(await driver.compare_chains(node.directory, node.record))

    async def declined(name: str, add: Sequence[str] = (), remove: Sequence[str] = ()) -> list[str]:
        """See `change_declined`."""
        return change_declined(node_of(name).directory, add, remove)

    return {
        "node_compare_chains": compare_chains,
        "node_declined": declined,
        "node_validators": validators,
        "node_propose": propose,
        "node_resume_voting": resume_voting,
    }
