"""Keeps a node's roster, and derives it again when one of its inputs changes."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Collection, Iterable
from dataclasses import replace

from quorumkit.model.consensus import consensus_of
from quorumkit.model.members import NO_ACCOUNT, Member
from quorumkit.model.node_keys import PublicIdentity
from quorumkit.model.node_record import NodeRecord
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.problems import ProblemList
from quorumkit.model.roster import Attendance, ChainReading, Roster, Silence, derive_roster
from quorumkit.model.software import versions_in
from quorumkit.model.versions import Versions


class LiveRoster:
    """The roster of one node. The exchange gives it the members, or else the node's record does. The client's driver
    gives it the chain and the connections. It writes what follows from them into the node's status."""

    def __init__(self, status: NodeStatus, problems: ProblemList) -> None:
        self._status = status
        self.problems = problems
        """The node's list of problems."""
        self._record: NodeRecord | None = None
        self._exchanged: tuple[Member, ...] | None = None
        self._chain = ChainReading()
        self._connected: Collection[str] | None = None
        self._outdated: Collection[str] = set()
        self._silence = Silence()
        self.current = Roster()
        self.block = 0
        """The block at which the seats were last read."""
        self.lacks_quorum = False
        """Whether this node is connected to too few validators for a block. Only `bft` tells."""
        self.changed = asyncio.Event()
        """Set when `current` changes, and then replaced. To miss no change, get it before you read `current`."""
        self.on_change: Callable[[], None] = lambda: None

    @property
    def unconnected(self) -> set[int]:
        """Ordinals of the named members to which the running consensus client has no connection."""
        peers = (each for each in self.current.members if each.alias and not each.own and not each.denied)
        return {each.ordinal for each in peers if self._connected is not None and each.name not in self._connected}

    @property
    def own_versions(self) -> Versions | None:
        """None while the client does not run, and with an engine without CometBFT."""
        return versions_in([self._status]).get(self._status.name)

    def see_record(self, record: NodeRecord) -> None:
        self._record = record
        self._derive()

    def see_members(self, members: Iterable[Member], expelled: Collection[int]) -> None:
        """`expelled` are the expulsions that the exchange has stored, which hold before the client has started."""
        self._exchanged = tuple(members)
        self.see_expelled(expelled)

    def see_outdated(self, names: Collection[str]) -> None:
        """Takes the nodes that run with keys that they have replaced."""
        if names != self._outdated:
            self._outdated = names
            self._derive()

    def see_seats(self, seats: dict[str, str], block: int = 0) -> None:
        """See `ChainReading.seats`."""
        self.block = block
        if seats != self._chain.seats:
            self._chain = replace(self._chain, seats=seats)
            self._derive()

    def see_expelled(self, ordinals: Collection[int]) -> None:
        self._chain = replace(self._chain, expelled=self._chain.expelled.union(ordinals))
        self._derive()

    def see_connected(self, names: Collection[str] | None) -> None:
        """Takes the nodes that the consensus client is connected to; None when it has ended."""
        if names != self._connected:
            self._connected = names
            self._derive()

    def see_height(self, missing: Iterable[str]) -> None:
        """Takes the validators that have not signed a new height."""
        before, present = self._silence.names, {self._status.name, *(self._connected or ())}
        self._silence.see_height(present.intersection(missing), seats=len(self.current.seats), now=time.monotonic())
        if self._silence.names != before:
            self._derive()

    def _derive(self) -> None:
        record, status = self._record, self._status
        members = _in_record(record) if record and self._exchanged is None else self._exchanged or ()
        # The first record is written from the roster, which has no seats then.
        roster = derive_roster(members, self._chain, consensus_of(record.consensus.kind).quorum if record else int)
        if roster != self.current:
            self.current = roster
            self.changed.set()
            self.changed = asyncio.Event()
        if record is None:
            return
        unconnected = {peer.name for peer in record.peers}.difference(self._connected or ())
        self._silence.excuse(unconnected if self._connected is not None else {record.name, *unconnected})
        attendance = Attendance(roster, unconnected, self._outdated, self._silence.names)
        self.lacks_quorum = any(self._chain.seats.values()) and not attendance.has_quorum
        status.expelled = sorted(roster.expelled)
        is_known = self._connected is not None and bool(roster.seats)
        is_out = record.denied or record.ordinal in roster.expelled
        status.quorum = roster.quorum or status.quorum
        status.absent_validators = tuple(seat.account for seat in attendance.absent) if is_known else None
        self.problems.set("roster", attendance.problems if is_known and not is_out else ())
        self.on_change()


def _in_record(record: NodeRecord) -> list[Member]:
    """Returns the node and its peers. A record does not have the peers' accounts."""
    peers = [
        Member(
            int(peer.name.removeprefix("node")),
            PublicIdentity(peer.enode.key, NO_ACCOUNT, further_keys=peer.further_keys),
            record.aliases.get(peer.name),
        )
        for peer in record.peers
    ]
    return [Member(record.ordinal, record.identity, record.aliases.get(record.name), own=True), *peers]
