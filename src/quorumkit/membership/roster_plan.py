"""Turns a roster into the plan from which a node's peers and its transaction manager's members are written. Pure."""

from __future__ import annotations

from dataclasses import dataclass, replace

from quorumkit.membership.membership import UNKNOWN_ADDRESS, AgreedGenesis, member_peers
from quorumkit.model.consensus import consensus_of
from quorumkit.model.network import Network, Node, plan
from quorumkit.model.node_keys import PublicIdentity
from quorumkit.model.roster import Roster
from quorumkit.model.spec import NetworkSpec


def plan_of(roster: Roster, spec: NetworkSpec, lock: AgreedGenesis) -> Network:
    """Returns the network as the roster's node sees it. The lock gives only the genesis.

    A replaced node is planned as an observer: the genesis names its old account as the validator, and only the
    validators' votes can change that.
    """
    denied = tuple(member.ordinal for member in roster.members if member.denied)
    spec = spec.model_copy(update={"nodes": spec.nodes.model_copy(update={"denied": denied})})
    nodes = [Node(each.ordinal, "observer", each.identity, each.endpoints) for each in roster.members if each.endpoints]
    total = len(lock.documents)
    first = plan(spec, [each.document.identity for each in lock.documents], [node.endpoints for node in nodes[:total]])
    founders = tuple(
        replace(now, role=then.role) if _has_first_keys(now.identity, then.identity) else now
        for now, then in zip(nodes[:total], first.nodes, strict=True)
    )
    named = [member for member in roster.members if member.alias]
    return ExtendedNetwork(
        spec,
        founders,
        first.genesis,
        first.genesis_validators,
        joined_later=tuple(nodes[total:]),
        invited=frozenset(member.ordinal for member in named if member.ordinal > total),
        aliases={member.name: member.label for member in named},
    )


def _has_first_keys(now: PublicIdentity, first: PublicIdentity) -> bool:
    """The key for private transactions has no part in consensus, and may have been added later."""
    return replace(now, tm_key=first.tm_key) == first


@dataclass(frozen=True)
class ExtendedNetwork(Network):
    """A network with the nodes that joined after the genesis."""

    joined_later: tuple[Node, ...] = ()
    invited: frozenset[int] = frozenset()
    """Ordinals of those that joined with an invitation."""

    @property
    def all_nodes(self) -> tuple[Node, ...]:
        return (*self.nodes, *self.joined_later)

    def node(self, ordinal: int) -> Node:
        if ordinal <= len(self.nodes):
            return super().node(ordinal)
        return next(node for node in self.joined_later if node.ordinal == ordinal)

    def peers_of(self, node: Node) -> tuple[Node, ...]:
        """See `member_peers`. A denied node is not replaced by another peer, because each node has its own list of
        denied nodes. A node that joined later is a peer only while its address is known."""
        if node.ordinal in self.spec.nodes.denied:
            return ()
        total, full_mesh = len(self.nodes), consensus_of(self.spec.consensus.kind).full_mesh
        ordinals = member_peers(node.ordinal, total, [each.ordinal for each in self.all_nodes], self.invited, full_mesh)
        peers = (self.node(ordinal) for ordinal in ordinals if ordinal not in self.spec.nodes.denied)
        return tuple(peer for peer in peers if peer.ordinal <= total or peer.endpoints.p2p.host != UNKNOWN_ADDRESS)
