"""Limits of all HTTP servers: time, connections and host names."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl
import subprocess
import time
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path

import pytest
from aiohttp import web
from hypothesis import given
from hypothesis import strategies as st

from quorumkit.node import http_api
from quorumkit.node.http_api import HealthServer
from quorumkit.platforms.ports import can_listen
from quorumkit.util.http_server import LimitedServer, RateLimiter, ServerLimits, accepts_host
from support.ports import free_ports
from support.required import require

pytestmark = pytest.mark.virtual_time

BOUNDS = ServerLimits(first_request=0.3, resting=0.3, field=4096, connections=8)
REQUEST = b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n"


async def hello(_: web.BaseRequest) -> web.Response:
    return web.Response(text="hello")


@contextlib.asynccontextmanager
async def limited_server(bounds: ServerLimits = BOUNDS) -> AsyncIterator[tuple[LimitedServer, int]]:
    guard = LimitedServer(hello, bounds)
    async with guard.listening(host="127.0.0.1", port=0) as port:
        yield guard, port


async def read_to_end(port: int, *parts: bytes, pause: float = 0.0) -> bytes:
    """Returns everything received until the server closes the connection."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    answer = asyncio.create_task(reader.read())
    with contextlib.suppress(ConnectionError):
        for part in parts:
            writer.write(part)
            await writer.drain()
            await asyncio.sleep(pause)
    try:
        async with asyncio.timeout(5):
            return await answer
    except ConnectionError:
        return b""
    finally:
        writer.close()


@pytest.mark.parametrize("parts", [[], [b"G"], [b"GET / HTTP/1.1\r\n"], [b"G", b"E", b"T", b" ", b"/", b" ", b"H"]])
async def test_connection_that_sends_no_request_is_cut_off(parts: list[bytes]) -> None:
    async with limited_server() as (_, port):
        assert await read_to_end(port, *parts, pause=0.1) == b""


async def test_idle_connection_is_closed_even_with_half_a_header() -> None:
    async with limited_server() as (_, port):
        began = time.monotonic()
        for later in (b"", b"GET / HTTP/1.1\r\nX-"):
            assert (await read_to_end(port, REQUEST, later)).count(b"hello") == 1
        assert time.monotonic() - began < 4


async def test_many_connections_do_not_block_new_ones() -> None:
    """Neither silent connections nor idle keep-alive connections."""
    wait_for_start = replace(BOUNDS, first_request=60, resting=60)

    async with limited_server(wait_for_start) as (_, port):
        held = []
        for place in range(30):
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            held.append((reader, writer))
            if place % 2:
                writer.write(REQUEST)
                await reader.readuntil(b"hello")
        reader, writer = held[-1]
        writer.write(REQUEST)
        assert b" 200 " in await reader.readuntil(b"hello")
        alive = [reader for reader, _ in held if not reader.at_eof() and reader.exception() is None]
        assert len(alive) <= BOUNDS.connections
        for _, writer in held:
            writer.close()


async def test_closed_connections_do_not_count() -> None:
    wait_for_start = replace(BOUNDS, resting=60)

    async with limited_server(wait_for_start) as (_, port):
        stays, its = await asyncio.open_connection("127.0.0.1", port)
        its.write(REQUEST)
        await stays.readuntil(b"hello")
        for _ in range(30):
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(REQUEST)
            await reader.readuntil(b"hello")
            writer.close()
            await writer.wait_closed()
        its.write(REQUEST)
        assert b" 200 " in await stays.readuntil(b"hello")
        its.close()


async def test_trusted_connection_is_never_dropped() -> None:
    async def trust(request: web.BaseRequest) -> web.Response:
        if request.path == "/member":
            guard.trust(request.protocol)
        return web.Response(text="hello")

    guard = LimitedServer(trust, replace(BOUNDS, resting=60))
    async with guard.listening(host="127.0.0.1", port=0) as port:
        member, its = await asyncio.open_connection("127.0.0.1", port)
        its.write(REQUEST.replace(b"GET /", b"GET /member"))
        await member.readuntil(b"hello")
        held = [await asyncio.open_connection("127.0.0.1", port) for _ in range(30)]
        its.write(REQUEST)
        assert b" 200 " in await member.readuntil(b"hello")
        for _, writer in [*held, (member, its)]:
            writer.close()


async def test_invalid_http_is_answered_and_not_logged(capfd: pytest.CaptureFixture[str]) -> None:
    async with limited_server() as (_, port):
        for rubbish in (b"\xff\x00", b"GET / HTTP/9.9", b"GET / HTTP/1.1\r\nContent-Length: -1"):
            assert b" 200 " not in await read_to_end(port, rubbish + b"\r\n\r\n")
    captured = capfd.readouterr()
    assert "Traceback" not in captured.out + captured.err


@pytest.mark.parametrize(
    ("host", "ours"),
    [
        (None, True),
        ("", True),
        ("localhost", True),
        ("LocalHost:9545", True),
        ("localhost.", True),
        ("127.0.0.1:9545", True),
        ("10.244.3.7:9545", True),  # how a kubelet and Prometheus come
        ("[::1]:9545", True),
        ("[fd00::7]", True),
        ("node1:9545", True),
        ("NODE1", True),
        ("node2:9545", False),
        ("evil.example", False),
        ("127.0.0.1.evil.example", False),
        ("localhost.evil.example:9545", False),
        ("node1.evil.example", False),
        ("[evil", False),
        (":", False),
        ("*", False),
    ],
)
def test_request_must_be_meant_for_this_server(host: str | None, ours: bool) -> None:
    assert accepts_host(host, {"node1"}) is ours
    assert accepts_host(host, {"*"})


