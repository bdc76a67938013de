"""Compares this node's payloads with every other member's, and fetches the missing ones.

Each member keeps a numbered list of the payloads that it *offers* to this node. This node keeps a cursor for each list
in the same store as the payloads. A store that is lost or restored therefore has a matching cursor, and a comparison
costs only as much as the offers since then.

A comparison runs when either side starts, on the executor's request, on a reminder (see `backlog`), until a peer that
is away answers, and every few minutes. Earlier releases and other programs have no offers; they resend all their
payloads instead.

A node that has replaced its key also asks for the offers to its former keys. Only these keys open what it then gets.
"""

from __future__ import annotations

import asyncio
import base64
import json
import logging
import os
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Literal

from quorumkit.model.tm_keys import KEY_BYTES, format_public_key
from quorumkit.tm.digests import MAX_BLOCK, Digests
from quorumkit.tm.enclave import Enclave
from quorumkit.tm.errors import BadRequestError, PayloadNotFoundError, RefusedError, WireError
from quorumkit.tm.members import Members
from quorumkit.tm.parsing import JsonObject, json_body
from quorumkit.tm.parties import Parties, Peer, Protocol
from quorumkit.tm.peer_http import FailedError, NoSuchEndpointError, describe
from quorumkit.tm.peers import PeerClient
from quorumkit.tm.sharing import Sharing
from quorumkit.tm.store import Store
from quorumkit.tm.wire import (
    HASH_BYTES,
    MAX_BODY,
    MAX_HASHES,
    PREFIX_SIZES,
    decode_payload,
    decode_payloads,
    encode_payload,
    encode_payloads,
)
from quorumkit.util.files import SECRET_MODE, write_atomic
from quorumkit.util.tasks import Backoff, wait_for_event

RECOVER = "recover"
"""Name of a file beside the store. If it exists at a start, all members are asked for all payloads again.

The file lists the members that have not answered yet, and is deleted once all have.
"""

MAX_VERSION = 2**16

_REQUEST = b"quorumkit tm compare request v1"
_RESPONSE = b"quorumkit tm compare response v1"

_FIRST_RETRY = 0.5
_MAX_RETRY = 2.0
_INTERVAL = 300.0
"""Seconds between regular comparisons. They keep the comparison at the next start short."""
_MIN_INTERVAL = 1.0
_MIN_RESEND_INTERVAL = 10.0
_HELLO_TIMEOUT = 3.0
_TIMEOUT = 30.0

_MAX_MISSING = 10_000
_FETCH_BATCH = 200
_FETCH_BYTES = 1024 * 1024
"""Size after which a response takes no further payloads."""
_MAX_RESPONSE = (_FETCH_BYTES + 2 * MAX_BODY) * 3 // 2
"""Room for that size and one more bundle of two payloads, in Base64."""

log = logging.getLogger(__name__)


@dataclass
class _Comparison:
    """The comparisons with one peer."""

    peer: Peer
    keys: frozenset[bytes]
    state: Literal["comparing", "failed", "done"] = "comparing"
    """Progress of the first comparison since this node's start."""
    problem: str = ""
    needs_resend: bool = True
    """Whether a peer without offers has to resend all payloads."""
    has_offers: bool = True
    missing: set[bytes] = field(default_factory=set)
    """Prefixes of the hashes of payloads that the executor waits for."""
    repeat: asyncio.Event = field(default_factory=asyncio.Event)
    """Starts the next comparison early after a successful one."""
    retry: asyncio.Event = field(default_factory=asyncio.Event)
    """Starts the next comparison early after a failed one."""
    task: asyncio.Task[None] | None = None

    def wake(self) -> None:
        self.repeat.set()
        self.retry.set()


