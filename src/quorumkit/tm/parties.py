"""Members of the network, and the TM public keys that each transaction manager holds.

A key belongs to a URL if tm.conf says so (`otherkeys`), or if the transaction manager at that URL, which tm.conf must
list, claims the key when asked there. Claims about other transaction managers are ignored, and so are claims that
nobody asked for.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from quorumkit.model.tm_keys import format_public_key
from quorumkit.tm.wire import (
    Dialect,
    PartyInfo,
)
from quorumkit.util.addresses import normalise_url


class Protocol(enum.IntEnum):
    """Requests that a member has proved to understand. An error response proves nothing, as anybody on the path can
    forge it."""

    UNKNOWN = 0
    OFFERS = 1
    ENVELOPES = 2


@dataclass
class Peer:
    """Another transaction manager of the network."""

    url: str
    answered: bool = False
    """Whether it has sent its keys since this transaction manager started."""
    dialect: Dialect | None = None
    """The peer's encoding; None before its first answer."""
    supports_push_many: bool = False
    """Whether it stores several payloads from one request. Earlier versions and other programs do not."""
    refuses_envelopes: bool = False
    """Whether it has answered an envelope with an error. This counts only while its protocol is unknown."""
    is_away: bool = False
    """Whether the last request to it has failed."""
    keys: set[bytes] = field(default_factory=set)


class Parties:
    """The members listed in tm.conf, and the keys they hold."""

    def __init__(
        self, own_url: str, own_keys: Iterable[bytes], other_nodes: Iterable[str], other_keys: Mapping[bytes, str]
    ) -> None:
        """URLs must be normalised. If `other_keys` (key to URL) is not empty, no other keys are accepted."""
        self.own_url = own_url
        self.own_keys = tuple(own_keys)
        self.peers: dict[str, Peer] = {}
        self.names: dict[bytes, str] = {}
        """Node names by key, also of former members."""
        self.protocols: dict[bytes, Protocol] = {}
        self._pinned = False
        self._url_of: dict[bytes, str] = {}
        self.relist(other_nodes, other_keys)

    def relist(self, other_nodes: Iterable[str], other_keys: Mapping[bytes, str]) -> None:
        """Replaces the list of members. Members that stay in the list keep what they have reported."""
        self.peers = {url: self.peers.get(url) or Peer(url) for url in other_nodes}
        self._pinned = bool(other_keys)
        if self._pinned:
            self._url_of = dict(other_keys)
        else:
            self._url_of = {key: url for key, url in self._url_of.items() if url in self.peers}
        for peer in self.peers.values():
            peer.keys = {key for key, url in self._url_of.items() if url == peer.url}

    def peer_of(self, key: bytes) -> Peer | None:
        """Returns the transaction manager that holds `key`, or None if no member is known to hold it."""
        url = self._url_of.get(key)
        return None if url is None else self.peers[url]

    def keys(self) -> tuple[bytes, ...]:
        """Returns all known keys of the network, this transaction manager's first."""
        return (*self.own_keys, *self._url_of)

    def is_same_node(self, key: bytes, other: bytes) -> bool:
        """Whether two keys, present or former, are known to belong to one node."""
        return key == other or (key in self.names and self.names[key] == self.names.get(other))

    def present_key(self, key: bytes) -> bytes:
        """Returns the key that has replaced another member's former key, and any other key unchanged."""
        if key in self._url_of:
            return key
        return next((each for each in self._url_of if self.is_same_node(key, each)), key)

    def protocol(self, key: bytes) -> Protocol:
        """Returns a member's protocol. A new key starts with that of its node's former keys."""
        return self.protocols.get(key) or max(
            (known for each, known in self.protocols.items() if self.is_same_node(key, each)), default=Protocol.UNKNOWN
        )

    def describe(self, key: bytes) -> str:
        """Formats a key for a message, after its node's name if that is known."""
        name = self.names.get(key)
        return f"{name} ({format_public_key(key)})" if name else format_public_key(key)

    def peer_at(self, url: str) -> Peer | None:
        """Returns the member with this URL, which need not be normalised, or None."""
        try:
            return self.peers.get(normalise_url(url))
        except ValueError:
            return None

    def complete(self) -> bool:
        """Whether all keys of the network are known: tm.conf lists them, or every peer has answered."""
        return self._pinned or all(peer.answered for peer in self.peers.values())

    def learn(self, peer: Peer, info: PartyInfo, dialect: Dialect) -> list[str]:
        """Records the keys and the dialect that `peer` reported when asked at its own URL.

        Returns one sentence for each refused key: tm.conf does not list it for this peer, or another transaction
        manager holds it.
        """
        claimed = {key for key, url in info.recipients if self.peer_at(url) is peer}
        refused = []
        if not self._pinned:
            for key in peer.keys - claimed:
                self._url_of.pop(key, None)  # already removed if the list changed during the request
            peer.keys &= claimed
        for key in sorted(claimed - peer.keys):
            holder = self._url_of.get(key)
            if self._pinned or key in self.own_keys or holder is not None:
                reason = "tm.conf does not list it there" if self._pinned else f"it is {holder or self.own_url}'s"
                refused.append(f"{peer.url} says it has {format_public_key(key)}: refused, {reason}")
            else:
                self._url_of[key] = peer.url
                peer.keys.add(key)
        peer.dialect = dialect
        peer.supports_push_many = dialect is Dialect.CLASSIC  # try again: it may be a newer version now
        peer.answered = True
        return refused

    def info(self, *, with_recipients: bool = True) -> PartyInfo:
        """Returns the party information of this transaction manager: its own keys, and the URLs of all members."""
        recipients = tuple((key, self.own_url) for key in self.own_keys) if with_recipients else ()
        return PartyInfo(self.own_url, recipients, (self.own_url, *self.peers))
