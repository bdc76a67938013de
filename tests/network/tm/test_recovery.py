"""Recovery of payloads from peers after a lost disk, and its access control."""

from __future__ import annotations

import json

import pytest

from quorumkit.model.tm_keys import KeyPair, generate_key_pair, parse_public_key
from quorumkit.tm.enclave import Enclave, prove
from quorumkit.tm.wire import decode_payload
from support.tm_processes import until

pytestmark = pytest.mark.network


def lose_disk(manager) -> None:
    for path in manager.directory.glob("payloads.sqlite*"):
        path.unlink()


def resend(manager, kind: str, key: str, payload_hash: str | None = None, *, holder: KeyPair | None = None):
    """Requests a resend without a proof, or with a proof from `holder`."""
    document = {"type": kind, "publicKey": key, **({"key": payload_hash} if payload_hash else {})}
    body, headers = json.dumps(document).encode(), {"Content-Type": "application/json"}
    answer = manager.call_public("POST", "/resend", body, headers)
    if holder is None:
        return answer
    assert answer.status == 401
    challenge = answer.headers["WWW-Authenticate"]
    proof = prove(Enclave([holder]), holder.public, {manager.pair.public}, body, challenge)
    assert proof is not None
    return manager.call_public("POST", "/resend", body, headers | {"Authorization": proof})


@pytest.mark.parametrize("pinned", [True, False])
def test_node_with_a_lost_disk_recovers_received_and_sent_payloads(network, pinned):
    one, two, three = network.start(3, pinned=pinned)
    received = [one.send(b"for two %d" % number, two.key).json["key"] for number in range(30)]
    sent = two.send(b"from two", one.key, three.key).json["key"]
    not_its = one.send(b"for three", three.key).json["key"]
    cursor = two.call("GET", "/arrivals").json["cursor"]
    two.kill()
    lose_disk(two)
    two.start()
    until(lambda: all(two.reads(key) for key in (*received, sent)), what="the payloads to come back")
    assert [two.reads(key) for key in received] == [b"for two %d" % number for number in range(30)]
    assert two.reads(sent) == b"from two"
    assert two.transaction(sent, "/isSender").text == "true"
    assert two.reads(not_its) is None
    assert set(two.call("GET", f"/arrivals?after={cursor}").json["keys"]) == {*received, sent}


def test_digest_reaches_a_party_that_was_away_although_its_sender_was_killed(network):
    one, two = network.start(2)
    two.kill()
    digest = {"contract": "0x" + "12" * 20, "block": 7, "digest": "0x" + "ab" * 32}
    assert one.call_json("/digests", {"digests": [digest | {"parties": [one.key, two.key]}]}).status == 200
    one.kill()
    two.start()
    one.start()
    assert two.call("GET", "/digests?after=0").json["digests"] == [digest | {"party": one.key}]


def test_absent_peer_is_asked_when_it_returns(network):
    one, two, three = network.start(3)
    key = one.send(b"payload", two.key).json["key"]
    one.stop()
    two.kill()
    lose_disk(two)
    two.start()
    until(lambda: two.knows(three), what="the peer that is there")
    assert two.reads(key) is None
    one.start()
    until(lambda: two.reads(key) == b"payload", what="the payload to come back")


def test_old_backup_is_brought_up_to_date_on_demand(network):
    one, two = network.start(2)
    two.stop()
    backup = (two.directory / "payloads.sqlite").read_bytes()
    two.start()
    until(lambda: one.send(b"payload", two.key).status == 200, what="the first payload")
    key = one.send(b"payload", two.key).json["key"]
    two.stop()
    lose_disk(two)
    (two.directory / "payloads.sqlite").write_bytes(backup)
    asked = two.directory / "recover"
    one.stop()
    two.start("--recover")
    until(lambda: asked.read_text() == one.url, what="it to name who has not resent yet")
    one.start()
    until(lambda: not asked.exists(), what="all payloads to be back")
    assert two.reads(key) == b"payload"


