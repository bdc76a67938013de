"""Requests of GoQuorum and of other managers to a transaction manager, and the limits of both APIs."""

from __future__ import annotations

import asyncio
import base64
import json
from collections.abc import AsyncIterator
from pathlib import Path
from urllib.parse import quote

import aiohttp
import pytest

from quorumkit.errors import NodeError
from quorumkit.model.tm_keys import generate_key_pair, load_key_pair
from quorumkit.tm import api, manager
from quorumkit.tm.api import to_base64
from quorumkit.tm.content import LABEL_BYTES, MAX_TERMS
from quorumkit.tm.enclave import Enclave, prove
from quorumkit.tm.wire import decode_payload
from support.transaction_managers import Running, network

pytestmark = pytest.mark.virtual_time

UNKNOWN = to_base64(bytes(64))
PAYLOAD = to_base64(b"payload")


@pytest.fixture
async def only(tmp_path: Path) -> AsyncIterator[Running]:
    async with network(tmp_path, 1) as (running,):
        yield running


@pytest.fixture
async def three(tmp_path: Path) -> AsyncIterator[list[Running]]:
    async with network(tmp_path, 3) as managers:
        yield managers


def path_of(key: str) -> str:
    return f"/transaction/{quote(key, safe='')}"


async def test_goquorum_is_offered_standard_private_transactions_only(only: Running) -> None:
    assert await only.raw("GET", "/upcheck") == (200, b"I'm up!")
    assert (await only.raw("GET", "/version"))[1].startswith(b"quorumkit-")
    assert await only.call("GET", "/version/api") == (200, ["1.0"])
    assert await only.call("GET", "/groups/resident") == (200, [])
    status, reason = await only.call("POST", "/send", {"payload": PAYLOAD, "privacyFlag": 1})
    assert (status, reason) == (400, "privacyFlag: only standard private transactions are offered\n")


async def test_only_parties_read_a_payload(three: list[Running]) -> None:
    sender, party, outsider = three
    key = await sender.send(b"payload", party)
    _, answer = await party.call("GET", f"{path_of(key)}?to={party.key}")
    assert (answer["payload"], answer["senderKey"], answer["managedParties"]) == (PAYLOAD, sender.key, [party.key])
    assert await sender.call("POST", "/receive", {"key": key}) == (200, {"payload": PAYLOAD})
    for path in ("", "/isSender", "/participants", "/mandatory"):
        assert (await outsider.raw("GET", path_of(key) + path))[0] == 404


async def test_only_the_sender_knows_all_participants(three: list[Running]) -> None:
    sender, party, other = three
    path = path_of(await sender.send(b"payload", party, other))
    for manager_, is_sender, known in ((sender, b"true", three), (party, b"false", (sender, party))):
        assert await manager_.raw("GET", f"{path}/isSender") == (200, is_sender)
        _, participants = await manager_.raw("GET", f"{path}/participants")
        assert {*participants.decode().split(",")} == {each.key for each in known}
    assert await party.raw("GET", f"{path}/mandatory") == (200, b"")


async def test_constellations_client_names_keys_in_headers(three: list[Running]) -> None:
    sender, party, other = three
    headers = {"c11n-from": sender.key, "c11n-to": f"{party.key},{other.key}"}
    _, key = await sender.raw("POST", "/sendraw", b"payload", headers)
    for each in three:
        assert await each.raw("GET", "/receiveraw", headers={"c11n-key": key.decode()}) == (200, b"payload")


async def test_stored_payload_reaches_its_party_once_it_is_signed(three: list[Running]) -> None:
    sender, party, _ = three
    key = (await sender.call("POST", "/storeraw", {"payload": PAYLOAD}))[1]["key"]
    assert (await sender.call("GET", f"{path_of(key)}?isRaw=true"))[1]["payload"] == PAYLOAD
    assert (await party.call("GET", path_of(key)))[0] == 404
    sent = await sender.raw("POST", "/sendsignedtx", base64.b64decode(key), {"c11n-to": party.key})
    assert sent == (200, key.encode())
    assert (await party.call("GET", path_of(key)))[1]["payload"] == PAYLOAD
    status, reason = await party.call("POST", "/sendsignedtx", {"hash": key, "to": [sender.key]})
    assert (status, "another node has sent this payload" in reason) == (400, True)


async def test_encrypted_payload_is_not_stored_and_opens_only_for_its_sender(three: list[Running]) -> None:
    sender, party, outsider = three
    _, sealed = await sender.call("POST", "/encodedpayload/create", {"payload": PAYLOAD, "to": [party.key]})
    assert sender.manager.arrivals(0) == (0, [])
    assert (await sender.call("POST", "/encodedpayload/decrypt", sealed))[1]["payload"] == PAYLOAD
    assert (await outsider.call("POST", "/encodedpayload/decrypt", sealed))[0] == 404
    for damage in ({"cipherText": "AAAA"}, {"recipientKeys": [party.key] * 2}):
        assert (await sender.call("POST", "/encodedpayload/decrypt", sealed | damage))[0] == 400


async def test_keys_are_listed_with_the_own_key_first(three: list[Running]) -> None:
    first, *others = three
    await first.send(b"payload", *others)
    assert await first.call("GET", "/keys") == (200, {"keys": [{"key": first.key}]})
    own, *known = (each["key"] for each in (await first.call("GET", "/partyinfo/keys"))[1]["keys"])
    assert (own, {*known}) == (first.key, {each.key for each in others})


