"""Serves signed headers and validators to joining nodes, from the node's CometBFT.

CometBFT's own RPC would return everything, and accept transactions, connections and evidence too, so it only listens
on a socket in the node's directory. This server returns only what CometBFT's light client requests
(light/provider/http, statesync/stateprovider.go), to anybody who can reach the port. All of that data is signed, and
not secret within a network. Requests are parsed, and built again for CometBFT. Clients with too many requests are
rejected, and CometBFT gets one request at a time, so that consensus has priority.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

from quorumkit.engines.bft.accounts.marker_links import LINKS_METHOD
from quorumkit.engines.bft.cometbft import VALIDATORS_PER_PAGE, CometSession, comet_session
from quorumkit.engines.bft.light.light_client import (
    GRANT,
    MAX_RESPONSE_SIZE,
    VERSIONS_METHOD,
)
from quorumkit.engines.bft.light.status_proof import MAX_NONCE, SIGNATURE, status_message
from quorumkit.errors import PortError, QuorumkitError, RpcError
from quorumkit.model.rules import EMPTY_BLOCK_PERIOD
from quorumkit.util.addresses import Endpoint
from quorumkit.util.http_server import LimitedServer, RateLimiter, ServerLimits
from quorumkit.util.reporting import one_line

if TYPE_CHECKING:
    from aiohttp import web


_BOUNDS = ServerLimits(first_request=5.0, resting=30.0, field=8190, connections=64)
_MAX_REQUEST_SIZE = 4096  # bytes
_REQUEST_TIMEOUT = 5.0  # seconds, for a request's body
_ANSWER_TIMEOUT = 5.0  # seconds, for CometBFT's answer
_MAX_REQUESTS_PER_ADDRESS = 400  # requests; a joining node needs far fewer at once
_REQUESTS_PER_SECOND = 20.0  # requests

_INVALID_REQUEST, _NO_SUCH_METHOD, _INVALID_PARAMS, _INTERNAL = -32600, -32601, -32602, -32603  # JSON-RPC 2.0, 5.1

_METHODS: Mapping[str, Mapping[str, int]] = {
    "status": {"nonce": MAX_NONCE},
    "recoveries": {},
    LINKS_METHOD: {},
    VERSIONS_METHOD: {"nonce": MAX_NONCE},
    "commit": {"height": 1 << 62},
    "validators": {"height": 1 << 62, "page": 1000, "per_page": VALIDATORS_PER_PAGE},
    "consensus_params": {"height": 1 << 62},
}
"""Supported methods. Each parameter is a positive number, with its maximum."""


class _Refused(Exception):
    def __init__(self, code: int, message: str) -> None:
        super().__init__(message)
        self.code = code


class LightServer:
    """Answers requests on behalf of the CometBFT with the RPC socket `socket`."""

    def __init__(
        self,
        socket: Path,
        rate_limiter: RateLimiter | None = None,
        *,
        skips_up_to: Callable[[], int] = lambda: 0,
        forks: Callable[[], Mapping[str, int | None]] = dict,
        recoveries: Callable[[], Any] = list,
        marker_accounts: Callable[[], Any] = list,
        versions: Callable[[], Any] = dict,
        sign: Callable[[bytes], str] | None = None,
    ) -> None:
        """`skips_up_to` returns the height up to which the node does not vote, for its status (see `halts`). `forks`
        returns the forks that the node can follow by vote, each with its voted time. `recoveries`, `marker_accounts`
        and `versions` answer the methods of those names, which are not CometBFT's. `sign` signs a status and the
        versions (see `status_proof`)."""
        self._sign = sign
        self._own_methods = {"recoveries": recoveries, LINKS_METHOD: marker_accounts, VERSIONS_METHOD: versions}
        self._forks = forks
        self._skips_up_to = skips_up_to
        self._socket = socket
        self._request_lock = asyncio.Lock()
        self._rate_limiter = rate_limiter or RateLimiter(_REQUESTS_PER_SECOND, _MAX_REQUESTS_PER_ADDRESS)
        self._comet: CometSession | None = None

    async def serve(self, bind: Endpoint, *, ready: Callable[[], None]) -> None:
        """Serves requests until it is cancelled. Calls `ready` when it listens.

        Raises:
            PortError: the port is not available.
        """
        async with comet_session(self._socket, timeout=_ANSWER_TIMEOUT, maximum=MAX_RESPONSE_SIZE) as self._comet:
            guard = LimitedServer(self._handle, _BOUNDS)
            try:
                async with guard.listening(host=bind.host, port=bind.port):
                    ready()
                    await asyncio.Event().wait()
            except OSError as error:
                raise PortError(
                    f"port for joining nodes: {bind}: {error.strerror or error}",
                    hint="stop the process that uses the port",
                ) from None

    async def _handle(self, request: web.BaseRequest) -> web.StreamResponse:
        from aiohttp import web

        if request.method != "POST" or request.path != "/":
            return web.Response(status=404)
        if not self._rate_limiter.allow(request.remote or "", time.monotonic()):
            return web.Response(status=429, headers={"Retry-After": "1"})
        number: Any = None
        try:
            async with asyncio.timeout(_REQUEST_TIMEOUT):
                body = await request.content.read(_MAX_REQUEST_SIZE + 1)
                while len(body) <= _MAX_REQUEST_SIZE and (more := await request.content.read(_MAX_REQUEST_SIZE)):
                    body += more
            if len(body) > _MAX_REQUEST_SIZE:
                return web.Response(status=413)
            number, method, params = _parse_request(body)
            own = self._own_methods.get(method)
            nonce = params.pop("nonce", None)
            result = own() if own else await self._ask(method, params)
            if nonce and self._sign:
                with contextlib.suppress(QuorumkitError, OSError):  # the node reports a lost key itself
                    result[SIGNATURE] = self._sign(status_message(result, nonce))
            answer = {"result": result}
        except TimeoutError:
            return web.Response(status=408)
        except _Refused as refusal:
            answer = {"error": {"code": refusal.code, "message": "refused", "data": str(refusal)}}
        return web.json_response({"jsonrpc": "2.0", "id": number, **answer})

    async def _ask(self, method: str, params: Mapping[str, str]) -> Any:
        assert self._comet is not None
        try:
            async with self._request_lock:
                answer = await self._comet.ask(method, **params)
            if error := answer.get("error"):
                # Pass on the error text: the client uses it to recognise a height that is too high, or no longer
                # available.
                raise _Refused(_INTERNAL, one_line(error.get("data") or error.get("message")))
            result = answer["result"]
            return _status(result, self._skips_up_to(), self._forks()) if method == "status" else result
        except (RpcError, KeyError, TypeError, AttributeError):
            raise _Refused(_INTERNAL, "CometBFT does not answer now") from None


def _parse_request(body: bytes) -> tuple[Any, str, dict[str, str]]:
    """Parses a JSON-RPC request. Returns its id, method and parameters."""
    try:
        request = json.loads(body)
        number, method, params = request.get("id"), request["method"], request.get("params") or {}
        bounds = _METHODS.get(method)
        if type(number) not in {int, str}:
            raise ValueError("the id is missing")
        if bounds is None:
            raise _Refused(_NO_SUCH_METHOD, "method not supported")
        known = {name: int(params[name]) for name in bounds if params.get(name) is not None}
    except (ValueError, KeyError, TypeError, AttributeError, OverflowError, RecursionError):
        raise _Refused(_INVALID_REQUEST, "not a valid request") from None
    if any(not 1 <= value <= bounds[name] for name, value in known.items()):
        raise _Refused(_INVALID_PARAMS, "a number is out of range")
    return number, method, {name: str(value) for name, value in known.items()}


def _status(status: Mapping[str, Any], skips_up_to: int, forks: Mapping[str, int | None]) -> dict[str, Any]:
    """Returns the part of CometBFT's status that joining nodes need."""
    names = ("latest_block_height", "earliest_block_height", "catching_up")
    return {
        "node_info": {"network": status["node_info"]["network"]},
        "sync_info": {name: status["sync_info"][name] for name in names},
        **({"skips_up_to": str(skips_up_to)} if skips_up_to else {}),
        **({"forks": forks} if forks else {}),
        "features": [EMPTY_BLOCK_PERIOD, GRANT],
    }
