"""Requests of the executor of private transactions to its node's transaction manager."""

from __future__ import annotations

import asyncio
import base64
import hashlib
import json
import shutil
import struct
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from quorumkit.model.tm_keys import generate_key_pair, load_key_pair, parse_public_key, write_key_files
from quorumkit.tm import api, peers, server
from quorumkit.tm import digests as digests_module
from quorumkit.tm import manager as manager_module
from quorumkit.tm.content import PartyList, encode_party_list
from quorumkit.tm.enclave import Enclave, for_recipient
from quorumkit.tm.errors import RefusedError
from quorumkit.tm.public_api import public_api
from quorumkit.tm.store import Store, StoredDigest
from support.transaction_managers import ManagerSite, Running, configure, network, places
from support.waiting import until

pytestmark = pytest.mark.virtual_time

UNKNOWN = base64.b64encode(bytes(64)).decode()


def payload_of(answer: dict[str, str]) -> bytes:
    return base64.b64decode(answer["payload"])


async def test_many_payloads_come_in_order_with_their_senders(tmp_path: Path) -> None:
    async with network(tmp_path, 3) as (first, second, third):
        keys = [await first.send(b"from 1", second), UNKNOWN, await second.send(b"from 2", first)]
        keys.append(await first.send(b"to 3", third))
        status, answer = await second.call("POST", "/receivemany", {"keys": keys})
        assert status == 200
        one, unknown, two, to_another = answer["payloads"]
        assert (payload_of(one), one["sender"]) == (b"from 1", first.key)
        assert (payload_of(two), two["sender"]) == (b"from 2", second.key)
        assert unknown is None
        assert to_another is None


async def test_payloads_that_are_sent_together_reach_all_their_parties_and_nobody_else(
    tmp_path: Path, monkeypatch
) -> None:
    monkeypatch.setattr(peers, "PUSH_DEADLINE", 60.0)  # all four managers share one thread
    payloads = [b"twice", b"twice", bytes(300_000), *(b"%d" % number for number in range(97))]

    async with network(tmp_path, 4, always_send_to=[2]) as (first, second, regulator, outsider):
        request = {"payloads": list(map(api.to_base64, payloads)), "to": [second.key]}
        _, sent = await first.call("POST", "/sendmany", request)
        assert len(set(sent["keys"])) == 100
        for party in (first, second, regulator):
            _, answer = await party.call("POST", "/receivemany", sent)
            assert list(map(payload_of, answer["payloads"])) == payloads
        assert await outsider.call("POST", "/receivemany", sent) == (200, {"payloads": [None] * 100})


