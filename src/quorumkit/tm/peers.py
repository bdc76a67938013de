"""HTTP client for other transaction managers."""

from __future__ import annotations

import asyncio
import base64
import functools
import json
import logging
import ssl
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

import aiohttp

from quorumkit.model.tm_keys import format_public_key
from quorumkit.tm.enclave import Enclave, for_recipient, prove
from quorumkit.tm.envelope import Envelope
from quorumkit.tm.errors import (
    OverloadedError,
    PartyUnreachableError,
    RefusedError,
    UnknownPartyError,
    WireError,
)
from quorumkit.tm.parties import Parties, Peer, Protocol
from quorumkit.tm.peer_http import ChallengedError, FailedError, NoSuchEndpointError, PeerHttp, describe
from quorumkit.tm.push_queue import Push, PushQueue
from quorumkit.tm.wire import (
    MAX_BODY,
    MAX_PARTY_INFO,
    Dialect,
    EncryptedPayload,
    decode_party_info,
    decode_payloads,
    encode_party_info,
    encode_payload,
    encode_payloads,
)
from quorumkit.util.reporting import one_line
from quorumkit.util.tasks import Backoff, result_of

PUSH_DEADLINE = 4.0
"""Seconds for all attempts together. GoQuorum's own timeout is 5 seconds, and it should get the error before that."""

_PUSH_ATTEMPT = 2.0
_PUSH_FIRST_PAUSE = 0.1
_EXCHANGE_TIMEOUT = 2.0
_MESSAGE_TIMEOUT = 10.0
_RESEND_TIMEOUT = 600.0
_REFRESH_FIRST = 1.0
_REFRESH_SLOWEST_MISSING = 30.0
_REFRESH_COMPLETE = 300.0
"""Seconds between rounds of party information requests.

While a peer has not answered, the pause starts at `_REFRESH_FIRST` and doubles up to `_REFRESH_SLOWEST_MISSING`.
"""

_MAX_LOGGED_REFUSALS = 3
"""Refused keys that are logged for each answer of a peer."""


log = logging.getLogger(__name__)