class Recovery:
    """Runs this node's comparisons, and answers those of the other members."""

    def __init__(
        self,
        enclave: Enclave,
        store: Store,
        sharing: Sharing,
        parties: Parties,
        peers: PeerClient,
        members: Members,
        digests: Digests,
    ) -> None:
        self._enclave = enclave
        self._store = store
        self._sharing = sharing
        self._parties = parties
        self._peers = peers
        self._members = members
        self._digests = digests
        self._marker = store.path.with_name(RECOVER)
        self._comparisons: dict[str, _Comparison] = {}
        peers.went_away = self._check_on

    async def begin(self) -> None:
        """Forgets all earlier comparisons if the file `RECOVER` exists. Raises StoreError."""
        if self._marker.exists():
            await self._store.forget_recovery()
            self._update_marker()

    async def close(self) -> None:
        tasks = [each.task for each in self._comparisons.values() if each.task]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    def update_peers(self) -> None:
        """Starts comparing with new members, and stops comparing with those that have left."""
        for url, comparison in list(self._comparisons.items()):
            peer = self._parties.peers.get(url)
            if peer is not comparison.peer or peer.keys != comparison.keys:
                self._stop(url)
        for url, peer in self._parties.peers.items():
            if url not in self._comparisons:
                comparison = self._comparisons[url] = _Comparison(peer, frozenset(peer.keys))
                comparison.task = asyncio.create_task(self._keep_comparing(comparison))
        self._update_marker()

    def retry(self, peer: Peer) -> None:
        """Repeats a failed comparison at once, as the peer is up again."""
        if comparison := self._comparisons.get(peer.url):
            comparison.retry.set()

    def compare_again(self, keys: Iterable[bytes], missing: Sequence[bytes] = ()) -> None:
        """Schedules a comparison with the members that hold or held these keys.

        It first asks for the proven payloads with the prefixes in `missing`, whose offers the cursor may have passed.
        """
        for key in keys:
            if comparison := self._comparison_with(self._parties.present_key(key)):
                comparison.needs_resend = True
                if len(comparison.missing) < _MAX_MISSING:
                    comparison.missing.update(missing)
                comparison.wake()

    async def last_offer(self, key: bytes) -> int:
        """Offers all stored payloads, and returns the number of the last offer to a member. Raises StoreError."""
        while not await self._sharing.update_index():
            pass
        return self._store.last_offer(key)

    async def remind(self, key: bytes, offer: int) -> bool:
        """Returns whether a member has taken this node's offers up to a number; if not, it starts a comparison.

        Raises the errors of `PeerClient.post_envelope`.
        """
        peer = await self._peers.peer_of(key)
        response = await self._request(peer, self._enclave.default_key, key, {"offered": offer}, _HELLO_TIMEOUT)
        taken = response.number("taken", MAX_BLOCK)
        return not offer or (taken >= offer and self._store.is_offer(key, taken))

    def progress(self, key: bytes) -> dict[str, str]:
        """Returns the state of the first comparison with a member, and why it failed; nothing for other keys."""
        if self._parties.peer_of(key) is None:
            return {}
        comparison = self._comparison_with(key)
        if comparison is None:
            return {"comparison": "comparing"}
        return {"comparison": comparison.state} | ({"problem": comparison.problem} if comparison.problem else {})

    async def declare_version(self, version: int) -> None:
        """Records the payload version of this node's executor. Raises StoreError."""
        if version == self._members.own_version:
            return
        is_first = not self._members.own_version
        await self._members.set_own_version(version)
        for comparison in self._comparisons.values():
            comparison.wake()  # its request announces the version
        if is_first:  # see `_ask_to_resend`
            for url, each in list(self._comparisons.items()):
                if each.state == "done" and not each.has_offers and each.needs_resend:
                    self._stop(url)
            self.update_peers()

    async def ask_versions(self, keys: Iterable[bytes]) -> list[bytes]:
        """Asks members for their payload versions. Returns those that do not answer, which keep their last known
        versions."""
        hellos = {key: self._hello(peer, key) for key in keys if (peer := self._parties.peer_of(key))}
        errors = await asyncio.gather(*hellos.values(), return_exceptions=True)
        return [
            key
            for key, error in zip(hellos, errors, strict=True)
            if error and not isinstance(error, NoSuchEndpointError)  # the answer of an earlier release
        ]

    async def answer(self, message: bytes) -> bytes:
        """Answers a member's request, which may ask for offers `after` a cursor, or `fetch` payloads.

        Raises RefusedError (not from a member), BadRequestError, OverloadedError, StoreError.
        """
        try:
            member, body = self._enclave.open_message(message, _REQUEST)
        except WireError as error:
            raise RefusedError(error.message) from error
        await self._peers.require_member(member)
        own_key, request = message[KEY_BYTES : 2 * KEY_BYTES], json_body(body)
        response: dict[str, object] = {
            "id": request.text("id"),
            "version": self._members.own_version,
            "envelopes": True,
            "public": self._members.is_public(own_key),
            "taken": self._store.cursor(own_key, member),
        }
        if (comparison := self._comparison_with(member)) and self._has_news(request, own_key, comparison.peer, member):
            comparison.wake()
        if request.has("started"):
            # Earlier releases do not say which digests they have.
            await self._digests.resend(member, request.number("digests", MAX_BLOCK) if request.has("digests") else 0)
        holder = member
        if (former := request.key("former")) is not None:
            if not self._parties.is_same_node(former, member):
                return self._enclave.encrypt_message(own_key, member, json.dumps(response).encode(), _RESPONSE)
            holder, response["former"] = former, 1
        if request.has("after"):
            response |= await self._offers(holder, request.number("after", MAX_BLOCK))
        if request.has("fetch"):
            response["bundles"] = self._bundles(holder, request.octet_list("fetch", HASH_BYTES, *PREFIX_SIZES))
        return self._enclave.encrypt_message(own_key, member, json.dumps(response).encode(), _RESPONSE)

    def _has_news(self, request: JsonObject, own_key: bytes, peer: Peer, member: bytes) -> bool:
        """Whether a request is a reason to compare. Only responses are believed, as a request can be replayed."""
        if request.has("offered"):
            return request.number("offered", MAX_BLOCK) != self._store.cursor(own_key, member)
        if request.has("version") and request.number("version", MAX_VERSION) not in (0, self._members.version(member)):
            return True
        return peer.is_away or request.has("started")

    def _check_on(self, peer: Peer) -> None:
        if (comparison := self._comparisons.get(peer.url)) and comparison.has_offers:
            comparison.repeat.set()

    async def _offers(self, member: bytes, after: int) -> dict[str, object]:
        is_indexed = await self._sharing.update_index()
        offers = self._store.offers(member, after, MAX_HASHES)
        return {
            "hashes": _to_base64(payload_hash for _, payload_hash in offers),
            "cursor": offers[-1][0] if offers else after,
            "more": int(len(offers) == MAX_HASHES or not is_indexed),
        }

    def _bundles(self, member: bytes, hashes: Sequence[bytes]) -> list[str]:
        """Returns the bundles for the first hashes."""
        bundles: list[bytes] = []
        size = 0
        for payload_hash in hashes[:_FETCH_BATCH]:
            bundles.append(encode_payloads(map(encode_payload, self._sharing.bundle_for(payload_hash, member))))
            size += len(bundles[-1])
            if size >= _FETCH_BYTES:
                break
        return _to_base64(bundles)

    async def _keep_comparing(self, comparison: _Comparison) -> None:
        backoff = Backoff(_FIRST_RETRY, _MAX_RETRY, spread=True)
        while True:
            comparison.repeat.clear()
            comparison.retry.clear()
            try:
                await self._compare(comparison)
            except Exception as error:  # the node works meanwhile
                comparison.problem = describe(error)
                if comparison.state != "done":
                    comparison.state = "failed"
                log.info("cannot compare payloads with %s: %s", comparison.peer.url, comparison.problem)
                await asyncio.sleep(_FIRST_RETRY / 5)  # a peer can wake this loop at will
                await wait_for_event(comparison.retry, backoff.next())
            else:
                comparison.state, comparison.problem = "done", ""
                backoff.start_over()
                await asyncio.sleep(_MIN_INTERVAL if comparison.has_offers else _MIN_RESEND_INTERVAL)
                await wait_for_event(comparison.repeat, _INTERVAL)

    async def _compare(self, comparison: _Comparison) -> None:
        peer = comparison.peer
        if not peer.answered:
            await self._peers.ask(peer)
        comparison.keys = frozenset(peer.keys)
        try:
            for key in comparison.keys:
                await self._hello(peer, key, has_started=comparison.state != "done")
            comparison.has_offers = bool(comparison.keys)
        except (NoSuchEndpointError, FailedError, WireError):  # other programs fail in various ways
            if any(map(self._parties.protocol, comparison.keys)):
                raise
            comparison.has_offers = False
        if comparison.state == "failed":
            comparison.state = "comparing"
        if comparison.has_offers:
            await self._take_all(comparison)
        else:
            await self._ask_to_resend(comparison)
        if not self._store.recovered_from(peer.url):
            await self._store.mark_recovered_from(peer.url)
        self._update_marker()

    async def _take_all(self, comparison: _Comparison) -> None:
        missing, comparison.missing = list(comparison.missing), set()
        for own_key in (*self._enclave.keys, *self._enclave.former_keys):
            for key in comparison.keys:
                if self._parties.protocol(key) is Protocol.ENVELOPES:
                    missing = [prefix for prefix in missing if self._sharing.find_proven(prefix) is None]
                    await self._fetch(comparison.peer, own_key, key, missing)
                await self._take_offers(comparison.peer, own_key, key)

    async def _ask_to_resend(self, comparison: _Comparison) -> None:
        """Makes a peer without offers resend all payloads. Without an executor, which can use late payloads, this
        happens only once for each store."""
        peer = comparison.peer
        if self._store.recovered_from(peer.url) and not (comparison.needs_resend and self._members.own_version):
            return
        for own_key in self._enclave.keys:
            await self._peers.ask_to_resend(peer, own_key)
        comparison.needs_resend = False

    async def _hello(self, peer: Peer, key: bytes, *, has_started: bool = False) -> None:
        """Learns a member's payload version. With `has_started`, the member sends the digests that are missing here."""
        request: dict[str, object] = {"version": self._members.own_version}
        if has_started:
            request |= {"started": True, "digests": self._store.digests_complete_until(key)}
        try:
            response = await self._request(peer, self._enclave.default_key, key, request, _HELLO_TIMEOUT)
        except NoSuchEndpointError as error:
            if self._parties.protocol(key):
                raise FailedError(error.message) from error
            await self._members.set_version(key, 1)
            raise
        if has_started:
            self._digests.expect_rest(key)
        protocol = Protocol.ENVELOPES if response.flag("envelopes") else Protocol.OFFERS
        await self._members.set_traits(key, protocol, is_public=response.flag("public"))
        await self._members.set_version(key, response.number("version", MAX_VERSION))

    async def _take_offers(self, peer: Peer, own_key: bytes, key: bytes) -> None:
        while True:
            after = self._store.cursor(own_key, key)
            response = await self._request(peer, own_key, key, {"after": after}, _TIMEOUT)
            if own_key in self._enclave.former_keys and not response.has("former"):
                return  # the member has joined later, or runs an earlier release
            hashes = list(dict.fromkeys(response.octet_list("hashes", HASH_BYTES)[:MAX_HASHES]))
            copies = zip(hashes, self._store.starting_with(hashes), strict=True)
            wanted = [name for name, stored in copies if self._sharing.is_wanted(stored.get(name), key)]
            await self._fetch(peer, own_key, key, wanted)
            if (cursor := response.number("cursor", MAX_BLOCK)) != after:
                await self._store.put_cursor(own_key, key, cursor)
            if not response.number("more", 1):
                return

    async def _fetch(self, peer: Peer, own_key: bytes, key: bytes, names: Sequence[bytes]) -> None:
        """Fetches and stores payloads, by their hashes or prefixes."""
        while batch := names[:_FETCH_BATCH]:
            response = await self._request(peer, own_key, key, {"fetch": _to_base64(batch)}, _TIMEOUT)
            if own_key in self._enclave.former_keys and not response.has("former"):
                return
            bundles = response.octet_list("bundles")
            if not 1 <= len(bundles) <= len(batch):
                raise WireError(f"{len(bundles)} payloads in the response to a request for {len(batch)}")
            await asyncio.gather(*(self._accept(peer, key, bundle) for bundle in bundles))
            names = names[len(bundles) :]

    async def _accept(self, peer: Peer, key: bytes, bundle: bytes) -> None:
        """Skips an invalid payload, which must not block the payloads after it."""
        try:
            if payloads := list(map(decode_payload, decode_payloads(bundle))):
                await self._sharing.accept_fetched(payloads, key)
        except (RefusedError, BadRequestError, PayloadNotFoundError, WireError) as error:
            log.warning("%s offers an invalid payload: %s", peer.url, error.message)

    async def _request(
        self, peer: Peer, own_key: bytes, key: bytes, request: dict[str, object], timeout: float
    ) -> JsonObject:
        """Sends an encrypted request. Its random id prevents the replay of an earlier response. The present key
        asks on behalf of a former one."""
        if own_key in self._enclave.former_keys:
            own_key, request = self._enclave.default_key, request | {"former": format_public_key(own_key)}
        request_id = os.urandom(16).hex()
        message = self._enclave.encrypt_message(
            own_key, key, json.dumps(request | {"id": request_id}).encode(), _REQUEST
        )
        answer = await self._peers.request(peer, "compare", message, limit=_MAX_RESPONSE, timeout=timeout)
        sender, body = self._enclave.open_message(answer, _RESPONSE)
        response = json_body(body)
        if sender != key or response.text("id") != request_id:
            raise RefusedError("the response belongs to another request")
        return response

    def _comparison_with(self, key: bytes) -> _Comparison | None:
        peer = self._parties.peer_of(key)
        return self._comparisons.get(peer.url) if peer else None

    def _stop(self, url: str) -> None:
        if task := self._comparisons.pop(url).task:
            task.cancel()

    def _update_marker(self) -> None:
        """Writes the peers that have not answered yet to the file `RECOVER`, or deletes it if there are none."""
        if not self._marker.exists():
            return
        if missing := [url for url in self._parties.peers if not self._store.recovered_from(url)]:
            write_atomic(self._marker, ", ".join(missing).encode(), mode=SECRET_MODE)
        else:
            self._marker.unlink()


def _to_base64(values: Iterable[bytes]) -> list[str]:
    return [base64.b64encode(value).decode() for value in values]
