"""Renders a node's files: record, genesis, client configuration."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from pathlib import Path, PurePosixPath

from quorumkit.engines.base import Engine, engine_of
from quorumkit.engines.transaction_managers import manager_of
from quorumkit.errors import GenesisMismatchError
from quorumkit.model.consensus import consensus_of
from quorumkit.model.network import Network, Node
from quorumkit.model.node_record import (
    RECORD_NAME,
    ClientBuild,
    ConsensusRecord,
    EngineRecord,
    NodeRecord,
    PeerRecord,
    TmRecord,
    record_bytes,
)
from quorumkit.model.rpc_access import AccessRecord, ServerRecord
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.stores import repair_command
from quorumkit.util.files import to_json


def client_of(spec: NetworkSpec) -> ClientBuild:
    """Returns the client that the spec requests for its nodes."""
    cometbft = spec.engine.cometbft if spec.runtime == "process" else ()
    return ClientBuild(spec.engine.version, _client_path(spec), spec.engine.image, cometbft=cometbft)


def render_genesis(network: Network) -> bytes:
    """Returns the content of `genesis.json`, which is the same for every node."""
    return to_json(network.genesis)


def record_of(network: Network, node: Node) -> NodeRecord:
    """Returns the record of a node, which configures its node program."""
    spec = network.spec
    consensus = consensus_of(spec.consensus.kind)
    client = client_of(spec)
    return NodeRecord(
        network=spec.name,
        chain_id=spec.chain_id,
        gas_limit=spec.genesis.gas_limit,
        free_gas=spec.gas_is_free,
        gas_price=spec.genesis.gas_price or None,
        public=spec.is_public(node.ordinal),
        denied=node.ordinal in spec.nodes.denied,
        access=_access(spec, node),
        keys=spec.keys,
        backup=spec.backup,
        server=ServerRecord(
            path_prefixes=spec.rpc.path_prefixes,
            max_logs=spec.rpc.max_logs,
            missing_history=spec.rpc.missing_history or ("refuse" if spec.genesis.previous_hash else None),
        ),
        engine=EngineRecord(
            kind=spec.engine.kind,
            version=client.version,
            image=client.image,
            binary=client.binary,
            cometbft=client.cometbft,
            state=spec.engine.state,
            cache=spec.engine.cache,
            verbosity=spec.engine.verbosity,
            client_arguments=spec.engine.flags(without=EngineRecord.model_fields),
        ),
        consensus=ConsensusRecord(
            kind=spec.consensus.kind,
            period=spec.consensus.period,
            quorum=consensus.quorum(spec.nodes.validators),
            blocks_on_demand=consensus.blocks_on_demand(spec.consensus),
            raft_block_time=spec.consensus.raft_block_time if "raft_block_time" in consensus.spec_fields else None,
            empty_block_period=spec.consensus.empty_block_period,
        ),
        tm=_transaction_manager(network, node),
        node=node,
        peers=tuple(_peer(peer) for peer in network.peers_of(node)),
        aliases=dict(network.aliases),
    )


def render_node(network: Network, node: Node, *, first_format: bool = False) -> dict[str, bytes]:
    """Returns a node's files without secrets, by path below its directory. For `first_format` and errors see
    `record_bytes`."""
    files = {RECORD_NAME: record_bytes(record_of(network, node), first_format=first_format)}
    files |= engine_of(network.spec).node_files(network, node)
    if network.spec.transaction_manager is not None:
        files |= manager_of(network.spec.transaction_manager.kind).files(network, node)
    return files


def keeping(network: Network, name: str, source: Path) -> Callable[[bytes, bytes], bytes] | None:
    """Returns the function that merges the existing file `name` at `source` with its newly rendered content. None for
    most files, which are replaced; a transaction manager's configuration keeps its operator's additions, and its list
    of members their former keys.
    """
    manager = network.spec.transaction_manager
    if manager is None or name not in (manager_of(manager.kind).config, "tm/members.json"):
        return None
    return partial(manager_of(manager.kind).keep, source=source)


def _client_path(spec: NetworkSpec) -> str | None:
    """Returns the path of the spec's client binary, relative to a node's directory. None if the starter of the node
    program selects the client, as in containers."""
    named = spec.engine.binary
    if named is None or not spec.is_for_this_machine_alone:
        return None
    return named if named.startswith("~") else str(PurePosixPath("../..", named))


def _access(spec: NetworkSpec, node: Node) -> AccessRecord | None:
    rpc = spec.rpc
    jwt = rpc.jwt.for_node(spec.name, node.name) if rpc.jwt else None
    return AccessRecord(api_keys=rpc.api_keys, jwt=jwt, tls=rpc.tls) if rpc.is_protected else None


def _peer(node: Node) -> PeerRecord:
    return PeerRecord(name=node.name, enode=node.enode, further_keys=dict(node.identity.further_keys))


def _transaction_manager(network: Network, node: Node) -> TmRecord | None:
    manager, endpoint, key = network.spec.transaction_manager, node.endpoints.tm, node.identity.tm_key
    if manager is None or endpoint is None or key is None:
        return None

    def is_among(one: Node, names: Sequence[str]) -> bool:
        return one.name in names or network.aliases.get(one.name) in names

    always = [each.identity.tm_key for each in network.all_nodes if is_among(each, manager.always_for)]
    return TmRecord(
        kind=manager.kind,
        apart=network.spec.manager_apart,
        always_for=tuple(filter(None, always)),
        auto_approve=is_among(node, manager.auto_approve),
        callback_hosts=manager.callback_hosts,
    )


# Checks the state scheme: `engine.state` determines how a client stores its chain, and some clients cannot change it
# later.


def check_state_scheme(engine: Engine, requested: str, nodes: Iterable[Path]) -> None:
    """Checks the chains in these node directories.

    Raises:
        GenesisMismatchError: the client cannot use one of the chains with that `engine.state`.
    """
    for node in sorted(nodes):
        states = engine.state_scheme(node)
        if states and requested not in states:
            raise GenesisMismatchError(
                f"engine.state: {requested}: the chain of {node.name} was created with {' or '.join(states)},"
                f" and {engine.kind} cannot change that",
                hint=f"restore `state: {states[0]}`, or create a new network. If you did not change it, the database is"
                f" damaged: {repair_command(node.name, 'chain')}",
            )