class PeerClient:
    """Sends requests to the members of the network only."""

    def __init__(self, enclave: Enclave, parties: Parties, tls: ssl.SSLContext | None) -> None:
        """Requires a running event loop. `tls` presents this node's certificate and trusts the network's CA."""
        self.went_away: Callable[[Peer], None] = lambda peer: None
        """Called when a request fails to a peer that was not away."""
        self._enclave = enclave
        self._parties = parties
        self._asking: dict[str, asyncio.Task[None]] = {}
        self._wake = asyncio.Event()
        self._answered: Callable[[Peer], None] = lambda peer: None
        self._http = PeerHttp(tls, timeout=_EXCHANGE_TIMEOUT)
        self._pushes: dict[tuple[bytes, bool], PushQueue] = {}
        """By the peer's key, and by whether the payloads must travel in an envelope."""

    async def close(self) -> None:
        for queue in self._pushes.values():
            queue.close()
        for task in self._asking.values():
            task.cancel()
        await self._http.close()

    async def push(self, payloads: Sequence[EncryptedPayload], recipient: bytes, *, is_current: bool = False) -> None:
        """Sends payloads to the transaction manager of `recipient`; returns when the recipient has stored them.

        Retries if the recipient is briefly unreachable. With `is_current`, the recipient is known to take envelopes.
        Raises UnknownPartyError, PartyUnreachableError naming the party.
        """
        name = self._parties.describe(recipient)
        peer = await self.peer_of(recipient)
        if recipient not in self._parties.names:
            name += f" at {peer.url}"
        loop = asyncio.get_running_loop()
        deadline = loop.time() + PUSH_DEADLINE
        backoff = Backoff(_PUSH_FIRST_PAUSE, PUSH_DEADLINE)
        while True:
            try:
                async with asyncio.timeout(min(_PUSH_ATTEMPT, max(deadline - loop.time(), 0.1))):
                    await self._push_once(peer, recipient, payloads, recipient, is_current=is_current)
                return
            except (aiohttp.ClientError, TimeoutError, OSError) as error:
                self._note_failure(peer)
                if loop.time() + backoff.pause >= deadline:
                    raise PartyUnreachableError(
                        f"party {name} did not take the payload: {describe(error)}",
                        hint="nothing was sent; send again when the party's transaction manager is up",
                    ) from error
            except (RefusedError, WireError) as error:
                raise PartyUnreachableError(f"party {name} refused the payload: {error.message}") from error
            await asyncio.sleep(backoff.next())

    async def push_again(self, payload: EncryptedPayload, recipient: bytes, holder: bytes) -> None:
        """Pushes the recipient's part of the payload to the transaction manager that holds the key `holder`, once.

        The two keys differ if a sender gets back a payload it has lost. Raises UnknownPartyError,
        PartyUnreachableError.
        """
        peer = await self.peer_of(holder)
        try:
            async with asyncio.timeout(_PUSH_ATTEMPT):
                await self._push_once(peer, holder, [payload], recipient)
        except (aiohttp.ClientError, TimeoutError, OSError, RefusedError, WireError) as error:
            raise PartyUnreachableError(f"{peer.url} did not accept the resent payloads: {describe(error)}") from error

    async def post_message(self, holder: bytes, path: str, message: bytes) -> None:
        """Sends a message to the transaction manager that holds a key, once.

        Raises UnknownPartyError, RefusedError, and aiohttp's errors, OSError, TimeoutError.
        """
        peer = await self.peer_of(holder)
        await self._post(peer, path, message, limit=MAX_PARTY_INFO, timeout=_MESSAGE_TIMEOUT)

    async def post_envelope(self, holder: bytes, path: str, content: bytes, *, timeout: float) -> bytes:
        """Like `post_message`, in an envelope. Returns the reply; also raises WireError."""
        envelope = Envelope(path, self._enclave.default_key, holder, content)
        peer, body = await self.peer_of(holder), envelope.encrypt(self._enclave)
        _, answer = await self._post(peer, path, body, limit=MAX_PARTY_INFO, timeout=timeout)
        return envelope.decrypt_reply(self._enclave, answer)

    async def request(self, peer: Peer, path: str, message: bytes, *, limit: int, timeout: float) -> bytes:
        """Sends a request once, and returns the response. Raises the errors of `PeerHttp.post`."""
        return (await self._post(peer, path, message, limit=limit, timeout=timeout))[1]

    async def ask(self, peer: Peer) -> None:
        """Exchanges party information with `peer`. Concurrent calls for the same peer share one request.

        Raises aiohttp's errors, OSError, TimeoutError, WireError.
        """
        task = self._asking.get(peer.url)
        if task is None:
            task = asyncio.create_task(self._ask(peer))
            self._asking[peer.url] = task
            task.add_done_callback(lambda _: self._asking.pop(peer.url, None))
            # All callers may have given up, and asyncio would log an error that nobody has read.
            task.add_done_callback(lambda done: done.cancelled() or done.exception())
        await result_of(task)

    async def ask_missing(self) -> None:
        """Asks all peers that have not answered yet, and ignores failures."""
        missing = [peer for peer in self._parties.peers.values() if not peer.answered]
        await asyncio.gather(*(self.ask(peer) for peer in missing), return_exceptions=True)

    def hint(self, url: str) -> None:
        """Schedules a request to the peer at `url`, if it is a member that has not answered yet.

        Called when a sender claims that URL as its own.
        """
        peer = self._parties.peer_at(url)
        if peer is not None and not peer.answered:
            self._wake.set()

    def members_changed(self) -> None:
        """Schedules requests to new members, after the list of members has changed."""
        self._wake.set()

    async def keep_asking(self, answered: Callable[[Peer], None]) -> None:
        """Keeps the peers' keys up to date, until cancelled.

        Calls `answered` for each answer with party information, even if another method made the request: a peer that
        answered before a push is not asked again soon.
        """
        self._answered = answered
        loop = asyncio.get_running_loop()
        all_asked = -_REFRESH_COMPLETE
        missing = Backoff(_REFRESH_FIRST, _REFRESH_SLOWEST_MISSING)
        while True:
            peers = list(self._parties.peers.values())
            everybody = loop.time() - all_asked >= _REFRESH_COMPLETE
            if everybody:
                all_asked = loop.time()
            due = [peer for peer in peers if everybody or not peer.answered]
            await asyncio.gather(*(self._ask_and_log(peer) for peer in due))
            pause = _REFRESH_COMPLETE if all(peer.answered for peer in peers) else missing.next()
            self._wake.clear()
            try:
                async with asyncio.timeout(pause):
                    await self._wake.wait()
                # Anyone can trigger `hint` by claiming a member's URL, so this pause prevents a busy loop.
                await asyncio.sleep(_REFRESH_FIRST)
                missing.start_over()
            except TimeoutError:
                pass

    async def _ask_and_log(self, peer: Peer) -> None:
        """Logs any error, so that one peer's failure does not affect the others."""
        try:
            await self.ask(peer)
            log.info("%s answers, with %d keys", peer.url, len(peer.keys))
        except Exception as error:
            log.info("%s does not answer: %s", peer.url, describe(error))

    async def ask_to_resend(self, peer: Peer, key: bytes) -> None:
        """Makes `peer` push every payload it has for `key`, one of the enclave's keys; returns when it is done.

        Proves that this node holds `key` if the peer demands a proof. Raises the errors of `ask`, and RefusedError.
        """
        try:
            await self._ask_to_resend(peer, key, "all")
        except ChallengedError:
            raise
        except (RefusedError, FailedError):
            # Constellation and crux accept only the lower-case word, Tessera only the upper-case one. Tessera answers
            # 400 to any other word, and 500 in version 0.10.6.
            await self._ask_to_resend(peer, key, "ALL")

    async def _ask_to_resend(self, peer: Peer, key: bytes, kind: str) -> None:
        body = json.dumps({"type": kind, "publicKey": format_public_key(key)}).encode()

        async def ask(authorization: str | None) -> None:
            headers = {"Content-Type": "application/json"}
            if authorization:
                headers["Authorization"] = authorization
            await self._post(peer, "resend", body, limit=MAX_BODY, timeout=_RESEND_TIMEOUT, headers=headers)

        try:
            await ask(None)
        except ChallengedError as error:
            proof = prove(self._enclave, key, peer.keys, body, error.challenge)
            if proof is None:
                raise
            await ask(proof)

    def has_left(self, key: bytes) -> bool:
        """Whether all members are known, and none holds `key`."""
        return self._parties.complete() and self._parties.peer_of(key) is None

    async def require_member(self, key: bytes) -> None:
        """Raises RefusedError if no member holds `key`, OverloadedError if some members' keys are still unknown."""
        if self._parties.peer_of(key) is None and not self._parties.complete():
            await self.ask_missing()
        if self._parties.peer_of(key) is None:
            if not self._parties.complete():
                raise OverloadedError(f"{format_public_key(key)} is unknown, and some members have not answered yet")
            raise RefusedError(f"{format_public_key(key)} is not a key of this network")

    async def peer_of(self, key: bytes) -> Peer:
        """Returns the member that holds a key. Raises UnknownPartyError."""
        peer = self._parties.peer_of(key)
        if peer is None and not self._parties.complete():
            await self.ask_missing()
            peer = self._parties.peer_of(key)
        if peer is None:
            missing = [other.url for other in self._parties.peers.values() if not other.answered]
            reason = f"; not heard from yet: {', '.join(missing[:5])}" if missing else ""
            if key in self._parties.names:
                raise UnknownPartyError(f"party {self._parties.describe(key)} is no longer a member of the network")
            raise UnknownPartyError(f"no transaction manager of this network has {format_public_key(key)}{reason}")
        return peer

    async def _post(self, peer: Peer, path: str, body: bytes, **options: Any) -> tuple[int, bytes]:
        try:
            answer = await self._http.post(peer, path, body, **options)
        except (aiohttp.ClientError, OSError):
            self._note_failure(peer)
            raise
        except RefusedError:
            peer.is_away = False
            raise
        peer.is_away = False
        return answer

    def _note_failure(self, peer: Peer) -> None:
        if not peer.is_away:
            peer.is_away = True
            self.went_away(peer)

    async def _ask(self, peer: Peer) -> None:
        if peer.dialect is None:
            # The answer shows the peer's dialect. A request without recipients is the same in every dialect.
            await self._exchange(peer, with_recipients=False)
        await self._exchange(peer, with_recipients=True)
        self._answered(peer)

    async def _exchange(self, peer: Peer, *, with_recipients: bool) -> None:
        info = self._parties.info(with_recipients=with_recipients)
        body = encode_party_info(info, peer.dialect or Dialect.CLASSIC)
        _, answer = await self._post(peer, "partyinfo", body, limit=MAX_PARTY_INFO, timeout=_EXCHANGE_TIMEOUT)
        refused = self._parties.learn(peer, *decode_party_info(answer))
        for sentence in refused[:_MAX_LOGGED_REFUSALS]:
            log.warning("%s", sentence)
        if len(refused) > _MAX_LOGGED_REFUSALS:
            log.warning("%s: %d more keys refused", peer.url, len(refused) - _MAX_LOGGED_REFUSALS)

    async def _push_once(
        self,
        peer: Peer,
        holder: bytes,
        payloads: Sequence[EncryptedPayload],
        recipient: bytes,
        *,
        is_current: bool = False,
    ) -> None:
        if peer.dialect is None:
            await self.ask(peer)
        bodies = {}
        for payload in payloads:
            part = for_recipient(payload, recipient)
            if part is None:
                raise UnknownPartyError(f"the payload is not addressed to {format_public_key(recipient)}")
            if peer.dialect is Dialect.CRUX and recipient in peer.keys:
                # crux takes a payload with recipient keys for one that it sent itself.
                part = replace(part, recipient_keys=())
            bodies[payload.hash] = encode_payload(part, peer.dialect or Dialect.CLASSIC)
        route = holder, is_current
        if route not in self._pushes:
            self._pushes[route] = PushQueue(functools.partial(self._push_together, holder, is_current=is_current))
        await self._pushes[route].push(bodies)

    async def _push_together(
        self, holder: bytes, pushes: Sequence[Push], *, is_current: bool
    ) -> Sequence[BaseException | None]:
        """Pushes payloads in an envelope, unless the peer cannot open one; returns the error of each."""
        peer, protocol = await self.peer_of(holder), self._parties.protocol(holder)
        if is_current or protocol is Protocol.ENVELOPES:
            try:
                return await self._push_in_envelope(holder, pushes)
            except NoSuchEndpointError as error:
                # The retry starts a comparison, in which a peer that was downgraded can prove that.
                raise FailedError(error.message) from error
        if protocol is Protocol.UNKNOWN and not peer.refuses_envelopes:
            try:
                return await self._push_in_envelope(holder, pushes)
            except (RefusedError, FailedError, WireError):  # other programs fail in various ways
                peer.refuses_envelopes = True
        return await self._push_classic(peer, pushes)

    async def _push_in_envelope(self, holder: bytes, pushes: Sequence[Push]) -> Sequence[BaseException | None]:
        content = encode_payloads(push.payload for push in pushes)
        refusals = decode_payloads(await self.post_envelope(holder, "deliver", content, timeout=_PUSH_ATTEMPT))
        if len(refusals) != len(pushes):
            raise WireError(f"{len(refusals)} results for {len(pushes)} payloads")
        return [_push_error(each) if each else None for each in refusals]

    async def _push_classic(self, peer: Peer, pushes: Sequence[Push]) -> Sequence[BaseException | None]:
        """Pushes payloads in one request; returns the error of each.

        Pushes a payload alone if the peer refuses it, to get the reason, and all payloads if the peer has no such
        endpoint.
        """
        stored: Sequence[bytes] = ()
        if len(pushes) > 1 and peer.supports_push_many:
            body = encode_payloads([push.payload for push in pushes])
            try:
                _, answer = await self._post(peer, "pushmany", body, limit=MAX_PARTY_INFO, timeout=_PUSH_ATTEMPT)
                stored = decode_payloads(answer)
            except (RefusedError, WireError, FailedError):
                peer.supports_push_many = False
        alone = [push for push in pushes if push.payload_hash not in stored]
        outcomes = await asyncio.gather(
            *(self._push_alone(peer, push.payload, push.payload_hash) for push in alone), return_exceptions=True
        )
        errors = dict(zip(alone, outcomes, strict=True))
        return [errors.get(push) for push in pushes]

    async def _push_alone(self, peer: Peer, payload: bytes, payload_hash: bytes) -> None:
        status, answer = await self._post(peer, "push", payload, limit=MAX_PARTY_INFO, timeout=_PUSH_ATTEMPT)
        # Constellation answers with the hash in base64, crux with its bytes, Tessera with 201 and a text.
        if status != 201 and answer not in (base64.b64encode(payload_hash), payload_hash):
            raise RefusedError("it acknowledged another payload")


def _push_error(refusal: bytes) -> Exception:
    """Returns the error for a payload's result in an envelope: an HTTP status, and a reason."""
    reason = one_line(refusal.decode(errors="replace"))
    return FailedError(reason) if reason.startswith("5") else RefusedError(reason)
