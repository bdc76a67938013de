"""Decides which member may have a stored payload, and which payloads this node accepts from a member.

A payload reaches a node in three ways: from its sender; back to its sender from a recipient; or *relayed* from one
party to another. A box always proves which member handed the payload over. The payload's nonce names its *origin*, the
member that encrypted it first, and the content names the parties.

A bare payload names no parties. It is relayed only together with a list of parties. Anybody can write such a list, as
payload hashes are public, so a list counts only if it came from a member that had the payload.

A key that a node has replaced may be stolen, so a box from or to such a key proves nothing by itself. It counts only in
the answer to this node's own request, from the node at the box's other end.

A *proven* payload has version 4 or more and its origin's signature, and names both the origin and this node as parties.
None of this depends on the box, so a payload that is proven for one party is proven for all, and a node takes it from
any member that it asks. Only such a payload is found by a prefix of its hash.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from quorumkit.tm.content import SIGNED, Content, parse_content
from quorumkit.tm.enclave import Enclave, for_recipient
from quorumkit.tm.errors import BadRequestError, PayloadNotFoundError, RefusedError
from quorumkit.tm.parties import Parties
from quorumkit.tm.peers import PeerClient
from quorumkit.tm.signatures import is_signed_by
from quorumkit.tm.store import Store
from quorumkit.tm.wire import HASH_BYTES, MAX_BODY, EncryptedPayload

_INDEXED = "indexed"
"""Setting in the store: number of the last payload whose parties are in the index."""
_INDEX_BATCH = 2000
"""Payloads that one call of `update_index` reads."""
_YIELD_EVERY = 50
"""Payloads that are decrypted without a pause for other requests."""


@dataclass(frozen=True)
class Opened:
    """A payload with its decrypted content."""

    encrypted: EncryptedPayload
    content: Content
    own_key: bytes
    """The key of this node that opens the payload."""
    named_origin: bytes | None
    """The origin, if the nonce names the payload's sender or one of its parties."""

    @property
    def origin(self) -> bytes:
        return self.named_origin or self.encrypted.sender

    @property
    def holders(self) -> frozenset[bytes]:
        """The keys at both ends of this copy's boxes."""
        return frozenset((self.encrypted.sender, *self.encrypted.recipient_keys))

    def is_signed(self) -> bool:
        """Whether the content has its origin's signature."""
        return is_signed_by(self.origin, SIGNED + self.content.body, self.content.signature)


