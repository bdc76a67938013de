"""Plans a network: nodes, roles, peers, genesis."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Annotated, Any, Literal

from pydantic import Field

from quorumkit.errors import SpecError
from quorumkit.model.consensus import consensus_of
from quorumkit.model.engine import GenesisContent, named_ports
from quorumkit.model.genesis_state import DIGEST_FIELD, FIRST_BLOCK_FIELD, PREVIOUS_HASH_FIELD
from quorumkit.model.node_keys import PublicIdentity
from quorumkit.model.spec import NetworkSpec
from quorumkit.util.addresses import Endpoint, Enode, Port

Role = Literal["validator", "observer"]

FULL_MESH = 32
"""Up to this number of nodes, every node is a static peer of every other. In larger networks a node's static peers are
the nodes 1, 2, 4, 8 … places before and after it. N nodes then keep about 2·log2(N) connections each, and any two are
at most log2(N) hops apart."""


@dataclass(frozen=True)
class NodeEndpoints:
    """Addresses and ports of a node, for its peers and users, and the ones on which its client listens."""

    p2p: Endpoint
    """The address that the other nodes dial."""
    p2p_bind: Endpoint
    rpc_bind: Endpoint
    rpc_url: str
    """HTTP JSON-RPC, as the network's operator reaches it."""
    rpc_names: tuple[str, ...] = ("localhost",)
    """Host names under which JSON-RPC answers. IP addresses always work."""
    ports: Mapping[str, Port] = field(default_factory=dict, hash=False)
    """Further ports that the client needs (`EngineProfile.ports`), by name; on the host of `p2p`."""
    tm: Endpoint | None = None
    """The address that the other nodes' transaction managers dial, if the node has a transaction manager."""
    tm_bind: Endpoint | None = None

    @property
    def peer_ports(self) -> frozenset[int]:
        """All ports on which the node listens for other nodes."""
        return frozenset([self.p2p_bind.port, *self.ports.values(), *([self.tm_bind.port] if self.tm_bind else [])])


@dataclass(frozen=True)
class Node:
    """One node of a network."""

    ordinal: Annotated[int, Field(ge=1)]
    role: Role
    identity: PublicIdentity
    endpoints: NodeEndpoints

    @property
    def name(self) -> str:
        return node_name(self.ordinal)

    @property
    def enode(self) -> Enode:
        """The node's enode URL, which also tells the other nodes its named ports."""
        ports = {named.enode_field: self.endpoints.ports.get(name) for name, named in named_ports().items()}
        query = "&".join(["discport=0", *(f"{field}={port}" for field, port in ports.items() if field and port)])
        return Enode(self.identity.enode_key, self.endpoints.p2p, query)


@dataclass(frozen=True)
class Network:
    """A planned network, from which the files of its nodes are rendered."""

    spec: NetworkSpec
    nodes: tuple[Node, ...]
    """The nodes by ordinal, lowest first."""
    genesis: dict[str, Any]
    genesis_validators: tuple[PublicIdentity, ...]
    """The validators that the first block names, by ordinal. They may have been removed or replaced since."""
    aliases: Mapping[str, str] = field(default_factory=dict, kw_only=True, hash=False)
    """The members' names, by the name of their node: `{"node2": "insurer"}`."""

    def node(self, ordinal: int) -> Node:
        return self.nodes[_index(self.nodes, ordinal)]

    @property
    def all_nodes(self) -> tuple[Node, ...]:
        """All nodes by ordinal, including denied nodes and those that joined after the genesis."""
        return self.nodes

    @property
    def members(self) -> tuple[Node, ...]:
        """The nodes from which the others accept connections, by ordinal."""
        denied = self.spec.nodes.denied
        return tuple(node for node in self.all_nodes if node.ordinal not in denied) if denied else self.all_nodes

    def peers_of(self, node: Node) -> tuple[Node, ...]:
        """The static peers of a node, by ordinal. Peering is mutual: if A is a peer of B, B is a peer of A."""
        if node.ordinal in self.spec.nodes.denied:
            return ()
        full_mesh = consensus_of(self.spec.consensus.kind).full_mesh
        # Positions among the members, not ordinals, so that removed nodes leave no gap.
        members = self.members
        positions = peer_ordinals(_index(members, node.ordinal) + 1, len(members), full_mesh=full_mesh)
        return tuple(members[position - 1] for position in positions)


def _index(nodes: Sequence[Node], ordinal: int) -> int:
    """The index of the node with that ordinal."""
    return bisect_left(nodes, ordinal, key=lambda node: node.ordinal)


