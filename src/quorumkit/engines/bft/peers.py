"""The members of a network, as CometBFT identifies them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from quorumkit.engines.bft.keys import PEER, VALIDATOR, node_id, validator_address
from quorumkit.engines.bft.validators.validator_contract import (
    CONSENSUS_POWER,
)
from quorumkit.util.addresses import Endpoint

if TYPE_CHECKING:
    from quorumkit.model.node_record import NodeRecord, PeerRecord

PORT = "bft"
"""Name of the port for CometBFT's peers."""
LIGHT_PORT = "light"
"""Name of the port that serves joining nodes."""

Powers = Mapping[bytes, int]
"""Voting power by ed25519 public key."""


def endpoint_of(peer: PeerRecord, port: str) -> Endpoint | None:
    """Returns the endpoint of a peer's named port, on the host in its enode URL; None if the enode URL does not have
    that port."""
    number = peer.enode.fields.get(port, "")
    return Endpoint(peer.enode.endpoint.host, int(number)) if number.isdecimal() else None


def peers_of(record: NodeRecord) -> dict[str, Endpoint]:
    """Returns the endpoints of the node's CometBFT peers, by id. Leaves out peers whose port or key is not in the
    record."""
    endpoints = {}
    for peer in record.peers:
        endpoint, key = endpoint_of(peer, PORT), peer.further_keys.get(PEER)
        if key is not None and endpoint is not None:
            endpoints[node_id(key)] = endpoint
    return endpoints


def peer_names_of(record: NodeRecord) -> dict[str, str]:
    """Returns the names of the node's peers, by id."""
    return {node_id(peer.further_keys[PEER]): peer.name for peer in record.peers if PEER in peer.further_keys}


def names_of(record: NodeRecord) -> Mapping[str, str]:
    """Returns the names of the node and its peers, by validator address."""
    keys = {peer.name: peer.further_keys for peer in record.peers} | {record.name: record.identity.further_keys}
    return {validator_address(own[VALIDATOR]): name for name, own in keys.items() if VALIDATOR in own}


def light_urls(record: NodeRecord) -> list[str]:
    """Returns the URLs at which the node's peers serve signed headers. Leaves out peers whose port is not in the
    record."""
    return [f"http://{endpoint}" for peer in record.peers if (endpoint := endpoint_of(peer, LIGHT_PORT)) is not None]


def keys_by_url(record: NodeRecord, name: str) -> dict[str, str]:
    """Returns the keys with that name (in hex) of the peers in `light_urls`, by URL."""
    return {
        f"http://{endpoint}": peer.further_keys[name]
        for peer in record.peers
        if name in peer.further_keys and (endpoint := endpoint_of(peer, LIGHT_PORT)) is not None
    }


def named_members(record: NodeRecord) -> Powers:
    """Returns the members in the node's own files, all as validators; see `sync.find_state_sync`."""
    keys = (peer.further_keys.get(VALIDATOR) for peer in record.peers)
    return {bytes.fromhex(key): CONSENSUS_POWER for key in keys if key is not None}
