"""Tells a node's versions at its port for joining nodes, and asks its peers for theirs."""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from quorumkit.engines.bft.keys import KEYS, PEER
from quorumkit.engines.bft.light.light_client import VERSIONS_METHOD, ask_by_http
from quorumkit.engines.bft.light.status_proof import MAX_NONCE, SIGNATURE, status_message
from quorumkit.engines.bft.peers import LIGHT_PORT, endpoint_of
from quorumkit.engines.bft.versions.version_files import read_versions
from quorumkit.errors import METHOD_NOT_FOUND, RpcError
from quorumkit.model.network import node_name
from quorumkit.model.node_record import NodeRecord, PeerRecord
from quorumkit.model.versions import Versions

_MAX_PEERS = 64  # in an answer; no node has more


@dataclass
class PeerVersions:
    """The answers of a node's peers."""

    by_node: dict[str, Versions] = field(default_factory=dict)
    known: set[str] = field(default_factory=set)
    """The node's peers, and theirs. In a large network, no node is connected to all others."""


def shown_versions(directory: Path, record: NodeRecord) -> dict[str, Any]:
    """Answers `VERSIONS_METHOD`."""
    versions, peers = read_versions(directory), [int(peer.name.removeprefix("node")) for peer in record.peers]
    return {**versions.to_json(), "peers": peers} if versions else {}


async def ask_versions(record: NodeRecord) -> PeerVersions:
    """Leaves out the peers that give no valid, signed answer. An earlier release shows by not knowing the method."""
    found = PeerVersions(known={peer.name for peer in record.peers})

    async def ask(peer: PeerRecord) -> None:
        if (endpoint := endpoint_of(peer, LIGHT_PORT)) is None:
            return
        nonce = str(1 + secrets.randbelow(MAX_NONCE))
        try:
            answer = await ask_by_http(f"http://{endpoint}", VERSIONS_METHOD, {"nonce": nonce})
        except RpcError as error:
            if error.code == METHOD_NOT_FOUND:
                found.by_node[peer.name] = Versions()
            return
        with contextlib.suppress(ValueError, KeyError, TypeError, AttributeError, OverflowError):
            if KEYS.is_proven(peer.further_keys[PEER], status_message(answer, nonce), answer[SIGNATURE]):
                found.known |= {node_name(int(ordinal)) for ordinal in answer["peers"][:_MAX_PEERS]}
                found.by_node[peer.name] = Versions.from_json(answer)

    await asyncio.gather(*map(ask, record.peers))
    return found
