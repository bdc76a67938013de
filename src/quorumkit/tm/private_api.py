"""The private API, for the node's own client and its operator.

GoQuorum 24.4.1 calls the private API from its package `private/engine/tessera`, which it chooses if `/version` answers.
`/version/api` lists the supported API versions. As it lists only "1.0", GoQuorum uses standard private transactions. It
rejects party protection, state validation, mandatory recipients, multi-tenancy and multiple private states itself,
before it sends anything. GoQuorum's older package, for Constellation, calls `/sendraw` and `/receiveraw`, which this
API serves, too.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from aiohttp import web
from multidict import CIMultiDict

from quorumkit.model.tm_keys import KEY_BYTES, NONCE_BYTES, format_public_key
from quorumkit.tm.api import OCTETS, Api, add_common, json_answer, keys_answer, to_base64
from quorumkit.tm.content import LABEL_BYTES, MAX_TERMS
from quorumkit.tm.digests import MAX_BLOCK
from quorumkit.tm.errors import (
    BadRequestError,
)
from quorumkit.tm.manager import TransactionManager
from quorumkit.tm.parsing import (
    cursor_in,
    digests_in,
    hash_in_path,
    json_body,
    key_header,
    key_in,
    keys_header,
    octets_in,
    payload_hash_in,
)
from quorumkit.tm.records import Record, open_record, sign_record, wrap_record
from quorumkit.tm.recovery import MAX_VERSION
from quorumkit.tm.wire import (
    BOX_BYTES,
    HASH_BYTES,
    MAC_BYTES,
    MAX_HASHES,
    MAX_PUSHED_TOGETHER,
    PREFIX_SIZES,
    TRANSACTION_BYTES,
    EncryptedPayload,
)


def private_api(manager: TransactionManager, reload_members: Callable[[], Awaitable[None]]) -> Api:
    """Creates the API for the node's own client. `reload_members` runs before the members are listed."""
    api = Api(_refuse_web_pages)
    add_common(api)
    calls = PrivateCalls(manager, reload_members)
    api.route("POST", "/send", calls.send)
    api.route("POST", "/sendmany", calls.send_many)
    api.route("POST", "/sendraw", calls.send_raw)
    api.route("GET POST", "/receive", calls.receive)
    api.route("GET POST", "/receiveraw", calls.receive_raw)
    api.route("POST", "/receivemany", calls.receive_many)
    api.route("GET", "/arrivals", calls.arrivals)
    api.route("POST", "/digests", calls.send_digests)
    api.route("GET", "/digests", calls.digests)
    api.route("POST", "/storeraw", calls.store_raw)
    api.route("POST", "/sendsignedtx", calls.send_signed)
    api.route("POST", "/sendlabelled", calls.send_labelled)
    api.route("GET", "/transaction/*", calls.transaction)
    api.route("GET", "/transaction/*/isSender", calls.is_sender)
    api.route("GET", "/transaction/*/participants", calls.participants)
    api.route("GET", "/transaction/*/mandatory", calls.mandatory)
    api.route("POST", "/encodedpayload/create", calls.create)
    api.route("POST", "/encodedpayload/decrypt", calls.decrypt)
    api.route("GET", "/groups/resident", calls.groups)
    api.route("GET POST", "/parties", calls.parties)
    api.route("POST", "/recipients", calls.recipients)
    api.route("POST", "/compare", calls.compare)
    api.route("POST", "/records/sign", calls.sign_record)
    api.route("POST", "/records/wrap", calls.wrap_record)
    api.route("POST", "/records/open", calls.open_records)
    api.route("POST", "/messages", calls.send_message)
    api.route("GET", "/messages", calls.messages)
    api.route("GET", "/keys", calls.keys)
    api.route("GET", "/partyinfo/keys", calls.party_keys)
    return api


def _refuse_web_pages(request: web.BaseRequest) -> str | None:
    """Rejects requests from web pages: a page in a local browser can send POST requests to the loopback interface, even
    though it cannot read the responses."""
    return "requests from web pages are refused" if "Origin" in request.headers else None


