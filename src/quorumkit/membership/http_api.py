"""HTTP client and server of the exchange."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import socket
import ssl
import time
from collections.abc import AsyncIterator, Callable, Mapping
from dataclasses import asdict
from typing import Any, Protocol

import aiohttp
from aiohttp import web
from aiohttp.abc import AbstractResolver, ResolveResult
from pydantic import BaseModel, ValidationError

from quorumkit.errors import PortError, QuorumkitError
from quorumkit.membership.link_access import INSPECTED, LinkAccess
from quorumkit.membership.messages import (
    JOIN_PATH,
    MAX_WAIT,
    PULL_PATH,
    STATE_PATH,
    ErrorAnswer,
    JoinAnswer,
    JoinRequest,
    LinkEndpoint,
    Model,
    PullAnswer,
    PullRequest,
    StateAnswer,
    StateRequest,
    parse,
    to_wire,
)
from quorumkit.membership.names import Resolver
from quorumkit.membership.proxy_login import ProxyLogin, note_refusal
from quorumkit.membership.refusals import HAS_OLD_KEYS, MemberRefusal
from quorumkit.membership.timeouts import ANSWER_TIMEOUT, CONNECT_TIMEOUT
from quorumkit.util.addresses import Endpoint
from quorumkit.util.http_server import LimitedServer, RateLimiter, ServerLimits
from quorumkit.util.reporting import one_line
from quorumkit.util.sealed_http import (
    ANSWER_HEADER,
    JoinKeys,
    Nonces,
    Refusal,
    check_ticket,
    key_id_in,
    open_answer,
    open_request,
    seal_answer,
    seal_request,
)
from quorumkit.util.tls_errors import tls_failure

MAX_RESPONSE_SIZE = 8 * 2**20
"""In bytes. The largest valid response, for 2000 nodes, has about 3 MB."""

_MAX_HEADER_SIZE = 4096
_MAX_HEADERS = 64
_CHALLENGE = "proxy-authenticate"
_AGENT = "quorumkit"
"""The User-Agent of the releases that can switch CometBFT. Earlier ones would refuse a new field in a request."""


class UnreachableError(QuorumkitError):
    """A node did not answer. The message is short, because it is shown in a list of missing nodes."""


class ProxyError(UnreachableError):
    """This member's own proxy did not try to reach the node."""


class HandshakeError(UnreachableError):
    """A port took the connection, but no node completed the handshake of TLS."""


class CertificateError(UnreachableError):
    """The authority that this node requires does not accept the other node's certificate."""


class RefusedError(QuorumkitError):
    """The other node refused a request. See `ErrorAnswer` for the fields."""

    seconds_ahead: int | None = None
    old_keys: list[str] | None = None

    def __init__(self, code: str, message: str, *, hint: str | None, authentic: bool) -> None:
        super().__init__(message, hint=hint)
        self.code = code
        self.authentic = authentic
        """Whether the refusal came from a node that knows the join secret."""


