"""HTTP server of the dashboard: static files, live changes, search and actions.

All requests are read-only except `POST /api/do/ACTION/NODE`, which needs --allow-actions and the token in a header, so
that pages of other sites cannot send it.

`/live` is a stream of server-sent events (HTML standard, 9.2): `state` (see `LiveNetwork.state`); `blocks`, with new
blocks and the newest number, above which older blocks are void; `still`, if nothing has changed. A slow viewer gets the
latest changes once it has read the previous ones; nothing is queued.
"""

from __future__ import annotations

import asyncio
import errno
import json
import re
import signal
import time
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import AsyncExitStack, aclosing
from dataclasses import dataclass
from importlib.resources import files
from typing import TYPE_CHECKING, Any, cast
from urllib.parse import unquote

from aiohttp import web

from quorumkit.dashboard.actions import ACTIONS, Actions
from quorumkit.dashboard.live import LiveNetwork
from quorumkit.dashboard.lookup import NothingFoundError
from quorumkit.dashboard.view import DirectoryView, UrlView, local_view_at
from quorumkit.errors import PortError, QuorumkitError, UsageError
from quorumkit.ethereum.abi import Interfaces
from quorumkit.model.directory import NetworkDirectory, default_directory
from quorumkit.platforms.remote import UrlNodes
from quorumkit.util.addresses import LOOPBACK, Endpoint
from quorumkit.util.http_server import LimitedServer, ServerLimits

if TYPE_CHECKING:
    from quorumkit.dashboard.actions import Action


BOUNDS = ServerLimits(first_request=60.0, resting=75.0, field=8190, connections=128)
"""Limits that allow for idle connections, which browsers open in advance. Chromium uses them after up to 10 s, and a
file fails to load if its connection has been closed."""

MAX_VIEWERS = 50
"""Maximum number of open streams."""

MAX_EXPORTS = 2
"""Maximum number of simultaneous exports, each of which keeps a node busy."""

UPDATE_INTERVAL = 0.25
"""Minimum seconds between events of a stream; changes in between are combined."""

SIGN_OF_LIFE = 10.0
"""Seconds without changes after which a `still` event is sent."""

STALLED_AFTER = 30.0
"""Seconds in which a viewer must read an event."""


