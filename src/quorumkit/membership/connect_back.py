"""Connects to a member's ports at its request. A node cannot see its own firewall from inside."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Collection

from quorumkit.membership.messages import Document
from quorumkit.membership.names import Resolver

_TIMEOUT = 3.0  # seconds


def ports_of(document: Document) -> set[int]:
    """Returns the ports that the other members must reach."""
    return {*unwatched_ports_of(document), document.p2p_port, *document.ports.values()}


def unwatched_ports_of(document: Document) -> set[int]:
    """Returns the ports without lasting connections. Only these are tried regularly: geth refuses a peer's address for
    a while after each attempt, and a missing peer shows anyway."""
    return {document.exchange_port, *([document.tm.port] if document.tm else [])}


async def try_ports(document: Document, asked: Collection[str], resolver: Resolver) -> dict[str, bool]:
    """Returns whether each port takes connections. Tries only the host and the ports in the member's signed document,
    to which this node connects anyway."""

    async def is_open(port: str) -> bool:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_TIMEOUT):
                for address in await resolver.addresses(document.host, separately=True):
                    with contextlib.suppress(OSError):
                        _, writer = await asyncio.open_connection(address, int(port))
                        writer.close()
                        return True
        return False

    ports = sorted({*map(str, ports_of(document))}.intersection(asked))
    return dict(zip(ports, await asyncio.gather(*map(is_open, ports)), strict=True))
