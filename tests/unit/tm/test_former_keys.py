"""A key that a node has replaced opens its payloads, and has no other use."""

from __future__ import annotations

import base64
import json

import pytest

from quorumkit.model.tm_keys import generate_key_pair
from quorumkit.tm import recovery
from quorumkit.tm.errors import RefusedError, WireError
from quorumkit.tm.members import keep_former, render_members
from support.payloads import b64, compared, lose_store, post, received, running, send_every_form, transaction
from support.transaction_managers import ManagerSite, places, rotate

pytestmark = pytest.mark.virtual_time


@pytest.fixture(autouse=True)
def short_pauses(monkeypatch):
    monkeypatch.setattr(recovery, "_FIRST_RETRY", 0.05)


@pytest.mark.parametrize("rotating", [[0], [1], [0, 1, 0]])
async def test_payloads_of_former_keys_survive_the_loss_of_each_store_in_turn(tmp_path, rotating):
    members = places(tmp_path, 2)
    async with running(*members) as (sender, recipient):
        names = await send_every_form(sender, recipient)
        expected = await received(sender, names)
    for index in rotating:
        rotate(members[index], members)
    for lost, source in (members, members[::-1], members):
        lose_store(lost)
        async with running(source, lost) as (_, refilled):
            await compared(refilled, source)
            assert await received(refilled, names) == expected


async def test_former_key_sends_only_payloads_of_which_the_present_key_is_a_party(tmp_path):
    members = here, there = places(tmp_path, 2)
    old = ManagerSite(here.directory, here.key, here.url)
    rotate(here, members)
    async with running(*members) as (first, second):
        request = {"from": old.key, "to": [here.key, there.key]}
        proposal = b64(transaction(old, here, there, version=2))
        names = (await post(first, "/sendmany", request | {"payloads": [proposal]}))["keys"]
        assert await received(second, names) == [{"payload": proposal, "sender": old.key}]
        other = b64(transaction(old, there, version=2))
        assert "of other parties" in (await first.call("POST", "/sendmany", request | {"payloads": [other]}))[1]
        assert "has replaced" in (await first.call("POST", "/storeraw", {"payload": other, "from": old.key}))[1]


async def test_all_nodes_refuse_a_stolen_key(tmp_path):
    members = here, there, _ = places(tmp_path, 3)
    async with running(here, there) as (first, second):
        await first.send(transaction(here, there), second)
    thief = rotate(here, members)
    old = thief.default_key
    async with running(*members) as (first, second, third):
        for victim, recipient in ((first, old), (second, second.manager.enclave.default_key)):
            with pytest.raises(RefusedError):
                await victim.manager.accept(thief.encrypt(b"forged", old, [recipient]))
        with pytest.raises(WireError):
            await first.manager.digests.accept(thief.encrypt_message(old, old, b""))

        async def offers_to_old_key(asker):
            enclave, request = asker.manager.enclave, {"id": "1", "after": 0, "former": b64(old)}
            ends = enclave.default_key, base64.b64decode(there.key)
            message = enclave.encrypt_message(*ends, json.dumps(request).encode(), recovery._REQUEST)
            answer = await second.manager.recovery.answer(message)
            return json.loads(enclave.open_message(answer, recovery._RESPONSE)[1]).get("hashes", [])

        assert (len(await offers_to_old_key(first)), await offers_to_old_key(third)) == (1, [])


def test_damaged_list_of_members_is_replaced():
    rendered = render_members([("node1", generate_key_pair().public_base64, False)], [])
    assert keep_former(b"[", rendered) == keep_former(rendered, rendered) == rendered