async def health_response(host: str, server: HealthServer) -> bytes:
    port = await server.listen("127.0.0.1", 0)
    try:
        return await read_to_end(port, f"GET /healthz HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n".encode())
    finally:
        await server.close()


@pytest.mark.parametrize(("host", "status"), [("10.1.2.3:9545", 200), ("bank-0.peers", 200), ("evil.example", 421)])
async def test_health_server_accepts_only_its_own_names(host: str, status: int) -> None:
    answer = await health_response(host, HealthServer("bank", list, lambda: {"bank-0.peers"}))
    assert answer.startswith(b"HTTP/1.1 %d " % status)


async def test_health_server_closes_connections_without_requests(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http_api, "BOUNDS", replace(http_api.BOUNDS, first_request=0.2))

    server = HealthServer("bank", list)
    port = await server.listen("127.0.0.1", 0)
    try:
        assert await read_to_end(port) == b""
    finally:
        await server.close()


@pytest.fixture(params=["http", "https"])
def ends(request: pytest.FixtureRequest, tmp_path: Path) -> tuple[ssl.SSLContext, ssl.SSLContext] | None:
    """The server's and the client's side of TLS."""
    if request.param == "http":
        return None
    require("openssl")
    key = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-keyout", "key.pem")
    made = ("openssl", "req", "-x509", *key, "-days", "2", "-subj", "/CN=localhost", "-out", "cert.pem")
    subprocess.run(made, cwd=tmp_path, check=True, capture_output=True)
    server, client = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    server.load_cert_chain(tmp_path / "cert.pem", tmp_path / "key.pem")
    client.check_hostname, client.verify_mode = False, ssl.CERT_NONE
    return server, client


@pytest.mark.parametrize("turns", range(8))
async def test_connection_during_shutdown_is_not_answered(
    ends: tuple[ssl.SSLContext, ssl.SSLContext] | None, turns: int
) -> None:
    """The connection was accepted some loop iterations ago and, with TLS, has not finished its handshake.

    A client that got an answer would keep it, and never learn that another server has the port now.
    """
    asked = False

    async def late(_: web.BaseRequest) -> web.Response:
        nonlocal asked
        asked = True
        return web.Response()

    def ask(comer: socket.socket) -> bytes:
        comer.settimeout(5)
        with ends[1].wrap_socket(comer) if ends else comer as stream:
            stream.sendall(REQUEST)
            return stream.recv(100)

    guard = LimitedServer(late, replace(BOUNDS, first_request=60))
    async with guard.listening(host="127.0.0.1", port=0, tls=ends[0] if ends else None) as port:
        comer = socket.create_connection(("127.0.0.1", port))
        for _ in range(turns):
            await asyncio.sleep(0)
    with comer, contextlib.suppress(ConnectionError, ssl.SSLEOFError, ssl.SSLZeroReturnError):
        assert await asyncio.to_thread(ask, comer) == b""
    assert not asked


@given(st.lists(st.floats(0, 10), max_size=200))
def test_sender_gets_burst_and_rate_and_no_more(times: list[float]) -> None:
    limiter = RateLimiter(rate=2.0, burst=5.0)
    granted = sum(limiter.allow("x", moment) for moment in sorted(times))
    assert granted <= 5 + 2 * 10
    assert granted >= min(len(times), 5)


def test_each_sender_has_its_own_limit_and_old_senders_are_forgotten() -> None:
    limiter = RateLimiter(rate=1.0, burst=2, max_senders=2)

    assert [limiter.allow("a", 0.0) for _ in range(3)] == [True, True, False]
    assert limiter.allow("b", 0.0)
    assert not limiter.allow("a", 0.5)
    assert limiter.allow("a", 1.5)
    assert not limiter.allow("a", 1.6)
    assert [limiter.allow("a", 100.0) for _ in range(3)] == [True, True, False]
    limiter.allow("b", 100.0), limiter.allow("c", 100.0)
    assert [limiter.allow("a", 100.0) for _ in range(3)] == [True, True, False], "it was forgotten"


@pytest.mark.skipif(not can_listen("::1", 0), reason="this machine has no IPv6")
@pytest.mark.parametrize(
    ("host", "names", "is_pod", "reached"),
    [
        ("0.0.0.0", None, False, 2),
        ("0.0.0.0", list, False, 1),
        ("0.0.0.0", list, True, 2),
        ("127.0.0.1", None, False, 1),
        ("127.0.0.1", list, True, 1),
    ],
)
async def test_only_pods_and_servers_for_other_nodes_add_ipv6(host, names, is_pod, reached, monkeypatch) -> None:
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    if is_pod:
        monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "::1")
    async with LimitedServer(hello, BOUNDS, names).listening(host=host, port=free_ports(1)[0]) as port:
        assert sum(not can_listen(address, port) for address in ("127.0.0.1", "::1")) == reached
