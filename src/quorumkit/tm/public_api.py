"""The public API, for other transaction managers."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable

from aiohttp import web

from quorumkit.model.tm_keys import KEY_BYTES, format_public_key
from quorumkit.tm.api import OCTETS, Api, add_common, failure, to_base64
from quorumkit.tm.envelope import Envelope
from quorumkit.tm.errors import (
    BadRequestError,
    RefusedError,
    TmError,
    UnprovenError,
)
from quorumkit.tm.manager import TransactionManager
from quorumkit.tm.parsing import (
    json_body,
    payload_hash_in,
)
from quorumkit.tm.wire import (
    decode_party_info,
    decode_payload,
    decode_payloads,
    encode_party_info,
    encode_payload,
    encode_payloads,
)

Trust = Callable[[web.BaseRequest, bytes], None]
"""Takes a request that has proved to be from a member, and the member's key."""

log = logging.getLogger(__name__)


def public_api(manager: TransactionManager, refusal: Callable[[web.BaseRequest], str | None], trust: Trust) -> Api:
    """Creates the API for other transaction managers; `refusal` returns the reason to reject a request, or None."""
    api = Api(refusal)
    add_common(api)
    calls = PublicCalls(manager, trust)
    api.route("POST", "/deliver", calls.deliver)
    api.route("POST", "/message", calls.message)
    api.route("POST", "/push", calls.push)
    api.route("POST", "/pushmany", calls.push_many)
    api.route("POST", "/partyinfo", calls.party_info)
    api.route("POST", "/resend", calls.resend)
    api.route("POST", "/digests", calls.digests)
    api.route("POST", "/compare", calls.compare)
    return api


class PublicCalls:
    """Handlers of the public API. Each takes the request and its body."""

    def __init__(self, manager: TransactionManager, trust: Trust) -> None:
        self._manager = manager
        self._trust = trust

    async def deliver(self, request: web.BaseRequest, body: bytes) -> web.Response:
        """Stores the payloads in an envelope. The reply has a reason for each that is refused, and else nothing."""
        envelope = Envelope.decrypt(self._manager.enclave, "deliver", body)
        refusals = await asyncio.gather(*map(self._refusal_of, decode_payloads(envelope.content)))
        if self._manager.parties.peer_of(envelope.sender):
            self._trust(request, envelope.sender)
        elif all(refusals) and self._manager.parties.complete():
            raise RefusedError(f"{format_public_key(envelope.sender)} is not a key of this network")
        return self._reply(envelope, encode_payloads(refusals))

    async def message(self, request: web.BaseRequest, body: bytes) -> web.Response:
        envelope = Envelope.decrypt(self._manager.enclave, "message", body)
        await self._manager.messages.accept(envelope)
        self._trust(request, envelope.sender)
        return self._reply(envelope, b"")

    async def _refusal_of(self, payload: bytes) -> bytes:
        try:
            await self._manager.accept(decode_payload(payload))
        except TmError as error:
            if error.status >= 500:
                log.warning("cannot take a payload: %s", error.message)
            return f"{error.status} {error.message}".encode()
        return b""

    def _reply(self, envelope: Envelope, content: bytes) -> web.Response:
        return web.Response(body=envelope.encrypt_reply(self._manager.enclave, content), content_type=OCTETS)

    async def push(self, _: web.BaseRequest, body: bytes) -> web.Response:
        return web.Response(text=to_base64(await self._manager.accept(decode_payload(body))))

    async def push_many(self, _: web.BaseRequest, body: bytes) -> web.Response:
        """Stores payloads and returns their hashes. Leaves out a payload that is refused: the sender pushes it alone to
        get the reason."""
        stored = await asyncio.gather(*map(self._accept_payload, decode_payloads(body)))
        return web.Response(body=encode_payloads(filter(None, stored)), content_type=OCTETS)

    async def _accept_payload(self, payload: bytes) -> bytes | None:
        try:
            return await self._manager.accept(decode_payload(payload))
        except TmError:
            return None

    async def party_info(self, _: web.BaseRequest, body: bytes) -> web.Response:
        info, dialect = decode_party_info(body)
        return web.Response(
            body=encode_party_info(self._manager.exchange_party_info(info), dialect), content_type=OCTETS
        )

    async def resend(self, request: web.BaseRequest, body: bytes) -> web.Response:
        fields = json_body(body)
        key = fields.key("publicKey")
        if key is None:
            raise BadRequestError("publicKey is missing")
        kind = fields.text("type").lower()
        try:
            self._manager.resending.require_holder(key, body, request.headers.get("Authorization", ""))
        except UnprovenError as error:
            answer = failure(error.status, error.message)
            answer.headers["WWW-Authenticate"] = self._manager.resending.challenges.header()
            return answer
        if kind == "individual":
            part = await self._manager.resending.resend_one(payload_hash_in(fields.octets("key")), key)
            return web.Response(body=encode_payload(part), content_type=OCTETS)
        if kind == "all":
            count = await self._manager.resending.resend_all(key)
            log.info("resent %d payloads to %s", count, format_public_key(key))
            await self._manager.digests.resend(key)
            return web.Response(text="")
        raise BadRequestError(f"type must be ALL or INDIVIDUAL, not {kind[:40]!r}")

    async def digests(self, request: web.BaseRequest, body: bytes) -> web.Response:
        self._trust(request, await self._manager.digests.accept(body))
        return web.Response(text="")

    async def compare(self, request: web.BaseRequest, body: bytes) -> web.Response:
        answer = await self._manager.recovery.answer(body)
        self._trust(request, body[:KEY_BYTES])
        return web.Response(body=answer, content_type=OCTETS)