class Server:
    """Serves the page of one network."""

    def __init__(self, watching: LiveNetwork, names: Collection[str] = ()) -> None:
        self._watching = watching
        self._files = page_files()
        self._viewers = 0
        self._exports = asyncio.Semaphore(MAX_EXPORTS)
        self.guard = LimitedServer(self._answer, BOUNDS, lambda: names)

    async def _answer(self, request: web.BaseRequest) -> web.StreamResponse:
        if not _is_own(request):
            return _text(403, "another page may not ask this one")
        if request.method not in ("GET", "HEAD"):
            return await self._act(request)
        if file := self._files.get(request.path):
            return web.Response(body=file.content, headers={**HEADERS, "Content-Type": file.type})
        if request.path == "/live":
            return await self._stream(request)
        if match := re.fullmatch("/api/([a-z]+)/([^/]{1,200})", request.raw_path.partition("?")[0]):
            return await self._look_up(match[1], unquote(match[2]), request)
        return _text(404, "not found")

    async def _look_up(self, kind: str, name: str, request: web.BaseRequest) -> web.StreamResponse:
        if kind == "events" and re.fullmatch(r"0x[0-9a-f]{40}\.csv", name.lower()):
            return await self._export(name.lower().removesuffix(".csv"), request)
        given = request.query.get("first", "0")
        first = int(given) if re.fullmatch("[0-9]{1,9}", given) else 0
        lookup = self._watching.lookup
        handlers: dict[str, Callable[[], Awaitable[dict[str, Any]]]] = {
            "find": lambda: lookup.find(name),
            "block": lambda: lookup.block(name, first),
            "transaction": lambda: lookup.transaction(name),
            "address": lambda: lookup.address(name),
            "events": lambda: lookup.events(name, request.query.get("before", "")),
            "transfers": lambda: lookup.transfers(name, request.query.get("before", "")),
            "balances": lambda: lookup.balances(name),
            "group": lambda: lookup.group(name, first),
            "groups": lambda: lookup.groups(first),
            "roles": lambda: lookup.roles(first),
            "newest": lookup.newest,  # transactions
        }
        if kind not in handlers:
            return _text(404, "not found")
        try:
            answer, status = await handlers[kind](), 200
        except NothingFoundError as error:
            # Not an error: for any other status, browsers would write one to the console.
            answer, status = self._error(error), 200
        except QuorumkitError as error:
            answer, status = self._error(error), 502
        return _json(answer, status=status)

    async def _export(self, address: str, request: web.BaseRequest) -> web.StreamResponse:
        """Streams a contract's events as CSV. After a failure half-way it drops the connection, so that the download
        fails and nobody takes a part of the events for all."""
        if self._exports.locked():
            return _text(503, f"{MAX_EXPORTS} exports are running already; try again when one has ended")
        file = {"Content-Type": "text/csv; charset=utf-8", "Content-Disposition": f"attachment; filename={address}.csv"}
        response = web.StreamResponse(headers={**_DATA_HEADERS, **file})
        async with self._exports, aclosing(self._watching.lookup.export(address)) as parts:
            self.guard.trust(request.protocol)
            try:
                async for part in parts:
                    await response.prepare(request)
                    if request.method == "HEAD" or request.transport is None:  # None: the viewer has left
                        break
                    async with asyncio.timeout(STALLED_AFTER):
                        await response.write(part)
            except (QuorumkitError, OSError) as error:
                if not response.prepared:
                    return _text(502, self._watching.with_directory(str(error)))
                self.guard.drop(request.protocol)
        return response

    async def _act(self, request: web.BaseRequest) -> web.Response:
        actions = self._watching.actions
        if actions is None or request.method != "POST":
            return _text(405, "this page is read-only", Allow="GET, HEAD")
        if not actions.allows(request.headers.get("Authorization", "").removeprefix("Bearer ")):
            return _json({"error": "this is not the token that the dashboard was started with"}, status=403)
        match = re.fullmatch(f"/api/do/({'|'.join(ACTIONS)})/([^/]{{1,200}})", request.path)
        if match is None:
            return _json({"error": "unknown action"}, status=404)
        try:
            confirmed = request.query.get("confirmed") == "yes"
            outcome = await actions.do(cast("Action", match[1]), match[2], confirmed=confirmed)
        except QuorumkitError as error:
            return _json(self._error(error))
        return _json(self._watching.with_directory(outcome))

    def _error(self, error: QuorumkitError) -> dict[str, Any]:
        return {"error": self._watching.with_directory(error.message)}

    async def _stream(self, request: web.BaseRequest) -> web.StreamResponse:
        if self._viewers >= MAX_VIEWERS:
            return _text(503, f"{MAX_VIEWERS} pages are open already")
        self._viewers += 1
        try:
            # Streams have their own limit, and must not be closed in favour of newer connections.
            self.guard.trust(request.protocol)
            response = web.StreamResponse(headers={**_DATA_HEADERS, "Content-Type": "text/event-stream"})
            await response.prepare(request)
            if request.method == "GET":
                await self._send_changes(request, response)
            return response
        finally:
            self._viewers -= 1

    async def _send_changes(self, request: web.BaseRequest, response: web.StreamResponse) -> None:
        """Sends changes to a viewer until it disconnects or stops reading."""
        seen, edition, state = -1, 0, b""
        while True:
            try:
                async with asyncio.timeout(SIGN_OF_LIFE):
                    await self._watching.changes.after(seen)
            except TimeoutError:
                message = _event("still", b"{}")
            else:
                seen = self._watching.changes.count
                message = b""
                if (present := self._watching.state()) != state:
                    state = present
                    message += _event("state", state)
                edition, blocks = self._watching.blocks.since(edition)
                if blocks:
                    rows = {
                        "now": time.time(),
                        "newest": blocks[-1].number,
                        "rows": [block.to_json() for block in blocks],
                    }
                    message += _event("blocks", json.dumps(rows).encode())
            try:
                async with asyncio.timeout(STALLED_AFTER):
                    if message:
                        await response.write(message)
            except TimeoutError:
                self.guard.drop(request.protocol)
                return
            except (ConnectionError, OSError):
                return
            await asyncio.sleep(UPDATE_INTERVAL)


def _event(name: str, data: bytes) -> bytes:
    """Formats an event. JSON without line feeds fits on one data line."""
    return b"event: " + name.encode() + b"\ndata: " + data + b"\n\n"


def _is_own(request: web.BaseRequest) -> bool:
    """Whether a request comes from the dashboard's page or the user, not from another site (W3C, Fetch Metadata). Only
    browsers send these headers. Links from other sites to the page are allowed."""
    origin = request.headers.get("Origin")
    if origin is not None and origin != f"http://{request.headers.get('Host')}":
        return False
    if request.headers.get("Sec-Fetch-Site", "none") in ("same-origin", "none"):
        return True
    return request.path == "/" and request.headers.get("Sec-Fetch-Mode") == "navigate"


