"""The roster: who is a member, and who has a seat among the validators, as one node knows it. Pure."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace

from quorumkit.model.members import NO_ACCOUNT, Member
from quorumkit.model.node_keys import PublicIdentity
from quorumkit.model.problems import Problem

WAY_BACK = "ask a member for `members invite NAME --returning`, and use it with `join`"

NOT_CONNECTED = "is not connected"

UNSIGNED = "unsigned_heights"
"""Figure: the heights since each validator last signed or proposed, by the name of its node."""

_SILENT_TURNS, _SILENT_SECONDS = 3, 20.0
"""Turns of its own, and seconds, that a connected validator must have missed to count as absent."""


@dataclass(frozen=True)
class ChainReading:
    """The validators' decisions at one block."""

    seats: Mapping[str, str] = field(default_factory=dict)
    """Each validator's key in hex, by its address in lower case. Empty until the chain was read. The keys are empty
    with a consensus in which the address itself signs."""
    expelled: frozenset[int] = frozenset()
    """Ordinals of the members that an expulsion or a recovery has shut out."""


@dataclass(frozen=True)
class Seat:
    """One of the chain's validators."""

    account: str
    holder: Member | None
    """The member that has or had this account or key; None if no known member did."""
    can_sign: bool
    """Whether the seat's key is the holder's present one."""


@dataclass(frozen=True)
class Roster:
    """The members by ordinal, and the validators' seats."""

    members: tuple[Member, ...] = ()
    seats: tuple[Seat, ...] = ()
    quorum: int = 0
    """Number of seats that blocks need; 0 until the chain was read."""
    expelled: frozenset[int] = frozenset()


def derive_roster(members: Iterable[Member], chain: ChainReading, quorum_of: Callable[[int], int]) -> Roster:
    """Gives each seat to its member, and denies the expelled. The order of the members and seats does not matter."""
    known = tuple(
        replace(member, denied=True, expelled=True) if member.ordinal in chain.expelled else member
        for member in sorted(members, key=lambda member: member.ordinal)
    )
    by_key = {key: member for member in known for key in member.identity.further_keys.values()}
    by_account = {account: member for member in known for account in _accounts(*member.former, member.identity)}
    seats = tuple(
        Seat(account, by_key.get(key) or by_account.get(account), key in by_key)
        for account, key in sorted(chain.seats.items())
    )
    return Roster(known, seats, quorum_of(len(seats)) if seats else 0, chain.expelled)


def _accounts(*identities: PublicIdentity) -> list[str]:
    return [identity.account.lower() for identity in identities if identity.account != NO_ACCOUNT]


class Silence:
    """Finds the validators that are connected, and yet sign nothing."""

    def __init__(self) -> None:
        self.names: set[str] = set()
        self._missed: dict[str, tuple[int, float]] = {}
        """The heights that each validator has missed in a row, and the time of the first."""

    def see_height(self, missing: Iterable[str], *, seats: int, now: float) -> None:
        """Takes the validators that have not signed a new height. `now` is in seconds of any one clock."""
        before = ((name, *self._missed.get(name, (0, now))) for name in missing)
        self._missed = {name: (count + 1, since) for name, count, since in before}
        self.names = {
            name
            for name, (count, since) in self._missed.items()
            if count >= _SILENT_TURNS * seats and now - since >= _SILENT_SECONDS
        }

    def excuse(self, names: Collection[str]) -> None:
        """Starts over for validators that are away, as an idle chain gives them no height to sign on their return."""
        self.names.difference_update(names)
        self._missed = {name: missed for name, missed in self._missed.items() if name not in names}


@dataclass(frozen=True)
class Attendance:
    """The members of a roster that take part now, as one node sees it. Members are named as nodes: `node2`."""

    roster: Roster
    unconnected: Collection[str] = ()
    """The node's peers that its consensus client is not connected to."""
    outdated: Collection[str] = ()
    """Members that run with keys that they have replaced."""
    silent: Collection[str] = ()
    """See `Silence`."""

    @property
    def absent(self) -> list[Seat]:
        """The seats that cannot vote."""
        return [seat for seat in self.roster.seats if self._absence(seat)]

    @property
    def has_quorum(self) -> bool:
        return len(self.roster.seats) - len(self.absent) >= self.roster.quorum

    @property
    def problems(self) -> list[Problem]:
        roster, absent = self.roster, self.absent
        found = [problem for seat in roster.seats if (problem := self._absence(seat))]
        named = {problem.member for problem in found}
        found += [
            Problem(
                "member_absent",
                f"{member.label} {NOT_CONNECTED}",
                "its node must run, and its ports must be open",
                member.label,
            )
            for member in roster.members
            if member.name in self.unconnected and member.label not in named
        ]
        if not self.has_quorum:
            count = f"{len(roster.seats) - len(absent)} of {len(roster.seats)} validators can vote"
            is_alone = all(each.own or each.denied or each.name in self.unconnected for each in roster.members)
            can_return = is_alone and any(each.own and each.alias for each in roster.members)
            remedy = f"start the others{f'; if they have all moved or left, {WAY_BACK}' if can_return else ''}"
            found.append(Problem("no_quorum", f"{count}, but blocks need {roster.quorum}", remedy))
        return found

    def _absence(self, seat: Seat) -> Problem | None:
        """Returns why a seat cannot vote; None if it can, or if its member is no peer of this node."""
        member = seat.holder
        if member is None:
            why, remedy = "belongs to no node that this one knows", "see `quorumkit validators`"
        elif not seat.can_sign and member.own and seat.account == member.identity.account.lower():
            text = "its validator key is not the one on the chain, so it signs nothing"
            return Problem("validator_absent", text, "run `quorumkit keys rotate --key validator`")
        elif not seat.can_sign:
            why = "has its seat under a key that its node does not have"
            remedy = "finish the `keys rotate` or `node replace` that changed the key"
        elif member.own:
            remedy = f"see `quorumkit logs {member.label}`, its clock and its load"
            text = "it has signed none of the last blocks"
            return Problem("validator_absent", text, remedy) if member.name in self.silent else None
        elif member.expelled:  # the nodes vote it out, unless it is one of the last four
            why = "is expelled, but still has a seat"
            remedy = "vote in a successor with `quorumkit validators add NAME`"
        elif member.denied:
            why, remedy = "is denied, but still has a seat", f"run `quorumkit validators remove {member.label}`"
        elif member.name in self.outdated:
            why, remedy = "runs with keys that it has replaced", "its operator must run `keys rotate`"
        elif member.name in self.unconnected:
            why, remedy = NOT_CONNECTED, "its node must run, and its ports must be open"
        elif member.name in self.silent:
            why, remedy = "is connected, but has signed none of the last blocks", "its operator must see its status"
        else:
            return None
        label = member.label if member else None
        return Problem("validator_absent", f"the validator {label or seat.account} {why}", remedy, label)
