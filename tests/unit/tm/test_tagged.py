"""Payloads of tagged markers: which ones count, and how they reach a party that was away or left out."""

from __future__ import annotations

import asyncio
import time
from base64 import b64decode
from dataclasses import replace

import pytest

from quorumkit.tm import backlog, delivery, peers, recovery
from quorumkit.tm.content import SIGNED
from quorumkit.tm.members import MEMBERS_FILE, render_members
from support.payloads import TRANSACTION, b64, compared, members_at, post, received, running, transaction
from support.transaction_managers import configure, network, places, rotate
from support.waiting import until

pytestmark = pytest.mark.virtual_time


@pytest.fixture(autouse=True)
def short_pauses(monkeypatch):
    for name in ("_FIRST_RETRY", "_MIN_INTERVAL"):
        monkeypatch.setattr(recovery, name, 0.02)
    monkeypatch.setattr(backlog, "_REMINDER_INTERVAL", 0.02)


def request(sender, *parties, to=None):
    payload = b64(transaction(sender, *parties, version=4))
    return {"payloads": [payload], "to": [each.key for each in to or parties], "tagged": True}


async def send(sender, *parties, to=None):
    """Returns the prefix of the payload's hash."""
    return (await post(sender, "/sendmany", request(sender, *parties, to=to)))["keys"][0][:64]


async def arrived(manager, name):
    async def found():
        return (await received(manager, [name]))[0]

    await until(found)
    return await found()


async def reports(manager, member, **expected):
    async def matches():
        found = (await members_at(manager))[member.key]
        return {name: found.get(name) for name in expected} == expected

    await until(matches)


async def test_proven_payload_is_found_by_prefix_and_by_its_marker(tmp_path):
    async with network(tmp_path, 2) as (first, second):
        prefix = b64decode(await send(first, second))
        marker, parties = b64(prefix + bytes(16)), sorted([first.key, second.key])
        payload = b64(transaction(first, second, version=4))
        proven = {"payload": payload, "sender": first.key, "parties": parties, "proven": True}
        for party in (first, second):
            names = [b64(prefix), b64(prefix[:20]), marker, b64(bytes(20))]
            assert await received(party, names) == [proven, proven, proven, None]
            assert await post(party, "/receive", {"key": marker}) == {"payload": payload}
            assert await post(party, "/recipients", {"hash": marker}) == {"parties": parties}
        assert "20 to 48" in (await first.call("POST", "/receivemany", {"keys": [b64(prefix[:19])]}))[1]


async def test_payload_that_another_party_would_refuse_is_not_found_by_prefix(tmp_path, monkeypatch):
    async with network(tmp_path, 2) as (cheat, victim):

        def signed(body):
            return SIGNED + cheat.manager.enclave.sign(b64decode(cheat.key), SIGNED + body) + body

        good = transaction(cheat, victim, version=4)
        wrong = [
            *(transaction(cheat, victim, version=version) for version in (3, "4")),
            *(transaction(only, version=4) for only in (cheat, victim)),
            good[:-1] + b', "Parties": []}',
            good[:-1] + b', "deep": %s}' % (b"[" * 500 + b"]" * 500),
        ]
        names = [await cheat.send(each, victim) for each in (good, SIGNED + bytes(64) + good, *map(signed, wrong))]
        with monkeypatch.context() as patch:
            patch.setattr("quorumkit.tm.enclave._nonce_of", lambda *_: bytes(24))
            names.append(await cheat.send(signed(good), victim))
        assert not any(await received(victim, [name[:64] for name in names]))
        assert not any("proven" in each for each in await received(victim, names))
        assert all(await received(victim, [(await cheat.send(signed(good), victim))[:64]]))


