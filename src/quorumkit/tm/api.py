"""Routing, limits and responses that the private and the public API share."""

from __future__ import annotations

import asyncio
import base64
import json
import logging
from collections.abc import Awaitable, Callable, Iterable

from aiohttp import web

from quorumkit import __version__
from quorumkit.errors import QuorumkitError
from quorumkit.model.tm_keys import format_public_key
from quorumkit.tm.errors import (
    BadRequestError,
    OverloadedError,
    PayloadNotFoundError,
    RefusedError,
    SlowBodyError,
    TmError,
    TooLargeError,
    kind_and_place,
)
from quorumkit.tm.wire import (
    BODY_TIMEOUT,
    MAX_BODIES,
    MAX_BODY,
)
from quorumkit.util.reporting import one_line

OCTETS = "application/octet-stream"
_TEXT = "text/plain"
_JSON = "application/json"


API_VERSIONS = ["1.0"]
"""Supported versions of Tessera's API. The later versions add features that this transaction manager does not offer:
2.0 privacy enhancements, 2.1 multi-tenancy, 3.0 multiple private states, 4.0 mandatory recipients."""

_Handler = Callable[[web.BaseRequest, bytes], Awaitable[web.Response]]

log = logging.getLogger(__name__)


class Api:
    """One of the two APIs: routes requests, enforces limits, and turns errors into responses."""

    def __init__(self, refusal: Callable[[web.BaseRequest], str | None]) -> None:
        """`refusal` returns the reason to reject a request, or None to accept it. It runs before the body is read."""
        self._routes: dict[tuple[str, str], _Handler] = {}
        self._refusal = refusal
        self._bodies = 0

    def route(self, methods: str, path: str, handler: _Handler) -> None:
        """Registers a handler; `methods` holds one or more HTTP methods, separated by spaces."""
        for method in methods.split():
            self._routes[method, path] = handler

    async def handle(self, request: web.BaseRequest) -> web.StreamResponse:
        """Answers a request. Every error becomes an error response, so that no request can stop the server."""
        try:
            if reason := self._refusal(request):
                raise RefusedError(reason)
            handler = self._find(request)
            body = await self._body(request)
            try:
                return await handler(request, body)
            finally:
                self._bodies -= len(body)
        except TmError as error:
            if error.status >= 500:
                log.warning("%s: %s", _request_line(request), error.message)
            return failure(error.status, error.message)
        except QuorumkitError as error:
            log.error("%s: %s", _request_line(request), error.message)
            return failure(500, error.message)
        except (asyncio.CancelledError, ConnectionError):
            raise
        except Exception as error:
            log.error("%s: %s", _request_line(request), kind_and_place(error))
            return failure(500, "internal error")

    def _find(self, request: web.BaseRequest) -> _Handler:
        path = request.rel_url.raw_path
        if path.startswith("/transaction/"):
            # The base64 hash may contain slashes; GoQuorum escapes them.
            parts = path.split("/")
            path = "/".join((*parts[:2], "*", *parts[3:]))
        handler = self._routes.get((request.method, path))
        if handler is None:
            raise PayloadNotFoundError(f"no such endpoint: {one_line(f'{request.method} {path}', max_length=100)}")
        return handler

    async def _body(self, request: web.BaseRequest) -> bytes:
        """Reads the whole body. Its size counts towards `_bodies` until the request is done."""
        if not request.body_exists:
            return b""
        if (request.content_length or 0) > MAX_BODY:
            raise TooLargeError(f"a body may have {MAX_BODY} bytes")
        body = bytearray()
        try:
            async with asyncio.timeout(BODY_TIMEOUT):
                async for chunk in request.content.iter_any():
                    body += chunk
                    self._bodies += len(chunk)
                    if len(body) > MAX_BODY:
                        raise TooLargeError(f"a body may have {MAX_BODY} bytes")
                    if self._bodies > MAX_BODIES:
                        raise OverloadedError("too many bodies at once")
        except BaseException as error:
            self._bodies -= len(body)
            if isinstance(error, TimeoutError):
                raise SlowBodyError(f"the body did not arrive in {BODY_TIMEOUT:g} s") from error
            if isinstance(error, web.RequestPayloadError):
                raise BadRequestError("the body broke off") from error
            raise
        return bytes(body)


def version() -> str:
    """Returns this transaction manager's version, which GoQuorum writes to its log."""
    return f"quorumkit-{__version__}"


def _request_line(request: web.BaseRequest) -> str:
    return one_line(f"{request.method} {request.rel_url.raw_path}", max_length=200)


def add_common(api: Api) -> None:
    own_version = version()

    async def upcheck(_: web.BaseRequest, __: bytes) -> web.Response:
        return web.Response(text="I'm up!")

    async def report_version(_: web.BaseRequest, __: bytes) -> web.Response:
        return web.Response(text=own_version)

    async def api_versions(_: web.BaseRequest, __: bytes) -> web.Response:
        return json_answer(API_VERSIONS)

    api.route("GET", "/upcheck", upcheck)
    api.route("GET", "/version", report_version)
    api.route("GET", "/version/api", api_versions)


def to_base64(content: bytes) -> str:
    """Encodes bytes for JSON and headers."""
    return base64.b64encode(content).decode()


def keys_answer(keys: Iterable[bytes]) -> web.Response:
    """Returns a response that lists TM public keys in Tessera's format."""
    return json_answer({"keys": [{"key": format_public_key(key)} for key in keys]})


def json_answer(document: object) -> web.Response:
    """Returns a JSON response."""
    return web.Response(text=json.dumps(document), content_type=_JSON)


def failure(status: int, message: str) -> web.Response:
    """Returns an error response with the message as one line of text."""
    response = web.Response(status=status, text=message + "\n", content_type=_TEXT)
    if status in (403, 408, 413, 503):
        # Close the connection, as the rest of the request's body is not read.
        response.force_close()
    return response
