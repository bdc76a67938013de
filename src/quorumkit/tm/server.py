"""Runs the transaction manager's servers: sockets, TLS, signals."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import ipaddress
import logging
import signal
import socket
import ssl
import stat
import time
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path
from typing import Any

from aiohttp import web

from quorumkit.errors import NodeError, PortError
from quorumkit.tm.config import IpAddress, TlsConfig, TmConfig, read_config
from quorumkit.tm.enclave import Enclave
from quorumkit.tm.errors import TmConfigError, kind_and_place
from quorumkit.tm.manager import TransactionManager
from quorumkit.tm.members import MEMBERS_FILE, read_members
from quorumkit.tm.parties import Parties
from quorumkit.tm.peers import PeerClient
from quorumkit.tm.private_api import private_api
from quorumkit.tm.public_api import public_api
from quorumkit.tm.recovery import RECOVER
from quorumkit.tm.store import Store
from quorumkit.tm.store_probe import StoreProbe
from quorumkit.tm.wire import FIRST_REQUEST_TIMEOUT, KEEPALIVE, MAX_CONNECTIONS, MAX_HEADER
from quorumkit.util.files import SECRET_MODE, write_atomic
from quorumkit.util.http_server import Connection, LimitedServer, RateLimiter, ServerLimits, includes_ipv6
from quorumkit.util.reporting import one_line
from quorumkit.util.unix_sockets import bound_socket, short_socket_path

_REFUSED_RATE, _REFUSED_BURST = 5.0, 50.0
"""Refused requests a second from one address that are answered."""
_MAX_TRUSTED = 32
"""Connections of one member that are exempt from the limit. Somebody on the path can replay a member's request."""
_SHUTDOWN_TIMEOUT = 5.0
_MAX_LINE_LENGTH = 4000
_LOG_LEVELS = (logging.ERROR, logging.WARNING, logging.INFO, logging.DEBUG)

log = logging.getLogger("quorumkit.tm")


def run(config: TmConfig, *, recover: bool = False) -> None:
    """Runs the transaction manager until SIGTERM or SIGINT.

    With `recover`, all other parties resend their payloads for this node. SIGHUP reloads `othernodes` and `otherkeys`
    from tm.conf; changes of other fields need a restart.

    Raises TmConfigError, TmKeyError, PortError, NodeError (the socket is in use), StoreError.
    """
    level = _LOG_LEVELS[min(config.verbosity, len(_LOG_LEVELS) - 1)]
    handler = logging.StreamHandler()
    handler.setFormatter(PrintableLines("%(asctime)s %(levelname)s %(name)s: %(message)s"))
    logging.basicConfig(level=level, handlers=[handler])
    # Silence these loggers, as their messages quote data from strangers.
    for name in ("aiohttp.server", "quorumkit.util.http_server"):
        logging.getLogger(name).setLevel(logging.CRITICAL)
    if recover and config.database.exists():  # a new store recovers anyway
        write_atomic(config.database.with_name(RECOVER), b"", mode=SECRET_MODE)
    asyncio.run(_run_until_signal(config))


@contextlib.asynccontextmanager
async def serving(config: TmConfig) -> AsyncIterator[TransactionManager]:
    """Serves requests while the block runs; yields the transaction manager. Raises the errors of `run`."""
    enclave = Enclave(config.load_keys(), config.load_former_keys())
    always_send_to = config.load_always_send_to()
    tls_server = _tls_server(config.tls) if config.tls else None
    tls_client = _tls_client(config.tls) if config.tls else None
    async with contextlib.AsyncExitStack() as stack:
        public_socket = stack.enter_context(_bind(config.interface, config.port, "port"))
        store = Store(config.database)
        stack.push_async_callback(store.close)
        parties = Parties(config.url, enclave.keys, config.other_nodes, config.other_keys)
        peers = PeerClient(enclave, parties, tls_client)
        stack.push_async_callback(peers.close)
        manager = TransactionManager(enclave, store, parties, peers, always_send_to, config.classic_resend)
        stack.push_async_callback(manager.close)
        members = MembersWatcher(config.source, manager)
        await members.load()
        await manager.begin()
        public = PublicServer(manager, config.ip_whitelist).server
        await stack.enter_async_context(public.listening(sock=public_socket, tls=tls_server))
        asking = asyncio.create_task(manager.run())
        stack.push_async_callback(_cancelled, asking)
        private = private_api(manager, members.reload_if_changed)
        private.route("GET", "/health", StoreProbe(store).answer)
        if config.private_port is not None:
            private_socket = stack.enter_context(_bind("127.0.0.1", config.private_port, "privateport"))
            # Accept only `localhost` and IP addresses in `Host`: a web page can reach the loopback interface through
            # its own domain (DNS rebinding).
            local = LimitedServer(private.handle, _limits(), frozenset)
            await stack.enter_async_context(local.listening(sock=private_socket))
        if config.socket is not None:
            # Create the socket last: GoQuorum and the parent process take it as the sign that this process is ready.
            unix_socket = stack.enter_context(_bind_unix(config.socket))
            await stack.enter_async_context(LimitedServer(private.handle, _limits()).listening(sock=unix_socket))
        stack.callback(manager.digests.end_waits)
        stack.callback(manager.messages.end_waits)
        yield manager