class ExchangeClient:
    """Sends requests to other nodes, sealed with the keys of one network. Call `close` at the end."""

    def __init__(
        self,
        keys: JoinKeys,
        resolver: Resolver,
        *,
        tls: ssl.SSLContext | None = None,
        clock: Callable[[], float] = time.time,
        access: LinkAccess | None = None,
    ) -> None:
        self.access = access or LinkAccess()
        self._login = ProxyLogin()
        self._keys = keys
        self._keys_of: dict[Endpoint, JoinKeys] = {}
        """Keys of the nodes whose join secret was saved with another encoding."""
        self._resolver = resolver
        self._tls = tls
        self._clock = clock
        self._session: aiohttp.ClientSession | None = None
        self.requests = 0
        """Number of requests sent."""

    async def pull(self, to: Endpoint, request: PullRequest, *, through: Endpoint | None = None) -> PullAnswer:
        """Sends one request and returns the answer. `through` is a local address that leads to the same node.

        Raises:
            UnreachableError: there was no answer.
            RefusedError: the other node refused the request.
            Refusal: the answer is not from a node of this network, or from another version.
        """
        keys = self._keys_of.pop(to, self._keys)
        try:
            answer = await self._post(to, PULL_PATH, request, PullAnswer, keys, wait=request.wait, through=through)
        except RefusedError as error:
            if error.code != "wrong_secret" or keys.as_text is None:
                raise
            keys = keys.as_text
            answer = await self._post(to, PULL_PATH, request, PullAnswer, keys, wait=request.wait, through=through)
        if keys is not self._keys:
            self._keys_of[to] = keys
        return answer

    async def join(self, to: Endpoint, request: JoinRequest) -> JoinAnswer:
        """Sends an invited node's request; this client must have the invitation's keys. Raises the errors of `pull`."""
        return await self._post(to, JOIN_PATH, request, JoinAnswer, self._keys, wait=MAX_WAIT)

    async def state(self, to: Endpoint, request: StateRequest) -> StateAnswer:
        """Requests a part of `genesis.state`. Raises the errors of `pull`."""
        return await self._post(to, STATE_PATH, request, StateAnswer, self._keys_of.get(to, self._keys), wait=MAX_WAIT)

    async def _post(
        self,
        to: Endpoint,
        path: str,
        request: BaseModel,
        kind: type[Model],
        keys: JoinKeys,
        *,
        wait: float,
        through: Endpoint | None = None,
    ) -> Model:
        route = self._route(through or to)
        url = f"{'https' if self._tls or route else 'http'}://{through or to}{path}"
        header, body, nonce = seal_request(keys, "POST", path, to_wire(request), now=self._clock())
        headers = {"Authorization": header, "Content-Type": CONTENT_TYPE, "User-Agent": _AGENT}
        if route and path == PULL_PATH:  # it may test a link's port, and an open connection hides a changed certificate
            headers["Connection"] = "close"
        timeout = aiohttp.ClientTimeout(total=wait + ANSWER_TIMEOUT, sock_connect=CONNECT_TIMEOUT)
        self.requests += 1
        try:
            async with (
                self._logging_in(route),
                self._connected().post(
                    url, data=body, headers=headers, timeout=timeout, allow_redirects=False, **route
                ) as response,
            ):
                proof = response.headers.get(ANSWER_HEADER)
                answer = await _bounded(response, str(to))
                status = response.status
        except (Refusal, ProxyError):
            raise
        except (aiohttp.ClientError, OSError) as error:
            raise _unreachable(error, self.access.proxy if route else None) from None
        except Exception as error:
            # The answer caused an error that aiohttp does not handle, so it cannot be used.
            raise UnreachableError(one_line(f"invalid HTTP response ({type(error).__name__})")) from None
        if proof is None and status != 200:
            raise _refusal(answer, str(to), authentic=False)
        content = open_answer(keys, status, nonce, proof, answer, source=str(to))
        if status != 200:
            raise _refusal(content, str(to), authentic=True)
        return parse(kind, content, source=str(to))

    async def close(self) -> None:
        if self._session is not None:
            await self._session.close()
            self._session = None

    @contextlib.asynccontextmanager
    async def _logging_in(self, route: Mapping[str, Any]) -> AsyncIterator[None]:
        """Surrounds a request. Raises ProxyError if the proxy refuses the login, or has done so recently."""
        access = self.access
        async with self._login.turn(access) if route.get("proxy_headers") else contextlib.nullcontext() as refusal:
            if refusal:
                raise ProxyError(refusal)
            try:
                yield
            except aiohttp.ClientHttpProxyError as error:
                if error.status not in (401, 407):
                    raise
                challenges = (value for name, value in (error.headers or {}).items() if name.lower() == _CHALLENGE)
                raise ProxyError(note_refusal(access, error.status, challenges)) from None

    def _route(self, to: Endpoint) -> dict[str, Any]:
        """Returns aiohttp's options for a request to a link's port; none for other ports."""
        access = self.access
        if not isinstance(to, LinkEndpoint):
            return {}
        login = {"Proxy-Authorization": access.proxy_authorization} if access.proxy_authorization else None
        return {"ssl": access.tls, "proxy": access.proxy and f"http://{access.proxy}", "proxy_headers": login}

    def _connected(self) -> aiohttp.ClientSession:
        if self._session is None:
            connector = aiohttp.TCPConnector(
                resolver=_Names(self._resolver),
                use_dns_cache=False,
                ssl=self._tls if self._tls else True,
                limit=0,
                keepalive_timeout=20.0,
            )
            # Ignore proxies and .netrc from the environment: nodes connect to each other directly.
            self._session = aiohttp.ClientSession(
                connector=connector,
                trust_env=False,
                auto_decompress=False,
                cookie_jar=aiohttp.DummyCookieJar(),
                max_line_size=_MAX_HEADER_SIZE,
                max_field_size=_MAX_HEADER_SIZE,
                max_headers=_MAX_HEADERS,
            )
        return self._session


