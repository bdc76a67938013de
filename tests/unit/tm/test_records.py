"""A record opens in the same way for all its parties, or for none."""

from __future__ import annotations

import hashlib
from dataclasses import replace

import pytest
from nacl.bindings import crypto_scalarmult_base

from quorumkit.model.tm_keys import KeyPair
from quorumkit.tm import records
from quorumkit.tm.enclave import Enclave
from quorumkit.tm.errors import BadRequestError
from quorumkit.tm.records import Record, open_record, sign_record, wrap_record
from support.payloads import b64, post
from support.transaction_managers import network

PAIRS = [KeyPair(public=crypto_scalarmult_base(key), private=key) for key in (bytes([n]) * 32 for n in range(1, 5))]
*NODES, OUTSIDER = (Enclave([pair]) for pair in PAIRS)
PARTIES = sorted((node.default_key for node in NODES), key=b64)
SIGNATURE = bytes.fromhex(
    "04112e631cebf6cf9693f2cab53e6bb1da0d66958a6c136ee37eba7c1e10ee9b"
    "fd8ff0378681f21446ac6a8c310dbd519352c499d29786eae5aa7ee20dfdd60a"
)
RECORD = Record(b"open", PARTIES, {NODES[0].default_key: SIGNATURE})
SEED = bytes(range(32))


def opened_by_all(data):
    return [open_record(node, data) for node in NODES]


def test_format_never_changes():
    data = records._wrap(RECORD, 8, SEED)
    assert hashlib.sha256(data).hexdigest() == "3bf7044538a75924368b86ec85dad21f7a52f244b508a2a22e5e9c68ef293dd1"
    secret = bytes.fromhex("a120a9ab755a1ad08f863e8c93b146c160915486b8204edc7a7c4d3c3e691323")
    assert opened_by_all(data) == [(RECORD, secret)] * 3
    assert open_record(OUTSIDER, data) is None
    assert open_record(Enclave(PAIRS[3:], former=PAIRS[:1]), data) == (RECORD, secret)


def test_length_shows_only_the_size_of_the_network():
    kinds = RECORD, Record(b"", PARTIES[:1], {}), Record(bytes(203), PARTIES, {})
    assert {len(wrap_record(each, members)) for each in kinds for members in (1, 8)} == {1317}
    assert {len(wrap_record(each, members)) for each in kinds for members in (9, 16)} == {2349}
    assert not any(part in wrap_record(RECORD, 8) for part in (*PARTIES, bytes(8)))


def test_changed_record_opens_for_nobody():
    data = wrap_record(RECORD, 8)
    changed = [data[:at] + bytes([data[at] ^ 128]) + data[at + 1 :] for at in range(0, len(data), 16)]
    for each in (*changed, b"", data[:-1], data + bytes(8 * 129), data[:1] + bytes(32) + data[33:]):
        assert opened_by_all(each) == [None] * 3


@pytest.mark.parametrize(
    "record",
    [
        replace(RECORD, content=b"void"),
        replace(RECORD, parties=sorted([*PARTIES, OUTSIDER.default_key], key=b64)),
        Record(b"", PARTIES[::-1], {}),
        Record(b"", [*PARTIES, PARTIES[-1]], {}),
        Record(bytes(204), PARTIES, {}),
        Record(b"", sorted([*PARTIES, bytes(32)], key=b64), {}),
        Record(b"", sorted([*PARTIES, PARTIES[0][:31] + bytes([PARTIES[0][31] | 128])], key=b64), {}),
    ],
)
def test_record_from_changed_software_opens_for_nobody(record, monkeypatch):
    with pytest.raises(BadRequestError):
        wrap_record(record, 8)
    monkeypatch.setattr(records, "_statement", lambda *_: b"")
    monkeypatch.setattr(records, "is_signed_by", lambda *_: True)
    shared = records.crypto_box_beforenm
    monkeypatch.setattr(records, "_shared_key", lambda own, key: shared(key, own) if any(key) else key)
    data = wrap_record(record, 8)
    monkeypatch.undo()
    assert opened_by_all(data) == [None] * 3


def test_a_peek_verifies_only_the_own_signature(monkeypatch):
    with monkeypatch.context() as changed:
        changed.setattr(records, "is_signed_by", lambda *_: True)
        forged = wrap_record(replace(RECORD, content=b"void"), 8)
    monkeypatch.setattr(records, "_wrap", None)  # that takes time for each party
    assert [open_record(node, forged, peek=True) is None for node in NODES] == [True, False, False]


def test_node_signs_with_its_former_keys_too():
    assert set(sign_record(Enclave(PAIRS[2:], former=PAIRS[:1]), b"", PARTIES)) == {PAIRS[0].public, PAIRS[2].public}


async def test_executors_sign_wrap_and_open(tmp_path):
    async with network(tmp_path, 2) as (first, second):
        record = {"content": b64(b"open"), "parties": sorted([first.key, second.key])}
        signed = await post(second, "/records/sign", record)
        request = {"records": [(await post(first, "/records/wrap", record | signed))["record"], ""]}
        answer = await post(first, "/records/open", request)
        assert answer == await post(second, "/records/open", request)
        assert answer["records"] == [record | {"signers": [second.key], "secret": answer["records"][0]["secret"]}, None]
        status, reason = await first.call("POST", "/records/wrap", record | signed | {"content": ""})
        assert (status, second.key in reason) == (400, True)
