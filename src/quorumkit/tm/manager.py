"""Sends and receives payloads.

A payload is first stored by the parties' transaction managers, then by this one. Only then does GoQuorum get the
payload hash to put on the chain. With this order, a crash or failure at any step leaves at most encrypted payloads that
no transaction refers to.
"""

from __future__ import annotations

import asyncio
import time
import weakref
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

from quorumkit.tm.backlog import Backlog
from quorumkit.tm.content import (
    SIGNED,
    Labelled,
    PartyList,
    encode_labelled,
    encode_party_list,
    parse_content,
    split_signature,
)
from quorumkit.tm.delivery import Delivery
from quorumkit.tm.digests import Digests
from quorumkit.tm.enclave import Enclave
from quorumkit.tm.errors import BadRequestError, PayloadNotFoundError, StoreError
from quorumkit.tm.members import Members
from quorumkit.tm.messages import Messages
from quorumkit.tm.parties import Parties, Protocol
from quorumkit.tm.peers import PeerClient
from quorumkit.tm.recovery import Recovery
from quorumkit.tm.resending import Resending
from quorumkit.tm.sharing import Opened, Sharing
from quorumkit.tm.store import Store
from quorumkit.tm.wire import HASH_BYTES, MAX_ANSWER, MAX_HASHES, MAX_PAYLOAD, PREFIX_BYTES, EncryptedPayload, PartyInfo

_READ_BATCH = 100
"""Payloads that are read and decrypted without a pause for other requests, in some 5 ms."""

_MIN_FIRST_BYTE = 0x80
"""Lowest first byte of the hash of a stored payload. If a signed transaction creates a private contract, geth runs the
hash as public creation code. That must fail, or a public account takes the contract's address. All opcodes from this
byte on fail on an empty stack."""


