"""Votes out validators before a scale-down removes the last nodes.

The Helm chart's hook uses it; `members.remove_node` removes single nodes.
"""

from __future__ import annotations

from collections.abc import Sequence

from quorumkit.errors import NodeError
from quorumkit.model.network import Network, Node, role_of
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.spec import NetworkSpec
from quorumkit.operations.bootstrap import reported_identity
from quorumkit.operations.governance.validator_votes import Change, change_validators
from quorumkit.operations.governance.validators import Candidate, candidate_of, load_validators, preview_change
from quorumkit.platforms.ports import container_endpoints
from quorumkit.platforms.remote import RemoteNodes
from quorumkit.util.reporting import Progress


async def vote_out_last_nodes(
    nodes: RemoteNodes, spec: NetworkSpec, names: Sequence[str], progress: Progress
) -> list[Change]:
    """Votes out the validators among these nodes, the last node first.

    Raises:
        NodeError: blocks might stop without them; or a node that may be a validator does not answer.
        QuorumkitError: see `change_validators`.
    """
    found = {status.name: status for status in await nodes.status() if status.state != "unknown"}
    if all(name in found and found[name].role == "observer" for name in names):
        return []  # no votes or keys are needed
    known = {name: status for name, status in found.items() if status.account}
    planned = tuple(_node(spec, status) for status in known.values())
    nodes.spec, nodes.plan = spec, Network(spec, planned, genesis={}, genesis_validators=())
    validator_overview = await load_validators(nodes)
    silent = [name for name in names if name not in known]
    unnamed = validator_overview.chain.addresses - validator_overview.names.keys()
    if silent and unnamed:
        raise NodeError(
            f"{silent[0]} does not answer, but may be the validator {validator_overview.name_of(min(unnamed))}",
            hint="wait until it runs, or vote that address out, and try again",
        )
    candidates = [candidate_of(nodes, name, admits=False) for name in reversed(names) if name in known]
    validators_to_remove = [one for one in candidates if one.address in validator_overview.chain.addresses]
    if not validators_to_remove:
        return []
    await _check(nodes, validators_to_remove)
    return await change_validators(nodes, validators_to_remove, progress, admits=False, stay=False, wait=True)


async def _check(nodes: RemoteNodes, validators_to_remove: Sequence[Candidate]) -> None:
    """Checks the change, with a hint for users of the chart.

    Raises:
        NodeError: see `preview_change`.
    """
    try:
        await preview_change(nodes, validators_to_remove, admits=False)
    except NodeError as error:
        raise NodeError(error.message, hint="keep more nodes; or set force.scaleDown=true to skip the vote") from None


def _node(spec: NetworkSpec, status: NodeStatus) -> Node:
    """Builds a node with the fields that a vote needs. `RemoteNodes` knows its address."""
    endpoints = container_endpoints(spec, status.name, rpc_url=status.rpc_url, rpc_names=())
    return Node(status.ordinal, role_of(status.ordinal, spec), reported_identity(status), endpoints)
