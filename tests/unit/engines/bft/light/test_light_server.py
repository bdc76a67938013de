"""The light server, with a fake CometBFT and hostile clients."""

from __future__ import annotations

import asyncio
import contextlib
import json
import socket
from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import aiohttp
import pytest
from aiohttp import web

from quorumkit.engines.bft.fork_time import NEVER
from quorumkit.engines.bft.joining import sync
from quorumkit.engines.bft.light import light_client, light_server
from quorumkit.engines.bft.light.light_client import ask_by_http, heights_of
from quorumkit.engines.bft.light.light_server import LightServer
from quorumkit.errors import PortError, RpcError
from quorumkit.util.addresses import Endpoint
from quorumkit.util.http_server import RateLimiter
from support.ports import free_ports

pytestmark = pytest.mark.virtual_time

STATUS = {
    "node_info": {"network": "quorumkit-1", "listen_addr": "tcp://10.0.0.1:26656", "moniker": "node1"},
    "sync_info": {
        "latest_block_height": "34",
        "earliest_block_height": "1",
        "catching_up": False,
        "latest_app_hash": "AB",
    },
    "validator_info": {"address": "00"},
}


class Comet:
    """Answers on a unix socket and records the requests."""

    def __init__(self) -> None:
        self.asked: list[dict[str, Any]] = []
        self.connections: set[Any] = set()
        self.answer: dict[str, Any] | None = None
        self.hold: asyncio.Event | None = None
        self.at_once = self.max_at_once = 0

    async def handle(self, request: web.Request) -> web.Response:
        asked = await request.json()
        self.asked.append(asked)
        self.connections.add(request.transport)
        self.at_once += 1
        self.max_at_once = max(self.at_once, self.max_at_once)
        await (self.hold.wait() if self.hold is not None else asyncio.sleep(0))
        self.at_once -= 1
        result = STATUS if asked["method"] == "status" else {"of": asked["params"]}
        return web.json_response({"jsonrpc": "2.0", "id": asked["id"], **(self.answer or {"result": result})})


@contextlib.asynccontextmanager
async def running(
    directory: Path, *, comet: bool = True, rate_limiter: RateLimiter | None = None, **options: Any
) -> AsyncIterator[tuple[Comet, str]]:
    double, path = Comet(), directory / "rpc.sock"
    application = web.Application()
    application.router.add_post("/", double.handle)
    runner = web.AppRunner(application)
    await runner.setup()
    if comet:
        await web.UnixSite(runner, str(path)).start()
    [port] = free_ports(1)
    listening = asyncio.Event()
    serving = asyncio.create_task(
        LightServer(path, rate_limiter, **options).serve(Endpoint("127.0.0.1", port), ready=listening.set)
    )
    try:
        await asyncio.wait_for(listening.wait(), 5)
        yield double, f"http://127.0.0.1:{port}/"
    finally:
        serving.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await serving
        await runner.cleanup()


@pytest.mark.parametrize(
    ("forks", "expected"), [({}, (False, NEVER)), ({"amsterdam": None}, (True, NEVER)), ({"amsterdam": 70}, (True, 70))]
)
async def test_peers_learn_whether_and_when_the_node_forks(
    tmp_path: Path, forks: Any, expected: tuple[bool, int]
) -> None:
    async with running(tmp_path, forks=lambda: forks) as (_, url):
        height = (await heights_of("quorumkit-1", [url], ask_by_http))[url]
    assert (height.has_amsterdam, height.fork_time) == expected