class _Names(AbstractResolver):
    """Adapts `Resolver` to aiohttp's interface."""

    def __init__(self, resolver: Resolver) -> None:
        self._resolver = resolver

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_UNSPEC
    ) -> list[ResolveResult]:
        addresses = await self._resolver.addresses(host)
        if not addresses:
            raise OSError(f"{host}: name not found")
        return [
            ResolveResult(
                hostname=host,
                host=address,
                port=port,
                family=socket.AF_INET6 if ":" in address else socket.AF_INET,
                proto=0,
                flags=socket.AI_NUMERICHOST,
            )
            for address in addresses
        ]

    async def close(self) -> None:
        pass


async def _bounded(response: aiohttp.ClientResponse, source: str) -> bytes:
    content = bytearray()
    async for chunk in response.content.iter_chunked(64 * 1024):
        content += chunk
        if len(content) > MAX_RESPONSE_SIZE:
            raise Refusal("too_large", f"{source}: an answer of more than {MAX_RESPONSE_SIZE} bytes")
    return bytes(content)


def _refusal(content: bytes, source: str, *, authentic: bool) -> QuorumkitError:
    try:
        answer = ErrorAnswer.model_validate_json(content)
    except ValidationError:
        return UnreachableError(f"the server at {source} is not a Quorumkit exchange")
    hint = one_line(answer.hint) if answer.hint else None
    error = RefusedError(one_line(answer.error), one_line(answer.message), hint=hint, authentic=authentic)
    error.seconds_ahead, error.old_keys = answer.seconds_ahead, answer.old_keys
    if answer.old_keys is None and HAS_OLD_KEYS in answer.message:  # an earlier release
        error.old_keys = answer.message.rpartition(": ")[2].split(", ")
    return error


def _unreachable(error: Exception, proxy: Endpoint | None) -> UnreachableError:
    """Never quotes a proxy, as its error page may repeat the password."""
    match error:
        case aiohttp.ClientHttpProxyError(status=status) if status >= 500:
            return UnreachableError(f"the proxy {proxy} cannot reach it (status {status})")
        case aiohttp.ClientHttpProxyError(status=status):
            return ProxyError(f"the proxy {proxy} refuses the connection (status {status})")
        case aiohttp.ClientProxyConnectionError() | aiohttp.ClientConnectorDNSError() if proxy:
            return ProxyError(f"the proxy {proxy} cannot be reached ({_reason(error)})")
        case aiohttp.ClientResponseError() | aiohttp.ServerDisconnectedError() if proxy:
            return UnreachableError(f"no valid answer through the proxy {proxy}")
        case aiohttp.ClientConnectorCertificateError():
            kind = HandshakeError if INSPECTED in str(error.certificate_error) else CertificateError
            return kind(one_line(f"certificate not accepted: {error.certificate_error}"))
    is_handshake = isinstance(getattr(error, "os_error", None), ssl.SSLError | ConnectionResetError)
    return (HandshakeError if is_handshake else UnreachableError)(_reason(error))


def _reason(error: Any) -> str:
    """Describes a connection error briefly, on one line: the text may come from the server."""
    if isinstance(error, TimeoutError):
        return "no answer in time"
    if isinstance(error, aiohttp.ClientConnectorDNSError):
        return "name not found"
    cause = getattr(error, "os_error", None)  # only an error of connecting has one
    if reason := tls_failure(error):
        return f"the handshake of TLS 1.3 fails ({reason})" if cause else f"TLS fails after the handshake ({reason})"
    if isinstance(cause, ConnectionResetError):
        return "the handshake of TLS 1.3 fails (connection closed)"
    number = None if isinstance(error, aiohttp.ClientResponseError) else getattr(error, "errno", None)
    inner = getattr(cause, "errno", None) or number
    return one_line(os.strerror(inner) if inner else str(error) or type(error).__name__, max_length=120).lower()


# The exchange's HTTP server: two routes for nodes that know the join secret, and one for invited nodes.
#
# The server checks a request's header before it reads the body. So a client without the secret costs only one line of
# HTTP and one HMAC, and is disconnected. The server has no access to private keys: it sends only signed messages.