def test_old_copies_that_start_together_are_all_brought_up_to_date(network):
    """Some peers are first heard from during a push, not during discovery."""
    made = network.start(4)
    key = made[0].send(b"payload", *(each.key for each in made[1:])).json["key"]
    for each in made:
        each.stop()
        (each.directory / "recover").touch()
    lose_disk(made[3])
    for each in made:
        each.start(wait=False)
    until(lambda: not any((each.directory / "recover").exists() for each in made), what="all payloads to be back")
    assert made[3].reads(key) == b"payload"


def test_single_payload_goes_to_its_recipient_alone(network):
    one, two, three = network.start(3)
    key = one.send(b"payload", two.key).json["key"]
    answer = resend(one, "individual", two.key, key, holder=two.pair)
    part = decode_payload(answer.body)
    assert Enclave([two.pair]).open(part) == b"payload"
    assert part.recipient_keys == (parse_public_key(two.key),)
    assert resend(one, "INDIVIDUAL", two.key, key, holder=two.pair).body == answer.body
    not_for = resend(one, "INDIVIDUAL", three.key, key, holder=three.pair)
    unknown = resend(one, "INDIVIDUAL", two.key, "A" * 86 + "==", holder=two.pair)
    assert not_for.status == unknown.status == 404
    assert resend(one, "SOME", two.key, key, holder=two.pair).status == 400


@pytest.mark.parametrize("kind", ["INDIVIDUAL", "ALL"])
def test_stranger_cannot_learn_the_parties_of_a_payload(network, kind):
    """The hash is on the chain and all keys are public, so responses must not depend on them."""
    one, two, three = network.start(3)
    key = one.send(b"payload", two.key).json["key"]
    unknown = generate_key_pair()
    asked = [
        (two.key, key),
        (three.key, key),
        (one.key, key),
        (two.key, "A" * 86 + "=="),
        (unknown.public_base64, key),
    ]
    answers = [resend(one, kind, *each) for each in asked]
    assert [answer.status for answer in answers] == [401] * len(asked)
    assert len({answer.text.replace(of, "KEY") for answer, (of, _) in zip(answers, asked, strict=True)}) == 1
    # Nor can a member learn about other members, or the holder of an unlisted key.
    assert resend(one, kind, two.key, key, holder=three.pair).status == 401
    assert resend(one, kind, unknown.public_base64, key, holder=unknown).status == 403
    assert resend(one, kind, "", key).status == 400


def test_proof_is_for_one_request_once(network):
    one, two = network.start(2)
    keys = [one.send(b"payload %d" % number, two.key).json["key"] for number in range(2)]

    def body(key: str) -> bytes:
        return json.dumps({"type": "INDIVIDUAL", "publicKey": two.key, "key": key}).encode()

    challenge = one.call_public("POST", "/resend", body(keys[0])).headers["WWW-Authenticate"]
    proof = prove(Enclave([two.pair]), two.pair.public, {one.pair.public}, body(keys[0]), challenge)
    for sent, status in ((keys[1], 401), (keys[0], 200), (keys[0], 401)):
        answer = one.call_public("POST", "/resend", body(sent), {"Authorization": proof})
        assert answer.status == status


def test_peer_without_proofs_is_served_if_tm_conf_lists_its_key(network):
    one, two, three = network.make(3)
    network.configure(one, [one, two, three], classic_resend=[two.key])
    for manager in (one, two, three):
        manager.start()
    key = one.send(b"payload", two.key, three.key).json["key"]
    assert decode_payload(resend(one, "INDIVIDUAL", two.key, key).body).recipient_keys == (two.pair.public,)
    assert resend(one, "INDIVIDUAL", three.key, key).status == 401
    two.kill()
    lose_disk(two)
    two.start()
    until(lambda: two.reads(key) == b"payload", what="the payload to come back")
    until(lambda: resend(one, "ALL", two.key).status == 200, what="the recovery to end")
