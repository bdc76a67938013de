"""Addresses and ports of a member's one node, which listens on the machine's own addresses on every platform."""

from __future__ import annotations

import contextlib
from dataclasses import dataclass
from itertools import chain
from pathlib import Path

from quorumkit.errors import CorruptFileError, SpecError
from quorumkit.membership.store import ExchangeStore
from quorumkit.model.network import NodeEndpoints
from quorumkit.model.node_record import read_record
from quorumkit.model.spec import NetworkSpec
from quorumkit.platforms.ports import EXCHANGE_PORT, P2P_PORT, RPC_PORT, TM_PORT, can_listen, first_free_port
from quorumkit.platforms.reservations import Reservation, open_reservations
from quorumkit.util.addresses import LOOPBACK, Endpoint, is_literal_address


@dataclass(frozen=True)
class MemberPorts:
    """Endpoints of a member's node."""

    exchange: Endpoint
    endpoints: NodeEndpoints

    @property
    def for_members(self) -> list[int]:
        """The ports that the other members must reach."""
        return sorted({self.exchange.port, *self.endpoints.peer_ports})

    @property
    def arguments(self) -> list[str]:
        """The options of `quorumkit node run`."""
        own = self.endpoints
        return [
            *("--exchange-bind", str(self.exchange), "--p2p-bind", str(own.p2p_bind), "--rpc-bind", str(own.rpc_bind)),
            *(word for kind, port in own.ports.items() for word in (f"--{kind}-port", str(port))),
            *(["--tm-bind", str(own.tm_bind)] if own.tm_bind else []),
        ]


def member_ports(spec: NetworkSpec, node: Path) -> MemberPorts:
    """Returns the ports of the member's node in the directory `node`. Each is the spec's, or else the one that the node
    had before, as firewalls depend on it. A new node gets the usual port, or the next one that is free and that no
    stopped network has reserved. Reserves the ports.

    Raises:
        SpecError: the spec has no `member.host`.
        PortError: no port is free.
    """
    member, host, bind = spec.member, _host_of(spec), bind_address(spec)
    assert member is not None
    rpc_bind = member.rpc_address or (bind if Endpoint(bind, 1).is_loopback else LOOPBACK)
    named = {name: port.number for name, port in spec.engine_profile.ports(spec.consensus.kind).items()}
    usual = {"exchange": EXCHANGE_PORT, "p2p": P2P_PORT, "rpc": RPC_PORT, **named}
    usual |= {"tm": TM_PORT} if spec.transaction_manager else {}
    # With a link the others are unused, but a change would make Compose replace the container.
    used = {kind: rpc_bind if kind == "rpc" else bind for kind in usual if kind == "rpc" or not spec.link.port}
    with open_reservations(node.parent.parent) as reservations:
        ports = _ports_before(node, member.ordinal, reservations.mine) | spec.ports.model_dump(exclude_none=True)
        for kind in usual:
            if kind not in used:
                ports.setdefault(kind, usual[kind])
            elif kind not in ports:
                taken = {*ports.values(), *chain(*reservations.of_others_at(used[kind]))}
                ports[kind] = first_free_port(used[kind], usual[kind], without=taken)
        reservations.mine.ports = {f"{kind}@{at}": range(ports[kind], ports[kind] + 1) for kind, at in used.items()}
    rpc = Endpoint(rpc_bind, ports["rpc"])
    endpoints = NodeEndpoints(
        p2p=Endpoint(host, ports["p2p"]),
        p2p_bind=Endpoint(bind, ports["p2p"]),
        rpc_bind=rpc,
        rpc_url=f"http://{rpc if rpc.is_loopback else Endpoint(host, rpc.port)}",
        ports={name: ports[name] for name in named},
        tm=Endpoint(host, ports["tm"]) if "tm" in usual else None,
        tm_bind=Endpoint(bind, ports["tm"]) if "tm" in usual else None,
    )
    return MemberPorts(Endpoint(bind, ports["exchange"]), endpoints)


def bind_address(spec: NetworkSpec) -> str:
    """Returns the address on which a member's node listens for the others. Raises SpecError without `member.host`."""
    return address_for(_host_of(spec))


def address_for(host: str) -> str:
    """Returns the address on which a node listens that the others reach at this host."""
    is_here = is_literal_address(host) and can_listen(host, 0)
    return host if is_here else "::" if ":" in host else "0.0.0.0"  # noqa: S104 - behind a name or a NAT


def _host_of(spec: NetworkSpec) -> str:
    if spec.member is None or spec.member.host is None:
        raise SpecError("member.host: missing", hint="set it to the address at which the other members reach this node")
    return spec.member.host


def _ports_before(node: Path, ordinal: int, reserved: Reservation) -> dict[str, int]:
    ports: dict[str, int] = {}
    with contextlib.suppress(CorruptFileError):  # the node reports that itself
        for own in (each for each in ExchangeStore(node).read_documents() if each.ordinal == ordinal):
            ports = ExchangeStore(node).read_direct_ports() if own.has_link else own.all_ports
            for kind, block in reserved.ports.items():
                if kind.startswith("rpc@"):  # in case the record is lost
                    ports["rpc"] = block.start
        ports["rpc"] = read_record(node).endpoints.rpc_bind.port
    return ports
