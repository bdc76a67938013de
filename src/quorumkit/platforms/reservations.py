"""Reservations: the ports and subnets of this user's networks, running or stopped, in a file in the user's cache. They
prevent two networks that are created or started at the same time from choosing the same ports or subnet.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from quorumkit.model.spec_file import SPEC_NAME
from quorumkit.util.addresses import LOOPBACK
from quorumkit.util.files import cache_directory, to_json, write_atomic


@dataclass
class Reservation:
    """Ports and subnet that one network has reserved."""

    ports: dict[str, range] = field(default_factory=dict)
    """Blocks of loopback ports, by kind (`rpc`, `p2p`). A member's ports have their address: `rpc@10.0.0.1`."""
    subnet: str | None = None
    starting: tuple[int, float] | None = None
    """Process that last began to start the network: its id and creation time."""

    def to_json(self) -> dict[str, Any]:
        ports = {kind: [block.start, block.stop] for kind, block in self.ports.items()}
        starting = {"starting": list(self.starting)} if self.starting else {}
        return {"ports": ports, "subnet": self.subnet, **starting}

    @classmethod
    def from_json(cls, value: Any) -> Reservation:
        ports = {str(kind): range(int(block[0]), int(block[1])) for kind, block in value["ports"].items()}
        stamp = value.get("starting")
        starting = (int(stamp[0]), float(stamp[1])) if stamp else None
        return cls(ports, None if value["subnet"] is None else str(value["subnet"]), starting)


@dataclass
class Reservations:
    """Reservations of all networks. `mine` belongs to the caller, who may change it."""

    mine: Reservation
    others: list[Reservation]
    starting: dict[Path, tuple[int, float] | None]
    """Directories of the other networks, and the process that began to start each."""

    def of_others_at(self, host: str) -> list[range]:
        """Returns the ports of other networks that a server at this address would take from them."""
        blocks = ((kind.partition("@")[2] or LOOPBACK, b) for each in self.others for kind, b in each.ports.items())
        return [block for other, block in blocks if other == host or {other, host} & _ALL_ADDRESSES]


_FILE = "holdings.json"
_ALL_ADDRESSES = {"0.0.0.0", "::"}  # noqa: S104


def read_reservations() -> dict[str, Reservation]:
    """Returns the reservations of the existing networks, by directory."""
    held: dict[str, Reservation] = {}
    with contextlib.suppress(OSError, ValueError, TypeError, KeyError, IndexError, AttributeError):
        for name, holding in json.loads((cache_directory() / _FILE).read_bytes()).items():
            if (Path(name) / SPEC_NAME).exists():
                held[name] = Reservation.from_json(holding)
    return held


@contextlib.contextmanager
def open_reservations(directory: Path) -> Iterator[Reservations]:
    """Opens the reservations under their lock, and saves `mine` at the end of the block. Drops networks that no longer
    exist."""
    from filelock import FileLock

    path = cache_directory() / _FILE
    path.parent.mkdir(parents=True, exist_ok=True)
    with FileLock(path.with_suffix(".lock")):
        held = read_reservations()
        own = str(directory.absolute())
        mine = held.pop(own, Reservation())
        starting = {Path(name): holding.starting for name, holding in held.items()}
        reservations = Reservations(mine, list(held.values()), starting)
        yield reservations
        held[own] = reservations.mine
        write_atomic(path, to_json({name: holding.to_json() for name, holding in held.items()}), durable=False)
