"""Sample specs, identities and networks."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from quorumkit.model.network import Network, NodeEndpoints, plan
from quorumkit.model.node_keys import PublicIdentity
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import parse_spec
from quorumkit.util.addresses import Endpoint
from support.clique import on_clique


def spec_of(validators: int = 3, observers: int = 0, **fields: object) -> NetworkSpec:
    """Returns a spec with geth and Clique, unless the fields say otherwise."""
    nodes = {"validators": validators, "observers": observers}
    return parse_spec(on_clique({"name": "bank", "nodes": nodes, **fields}))


def identity_number(number: int) -> PublicIdentity:
    """A well-formed identity that needs no cryptography."""
    return PublicIdentity(enode_key=f"{number:0128x}", account=f"0x{number:040x}")


def endpoints_number(number: int) -> NodeEndpoints:
    return NodeEndpoints(
        p2p=Endpoint("127.0.0.1", 20000 + number),
        p2p_bind=Endpoint("127.0.0.1", 20000 + number),
        rpc_bind=Endpoint("127.0.0.1", 10000 + number),
        rpc_url=f"http://127.0.0.1:{10000 + number}",
    )


def planned(spec: NetworkSpec) -> Network:
    numbers = range(1, spec.nodes.total + 1)
    names = further.names if (further := spec.engine_profile.further_keys) else ()
    identities = [replace(identity_number(n), further_keys=dict.fromkeys(names, f"{n:064x}")) for n in numbers]
    ports = {name: port.number for name, port in spec.engine_profile.ports(spec.consensus.kind).items()}
    return plan(spec, identities, [replace(endpoints_number(n), ports=ports) for n in numbers])


Addresses = Callable[[list[NodeEndpoints | None]], list[NodeEndpoints]]


def bft_addresses(spec: NetworkSpec) -> Addresses:
    """Returns fixed endpoints for a bft network, including transaction managers."""
    found = []
    for number in range(1, spec.nodes.total + 1):
        manager = Endpoint("127.0.0.1", 28000 + number) if spec.transaction_manager else None
        ports = {"bft": 24000 + number, "light": 21000 + number}
        found.append(replace(endpoints_number(number), ports=ports, tm=manager, tm_bind=manager))
    return lambda present: found


def fixed_addresses(present: list[NodeEndpoints | None]) -> list[NodeEndpoints]:
    """Returns fixed endpoints without probing any port."""
    return [endpoints_number(number) for number in range(1, len(present) + 1)]