def ports_in(enode: Enode) -> dict[str, int]:
    """The named ports in an enode URL (`NodeEndpoints.ports`)."""
    fields = {name: enode.fields.get(named.enode_field or "") for name, named in named_ports().items()}
    return {name: int(text) for name, text in fields.items() if text and text.isdecimal()}


def node_name(ordinal: int) -> str:
    """The node's name: node1 … nodeN."""
    return f"node{ordinal}"


def node_names(spec: NetworkSpec) -> list[str]:
    """The names of the nodes that a spec's directory has, by ordinal."""
    return [node_name(ordinal) for ordinal in own_ordinals(spec)]


def own_ordinals(spec: NetworkSpec) -> tuple[int, ...]:
    """The ordinals of the nodes that a spec's directory has: one member's, or else all."""
    return (spec.member.ordinal,) if spec.member else spec.nodes.ordinals


def role_of(ordinal: int, spec: NetworkSpec) -> Role:
    """The first `nodes.validators` ordinals are validators, the others observers."""
    return "validator" if ordinal <= spec.nodes.validators else "observer"


def peer_ordinals(ordinal: int, total: int, *, full_mesh: bool = False) -> list[int]:
    """The ordinals of a node's static peers in a network of `total` nodes, ascending; with `full_mesh`, all other nodes
    regardless of their number."""
    if full_mesh or total <= FULL_MESH:
        return [other for other in range(1, total + 1) if other != ordinal]
    peers = set()
    stride = 1
    while stride < total:
        peers |= {(ordinal - 1 + stride) % total + 1, (ordinal - 1 - stride) % total + 1}
        stride *= 2
    return sorted(peers - {ordinal})


def plan(
    spec: NetworkSpec,
    identities: Sequence[PublicIdentity],
    endpoints: Sequence[NodeEndpoints],
    *,
    genesis_validators: Sequence[PublicIdentity] | None = None,
) -> Network:
    """Plans the network of a spec. `identities` and `endpoints` have one entry for each node, by ordinal.
    `genesis_validators` are the validators of the first block; by default, the validators of the spec. Give them if
    some of them were replaced since: a replacement is an observer until it is voted in.

    Raises:
        SpecError: the spec's `genesis.alloc` has a contract at a node's account.
    """
    ordinals = spec.nodes.ordinals
    if not len(identities) == len(endpoints) == len(ordinals):
        raise ValueError(f"{len(identities)} identities and {len(endpoints)} endpoints for {len(ordinals)} nodes")
    # The genesis does not contain observers, so that new ones can join a running network.
    validators = list(genesis_validators if genesis_validators is not None else identities[: spec.nodes.validators])
    if len(validators) != spec.nodes.validators:
        raise ValueError(f"{len(validators)} of the {spec.nodes.validators} validators of the first block")
    first = {genesis_validator.enode_key for genesis_validator in validators}
    nodes = tuple(
        Node(ordinal, "validator" if identity.enode_key in first else "observer", identity, endpoint)
        for ordinal, identity, endpoint in zip(ordinals, identities, endpoints, strict=True)
    )
    consensus = consensus_of(spec.consensus.kind)
    balances = {
        identity.account.lower(): spec.genesis.node_balance for identity in validators if spec.genesis.node_balance
    }
    own = {identity.account.lower() for identity in identities}
    others = {account.lower(): entry for account, entry in spec.genesis.accounts_beside_nodes.items()}
    balances |= {account: entry.balance for account, entry in others.items()}
    contracts = {account: entry.as_genesis() for account, entry in others.items() if entry.is_contract}
    # An account with code cannot send transactions (EIP-3607).
    if both := own & {account for account, entry in others.items() if entry.code != "0x"}:
        raise SpecError(f"genesis.alloc.{min(both)}: this is a node's own account, which cannot be a contract")
    genesis = spec.engine_profile.genesis(
        GenesisContent(
            chain_id=spec.chain_id,
            gas_limit=spec.genesis.gas_limit,
            free_gas=spec.gas_is_free,
            base_fee=spec.genesis.base_fee,
            fork=spec.genesis.fork,
            fork_times=spec.genesis.fork_times,
            balances=balances,
            contracts=contracts,
            validators=tuple(validators),
            consensus_fields=consensus.genesis_fields(
                spec.consensus, [consensus.validator_address(identity) for identity in validators]
            ),
        )
    )
    if spec.genesis.state_sha256:
        genesis[DIGEST_FIELD] = spec.genesis.state_sha256
    if spec.genesis.first_block > 1:
        genesis[FIRST_BLOCK_FIELD] = spec.genesis.first_block
    if spec.genesis.previous_hash:
        genesis[PREVIOUS_HASH_FIELD] = spec.genesis.previous_hash
    return Network(spec, nodes, genesis, tuple(validators))
