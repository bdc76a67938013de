"""Finds free ports on this machine, and defines the fixed ports in containers."""

from __future__ import annotations

import contextlib
import errno
import socket
from collections.abc import Callable, Collection, Iterator, Sequence
from contextvars import ContextVar

from quorumkit.errors import PortError
from quorumkit.model.engine import named_ports
from quorumkit.model.network import NodeEndpoints
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import SPEC_NAME
from quorumkit.platforms.reservations import Reservations
from quorumkit.util.addresses import LOOPBACK, Endpoint

_FIRST = {"exchange": 6545, "rpc": 8545, "tm": 24000, "p2p": 30303}
_LAST = {"exchange": 8544, "rpc": 23999, "tm": 26999, "p2p": 32767}
"""Linux assigns no ports below 32768 automatically (ip(7), ip_local_port_range). Ports that only some engines need have
their range in `NamedPort.block`."""
_APART = "+"
"""Suffix for the second block of ports: for nodes that did not fit after the first block."""


_claims: ContextVar[dict[int | str, socket.socket | None] | None] = ContextVar("claims", default=None)
"""Claims of this process by port, inside `claimed_ports`. None means that another process was first."""
_CLAIM = "\0quorumkit-port-{}"


@contextlib.contextmanager
def claimed_ports() -> Iterator[None]:
    """Claims the ports that are chosen inside the block, until its end. Servers listen on them only seconds later, and
    another network that starts meanwhile would choose the same ports, unless it shares this user's reservations.

    A claim is an abstract unix socket (unix(7)): all processes with the same ports see it, and the kernel removes it at
    the process's end.
    """
    if _claims.get() is not None:  # an outer block keeps them
        yield
        return
    claims: dict[int | str, socket.socket | None] = {}
    token = _claims.set(claims)
    try:
        yield
    finally:
        _claims.reset(token)
        for claim in filter(None, claims.values()):
            claim.close()


def _claim(port: int | str) -> socket.socket | None:
    """Claims a port. Returns None if another process has claimed it."""
    claim = socket.socket(socket.AF_UNIX)
    try:
        claim.bind(_CLAIM.format(port))
        claim.listen(1)
    except OSError as error:  # only Linux has such sockets
        if error.errno == errno.EADDRINUSE:
            claim.close()
            return None
    return claim


def _claim_all(ports: Collection[int | str]) -> bool:
    """Claims ports inside `claimed_ports`; does nothing elsewhere. Returns False if another process has claimed one."""
    claims = _claims.get()
    if claims is None:
        return True
    claims |= {port: _claim(port) for port in ports if port not in claims}
    return all(claims[port] for port in ports)


def _is_claimed(port: int) -> bool:
    with socket.socket(socket.AF_UNIX) as probe:
        probe.setblocking(False)
        try:
            probe.connect(_CLAIM.format(port))
        except BlockingIOError:  # others are asking, too
            return True
        except OSError:
            return False
        return True


def port_is_free(port: int) -> bool:
    """Returns whether a server could listen on the port now, and no other network is about to."""
    claims = _claims.get() or {}
    return can_listen(LOOPBACK, port) and (claims[port] is not None if port in claims else not _is_claimed(port))


def first_free_port(host: str, first: int, *, without: Collection[int]) -> int:
    """Returns the first port from `first` on that a server could listen on at this address, and claims it.

    Raises:
        PortError: no port is free.
    """
    for port in range(first, first + 1000):
        # A claim by number stands for loopback, which a server on all addresses uses too.
        claim = port if Endpoint(host, port).from_here.host == LOOPBACK else f"{host}-{port}"
        if port not in without and can_listen(host, port) and _claim_all([claim]):
            return port
    raise PortError(f"{host}: no free port from {first} on", hint=f"set the ports in {SPEC_NAME}")


def can_listen(host: str, port: int) -> bool:
    """Returns whether a server could listen at this literal address and port now."""
    return _bind_error(host, port) is None


def why_not_free(host: str, port: int) -> tuple[str, str]:
    """Returns why no server can listen at a port, as the words after "port N", and the way out."""
    if isinstance(_bind_error(host, port), PermissionError):
        return "is only for root", f"run `sudo sysctl net.ipv4.ip_unprivileged_port_start={port}`"
    return f"is taken{port_holder(port)}", "stop the process that uses it"


def port_error(kind: str, port: int, otherwise: str) -> PortError:
    """Returns the error for a port of the spec's `ports` that is not free. `otherwise` is a second way out."""
    what, way = why_not_free(LOOPBACK, port)
    return PortError(f"ports.{kind}: port {port} {what}", hint=f"{way}, or {otherwise}")


