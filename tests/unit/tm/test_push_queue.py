"""Concurrent pushes to one party share requests; each payload still succeeds or fails by itself."""

from __future__ import annotations

import asyncio
import base64
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from quorumkit.tm import api, peers, server
from quorumkit.tm.errors import RefusedError
from quorumkit.tm.public_api import public_api
from quorumkit.tm.wire import encode_payloads
from support.payloads import compared
from support.transaction_managers import Running, network, places

pytestmark = pytest.mark.virtual_time

COUNT = 60


@pytest.fixture(autouse=True)
def no_retries(monkeypatch: pytest.MonkeyPatch) -> None:
    """A push that times out on a busy machine would be counted twice."""
    monkeypatch.setattr(peers, "_PUSH_ATTEMPT", 60.0)
    monkeypatch.setattr(peers, "PUSH_DEADLINE", 60.0)


@pytest.fixture
def served(monkeypatch: pytest.MonkeyPatch) -> list[api.Api]:
    """The public APIs of the managers, in their order."""
    made: list[api.Api] = []

    def keep(*arguments: Any) -> api.Api:
        made.append(public_api(*arguments))
        return made[-1]

    monkeypatch.setattr(server, "public_api", keep)
    return made


def counted(served: api.Api) -> Counter[str]:
    """Counts the requests to each endpoint from now on."""
    calls: Counter[str] = Counter()

    def count(path: str, handler: Callable[..., Any]) -> Callable[..., Any]:
        def call(*arguments: Any) -> Any:
            calls[path] += 1
            return handler(*arguments)

        return call

    served._routes = {(method, path): count(path, handler) for (method, path), handler in served._routes.items()}
    return calls


async def send_at_once(sender: Running, party: Running) -> list[bool]:
    """Sends payloads `0` to `59` together; returns whether the party has each of them."""
    keys = await asyncio.gather(*(sender.send(b"%d" % number, party) for number in range(COUNT)))
    _, answer = await party.call("POST", "/receivemany", {"keys": keys})
    return [
        each is not None and base64.b64decode(each["payload"]) == b"%d" % number
        for number, each in enumerate(answer["payloads"])
    ]


async def test_concurrent_pushes_share_requests(tmp_path: Path, served: list[api.Api]) -> None:
    async with network(tmp_path, 2) as (first, second):
        await first.send(b"", second)
        calls = counted(served[1])
        assert all(await send_at_once(first, second))
        assert 0 < calls["/deliver"] < COUNT / 3


@pytest.mark.parametrize("has_push_many", [False, True])
async def test_pushes_to_an_earlier_version(tmp_path: Path, served: list[api.Api], has_push_many: bool) -> None:
    here, there = places(tmp_path, 2)
    async with there.running() as second:
        for path in ("/deliver", "/compare", *(() if has_push_many else ["/pushmany"])):
            del served[0]._routes["POST", path]
        calls = counted(served[0])
        async with here.running() as first:
            await compared(second, first)
            assert all(await send_at_once(first, second))
        assert calls["/push"] < COUNT / 3 if has_push_many else calls["/push"] == COUNT


async def test_refused_payload_fails_alone_and_with_its_reason(
    tmp_path: Path, served: list[api.Api], monkeypatch: pytest.MonkeyPatch
) -> None:
    async with network(tmp_path, 2) as (first, second):
        accept = second.manager.accept

        async def choosy(payload: Any) -> bytes:
            if second.manager.enclave.open(payload) == b"7":
                raise RefusedError("not this one")
            return await accept(payload)

        monkeypatch.setattr(second.manager, "accept", choosy)

        async def send(number: int) -> tuple[int, Any]:
            payload = base64.b64encode(b"%d" % number).decode()
            return await first.call("POST", "/send", {"payload": payload, "to": [second.key]})

        answers = await asyncio.gather(*map(send, range(COUNT)))
        assert [number for number, (status, _) in enumerate(answers) if status != 200] == [7]
        assert "refused the payload: 403 not this one" in answers[7][1]


async def test_wrong_lists_of_payloads_are_refused(tmp_path: Path) -> None:
    async with network(tmp_path, 1) as (only,), aiohttp.ClientSession() as session:

        async def push(body: bytes) -> tuple[int, bytes]:
            async with session.post(only.place.url + "pushmany", data=body) as response:
                return response.status, await response.read()

        assert await push(encode_payloads([b"", b"x", bytes(500)])) == (200, encode_payloads([]))
        for wrong in (b"", bytes(7), encode_payloads([b""] * 101), encode_payloads([b"x"]) + b"x", b"\xff" * 16):
            assert (await push(wrong))[0] == 400
