"""Any party refills any other party, and nobody else."""

from __future__ import annotations

import asyncio
import base64
import itertools
import os
from dataclasses import replace

import pytest

from quorumkit.model.tm_keys import generate_key_pair, parse_public_key
from quorumkit.tm import enclave as enclave_module
from quorumkit.tm import recovery, server, sharing
from quorumkit.tm.content import Labelled, PartyList, encode_party_list
from quorumkit.tm.enclave import for_recipient
from quorumkit.tm.errors import RefusedError
from quorumkit.tm.members import render_members
from quorumkit.tm.public_api import public_api
from quorumkit.tm.signatures import Signer, is_signed_by
from quorumkit.tm.wire import MAX_BODY
from support.payloads import (
    TRANSACTION,
    b64,
    compared,
    copy_store,
    lose_store,
    members_at,
    post,
    received,
    running,
    send_every_form,
    send_signed,
    transaction,
)
from support.transaction_managers import ManagerSite, Running, configure, network, places
from support.waiting import until

pytestmark = [pytest.mark.costly, pytest.mark.virtual_time]


@pytest.fixture(autouse=True)
def short_pauses(monkeypatch):
    for name in ("_FIRST_RETRY", "_MIN_INTERVAL", "_MIN_RESEND_INTERVAL"):
        monkeypatch.setattr(recovery, name, 0.05)


@pytest.mark.parametrize("order", list(itertools.permutations(range(3))))
async def test_payloads_survive_the_loss_of_every_store_in_turn(tmp_path, order):
    """Each party is refilled by one other party, while the third is away."""
    *parties, outsider = places(tmp_path, 4)
    async with running(*parties) as (sender, *recipients):
        names = await send_every_form(sender, *recipients)
        expected = await received(sender, names)
    assert {each["sender"] for each in expected} == {sender.key}
    assert (expected[1]["payload"], expected[3]["terms"], expected[4]["payload"]) == (
        b64(transaction(*parties, version=2)),
        b64(b"terms"),
        b64(b"new"),
    )
    for turn, index in enumerate(order):
        lost, source = parties[index], parties[order[turn - 1]]
        lose_store(lost)
        async with running(source, lost) as (_, refilled):
            await compared(refilled, source)
            assert await received(refilled, names) == expected
    async with running(*parties, outsider) as (*_, stranger):
        await compared(stranger, *parties)
        assert stranger.manager.arrivals(0) == (0, [])


async def test_sender_of_a_bare_payload_learns_all_recipients_again(tmp_path):
    members = places(tmp_path, 3)
    async with running(*members) as (sender, second, third):
        key = await sender.send(b"for GoQuorum", second, third)
    for index, lost in enumerate(members):
        lose_store(lost)
        async with running(*members) as managers:
            await compared(managers[index], *(member for member in members if member is not lost))
            assert (await received(managers[index], [key]))[0] == {
                "payload": b64(b"for GoQuorum"),
                "sender": sender.key,
            }
            assert len(managers[0].manager.participants(base64.b64decode(key))) == 3


async def test_old_copy_fetches_only_what_came_later(tmp_path, monkeypatch):
    monkeypatch.setattr(sharing, "_INDEX_BATCH", 7)
    monkeypatch.setattr(recovery, "MAX_HASHES", 5)
    here, there = places(tmp_path, 2)
    async with running(here) as (first,):
        async with running(there) as (second,):
            await post(first, "/sendmany", {"payloads": [b64(transaction(here, there))] * 30, "to": [there.key]})
            stored = (await post(second, "/storeraw", {"payload": b64(b"sent after the copy")}))["key"]
        async with running(there) as (second,):
            await compared(second, here)
        copy_store(there.directory, tmp_path / "copy")
        async with running(there) as (second,):
            later = await first.send(transaction(here, there), second)
            assert (await send_signed(second, stored, first))[0] == 200
        lose_store(there)
        copy_store(tmp_path / "copy", there.directory)
        offered = []
        is_wanted = sharing.Sharing.is_wanted

        def count(self, copy, member):
            offered.append(member)
            return is_wanted(self, copy, member)

        monkeypatch.setattr(sharing.Sharing, "is_wanted", count)
        async with running(there) as (second,):
            await compared(second, here)
            assert all(await received(second, [later, b64(base64.b64decode(stored) + TRANSACTION)]))
            assert 3 <= offered.count(parse_public_key(here.key)) <= 4
            assert (await send_signed(second, stored))[0] == 400


async def test_absent_member_is_reported_until_it_answers_or_leaves(tmp_path):
    here, late, gone = places(tmp_path, 3)
    marker = here.directory / "recover"
    marker.touch()
    async with running(here) as (first,):

        async def has_failed():
            return "no connection" in (await members_at(first))[late.key].get("problem", "")

        await until(has_failed)
        assert (await members_at(first))[late.key]["comparison"] == "failed"
        async with running(late):
            await compared(first, late)
        assert marker.read_text() == gone.url
        configure([here, late])
        (here.directory / "members.json").write_bytes(render_members([], []))
        assert gone.key not in await members_at(first)
        assert not marker.exists()