def _bind_error(host: str, port: int) -> OSError | None:
    try:
        with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind((host, port))
    except OSError as error:
        return error
    return None


def choose_each(
    reservations: Reservations,
    kind: str,
    requested: int | None,
    total: int,
    *,
    held: Sequence[int] = (),
    running: frozenset[int] = frozenset(),
    fixed: bool = False,
    gone: Collection[int] = (),
    lost: Collection[int] = (),
) -> list[int]:
    """Chooses every node's port of one kind, and records the ports in the reservations. Returns them by ordinal.

    New nodes get one block: the requested one or a free one. Nodes that have a port already (`held`, by ordinal) keep
    it; new nodes then get the ports right after, or a separate block. `running` are ports that the network itself
    listens on now. `fixed` nodes cannot change their port. The ports of `gone` nodes (ordinals) may be in use by
    others. `lost` nodes (ordinals) have no record, so their held ports are guesses, and change if they have an owner.

    Raises:
        PortError: a requested port, or a held port of `fixed` nodes, is taken; or no block is free.
    """
    held = held[:total]
    if requested is None:
        held = _replace_wrong_guesses(reservations, kind, held, {*lost} - {*gone})
    taken = [
        port
        for ordinal, port in enumerate(held, start=1)
        if ordinal not in gone and port not in running and not port_is_free(port)
    ]
    if fixed and taken:
        what, way = why_not_free(LOOPBACK, taken[0])
        raise PortError(f"ports.{kind}: port {taken[0]} {what}, and the nodes' ports cannot change now", hint=way)
    if fixed and held and requested not in (None, held[0]):
        raise PortError(
            f"ports.{kind}: node1 listens on {held[0]}, and the nodes' ports cannot change now",
            hint=f"`quorumkit down` first, or restore ports.{kind}",
        )
    if requested is None and held and not taken and (fixed or running or not _is_displaced(reservations, kind, held)):
        new = _block_after(reservations, kind, held, total - len(held)) if len(held) < total else range(0)
        ports = [*held, *new]
    else:
        first = _choose_block(reservations, kind, requested, total, running=running)
        ports = [*range(first, first + total)]
    in_a_row = next((n for n, port in enumerate(ports) if port != ports[0] + n), total)
    reservations.mine.ports[kind] = range(ports[0], ports[0] + in_a_row)
    reservations.mine.ports.pop(kind + _APART, None)
    if apart := ports[in_a_row:]:
        reservations.mine.ports[kind + _APART] = range(min(apart), max(apart) + 1)
    if _claim_all([port for ordinal, port in enumerate(ports, start=1) if ordinal not in gone and port not in running]):
        return ports
    # Another process has claimed a port since it was found to be free. The next choice counts it as taken.
    return choose_each(reservations, kind, requested, total, held=held, running=running, fixed=fixed, gone=gone)


def _is_displaced(reservations: Reservations, kind: str, held: Sequence[int]) -> bool:
    """Returns whether another kind of this network has moved to one of these ports. That can happen in a copied
    directory, whose ports are not reserved yet."""
    blocks = (block for name, block in reservations.mine.ports.items() if name != kind and not name.endswith(_APART))
    return any(port in block for block in blocks for port in held)


def _replace_wrong_guesses(
    reservations: Reservations, kind: str, held: Sequence[int], lost: Collection[int]
) -> list[int]:
    """Gives a lost node a free port if its guessed port belongs to another node, kind or network. That happens if the
    node was added later, when the ports after its neighbour's were taken."""
    ports = [*held]
    for index in (index for index in range(len(ports)) if index + 1 in lost):
        taken = [range(port, port + 1) for port in ports[:index] + ports[index + 1 :]] + _taken(reservations, kind)
        if any(ports[index] in block for block in taken):
            ports[index] = _free_block(kind, 1, taken)
    return ports


def lost_records(present: Sequence[NodeEndpoints | None]) -> list[int]:
    """Returns the ordinals of the nodes without a record."""
    return [ordinal for ordinal, node in enumerate(present, start=1) if node is None]


def held_ports(present: Sequence[NodeEndpoints | None], port_of: Callable[[NodeEndpoints], int | None]) -> list[int]:
    """Returns the nodes' existing ports, by ordinal, up to the last node that has one. A node without a record is
    assumed to have the port after its neighbour's."""
    ports = [port_of(node) if node else None for node in present]
    while ports and not ports[-1]:
        ports.pop()
    known = next((index for index, port in enumerate(ports) if port), 0)
    held: list[int] = []
    for index, port in enumerate(ports):
        held.append(port or (held[-1] + 1 if held else int(ports[known] or 0) - known + index))
    return held