@pytest.mark.parametrize(
    ("path", "document", "reason"),
    [
        ("/send", [], "the body is not a JSON object"),
        ("/send", {"payload": PAYLOAD, "to": ["AAAA"]}, "to: "),
        ("/receive", {"key": "AAAA"}, "a payload hash has 64 bytes, not 3"),
        ("/sendsignedtx", {"hash": UNKNOWN, "terms": to_base64(bytes(MAX_TERMS + 1))}, "terms has"),
        ("/sendlabelled", {"label": to_base64(bytes(LABEL_BYTES)), "payload": PAYLOAD}, "from and to are needed"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
async def test_invalid_request_is_refused_with_its_field(only: Running, path: str, document: object, reason: str):
    status, text = await only.call("POST", path, document)
    assert (status, reason in text) == (400, True), text


async def test_unknown_path_and_invalid_json_are_refused(only: Running) -> None:
    assert await only.raw("DELETE", "/send") == (404, b"no such endpoint: DELETE /send\n")
    assert await only.raw("POST", "/send", b"{") == (400, b"the body is not JSON\n")


async def test_web_pages_are_refused(only: Running) -> None:
    assert (await only.raw("POST", "/sendraw", b"payload", {"Origin": "null"}))[0] == 403
    assert only.manager.arrivals(0) == (0, [])


async def chunks(*parts: bytes, then_stalls: bool = False) -> AsyncIterator[bytes]:
    for part in parts:
        yield part
    if then_stalls:
        await asyncio.Event().wait()


@pytest.mark.parametrize(
    ("module", "limit", "is_chunked", "status"),
    [
        (api, "MAX_BODY", False, 413),
        (api, "MAX_BODY", True, 413),
        (api, "MAX_BODIES", False, 503),
        (manager, "MAX_PAYLOAD", False, 400),
    ],
)
async def test_body_over_a_limit_is_refused_and_the_next_is_served(
    only: Running, monkeypatch: pytest.MonkeyPatch, module: object, limit: str, is_chunked: bool, status: int
) -> None:
    monkeypatch.setattr(module, limit, 10)
    assert (await only.raw("POST", "/sendraw", chunks(bytes(6), bytes(5)) if is_chunked else bytes(11)))[0] == status
    assert (await only.raw("POST", "/sendraw", bytes(10)))[0] == 200


async def test_stalled_body_times_out(only: Running, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(api, "BODY_TIMEOUT", 0.01)
    assert (await only.raw("POST", "/sendraw", chunks(b"pay", then_stalls=True)))[0] == 408


@pytest.mark.parametrize(
    ("error", "answer"), [(NodeError("disk full"), b"disk full\n"), (KeyError("a secret"), b"internal error\n")]
)
async def test_unexpected_error_is_answered_and_logged_without_its_text(
    only: Running, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, error: Exception, answer: bytes
) -> None:
    def fail(after: int | None) -> None:
        raise error

    monkeypatch.setattr(only.manager, "arrivals", fail)
    assert await only.raw("GET", "/arrivals") == (500, answer)
    assert ("GET /arrivals" in caplog.text, "a secret" in caplog.text) == (True, False)


async def resend(asked: Running, holder: Running | None, **document: str) -> tuple[int, bytes]:
    """Asks for a resend, and answers the challenge with the key of `holder`."""
    body, url = json.dumps(document).encode(), f"{asked.place.url}resend"
    async with aiohttp.ClientSession() as session:
        async with session.post(url, data=body) as response:
            if holder is None:
                return response.status, await response.read()
            challenge = response.headers["WWW-Authenticate"]
        pair = load_key_pair(holder.place.directory / "tm.pub", holder.place.directory / "tm.key")
        proof = prove(Enclave([pair]), pair.public, {base64.b64decode(asked.key)}, body, challenge)
        async with session.post(url, data=body, headers={"Authorization": str(proof)}) as response:
            return response.status, await response.read()


async def test_payload_is_resent_only_to_a_party_that_proves_its_key(three: list[Running]) -> None:
    sender, party, outsider = three
    key = await sender.send(b"payload", party)
    await sender.send(b"other", outsider)
    request = {"type": "INDIVIDUAL", "key": key, "publicKey": party.key}
    status, part = await resend(sender, party, **request)
    assert (status, party.manager.enclave.open(decode_payload(part))) == (200, b"payload")
    assert [(await resend(sender, holder, **request))[0] for holder in (None, outsider)] == [401, 401]
    # An outsider cannot tell another party's payload from one that does not exist.
    own = request | {"publicKey": outsider.key}
    assert [(await resend(sender, outsider, **own | {"key": each}))[0] for each in (key, UNKNOWN)] == [404, 404]


async def test_invalid_resend_is_refused(three: list[Running]) -> None:
    asked, party, _ = three
    assert await resend(asked, None, type="ALL") == (400, b"publicKey is missing\n")
    assert (await resend(asked, party, type="SOME", publicKey=party.key))[0] == 400
    assert (await resend(asked, None, type="ALL", publicKey=generate_key_pair().public_base64))[0] == 401