@pytest.mark.parametrize("rotating", [[], [0], [1], [2], [0, 1, 2]])
async def test_party_that_was_left_out_fetches_from_any_other(tmp_path, rotating):
    """The sender has left, and the party has passed the offer, as it had another copy under that hash."""
    members = cheat, holder, victim = places(tmp_path, 3)
    async with running(cheat, holder) as (first, second):
        name, party = await send(first, holder, victim, to=[holder]), holder.key
        expected = await arrived(second, name)
        unproven = first.manager.enclave.encrypt(b"", b64decode(cheat.key), [b64decode(victim.key)])
        unproven = replace(unproven, cipher_text=second.manager.receive(b64decode(name))[1].cipher_text)
    async with running(victim) as (third,):
        await third.manager._store.put(unproven)
    for index in rotating:
        rotate(members[index], members)
    configure([holder, victim])
    async with running(holder, victim) as (_, third):
        await compared(third, holder)
        cursor = third.manager.arrivals(None)[0]
        await post(third, "/compare", {"parties": [party], "missing": [name]})
        await until(lambda: third.manager.arrivals(cursor)[1])
        assert await received(third, [name]) == [expected]


async def test_outsider_gets_nothing_for_a_prefix(tmp_path):
    async with network(tmp_path, 3) as (first, second, outsider):
        assert second.manager._sharing.bundle_for(b64decode(await send(first, second)), b64decode(outsider.key)) == []


@pytest.mark.parametrize(("copies", "statuses"), [(1, [200, 200]), (2, [503, 200]), (9, [503, 503]), (0, [503, 503])])
async def test_write_needs_its_copies(tmp_path, monkeypatch, copies, statuses):
    monkeypatch.setattr(peers, "_PUSH_FIRST_PAUSE", peers.PUSH_DEADLINE)
    here, there, away = places(tmp_path, 3)
    (here.directory / MEMBERS_FILE).write_bytes(render_members([], [], copies=copies))
    async with running(here, there) as (first, _):
        requests = [request(here, *parties) for parties in ([away], [there, away], [there], [])]
        requests.append(request(here, there, away) | {"tagged": False})
        assert [(await first.call("POST", "/sendmany", each))[0] for each in requests] == [*statuses, 200, 200, 503]


async def test_backlog_survives_a_restart_and_ends_through_another_party(tmp_path):
    here, there, away = places(tmp_path, 3)
    async with running(here, there) as (first, _):
        name = await send(first, there, away)
        key = (await post(first, "/storeraw", {"payload": b64(b"bare")}))["key"]
        signed = {"hash": key, "to": [there.key, away.key], "transaction": b64(TRANSACTION), "tagged": True}
        assert len(b64decode((await post(first, "/sendsignedtx", signed))["secret"])) == 32
    async with running(there, away) as (_, third):
        await arrived(third, name)
        await arrived(third, b64(b64decode(key) + TRANSACTION))
    async with running(here) as (first,):
        await reports(first, away, away=True, lacks=3, lacksSince=pytest.approx(time.time(), abs=60))
        async with running(away):
            await reports(first, away, away=None, lacks=None, lacksSince=None)


async def test_hanging_party_delays_nothing_and_catches_up_without_a_restart(tmp_path, monkeypatch):
    monkeypatch.setattr(delivery, "_MAX_LATE_BYTES", 5000)
    async with network(tmp_path, 3) as (first, second, third):
        await compared(third, first, second)
        async with third.manager._store._writing:
            names = [await send(first, second, third) for _ in range(10)]
            assert first.manager._delivery._late_bytes < 10_000
            await until(first.manager.backlog.of_members)
        await reports(first, third, lacks=None)
        await asyncio.gather(*(arrived(third, name) for name in names))


async def test_members_learn_versions_and_public_nodes_without_asking(tmp_path):
    here, there = places(tmp_path, 2)
    (there.directory / MEMBERS_FILE).write_bytes(render_members([("node2", there.key, False)], [], public=["node2"]))
    async with running(here, there) as (first, second):
        for version in (3, 4):
            await post(second, "/parties", {"version": version})
            await reports(first, there, version=version, public=True)
        await reports(second, here, public=None)


async def test_cursor_that_is_ahead_of_the_store_starts_over(tmp_path):
    async with network(tmp_path, 1) as (only,):
        key = await only.send(b"after the clock was set back")
        assert (await only.call("GET", f"/arrivals?after={10**17}"))[1]["keys"] == [key]
