"""The members of a network, as one of its operators knows them."""

from __future__ import annotations

import contextlib
from dataclasses import dataclass
from pathlib import Path

from quorumkit.errors import CorruptFileError
from quorumkit.model.network import Network, Node, NodeEndpoints, node_name
from quorumkit.model.node_keys import PublicIdentity
from quorumkit.model.node_record import NodeRecord, PeerRecord
from quorumkit.model.spec import NetworkSpec
from quorumkit.util.addresses import Endpoint
from quorumkit.util.files import read_json

NO_ACCOUNT = "0x" + "00" * 20
"""Placeholder for an account that is not known."""


@dataclass(frozen=True)
class Member:
    """One node of the network, whoever operates it."""

    ordinal: int
    identity: PublicIdentity
    alias: str | None = None
    """The name that its organisation has, such as `insurer`."""
    own: bool = False
    """Whether this operator controls the node."""
    denied: bool = False
    """Whether this operator's nodes refuse its connections."""
    former: tuple[PublicIdentity, ...] = ()
    """The identities that it had before, where they are known."""
    expelled: bool = False
    """Whether the validators have shut it out, by a vote or a recovery. It is then denied too."""
    endpoints: NodeEndpoints | None = None
    """Its addresses, as a running node has resolved them."""
    published: Endpoint | None = None
    """The host and the port for peers that it has signed, for commands to show."""

    @property
    def name(self) -> str:
        """The node's name in files and calls, such as `node2`."""
        return node_name(self.ordinal)

    @property
    def label(self) -> str:
        """The name to show to users."""
        return self.alias or self.name

    def is_called(self, text: str) -> bool:
        """Whether users mean this member by that text: its alias, its node's name or its number."""
        return text.strip().lower() in (self.alias, self.name, str(self.ordinal))


@dataclass(frozen=True)
class MemberNetwork(Network):
    """The plan of a member's directory, which has only the member's own node. No files are rendered from it: the node
    program writes them."""

    peers: tuple[Node, ...] = ()

    @classmethod
    def of(cls, spec: NetworkSpec, record: NodeRecord, node: Path) -> MemberNetwork:
        """Reads the plan from the record and the genesis in the directory `node`."""
        genesis = {}
        with contextlib.suppress(FileNotFoundError, CorruptFileError):  # the node writes it again at its start
            genesis = read_json(node / "genesis.json", what="genesis")
        return cls(spec, (record.node,), genesis, (), aliases=record.aliases, peers=tuple(map(_as_node, record.peers)))

    def peers_of(self, node: Node) -> tuple[Node, ...]:
        return self.peers


def _as_node(peer: PeerRecord) -> Node:
    """Returns a peer with what a record says about it, which is neither its role nor its account."""
    p2p = peer.enode.endpoint
    identity = PublicIdentity(peer.enode.key, NO_ACCOUNT, further_keys=peer.further_keys)
    return Node(int(peer.name.removeprefix("node")), "observer", identity, NodeEndpoints(p2p, p2p, p2p, ""))
