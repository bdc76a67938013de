"""Adds, lists and removes API keys: `quorumkit api-key`."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence
from datetime import UTC, datetime

from quorumkit.errors import NotRunningError, QuorumkitError, UsageError
from quorumkit.model.api_keys import ApiKey, change_keys, hash_of, new_secret
from quorumkit.model.spec import gateway_url
from quorumkit.platforms.handle import Answers
from quorumkit.platforms.nodes import OpenNetwork


async def change_keys_of(
    nodes: OpenNetwork, names: Sequence[str], add: Sequence[ApiKey] = (), remove: Sequence[str] = ()
) -> Answers[list[ApiKey]]:
    """Adds and removes keys, and returns each node's keys afterwards. The failures are nodes that do not run, and whose
    files are on a volume. Raises any other node's error."""
    spec, started = nodes.spec, {status.name for status in await nodes.status() if status.started}

    async def change(name: str) -> list[ApiKey]:
        if name in started and spec.rpc.api_keys:  # the node applies a change before it answers
            return await nodes.at(name).api_keys(add, remove)
        if spec.runtime != "process" and spec.identities != "generated":
            raise NotRunningError(f"{nodes.label(name)} does not run", hint="start it, and repeat the command")
        added = [key.to_json() for key in add]
        return [*map(ApiKey.from_json, await asyncio.to_thread(change_keys, nodes.directory.node(name), added, remove))]

    found = await nodes.each(change, names)
    if error := next((each for each in found.failures.values() if not isinstance(each, NotRunningError)), None):
        raise error
    return found


async def look_up_key(nodes: OpenNetwork, secret: str) -> dict[str, ApiKey | None]:
    """Returns each node's entry for a key; None if the node lacks the key. Leaves out nodes that cannot be asked."""
    found = Answers[list[ApiKey]]()
    with contextlib.suppress(QuorumkitError):
        found = await change_keys_of(nodes, nodes.chosen(()))
    sha256 = hash_of(secret)
    return {name: next((key for key in keys if key.sha256 == sha256), None) for name, keys in found.answers.items()}


async def add_key(
    nodes: OpenNetwork,
    named: Sequence[str],
    name: str,
    rights: tuple[str, ...],
    rate: int | None,
    given: str | None = None,
) -> tuple[str, str]:
    """Adds one new key to the named nodes, or else to the only node or all nodes behind the gateway. Returns the key,
    and the URL for which it is meant. `given` is an existing key to add in place of a new one.

    Raises:
        UsageError: the nodes do not require keys, no node was chosen, or the name is in use.
        NotRunningError: a node cannot be reached.
    """
    spec, names = nodes.spec, nodes.chosen(named)
    if not spec.rpc.api_keys:
        raise UsageError(
            "this network does not require API keys",
            hint="name another network with --dir, or set `rpc: {api_keys: true}` in quorumkit.yaml and run "
            "`quorumkit up --restart`",
        )
    if "private" in rights and spec.transaction_manager is None:
        raise UsageError("this network has no private transactions", hint="leave the right `private` out")
    gateway = None if named else gateway_url(spec)
    if not (named or gateway) and len(names) > 1:
        raise UsageError("a key belongs to a node", hint=f"name it: quorumkit api-key add {name} --node {names[0]}")
    found = await change_keys_of(nodes, names)
    found.of_all()
    if holders := [*map(nodes.label, _holders(found, name))]:
        raise UsageError(
            f"{holders[0]} has a key named {name}, which cannot be shown again",
            hint=f"choose another name, or run: quorumkit api-key remove {name} --node {holders[0]}",
        )
    secret, sha256 = (given, hash_of(given)) if given else new_secret()
    # Removing one of two names would leave the key valid.
    if same := next((key for keys in found.answers.values() for key in keys if key.sha256 == sha256), None):
        raise UsageError(f"this key is already there, under the name {same.name}", hint="see `quorumkit api-key list`")
    key = ApiKey(name, sha256, rights, rate, datetime.now(UTC).isoformat(timespec="seconds"))
    (await change_keys_of(nodes, names, add=[key])).of_all()
    tunnel = nodes.tunnel(nodes.node(names[0]))
    own_url = tunnel.url if tunnel else next(each.rpc_url for each in await nodes.status() if each.name == names[0])
    return secret, gateway or own_url


async def remove_key(nodes: OpenNetwork, named: Sequence[str], name: str) -> list[str]:
    """Removes the key with that name from the named nodes, or from all. Returns the nodes that had it.

    Raises:
        NotRunningError: a node that may have the key cannot be reached. The other nodes no longer have it.
    """
    found = await change_keys_of(nodes, nodes.chosen(named))
    changed = await change_keys_of(nodes, _holders(found, name), remove=[name])
    if unreachable := [*found.failures, *changed.failures]:
        done = f"key {name} removed from {', '.join(changed.answers)}; but " if changed.answers else ""
        raise NotRunningError(
            f"{done}these nodes do not run, and may have the key: {', '.join(unreachable)}",
            hint="start them and repeat the command, or name the key's node with --node",
        )
    return [*changed.answers]


def _holders(found: Answers[list[ApiKey]], name: str) -> list[str]:
    return [node for node, keys in found.answers.items() if any(key.name == name for key in keys)]