class PublicServer:
    """Serves the public API, so that strangers cannot crowd out members."""

    def __init__(self, manager: TransactionManager, whitelist: frozenset[IpAddress]) -> None:
        self._api = public_api(manager, _refuse_unlisted(whitelist), self._trust)
        self._refused = RateLimiter(_REFUSED_RATE, _REFUSED_BURST)
        self._trusted: dict[bytes, set[Connection]] = {}
        self.server = LimitedServer(self._handle, _limits())

    async def _handle(self, request: web.BaseRequest) -> web.StreamResponse:
        response = await self._api.handle(request)
        # 401 is the first step of a member's proof.
        is_refused = 400 <= response.status < 500 and response.status != 401
        if is_refused and not self._refused.allow(request.remote or "", time.monotonic()):
            self.server.drop(request.protocol)
        return response

    def _trust(self, request: web.BaseRequest, member: bytes) -> None:
        known = self._trusted.setdefault(member, set())
        if request.protocol not in known:
            known -= {each for each in known if each.transport is None}
            if len(known) < _MAX_TRUSTED:
                known.add(request.protocol)
                self.server.trust(request.protocol)


class MembersWatcher:
    """Applies changes of members.json without a signal, so that no new contract misses a change of `always_for`."""

    def __init__(self, config: Path, manager: TransactionManager) -> None:
        self._config = config
        self._path = config.with_name(MEMBERS_FILE)
        self._manager = manager
        self._stamp: tuple[int, int] | None = None

    async def load(self) -> None:
        """Reads members.json, if there is such a file. Raises StoreError."""
        self._stamp = self._current_stamp()
        try:
            file = read_members(self._path)
        except TmConfigError as error:
            log.error("keeping the current node names: %s", error.message)
            return
        if file is not None:
            await self._manager.members.apply(file)

    async def reload_if_changed(self) -> None:
        """Also reloads the peers from tm.conf, which Quorumkit writes first. Raises StoreError."""
        if self._current_stamp() != self._stamp:
            _relist(self._config, self._manager)
            await self.load()

    def _current_stamp(self) -> tuple[int, int] | None:
        try:
            found = self._path.stat()
        except OSError:
            return None
        return found.st_ino, found.st_mtime_ns


class PrintableLines(logging.Formatter):
    """Removes terminal control sequences from log lines, as messages may quote data from strangers. Logs an exception's
    type and place in place of its traceback, which may quote a payload."""

    def formatMessage(self, record: logging.LogRecord) -> str:
        record.message = one_line(record.message, max_length=_MAX_LINE_LENGTH)
        return super().formatMessage(record)

    def formatException(self, ei: Any) -> str:
        return kind_and_place(ei[1]) if ei[1] else ""


