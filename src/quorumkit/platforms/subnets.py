"""Subnets for the containers of a network."""

from __future__ import annotations

import contextlib
import ipaddress
import socket
from collections.abc import Iterable
from pathlib import Path

from quorumkit.errors import PortError
from quorumkit.model.spec_file import SPEC_NAME
from quorumkit.model.spec_sections import FIRST_HOST
from quorumkit.platforms.reservations import open_reservations

Subnet = ipaddress.IPv4Network

_CANDIDATES = Subnet("172.28.0.0/14")
"""Docker assigns the lower parts of 172.16.0.0/12 first."""


def choose_subnet(directory: Path, nodes: int, in_use: Iterable[Subnet]) -> str:
    """Chooses a free private subnet with room for `nodes` nodes, and records it in the reservations.

    Raises:
        PortError: no subnet is free.
    """
    prefix = 24
    while room(f"172.28.0.0/{prefix}") - FIRST_HOST < nodes:
        prefix -= 1
    with open_reservations(directory) as reservations:
        taken = [*in_use, *(Subnet(other.subnet) for other in reservations.others if other.subnet)]
        for candidate in _CANDIDATES.subnets(new_prefix=prefix):
            if not any(candidate.overlaps(other) for other in taken):
                reservations.mine.subnet = str(candidate)
                return str(candidate)
    raise PortError(
        f"no free subnet in {_CANDIDATES} for {nodes} containers", hint=f"set compose.subnet in {SPEC_NAME}"
    )


def clash(subnet: str, in_use: Iterable[Subnet]) -> Subnet | None:
    """Returns the subnet in use that overlaps `subnet`, if there is one."""
    requested = Subnet(subnet)
    return next((other for other in in_use if requested.overlaps(other)), None)


def room(subnet: str) -> int:
    """Returns the number of nodes that fit: all addresses but the network's, the gateway's and the broadcast
    address."""
    return Subnet(subnet).num_addresses - 3


def address(subnet: str, ordinal: int, total: int) -> str:
    """Returns the IP address of a node: its ordinal plus `FIRST_HOST`, or right after the gateway if the subnet is
    small."""
    network = Subnet(subnet)
    first = FIRST_HOST if network.num_addresses - 2 - FIRST_HOST >= total else 1
    return str(network[first + ordinal])


def manager_address(subnet: str, ordinal: int) -> str:
    """Returns the IP address of a transaction manager in its own container. Counted from the end of the subnet, so that
    no address changes when nodes are added."""
    return str(Subnet(subnet)[-1 - ordinal])


def host_subnets() -> list[Subnet]:
    """Returns the IPv4 networks of this machine's interfaces and routes, without the default route."""
    import psutil

    found = []
    for addresses in psutil.net_if_addrs().values():
        for one in addresses:
            if one.family == socket.AF_INET and one.netmask:
                with contextlib.suppress(ValueError):
                    found.append(Subnet(f"{one.address}/{one.netmask}", strict=False))
    # Columns of /proc/net/route (proc(5)): interface, destination, gateway … mask; little-endian hex.
    with contextlib.suppress(OSError, ValueError, IndexError):
        for line in Path("/proc/net/route").read_text(encoding="ascii").splitlines()[1:]:
            fields = line.split()
            destination, mask = (int.from_bytes(bytes.fromhex(fields[i]), "little") for i in (1, 7))
            if mask:
                found.append(Subnet((destination, bin(mask).count("1"))))
    return found
