"""Connects to a member's ports at its request. A node cannot see its own firewall from inside."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Collection

from quorumkit.errors import QuorumkitError
from quorumkit.membership.contacts import CERTIFICATE_FAILS, HANDSHAKE_FAILS
from quorumkit.membership.http_api import CertificateError, HandshakeError, ProxyError, UnreachableError
from quorumkit.membership.local_node import LocalNode
from quorumkit.membership.messages import Document
from quorumkit.membership.names import Resolver

_TIMEOUT = 3.0  # seconds


def ports_of(document: Document) -> set[int]:
    """Returns the ports that the other members must reach."""
    return {*document.all_ports.values()}


def unwatched_ports_of(document: Document) -> set[int]:
    """Returns the ports without lasting connections. Only these are tried regularly: geth refuses a peer's address for
    a while after each attempt, and a missing peer shows anyway."""
    return {document.exchange_port, *([document.tm.port] if document.tm else [])}


async def try_ports(
    local: LocalNode, document: Document, asked: Collection[str], resolver: Resolver
) -> dict[str, bool]:
    """Returns whether each port takes connections. Tries only the host and the ports in the member's signed document,
    to which this node connects anyway."""
    if document.has_link:
        return await _try_link(local, document)
    if local.own.document.has_link:  # the member dials this node's link, so this node needs none of its ports
        return {}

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


async def _try_link(local: LocalNode, document: Document) -> dict[str, bool]:
    """Sends a whole request, as a balancer takes a connection even if nothing is behind it."""
    try:
        async with asyncio.timeout(_TIMEOUT):
            await local.pull(document.ordinal, "documents", at=document.exchange)
    except ProxyError:  # this node's own problem
        return {}
    except (CertificateError, HandshakeError) as error:
        cause = CERTIFICATE_FAILS if isinstance(error, CertificateError) else HANDSHAKE_FAILS
        return {str(document.exchange_port): False, cause: False}
    except (UnreachableError, TimeoutError):
        return {str(document.exchange_port): False}
    except QuorumkitError:
        pass  # a refusal has passed the port too
    return {str(document.exchange_port): True}
