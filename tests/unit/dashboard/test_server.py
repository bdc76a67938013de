"""The dashboard's HTTP server, which serves only its own page."""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator, Callable
from typing import Any
from unittest.mock import AsyncMock

import pytest
from aiohttp import ClientResponse, ClientSession

from quorumkit.dashboard import server
from quorumkit.dashboard.live import LiveNetwork
from quorumkit.dashboard.server import Server
from quorumkit.errors import NodeError
from quorumkit.model.advice import COMMAND
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.problems import Problem
from support.dashboard import Fixture
from support.pasting import parameters_of
from support.waiting import until

pytestmark = pytest.mark.virtual_time


@pytest.fixture
def fixture(generated: NetworkDirectory, monkeypatch: pytest.MonkeyPatch) -> Fixture:
    return Fixture(generated, monkeypatch)


class Served:
    """A running server and a client for it."""

    def __init__(self, watching: LiveNetwork, session: ClientSession, port: int) -> None:
        self.watching, self.session, self.port = watching, session, port

    def get(self, path: str, **headers: str) -> Any:
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        return self.session.get(f"http://127.0.0.1:{self.port}{path}", headers=named)


@contextlib.asynccontextmanager
async def serving(fixture: Fixture) -> AsyncIterator[Served]:
    async with (
        fixture.watching() as watching,
        Server(watching).guard.listening(host="127.0.0.1") as port,
        ClientSession() as session,
    ):
        yield Served(watching, session, port)


async def events(answer: ClientResponse) -> AsyncIterator[tuple[str, Any]]:
    name = ""
    async for line in answer.content:
        kind, _, value = line.decode().rstrip("\n").partition(": ")
        if kind == "event":
            name = value
        elif kind == "data":
            yield name, json.loads(value)


async def wait_for(answer: ClientResponse, check: Callable[[str, Any], bool]) -> Any:
    async for name, value in events(answer):
        if check(name, value):
            return value
    raise AssertionError("the stream ended")


async def test_commands_on_the_page_reach_the_network_when_pasted(fixture: Fixture) -> None:
    remedy = "run `quorumkit node repair node2 chain`"
    fixture.platform.problems["node2"] = [Problem("store_damaged", "its chain is damaged", remedy)]
    async with serving(fixture) as served:
        async with served.get("/live") as answer:
            state = await wait_for(answer, lambda name, _: name == "state")
        served.watching.lookup.find = AsyncMock(side_effect=NodeError("it is behind; see `quorumkit status`"))
        async with served.get("/api/find/1") as answer:
            error = (await answer.json())["error"]
    texts = [state["wellbeing"]["reasons"][0]["text"], error, *state["nodes"][0]["commands"]]
    for text in texts:
        (command,) = COMMAND.findall(text)
        assert command.endswith(f" -d {fixture.directory.path}")
        assert parameters_of(command)


async def test_content_security_policy_allows_only_the_page_itself(fixture: Fixture) -> None:
    async with serving(fixture) as served:
        async with served.get("/") as answer:
            assert answer.status == 200
            assert "<title>" in await answer.text()
            policy = answer.headers["Content-Security-Policy"]
        assert "default-src 'none'" in policy
        assert "require-trusted-types-for 'script'" in policy
        assert "unsafe" not in policy
        for path, status in (
            ("/main.js", 200),
            ("/../server.py", 404),
            ("/api/nonsense/1", 404),
            ("/uplot/LICENSE", 404),
        ):
            async with served.get(path) as answer:
                assert answer.status == status
                assert answer.headers["X-Content-Type-Options"] == "nosniff"
        async with served.session.post(f"http://127.0.0.1:{served.port}/") as answer:
            assert answer.status == 405


