"""Remote control: votes over HTTP, for an operator who cannot reach the control socket, such as a hook of the Helm
chart, which may not run commands in pods.

Requests are authenticated and encrypted like those of the exchange (`util.sealed_http`), with a key that
only this node and its operator have. A key shared by all nodes would let each node vote as any other. Only the
methods for voting are available.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import time
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from aiohttp import web

from quorumkit.errors import PortError
from quorumkit.node.control import REMOTE_PATH, Methods, answer_to
from quorumkit.util.addresses import Endpoint
from quorumkit.util.http_server import LimitedServer, ServerLimits
from quorumkit.util.reporting import LogFunction
from quorumkit.util.sealed_http import (
    ANSWER_HEADER,
    JoinKeys,
    Nonces,
    Refusal,
    check_ticket,
    open_request,
    read_key,
    seal_answer,
)

if TYPE_CHECKING:
    from quorumkit.model.control_methods import ControlMethod

METHODS: tuple[ControlMethod, ...] = ("node_validators", "node_propose")
"""The methods of the control socket that are available remotely."""

_BOUNDS = ServerLimits(first_request=5.0, resting=30.0, field=4096, connections=32)
_MAX_REQUEST_SIZE = 16 * 1024  # bytes
_BODY = 5.0  # seconds to receive a request's body


@dataclass(frozen=True)
class Remote:
    """Address of the remote control, and the file with the node's own key."""

    bind: Endpoint
    key: Path


@contextlib.asynccontextmanager
async def remote_control(remote: Remote, methods: Methods, *, log: LogFunction) -> AsyncIterator[None]:
    """Serves the remote control inside the block. Without a key no caller could be authenticated: the node then runs
    without remote control, and `log` receives a warning.

    Raises:
        PortError: the address is not available.
    """
    keys = read_key(remote.key)
    if keys is None:
        log("WARN", f"{remote.key}: no such key, so this node does not accept votes over HTTP")
        yield
        return
    server = _RemoteServer(keys, {name: methods[name] for name in METHODS})
    async with contextlib.AsyncExitStack() as stack:
        try:
            await stack.enter_async_context(server.guard.listening(host=remote.bind.host, port=remote.bind.port))
        except OSError as error:
            raise PortError(f"remote control: {remote.bind}: {error.strerror or error}") from None
        yield


class _RemoteServer:
    def __init__(self, keys: JoinKeys, methods: Methods) -> None:
        self.guard = LimitedServer(self._handle, _BOUNDS)
        self._keys = keys
        self._methods = methods
        self._nonces = Nonces()

    async def _handle(self, request: web.BaseRequest) -> web.StreamResponse:
        source = request.remote or "?"
        if (request.method, request.path) != ("POST", REMOTE_PATH):
            return web.Response(status=404, text="not found\n")
        try:
            nonce, message = await self._opened(request, source)
        except Refusal as refusal:
            return web.json_response({"error": refusal.code}, status=refusal.status)
        answer = json.dumps(await answer_to(message, self._methods)).encode()
        proof, body = seal_answer(self._keys, 200, nonce, answer)
        return web.Response(body=body, headers={ANSWER_HEADER: proof})

    async def _opened(self, request: web.BaseRequest, source: str) -> tuple[str, Mapping[str, Any]]:
        """Authenticates and decrypts a request. Returns its nonce and its content.

        Raises:
            Refusal: the caller does not have the key, or the request is malformed.
        """
        header = request.headers.get("Authorization", "")
        ticket = check_ticket(
            self._keys, "POST", REMOTE_PATH, header, now=time.time(), nonces=self._nonces, source=source
        )
        length = request.content_length
        if length is None or length > _MAX_REQUEST_SIZE:
            raise Refusal("too_large", f"{source}: a request of {length} bytes")
        try:
            async with asyncio.timeout(_BODY):
                body = await request.content.readexactly(length)
        except (TimeoutError, asyncio.IncompleteReadError, OSError):
            raise Refusal("too_slow", f"{source}: the request's body did not arrive") from None
        message = json.loads(open_request(self._keys, "POST", REMOTE_PATH, ticket, body, source=source))
        if not isinstance(message, dict) or "method" not in message or not isinstance(message.get("params", []), list):
            raise Refusal("rubbish", f"{source}: not a request")
        return ticket.nonce, message