async def test_light_client_methods_are_served(tmp_path: Path) -> None:
    async with running(tmp_path) as (comet, url):
        asked = {"height": "7", "page": "1", "per_page": "100"}
        assert await ask_by_http(url, "validators", asked) == {"of": asked}
        assert await ask_by_http(url, "commit", {"height": 7}) == {"of": {"height": "7"}}
        assert await ask_by_http(url, "commit", {}) == {"of": {}}
        assert await ask_by_http(url, "consensus_params", {"height": "7"}) == {"of": {"height": "7"}}
        assert await ask_by_http(url, "status", {}) == {
            "node_info": {"network": "quorumkit-1"},
            "sync_info": {"latest_block_height": "34", "earliest_block_height": "1", "catching_up": False},
            "features": ["emptyBlockPeriod", "grant"],
        }
        comet.answer = {"error": {"code": -32603, "message": "Internal error", "data": "height 9 is not available"}}
        with pytest.raises(RpcError):
            await ask_by_http(url, "commit", {"height": "9"})


async def test_idle_connection_is_not_used_again(tmp_path: Path) -> None:
    """CometBFT may be closing it, and the node would then seem to be down."""
    async with running(tmp_path) as (comet, url):
        await ask_by_http(url, "status", {})
        await asyncio.sleep(1.1)
        await ask_by_http(url, "status", {})
    assert len(comet.connections) == 2


async def test_missing_height_uses_the_errors_that_light_clients_expect(tmp_path: Path) -> None:
    """light/provider/http looks for these words in message and data."""

    words = "height 9 must be less than or equal to the current blockchain height 8"
    async with running(tmp_path) as (comet, url), aiohttp.ClientSession() as session:
        comet.answer = {"error": {"code": -32603, "message": "Internal error", "data": words}}
        question = {"jsonrpc": "2.0", "id": 5, "method": "commit", "params": {"height": "9"}}
        async with session.post(url, json=question) as response:
            answer = await response.json()
        assert (answer["id"], answer["error"]["data"]) == (5, words)


@pytest.mark.parametrize(
    "method",
    ["broadcast_tx_async", "dial_peers", "broadcast_evidence", "net_info", "block", "unsafe_flush_mempool"],
)
async def test_other_methods_are_refused(tmp_path: Path, method: str) -> None:
    async with running(tmp_path) as (comet, url):
        with pytest.raises(RpcError):
            await ask_by_http(url, method, {"tx": "AAAA", "peers": "x"})
        assert comet.asked == []


@pytest.mark.parametrize(
    "body",
    [
        *("", "{", "[]", "null", "7", '"commit"', "[" * 4000, '{"id":1}', '{"id":1,"method":["commit"]}'),
        *('{"id":{},"method":"commit"}', '{"method":"commit"}', '{"id":true,"method":"commit"}'),
        *('{"id":1,"method":"commit","params":[1]}', '{"id":1,"method":"commit","params":{"height":"x"}}'),
        *('{"id":1,"method":"commit","params":{"height":-1}}', '{"id":1,"method":"commit","params":{"height":0}}'),
        '{"id":1,"method":"commit","params":{"height":Infinity}}',
        '{"id":1,"method":"commit","params":{"height":"' + "9" * 2000 + '"}}',
        '{"id":1,"method":"validators","params":{"per_page":"100000"}}',
        '[{"id":1,"method":"commit"}]',
    ],
)
async def test_invalid_request_is_refused_and_not_forwarded(tmp_path: Path, body: str) -> None:
    async with running(tmp_path) as (comet, url), aiohttp.ClientSession() as session:
        async with session.post(url, data=body) as response:
            assert response.status == 200
            assert "error" in await response.json()
        assert comet.asked == []
        assert await ask_by_http(url, "commit", {}) == {"of": {}}, "it goes on"


async def test_oversized_request_or_wrong_http_method_is_refused(tmp_path: Path) -> None:
    async with running(tmp_path) as (comet, url), aiohttp.ClientSession() as session:
        async with session.post(url, data=b"x" * 5000) as response:
            assert response.status == 413
        async with session.get(url) as response:
            assert response.status == 404
        async with session.post(url + "dial_peers") as response:
            assert response.status == 404
        assert comet.asked == []


async def test_only_numbers_are_forwarded(tmp_path: Path) -> None:
    async with running(tmp_path) as (comet, url):
        await ask_by_http(url, "commit", {"height": "7", "tx": "AAAA", "prove": True})
        assert comet.asked == [{"jsonrpc": "2.0", "id": 1, "method": "commit", "params": {"height": "7"}}]


