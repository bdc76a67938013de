"""Adds, lists and removes API keys: `quorumkit api-key`."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

from quorumkit.errors import NotRunningError, QuorumkitError, UsageError
from quorumkit.model.api_keys import ApiKey, change_keys, hash_of, new_secret
from quorumkit.model.node_record import read_record
from quorumkit.model.spec import gateway_url
from quorumkit.operations.network import find_node
from quorumkit.operations.node_requests import ask_program
from quorumkit.platforms.nodes import OpenNetwork

_Change = Callable[[Sequence[Any], Sequence[str]], Awaitable[Any]]
"""Adds and removes a node's keys, like `change_keys`."""


@dataclass(frozen=True)
class KeyNodes:
    """The nodes whose keys a command concerns."""

    changes: dict[str, _Change]
    """The way to change each reachable node's keys, by name."""
    unreachable: Sequence[str]
    url: str | None
    """The URL for which a new key is meant; None if the user has to choose a node."""
    requires_keys: bool
    has_private_transactions: bool


async def nodes_of_network(network: OpenNetwork, names: Sequence[str]) -> KeyNodes:
    """Returns the named nodes of a network, or all of its nodes."""
    spec, wanted = network.spec, {find_node(network.plan, name).name for name in names}
    statuses = [status for status in await network.status() if not wanted or status.name in wanted]
    changes: dict[str, _Change] = {}
    for status in statuses:
        if status.started and spec.rpc.api_keys:  # the node applies a change before it answers
            changes[status.name] = partial(network.call, status.name, "node_api_keys", status.name)
        elif spec.runtime == "process" or spec.identities == "generated":
            changes[status.name] = partial(asyncio.to_thread, change_keys, network.directory.node(status.name))
    tunnel = network.tunnel(network.plan.node(statuses[0].ordinal))
    own_url = tunnel.url if tunnel else statuses[0].rpc_url
    return KeyNodes(
        changes,
        unreachable=[status.name for status in statuses if status.name not in changes],
        url=own_url if wanted else gateway_url(spec) or (own_url if len(statuses) == 1 else None),
        requires_keys=spec.rpc.api_keys,
        has_private_transactions=spec.transaction_manager is not None,
    )


def node_in_directory(directory: Path) -> KeyNodes:
    """Returns the running node in this directory, as in a node's container."""
    record = read_record(directory)

    async def change(add: Sequence[Any], remove: Sequence[str]) -> Any:
        return await ask_program(directory, "node_api_keys", [record.name, add, remove])

    url = record.endpoints.rpc_url
    if record.access and record.access.tls:
        url = url.replace("http:", "https:", 1)
    return KeyNodes({record.name: change}, (), url, bool(record.access and record.access.api_keys), bool(record.tm))


async def list_keys(nodes: KeyNodes) -> dict[str, list[ApiKey]]:
    """Returns the keys of each reachable node."""
    found = await asyncio.gather(*(change((), ()) for change in nodes.changes.values()))
    return {name: [*map(ApiKey.from_json, entries)] for name, entries in zip(nodes.changes, found, strict=True)}


async def look_up_key(nodes: KeyNodes, secret: str) -> dict[str, ApiKey | None]:
    """Returns each node's entry for a key; None if the node lacks the key. Leaves out nodes that cannot be asked."""
    found: dict[str, ApiKey | None] = {}

    async def ask(name: str, change: _Change) -> None:
        with contextlib.suppress(QuorumkitError):
            keys = map(ApiKey.from_json, await change((), ()))
            found[name] = next((key for key in keys if key.sha256 == hash_of(secret)), None)

    await asyncio.gather(*(ask(name, change) for name, change in nodes.changes.items()))
    return {name: found[name] for name in nodes.changes if name in found}


async def add_key(nodes: KeyNodes, name: str, rights: tuple[str, ...], rate: int | None) -> str:
    """Adds one new key to the nodes, and returns it.

    Raises:
        UsageError: the nodes do not require keys, no node was chosen, or the name is in use.
        NotRunningError: a node cannot be reached.
    """
    if not nodes.requires_keys:
        raise UsageError(
            "this network does not require API keys",
            hint="name another network with --dir, or set `rpc: {api_keys: true}` in quorumkit.yaml and run "
            "`quorumkit up --restart`",
        )
    if "private" in rights and not nodes.has_private_transactions:
        raise UsageError("this network has no private transactions", hint="leave the right `private` out")
    if nodes.url is None:
        raise UsageError("a key belongs to a node", hint=f"name it: quorumkit api-key add {name} --node node1")
    if nodes.unreachable:
        raise NotRunningError(f"{nodes.unreachable[0]} does not run", hint="start it, and repeat the command")
    if holders := await _holders(nodes, name):
        raise UsageError(
            f"{holders[0]} has a key named {name}, which cannot be shown again",
            hint=f"choose another name, or first run: quorumkit api-key remove {name} --node {holders[0]}",
        )
    secret, sha256 = new_secret()
    key = ApiKey(name, sha256, rights, rate, datetime.now(UTC).isoformat(timespec="seconds"))
    await asyncio.gather(*(change([key.to_json()], ()) for change in nodes.changes.values()))
    return secret


async def remove_key(nodes: KeyNodes, name: str) -> list[str]:
    """Removes the key with that name, and returns the nodes that had it.

    Raises:
        NotRunningError: a node that may have the key cannot be reached. The other nodes no longer have it.
    """
    holders = await _holders(nodes, name)
    await asyncio.gather(*(nodes.changes[node]((), [name]) for node in holders))
    if nodes.unreachable:
        done = f"key {name} removed from {', '.join(holders)}; but " if holders else ""
        raise NotRunningError(
            f"{done}these nodes do not run, and may have the key: {', '.join(nodes.unreachable)}",
            hint="start them and repeat the command, or name the key's node with --node",
        )
    return holders


async def _holders(nodes: KeyNodes, name: str) -> list[str]:
    return [node for node, keys in (await list_keys(nodes)).items() if any(key.name == name for key in keys)]