class Sharing:
    """Applies these rules to the store. All methods can raise StoreError."""

    def __init__(self, enclave: Enclave, store: Store, parties: Parties, peers: PeerClient) -> None:
        self._enclave = enclave
        self._store = store
        self._parties = parties
        self._peers = peers
        self._indexing = asyncio.Lock()

    def open(self, encrypted: EncryptedPayload, origins: Iterable[bytes] = ()) -> Opened:
        """Decrypts a payload. `origins` are further keys that may have encrypted it. Raises PayloadNotFoundError."""
        plain, recipient, origin_among = self._enclave.open_with_origin(encrypted)
        content = parse_content(plain)
        own_key = encrypted.sender if self._enclave.holds(encrypted.sender) else recipient
        # Constellation omits the recipient keys. With the key, the payload can go back to a sender that lost it.
        encrypted = encrypted if encrypted.recipient_keys else replace(encrypted, recipient_keys=(recipient,))
        return Opened(encrypted, content, own_key, origin_among((encrypted.sender, *content.parties, *origins)))

    def is_proven(self, opened: Opened) -> bool:
        content = opened.content
        return (
            content.is_provable
            and opened.named_origin in content.parties
            and any(map(self._enclave.holds, content.parties))
            and opened.is_signed()
        )

    def find_proven(self, prefix: bytes) -> Opened | None:
        """Returns the proven payload whose hash starts with a prefix."""
        [found] = self._store.starting_with([prefix])
        return next(filter(self.is_proven, filter(None, map(self._open_stored, found.values()))), None)

    def party_lists(self, payload: EncryptedPayload) -> list[Opened]:
        """Returns the lists of parties that a bare payload's origin has written, the latest first."""
        lists = map(self.open, self._store.party_lists_of(payload.hash))
        return [each for each in lists if each.content.party_list and self._is_list_of(each, payload)]

    # --- receiving

    async def accept(self, payload: EncryptedPayload) -> None:
        """Stores a payload that a member has pushed.

        Raises BadRequestError, PayloadNotFoundError (not addressed to this node), RefusedError (the member may not hand
        the payload over), OverloadedError (some members' keys are still unknown).
        """
        opened = self._open_received(payload)
        await self._check(opened)
        self._check_party_list(opened)
        await self._put(opened)

    async def accept_fetched(self, bundle: Sequence[EncryptedPayload], source: bytes) -> None:
        """Stores the result of `bundle_for` at the member `source`. Raises the errors of `accept`."""
        first = self._open_received(bundle[0])
        if self.is_proven(first):
            await self._put_proven(first.encrypted)
            return
        await self._check(first, source)
        party_list = first.content.party_list
        if party_list is None:
            await self._put(first)
            return
        if len(bundle) != 2 or bundle[1].hash != party_list.payload_hash:
            raise RefusedError("a list of parties came without its payload")
        bare = self.open(_checked(bundle[1]), [first.origin])
        if bare.origin != first.origin or bare.holders != first.holders or not bare.content.is_bare:
            raise RefusedError("a list of parties does not belong to its payload")
        await self._store.put_with_holder(bare.encrypted, self._other_end(bare))
        await self._put(first)

    def is_wanted(self, stored: EncryptedPayload | None, member: bytes) -> bool:
        """Whether to fetch a payload that a member offers. `stored` is this node's copy.

        The sender of a bare payload fetches it from each recipient, as it has no other record of the recipients.
        """
        if stored is None:
            return True
        if not self._enclave.holds(stored.sender) or member in stored.recipient_keys:
            return False
        return member not in self._store.holders(stored.hash) and self.open(stored).content.is_bare

    def _open_received(self, payload: EncryptedPayload) -> Opened:
        return self.open(_checked(payload), self._parties.keys())

    def _check_party_list(self, opened: Opened) -> None:
        """Refuses a list of parties that would replace or hide what this node has under the same name."""
        if (party_list := opened.content.party_list) is None or self._store.get(opened.encrypted.hash):
            return
        bare = self._open_stored(self._store.get(party_list.payload_hash), [opened.origin])
        others = filter(None, map(self._open_stored, self._store.named(party_list.name)))
        if (bare and not self._may_relay(opened, bare)) or any(each.content.labelled for each in others):
            name = self._parties.describe(self._other_end(opened))
            raise RefusedError(f"{name} sends a list of parties for a payload that is not its own")

    async def _check(self, opened: Opened, source: bytes | None = None) -> None:
        """`source` is the member that this node has fetched the payload from."""
        member, content = self._other_end(opened), opened.content
        if source is None or not self._parties.is_same_node(member, source):
            if not opened.holders.isdisjoint(self._enclave.former_keys):
                raise RefusedError("the payload is for a key that this node has replaced")
            if not self._enclave.holds(member):
                await self._peers.require_member(member)
        if member == opened.origin:
            return
        name = self._parties.describe(member)
        if not content.parties and opened.origin != opened.encrypted.sender:
            raise RefusedError(f"{name} did not encrypt this payload first")
        if content.parties and not content.parties.issuperset((member, opened.origin, opened.own_key)):
            raise RefusedError(f"{name} passes on a payload of other parties")
        if content.needs_signature and not opened.is_signed():
            raise RefusedError(f"{name} passes on a payload without its sender's signature")

    async def _put_proven(self, payload: EncryptedPayload) -> None:
        """Replaces a copy that is not proven, as the hash covers neither the key nor the nonce."""
        replaces = self._store.get(payload.hash) is not None and self.find_proven(payload.hash) is None
        await self._store.put(payload, is_whole=replaces)

    async def _put(self, opened: Opened) -> None:
        content = opened.content
        if content.party_list:
            await self._store.put_named(opened.encrypted, content.party_list.name)
        elif content.labelled:
            await self._store.put_named(opened.encrypted, content.labelled.name(opened.origin))
        elif content.is_bare and self._enclave.holds(opened.encrypted.sender):
            await self._store.put_with_holder(opened.encrypted, self._other_end(opened))
        else:
            await self._store.put(opened.encrypted)

    def _other_end(self, opened: Opened) -> bytes:
        """Returns the member that handed over a payload with a single box."""
        encrypted = opened.encrypted
        return encrypted.recipient_keys[0] if self._enclave.holds(encrypted.sender) else encrypted.sender

    # --- giving

    def bundle_for(self, name: bytes, member: bytes) -> list[EncryptedPayload]:
        """Returns a payload for a member, by its hash or a prefix; a list of parties is followed by its payload.
        Returns nothing if the member may not have the payload."""
        opened = self._open_stored(self._store.get(name)) if len(name) == HASH_BYTES else self.find_proven(name)
        if opened is None or member not in self._audience(opened):
            return []
        if opened.content.party_list is None:
            return [self._address(opened, member)]
        bare = self._open_stored(self._store.get(opened.content.party_list.payload_hash), [opened.origin])
        if bare is None or not self._may_relay(opened, bare):
            return []
        return [self._address(opened, member), self._address(bare, member)]

    def part_for(self, stored: EncryptedPayload, member: bytes) -> EncryptedPayload | None:
        """Returns a payload for `/resend`, or None if the member may not have it.

        Earlier releases accept a relayed payload only if its origin has left the network.
        """
        opened = self._open_stored(stored)
        if opened is None:
            return None
        audience = self._audience(opened)
        if opened.content.is_bare:
            for each in self.party_lists(stored):
                if self._may_relay(each, opened):
                    opened = replace(opened, named_origin=each.origin)
                    audience |= each.content.parties
        is_direct = member == opened.origin or self._enclave.holds(opened.origin)
        if member in audience and (is_direct or self._peers.has_left(opened.origin)):
            return self._address(opened, member)
        return None

    async def update_index(self) -> bool:
        """Records for the next payloads which members may fetch them. Returns whether all payloads are indexed.

        The index is built when a member asks, so that sending and receiving do not pay for it.
        """
        async with self._indexing:
            entries: list[tuple[bytes, bytes]] = []
            count = last = 0
            for count, (number, stored) in enumerate(self._store.numbered(self._store.setting(_INDEXED)), start=1):
                last = number
                entries += self._index_entries(stored)
                if count == _INDEX_BATCH:
                    break
                if count % _YIELD_EVERY == 0:
                    await asyncio.sleep(0)
            if count:
                await self._store.put_offers(entries)
                await self._store.put_setting(_INDEXED, last)
            return count < _INDEX_BATCH

    def _index_entries(self, stored: EncryptedPayload) -> list[tuple[bytes, bytes]]:
        opened = self._open_stored(stored)
        if opened is None:
            return []
        # A list of parties can be fetched only with its payload, so it is offered again when that arrives.
        offered = self.party_lists(stored) if opened.content.is_bare else []
        if not offered or offered[0].origin == stored.sender:  # a relayed bare payload is not accepted alone
            offered.append(opened)
        return [
            (member, each.encrypted.hash)
            for each in offered
            for member in self._audience(each)
            if not self._enclave.holds(member)
        ]

    def _audience(self, opened: Opened) -> frozenset[bytes]:
        """Returns the keys that may have a payload without any other payload."""
        if opened.content.is_bare and self._enclave.holds(opened.encrypted.sender):
            return opened.holders | self._store.holders(opened.encrypted.hash)
        if opened.named_origin in opened.content.parties:
            return opened.holders | opened.content.parties
        return opened.holders

    def _is_list_of(self, party_list: Opened, payload: EncryptedPayload) -> bool:
        origin = self._enclave.named_sender(payload, (payload.sender, party_list.origin)) or payload.sender
        return origin == party_list.origin

    def _may_relay(self, party_list: Opened, bare: Opened) -> bool:
        """Whether a list of parties entitles its parties to a bare payload."""
        if not self._is_list_of(party_list, bare.encrypted):
            return False
        if party_list.encrypted.sender == party_list.origin and not self._enclave.holds(party_list.origin):
            return True
        common = party_list.holders & (bare.holders | self._store.holders(bare.encrypted.hash))
        return not all(map(self._enclave.holds, common))

    def _address(self, opened: Opened, member: bytes) -> EncryptedPayload:
        """Returns the payload with one box, between this node and the member."""
        encrypted = opened.encrypted
        if member == opened.origin == encrypted.sender:
            return encrypted
        if self._enclave.holds(encrypted.sender) and (part := for_recipient(encrypted, member)):
            return part
        part = self._enclave.readdress(encrypted, [member], sender=opened.own_key)
        # Both ends can open a box. The origin gets its payload back as its own.
        return replace(part, sender=member, recipient_keys=(opened.own_key,)) if member == opened.origin else part

    def _open_stored(self, stored: EncryptedPayload | None, origins: Iterable[bytes] = ()) -> Opened | None:
        try:
            return self.open(stored, origins) if stored else None
        except PayloadNotFoundError:  # its key pair is not in tm.conf any more
            return None


def _checked(payload: EncryptedPayload) -> EncryptedPayload:
    """Refuses a payload that this node could not pass on, as it would then run here and not on the other parties."""
    if len(payload.recipient_boxes) != 1:
        raise BadRequestError("a payload is pushed with the box of one recipient")
    if len(payload.cipher_text) > MAX_BODY:
        raise BadRequestError(f"the payload has {len(payload.cipher_text)} bytes; a node takes {MAX_BODY}")
    return payload
