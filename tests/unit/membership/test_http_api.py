"""The exchange's HTTP server on real sockets: its route, its limits, and unauthenticated clients."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import random
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from pydantic import BaseModel
from ruamel.yaml import YAML

from quorumkit.membership import http_api, refusals
from quorumkit.membership.http_api import (
    MAX_REQUEST_SIZE,
    ExchangeClient,
    ExchangeServer,
    RefusedError,
    UnreachableError,
)
from quorumkit.membership.messages import (
    JOIN_PATH,
    PULL_PATH,
    STATE_PATH,
    ErrorAnswer,
    JoinAnswer,
    JoinDetails,
    JoinRequest,
    PullAnswer,
    PullRequest,
    StateAnswer,
    StateRequest,
    Welcome,
    verify_document,
)
from quorumkit.membership.names import Resolver
from quorumkit.membership.refusals import MemberRefusal
from quorumkit.util.addresses import Endpoint
from quorumkit.util.sealed_http import (
    ANSWER_HEADER,
    CLOCK_TOLERANCE,
    REASONS,
    JoinKeys,
    Refusal,
    read_join_secret,
    seal_request,
)
from support.exchange_samples import proven_of
from support.paths import ROOT

pytestmark = pytest.mark.virtual_time

KEYS = JoinKeys.derive(b"a join secret of some length")
OPENAPI = ROOT / "docs/reference/exchange-openapi.yaml"


class Node:
    """Answers every request and records refusals."""

    def __init__(self) -> None:
        self.asked: list[PullRequest] = []
        self.refusals: list[str] = []
        self.refuse: Refusal | None = None

    def identify(self, request: PullRequest, *, source: str) -> str:
        return verify_document(request.sender, source=source).document.enode_key

    async def answer(self, request: PullRequest, *, source: str) -> PullAnswer:
        self.asked.append(request)
        if self.refuse:
            raise self.refuse
        return PullAnswer(sender=proven_of(1).signed, documents=[proven_of(1).signed])

    def refused(self, refusal: Refusal, *, source: str) -> None:
        assert source == "127.0.0.1"
        assert refusal.message
        self.refusals.append(refusal.code)


def request() -> PullRequest:
    return PullRequest(sender=proven_of(2).signed, to=1, terms={}, stage="documents", want=[1])


@asynccontextmanager
async def running(keys: JoinKeys = KEYS) -> AsyncIterator[tuple[Node, Endpoint]]:
    node = Node()
    async with ExchangeServer(keys, node).listening(Endpoint("127.0.0.1", 0)) as port:
        yield node, Endpoint("127.0.0.1", port)


@contextlib.asynccontextmanager
async def exchange_server(*, keys: JoinKeys = KEYS) -> AsyncIterator[tuple[Node, Endpoint]]:
    async with asyncio.timeout(60), running(keys) as (node, endpoint):
        yield node, endpoint


async def send(
    to: Endpoint, *, header: str | None = None, body: bytes = b"", method: str = "POST", path: str = PULL_PATH
) -> tuple[int, dict[str, Any], bytes]:
    async with aiohttp.ClientSession() as session:
        headers = {"Authorization": header} if header is not None else {}
        async with session.request(method, f"http://{to}{path}", data=body, headers=headers) as response:
            return response.status, dict(response.headers), await response.read()


async def raw(to: Endpoint, *parts: bytes, pause: float = 0.0) -> bytes:
    """Sends raw bytes and returns the response up to the end of the connection."""
    reader, writer = await asyncio.open_connection(to.host, to.port)
    try:
        for part in parts:
            writer.write(part)
            await writer.drain()
            await asyncio.sleep(pause)
        return await asyncio.wait_for(reader.read(), 30)
    except ConnectionError:
        return b""
    finally:
        writer.close()


def sealed(content: bytes, *, now: float | None = None, keys: JoinKeys = KEYS) -> tuple[str, bytes]:
    header, body, _ = seal_request(keys, "POST", PULL_PATH, content, now=time.time() if now is None else now)
    return header, body


async def test_valid_request_is_answered() -> None:
    async with exchange_server() as (node, to):
        client = ExchangeClient(KEYS, Resolver())
        answer = await client.pull(to, request())
        await client.close()
        assert answer.documents == [proven_of(1).signed]
        assert node.asked == [request()]
        assert node.refusals == []


async def test_refusal_reaches_the_client_sealed() -> None:
    async with exchange_server() as (node, to):
        node.refuse = MemberRefusal("identity_changed", "node2 at 10.0.0.9: has another identity")
        client = ExchangeClient(KEYS, Resolver())
        with pytest.raises(RefusedError) as refused:
            await client.pull(to, request())
        await client.close()
        assert (refused.value.code, refused.value.authentic) == ("identity_changed", True)
        assert "another identity" in refused.value.message
        header, body = sealed(request().model_dump_json().encode())
        status, headers, content = await send(to, header=header, body=body)
        assert status == 409
        assert ANSWER_HEADER in headers
        assert b"identity" not in content


async def test_wrong_secret_is_reported_on_both_sides() -> None:
    async with exchange_server() as (node, to):
        client = ExchangeClient(JoinKeys.derive(b"quite another join secret"), Resolver())
        with pytest.raises(RefusedError) as refused:
            await client.pull(to, request())
        await client.close()
        assert (refused.value.code, refused.value.authentic) == ("wrong_secret", False)
        assert node.refusals == ["wrong_secret"]
        assert node.asked == []


SECRET = "a join secret of some length"


@pytest.mark.parametrize("here", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("there", ["utf-8", "utf-8-sig", "utf-16"])
async def test_secret_file_encoding_does_not_matter(tmp_path: Path, here: str, there: str) -> None:
    for name in {here, there}:
        (tmp_path / name).write_text(SECRET, encoding=name)
        (tmp_path / name).chmod(0o600)

    async with exchange_server(keys=read_join_secret(tmp_path / there)) as (node, to):
        client = ExchangeClient(read_join_secret(tmp_path / here), Resolver())
        for _ in range(2):
            await client.pull(to, request())
        await client.close()
        assert len(node.asked) == 2
        assert len(node.refusals) <= 1, "it is remembered which keys the node takes"


async def test_old_release_uses_the_raw_bytes_of_the_secret_file(tmp_path: Path) -> None:
    path = tmp_path / "join-secret"
    path.write_bytes(SECRET.encode("utf-8-sig") + b"\n")
    path.chmod(0o600)
    earlier, now = JoinKeys.derive(path.read_bytes().strip()), read_join_secret(path)

    for server, asking in ((earlier, now), (now, earlier)):
        async with exchange_server(keys=server) as (node, to):
            client = ExchangeClient(asking, Resolver())
            await client.pull(to, request())
            await client.close()
            assert node.refusals == []


@pytest.mark.parametrize(
    ("code", "status", "header_and_body"),
    [
        ("rubbish", 400, lambda: ("", b"")),
        ("rubbish", 400, lambda: ("Quorumkit v=1", b"x")),
        ("wrong_secret", 401, lambda: sealed(b"x", keys=JoinKeys.derive(b"quite another join secret"))),
        ("tampered", 401, lambda: (sealed(b"x")[0][:-4] + "0000", sealed(b"x")[1])),
        ("clock", 401, lambda: sealed(b"x", now=time.time() - CLOCK_TOLERANCE - 5)),
        ("tampered", 401, lambda: (sealed(b"x")[0], sealed(b"y")[1])),
        ("too_large", 413, lambda: (sealed(b"x")[0], bytes(MAX_REQUEST_SIZE + 1))),
    ],
)
async def test_each_invalid_request_gets_its_error(
    code: str, status: int, header_and_body: Callable[[], tuple[str, bytes]]
) -> None:
    async with exchange_server() as (node, to):
        header, body = header_and_body()
        got, _, content = await send(to, header=header, body=body)
        report = json.loads(content)
        assert (got, report["error"]) == (status, code)
        assert report["hint"]
        assert node.refusals == [code]
        assert node.asked == []


async def test_replayed_request_is_refused() -> None:
    async with exchange_server() as (node, to):
        header, body = sealed(request().model_dump_json().encode())
        assert (await send(to, header=header, body=body))[0] == 200
        status, _, content = await send(to, header=header, body=body)
        assert (status, json.loads(content)["error"]) == (401, "replay")
        assert len(node.asked) == 1


async def test_authenticated_garbage_gets_a_sealed_refusal() -> None:
    async with exchange_server() as (node, to):
        for content in (b"", b"{}", b"[1]", b"\xff", b'{"stage":"documents"}'):
            header, body = sealed(content)
            status, headers, _ = await send(to, header=header, body=body)
            assert status == 422
            assert ANSWER_HEADER in headers
        assert set(node.refusals) == {"format"}


@pytest.mark.parametrize(
    ("method", "path", "status"),
    [
        ("GET", PULL_PATH, 405),
        ("PUT", PULL_PATH, 405),
        ("DELETE", PULL_PATH, 405),
        ("GET", "/", 404),
        ("POST", "/v1/pull/", 404),
        ("GET", "/v1", 404),
        ("GET", "/v1/../etc/passwd", 404),
        ("GET", "/data/geth/nodekey", 404),
        ("GET", "/%2e%2e/password", 404),
        ("POST", "/v1/pull%00", 404),
        ("GET", "/healthz", 404),
    ],
)
async def test_there_is_one_route(method: str, path: str, status: int) -> None:
    async with exchange_server() as (node, to):
        header, body = sealed(request().model_dump_json().encode())
        assert (await send(to, method=method, path=path, header=header, body=body))[0] == status
        assert node.asked == []


async def test_slow_and_endless_requests_are_cut_off(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http_api, "_FIRST_REQUEST", 0.3)
    monkeypatch.setattr(http_api, "_BODY", 0.3)

    async with exchange_server() as (node, to):
        began = time.monotonic()
        header, body = sealed(request().model_dump_json().encode())
        head = f"POST {PULL_PATH} HTTP/1.1\r\nHost: x\r\nAuthorization: {header}\r\nContent-Length: {len(body)}\r\n\r\n"
        silent, slow_header, slow_body, endless = await asyncio.gather(
            raw(to),
            raw(to, *[b"P"] * 10, pause=0.1),
            raw(to, head.encode(), body[:10], pause=0.1),
            raw(to, b"GET /" + b"a" * 200_000),
        )
        assert silent == slow_header == b""
        assert b" 408 " in slow_body
        assert b" 200 " not in endless
        assert "too_slow" in node.refusals
        assert time.monotonic() - began < 20
        assert (await send(to, header=(again := sealed(request().model_dump_json().encode()))[0], body=again[1]))[
            0
        ] == 200


async def test_strangers_are_rate_limited_and_members_are_not() -> None:
    async with exchange_server() as (_, to):
        answered = 0
        for _ in range(200):
            try:
                await send(to)
                answered += 1
            except aiohttp.ClientError:
                continue
        assert 50 <= answered < 150
        client = ExchangeClient(KEYS, Resolver())
        for _ in range(20):
            assert await client.pull(to, request())
        await client.close()


async def test_many_idle_connections_do_not_shut_members_out() -> None:
    async with exchange_server() as (_, to):
        idle = [await asyncio.open_connection(to.host, to.port) for _ in range(600)]
        client = ExchangeClient(KEYS, Resolver())
        assert await client.pull(to, request())
        await client.close()
        for _, writer in idle:
            writer.close()


@settings(max_examples=25, deadline=None)
@given(
    st.lists(
        st.one_of(
            st.binary(max_size=400),
            st.sampled_from(
                [
                    b"POST /v1/pull HTTP/1.1\r\n",
                    b"Host: x\r\n",
                    b"Content-Length: 5\r\n",
                    b"\r\n",
                    b"\x00" * 50,
                    b"Transfer-Encoding: chunked\r\n",
                    b"Authorization: Quorumkit v=1\r\n",
                    b"Content-Length: -1\r\n",
                    b"Expect: 100-continue\r\n",
                    b"GET http://a/ HTTP/1.0\r\n\r\n",
                    b"5\r\nabcde\r\n0\r\n\r\n",
                ]
            ),
        ),
        max_size=12,
    )
)
async def test_server_survives_arbitrary_bytes(parts: list[bytes]) -> None:
    async with exchange_server() as (node, to):
        reader, writer = await asyncio.open_connection(to.host, to.port)
        writer.write(b"".join(parts))
        writer.write_eof()
        try:
            answer = await asyncio.wait_for(reader.read(), 20)
        except ConnectionError:
            answer = b""
        writer.close()
        assert b" 200 " not in answer.split(b"\r\n")[0]
        assert b"Traceback" not in answer
        assert node.asked == []
        header, body = sealed(request().model_dump_json().encode())
        assert (await send(to, header=header, body=body))[0] == 200


async def test_modified_request_is_refused() -> None:
    """Each field is truncated, doubled, or has one bit changed."""
    chance = random.Random(5)

    async with exchange_server() as (node, to):
        for _ in range(60):
            header, body = sealed(request().model_dump_json().encode())
            whole = bytearray(header.encode())
            if chance.random() < 0.5:
                whole[chance.randrange(len(whole))] ^= 1 << chance.randrange(5)
            else:
                place = chance.randrange(len(body))
                body = body[:place] + os.urandom(1) + body[place + 1 :] if chance.random() < 0.5 else body[:place]
            changed = bytes(whole).decode("latin-1")
            if (changed, body) == (header, sealed(b"")[1]) or not changed.isprintable():
                continue
            before = len(node.asked)
            try:
                status, _, _ = await send(to, header=changed, body=body)
            except (aiohttp.ClientError, ValueError):
                continue
            if len(node.asked) != before:
                assert (changed, status) == (header, 200), "only an unchanged one may come through"


async def test_client_refuses_unauthenticated_responses() -> None:
    async def unknown(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        content = PullAnswer(sender=proven_of(1).signed).model_dump_json().encode()
        writer.write(
            b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\nQuorumkit-Answer: %s\r\n\r\n%s"
            % (len(content), b"0" * 64, content)
        )
        await writer.drain()
        writer.close()

    server = await asyncio.start_server(unknown, "127.0.0.1", 0)
    client = ExchangeClient(KEYS, Resolver())
    with pytest.raises(Refusal) as refused:
        await client.pull(Endpoint("127.0.0.1", server.sockets[0].getsockname()[1]), request())
    assert refused.value.code == "tampered"
    await client.close()
    server.close()


async def test_client_reports_why_a_peer_is_unreachable(tmp_path: Path, closed_port: int) -> None:
    client = ExchangeClient(KEYS, Resolver(tmp_path / "hosts"))
    with pytest.raises(UnreachableError, match="name not found"):
        await client.pull(Endpoint("nowhere.invalid", 9546), request())
    with pytest.raises(UnreachableError, match="refused"):
        await client.pull(Endpoint("127.0.0.1", closed_port), request())
    await client.close()


def test_openapi_document_matches_the_server() -> None:
    document = YAML(typ="safe", pure=True).load(OPENAPI.read_text())
    assert list(document["paths"]) == [PULL_PATH, JOIN_PATH, STATE_PATH]
    assert list(document["paths"][PULL_PATH]) == ["post"]
    answers = document["paths"][PULL_PATH]["post"]["responses"]
    reasons = REASONS | refusals.REASONS
    assert {int(status) for status in answers} == {200, 404, 405, *(status for status, _ in reasons.values())}
    codes = document["components"]["schemas"]["ErrorAnswer"]["properties"]["error"]["enum"]
    assert set(codes) == set(reasons)
    models: list[type[BaseModel]] = [PullRequest, PullAnswer, JoinRequest, JoinAnswer, JoinDetails, Welcome]
    for model in (*models, StateRequest, StateAnswer):
        schema = model.model_json_schema()
        for name, expected in {model.__name__: schema, **schema.get("$defs", {})}.items():
            documented = document["components"]["schemas"][name]
            assert set(documented["properties"]) == set(expected["properties"]), name
            assert set(documented.get("required", [])) == set(expected.get("required", [])), name
            assert documented["additionalProperties"] is False
    assert set(document["components"]["schemas"]["ErrorAnswer"]["properties"]) == set(ErrorAnswer.model_fields)