@pytest.mark.parametrize(
    ("headers", "path", "status"),
    [
        ({}, "/api/block/1", 200),
        ({"Sec_Fetch_Site": "same-origin"}, "/api/block/1", 200),
        ({"Sec_Fetch_Site": "cross-site"}, "/api/block/1", 403),
        ({"Sec_Fetch_Site": "same-site"}, "/live", 403),  # another port of this machine
        ({"Origin": "http://evil.example"}, "/api/block/1", 403),
        ({"Origin": "null"}, "/api/block/1", 403),
        ({"Sec_Fetch_Site": "cross-site", "Sec_Fetch_Mode": "navigate"}, "/", 200),  # a link in a chat
        ({"Sec_Fetch_Site": "cross-site", "Sec_Fetch_Mode": "navigate"}, "/api/block/1", 403),
        ({"Host": "evil.example"}, "/", 421),  # DNS rebinding
        ({"Host": "localhost:4545"}, "/", 200),
    ],
)
async def test_cross_site_requests_are_refused(
    fixture: Fixture, headers: dict[str, str], path: str, status: int
) -> None:
    async with serving(fixture) as served, served.get(path, **headers) as answer:
        assert answer.status == status


async def test_viewer_gets_the_state_and_its_changes(fixture: Fixture, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "UPDATE_INTERVAL", 0.001)
    monkeypatch.setattr(server, "SIGN_OF_LIFE", 0.1)

    async with serving(fixture) as served, served.get("/live") as answer:
        state = await wait_for(answer, lambda name, _: name == "state")
        assert [node["name"] for node in state["nodes"]] == ["node1", "node2", "node3", "node4"]
        assert state["names"][fixture.platform.plan.nodes[0].identity.account.lower()] == "node1"
        first = await wait_for(answer, lambda name, _: name == "blocks")
        assert [block["number"] for block in first["rows"]] == [0, 1, 2, 3, 4, 5]
        fixture.chain.grow()
        fixture.platform.notify()
        second = await wait_for(answer, lambda name, _: name == "blocks")
        assert [block["number"] for block in second["rows"]] == [6]
        await wait_for(answer, lambda name, _: name == "still")


async def test_stalled_viewer_is_disconnected(fixture: Fixture, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "UPDATE_INTERVAL", 0.0)
    monkeypatch.setattr(server, "STALLED_AFTER", 0.2)

    async with serving(fixture) as served:
        monkeypatch.setattr(served.watching, "state", lambda: b"%d" % served.watching.changes.count + b" " * 300_000)
        reader, writer = await asyncio.open_connection("127.0.0.1", served.port, limit=1024)
        writer.write(b"GET /live HTTP/1.1\r\nHost: localhost\r\n\r\n")
        await reader.readuntil(b"\r\n\r\n")

        async def changes() -> None:
            while True:
                served.watching.changes.notify()
                await asyncio.sleep(0.001)

        telling = asyncio.create_task(changes())
        with contextlib.suppress(ConnectionError):  # disconnected in the middle of an event
            await asyncio.sleep(1)
            while await reader.read(2**20):
                pass
        telling.cancel()
        writer.close()


async def test_viewers_are_limited(fixture: Fixture, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "MAX_VIEWERS", 2)
    monkeypatch.setattr(server, "SIGN_OF_LIFE", 0.01)
    monkeypatch.setattr(server, "UPDATE_INTERVAL", 0.001)

    async with serving(fixture) as served, served.get("/live") as one, served.get("/live"):
        await wait_for(one, lambda name, _: name == "state")
        async with served.get("/live") as third:
            assert third.status == 503
            assert await third.text() == "2 pages are open already\n"
        one.close()

        async def has_room() -> bool:
            async with served.get("/live") as other:
                return int(other.status) == 200

        while not await has_room():  # noqa: ASYNC110
            await asyncio.sleep(0.01)


async def test_newest_transactions_are_served(fixture: Fixture) -> None:
    async with serving(fixture) as served, served.get("/api/newest/transactions") as answer:
        assert (answer.status, await answer.json()) == (200, {"rows": [], "tokens": {}})


async def test_errors_are_returned_as_responses(fixture: Fixture) -> None:
    async with serving(fixture) as served:
        async with served.get("/api/find/nonsense") as answer:
            assert "not a block number" in (await answer.json())["error"]
        fixture.chain.is_gone = True
        async with served.get("/api/block/1") as answer:
            assert answer.status == 502
            assert "connection lost" in (await answer.json())["error"]


async def test_shutdown_does_not_wait_for_viewers(fixture: Fixture) -> None:
    async with fixture.watching() as watching, ClientSession() as session:
        async with Server(watching).guard.listening(host="127.0.0.1") as port:
            answer = await session.get(f"http://127.0.0.1:{port}/live")
            await until(lambda: not answer.content.at_eof())
        answer.close()
