"""Accepts connections to CometBFT only from members, and only one connection per member."""

from __future__ import annotations

import time
from collections.abc import Callable, Set

MIN_CONNECTION_INTERVAL = 1.0
"""Minimum time between two accepted connections of a member, in seconds. After that time, CometBFT knows the first
connection, and rejects others itself.

Two nodes that lost their connection notice it at the same time, and dial each other simultaneously. If both connections
were accepted before either is registered as a peer, CometBFT closes the second, and removes the first from its list
too, because it identifies peers by id only (p2p/peer_set.go, `Remove`). It then sends nothing to that peer, and its
attempts to reconnect fail permanently."""

_MAX_UNKNOWN_PEERS = 1000
"""Maximum number of remembered ids, as anybody can create new ids."""


class PeerFilter:
    """Decides which connections one node's CometBFT accepts."""

    def __init__(self, members: Callable[[], Set[str]], now: Callable[[], float] = time.monotonic) -> None:
        """Creates a filter. `members` returns the ids (in lower case) that may connect."""
        self._members = members
        self._now = now
        self._accepted_at: dict[str, float] = {}
        """Time of the last accepted connection of each member."""
        self._unknown_peers: set[str] = set()

    def refusal(self, name: str) -> str | None:
        """Returns the reason why the node with that id may not connect; None if it may."""
        name = name.lower()
        if name not in self._members():
            return "not a member"
        now = self._now()
        if now - self._accepted_at.get(name, float("-inf")) < MIN_CONNECTION_INTERVAL:
            return "another connection of this node was accepted just now"
        self._accepted_at[name] = now
        return None

    def is_new_stranger(self, name: str) -> bool:
        """Returns whether the node is not a member, and was not reported since it last was one. CometBFT redials a
        removed member every few seconds, then less and less often, until CometBFT restarts (p2p/switch.go,
        `reconnectToPeer`). This should be logged only once."""
        name = name.lower()
        if name in self._members():
            self._unknown_peers.discard(name)
            return False
        is_new = name not in self._unknown_peers
        if is_new and len(self._unknown_peers) >= _MAX_UNKNOWN_PEERS:
            self._unknown_peers.clear()
        self._unknown_peers.add(name)
        return is_new
