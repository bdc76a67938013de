"""Carries messages between the nodes' executors. Messages are not stored: their senders repeat what gets lost."""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict, deque

import aiohttp

from quorumkit.tm.enclave import Enclave
from quorumkit.tm.envelope import Envelope
from quorumkit.tm.errors import OverloadedError, PartyUnreachableError, RefusedError, TooLargeError, WireError
from quorumkit.tm.parties import Parties
from quorumkit.tm.peer_http import describe
from quorumkit.tm.peers import PeerClient
from quorumkit.util.tasks import wait_for_event

MAX_MESSAGE = 256 * 1024

_MAX_WAITING = 1024
_MAX_WAITING_BYTES = 8 * MAX_MESSAGE
"""Limits of the messages from one member that the executor has not read."""
_TIMEOUT = 3.0
_WAIT = 5.0
_LIFETIME = 10.0


class Messages:
    """Sends the executor's messages, and keeps the other executors' messages until it reads them."""

    def __init__(self, enclave: Enclave, parties: Parties, peers: PeerClient) -> None:
        self._enclave = enclave
        self._parties = parties
        self._peers = peers
        self._waiting: defaultdict[bytes, deque[tuple[float, bytes]]] = defaultdict(deque)
        """Time of expiry and body, by sender."""
        self._seen: defaultdict[bytes, deque[bytes]] = defaultdict(lambda: deque(maxlen=_MAX_WAITING))
        """Ids of each sender's last messages, which somebody on the path could repeat."""
        self._news = asyncio.Event()

    async def send(self, to: bytes, body: bytes) -> None:
        """Delivers a message to the node that holds or held a key.

        Raises TooLargeError, UnknownPartyError, PartyUnreachableError naming the member.
        """
        _check_size(body)
        if self._enclave.holds(to):
            self._put(self._enclave.default_key, body)
            return
        try:
            await self._peers.post_envelope(self._parties.present_key(to), "message", body, timeout=_TIMEOUT)
        except (aiohttp.ClientError, OSError, RefusedError, WireError) as error:
            raise PartyUnreachableError(
                f"{self._parties.describe(to)} did not take the message: {describe(error)}"
            ) from error

    async def accept(self, envelope: Envelope) -> None:
        """Raises RefusedError (not from a member), TooLargeError, OverloadedError."""
        await self._peers.require_member(envelope.sender)
        _check_size(envelope.content)
        if envelope.id not in self._seen[envelope.sender]:
            self._put(envelope.sender, envelope.content)
            self._seen[envelope.sender].append(envelope.id)

    async def wait(self) -> None:
        """Waits for some seconds if there is no message."""
        await wait_for_event(self._news, _WAIT)

    def take(self) -> list[tuple[bytes, bytes]]:
        """Removes all messages, and returns their senders and bodies."""
        taken = [(sender, body) for sender in self._waiting for _, body in self._current(sender)]
        self._waiting.clear()
        self._news.clear()
        return taken

    def end_waits(self) -> None:
        """Answers the requests that wait, so that they do not delay the end of the server."""
        self._news.set()

    def _put(self, sender: bytes, body: bytes) -> None:
        queue = self._current(sender)
        if len(queue) >= _MAX_WAITING or sum(len(each) for _, each in queue) + len(body) > _MAX_WAITING_BYTES:
            raise OverloadedError("the executor has not read the earlier messages")
        queue.append((time.monotonic() + _LIFETIME, body))
        self._news.set()

    def _current(self, sender: bytes) -> deque[tuple[float, bytes]]:
        queue = self._waiting[sender]
        while queue and queue[0][0] <= time.monotonic():
            queue.popleft()
        return queue


def _check_size(body: bytes) -> None:
    if len(body) > MAX_MESSAGE:
        raise TooLargeError(f"the message has {len(body)} bytes; {MAX_MESSAGE} can be sent")
