"""Exchanges digests of private contracts with the contracts' other parties, which compare them with their own.

The node's executor computes the digests. A party that is away gets the latest digest of each contract later. A
transaction manager of an earlier version answers 404, which counts as a party that is away.

Each digest has a number that rises with time. So it has no effect if somebody on the network records digests and sends
them again. Digests travel in the order of their numbers, so a party that starts asks only for those after its last
one.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import struct
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from quorumkit.model.tm_keys import format_public_key
from quorumkit.tm.enclave import Enclave
from quorumkit.tm.errors import BadRequestError, WireError
from quorumkit.tm.peer_http import describe
from quorumkit.tm.peers import PeerClient
from quorumkit.tm.store import Store, StoredDigest
from quorumkit.util.tasks import Backoff

MAX_DIGESTS = 1000
"""Digests in one request or response."""

MAX_BLOCK = 2**63 - 1
"""Highest block number, and highest number of a digest, that SQLite can store."""

_WAIT = 10.0
"""Seconds for which a request for new digests waits."""

_FIRST_PAUSE = 1.0
_LAST_PAUSE = 60.0
"""Seconds between attempts to reach a party."""

_RECORD = struct.Struct(">20sQ32sQ")
"""Contract, block, digest and the digest's number at its sender."""

log = logging.getLogger(__name__)


@dataclass(frozen=True)
class SharedDigest:
    """Digest of a private contract's state, for all its parties."""

    contract: bytes
    """Address, 20 bytes."""
    block: int
    digest: bytes
    """32 bytes."""
    parties: Sequence[bytes]
    """TM public keys, this node's included."""


class Digests:
    """Sends this node's digests to the other parties, and keeps the digests that they send."""

    def __init__(self, enclave: Enclave, store: Store, peers: PeerClient) -> None:
        self._enclave = enclave
        self._store = store
        self._peers = peers
        self._delivering: dict[bytes, asyncio.Task[None]] = {}
        self._asked: set[bytes] = set()
        self._news = asyncio.Event()
        self._ending = False

    def begin(self) -> None:
        """Continues with the digests that were not delivered before the last stop. Raises StoreError."""
        self._deliver(self._store.parties_without_digests())

    def end_waits(self) -> None:
        """Answers all requests that wait for new digests, so that they do not delay the end of the server."""
        self._ending = True
        self._news.set()

    async def close(self) -> None:
        for task in self._delivering.values():
            task.cancel()
        await asyncio.gather(*self._delivering.values(), return_exceptions=True)

    async def send(self, digests: Iterable[SharedDigest]) -> None:
        """Stores digests for their other parties, and returns before the parties have them.

        Raises BadRequestError (this node is no party of a contract), StoreError.
        """
        for_parties = []
        for each in digests:
            own = next((key for key in (*self._enclave.keys, *self._enclave.former_keys) if key in each.parties), None)
            if own is None:
                raise BadRequestError(f"no key of this node is among the parties of 0x{each.contract.hex()}")
            for_parties += [
                (party, own, each.contract, each.block, each.digest)
                for party in each.parties
                if not self._enclave.holds(party)
            ]
        await self._store.put_digests_to_send(for_parties)
        self._deliver({party for party, *_ in for_parties})

    async def resend(self, party: bytes, after: int = 0) -> None:
        """Sends the digests after a number again, to a party that may have lost them. Raises StoreError."""
        await self._store.forget_delivery(party, after)
        if pausing := self._delivering.pop(party, None):
            pausing.cancel()
        self._deliver([party])

    def expect_rest(self, party: bytes) -> None:
        """Notes that a party has been asked to `resend` what this store lacks. Until then its digests may follow a gap,
        as the store may be an old copy."""
        self._asked.add(party)

    def last_sent(self) -> int:
        """Returns a number that changes whenever the digests for other parties do. Raises StoreError."""
        return self._store.last_digest_to_send()

    def clock(self) -> int:
        """Returns a value for `withdraw` that spares all digests from now on."""
        return self._store.next_number()

    async def withdraw(self, before: int) -> None:
        """Withdraws the digests that the executor has not repeated since its start: it no longer has their contracts.

        Raises StoreError.
        """
        await self._store.withdraw_digests(before)
        self.begin()

    async def accept(self, message: bytes) -> bytes:
        """Stores digests from another member, and returns its key.

        Raises WireError, RefusedError (the message is not from a member), OverloadedError (some members' keys are still
        unknown), StoreError.
        """
        sender, content = self._enclave.open_message(message)
        if len(content) % _RECORD.size or len(content) > MAX_DIGESTS * _RECORD.size:
            raise WireError("digests: wrong length")
        digests = [StoredDigest(number, sender, *each) for *each, number in _RECORD.iter_unpack(content)]
        if any(max(each.number, each.block) > MAX_BLOCK for each in digests):
            raise WireError("digests: a number is too high")
        await self._peers.require_member(sender)
        await self._store.put_received_digests(digests, has_earlier=sender in self._asked)
        self._news.set()
        self._news = asyncio.Event()
        return sender

    async def received(self, after: int | None) -> tuple[int, list[StoredDigest]]:
        """Returns the digests received after a cursor, and the new cursor; waits for some time if there are none.

        Only the latest digest of each party and contract is kept. Without `after`, returns the present cursor and no
        digests. Raises StoreError.
        """
        if after is None:
            return self._store.last_received_digest(), []
        if after > self._store.last_received_digest():  # the store was lost, and its clock may have been set back
            after = 0
        found: list[StoredDigest] = []
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_WAIT):
                # A party may send digests again that this node has already.
                while not (found := self._store.received_digests(after, MAX_DIGESTS)) and not self._ending:
                    await self._news.wait()
        return found[-1].number if found else after, found

    def _deliver(self, parties: Iterable[bytes]) -> None:
        for party in parties:
            if party not in self._delivering or self._delivering[party].done():
                self._delivering[party] = asyncio.create_task(self._deliver_all(party))

    async def _deliver_all(self, party: bytes) -> None:
        backoff = Backoff(_FIRST_PAUSE, _LAST_PAUSE, spread=True)
        while True:
            try:
                while waiting := self._store.digests_to_send(party, MAX_DIGESTS):
                    own = waiting[0].party
                    now = [each for each in waiting if each.party == own]
                    content = b"".join(
                        _RECORD.pack(each.contract, each.block, each.digest, each.number) for each in now
                    )
                    if own in self._enclave.keys:  # the party would refuse a former key for ever
                        message = self._enclave.encrypt_message(own, party, content)
                        await self._peers.post_message(party, "digests", message)
                    await self._store.mark_delivered([each.number for each in now])
                    backoff.start_over()
                return
            except Exception as error:
                # Retry after any error; the node works meanwhile.
                log.info("%s has no digests of shared contracts yet: %s", format_public_key(party), describe(error))
            await asyncio.sleep(backoff.next())