MAX_REQUEST_SIZE = 64 * 1024
"""Maximum size of a sealed request, in bytes. The largest valid request, for 2000 ordinals, has about 15 kB."""

CONTENT_TYPE = "application/octet-stream"
_FIRST_REQUEST = 5.0  # seconds a connection may take to send its first header
_BODY = 5.0  # seconds a body may take
_KEEPALIVE = 30.0
_MAX_UNKNOWN = 256  # connections that have not proven the secret; above this number, the oldest is closed
_UNKNOWN_RATE, _UNKNOWN_BURST = 5.0, 50.0  # refused requests a second from one address that are answered
_MEMBER_RATE, _MEMBER_BURST = 30.0, 500.0  # requests a second from one node, and refused ones from one address


class ExchangeHandler(Protocol):
    """Answers the requests that the server accepts."""

    def identify(self, request: PullRequest, *, source: str) -> str:
        """Returns the enode key that the sender has proven to own.

        Raises:
            Refusal: the sender has not proven any key.
        """
        ...

    async def answer(self, request: PullRequest, *, source: str) -> PullAnswer:
        """Raises:
        Refusal: the request is authentic, but refused.
        """
        ...

    async def state(self, request: StateRequest) -> StateAnswer:
        """Returns a part of this node's `genesis.state`."""
        ...

    def refused(self, refusal: Refusal, *, source: str) -> None:
        """Called for every refused request. `source` is the sender's address."""
        ...


class JoinHandler(Protocol):
    """Answers the requests of invited nodes."""

    def keys_of(self, key_id: str | None) -> JoinKeys | None:
        """Returns the keys of the invitation with this key id, if this node has issued it."""
        ...

    def check_earlier_release(self) -> None:
        """Raises a Refusal if a node that cannot switch CometBFT could not follow the chain."""
        ...

    async def answer(self, key_id: str, request: JoinRequest, *, source: str) -> JoinAnswer:
        """Raises:
        Refusal: the request is authentic, but refused.
        """
        ...


