"""Sends, receives, recovers and resends payloads.

A payload is first stored by the parties' transaction managers, then by this one. Only then does GoQuorum get the
payload hash to put on the chain. With this order, a crash or failure at any step leaves at most encrypted payloads that
no transaction refers to.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from quorumkit.model.tm_keys import format_public_key
from quorumkit.tm.digests import Digests
from quorumkit.tm.enclave import Challenges, Enclave, for_recipient
from quorumkit.tm.errors import (
    BadRequestError,
    OverloadedError,
    PayloadNotFoundError,
    RefusedError,
    StoreError,
    TmError,
    UnprovenError,
)
from quorumkit.tm.peers import Parties, Peer, PeerClient, describe
from quorumkit.tm.store import Store
from quorumkit.tm.wire import (
    HASH_BYTES,
    MAX_ANSWER,
    MAX_HASHES,
    MAX_PAYLOAD,
    EncryptedPayload,
    Labelled,
    PartyInfo,
    PartyList,
    decode_labelled,
    decode_party_list,
    encode_labelled,
    encode_party_list,
    parties_in,
)
from quorumkit.util.files import SECRET_MODE, write_atomic
from quorumkit.util.tasks import Backoff

_PAYLOADS_IN_A_ROW = 100
"""Payloads that are read and decrypted without a pause for other requests, in some 5 ms."""

_FAILS_AS_CODE = 0x80
"""Lowest first byte of the hash of a stored payload. If a signed transaction creates a private contract, geth runs the
hash as public creation code. That must fail, or a public account takes the contract's address. All opcodes from this
byte on fail on an empty stack."""


class ReceivedPayload(NamedTuple):
    """A decrypted payload."""

    payload: bytes
    sender: bytes
    """TM public key."""
    parties: tuple[bytes, ...] = ()
    """Parties of the public transaction that was asked for."""


class TransactionManager:
    """The transaction manager of one node."""

    def __init__(
        self,
        enclave: Enclave,
        store: Store,
        parties: Parties,
        peers: PeerClient,
        always_send_to: Sequence[bytes] = (),
        classic_resend: Collection[bytes] = (),
    ) -> None:
        """`classic_resend` are other nodes' keys whose payloads are resent without a proof of possession."""
        self.enclave = enclave
        self.parties = parties
        self._store = store
        self._peers = peers
        self.always_send_to = tuple(always_send_to)
        self.digests = Digests(enclave, store, peers)
        self.resending = Resending(enclave, store, peers, without_proof=classic_resend)
        self._recovery = Recovery(enclave, store, parties, peers)

    async def begin(self) -> None:
        """Continues what the last stop interrupted. Call it before serving requests. Raises StoreError."""
        await self._recovery.begin()
        self.digests.begin()

    async def close(self) -> None:
        await self.digests.close()
        await self._recovery.close()

    # --- for GoQuorum

    async def send(self, payload: bytes, sender: bytes | None, parties: Iterable[bytes]) -> EncryptedPayload:
        """Sends `payload` to all `parties`; returns when each party and this node have it on disk.

        Raises BadRequestError, UnknownPartyError, PartyUnreachableError (naming the party), StoreError.
        """
        [sealed] = await self.send_many([payload], sender, parties)
        return sealed

    async def send_many(
        self, payloads: Sequence[bytes], sender: bytes | None, parties: Iterable[bytes]
    ) -> list[EncryptedPayload]:
        """Like `send`, for one or more payloads with the same parties. If a party misses one, all have failed."""
        for payload in payloads:
            _check_size(payload)
        sender = sender or self.enclave.default_key
        recipients = self._recipients(sender, parties)
        sealed = [self.enclave.seal(payload, sender, recipients) for payload in payloads]
        await self._push(*sealed)
        # A party may have resent a payload meanwhile, if this node has just started and asked for its payloads.
        await self._store.put(*sealed, is_whole=True)
        return sealed

    async def store_raw(self, payload: bytes, sender: bytes | None) -> bytes:
        """Stores `payload` on this node only, for a transaction that is not signed yet; returns the payload hash.

        Raises BadRequestError, StoreError.
        """
        _check_size(payload)
        sender = sender or self.enclave.default_key
        sealed = self.enclave.seal(payload, sender, [sender])
        while sealed.hash[0] < _FAILS_AS_CODE:
            sealed = self.enclave.seal(payload, sender, [sender])
        await self._store.put(sealed, awaits_parties=True)
        return sealed.hash

    async def send_stored(
        self, payload_hash: bytes, parties: Iterable[bytes], transaction: bytes | None = None
    ) -> EncryptedPayload:
        """Sends a payload from `store_raw` to `parties`, under the same hash.

        With `transaction`, the hash of the public transaction that refers to the payload, also tells the parties who
        all the parties are. Raises PayloadNotFoundError, and the errors of `send`.
        """
        parties = list(parties)
        stored = self._store.get_awaiting_parties(payload_hash)
        if stored is None:
            # The payload is already sent if the client repeats a call whose response was lost.
            sealed = self._store.require(payload_hash)
        else:
            sealed = self.enclave.readdress(stored, self._recipients(stored.sender, parties))
            await self._push(sealed)
        if transaction is not None:
            await self._send_party_list(sealed, parties, transaction)
        if stored is not None:
            await self._store.complete(sealed)
        return sealed

    async def send_labelled(self, payload: Labelled, sender: bytes, party: bytes) -> None:
        """Sends a payload to one party, which finds it by its sender and label. The latest such payload counts.

        Raises the errors of `send`.
        """
        _check_size(payload.content)
        sealed = self.enclave.seal(encode_labelled(payload), sender, [party])
        await self._push(sealed)
        await self._store.put_named(sealed, payload.name(sender), is_whole=True)

    async def _send_party_list(self, payload: EncryptedPayload, parties: Sequence[bytes], transaction: bytes) -> None:
        recipients = self._recipients(payload.sender, parties)
        if not self.enclave.holds(payload.sender) or not {payload.sender, *payload.recipient_keys}.issuperset(
            recipients
        ):
            raise BadRequestError("the payload was sent before, by another node or to other parties: store it again")
        everybody = tuple(sorted({payload.sender, *recipients}))
        content = PartyList(payload.hash, transaction, everybody)
        sealed = self.enclave.seal(encode_party_list(content), payload.sender, recipients)
        await self._push(sealed)
        await self._store.put_named(sealed, content.name, is_whole=True)

    def receive(self, payload_hash: bytes, to: bytes | None = None) -> tuple[bytes, EncryptedPayload]:
        """Returns the payload, decrypted and as stored. Raises PayloadNotFoundError if this node is no party to it."""
        stored = self._store.require(payload_hash)
        return self.enclave.open(stored, to), stored

    async def receive_many(self, names: Sequence[bytes]) -> list[ReceivedPayload | None]:
        """Returns the decrypted payload for each name, or None if this node has no such payload.

        A name is that of a labelled payload, or a payload hash. If the hash of a public transaction follows that, the
        answer includes the transaction's parties, and is None if the payload's sender has not sent them. The list ends
        early when it holds `MAX_ANSWER` bytes, but never empty. Raises StoreError, also for a payload that none of the
        node's keys opens: the caller would otherwise take the node for no party.
        """
        received: list[ReceivedPayload | None] = []
        size = 0
        for first in range(0, len(names), _PAYLOADS_IN_A_ROW):
            some = names[first : first + _PAYLOADS_IN_A_ROW]
            for name, stored in zip(some, self._store.get_many([name[:HASH_BYTES] for name in some]), strict=True):
                found = self._received(name, stored)
                received.append(found)
                size += len(found.payload) if found else 0
                if size >= MAX_ANSWER:
                    return received
            await asyncio.sleep(0)  # let other requests run
        return received

    def _received(self, name: bytes, stored: EncryptedPayload | None) -> ReceivedPayload | None:
        if stored is None:
            return self._labelled(name)
        content = self._open_stored(stored)
        if len(name) == HASH_BYTES:
            return ReceivedPayload(content, self._sender(stored, content))
        for each in self._store.named(name):
            parties = self._open_stored(each)
            found = decode_party_list(parties)
            sender = self._sender(stored, parties)
            if found is not None and sender == self._sender(each, parties):
                return ReceivedPayload(content, sender, found.parties)
        return None

    def _labelled(self, name: bytes) -> ReceivedPayload | None:
        if len(name) == HASH_BYTES:
            return None
        for stored in self._store.named(name):
            found = decode_labelled(self._open_stored(stored))
            if found is not None:
                return ReceivedPayload(found.content, stored.sender)
        return None

    def _sender(self, stored: EncryptedPayload, content: bytes) -> bytes:
        """Returns the payload's first sender, also if another party has resent it in the sender's place.

        `content` names the parties.
        """

        def candidates() -> Iterator[bytes]:
            yield stored.sender
            yield from parties_in(content)

        return self.enclave.named_sender(stored, candidates()) or stored.sender

    def _open_stored(self, stored: EncryptedPayload) -> bytes:
        try:
            return self.enclave.open(stored)
        except PayloadNotFoundError as error:
            raise StoreError(
                f"the payload {stored.hash.hex()} is stored, but no key in tm.conf opens it",
                hint="list the key pair that it was sent to in tm.conf: publickeys, privatekeys",
            ) from error

    def arrivals(self, after: int | None) -> tuple[int, list[bytes]]:
        """Returns the hashes of the next payloads that were stored after a cursor, and the new cursor.

        Includes payloads that came late, after their transaction: from recovery, or withheld by their sender. Without
        `after`, returns the present cursor and no hashes. Raises StoreError.
        """
        if after is None:
            return self._store.last_payload(), []
        found = self._store.hashes_after(after, MAX_HASHES)
        return found[-1][0] if found else after, [payload_hash for _, payload_hash in found]

    def receive_raw(self, payload_hash: bytes) -> tuple[bytes, EncryptedPayload]:
        """Like `receive`, for a payload from `store_raw`, sent or not."""
        stored = self._store.get_awaiting_parties(payload_hash) or self._store.require(payload_hash)
        return self.enclave.open(stored), stored

    def is_sender(self, payload_hash: bytes) -> bool:
        """Whether this node sent the payload. Raises PayloadNotFoundError."""
        return self.enclave.holds(self._store.require(payload_hash).sender)

    def participants(self, payload_hash: bytes) -> tuple[bytes, ...]:
        """Returns the sender and all parties if this node is the sender, otherwise this node and the sender.

        Raises PayloadNotFoundError.
        """
        stored = self._store.require(payload_hash)
        return tuple(dict.fromkeys((*stored.recipient_keys, stored.sender)))

    def managed(self, payload: EncryptedPayload) -> tuple[bytes, ...]:
        """Returns the keys of this node that are the payload's sender or parties."""
        return tuple(key for key in self.enclave.keys if key == payload.sender or key in payload.recipient_keys)

    # --- for peers

    async def take(self, payload: EncryptedPayload) -> bytes:
        """Stores a payload that a member pushed to this node, and returns its hash.

        Raises BadRequestError, PayloadNotFoundError (not addressed to this node), RefusedError (the sender is no
        member, or sends a copy of another member's payload as its own), OverloadedError (some members' keys are still
        unknown), StoreError.
        """
        if len(payload.recipient_boxes) != 1:
            raise BadRequestError("a payload is pushed with the box of one recipient")
        content, addressee = self.enclave.open_pushed(payload)
        other = addressee if self.enclave.holds(payload.sender) else payload.sender
        if not self.enclave.holds(other):
            await self._peers.require_member(other)
        if not payload.recipient_keys:
            # Constellation omits the recipient keys. With the key, the payload can be resent to a sender that lost it.
            payload = replace(payload, recipient_keys=(addressee,))
        sender = self.enclave.named_sender(payload, self.parties.keys())
        if sender not in (None, payload.sender):
            raise RefusedError(f"{format_public_key(payload.sender)} did not seal this payload first")
        if party_list := decode_party_list(content):
            await self._store.put_named(payload, party_list.name)
        elif labelled := decode_labelled(content):
            await self._store.put_named(payload, labelled.name(payload.sender))
        else:
            await self._store.put(payload)
        return payload.hash

    def meet(self, info: PartyInfo) -> PartyInfo:
        """Answers a peer's party information with this node's.

        The peer's information is not trusted. It only triggers a request to the URL that the peer claims.
        """
        self._peers.hint(info.url)
        return self.parties.info()

    # --- for itself

    async def run(self) -> None:
        """Keeps the members' keys up to date, until cancelled."""
        await self._peers.keep_asking(self._recovery.recover_from)

    def relist(self, other_nodes: Iterable[str], other_keys: Mapping[bytes, str]) -> None:
        """Replaces the list of the other transaction managers and their keys."""
        self.parties.relist(other_nodes, other_keys)
        self._peers.listed_anew()
        self._recovery.tell()

    def _recipients(self, sender: bytes, parties: Iterable[bytes]) -> list[bytes]:
        """Returns each party once, without the sender; the sender alone if there is no other party."""
        recipients = dict.fromkeys((*parties, *self.always_send_to))
        recipients.pop(sender, None)
        return list(recipients) or [sender]

    async def _push(self, *sealed: EncryptedPayload) -> None:
        """Pushes payloads with the same parties to all of them concurrently; waits for all, then raises one error with
        every failure."""
        others = [key for key in sealed[0].recipient_keys if not self.enclave.holds(key)]
        outcomes = await asyncio.gather(*(self._peers.push(sealed, key) for key in others), return_exceptions=True)
        failures = [outcome for outcome in outcomes if outcome is not None]
        for failure in failures:
            if not isinstance(failure, TmError):
                raise failure
        if failures:
            first = failures[0]
            assert isinstance(first, TmError)
            raise type(first)("; ".join(describe(failure) for failure in failures), hint=first.hint)