def _json(answer: Mapping[str, Any], *, status: int = 200) -> web.Response:
    return web.Response(status=status, text=json.dumps(answer), headers=_DATA_HEADERS, content_type="application/json")


def _text(status: int, text: str, **headers: str) -> web.Response:
    return web.Response(status=status, text=text + "\n", headers={**HEADERS, **headers})


# Reads the page's files once, so that requests never access the disk.


_TYPES = {
    ".html": "text/html; charset=utf-8",
    ".css": "text/css; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".svg": "image/svg+xml",
}

HEADERS: Mapping[str, str] = {
    # Even if somebody puts HTML into a block, log or name, only the page's own scripts run, and no data leaves.
    "Content-Security-Policy": (
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "
        "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
        "require-trusted-types-for 'script'; trusted-types 'none'"
    ),
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
    "X-Frame-Options": "DENY",
    "Cache-Control": "no-cache",
}
"""Headers of every response."""

_DATA_HEADERS: Mapping[str, str] = {**HEADERS, "Cache-Control": "no-store"}
"""Headers of responses that can have private data, which browsers and proxies must not keep."""


@dataclass(frozen=True)
class File:
    """A file of the page."""

    content: bytes
    type: str


def page_files() -> dict[str, File]:
    """Returns the page's files by URL path."""
    found = {}
    for folder, prefix in ((files(__package__) / "page", "/"), (files(__package__) / "page" / "uplot", "/uplot/")):
        for entry in folder.iterdir():
            ending = "." + entry.name.rpartition(".")[2]
            if entry.is_file() and ending in _TYPES:
                found[prefix + entry.name] = File(entry.read_bytes(), _TYPES[ending])
    found["/"] = found.pop("/index.html")
    return found


# Runs the dashboard until it is stopped.


FIRST_PORT = 4545
PORTS = 20


def watching_here(directory: NetworkDirectory, interfaces: Interfaces, token: str | None = None) -> LiveNetwork:
    """Opens the network in a directory. With a `token`, users who have it can run actions from the page.

    Raises:
        QuorumkitError: the directory has no network, or its spec is invalid.
    """
    view = DirectoryView(directory)
    return LiveNetwork(view, interfaces, Actions(view, token) if token else None)


def watching_at(urls: Sequence[str], health_urls: Sequence[str], interfaces: Interfaces) -> LiveNetwork:
    """Opens nodes by their JSON-RPC URLs. `health_urls` are in the same order; local networks need none.

    Raises:
        UsageError: a URL is invalid, or the numbers of URLs differ.
    """
    nodes = UrlNodes(urls, health_urls)
    if health_urls:
        return LiveNetwork(UrlView(nodes), interfaces)
    if view := local_view_at(urls, NetworkDirectory(default_directory())):
        return LiveNetwork(view, interfaces)
    raise UsageError(
        "--health: none is given, and these are not the nodes of one of your networks on this machine",
        hint="give each node program's URL, in the order of --rpc: port 9545 in containers and pods, else that of "
        "`node run --health` or of `ports.health` in the spec",
    )


async def serve_dashboard(
    watching: LiveNetwork,
    *,
    port: int | None,
    address: str = LOOPBACK,
    names: Collection[str] = (),
    serving: Callable[[str], None],
) -> None:
    """Serves the page until SIGTERM or Ctrl-C, by default at the first free port from 4545 on. Calls `serving` with the
    URL once the page is up. `names` are additional host names to accept; `localhost` and IP addresses always work.

    Raises:
        PortError: the port is in use, or the address is not one of this machine.
    """
    guard = Server(watching, names).guard
    ports = range(FIRST_PORT, FIRST_PORT + PORTS) if port is None else range(port, port + 1)
    async with AsyncExitStack() as stack:
        listening = await _listen(guard, address, ports, stack)
        await stack.enter_async_context(watching.following())
        ended = asyncio.Event()
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, ended.set)
        serving(f"http://{Endpoint(address, listening).from_here}/")
        await ended.wait()


async def _listen(guard: LimitedServer, address: str, ports: range, stack: AsyncExitStack) -> int:
    """Listens on the first free port until the stack closes."""
    for port in ports:
        try:
            return await stack.enter_async_context(guard.listening(host=address, port=port))
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                where = f"port {port}" if address == LOOPBACK else f"{Endpoint(address, port)}"
                raise PortError(f"{where}: {error.strerror or error}", hint="name another: --port N") from None
    what = f"port {ports[0]} is" if len(ports) == 1 else f"ports {ports[0]} to {ports[-1]} are"
    raise PortError(f"{what} taken", hint="name another: --port N (0: any free one)")
