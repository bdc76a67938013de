"""Answers `/resend`, with which earlier releases and other programs recover their payloads."""

from __future__ import annotations

import asyncio
from collections.abc import Collection

from quorumkit.model.tm_keys import format_public_key
from quorumkit.tm.enclave import Challenges, Enclave
from quorumkit.tm.errors import OverloadedError, PayloadNotFoundError, UnprovenError
from quorumkit.tm.peers import PeerClient
from quorumkit.tm.sharing import Sharing
from quorumkit.tm.store import Store
from quorumkit.tm.wire import EncryptedPayload

_MAX_CONCURRENT_PUSHES = 50
_MAX_CONCURRENT_BYTES = 4 * 1024 * 1024
"""Limits of concurrent pushes to one party that has asked for all its payloads."""


class Resending:
    """Resends this node's payloads to the members they belong to."""

    def __init__(
        self,
        enclave: Enclave,
        store: Store,
        sharing: Sharing,
        peers: PeerClient,
        *,
        without_proof: Collection[bytes] = (),
    ) -> None:
        """`without_proof` are other nodes' keys whose payloads are resent without a proof of possession."""
        self.challenges = Challenges(enclave)
        self._sharing = sharing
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
            f"prove that you have the private key of {format_public_key(key)}: its payloads are resent to nobody else",
        )

    async def resend_one(self, payload_hash: bytes, key: bytes) -> EncryptedPayload:
        """Returns the part of a payload that may be sent to the holder of `key`.

        Raises RefusedError (no member holds the key, or no longer), OverloadedError (some members' keys are still
        unknown), and the same PayloadNotFoundError for every other reason.
        """
        await self._peers.require_member(key)
        part = self._sharing.part_for(self._store.require(payload_hash), key)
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
        pushes: list[asyncio.Task[None]] = []
        try:
            for stored in self._store.all():
                part = self._sharing.part_for(stored, key)
                if part is None:
                    await asyncio.sleep(0)  # let other requests run while a large store is read
                    continue
                pushes.append(asyncio.create_task(self._peers.push_again(part, part.recipient_keys[0], key)))
                count += 1
                size += len(part.cipher_text)
                if len(pushes) >= _MAX_CONCURRENT_PUSHES or size >= _MAX_CONCURRENT_BYTES:
                    await asyncio.gather(*pushes)
                    pushes, size = [], 0
            await asyncio.gather(*pushes)
        finally:
            for task in pushes:
                task.cancel()
            self._resending.discard(key)
        return count