def _check_size(payload: bytes) -> None:
    if len(payload) > MAX_PAYLOAD:
        raise BadRequestError(f"the payload has {len(payload)} bytes; {MAX_PAYLOAD} can be sent")


# Recovery: each peer resends its payloads for this node once if the store is new or was restored from a backup.


_RECOVERY_FIRST_PAUSE = 1.0
_RECOVERY_LAST_PAUSE = 60.0
"""Seconds between attempts to make a peer resend its payloads."""

RECOVER = "recover"
"""Name of a file beside the store. Create it when you restore an old store, so that all peers are asked again.

The file lists the peers that have not resent their payloads yet, and is deleted once all have.
"""

log = logging.getLogger(__name__)


class Recovery:
    """Gets this node's payloads back from the other members."""

    def __init__(self, enclave: Enclave, store: Store, parties: Parties, peers: PeerClient) -> None:
        self._enclave = enclave
        self._store = store
        self._parties = parties
        self._peers = peers
        self._asked = store.path.with_name(RECOVER)
        self._under_way: dict[str, asyncio.Task[None]] = {}

    async def close(self) -> None:
        for task in list(self._under_way.values()):
            task.cancel()

    async def begin(self) -> None:
        """Starts the recovery from all peers anew if the file `RECOVER` exists. Raises StoreError."""
        if self._asked.exists():
            await self._store.forget_recovery()
            self.tell()

    def tell(self) -> None:
        """Writes the peers that have not resent yet to the file `RECOVER`, or deletes it if there are none."""
        if not self._asked.exists():
            return
        if left := [url for url in self._parties.peers if not self._store.recovered_from(url)]:
            write_atomic(self._asked, ", ".join(left).encode(), mode=SECRET_MODE)
        else:
            self._asked.unlink()

    def recover_from(self, peer: Peer) -> None:
        """Makes a peer resend all payloads for this node, unless it has done so before; retries until it succeeds."""
        if peer.url in self._under_way:
            return
        task = asyncio.create_task(self._recover(peer))
        self._under_way[peer.url] = task
        task.add_done_callback(lambda _: self._under_way.pop(peer.url, None))

    async def _recover(self, peer: Peer) -> None:
        backoff = Backoff(_RECOVERY_FIRST_PAUSE, _RECOVERY_LAST_PAUSE)
        while True:
            try:
                if not self._store.recovered_from(peer.url):
                    for key in self._enclave.keys:
                        await self._peers.ask_to_resend(peer, key, self._enclave)
                    await self._store.mark_recovered_from(peer.url)
                self.tell()
                return
            except Exception as error:
                # Retry after any error; the node works meanwhile.
                log.info("%s has not resent yet what it has for this node: %s", peer.url, describe(error))
            await asyncio.sleep(backoff.next())