async def test_absent_or_hanging_cometbft_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(light_server, "_ANSWER_TIMEOUT", 0.1)

    async with running(tmp_path, comet=False) as (_, url):
        with pytest.raises(RpcError, match="refused"):
            await ask_by_http(url, "commit", {})
    async with running(tmp_path) as (comet, url):
        comet.hold = asyncio.Event()
        with pytest.raises(RpcError, match="refused"):
            await ask_by_http(url, "commit", {})
        comet.hold.set()
        comet.answer = {"result": [1]}
        with pytest.raises(RpcError, match="refused"):
            await ask_by_http(url, "status", {})


async def test_requests_are_rate_limited_and_serialised(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(light_client, "_TIMEOUT", 60.0)  # the last request waits for all others
    async with running(tmp_path, rate_limiter=RateLimiter(rate=0.0, burst=20)) as (comet, url):
        asking = [asyncio.create_task(ask_by_http(url, "commit", {})) for _ in range(30)]
        answers = await asyncio.gather(*asking, return_exceptions=True)
        assert sum(1 for answer in answers if answer == {"of": {}}) == 20
        assert (len(comet.asked), comet.max_at_once) == (20, 1)


async def test_port_in_use_is_reported() -> None:
    with socket.socket() as other:
        other.bind(("127.0.0.1", 0))
        other.listen()
        place = Endpoint("127.0.0.1", other.getsockname()[1])
        with pytest.raises(PortError, match=r"port for joining nodes: 127\.0\.0\.1"):
            await LightServer(Path("/nonexistent/rpc.sock")).serve(place, ready=lambda: None)


async def test_garbage_from_a_member_is_an_error(tmp_path: Path) -> None:
    answers = [b"", b"{", b"[]", b"1", json.dumps({"error": "x\x1b[2J"}).encode(), b"[" * 100000]

    async def handle(request: web.Request) -> web.Response:
        return web.Response(body=answers[int(request.headers.get("n", "0"))])

    application = web.Application()
    application.router.add_post("/{n}", handle)
    runner = web.AppRunner(application)
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", 0)
    await site.start()
    try:
        for answer in list(answers):
            answers[0] = answer
            with pytest.raises(RpcError):
                await ask_by_http(f"http://127.0.0.1:{runner.addresses[0][1]}/x", "commit", {})
    finally:
        await runner.cleanup()


class TaskContext:
    """The node program, for a node that has blocks."""

    def __init__(self, directory: Path, port: int) -> None:
        self.directory = directory
        self.listens = asyncio.Event()
        self.messages: list[str] = []
        ends = SimpleNamespace(p2p_bind=Endpoint("127.0.0.1", 1), ports={"light": port})
        self._record = SimpleNamespace(endpoints=ends, peers=(), consensus=SimpleNamespace(period=1.0))

    def record(self) -> Any:
        return self._record

    def log(self, level: str, text: str) -> None:
        self.messages.append(f"{level} {text}")

    def ready(self) -> None:
        self.listens.set()


async def test_light_server_listens_before_cometbft_starts(tmp_path: Path) -> None:
    (tmp_path / "cometbft/config").mkdir(parents=True)
    (tmp_path / "cometbft/config/config.toml").write_text("")
    (tmp_path / "cometbft/data/blockstore.db").mkdir(parents=True)
    (tmp_path / "cometbft/data/priv_validator_state.json").write_text('{"height": "7"}')
    (tmp_path / "geth.toml").write_text("")

    [port] = free_ports(1)
    context: Any = TaskContext(tmp_path, port)
    serving = asyncio.create_task(sync.serve(context))
    await asyncio.wait_for(context.listens.wait(), 5)
    with pytest.raises(RpcError, match="refused"):
        await ask_by_http(f"http://127.0.0.1:{port}", "status", {})
    serving.cancel()
    await asyncio.wait({serving})
    assert context.messages == []