class PrivateCalls:
    """Handlers of the private API. Each takes the request and its body."""

    def __init__(self, manager: TransactionManager, reload_members: Callable[[], Awaitable[None]]) -> None:
        self._manager = manager
        self._reload_members = reload_members

    async def send(self, _: web.BaseRequest, body: bytes) -> web.Response:
        fields = json_body(body)
        fields.refuse_enhanced_privacy()
        sent = await self._manager.send(fields.octets("payload"), fields.key("from"), fields.keys("to"))
        return self._sent(sent)

    async def send_many(self, _: web.BaseRequest, body: bytes) -> web.Response:
        """Sends payloads with the same parties, and returns their hashes. GoQuorum does not call this."""
        fields = json_body(body)
        fields.refuse_enhanced_privacy()
        payloads = fields.octet_list("payloads")
        if not 1 <= len(payloads) <= MAX_PUSHED_TOGETHER:
            raise BadRequestError(f"{len(payloads)} payloads; 1 to {MAX_PUSHED_TOGETHER} can be sent at once")
        sent = await self._manager.send_many(
            payloads, fields.key("from"), fields.keys("to"), tagged=fields.flag("tagged")
        )
        return json_answer({"keys": [to_base64(each.hash) for each in sent]})

    async def send_raw(self, request: web.BaseRequest, body: bytes) -> web.Response:
        sent = await self._manager.send(body, key_header(request, "c11n-from"), keys_header(request, "c11n-to"))
        return web.Response(text=to_base64(sent.hash))

    async def store_raw(self, _: web.BaseRequest, body: bytes) -> web.Response:
        fields = json_body(body)
        payload_hash = await self._manager.store_raw(fields.octets("payload"), fields.key("from"))
        return json_answer({"key": to_base64(payload_hash)})

    async def send_signed(self, request: web.BaseRequest, body: bytes) -> web.Response:
        if "json" in request.content_type:
            fields = json_body(body)
            fields.refuse_enhanced_privacy()
            payload_hash = payload_hash_in(fields.octets("hash"))
            transaction = fields.octets("transaction", TRANSACTION_BYTES) if fields.has("transaction") else None
            terms = fields.octets("terms") if fields.has("terms") else b""
            if len(terms) > MAX_TERMS:
                raise BadRequestError(f"terms has {len(terms)} bytes; {MAX_TERMS} can be sent")
            tagged = fields.flag("tagged")
            sent = await self._manager.send_stored(payload_hash, fields.keys("to"), transaction, terms, tagged=tagged)
            if tagged:
                return self._sent(sent, secret=to_base64(self._manager.enclave.master_key(sent)))
            return self._sent(sent)
        sent = await self._manager.send_stored(payload_hash_in(body), keys_header(request, "c11n-to"))
        headers = CIMultiDict(tesseraSender=format_public_key(sent.sender))
        for key in self._manager.managed(sent):
            headers.add("tesseraManagedParties", format_public_key(key))
        return web.Response(text=to_base64(sent.hash), headers=headers)

    async def send_labelled(self, _: web.BaseRequest, body: bytes) -> web.Response:
        """Sends a payload that its recipients find by sender and label. GoQuorum does not call this."""
        fields = json_body(body)
        label, payload = fields.octets("label", LABEL_BYTES), fields.octets("payload")
        sender, parties = fields.key("from"), fields.one_or_more_keys("to")
        if sender is None or not parties:
            raise BadRequestError("from and to are needed")
        await self._manager.send_labelled(label, payload, sender, parties)
        return json_answer({})

    async def receive(self, _: web.BaseRequest, body: bytes) -> web.Response:
        fields = json_body(body)
        payload, _stored = self._manager.receive(payload_hash_in(fields.octets("key")), fields.key("to"))
        return json_answer({"payload": to_base64(payload)})

    async def receive_raw(self, request: web.BaseRequest, _: bytes) -> web.Response:
        payload_hash = payload_hash_in(octets_in(request.headers.get("c11n-key", ""), "c11n-key"))
        payload, _stored = self._manager.receive(payload_hash, key_header(request, "c11n-to"))
        return web.Response(body=payload, content_type=OCTETS)

    async def receive_many(self, _: web.BaseRequest, body: bytes) -> web.Response:
        """Returns the payloads for a list of hashes, or for its first ones. GoQuorum does not call this."""
        names = json_body(body).octet_list("keys", HASH_BYTES, HASH_BYTES + TRANSACTION_BYTES, *PREFIX_SIZES)
        if len(names) > MAX_HASHES:
            raise BadRequestError(f"{len(names)} keys; {MAX_HASHES} can be asked for at once")
        payloads: list[dict[str, object] | None] = []
        for each in await self._manager.receive_many(names):
            answer: dict[str, object] | None = None
            if each is not None:
                answer = {"payload": to_base64(each.payload), "sender": format_public_key(each.sender)}
                if each.parties:
                    answer["parties"] = sorted(map(format_public_key, each.parties))
                if each.is_proven:
                    answer["proven"] = True
                if each.is_signed:
                    answer["signed"] = True
                if each.terms:
                    answer["terms"] = to_base64(each.terms)
            payloads.append(answer)
        return json_answer({"payloads": payloads})

    async def arrivals(self, request: web.BaseRequest, _: bytes) -> web.Response:
        """Returns the hashes of the payloads stored after a cursor. GoQuorum does not call this."""
        cursor, hashes = self._manager.arrivals(cursor_in(request))
        return json_answer({"cursor": cursor, "keys": list(map(to_base64, hashes))})

    async def send_digests(self, _: web.BaseRequest, body: bytes) -> web.Response:
        """Takes digests of private contracts for the other parties. GoQuorum does not call this."""
        fields, previous = json_body(body), self._manager.digests.last_sent()
        await self._manager.digests.send(digests_in(fields))
        if fields.has("withdraw"):
            await self._manager.digests.withdraw(fields.number("withdraw", MAX_BLOCK))
        return json_answer({"previous": previous, "last": self._manager.digests.last_sent()})

    async def recipients(self, _: web.BaseRequest, body: bytes) -> web.Response:
        """Returns all parties of a payload, or null. GoQuorum does not call this."""
        parties = self._manager.recipients(payload_hash_in(json_body(body).octets("hash")))
        return json_answer({"parties": parties and sorted(map(format_public_key, parties))})

    async def compare(self, _: web.BaseRequest, body: bytes) -> web.Response:
        """Starts a comparison of payloads with some members. GoQuorum does not call this."""
        fields = json_body(body)
        self._manager.recovery.compare_again(fields.keys("parties"), fields.octet_list("missing", *PREFIX_SIZES))
        return json_answer({})

    async def sign_record(self, _: web.BaseRequest, body: bytes) -> web.Response:
        fields = json_body(body)
        signatures = sign_record(self._manager.enclave, fields.octets("content"), fields.keys("parties"))
        return json_answer({"signatures": {to_base64(key): to_base64(each) for key, each in signatures.items()}})

    async def wrap_record(self, _: web.BaseRequest, body: bytes) -> web.Response:
        fields = json_body(body)
        record = Record(fields.octets("content"), fields.keys("parties"), fields.octets_by_key("signatures"))
        return json_answer({"record": to_base64(wrap_record(record, len(self._manager.parties.keys())))})

    async def open_records(self, _: web.BaseRequest, body: bytes) -> web.Response:
        answers, fields = [], json_body(body)
        for data in fields.octet_list("records"):
            opened = open_record(self._manager.enclave, data, peek=fields.flag("peek"))
            answers.append(opened and _record_answer(*opened))
            await asyncio.sleep(0)  # let other requests run
        return json_answer({"records": answers})

    async def send_message(self, _: web.BaseRequest, body: bytes) -> web.Response:
        fields = json_body(body)
        await self._manager.messages.send(key_in(fields.text("to"), "to"), fields.octets("body"))
        return json_answer({})

    async def messages(self, request: web.BaseRequest, _: bytes) -> web.Response:
        await self._manager.messages.wait()
        # The request of an executor that has stopped must leave the messages to its successor.
        taken = self._manager.messages.take() if request.transport else []
        return json_answer({"messages": [{"from": to_base64(key), "body": to_base64(body)} for key, body in taken]})

    async def digests(self, request: web.BaseRequest, _: bytes) -> web.Response:
        """Returns digests that other parties have sent after a cursor. GoQuorum does not call this."""
        cursor, received = await self._manager.digests.received(cursor_in(request))
        return json_answer(
            {
                "cursor": cursor,
                "digests": [
                    {
                        "party": format_public_key(each.party),
                        "contract": f"0x{each.contract.hex()}",
                        "block": each.block,
                        "digest": f"0x{each.digest.hex()}",
                    }
                    for each in received
                ],
            }
        )

    async def transaction(self, request: web.BaseRequest, _: bytes) -> web.Response:
        payload_hash = hash_in_path(request)
        if request.rel_url.query.get("isRaw") == "true":
            payload, stored = self._manager.receive_raw(payload_hash)
        else:
            to = request.rel_url.query.get("to")
            # Some clients do not escape the plus signs of base64, which a query string decodes as spaces.
            key = key_in(to.replace(" ", "+"), "to") if to else None
            payload, stored = self._manager.receive(payload_hash, key)
        return self._opened(payload, stored)

    async def is_sender(self, request: web.BaseRequest, _: bytes) -> web.Response:
        return web.Response(text=str(self._manager.is_sender(hash_in_path(request))).lower())

    async def participants(self, request: web.BaseRequest, _: bytes) -> web.Response:
        participants = self._manager.participants(hash_in_path(request))
        return web.Response(text=",".join(map(format_public_key, participants)))

    async def mandatory(self, request: web.BaseRequest, _: bytes) -> web.Response:
        self._manager.participants(hash_in_path(request))  # raises PayloadNotFoundError if there is no such payload
        return web.Response(text="")

    async def create(self, _: web.BaseRequest, body: bytes) -> web.Response:
        fields = json_body(body)
        fields.refuse_enhanced_privacy()
        sender = fields.key("from") or self._manager.enclave.default_key
        encrypted = self._manager.enclave.encrypt(fields.octets("payload"), sender, fields.keys("to") or [sender])
        return json_answer(
            {
                "senderKey": to_base64(encrypted.sender),
                "cipherText": to_base64(encrypted.cipher_text),
                "cipherTextNonce": to_base64(encrypted.nonce),
                "recipientBoxes": list(map(to_base64, encrypted.recipient_boxes)),
                "recipientNonce": to_base64(encrypted.recipient_nonce),
                "recipientKeys": list(map(to_base64, encrypted.recipient_keys)),
            }
        )

    async def decrypt(self, _: web.BaseRequest, body: bytes) -> web.Response:
        fields = json_body(body)
        boxes = fields.octet_list("recipientBoxes", BOX_BYTES)
        keys = fields.octet_list("recipientKeys", KEY_BYTES)
        if keys and len(keys) != len(boxes):
            raise BadRequestError(f"{len(boxes)} recipientBoxes for {len(keys)} recipientKeys")
        encrypted = EncryptedPayload(
            fields.octets("senderKey", KEY_BYTES),
            fields.octets("cipherText"),
            fields.octets("cipherTextNonce", NONCE_BYTES),
            boxes,
            fields.octets("recipientNonce", NONCE_BYTES),
            keys,
        )
        if len(encrypted.cipher_text) < MAC_BYTES:
            raise BadRequestError("cipherText is too short")
        payload = self._manager.enclave.open(encrypted)
        return self._opened(payload, encrypted)

    async def groups(self, _: web.BaseRequest, __: bytes) -> web.Response:
        """Returns an empty list: resident groups belong to multiple private states, which are not offered."""
        return json_answer([])

    async def parties(self, request: web.BaseRequest, body: bytes) -> web.Response:
        """Returns the members and their keys. With POST, the executor declares its payload version, and may have some
        members asked for theirs. GoQuorum does not call this."""
        await self._reload_members()
        parties, recovery = self._manager.parties, self._manager.recovery
        for_executor = {}
        if request.method == "POST":
            fields = json_body(body)
            await recovery.declare_version(fields.number("version", MAX_VERSION))
            silent = await recovery.ask_versions(fields.keys("ask"))
            for_executor = {
                "unreachable": list(map(format_public_key, silent)),
                "fetched": self._manager.arrivals(None)[0],
                "clock": self._manager.digests.clock(),
            }
        backlog = self._manager.backlog.of_members()
        return json_answer(
            {
                "url": parties.own_url,
                "keys": list(map(format_public_key, parties.own_keys)),
                "former": list(map(format_public_key, self._manager.enclave.former_keys)),
                "always": list(map(format_public_key, self._manager.always_send_to)),
                "peers": [
                    {
                        "url": peer.url,
                        "answered": peer.answered,
                        "keys": sorted(map(format_public_key, peer.keys)),
                    }
                    for peer in parties.peers.values()
                ],
                "members": [
                    {
                        "key": format_public_key(each.key),
                        "name": each.name,
                        "alias": each.alias,
                        "account": each.account,
                        "member": each.is_member,
                        "denied": each.is_denied,
                        "version": each.version,
                        **recovery.progress(each.key),
                        **self._availability(each.key, *backlog.get(each.key, (0, 0))),
                    }
                    for each in self._manager.members.all()
                ],
                "alwaysFor": self._manager.members.always_for,
                "copies": self._manager.members.copies,
                **for_executor,
            }
        )

    async def keys(self, _: web.BaseRequest, __: bytes) -> web.Response:
        """Returns this node's TM public keys in the format of Tessera's third-party API, which web3js-quorum calls."""
        return keys_answer(self._manager.parties.own_keys)

    async def party_keys(self, _: web.BaseRequest, __: bytes) -> web.Response:
        """Returns all known TM public keys of the network, this node's own keys first."""
        parties = self._manager.parties
        others = sorted(key for peer in parties.peers.values() for key in peer.keys)
        return keys_answer(dict.fromkeys((*parties.own_keys, *others)))

    def _availability(self, key: bytes, lacks: int, since: int) -> dict[str, object]:
        peer, is_public = self._manager.parties.peer_of(key), self._manager.members.is_public(key)
        fields = {"away": peer and peer.is_away, "public": is_public, "lacks": lacks, "lacksSince": since}
        return {name: value for name, value in fields.items() if value}

    def _opened(self, payload: bytes, stored: EncryptedPayload) -> web.Response:
        return json_answer(
            {
                "payload": to_base64(payload),
                "affectedContractTransactions": [],
                "execHash": "",
                "privacyFlag": 0,
                "managedParties": list(map(format_public_key, self._manager.managed(stored))),
                "senderKey": format_public_key(stored.sender),
            }
        )

    def _sent(self, sent: EncryptedPayload, **more: str) -> web.Response:
        return json_answer(
            {
                "key": to_base64(sent.hash),
                "managedParties": list(map(format_public_key, self._manager.managed(sent))),
                "senderKey": format_public_key(sent.sender),
                **more,
            }
        )


def _record_answer(record: Record, secret: bytes) -> dict[str, object]:
    return {
        "content": to_base64(record.content),
        "parties": list(map(format_public_key, record.parties)),
        "signers": list(map(format_public_key, record.signatures)),
        "secret": to_base64(secret),
    }