async def test_payloads_for_a_party_that_is_away_fail_together(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(peers, "PUSH_DEADLINE", 0.1)

    here, away = places(tmp_path, 2)
    async with here.running() as sender:
        status, reason = await sender.call("POST", "/sendmany", {"payloads": ["AAAA"] * 3, "to": [away.key]})
        assert (status, reason.count(away.key)) == (503, 1)
        assert sender.manager.arrivals(0) == (0, [])


@pytest.mark.parametrize("payloads", [[], ["AAAA"] * 101, ["AAAA", "?"], "AAAA", None])
async def test_wrong_list_of_payloads_is_refused(tmp_path: Path, payloads: object) -> None:
    async with network(tmp_path, 1) as (only,):
        status, reason = await only.call("POST", "/sendmany", {"payloads": payloads})
        assert (status, "payloads" in reason) == (400, True)
        assert only.manager.arrivals(0) == (0, [])


async def test_long_response_ends_early_but_never_empty(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(manager_module, "MAX_ANSWER", 10)

    async with network(tmp_path, 1) as (only,):
        keys = [await only.send(content) for content in (b"x" * 50, b"y" * 6, b"z" * 6, b"0")]
        for start, expected in ((0, [b"x" * 50]), (1, [b"y" * 6, b"z" * 6]), (3, [b"0"]), (4, [])):
            _, answer = await only.call("POST", "/receivemany", {"keys": keys[start:]})
            assert list(map(payload_of, answer["payloads"])) == expected


@pytest.mark.parametrize("keys", [[UNKNOWN] * 1001, ["AAAA"], "AAAA", [None]])
async def test_wrong_list_of_hashes_is_refused(tmp_path: Path, keys: object) -> None:
    async with network(tmp_path, 1) as (only,):
        status, _ = await only.call("POST", "/receivemany", {"keys": keys})
        assert status == 400


async def test_undecryptable_payload_is_an_error_not_a_non_party_answer(tmp_path: Path) -> None:
    (place,) = places(tmp_path, 1)
    async with place.running() as before:
        key = await before.send(b"x")
    write_key_files(generate_key_pair(), place.directory)
    async with place.running() as after:
        status, reason = await after.call("POST", "/receivemany", {"keys": [UNKNOWN, key]})
        assert status == 500
        assert "no key in tm.conf opens it" in reason


async def test_arrivals_name_every_payload_once_in_order(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(manager_module, "MAX_HASHES", 2)

    async with network(tmp_path, 2) as (first, second):
        early = await first.send(b"early", second)
        _, start = await second.call("GET", "/arrivals")
        assert start["keys"] == []
        sent = [await first.send(b"%d" % number, second) for number in range(3)]
        found, cursor = [], start["cursor"]
        while page := (await second.call("GET", f"/arrivals?after={cursor}"))[1]:
            if not page["keys"]:
                assert page["cursor"] == cursor
                break
            found += page["keys"]
            cursor = page["cursor"]
        assert found == sent
        _, all_of_them = await second.call("GET", "/arrivals?after=0")
        assert all_of_them["keys"] == [early, sent[0]]
        for wrong in ("", "-1", "x", "1" * 19, "²"):
            assert (await second.call("GET", f"/arrivals?after={wrong}"))[0] == 400


async def test_payloads_refilled_into_a_lost_store_arrive_after_every_earlier_cursor(tmp_path: Path) -> None:
    here, there = places(tmp_path, 2)
    async with here.running() as first:
        async with there.running() as second:
            received = await first.send(b"received", second)
            sent = await second.send(b"sent", first)
            signed = await store_raw(first, b"signed by a client")
            await send_signed(first, signed, second)
            _, before = await second.call("GET", "/arrivals?after=0")
            assert before["keys"] == [received, sent, signed, signed]
        for file in there.directory.glob("payloads.sqlite*"):
            file.unlink()
        async with there.running() as second:

            async def refilled() -> bool:
                _, answer = await second.call("GET", f"/arrivals?after={before['cursor']}")
                return sorted(answer["keys"]) == sorted(before["keys"])

            await until(refilled)
            _, answer = await second.call("POST", "/receivemany", {"keys": [received, sent]})
            assert [(payload_of(payload), payload["sender"]) for payload in answer["payloads"]] == [
                (b"received", first.key),
                (b"sent", second.key),
            ]
            found = await with_parties(second, signed)
            assert found is not None
            assert found["parties"] == sorted([first.key, second.key])


def digest(contract: int, block: int, value: int, *parties: Running | ManagerSite) -> dict[str, object]:
    return {
        "contract": f"0x{contract:040x}",
        "block": block,
        "digest": f"0x{value:064x}",
        "parties": [party.key for party in parties],
    }


async def received_digests(to: Running, after: int = 0) -> tuple[int, set[tuple[str, int, int, int]]]:
    """The new cursor; and party, contract, block and value of the digests received after `after`."""
    status, answer = await to.call("GET", f"/digests?after={after}")
    assert status == 200
    return answer["cursor"], {
        (each["party"], int(each["contract"], 16), each["block"], int(each["digest"], 16)) for each in answer["digests"]
    }


async def test_digests_reach_the_other_parties_only(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with network(tmp_path, 3) as (first, second, third):
        waiting = asyncio.create_task(received_digests(second))
        sent = [digest(1, 7, 70, first, second), digest(2, 7, 71, second, first), digest(3, 7, 72, third, first)]
        assert await first.call("POST", "/digests", {"digests": []}) == (200, {"previous": 0, "last": 0})
        status, answer = await first.call("POST", "/digests", {"digests": sent})
        assert (status, answer["previous"], answer["last"] > 0) == (200, 0, True)
        assert await first.call("POST", "/digests", {"digests": []}) == (200, answer | {"previous": answer["last"]})
        cursor, found = await waiting
        assert found == {(first.key, 1, 7, 70), (first.key, 2, 7, 71)}
        assert (await received_digests(third))[1] == {(first.key, 3, 7, 72)}
        assert (await second.call("GET", "/digests"))[1] == {"cursor": cursor, "digests": []}
        await first.call("POST", "/digests", {"digests": [digest(1, 9, 73, first, second)]})
        later, found = await received_digests(second, cursor)
        assert found == {(first.key, 1, 9, 73)}
        assert later > cursor
        monkeypatch.setattr(digests_module, "_WAIT", 0.01)
        assert await received_digests(first) == (0, set())


async def test_party_that_was_away_gets_the_latest_digest_of_each_contract(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also if this transaction manager stops in the meantime, and if the party has lost its store."""
    monkeypatch.setattr(digests_module, "_LAST_PAUSE", 0.01)
    monkeypatch.setattr(digests_module, "_FIRST_PAUSE", 0.01)

    here, there = places(tmp_path, 2)
    async with here.running() as first:
        for block in (1, 2):
            await first.call("POST", "/digests", {"digests": [digest(1, block, block, here, there)]})
        await first.call("POST", "/digests", {"digests": [digest(2, 3, 3, here, there)]})
    async with here.running():
        for _ in range(2):
            async with there.running() as second:
                found: set[object] = set()
                cursor = 0
                while len(found) < 2:
                    cursor, more = await received_digests(second, cursor)
                    found |= more
                assert found == {(here.key, 1, 2, 2), (here.key, 2, 3, 3)}
            for file in there.directory.glob("payloads.sqlite*"):
                file.unlink()


async def test_party_that_starts_gets_only_the_digests_that_its_store_lacks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    arrived: list[int] = []
    put = Store.put_received_digests

    async def counting(store: Store, digests: list[StoredDigest], **options: bool) -> None:
        await put(store, digests, **options)
        arrived.extend(each.contract[-1] for each in digests)

    monkeypatch.setattr(Store, "put_received_digests", counting)
    here, there = places(tmp_path, 2)
    async with here.running() as first:

        async def start_and_send(contract: int) -> list[int]:
            async def has_compared() -> bool:
                members = (await second.call("POST", "/parties", {"version": 2}))[1]["members"]
                return any(each["key"] == here.key and each["comparison"] == "done" for each in members)

            arrived.clear()
            async with there.running() as second:
                await until(has_compared)
                await first.call("POST", "/digests", {"digests": [digest(contract, 1, 1, here, there)]})
                await until(lambda: asyncio.sleep(0, contract in arrived))
            return arrived

        assert await start_and_send(1) == [1]
        shutil.copytree(there.directory, tmp_path / "old")
        assert await start_and_send(2) == [2]
        shutil.rmtree(there.directory)
        (tmp_path / "old").rename(there.directory)
        assert await start_and_send(3) == [2, 3]


@pytest.mark.parametrize(
    "change",
    [
        *({"contract": "0x12"}, {"contract": 5}, {"block": -1}, {"block": True}, {"block": 2**63}, {"digest": "0xé"}),
        *({"parties": []}, {"parties": ["x"]}),
    ],
)
async def test_wrong_digests_are_refused(tmp_path: Path, change: dict[str, object]) -> None:
    async with network(tmp_path, 1) as (only,):
        for sent in ([digest(1, 1, 1, only) | change], [digest(1, 1, 1, only)] * 1001, [1], "x"):
            assert (await only.call("POST", "/digests", {"digests": sent}))[0] == 400


async def test_digests_from_peers_are_validated(tmp_path: Path) -> None:
    record = struct.Struct(">20sQ32sQ")

    here, there = places(tmp_path, 2)
    stranger = generate_key_pair()
    pair = load_key_pair(there.directory / "tm.pub", there.directory / "tm.key")
    own = parse_public_key(here.key)
    peer = Enclave([pair])
    async with here.running() as first, aiohttp.ClientSession() as session:

        async def send(message: bytes) -> int:
            async with session.post(here.url + "digests", data=message) as response:
                return response.status

        def message(value: int, number: int, block: int = 1) -> bytes:
            content = record.pack(b"c" * 20, block, value.to_bytes(32), number)
            return peer.encrypt_message(pair.public, own, content)

        one, two = message(1, 10), message(2, 11)
        assert [await send(each) for each in (one, two, one)] == [200] * 3
        assert {value for _, _, _, value in (await received_digests(first))[1]} == {2}
        assert await send(Enclave([stranger]).encrypt_message(stranger.public, own, b"")) == 403
        backwards = first.manager.enclave.encrypt_message(own, pair.public, b"")
        wrong = [
            *(b"", one[:-1], one[:80], one[:88], b"\0" * len(one), backwards),
            own + pair.public + backwards[64:],
            pair.public + own + backwards[64:],
            *(peer.encrypt_message(pair.public, own, content) for content in (b"x", bytes(record.size * 1001))),
            *(message(3, 2**63), message(3, 12, block=2**63)),
        ]
        assert [await send(each) for each in wrong] == [400] * len(wrong)


async def test_party_of_an_earlier_version_is_asked_again_later(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(digests_module, "_FIRST_PAUSE", 0.01)
    made = []

    def kept(*arguments: Any) -> api.Api:
        made.append(public_api(*arguments))
        return made[-1]

    monkeypatch.setattr(server, "public_api", kept)

    async with network(tmp_path, 2) as (first, second):
        routes = made[1]._routes
        handler = routes.pop(("POST", "/digests"))
        await first.call("POST", "/digests", {"digests": [digest(1, 1, 1, first, second)]})
        key = await first.send(b"works", second)
        assert (await second.call("POST", "/receivemany", {"keys": [key]}))[1]["payloads"] != [None]
        routes["POST", "/digests"] = handler
        assert (await received_digests(second))[1] == {(first.key, 1, 1, 1)}


TRANSACTION = bytes(range(32))


async def with_parties(manager: Running, key: str, transaction: bytes = TRANSACTION) -> dict[str, Any] | None:
    """The payload with that hash, and the parties of the public transaction."""
    name = base64.b64encode(base64.b64decode(key) + transaction).decode()
    status, answer = await manager.call("POST", "/receivemany", {"keys": [name]})
    assert status == 200, answer
    return answer["payloads"][0]


async def send_signed(manager: Running, key: str, *to: Running) -> tuple[int, Any]:
    """Sends a stored payload to the parties of a transaction that a client has signed itself."""
    transaction = base64.b64encode(TRANSACTION).decode()
    document = {"hash": key, "to": [each.key for each in to], "transaction": transaction}
    return await manager.call("POST", "/sendsignedtx", document)


async def store_raw(manager: Running, payload: bytes) -> str:
    return (await manager.call("POST", "/storeraw", {"payload": base64.b64encode(payload).decode()}))[1]["key"]


async def test_hash_of_a_stored_payload_creates_no_public_contract(tmp_path: Path) -> None:
    """STOP, the PUSH opcodes and all others that need no stack are below DUP1."""

    async with network(tmp_path, 1) as (alone,):
        keys = await asyncio.gather(*(store_raw(alone, b"creation") for _ in range(30)))
        assert min(base64.b64decode(key)[0] for key in keys) >= 0x80


async def test_stored_payload_is_found_with_the_parties_of_its_transaction(tmp_path: Path) -> None:
    async with network(tmp_path, 3) as (first, second, third):
        key = await store_raw(first, b"call")
        assert await with_parties(first, key) is None
        for _ in range(2):  # a client repeats the call if the response was lost
            assert (await send_signed(first, key, second))[0] == 200
        expected = {
            "payload": base64.b64encode(b"call").decode(),
            "sender": first.key,
            "parties": sorted([first.key, second.key]),
        }
        assert await with_parties(first, key) == await with_parties(second, key) == expected
        assert await with_parties(third, key) is None
        assert await with_parties(second, key, bytes(32)) is None
        assert (await second.call("GET", "/arrivals?after=0"))[1]["keys"] == [key] * 2
        assert (await send_signed(first, key, second, third))[0] == 400
        assert (await send_signed(second, key, first))[0] == 400


async def test_lost_store_is_refilled_by_another_party_if_the_sender_has_left(tmp_path: Path) -> None:
    members = gone, here, there = places(tmp_path, 3)
    for_all = json.dumps({"version": 1, "parties": [member.key for member in members]}).encode()
    async with gone.running() as first, here.running() as second, there.running() as third:
        key = await first.send(for_all, second, third)
        signed = await store_raw(first, b"signed by a client")
        assert (await send_signed(first, signed, second, third))[0] == 200
        not_its = await first.send(json.dumps({"parties": [gone.key, here.key]}).encode(), second)
        bare = await first.send(b"for GoQuorum", second, third)
    configure([here, there])
    for file in there.directory.glob("payloads.sqlite*"):
        file.unlink()
    async with here.running(), there.running() as third:

        async def refilled() -> bool:
            return len((await third.call("GET", "/arrivals?after=0"))[1]["keys"]) == 3

        await until(refilled)
        _, answer = await third.call("POST", "/receivemany", {"keys": [key, not_its, bare]})
        expected = {"payload": base64.b64encode(for_all).decode(), "sender": gone.key}
        assert answer["payloads"] == [expected, None, None]
        found = await with_parties(third, signed)
        assert found is not None
        assert (payload_of(found), found["sender"]) == (b"signed by a client", gone.key)
        assert found["parties"] == sorted(member.key for member in members)


async def test_only_the_sender_of_a_payload_sets_its_parties(tmp_path: Path) -> None:
    async with network(tmp_path, 3) as (first, second, third):
        key = await first.send(b"call", second, third)
        forged = PartyList(base64.b64decode(key), TRANSACTION, (parse_public_key(third.key),))
        status, answer = await third.call(
            "POST", "/send", {"payload": base64.b64encode(encode_party_list(forged)).decode(), "to": [second.key]}
        )
        assert status != 200 and "list of parties" in answer
        assert await with_parties(second, key) is None


async def test_copy_of_a_payload_is_refused_before_the_payload_itself_arrives(tmp_path: Path) -> None:
    async with network(tmp_path, 3) as (first, second, third):
        keys = [parse_public_key(each.key) for each in (first, second, third)]
        encrypted = first.manager.enclave.encrypt(b"call", keys[0], keys[1:])
        received = for_recipient(encrypted, keys[1])
        assert received is not None
        copy = second.manager.enclave.readdress(received, [keys[2]], sender=keys[1])
        assert copy.hash == encrypted.hash
        with pytest.raises(RefusedError, match="did not encrypt this payload first"):
            await third.manager.accept(copy)
        part = for_recipient(encrypted, keys[2])
        assert part is not None
        await third.manager.accept(part)
        _, answer = await third.call("POST", "/receivemany", {"keys": [base64.b64encode(encrypted.hash).decode()]})
        assert answer["payloads"][0]["sender"] == first.key


async def test_labelled_payload_is_found_by_its_sender_and_label(tmp_path: Path) -> None:
    label = bytes(range(32))

    def name(sender: Running) -> str:
        return base64.b64encode(hashlib.sha3_512(sender.key.encode() + label).digest() + label).decode()

    async with network(tmp_path, 3) as (first, second, third):

        async def send(payload: bytes, **changed: str) -> int:
            document = {"from": first.key, "to": second.key, "label": base64.b64encode(label).decode()}
            document |= {"payload": base64.b64encode(payload).decode()} | changed
            return (await first.call("POST", "/sendlabelled", document))[0]

        _, before = await second.call("GET", "/arrivals")
        assert [await send(b"old"), await send(b"new")] == [200, 200]
        for manager, expected in ((first, b"new"), (second, b"new"), (third, None)):
            _, answer = await manager.call("POST", "/receivemany", {"keys": [name(first), name(second)]})
            found, other = answer["payloads"]
            assert other is None
            assert (found and (payload_of(found), found["sender"])) == (expected and (expected, first.key))
        _, arrived = await second.call("GET", f"/arrivals?after={before['cursor']}")
        assert arrived["keys"] == [base64.b64encode(base64.b64decode(name(first))[:64]).decode()] * 2
        assert [
            await send(b"x", label="AAAA"),
            await send(b"x", to=""),
            await send(b"x", **{"from": third.key}),
        ] == [400] * 3


async def test_executor_learns_the_parties_of_every_transaction(tmp_path: Path) -> None:
    async with network(tmp_path, 3, always_send_to=[2]) as (first, _, third):
        _, answer = await first.call("GET", "/parties")
        assert answer["always"] == [third.key]