async def test_withheld_payload_is_fetched_on_request(tmp_path):
    async with network(tmp_path, 3) as (first, second, third):
        await compared(third, first, second)
        key = await first.send(transaction(first, second, third), second)
        await post(third, "/compare", {"parties": [second.key]})

        async def has_arrived():
            return (await received(third, [key]))[0]

        await until(has_arrived)
        assert (await has_arrived())["sender"] == first.key


async def test_earlier_release_resends_at_each_start_and_has_version_1(tmp_path, monkeypatch):
    def without_compare(*arguments):
        made = public_api(*arguments)
        del made._routes["POST", "/compare"]
        return made

    old, new, current = places(tmp_path, 3)
    with monkeypatch.context() as patch:
        patch.setattr(server, "public_api", without_compare)
        async with running(old) as (earlier,):
            patch.undo()
            async with running(new) as (manager,):
                await compared(manager, old)
            key = await earlier.send(transaction(old, new))  # as if `new` were an old copy
            await earlier.manager.accept(earlier.manager.receive(base64.b64decode(key))[1])
            async with running(new, current) as (manager, third):
                await post(third, "/parties", {"version": 2})
                answer = await post(manager, "/parties", {"version": 2, "ask": [old.key, current.key]})
                assert [member["version"] for member in answer["members"]] == [2, 1, 2]
                await compared(manager, old)
                assert all(await received(manager, [key]))


def forge(forger: Running, origin: Running, recipient: Running, content: bytes):
    """Encrypts content under a nonce that names another member as its origin."""
    nonce_of = enclave_module._nonce_of
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(enclave_module, "_nonce_of", lambda _, master: nonce_of(parse_public_key(origin.key), master))
        encrypted = forger.manager.enclave.encrypt(
            content, parse_public_key(forger.key), [parse_public_key(recipient.key)]
        )
    if origin is not recipient:
        return encrypted
    return replace(encrypted, sender=parse_public_key(origin.key), recipient_keys=(parse_public_key(forger.key),))


async def test_payload_in_the_name_of_another_member_is_refused(tmp_path):
    async with network(tmp_path, 4) as (first, second, third, outsider):
        unsigned = transaction(first, second, third, version=2)
        ambiguous = transaction(first, second, third)[:-1] + b', "Version": 2}'
        for forger, content in ((outsider, transaction(first, second, third)), (second, unsigned), (second, ambiguous)):
            for recipient in (first, third):
                with pytest.raises(RefusedError):
                    await recipient.manager.accept(forge(forger, first, recipient, content))


async def test_outsider_gets_no_bare_payload_by_writing_a_list_of_parties(tmp_path):
    async with network(tmp_path, 3) as managers:
        first, second, outsider = managers
        key = base64.b64decode(await first.send(b"secret", second))
        everybody = tuple(parse_public_key(manager.key) for manager in managers)
        content = encode_party_list(PartyList(key, TRANSACTION, everybody))
        for party, origin in itertools.product((first, second), (first, outsider)):
            forged = forge(outsider, origin, party, content)
            await party.manager._store.put_named(forged, key + TRANSACTION)  # as if it had come before the payload
            assert party.manager._sharing.bundle_for(forged.hash, everybody[2]) == []
            assert party.manager._sharing.bundle_for(key, everybody[2]) == []
            assert party.manager._sharing.part_for(party.manager.receive(key)[1], everybody[2]) is None
            assert for_recipient(party.manager.receive(key)[1], everybody[2]) is None


async def test_outsider_cannot_hide_or_replace_what_is_stored_under_a_name(tmp_path):
    """Both hashes of the name are on the chain, and a final group needs the list for each rebuild."""
    async with network(tmp_path, 3) as (first, second, outsider):
        await compared(first, second, outsider)
        key = (await post(first, "/storeraw", {"payload": b64(b"bare")}))["key"]
        assert (await send_signed(first, key, second))[0] == 200
        own, other = parse_public_key(first.key), parse_public_key(outsider.key)
        await second.manager.send_labelled(bytes(32), b"state", parse_public_key(second.key), [own])
        for name in (base64.b64decode(key) + TRANSACTION, Labelled(bytes(32), b"").name(parse_public_key(second.key))):
            [expected] = await received(first, [b64(name)])
            content = encode_party_list(PartyList(name[:64], name[64:], tuple(sorted((own, other)))))
            for origin in (first, outsider):
                with pytest.raises(RefusedError, match="list of parties"):
                    await first.manager.accept(forge(outsider, origin, first, content))
            assert expected and await received(first, [b64(name)]) == [expected]