class ReceivedPayload(NamedTuple):
    """A decrypted payload."""

    payload: bytes
    sender: bytes
    """TM public key."""
    parties: tuple[bytes, ...] = ()
    """Parties of the public transaction that was asked for, or of a proven payload."""
    terms: bytes = b""
    """Terms of that transaction; see `PartyList`."""
    is_proven: bool = False
    is_signed: bool = False
    """Whether the sender has signed the list of parties. Any member can hand a node an unsigned one as its own."""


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
        self.members = Members(parties, store)
        self._sharing = Sharing(enclave, store, parties, peers)
        self.resending = Resending(enclave, store, self._sharing, peers, without_proof=classic_resend)
        self.recovery = Recovery(enclave, store, self._sharing, parties, peers, self.members, self.digests)
        self.backlog = Backlog(store, parties, self.recovery)
        self.messages = Messages(enclave, parties, peers)
        self._delivery = Delivery(enclave, peers, self.members, self.backlog)
        self._classic_resend = classic_resend
        self._sending: weakref.WeakValueDictionary[bytes, asyncio.Lock] = weakref.WeakValueDictionary()

    async def begin(self) -> None:
        """Continues what the last stop interrupted. Call it before serving requests. Raises StoreError."""
        await self.recovery.begin()
        for key in self._classic_resend:  # another program may have taken the place of one of ours
            await self.members.set_traits(key, Protocol.UNKNOWN)
        self.digests.begin()
        self.backlog.resume()

    async def close(self) -> None:
        await self._delivery.close()
        await self.backlog.close()
        await self.digests.close()
        await self.recovery.close()

    # --- for GoQuorum

    async def send(self, payload: bytes, sender: bytes | None, parties: Iterable[bytes]) -> EncryptedPayload:
        """Sends `payload` to all `parties`; returns when each party and this node have it on disk.

        Raises BadRequestError, UnknownPartyError, PartyUnreachableError (naming the party), StoreError.
        """
        [encrypted] = await self._send([payload], sender or self.enclave.default_key, parties)
        return encrypted

    async def send_many(
        self, payloads: Sequence[bytes], sender: bytes | None, parties: Iterable[bytes], *, tagged: bool = False
    ) -> list[EncryptedPayload]:
        """Like `send`, for the executor's payloads with the same parties. See `delivery` for `tagged`."""
        sender = sender or self.enclave.default_key
        return await self._send([self._signed(payload, sender) for payload in payloads], sender, parties, tagged=tagged)

    async def _send(
        self, payloads: Sequence[bytes], sender: bytes, parties: Iterable[bytes], *, tagged: bool = False
    ) -> list[EncryptedPayload]:
        for payload in payloads:
            _check_size(payload)
        recipients = self._recipients(sender, parties)
        encrypted = [self.enclave.encrypt(payload, sender, recipients) for payload in payloads]
        async with self._delivery.pushed(*encrypted, tagged=tagged):
            # A party may have resent a payload meanwhile, if this node has just started and asked for its payloads.
            await self._store.put(*encrypted, is_whole=True)
        return encrypted

    async def store_raw(self, payload: bytes, sender: bytes | None) -> bytes:
        """Stores `payload` on this node only, for a transaction that is not signed yet; returns the payload hash.

        Raises BadRequestError, StoreError.
        """
        _check_size(payload)
        sender = sender or self.enclave.default_key
        self._require_present(sender)
        encrypted = self.enclave.encrypt(payload, sender, [sender])
        while encrypted.hash[0] < _MIN_FIRST_BYTE:
            encrypted = self.enclave.encrypt(payload, sender, [sender])
        await self._store.put(encrypted, awaits_parties=True)
        return encrypted.hash

    async def send_stored(
        self,
        payload_hash: bytes,
        parties: Iterable[bytes],
        transaction: bytes | None = None,
        terms: bytes = b"",
        *,
        tagged: bool = False,
    ) -> EncryptedPayload:
        """Sends a payload from `store_raw` to `parties`, under the same hash.

        With `transaction`, the hash of the public transaction that refers to the payload, also sends the list of all
        parties, and the terms. The first list that all its parties have accepted is final; repeating the call with that
        list is harmless. Raises PayloadNotFoundError, and the errors of `send`.
        """
        async with self._sending.setdefault(payload_hash, asyncio.Lock()):
            unsent = self._store.get_awaiting_parties(payload_hash)
            encrypted = unsent or self._store.require(payload_hash)
            sender = encrypted.sender
            if not self.enclave.holds(sender):
                raise BadRequestError("another node has sent this payload: store it again")
            self._require_present(sender)
            recipients = self._recipients(sender, parties)
            everybody = frozenset((sender, *recipients))
            final = self._final_parties(encrypted, is_sent=unsent is None)
            if final not in (None, everybody):
                raise BadRequestError(
                    f"this payload was sent before, and its parties are {self._describe(final or ())}: "
                    "store it again to send it to other parties"
                )
            if unsent is not None:
                encrypted = self.enclave.readdress(unsent, recipients)
                async with self._delivery.pushed(encrypted, tagged=tagged):
                    await self._store.complete(encrypted)
            if transaction is not None:
                content = PartyList(payload_hash, transaction, tuple(sorted(everybody)), terms)
                await self._send_party_list(content, encrypted, recipients, tagged=tagged)
            return encrypted

    async def _send_party_list(
        self, content: PartyList, payload: EncryptedPayload, recipients: list[bytes], *, tagged: bool
    ) -> None:
        """Stores the list before it is pushed, so that every attempt pushes the same list with the same terms."""
        for each in self._sharing.party_lists(payload):
            if each.content.party_list and each.content.party_list.name == content.name:
                encrypted = self.enclave.readdress(each.encrypted, recipients, sender=payload.sender)
                break
        else:
            signed = self._signed(encode_party_list(content), payload.sender)
            encrypted = self.enclave.encrypt(signed, payload.sender, recipients)
            await self._store.put_named(encrypted, content.name, is_whole=True)
        async with self._delivery.pushed(encrypted, tagged=tagged):
            pass

    async def send_labelled(self, label: bytes, payload: bytes, sender: bytes, parties: Sequence[bytes]) -> None:
        """Sends a payload that its parties find by its sender and label. The latest such payload counts.

        Raises the errors of `send`.
        """
        _check_size(payload)
        content = Labelled(label, payload)
        if len(parties) > 1:
            content = Labelled(label, payload, tuple(sorted({sender, *parties})), time.time_ns() // 1000)
        encrypted = self.enclave.encrypt(self._signed(encode_labelled(content), sender), sender, parties)
        async with self._delivery.pushed(encrypted):
            await self._store.put_named(encrypted, content.name(sender), is_whole=True)

    def _require_present(self, sender: bytes) -> None:
        if sender in self.enclave.former_keys:
            raise BadRequestError("this node has replaced the sender's key: store the payload with the present key")

    def _signed(self, content: bytes, sender: bytes) -> bytes:
        """Adds the sender's signature to content that needs it."""
        if not parse_content(content).needs_signature:
            return content
        return SIGNED + self.enclave.sign(sender, SIGNED + content) + content

    def recipients(self, payload_hash: bytes) -> frozenset[bytes] | None:
        """Returns all parties of a payload, the sender included; None if it is unknown or not sent yet."""
        stored = self._find(payload_hash)
        if stored is None:
            return None
        return self._final_parties(stored, is_sent=self._store.get_awaiting_parties(payload_hash) is None)

    def _final_parties(self, stored: EncryptedPayload, *, is_sent: bool) -> frozenset[bytes] | None:
        """A store from an old backup may have a payload's list of parties, and not know that the payload was sent."""
        if lists := self._sharing.party_lists(stored):
            return lists[0].content.parties
        if not is_sent:
            return None
        return self._sharing.open(stored).content.parties or frozenset(self.participants(stored.hash))

    def _find(self, name: bytes) -> EncryptedPayload | None:
        """Returns the payload for the data of a marker: a hash, or a prefix and a tag."""
        if stored := self._store.get(name):
            return stored
        proven = self._sharing.find_proven(name[:PREFIX_BYTES])
        return proven.encrypted if proven else None

    def _require(self, name: bytes) -> EncryptedPayload:
        if stored := self._find(name):
            return stored
        raise PayloadNotFoundError("no such payload")

    def _describe(self, keys: Iterable[bytes]) -> str:
        return ", ".join(sorted(map(self.parties.describe, keys)))

    def receive(self, payload_hash: bytes, to: bytes | None = None) -> tuple[bytes, EncryptedPayload]:
        """Returns the payload, decrypted and as stored. Raises PayloadNotFoundError if this node is no party to it."""
        stored = self._require(payload_hash)
        return split_signature(self.enclave.open(stored, to))[1], stored

    async def receive_many(self, names: Sequence[bytes]) -> list[ReceivedPayload | None]:
        """Returns the decrypted payload for each name, or None if this node has no such payload.

        A name is that of a labelled payload, or a payload hash. If the hash of a public transaction follows that, the
        answer includes the transaction's parties, and is None if the payload's sender has not sent them. The list ends
        early when it holds `MAX_ANSWER` bytes, but never empty. Raises StoreError, also for a payload that none of the
        node's keys opens: the caller would otherwise take the node for no party.

        A proven payload is also found by a prefix of its hash, and by the data of a tagged marker.
        """
        received: list[ReceivedPayload | None] = []
        size = 0
        for first in range(0, len(names), _READ_BATCH):
            some = names[first : first + _READ_BATCH]
            candidates = self._store.starting_with([name[:PREFIX_BYTES] for name in some])
            for name, stored in zip(some, candidates, strict=True):
                found = self._received(name, stored)
                received.append(found)
                size += len(found.payload) if found else 0
                if size >= MAX_ANSWER:
                    return received
            await asyncio.sleep(0)  # let other requests run
        return received

    def _received(self, name: bytes, candidates: Mapping[bytes, EncryptedPayload]) -> ReceivedPayload | None:
        if len(name) > HASH_BYTES:
            stored = candidates.get(name[:HASH_BYTES])
            return self._with_party_list(name, stored) if stored else self._labelled(name)
        for payload_hash, stored in candidates.items():
            opened = self._open_stored(stored)
            if self._sharing.is_proven(opened):
                return ReceivedPayload(
                    opened.content.body, opened.origin, tuple(opened.content.parties), is_proven=True
                )
            if payload_hash == name:
                return ReceivedPayload(opened.content.body, opened.origin)
        return None

    def _with_party_list(self, name: bytes, stored: EncryptedPayload) -> ReceivedPayload | None:
        body = self._open_stored(stored).content.body
        for each in map(self._open_stored, self._store.named(name)):
            found = each.content.party_list
            sender = self.enclave.named_sender(stored, (stored.sender, *each.content.parties)) or stored.sender
            if found is not None and sender == each.origin:
                return ReceivedPayload(body, sender, found.parties, found.terms, is_signed=each.is_signed())
        return None

    def _labelled(self, name: bytes) -> ReceivedPayload | None:
        latest: tuple[Labelled, bytes] | None = None
        for opened in map(self._open_stored, self._store.named(name)):
            found = opened.content.labelled
            if found is not None and (latest is None or found.issued > latest[0].issued):
                latest = found, opened.origin
                if not found.issued:
                    break
        return latest and ReceivedPayload(latest[0].content, latest[1])

    def _open_stored(self, stored: EncryptedPayload) -> Opened:
        try:
            return self._sharing.open(stored)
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
        if after > self._store.last_payload():  # the store was lost, and its clock may have been set back
            after = 0
        found = self._store.hashes_after(after, MAX_HASHES)
        return found[-1][0] if found else after, [payload_hash for _, payload_hash in found]

    def receive_raw(self, payload_hash: bytes) -> tuple[bytes, EncryptedPayload]:
        """Like `receive`, for a payload from `store_raw`, sent or not."""
        stored = self._store.get_awaiting_parties(payload_hash) or self._store.require(payload_hash)
        return self.enclave.open(stored), stored

    def is_sender(self, payload_hash: bytes) -> bool:
        """Whether this node sent the payload. Raises PayloadNotFoundError."""
        return self.enclave.holds(self._require(payload_hash).sender)

    def participants(self, payload_hash: bytes) -> tuple[bytes, ...]:
        """Returns the sender and all parties if this node is the sender, otherwise this node and the sender.

        Raises PayloadNotFoundError.
        """
        stored = self._require(payload_hash)
        holders = sorted(self._store.holders(payload_hash)) if self.enclave.holds(stored.sender) else ()
        return tuple(dict.fromkeys((*stored.recipient_keys, *holders, stored.sender)))

    def managed(self, payload: EncryptedPayload) -> tuple[bytes, ...]:
        """Returns the keys of this node that are the payload's sender or parties."""
        return tuple(key for key in self.enclave.keys if key == payload.sender or key in payload.recipient_keys)

    # --- for peers

    async def accept(self, payload: EncryptedPayload) -> bytes:
        """Stores a payload that a member pushed, and returns its hash. Raises the errors of `Sharing.accept`."""
        await self._sharing.accept(payload)
        return payload.hash

    def exchange_party_info(self, info: PartyInfo) -> PartyInfo:
        """Answers a peer's party information with this node's.

        The peer's information is not trusted. It only triggers a request to the URL that the peer claims.
        """
        self._peers.hint(info.url)
        return self.parties.info()

    # --- members

    async def run(self) -> None:
        """Keeps the members' keys up to date and compares payloads with the members, until cancelled."""
        self.recovery.update_peers()
        await self._peers.keep_asking(self.recovery.retry)

    def relist(self, other_nodes: Iterable[str], other_keys: Mapping[bytes, str]) -> None:
        """Replaces the list of the other transaction managers and their keys."""
        self.parties.relist(other_nodes, other_keys)
        self._peers.members_changed()
        self.recovery.update_peers()
        self.backlog.resume()

    def _recipients(self, sender: bytes, parties: Iterable[bytes]) -> list[bytes]:
        """Returns each party once, without the sender; the sender alone if there is no other party."""
        recipients = dict.fromkeys((*parties, *self.always_send_to))
        recipients.pop(sender, None)
        return list(recipients) or [sender]


def _check_size(payload: bytes) -> None:
    if len(payload) > MAX_PAYLOAD:
        raise BadRequestError(f"the payload has {len(payload)} bytes; {MAX_PAYLOAD} can be sent")
