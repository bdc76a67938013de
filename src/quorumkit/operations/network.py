"""Loads a network, finds its nodes, connects to them, and reads their statuses."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Sequence

from quorumkit.errors import NodeError, QuorumkitError, RpcError
from quorumkit.ethereum.rpc import HttpRpc, Rpc
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.network import Node, node_name, node_names
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_edits import with_last_runtime
from quorumkit.platforms.handle import no_such_node
from quorumkit.platforms.nodes import OpenNetwork, open_nodes
from quorumkit.util.tasks import poll

# Connects to the nodes' clients.


async def any_client(network: OpenNetwork) -> tuple[str, Rpc]:
    """Returns the name of the first node whose client answers, and a connection that the caller must close.

    Raises:
        NotRunningError: the network does not run.
        RpcError: no client can be reached.
    """
    await network.require_running()
    for node in network.plan.members:
        with contextlib.suppress(QuorumkitError):
            rpc = await network.connect(node)
            try:
                await rpc.call("eth_blockNumber")
            except BaseException:
                await rpc.close()
                raise
            return node.name, rpc
    raise RpcError(
        f"{network.spec.name}: no node's client can be reached",
        hint="see quorumkit status",
    )


async def connect_as_user(network: OpenNetwork, node: Node) -> HttpRpc:
    """Connects to a node by its public URL, as users do. Checks that the node answers, and not another program.

    Raises:
        RpcError, NodeError: the node cannot be reached, or belongs to another network.
    """
    own = await network.connect(node)
    if isinstance(own, HttpRpc):
        http = own
        chain = int(await http.call("eth_chainId"), 16)
        is_ours = chain == network.spec.chain_id
    else:
        http = network.over_http(node)
        async with own:
            try:
                first = [await rpc.call("eth_getBlockByNumber", "0x0", False) for rpc in (own, http)]
            except BaseException:
                await http.close()
                raise
        is_ours = first[0] == first[1]
    if not is_ours:
        await http.close()
        raise NodeError(
            f"{node.name}: another network answers at {node.endpoints.rpc_url}",
            hint="see `quorumkit status` for the nodes' URLs",
        )
    return http


# Loads the network in a directory, and finds nodes by name or number.


def load_network(directory: NetworkDirectory) -> OpenNetwork:
    """Opens a network whose nodes have agreed on a genesis, even if a node's record is lost. Asks nodes that created
    their own keys and were started by hand for their identities.

    Raises:
        NotRunningError: the nodes have not agreed on a genesis yet.
        QuorumkitError: see `NetworkDirectory.load_available`.
    """
    network = open_nodes(directory, with_last_runtime(directory.state, directory.read_spec()))
    if not directory.is_network(network.spec):
        from quorumkit.operations.bootstrap import record_nodes  # `status` starts faster without it

        asyncio.run(record_nodes(network))
    _ = network.plan  # raises if it cannot be read
    return network


def open_for_logs(directory: NetworkDirectory, names: Sequence[str]) -> tuple[OpenNetwork, list[str]]:
    """Opens a network, and finds the named nodes like `Nodes.chosen`. Also works for nodes that failed before they
    wrote their records, as their logs say why."""
    network = open_nodes(directory, with_last_runtime(directory.state, directory.read_spec()))
    if directory.is_network(network.spec):
        return network, network.chosen(names)
    return network, [*dict.fromkeys(full_name(network.spec, name) for name in names or node_names(network.spec))]


async def running_network(directory: NetworkDirectory, spec: NetworkSpec) -> OpenNetwork:
    """Opens a network that must be running.

    Raises:
        NotRunningError: the network does not run.
    """
    network = open_nodes(directory, spec)
    await network.require_running()
    return network


def full_name(spec: NetworkSpec, name: str) -> str:
    """Returns the full name of one of the directory's nodes, even if the node is lost.

    Raises:
        UsageError: the network has no such node.
    """
    full = f"node{name}" if name.isdecimal() else name
    if spec.member and name == spec.member.name:
        full = node_name(spec.member.ordinal)
    if full not in node_names(spec):
        raise no_such_node(spec.name, name, node_names(spec))
    return full


# Reads the nodes' statuses, once or at each change: `quorumkit status`.


_POLL_INTERVAL = 1.0  # seconds; used until the nodes have agreed on a genesis


async def statuses_of(network: OpenNetwork) -> list[NodeStatus]:
    """Returns the status of every node, by ordinal, even before the nodes have agreed on a genesis.

    Raises:
        NotRunningError: the nodes have not agreed, and none of them runs.
        CorruptFileError: no node's record can be read.
    """
    if not network.directory.is_network(network.spec):
        statuses = await network.look()
        if any(status.state != "stopped" for status in statuses):
            return statuses
    return await network.status()


async def watch_statuses(network: OpenNetwork) -> AsyncGenerator[list[NodeStatus]]:
    """Yields the result of `statuses_of`, and again at each change, while the network runs.

    Raises:
        NotRunningError: the network does not run, or has stopped.
    """

    async def before_agreement() -> list[NodeStatus] | None:
        return None if network.directory.is_network(network.spec) else await statuses_of(network)

    changes = poll(before_agreement, every=_POLL_INTERVAL, changes_only=True)
    while statuses := await anext(changes):
        yield statuses
    async for statuses in network.watch():
        yield statuses
