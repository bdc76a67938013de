"""An aiohttp server with limits on connections, time and host names.

By default aiohttp gives the first request of a connection as much time as later ones, accepts any number of
connections, and ignores the `Host` header. A web page could then point its own host name at this machine ("DNS
rebinding") and read the server's answers. The browser sends that name in `Host`, so unknown names are refused. IP
addresses cannot be rebound and are always accepted; probes and Prometheus use them.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import ipaddress
import logging
import os
import socket
import ssl
from collections import OrderedDict
from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from dataclasses import dataclass

from aiohttp import web
from aiohttp.http_exceptions import HttpProcessingError

Handler = Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]
Connection = web.RequestHandler

ALL_ADDRESSES = "0.0.0.0"  # noqa: S104

_BACKLOG = 512


class _DropInvalidHttp(logging.Filter):
    """Drops log records about bytes that are not HTTP. With a traceback for each, an attacker could fill the disk."""

    def filter(self, record: logging.LogRecord) -> bool:
        return not (record.exc_info and isinstance(record.exc_info[1], HttpProcessingError))


_log = logging.getLogger(__name__)


_log.addFilter(_DropInvalidHttp())


@dataclass(frozen=True)
class ServerLimits:
    """Limits of one server. Times are in seconds, sizes in bytes."""

    first_request: float
    """Time from opening a connection to the end of its first request's header, including TLS."""
    resting: float
    """Time between two requests of a connection, including the later request's header."""
    field: int
    """Size of the request line, and of each header field."""
    connections: int
    """Number of simultaneous connections that are not trusted (`LimitedServer.trust`). Beyond it the oldest connection
    is closed; connections without a request first."""
    lingering: float = 0.0
    """Time to receive the rest of a request whose answer was already sent."""
    shutdown: float = 1.0
    """Time for running requests when the server stops."""


class _Http(web.Server):
    """aiohttp's server, with a fix for its end: aiohttp forgets connections that were accepted but are not set up yet,
    such as during the TLS handshake, and would still serve them after the server has stopped."""

    ended = False

    def connection_made(self, handler: Connection, transport: asyncio.Transport) -> None:
        super().connection_made(handler, transport)
        if self.ended:
            # A request that arrived together with the end of the TLS handshake is read before `abort` runs.
            handler.close()
            # Only after the handler's task has started, as that task fails if its connection is already gone.
            asyncio.get_running_loop().call_soon(transport.abort)