# Resends payloads to members that have lost them. A member must prove that it holds the key.


_RESENDS_AT_ONCE = 50
_RESENT_BYTES_AT_ONCE = 4 * 1024 * 1024
"""Limits of concurrent pushes to one party that has asked for all its payloads."""


class Resending:
    """Resends this node's payloads to the members they belong to."""

    def __init__(
        self, enclave: Enclave, store: Store, peers: PeerClient, *, without_proof: Collection[bytes] = ()
    ) -> None:
        """`without_proof` are other nodes' keys whose payloads are resent without a proof of possession."""
        self.challenges = Challenges(enclave)
        self._enclave = enclave
        self._store = store
        self._peers = peers
        self._without_proof = frozenset(without_proof)
        self._resending: set[bytes] = set()

    def require_holder(self, key: bytes, body: bytes, authorization: str) -> None:
        """Raises UnprovenError unless `authorization` proves that the sender of `body` holds `key`, or tm.conf requires
        no proof for that key.

        Call it before any lookup. Payload hashes are on the chain and TM public keys are no secret, so anyone who
        learns whether a payload is stored here learns who deals with whom.
        """
        if key in self._without_proof or self.challenges.answered_by(key, body, authorization):
            return
        raise UnprovenError(
            f"prove that you hold {format_public_key(key)}: its payloads are resent to nobody else",
        )

    async def resend_one(self, payload_hash: bytes, key: bytes) -> EncryptedPayload:
        """Returns the part of a payload that may be sent to the holder of `key`.

        Raises RefusedError (no member holds the key, or no longer), OverloadedError (some members' keys are still
        unknown), and the same PayloadNotFoundError for every other reason.
        """
        await self._peers.require_member(key)
        part = self._part_for(self._store.require(payload_hash), key)
        if part is None:
            raise PayloadNotFoundError("no such payload for this key")
        return part

    async def resend_all(self, key: bytes) -> int:
        """Pushes all payloads for `key` to the transaction manager that holds it; returns their number.

        Raises RefusedError (no member holds the key), OverloadedError (some members' keys are still unknown, or a
        resend for this key is already running), PartyUnreachableError, StoreError.
        """
        await self._peers.require_member(key)
        if key in self._resending:
            raise OverloadedError(f"payloads are being resent to {format_public_key(key)} already")
        self._resending.add(key)
        count = 0
        size = 0
        under_way: list[asyncio.Task[None]] = []
        try:
            for stored in self._store.all():
                part = self._part_for(stored, key)
                if part is None:
                    await asyncio.sleep(0)  # let other requests run while a large store is read
                    continue
                under_way.append(asyncio.create_task(self._peers.push_again(part, part.recipient_keys[0], key)))
                count += 1
                size += len(part.cipher_text)
                if len(under_way) >= _RESENDS_AT_ONCE or size >= _RESENT_BYTES_AT_ONCE:
                    await asyncio.gather(*under_way)
                    under_way, size = [], 0
            await asyncio.gather(*under_way)
        finally:
            for task in under_way:
                task.cancel()
            self._resending.discard(key)
        return count

    def _part_for(self, stored: EncryptedPayload, key: bytes) -> EncryptedPayload | None:
        if stored.sender == key and not self._enclave.holds(key):
            return stored
        return for_recipient(stored, key) or self._from_another_party(stored, key)

    def _from_another_party(self, stored: EncryptedPayload, key: bytes) -> EncryptedPayload | None:
        """Returns a payload for `key` from this node if the payload's sender has left the network.

        Only the first remaining party does this, so that all that belongs to one transaction has the same sender.
        """
        if self._enclave.holds(stored.sender) or not self._peers.has_left(stored.sender):
            return None
        try:
            parties = parties_in(self._enclave.open(stored))
            if not parties:
                lists = self._store.party_lists_of(stored.hash)
                parties = frozenset[bytes]().union(*(parties_in(self._enclave.open(each)) for each in lists))
        except PayloadNotFoundError:  # the key pair it was sent to is not in tm.conf any more
            return None
        left = [each for each in sorted(parties - {key}) if self._enclave.holds(each) or not self._peers.has_left(each)]
        if key not in parties or not left or not self._enclave.holds(left[0]):
            return None
        return self._enclave.readdress(stored, [key], sender=left[0])
