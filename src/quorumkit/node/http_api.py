"""The node program's HTTP endpoints: health, status, metrics and remote votes.

Metric names and units follow Prometheus' conventions (https://prometheus.io/docs/practices/naming/). The chart's
alerts, `monitoring/rules.yaml`, depend on them.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import json
import os
import shutil
import ssl
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import psutil
from aiohttp import web
from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from quorumkit import __version__
from quorumkit.errors import PortError, QuorumkitError
from quorumkit.model.node_status import NodeStatus
from quorumkit.node.control import REMOTE_PATH, Methods, answer_to
from quorumkit.util.addresses import Endpoint
from quorumkit.util.http_server import LimitedServer, ServerLimits
from quorumkit.util.reporting import LogFunction
from quorumkit.util.sealed_http import (
    ANSWER_HEADER,
    STATUS,
    JoinKeys,
    Nonces,
    Refusal,
    check_ticket,
    open_request,
    read_key,
    seal_answer,
)

Statuses = Callable[[], Iterable[NodeStatus]]
Directories = Callable[[], Mapping[str, Path]]


# The read-only endpoints `/healthz`, `/startz`, `/readyz`, `/status`, `/validators` and `/metrics`.
#
# `/healthz` answers 200 while the node program runs; restart the program if it does not answer. `/startz` answers 200
# once the client of every node is up, after the nodes have agreed on a genesis if they must. `/readyz` answers 200
# while every node is in sync with its peers. Otherwise both answer 503. Their text explains the state, one line per
# node. `/readyz/NODE` checks a single node. `/status` returns the data of `quorumkit status` as JSON; `/validators`
# returns the validators and pending votes that each node's client reports. `/metrics` is in the Prometheus text format.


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
        return _verdict(statuses, lambda status: status.ready)

    def _status(self) -> web.Response:
        # On one line, so that concatenated answers of several nodes can be separated.
        return web.Response(
            text=json.dumps([status.to_json() for status in self._statuses()]) + "\n", content_type="application/json"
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


# Remote control: votes over HTTP, for an operator who cannot reach the control socket, such as a hook of the Helm
# chart, which may not run commands in pods.
#
# Requests are authenticated and encrypted like those of the bootstrap exchange (`util.sealed_http`), with a key that
# only this node and its operator have. A key shared by all nodes would let each node vote as any other. Only the
# methods for voting are available.


METHODS = ("node_validators", "node_propose")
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
            return web.json_response({"error": refusal.code}, status=STATUS[refusal.code])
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


# Metrics for Prometheus.


_COUNTER = "_total"


class NodeMetrics(Collector):
    """The metrics of all nodes of a node program."""

    def __init__(
        self, network: str, statuses: Statuses, directories: Directories = dict, certificate: Path | None = None
    ) -> None:
        """`directories` returns the nodes' directories by name. `certificate` is the file with the certificate that the
        node shows its peers, if it has one."""
        self._network = network
        self._statuses = statuses
        self._directories = directories
        self._certificate = certificate

    def collect(self) -> Iterator[Metric]:
        yield from self._nodes()
        yield from self._chain()
        yield from self._figures()
        yield from self._processes()
        yield from self._machine()
        yield self._build()

    def _nodes(self) -> Iterator[Metric]:
        ready = self._gauge("quorumkit_node_ready", "1 when the node is in sync with its peers")
        up = self._gauge("quorumkit_client_up", "1 when the client's process runs")
        peers = self._gauge("quorumkit_peers", "Connected peers")
        expected = self._gauge("quorumkit_static_peers", "Peers that should be connected")
        restarts = CounterMetricFamily("quorumkit_client_restarts", "Restarts after a crash", labels=_NODE)
        for status in self._statuses():
            values = self._values(status)
            ready.add_metric(values, float(status.ready))
            up.add_metric(values, float(status.pid is not None))
            peers.add_metric(values, float(status.peers or 0))
            expected.add_metric(values, float(status.expected_peers))
            restarts.add_metric(values, float(status.restarts))
        yield from (ready, up, peers, expected, restarts)

    def _chain(self) -> Iterator[Metric]:
        number = self._gauge("quorumkit_block_number", "Number of the newest block")
        seen = self._gauge(
            "quorumkit_block_seen_timestamp_seconds", "Time at which the newest block arrived, by the node's clock"
        )
        period = self._gauge(
            "quorumkit_block_period_seconds", "Seconds between two blocks; absent if blocks are created on demand"
        )
        quorum = self._gauge("quorumkit_quorum", "Validators that must be connected for blocks to be created")
        height = self._gauge("quorumkit_checkpoint_number", "Number of the newest block whose number ends in 00")
        digest = self._gauge(
            "quorumkit_checkpoint_hash", "First 48 bits of that block's hash; must be equal on all nodes"
        )
        for status in self._statuses():
            values = self._values(status)
            if status.block is not None:
                number.add_metric(values, float(status.block))
            if status.block_seen is not None:
                seen.add_metric(values, status.block_seen)
            if status.period is not None:
                period.add_metric(values, float(status.period))
            if status.quorum:
                quorum.add_metric(values, float(status.quorum))
            if status.checkpoint is not None:
                block, block_hash = status.checkpoint
                height.add_metric(values, float(block))
                digest.add_metric(values, float(int(block_hash.removeprefix("0x")[:12], 16)))
        yield from (number, seen, period, quorum, height, digest)

    def _figures(self) -> Iterator[Metric]:
        """Figures that engines publish, if they are numbers or numbers by label. Names that end in `_total` become
        counters."""
        families: dict[str, GaugeMetricFamily | CounterMetricFamily] = {}
        for status in self._statuses():
            for name, figure in status.figures.items():
                by_label = figure if isinstance(figure, dict) else {None: figure}
                for label, number in by_label.items():
                    if not isinstance(number, int | float):
                        continue
                    if name not in families:
                        kind = CounterMetricFamily if name.endswith(_COUNTER) else GaugeMetricFamily
                        text = name.removesuffix(_COUNTER).replace("_", " ").capitalize()
                        labels = _NODE if label is None else [*_NODE, "of"]
                        families[name] = kind(f"quorumkit_{name.removesuffix(_COUNTER)}", text, labels=labels)
                    of = [] if label is None else [label]
                    families[name].add_metric([*self._values(status), *of], float(number))
        yield from families.values()

    def _processes(self) -> Iterator[Metric]:
        """CPU time and memory of each of the nodes' processes and of the node program."""
        labels = ["network", "node", "process"]
        cpu = CounterMetricFamily("quorumkit_process_cpu_seconds", "CPU time used by the process", labels=labels)
        memory = GaugeMetricFamily("quorumkit_process_resident_bytes", "Resident memory of the process", labels=labels)
        running = [("", "node program", os.getpid())]
        for status in self._statuses():
            running += [(status.name, name, pid) for name, pid in status.processes.items()]
        for node, name, pid in running:
            with contextlib.suppress(psutil.Error):
                process = psutil.Process(pid)
                with process.oneshot():
                    times, resident = process.cpu_times(), process.memory_info().rss
                cpu.add_metric([self._network, node, name], times.user + times.system)
                memory.add_metric([self._network, node, name], float(resident))
        yield from (cpu, memory)

    def _machine(self) -> Iterator[Metric]:
        labels = ["network", "node"]
        free = GaugeMetricFamily(
            "quorumkit_disk_free_bytes", "Free space on the disk of the node's directory", labels=labels
        )
        size = GaugeMetricFamily("quorumkit_disk_size_bytes", "Size of that disk", labels=labels)
        for name, directory in self._directories().items():
            with contextlib.suppress(OSError):
                usage = shutil.disk_usage(directory)
                free.add_metric([self._network, name], float(usage.free))
                size.add_metric([self._network, name], float(usage.total))
        clock = GaugeMetricFamily(
            "quorumkit_clock_seconds", "The machine's clock, in seconds since 1970", labels=["network"]
        )
        clock.add_metric([self._network], time.time())
        yield from (free, size, clock)
        if self._certificate is not None:
            expiry = GaugeMetricFamily(
                "quorumkit_certificate_expiry_timestamp_seconds",
                "Time at which the node's certificate expires",
                labels=labels,
            )
            with contextlib.suppress(OSError, ValueError):
                timestamp = expiry_of(self._certificate)
                for name in self._directories():
                    expiry.add_metric([self._network, name], timestamp)
            yield expiry

    def _build(self) -> Metric:
        """Versions as labels of a gauge that is always 1, as is usual with Prometheus."""
        labels = ["network", "node", "version", "client", "consensus"]
        info = GaugeMetricFamily(
            "quorumkit_build_info", "Quorumkit version, client and consensus kind of the node", labels=labels
        )
        for status in self._statuses():
            info.add_metric([self._network, status.name, __version__, status.client, status.consensus], 1.0)
        return info

    def _gauge(self, name: str, text: str) -> GaugeMetricFamily:
        return GaugeMetricFamily(name, text, labels=_NODE)

    def _values(self, status: NodeStatus) -> list[str]:
        return [self._network, status.name, status.role]