def log_unhandled(_: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Logs an error that no code handled. asyncio's own message would quote the exception and the arguments of the
    callback."""
    error = context.get("exception")
    log.error("unhandled error: %s", kind_and_place(error) if error else context["message"])


async def _run_until_signal(config: TmConfig) -> None:
    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    loop.set_exception_handler(log_unhandled)
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    early = asyncio.Event()
    loop.add_signal_handler(signal.SIGHUP, early.set)
    async with serving(config) as manager:
        loop.add_signal_handler(signal.SIGHUP, _relist, config.source, manager)
        if early.is_set():
            _relist(config.source, manager)
        log.info("%s serves %d keys", manager.parties.own_url, len(manager.enclave.keys))
        await stop.wait()
        log.info("stopping")


def _relist(source: Path, manager: TransactionManager) -> None:
    try:
        config = read_config(source)
    except TmConfigError as error:
        log.error("invalid tm.conf; keeping the current peers: %s", error.message)
        return
    manager.relist(config.other_nodes, config.other_keys)
    log.warning("reloaded tm.conf: %d other transaction managers", len(config.other_nodes))


async def _cancelled(task: asyncio.Task[None]) -> None:
    """Cancels a task, and waits for its end. A cancellation of the caller meanwhile stays one."""
    task.cancel()
    await asyncio.wait([task])
    if not task.cancelled():
        task.result()


def _limits() -> ServerLimits:
    return ServerLimits(
        first_request=FIRST_REQUEST_TIMEOUT,
        resting=KEEPALIVE,
        field=MAX_HEADER,
        connections=MAX_CONNECTIONS,
        lingering=1.0,
        shutdown=_SHUTDOWN_TIMEOUT,
    )


@contextlib.contextmanager
def _bind(interface: str, port: int, field: str) -> Iterator[socket.socket]:
    on_both = includes_ipv6(interface)
    family = socket.AF_INET6 if on_both or ":" in interface else socket.AF_INET
    with socket.socket(family, socket.SOCK_STREAM) as listener:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if on_both:
            listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        try:
            listener.bind(("::" if on_both else interface, port))
        except OSError as error:
            raise PortError(
                f"the transaction manager cannot listen on {interface} {field} {port}: {error.strerror}",
                hint="another process uses this port" if error.errno == errno.EADDRINUSE else None,
            ) from error
        yield listener


@contextlib.contextmanager
def _bind_unix(path: Path) -> Iterator[socket.socket]:
    """Listens on a Unix socket at `path` that only its owner can use.

    Removes the socket file at the end, unless another socket has replaced it.
    """
    _remove_stale(path)
    try:
        bound = bound_socket(path)
    except OSError as error:
        raise NodeError(f"cannot create a socket at {path}: {error.strerror}") from error
    with bound as listener:
        made = path.stat().st_ino
        try:
            yield listener
        finally:
            with contextlib.suppress(FileNotFoundError):
                if path.stat().st_ino == made:
                    path.unlink()


def _remove_stale(path: Path) -> None:
    """Removes the socket file of a killed process. Raises NodeError if the socket is in use, or is no socket."""
    try:
        mode = path.lstat().st_mode
    except FileNotFoundError:
        return
    if not stat.S_ISSOCK(mode):
        raise NodeError(f"{path} exists and is not a socket", hint="name another path in tm.conf: socket")
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        probe.settimeout(1)
        try:
            with short_socket_path(path) as name:
                probe.connect(name)
        except ConnectionRefusedError:
            path.unlink()
            return
        except OSError as error:
            raise NodeError(f"cannot connect to {path}: {error.strerror}") from error
    raise NodeError(f"another transaction manager listens on {path}")


def _refuse_unlisted(whitelist: frozenset[IpAddress]) -> Callable[[web.BaseRequest], str | None]:
    def refusal(request: web.BaseRequest) -> str | None:
        address = ipaddress.ip_address((request.remote or "").partition("%")[0])
        mapped = address.ipv4_mapped if isinstance(address, ipaddress.IPv6Address) else None
        return None if (mapped or address) in whitelist else "this address may not connect"

    return refusal if whitelist else lambda _: None


def _tls_server(tls: TlsConfig) -> ssl.SSLContext:
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=tls.ca)
    context.verify_mode = ssl.CERT_REQUIRED
    return _with_certificate(context, tls.server_cert, tls.server_key, "tlsservercert")


def _tls_client(tls: TlsConfig) -> ssl.SSLContext:
    context = ssl.create_default_context(ssl.Purpose.SERVER_AUTH, cafile=tls.ca)
    return _with_certificate(context, tls.client_cert, tls.client_key, "tlsclientcert")


def _with_certificate(context: ssl.SSLContext, cert: Path, key: Path, field: str) -> ssl.SSLContext:
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    try:
        context.load_cert_chain(cert, key)
    except (OSError, ssl.SSLError) as error:
        raise TmConfigError(f"{field}: {cert} and {key} are not a certificate and its key: {error}") from error
    return context
