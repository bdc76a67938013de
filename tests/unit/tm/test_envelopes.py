"""Messages between executors, and what somebody on the path between two transaction managers can see and do."""

from __future__ import annotations

import asyncio
from base64 import b64decode

import aiohttp
import pytest
from aiohttp import web

from quorumkit.model.tm_keys import generate_key_pair
from quorumkit.tm import messages, peers, recovery, server
from quorumkit.tm.api import Api
from quorumkit.tm.enclave import Enclave
from quorumkit.tm.envelope import Envelope
from support.payloads import b64, compared, members_at, post, running
from support.transaction_managers import network, places, write_names
from support.waiting import until

pytestmark = pytest.mark.virtual_time


class Wire:
    """Records the last request and response of each endpoint, and forges the responses in `forged`."""

    def __init__(self):
        self.seen, self.forged = {}, {}

    def around(self, path, handler):
        async def handle(request, body):
            response = web.Response(**self.forged[path]) if path in self.forged else await handler(request, body)
            self.seen[path] = body, response.body
            return response

        return handle


@pytest.fixture
def wire(monkeypatch):
    made, find = Wire(), Api._find
    monkeypatch.setattr(Api, "_find", lambda api, request: made.around(request.path, find(api, request)))
    monkeypatch.setattr(peers, "_PUSH_FIRST_PAUSE", peers.PUSH_DEADLINE)
    monkeypatch.setattr(recovery, "_FIRST_RETRY", 0.02)
    return made


async def has_failed(manager, other):
    async def check():
        return (await members_at(manager))[other.key]["comparison"] == "failed"

    await until(check)


async def test_push_shows_neither_payload_nor_recipient_and_cannot_be_confirmed_by_replay(tmp_path, wire):
    async with network(tmp_path, 2) as (first, second):
        key = await first.send(b"secret", second)
        stored = second.manager.receive(b64decode(key))[1]
        for part in (stored.hash, key.encode(), stored.cipher_text, b64decode(second.key)):
            assert part not in b"".join(wire.seen["/deliver"])
        await compared(first, second)
        wire.forged["/deliver"] = {"body": wire.seen["/deliver"][1]}
        assert "another request" in (await first.call("POST", "/send", {"payload": "", "to": [second.key]}))[1]
        assert "/push" not in wire.seen


@pytest.mark.parametrize("status", [200, 400, 404, 500, 503])
async def test_forged_errors_do_not_make_a_peer_an_earlier_release(tmp_path, wire, status):
    here, there = places(tmp_path, 2)
    async with running(there) as (second,):
        await post(second, "/parties", {"version": 4})
        async with running(here) as (first,):
            await post(first, "/parties", {"version": 4, "ask": [there.key]})
            await compared(second, first)
        wire.forged = {path: {"status": status} for path in ("/deliver", "/compare")}
        async with running(here) as (first,):
            await has_failed(first, there)
            assert (await first.call("POST", "/send", {"payload": "", "to": [there.key]}))[0] == 503
            assert (await members_at(first))[there.key]["version"] == 4
    assert not wire.seen.keys() & {"/push", "/pushmany", "/resend"}


async def test_first_contact_takes_no_busy_peer_for_an_earlier_release(tmp_path, wire):
    wire.forged = {"/compare": {"status": 503}, "/deliver": {"status": 404}}
    async with network(tmp_path, 2) as (first, second):
        await has_failed(second, first)
        assert (await second.call("POST", "/sendmany", {"payloads": [""], "to": [first.key], "tagged": True}))[0] == 503
        wire.forged = {}
        await compared(second, first)
    assert not wire.seen.keys() & {"/push", "/resend"}


async def test_message_arrives_once_and_only_from_a_member(tmp_path, wire):
    members = here, there, away = places(tmp_path, 3)
    write_names(members)
    async with running(here, there) as (first, second), aiohttp.ClientSession() as session:
        waiting = asyncio.create_task(second.call("GET", "/messages"))
        await post(first, "/messages", {"to": there.key, "body": b64(b"sign")})
        assert (await waiting)[1] == {"messages": [{"from": here.key, "body": b64(b"sign")}]}
        stranger = Enclave([generate_key_pair()])
        forged = Envelope("message", stranger.default_key, b64decode(there.key), b"").encrypt(stranger)
        for body, status in ((wire.seen["/message"][0], 200), (forged, 403), (b64decode(here.key) + forged[32:], 403)):
            async with session.post(there.url + "message", data=body) as response:
                assert response.status == status
        assert second.manager.messages.take() == []
        status, reason = await first.call("POST", "/messages", {"to": away.key, "body": ""})
        assert (status, reason.split()[0]) == (503, "node3")


async def test_messages_are_limited_for_each_member_and_expire(tmp_path, monkeypatch):
    async with network(tmp_path, 3) as (first, second, third):

        async def send(sender, size=messages.MAX_MESSAGE):
            return (await sender.call("POST", "/messages", {"to": third.key, "body": b64(bytes(size))}))[0]

        assert await send(first, messages.MAX_MESSAGE + 1) == 413
        assert [await send(first) for _ in range(9)] == [200] * 8 + [503]
        monkeypatch.setattr(messages, "_LIFETIME", 0)
        assert await send(second) == 200
        assert [b64(sender) for sender, _ in third.manager.messages.take()] == [first.key] * 8


async def test_strangers_are_cut_off_and_do_not_close_a_members_connection(tmp_path, monkeypatch):
    for name, value in (("MAX_CONNECTIONS", 1), ("_REFUSED_BURST", 1), ("_REFUSED_RATE", 0)):
        monkeypatch.setattr(server, name, value)
    here, there = places(tmp_path, 2)
    member = Enclave(server.read_config(there.directory / "tm.conf").load_keys())
    genuine = Envelope("message", member.default_key, b64decode(here.key), b"").encrypt(member)

    async def ask(connection, body):
        reader, writer = connection
        writer.write(b"POST /message HTTP/1.1\r\nHost: tm\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))
        return (await reader.read(10_000))[9:12]

    async with running(here):
        connections = []
        for body, status in ((genuine, b"200"), (b"x", b"403"), (b"x", b"")):
            connections.append(await asyncio.open_connection("127.0.0.1", int(here.url[:-1].rpartition(":")[2])))
            assert await ask(connections[-1], body) == status
        assert await ask(connections[0], genuine) == b"200"
        for _, writer in connections:
            writer.close()
