"""The node program's read-only HTTP endpoints: health, status, validators and metrics."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import json
import time
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from typing import Any

from aiohttp import web
from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.registry import Collector

from quorumkit.errors import QuorumkitError
from quorumkit.model.node_status import NodeStatus, without_private_details
from quorumkit.node.metrics import NodeMetrics, Statuses
from quorumkit.util.http_server import LimitedServer, ServerLimits

# The read-only endpoints `/healthz`, `/startz`, `/readyz`, `/status`, `/validators` and `/metrics`.
#
# `/healthz` answers 200 while the node program runs; restart the program if it does not answer. `/startz` answers 200
# once the client of every node is up, after the nodes have agreed on a genesis if they must. `/readyz` answers 200
# while every node is in sync with its peers, and they accept its keys. Otherwise both answer 503. Their text explains
# the state, one line per node. `/readyz/NODE` checks a single node. `/status` returns the data of `quorumkit status` as
# JSON; `/validators` returns the validators and pending votes that each node's client reports. `/metrics` is in the
# Prometheus text format.
#
# `/readyz` ignores paused private groups, as any member can pause one. The JSON-RPC port has the check for one group
# (rpc/internal/privateapi/ready.go).


Validators = Callable[[], Awaitable[Sequence[Mapping[str, Any]]]]
"""Returns each node's view of the validators (`ValidatorSet.to_json`)."""

VALIDATORS_CACHE_TIME = 1.0
"""Seconds for which an answer of `/validators` is cached."""

BOUNDS = ServerLimits(first_request=5.0, resting=75.0, field=8190, connections=128)


class HealthServer:
    """Serves the read-only endpoints on one address until it is closed."""

    def __init__(
        self,
        network: str,
        statuses: Statuses,
        names: Callable[[], Collection[str]] = frozenset,
        metrics: Collector | None = None,
        validators: Validators | None = None,
    ) -> None:
        """`names` returns the accepted host names, in addition to `localhost` and IP addresses. `metrics` replaces the
        collector of `/metrics`, which by default only knows the statuses. `validators` returns the data of
        `/validators`."""
        self._statuses = statuses
        self._names = names
        self._validators = validators
        self._validators_lock = asyncio.Lock()
        self._validators_read, self._validators_answer = float("-inf"), (503, "")
        self._registry = CollectorRegistry()
        self._registry.register(metrics or NodeMetrics(network, statuses))
        self._pages: dict[str, Callable[[], web.Response]] = {
            "/healthz": self._healthz,
            "/startz": self._startz,
            "/readyz": self._readyz,
            "/status": self._status,
            "/metrics": self._metrics,
        }
        self._open = contextlib.AsyncExitStack()

    async def listen(self, host: str, port: int) -> int:
        """Starts serving and returns the port. Port 0 chooses a free port.

        Raises:
            OSError: the address is not available.
        """
        guard = LimitedServer(self._handle, BOUNDS, self._names)
        return await self._open.enter_async_context(guard.listening(host=host, port=port))

    async def close(self) -> None:
        await self._open.aclose()

    async def _handle(self, request: web.BaseRequest) -> web.Response:
        if request.path == "/validators" and request.method == "GET" and self._validators is not None:
            return await self._validators_page(self._validators)
        name = request.path.removeprefix("/readyz/")
        page = self._pages.get(request.path)
        if page is None and name != request.path and name:
            page = functools.partial(self._readyz, name)
        if page is None:
            return _text(404, "not found")
        if request.method not in ("GET", "HEAD"):
            return web.Response(status=405, headers={"Allow": "GET, HEAD"})
        return page()

    def _healthz(self) -> web.Response:
        return _text(200, "ok")

    def _startz(self) -> web.Response:
        return _verdict(list(self._statuses()), lambda status: status.started)

    def _readyz(self, name: str | None = None) -> web.Response:
        statuses = [status for status in self._statuses() if name is None or status.name == name]
        if not statuses:
            return _text(404, "no such node")
        return _verdict(statuses, lambda status: status.can_serve)

    def _status(self) -> web.Response:
        # On one line, so that concatenated answers of several nodes can be separated.
        return web.Response(
            text=json.dumps([without_private_details(status).to_json() for status in self._statuses()]) + "\n",
            content_type="application/json",
        )

    async def _validators_page(self, read_validators: Validators) -> web.Response:
        """Answers from a short-lived cache, as each answer queries all clients."""
        async with self._validators_lock:
            if time.monotonic() - self._validators_read >= VALIDATORS_CACHE_TIME:
                try:
                    self._validators_answer = 200, json.dumps(await read_validators())
                except QuorumkitError as error:
                    self._validators_answer = 503, error.message
                self._validators_read = time.monotonic()
            return _text(*self._validators_answer)

    def _metrics(self) -> web.Response:
        return web.Response(body=generate_latest(self._registry), headers={"Content-Type": "text/plain; version=0.0.4"})


def _text(status: int, text: str) -> web.Response:
    return web.Response(status=status, text=text + "\n")


def _verdict(statuses: Sequence[NodeStatus], is_good: Callable[[NodeStatus], bool]) -> web.Response:
    text = "".join(status.line() + "\n" for status in statuses)
    return web.Response(status=200 if all(map(is_good, statuses)) else 503, text=text)