class ExchangeServer:
    """Serves one node's exchange."""

    def __init__(self, keys: JoinKeys, handler: ExchangeHandler, *, clock: Callable[[], float] = time.time) -> None:
        self._keys = keys
        self._handler = handler
        self._clock = clock
        self._nonces = Nonces()
        self._unknown_peers = RateLimiter(_UNKNOWN_RATE, _UNKNOWN_BURST)
        self._members = RateLimiter(_MEMBER_RATE, _MEMBER_BURST)
        self._refused = RateLimiter(_MEMBER_RATE, _MEMBER_BURST)
        self._guard: LimitedServer
        self.invited: JoinHandler | None = None
        """Set once this node can redeem invitations."""
        self.host_behind: Callable[[str], str] = lambda address: address
        """See `Link.host_behind`."""

    @contextlib.asynccontextmanager
    async def listening(self, bind: Endpoint | socket.socket, tls: ssl.SSLContext | None = None) -> AsyncIterator[int]:
        """Serves requests inside the `with` block, at an address or on the link's unix socket. Yields the port.

        Raises:
            PortError: the server cannot listen on this address.
        """
        bounds = ServerLimits(
            first_request=_FIRST_REQUEST, resting=_KEEPALIVE, field=_MAX_HEADER_SIZE, connections=_MAX_UNKNOWN
        )
        self._guard = LimitedServer(self._handle, bounds)
        async with contextlib.AsyncExitStack() as stack:
            where: dict[str, Any] = asdict(bind) if isinstance(bind, Endpoint) else {"sock": stack.enter_context(bind)}
            try:
                port = await stack.enter_async_context(self._guard.listening(**where, tls=tls))
            except OSError as error:
                raise PortError(
                    f"exchange: {bind}: {error.strerror or error}",
                    hint="stop the program that uses the port, or set another --exchange-bind",
                ) from None
            yield port

    async def _handle(self, request: web.BaseRequest) -> web.StreamResponse:
        caller = request.get_extra_info("peername")
        if isinstance(caller, bytes):  # the link names its end of the socket after the caller
            source = caller.rpartition(b" ")[2].decode()
        else:
            source = self.host_behind(request.remote or "?")
        try:
            return await self._accept(request, source)
        except Refusal as refusal:
            self._handler.refused(refusal, source=source)
            if not self._unknown_peers.allow(source, time.monotonic()):
                self._guard.drop(request.protocol)
            return _plain(refusal.status, refusal, refusal.message.removeprefix(f"{source}: "))

    async def _accept(self, request: web.BaseRequest, source: str) -> web.Response:
        path = request.path
        routes = {PULL_PATH: self._pull, JOIN_PATH: self._join, STATE_PATH: self._state}
        if path not in routes:
            return self._refuse_path(404, "not found", request, source)
        if request.method != "POST":
            return self._refuse_path(405, "only POST", request, source)
        header = request.headers.get("Authorization", "")
        keys = self._invitation_keys(header, source) if path == JOIN_PATH else self._keys.for_request(header)
        ticket = check_ticket(keys, "POST", path, header, now=self._clock(), nonces=self._nonces, source=source)
        self._guard.trust(request.protocol)
        body = await self._body(request, source)
        content = open_request(keys, "POST", path, ticket, body, source=source)
        try:
            if path == JOIN_PATH and self.invited and request.headers.get("User-Agent") != _AGENT:
                self.invited.check_earlier_release()
            status, content = 200, to_wire(await routes[path](keys, content, source))
        except Refusal as refusal:
            self._handler.refused(refusal, source=source)
            if not self._refused.allow(source, time.monotonic()):
                self._guard.drop(request.protocol)
            problem = {"error": refusal.code, "message": refusal.message, "hint": refusal.hint, **refusal.fields}
            status, content = refusal.status, json.dumps(problem).encode()
        proof, body = seal_answer(keys, status, ticket.nonce, content)
        return web.Response(status=status, body=body, headers={ANSWER_HEADER: proof, "Content-Type": CONTENT_TYPE})

    async def _pull(self, keys: JoinKeys, content: bytes, source: str) -> BaseModel:
        pull = parse(PullRequest, content, source=source)
        # Limit by the proven key: anyone with the secret could put a new text into any other field each time.
        self._limit(self._handler.identify(pull, source=source), source)
        return await self._handler.answer(pull, source=source)

    async def _join(self, keys: JoinKeys, content: bytes, source: str) -> BaseModel:
        assert self.invited is not None
        self._limit(keys.key_id, source)
        return await self.invited.answer(keys.key_id, parse(JoinRequest, content, source=source), source=source)

    async def _state(self, keys: JoinKeys, content: bytes, source: str) -> BaseModel:
        self._limit(source, source)
        return await self._handler.state(parse(StateRequest, content, source=source))

    def _limit(self, sender: str, source: str) -> None:
        if not self._members.allow(sender, time.monotonic()):
            raise Refusal("too_many", f"{source}: more requests than a node needs")

    def _invitation_keys(self, header: str, source: str) -> JoinKeys:
        keys = self.invited.keys_of(key_id_in(header)) if self.invited else None
        if keys is None:
            raise MemberRefusal("invitation", f"{source}: this node does not know the invitation")
        return keys

    async def _body(self, request: web.BaseRequest, source: str) -> bytes:
        length = request.content_length
        if length is None:
            raise Refusal("rubbish", f"{source}: a request without Content-Length")
        if length > MAX_REQUEST_SIZE:
            raise Refusal("too_large", f"{source}: a request of {length} bytes, and {MAX_REQUEST_SIZE} are allowed")
        try:
            async with asyncio.timeout(_BODY):
                return await request.content.readexactly(length)
        except TimeoutError:
            raise Refusal("too_slow", f"{source}: the request's body took more than {_BODY:g} s") from None
        except (asyncio.IncompleteReadError, OSError):
            raise Refusal("rubbish", f"{source}: the request's body ended early") from None

    def _refuse_path(self, status: int, text: str, request: web.BaseRequest, source: str) -> web.Response:
        refusal = Refusal("rubbish", f"{source}: a request for another path than {PULL_PATH}")
        self._handler.refused(refusal, source=source)
        if not self._unknown_peers.allow(source, time.monotonic()):
            self._guard.drop(request.protocol)
        return _plain(status, refusal, text, {"Allow": "POST"} if status == 405 else {})


def _plain(status: int, refusal: Refusal, message: str, headers: dict[str, str] | None = None) -> web.Response:
    """Returns an unsealed error response, for a client that has not proven the secret. It closes the connection."""
    content = {"error": refusal.code, "message": message, "hint": refusal.hint, **refusal.fields}
    response = web.json_response(content, status=status, headers=headers)
    response.force_close()
    return response
