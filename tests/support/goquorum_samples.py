"""Sample plans of GoQuorum networks."""

from __future__ import annotations

from quorumkit.model.network import Network, NodeEndpoints, plan
from support.samples import endpoints_number, identity_number, spec_of


def network_of(kind: str, validators: int = 3, observers: int = 0) -> Network:
    spec = spec_of(validators, observers, engine={"kind": "goquorum"}, consensus={"kind": kind})

    def endpoints(number: int) -> NodeEndpoints:
        plain = endpoints_number(number)
        return NodeEndpoints(
            **{name: getattr(plain, name) for name in ("p2p", "p2p_bind", "rpc_bind", "rpc_url")},
            ports={"raft": 27000 + number} if kind == "raft" else {},
        )

    numbers = range(1, spec.nodes.total + 1)
    return plan(spec, [identity_number(number) for number in numbers], [endpoints(number) for number in numbers])
