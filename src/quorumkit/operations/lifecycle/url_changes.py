"""Finds changed JSON-RPC URLs. The user is told, as other programs may still use the old URLs."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from quorumkit.errors import QuorumkitError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_record import RECORD_NAME
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import SPEC_NAME
from quorumkit.platforms.ports import port_holder, port_is_free
from quorumkit.util.addresses import LOOPBACK, HttpUrl


@dataclass(frozen=True)
class UrlChange:
    """One node's URL, before and after."""

    node: str
    before: str
    after: str
    reason: str

    def to_json(self) -> dict[str, str]:
        return {"node": self.node, "before": self.before, "after": self.after, "reason": self.reason}


def recorded_urls(directory: NetworkDirectory) -> dict[str, str]:
    """Returns each node's URL at the last run, by name. Omits nodes without a record."""
    try:
        network = directory.load_available()
    except (QuorumkitError, OSError):
        return {}
    return {
        node.name: network.spec.rpc.for_users(node.endpoints.rpc_url)
        for node in network.nodes
        if (directory.node(node.name) / RECORD_NAME).exists()
    }


def changed_urls(before: Mapping[str, str], statuses: Sequence[NodeStatus], spec: NetworkSpec) -> list[UrlChange]:
    """Returns the changed URLs, with the reason if it is known."""
    changed = [status for status in statuses if before.get(status.name, status.rpc_url) != status.rpc_url]
    reason = _reason([before[status.name] for status in changed], spec) if changed else ""
    return [UrlChange(status.name, before[status.name], status.rpc_url, reason) for status in changed]


def describe_moves(moved: Sequence[UrlChange]) -> list[str]:
    """Describes changed URLs for the user."""
    if not moved:
        return []
    first = moved[0]
    others = f" (and {len(moved) - 1} more)" if len(moved) > 1 else ""
    return [f"RPC URLs changed: {first.node} had {first.before} and has {first.after}{others}: {first.reason}"]


def _reason(urls: Sequence[str], spec: NetworkSpec) -> str:
    if spec.ports.rpc is not None:
        return f"set by ports.rpc in {SPEC_NAME}"
    endpoints = [HttpUrl.parse(url).endpoint for url in urls]
    ports = [endpoint.port for endpoint in endpoints if endpoint.host == LOOPBACK]
    for port in ports:
        if not port_is_free(port):
            return f"port {port} is in use{port_holder(port)}"
    return "an old port was in use at the start" if ports else "set by the spec"