@pytest.mark.parametrize("excess", [0, 1])
async def test_node_takes_only_a_payload_that_it_can_pass_on(tmp_path, excess):
    cheat, holder, victim = places(tmp_path, 3)
    async with running(cheat, holder) as (first, second):
        own, to = parse_public_key(cheat.key), [parse_public_key(holder.key)]

        def padded(size):
            content = first.manager._signed(transaction(cheat, holder, victim, version=4) + b" " * size, own)
            return first.manager.enclave.encrypt(content, own, to)

        large, small = padded(MAX_BODY - len(padded(0).cipher_text) + excess), padded(1)
        await first.manager._store.put(large, small, is_whole=True)
        await post(second, "/compare", {"parties": [cheat.key]})
        await until(lambda: second.manager._store.get(small.hash))
    async with running(holder, victim) as (second, third):
        await until(lambda: third.manager._store.get(small.hash))
        assert [bool(each.manager._store.get(large.hash)) for each in (second, third)] == [not excess] * 2


async def test_first_complete_list_of_recipients_is_final(tmp_path, monkeypatch):
    monkeypatch.setattr("quorumkit.tm.peers.PUSH_DEADLINE", 2.0)
    *present, away = places(tmp_path, 4)
    async with running(*present) as (first, second, third):
        key = (await post(first, "/storeraw", {"payload": b64(b"call")}))["key"]
        assert (await send_signed(first, key, second, away))[0] == 503
        assert await post(first, "/recipients", {"hash": key}) == {"parties": None}
        outcomes = await asyncio.gather(send_signed(first, key, second, third), send_signed(first, key, second))
        assert [status for status, _ in outcomes] == [200, 400]
        assert third.key in outcomes[1][1]
        assert (await first.call("POST", "/sendsignedtx", {"hash": key, "to": [second.key]}))[0] == 400  # as GoQuorum
        assert (await send_signed(first, key, third, second, terms=b"other terms"))[0] == 200
        parties = sorted(each.key for each in present)
        for party in (first, second, third):
            [found] = await received(party, [b64(base64.b64decode(key) + TRANSACTION)])
            assert (found["parties"], found.get("terms")) == (parties, None)
            assert await post(party, "/recipients", {"hash": key}) == {"parties": parties}


async def test_names_follow_the_members_file_and_outlast_their_members(tmp_path):
    here, replaced, successor = places(tmp_path, 3)

    def write(other: ManagerSite, *, denied: bool = False) -> None:
        configure([here] if denied else [here, other])
        content = render_members([("node1", here.key, False), ("node2", other.key, denied)], ["node2"])
        (here.directory / "new.json").write_bytes(content)
        (here.directory / "new.json").replace(here.directory / "members.json")

    async def listed(manager):
        return {
            key: (each["name"], each["member"], each["denied"]) for key, each in (await members_at(manager)).items()
        }

    write(replaced)
    async with running(here) as (manager,):
        assert (await manager.call("GET", "/parties"))[1]["alwaysFor"] == ["node2"]
        write(replaced, denied=True)
        assert (await listed(manager))[replaced.key] == ("node2", False, True)
    write(successor)
    async with running(here) as (manager,):
        assert await listed(manager) == {
            here.key: ("node1", True, False),
            successor.key: ("node2", True, False),
            replaced.key: ("node2", False, False),
        }
        status, reason = await manager.call("POST", "/send", {"payload": "", "to": [replaced.key]})
        assert (status, f"node2 ({replaced.key}) is no longer a member" in reason) == (400, True)


def test_signature_is_valid_only_for_its_key_and_message():
    other = generate_key_pair().public
    for _ in range(20):  # both signs of the point
        pair, message = generate_key_pair(), os.urandom(40)
        signature = Signer(pair.private).sign(message)
        assert is_signed_by(pair.public, message, signature)
        assert not is_signed_by(pair.public, message + b"!", signature)
        assert not is_signed_by(other, message, signature)
    assert not any(is_signed_by(key, message, signature) for key in (bytes(32), b"\xff" * 32))


async def test_digests_that_the_executor_does_not_repeat_are_withdrawn(tmp_path):
    async with network(tmp_path, 2) as (first, second):

        def digest(contract: int) -> dict:
            parties = [first.key, second.key]
            return {"contract": f"0x{contract:040x}", "block": 7, "digest": "0x" + "ab" * 32, "parties": parties}

        await post(first, "/digests", {"digests": [digest(1), digest(2)]})
        clock = (await post(first, "/parties", {"version": 2}))["clock"]
        await post(first, "/digests", {"digests": [digest(2)], "withdraw": clock})

        async def is_withdrawn():
            found = (await second.call("GET", "/digests?after=0"))[1]["digests"]
            return {int(each["contract"], 16): each["block"] for each in found} == {1: 0, 2: 7}

        await until(is_withdrawn)


async def test_executor_learns_aliases_accounts_and_silent_members(tmp_path):
    here, away = places(tmp_path, 2)
    configure([here, away])
    account, nodes = "0x" + "ab" * 20, [("node1", here.key, False), ("node2", away.key, False)]
    (here.directory / "members.json").write_bytes(render_members(nodes, [], {"node2": "insurer"}, {"node2": account}))
    async with running(here) as (manager,):
        answer = await post(manager, "/parties", {"version": 3, "ask": [here.key, away.key]})
    assert answer["unreachable"] == [away.key]
    assert [(each["alias"], each["account"]) for each in answer["members"]] == [("", None), ("insurer", account)]
