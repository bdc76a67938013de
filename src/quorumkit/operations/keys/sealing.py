"""Lists, seals and unseals the private keys of an operator's nodes: `quorumkit keys`."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from quorumkit.errors import NodeError, NotRunningError, RpcError, UsageError, WaitTimeoutError
from quorumkit.model.health import PROCESS_DOWN
from quorumkit.model.node_status import PRIVATE_SYNCING, NodeStatus
from quorumkit.model.seal import KeysSpec, if_sealing, own_credentials
from quorumkit.model.spec import sealing_problem
from quorumkit.node.sealing import manage_keys
from quorumkit.operations.waiting import wait_until_status
from quorumkit.platforms.credentials import shell_credentials, try_pin
from quorumkit.platforms.handle import Answers
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.key_services import for_container
from quorumkit.util.reporting import Progress
from quorumkit.util.tasks import until

_ENCRYPTION_TIMEOUT = 600.0

NodeKeys = dict[str, Any]
"""See `node.sealing.describe_keys`."""


async def list_keys(nodes: OpenNetwork, names: Sequence[str]) -> Answers[NodeKeys]:
    """Returns the keys of these nodes, and the reasons for nodes that cannot be asked."""
    return await _ask(nodes, names, {"action": "list"})


async def seal_keys(
    nodes: OpenNetwork, names: Sequence[str], wanted: KeysSpec, identity: str | None, progress: Progress
) -> dict[str, NodeKeys]:
    """Seals the keys of these nodes, or moves their seals to another service. Waits until the running nodes have
    encrypted and opened their stores; blocks continue meanwhile. `identity` is the text of an offline key's file.

    Raises:
        UsageError: the engine cannot seal keys.
        QuorumkitError: a node has failed. No key is lost, and the next call continues.
    """
    if problem := sealing_problem(nodes.spec):
        raise UsageError(problem)
    if nodes.spec.runtime == "compose" and not if_sealing(nodes.spec.keys):
        raise UsageError(
            "containers get the key service's credentials only if the spec names the service",
            hint=f"add `keys: {{seal: '{wanted.seal}'}}` to {nodes.directory.spec}, and run `quorumkit up`",
        )
    progress("sealing the keys")
    found = _all(await _ask(nodes, names, {"action": "seal", "wanted": wanted.model_dump(), "identity": identity}))
    running = {status.name for status in await nodes.status() if status.started}
    if outdated := [name for name, keys in found.items() if keys["stores_in_clear"] and name in running]:
        progress("encrypting the private contracts and payloads")
        found |= _all(await nodes.each(partial(_until_encrypted, nodes), outdated))
        for name in outdated:
            await wait_until_status(nodes, name, _has_reopened, "sealed, but its private state is not open", progress)
    return found


def _has_reopened(status: NodeStatus) -> bool:
    """Whether the restarted processes work again. The node need not be ready, as the chain may lack its quorum."""
    is_down = any(problem.code == PROCESS_DOWN for problem in status.problems or ())
    return not is_down and not status.figures.get(PRIVATE_SYNCING)


async def _until_encrypted(nodes: OpenNetwork, name: str) -> NodeKeys:
    """Waits until a node has encrypted its stores, and serves JSON-RPC again."""

    async def look() -> NodeKeys | None:
        keys: NodeKeys = await nodes.at(name).ask("node_keys", {"action": "list"})
        with contextlib.suppress(RpcError):
            if not keys["stores_in_clear"]:
                async with await nodes.connect(nodes.node(name)) as rpc:
                    await rpc.call("eth_blockNumber")
                return keys
        return None

    try:
        async with asyncio.timeout(_ENCRYPTION_TIMEOUT):
            return await until(look, every=0.5)
    except TimeoutError:
        hint = f"it goes on by itself: see `quorumkit keys list` and `quorumkit logs {name}`"
        raise WaitTimeoutError("its keys are sealed, but its stores are not encrypted yet", hint=hint) from None


async def unseal_keys(nodes: OpenNetwork, names: Sequence[str], identity: str | None) -> dict[str, NodeKeys]:
    """Writes the keys of these nodes in the clear again. See `seal_keys`."""
    return _all(await _ask(nodes, names, {"action": "unseal", "identity": identity}))


async def _ask(nodes: OpenNetwork, names: Sequence[str], request: Mapping[str, Any]) -> Answers[NodeKeys]:
    """Has each node's program carry out a request, which shows that the node can reach the service by itself. A stopped
    node's files are changed from here, if they are on this machine."""
    spec = nodes.spec
    if spec.runtime == "process" and request["action"] != "list":
        # The next `up` passes this environment on too. A container must have credentials of its own.
        await try_pin(spec, [nodes.directory.node(name) for name in names], request.get("wanted", {}).get("seal"))
        request = {**request, "credentials": shell_credentials()}
    elif spec.runtime == "compose" and request["action"] == "unseal":  # without `keys` in the spec it has none
        request = {**request, "credentials": for_container(own_credentials())}

    async def ask(name: str) -> NodeKeys:
        try:
            return dict(await nodes.at(name).ask("node_keys", request))
        except NotRunningError:
            if not (spec.runtime == "process" or spec.identities == "generated" or spec.member):
                raise NotRunningError(f"{nodes.label(name)} does not run", hint="start it, and try again") from None
        return await asyncio.to_thread(manage_keys, nodes.directory.node(name), spec.keys, request)

    return await nodes.each(ask, names)


def _all(found: Answers[NodeKeys]) -> dict[str, NodeKeys]:
    for name, error in found.failures.items():
        done = f"; it has worked for {', '.join(found.answers)}" if found.answers else ""
        raise NodeError(f"{name}: {error.message.removeprefix(f'{name}: ')}{done}", hint=error.hint)
    return found.answers