class LimitedServer:
    """An HTTP server with limits, on one address or socket."""

    def __init__(
        self, handle: Handler, bounds: ServerLimits, names: Callable[[], Collection[str]] | None = None
    ) -> None:
        """`names` returns the host names that requests may use (see `accepts_host`). Without it every name is accepted,
        for servers that authenticate each request."""
        self._handle = handle
        self._bounds = bounds
        self._names = names
        self._counted: dict[Connection, asyncio.TimerHandle | None] = {}
        """The connections that are not trusted, oldest first, each with a timer until its first request has arrived."""
        self._http: _Http | None = None

    @contextlib.asynccontextmanager
    async def listening(
        self,
        *,
        host: str | None = None,
        port: int | None = None,
        sock: socket.socket | None = None,
        tls: ssl.SSLContext | None = None,
    ) -> AsyncIterator[int]:
        """Serves inside the block, at `host` and `port` or on a bound socket. Yields the port (0 for a unix socket).

        A server without `names` is one for other nodes, which may know this machine by an IPv6 address. So on 0.0.0.0
        it listens on all addresses of both kinds, as geth and CometBFT do. In a pod every server does so, because
        probes and Services use the pod's first address, which can be of either kind.

        Raises:
            OSError: the address is not available.
        """
        loop = asyncio.get_running_loop()
        bounds = self._bounds
        http = self._http = _Http(
            self._answer,
            access_log=None,
            logger=_log,
            auto_decompress=False,
            keepalive_timeout=bounds.resting,
            lingering_time=bounds.lingering,
            max_line_size=bounds.field,
            max_field_size=bounds.field,
        )
        connected = functools.partial(self._connected, http)
        timeout = bounds.first_request if tls else None
        # `start_serving` comes later: if this call served immediately and were cancelled meanwhile, the port would stay
        # in use.
        if sock is None:
            needs_ipv6 = self._names is None or "KUBERNETES_SERVICE_HOST" in os.environ
            server = await loop.create_server(
                connected,
                # Port 0 would give each of the two sockets a port of its own.
                [ALL_ADDRESSES, "::"] if needs_ipv6 and port and includes_ipv6(host) else host,
                port or 0,
                ssl=tls,
                backlog=_BACKLOG,
                ssl_handshake_timeout=timeout,
                start_serving=False,
            )
        elif sock.family == socket.AF_UNIX:
            server = await loop.create_unix_server(connected, sock=sock, backlog=_BACKLOG, start_serving=False)
        else:
            server = await loop.create_server(
                connected,
                sock=sock,
                ssl=tls,
                backlog=_BACKLOG,
                ssl_handshake_timeout=timeout,
                start_serving=False,
            )
        try:
            await server.start_serving()
            name = server.sockets[0].getsockname()
            yield int(name[1]) if isinstance(name, tuple) else 0
        finally:
            http.ended = True
            server.close()
            for connection, timer in list(self._counted.items()):
                if timer is not None:
                    self.drop(connection)
            http.pre_shutdown()
            await http.shutdown(bounds.shutdown)

    def trust(self, connection: Connection) -> None:
        """Exempts a connection from the limits, as its sender has proved to belong to the network."""
        self._stop_timer(connection)
        self._counted.pop(connection, None)

    def drop(self, connection: Connection) -> None:
        """Closes a connection immediately, without an answer."""
        self._stop_timer(connection)
        self._counted.pop(connection, None)
        if connection.transport is not None:
            connection.transport.abort()

    def _connected(self, http: _Http) -> Connection:
        if http.ended:
            # The connection was accepted just before the end. asyncio closes connections without a protocol, but
            # forgets to close those with one (Python 3.11).
            raise ConnectionAbortedError("the server has ended")
        connection = http()
        timer = asyncio.get_running_loop().call_later(self._bounds.first_request, self.drop, connection)
        self._counted[connection] = timer
        if len(self._counted) > self._bounds.connections:
            self._make_room()
        return connection

    def _make_room(self) -> None:
        assert self._http is not None
        open_connections = set(self._http.connections)
        for connection, timer in list(self._counted.items()):
            if timer is None and connection not in open_connections:
                del self._counted[connection]
        if len(self._counted) > self._bounds.connections:
            older = list(self._counted)[:-1]  # without the new connection, which is the last
            without_request = [connection for connection in older if self._counted[connection] is not None]
            self.drop((without_request or older)[0])

    def _stop_timer(self, connection: Connection) -> None:
        if timer := self._counted.get(connection):
            timer.cancel()
            self._counted[connection] = None

    async def _answer(self, request: web.BaseRequest) -> web.StreamResponse:
        self._stop_timer(request.protocol)
        if self._names is not None and not accepts_host(request.headers.get("Host"), self._names()):
            return web.Response(status=421, text="this server does not accept this host name\n")
        return await self._handle(request)


class RateLimiter:
    """Limits the rate of requests for each sender, with one token bucket per sender."""

    def __init__(self, rate: float, burst: float, *, max_senders: int = 4096) -> None:
        """Each sender may send `burst` requests at once, and `rate` requests per second. Remembers the last
        `max_senders` senders."""
        self._rate = rate
        self._burst = burst
        self._max_senders = max_senders
        self._levels: OrderedDict[str, tuple[float, float]] = OrderedDict()
        """Remaining requests and time of the last request, by sender, the most recent last."""

    def allow(self, sender: str, now: float) -> bool:
        """Returns whether the sender may make another request, and counts it if so. `now` is the time in seconds, from
        any monotonic clock."""
        level, last = self._levels.pop(sender, (self._burst, now))
        level = min(self._burst, level + (now - last) * self._rate)
        self._levels[sender] = (level - 1 if level >= 1 else level), now
        if len(self._levels) > self._max_senders:
            self._levels.popitem(last=False)
        return level >= 1


def includes_ipv6(host: str | None) -> bool:
    """Whether a server for other nodes that is to listen on this IPv4 address listens on IPv6 too."""
    return host == ALL_ADDRESSES and socket.has_dualstack_ipv6()


def accepts_host(host: str | None, names: Collection[str]) -> bool:
    """Whether the server accepts the `Host` header of a request (RFC 9110, 7.2): `localhost`, IP addresses and `names`
    are accepted; `*` in `names` accepts all. A missing header is accepted too, as browsers always send it."""
    if not host:
        return True
    name = host[1:].partition("]")[0] if host.startswith("[") else host.partition(":")[0]
    name = name.lower().removesuffix(".")
    with contextlib.suppress(ValueError):
        ipaddress.ip_address(name)
        return True
    return name == "localhost" or "*" in names or name in {known.lower().removesuffix(".") for known in names}