def _block_after(reservations: Reservations, kind: str, held: Sequence[int], count: int) -> range:
    """Returns the next `count` ports if they are free, otherwise a block elsewhere."""
    block = range(held[-1] + 1, held[-1] + 1 + count)
    taken = [range(port, port + 1) for port in held] + _taken(reservations, kind)
    last = _bounds(kind)[1]
    if block[-1] <= last and all(map(port_is_free, block)) and not any(_overlap(block, one) for one in taken):
        return block
    first = _free_block(kind, count, taken)
    return range(first, first + count)


def _taken(reservations: Reservations, kind: str) -> list[range]:
    """Returns the ports that other networks have reserved, and this network for other kinds: the blocks of some kinds
    come from the same range."""
    own = [block for name, block in reservations.mine.ports.items() if name not in (kind, kind + _APART)]
    return [*own, *reservations.of_others_at(LOOPBACK)]


def _choose_block(
    reservations: Reservations, kind: str, requested: int | None, total: int, *, running: frozenset[int]
) -> int:
    """Returns the first port of a block of `total` ports: the requested port, or the next free block's. `running` are
    ports that the network itself listens on now.

    Raises:
        PortError: a requested port is taken, or no block is free.
    """
    if requested is None:
        return _free_block(kind, total, _taken(reservations, kind))
    for port in range(requested, requested + total):
        if port not in running and not port_is_free(port):
            raise port_error(kind, port, f"change or remove ports.{kind} in {SPEC_NAME}")
    return requested


def _free_block(kind: str, total: int, taken: list[range]) -> int:
    start, last = _bounds(kind)
    first = start
    while first + total - 1 <= last:
        block = range(first, first + total)
        overlapping = [other for other in taken if _overlap(block, other)]
        if overlapping:
            first = max(other.stop for other in overlapping)
            continue
        busy = [port for port in block if not port_is_free(port)]
        if not busy:
            return first
        first = busy[-1] + 1
    raise PortError(
        f"no {total} free ports in a row from {start} to {last} for {kind}",
        hint=f"stop other networks, or set ports.{kind} in {SPEC_NAME} to the first port of a free block",
    )


def _bounds(kind: str) -> tuple[int, int]:
    """Returns the first and the last allowed port of that kind."""
    if kind in _FIRST:
        return _FIRST[kind], _LAST[kind]
    block = named_ports()[kind].block
    return block[0], block[-1]


def _overlap(one: range, other: range) -> bool:
    return one.start < other.stop and other.start < one.stop


def port_holder(port: int) -> str:
    """Returns the process that listens on a port, as ` by NAME (pid N)`; empty if this user may not see it."""
    import psutil

    with contextlib.suppress(psutil.Error):
        for connection in psutil.net_connections("tcp"):
            if connection.status == psutil.CONN_LISTEN and connection.laddr[1:2] == (port,) and connection.pid:
                with contextlib.suppress(psutil.Error):
                    return f" by {psutil.Process(connection.pid).name()} (pid {connection.pid})"
    return ""


# Endpoints of nodes that have their own address, in a container or pod. Pure functions.
#
# `quorumkit node run --exchange` has the same default ports.


NODE_CONTAINER = "node"
"""Name of the node program's container in a pod; users may add other containers to the pod."""

RPC_PORT = 8545
P2P_PORT = 30303
TM_PORT = 9001
EXCHANGE_PORT = 9546
HEALTH_PORT = 9545
REMOTE_PORT = 9547

_ANY = "0.0.0.0"  # noqa: S104 - the container's own network


def container_endpoints(
    spec: NetworkSpec, host: str, *, rpc_url: str, rpc_names: tuple[str, ...], tm_host: str | None = None
) -> NodeEndpoints:
    """Returns the endpoints of a node in a container. Other nodes reach it by `host`, an address or a name, and its
    transaction manager by `tm_host` if that has its own container."""
    manager = spec.transaction_manager is not None
    return NodeEndpoints(
        p2p=Endpoint(host, P2P_PORT),
        p2p_bind=Endpoint(_ANY, P2P_PORT),
        rpc_bind=Endpoint(_ANY, RPC_PORT),
        rpc_url=rpc_url,
        rpc_names=rpc_names,
        ports={name: port.number for name, port in spec.engine_profile.ports(spec.consensus.kind).items()},
        tm=Endpoint(tm_host or host, TM_PORT) if manager else None,
        tm_bind=Endpoint(_ANY, TM_PORT) if manager else None,
    )