_NODE = ["network", "node", "role"]


# A certificate's expiry date, for monitoring only: TLS connections are verified by OpenSSL.


_FORMATS = {0x17: "%y%m%d%H%M%SZ", 0x18: "%Y%m%d%H%M%SZ"}
"""Date formats in certificates (RFC 5280, 4.1.2.5) by ASN.1 tag: UTCTime and GeneralizedTime."""

_BEGIN, _END = "-----BEGIN CERTIFICATE-----", "-----END CERTIFICATE-----"


def expiry_of(path: Path) -> float:
    """The time at which the first certificate of a PEM file expires, in seconds since 1970.

    Raises:
        OSError: the file cannot be read.
        ValueError: the file contains no certificate.
    """
    from Crypto.Util.asn1 import DerObject, DerSequence

    text = path.read_text(encoding="ascii", errors="replace")
    pem = text[text.find(_BEGIN) : text.find(_END) + len(_END)]
    try:
        certificate: Any = DerSequence().decode(ssl.PEM_cert_to_DER_cert(pem))
        fields: Any = DerSequence().decode(certificate[0])
        # version [0] (absent in version 1), serialNumber, signature, issuer, validity
        validity: Any = DerSequence().decode(fields[4 if isinstance(fields[0], bytes) else 3])
        end = DerObject().decode(validity[1])
        tag = validity[1][0]
        moment = datetime.strptime(end.payload.decode("ascii"), _FORMATS[tag])
    except (IndexError, KeyError, TypeError) as error:
        raise ValueError(f"{path}: not a certificate") from error
    return moment.replace(tzinfo=UTC).timestamp()
