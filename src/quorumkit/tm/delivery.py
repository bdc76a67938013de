"""Pushes payloads to their parties, and decides when enough nodes have them.

A party sees from a *tagged* marker that it lacks a payload, so such a payload needs only the configured number of
copies. Any other payload must reach all its parties first.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence

from quorumkit.tm.backlog import Backlog
from quorumkit.tm.enclave import Enclave
from quorumkit.tm.errors import TmError
from quorumkit.tm.members import Members
from quorumkit.tm.parties import Peer
from quorumkit.tm.peer_http import describe
from quorumkit.tm.peers import PeerClient
from quorumkit.tm.wire import EncryptedPayload

_MAX_LATE_BYTES = 16 * 1024 * 1024
"""Memory for the pushes that go on after their request was answered. Beyond it, the parties fetch the payloads."""
_PUSH_OVERHEAD = 2048
"""Memory of one payload's push, without its content."""

_Pushes = Mapping[bytes, asyncio.Task[None]]
"""By recipient."""


class Delivery:
    """Delivers the payloads that this node sends."""

    def __init__(self, enclave: Enclave, peers: PeerClient, members: Members, backlog: Backlog) -> None:
        self._enclave = enclave
        self._peers = peers
        self._members = members
        self._backlog = backlog
        self._late: dict[asyncio.Task[None], asyncio.Task[None]] = {}
        """Each late push, with the task that records its result."""
        self._late_bytes = 0

    @contextlib.asynccontextmanager
    async def pushed(self, *payloads: EncryptedPayload, tagged: bool = False) -> AsyncIterator[None]:
        """Pushes payloads with the same parties, and enters the block when enough parties have them. The payloads must
        be in this node's store at the end of the block.

        Raises UnknownPartyError, PartyUnreachableError naming each party that failed.
        """
        if payloads[0].sender in self._enclave.former_keys:  # the parties refuse it, so the present key passes them on
            present = self._enclave.default_key
            payloads = tuple(self._enclave.readdress(each, each.recipient_keys, present) for each in payloads)
        others = [key for key in payloads[0].recipient_keys if not self._enclave.holds(key)]
        peers = {key: await self._peers.peer_of(key) for key in others}
        pushes = {key: asyncio.create_task(self._peers.push(payloads, key, is_current=tagged)) for key in others}
        try:
            await _wait_for_copies(pushes, peers, self._members.copies if tagged else 0)
            yield
        except BaseException:
            for push in pushes.values():
                push.cancel()
            await asyncio.gather(*pushes.values(), return_exceptions=True)
            raise
        for key, push in pushes.items():
            if not _has_succeeded(push):
                self._continue(push, payloads, key, is_away=peers[key].is_away)

    async def close(self) -> None:
        """Ends the late pushes, and counts their payloads as missed."""
        for push in self._late:
            push.cancel()
        await asyncio.gather(*self._late.values(), return_exceptions=True)

    def _continue(
        self, push: asyncio.Task[None], payloads: Sequence[EncryptedPayload], party: bytes, *, is_away: bool
    ) -> None:
        size = sum(len(each.cipher_text) + _PUSH_OVERHEAD for each in payloads)
        self._late_bytes += size
        if is_away or self._late_bytes > _MAX_LATE_BYTES:
            push.cancel()
        self._late[push] = asyncio.create_task(self._record(push, party, len(payloads), size))

    async def _record(self, push: asyncio.Task[None], party: bytes, count: int, size: int) -> None:
        try:
            await asyncio.wait([push])
            if not _has_succeeded(push):
                await self._backlog.add(party, count)
        finally:
            self._late_bytes -= size
            del self._late[push]


async def _wait_for_copies(pushes: _Pushes, peers: Mapping[bytes, Peer], copies: int) -> None:
    """Returns when all pushes have succeeded, or enough for `copies` with this node's own; 0 stands for all."""
    while True:
        stored = [peers[key].url for key, push in pushes.items() if _has_succeeded(push)]
        if len(stored) == len(pushes) or 0 < copies <= len(set(stored)) + 1:
            return
        pending = [push for push in pushes.values() if not push.done()]
        if not pending:
            raise _joined(push.exception() for push in pushes.values())
        await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)


def _has_succeeded(push: asyncio.Task[None]) -> bool:
    return push.done() and not push.cancelled() and push.exception() is None


def _joined(outcomes: Iterable[BaseException | None]) -> BaseException:
    """Returns one error with every failure, or the first unexpected error."""
    failures = []
    for error in filter(None, outcomes):
        if not isinstance(error, TmError):
            return error
        failures.append(error)
    return type(failures[0])("; ".join(map(describe, failures)), hint=failures[0].hint)
