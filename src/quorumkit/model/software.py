"""The members' versions in a node's status. Pure."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from quorumkit.model.node_status import NodeStatus
from quorumkit.model.versions import Versions

VERSIONS = "versions"
"""Figure of a node: its own `Versions` and those of its peers that answer, each with the `nodes` that have them."""


def as_figure(by_node: Mapping[str, Versions]) -> list[dict[str, Any]]:
    """Returns the figure `VERSIONS`. Nodes with the same versions share an entry, which keeps a status small."""
    return [
        {"nodes": [name for name in by_node if by_node[name] == each], **each.to_json()}
        for each in dict.fromkeys(by_node.values())
    ]


def versions_in(statuses: Iterable[NodeStatus]) -> dict[str, Versions]:
    """Returns the versions of all nodes that these statuses know, in the order of the nodes."""
    found: dict[str, Versions] = {}
    for status in statuses:
        with contextlib.suppress(ValueError, KeyError, TypeError):
            for entry in status.figures.get(VERSIONS) or ():
                # A node's own report is the newest.
                names = [str(name) for name in entry["nodes"] if name == status.name or name not in found]
                found |= dict.fromkeys(names, Versions.from_json(entry))
    return dict(sorted(found.items(), key=lambda item: (len(item[0]), item[0])))


@dataclass(frozen=True)
class Software:
    """A member's versions as users see them, with any engine. None stands for a version that is not known."""

    quorumkit: str | None
    client: str | None
    """With its name: `geth 1.17.11`."""
    cometbft: str | None

    def __str__(self) -> str:
        release = f"Quorumkit {self.quorumkit}" if self.quorumkit else "an earlier Quorumkit"
        return ", ".join(filter(None, [release, self.client, self.cometbft and f"CometBFT {self.cometbft}"]))


def software_in(statuses: Iterable[NodeStatus]) -> dict[str, Software]:
    """Returns what the started nodes and their peers run, by node."""
    started = [status for status in statuses if status.started]
    found = {status.name: Software(status.version or None, status.client, None) for status in started if status.client}
    for name, each in versions_in(started).items():
        found[name] = Software(each.quorumkit, each.geth and f"geth {each.geth}", each.cometbft)
    return found


def nodes_by_software(statuses: Iterable[NodeStatus]) -> dict[Software, list[str]]:
    """Groups the result of `software_in`."""
    groups: dict[Software, list[str]] = {}
    for name, software in software_in(statuses).items():
        groups.setdefault(software, []).append(name)
    return groups
