"""The executor trusts that a list of parties is the node's own only if the node has signed it."""

from __future__ import annotations

import os
from base64 import b64decode
from dataclasses import replace

import pytest
from nacl.bindings import crypto_secretbox

from quorumkit.tm.content import PartyList, encode_party_list
from support.payloads import TRANSACTION, b64, post, received
from support.transaction_managers import network

pytestmark = pytest.mark.virtual_time


async def hand_back(cheat, victim, content):
    """Pushes new content as if the victim had once sent it to the cheat. Returns its hash."""
    own, other = b64decode(cheat.key), b64decode(victim.key)
    master, nonce = os.urandom(32), os.urandom(24)
    payload = cheat.manager.enclave._address(own, crypto_secretbox(content, nonce, master), nonce, master, [other])
    payload = replace(payload, sender=other, recipient_keys=(own,))
    await cheat.manager._peers.push_again(payload, own, other)
    return payload.hash


async def test_list_that_a_member_hands_back_does_not_count_as_signed(tmp_path):
    async with network(tmp_path, 2) as (cheat, victim):
        name = await hand_back(cheat, victim, b"bare")
        parties = tuple(sorted(b64decode(each.key) for each in (cheat, victim)))
        await hand_back(cheat, victim, encode_party_list(PartyList(name, TRANSACTION, parties)))
        [found] = await received(victim, [b64(name + TRANSACTION)])
        assert found["sender"] == victim.key
        assert "signed" not in found


async def test_list_with_terms_counts_as_signed(tmp_path):
    async with network(tmp_path, 2) as (sender, other):
        stored = (await post(sender, "/storeraw", {"payload": b64(b"bare")}))["key"]
        request = {"hash": stored, "to": [other.key], "transaction": b64(TRANSACTION), "terms": b64(b"terms")}
        await post(sender, "/sendsignedtx", request)
        name = b64(b64decode(stored) + TRANSACTION)
        [own], [theirs] = await received(sender, [name]), await received(other, [name])
        assert own["signed"]
        assert theirs["signed"]
