"""The expected state of a consortium, and the steps that are possible in it. Starts nothing."""

from __future__ import annotations

import itertools
from collections import defaultdict
from dataclasses import dataclass, field

MOST_MEMBERS = 6

WEIGHTS = {"rotate": 4, "restore": 3, "back_up": 2, "come_back": 3, "upgrade": 6, "recover": 0.4, "restart_all": 0.6}
"""Frequency of some kinds of steps; the others have 1."""


def quorum(seats):
    return 2 * seats // 3 + 1


@dataclass
class Contract:
    """A private `Cell`."""

    address: str
    parties: set[str]
    former: set[str] = field(default_factory=set)
    """Parties that have left. They keep an old state."""
    value: int = 0


@dataclass
class Model:
    members: set[str] = field(default_factory=set)
    seats: set[str] = field(default_factory=set)
    """The validators. An expelled member stays among them while there are only four."""
    expelled: set[str] = field(default_factory=set)
    away: set[str] = field(default_factory=set)
    sealed: set[str] = field(default_factory=set)
    outdated: set[str] = field(default_factory=set)
    """Members that run an earlier release."""
    backups: dict[str, int] = field(default_factory=dict)
    """Number of each member's backups."""
    contracts: list[Contract] = field(default_factory=list)
    is_final: bool = False
    """Whether all groups must be final, as all members have run this release at the same time."""
    receipts: dict[str, list[dict]] = field(default_factory=lambda: defaultdict(list))
    """The private receipts that each member must serve."""
    admins: set[str] = field(default_factory=set)
    has_permissions: bool = False
    gas_limit: int | None = None
    has_links: bool = False

    @property
    def running(self):
        return self.members - self.away

    @property
    def voters(self):
        return self.seats & self.running

    @property
    def problems(self):
        """The code and the member of each problem that every running node must report."""
        absent = {("validator_absent", name) for name in self.seats - self.running}
        absent |= {("link_down", name) for name in self.away if self.has_links}
        return absent | {("member_absent", name) for name in self.away - self.seats}

    @property
    def possible_warnings(self):
        return ["payloads_lacking"] * bool(self.away) + ["not_final"] * (not self.is_final)

    def shut_out(self, names):
        self.members -= names
        self.expelled |= names
        self.outdated -= names
        for contract in self.contracts:
            contract.parties -= names
        # A contract with one party is lost with that party's disk, so the model stops following it.
        self.contracts = [each for each in self.contracts if len(each.parties) > 1]
        self.drop_empty_seats()

    def lose_only_copies(self, name):
        """A payload that no other member has is lost with the disk, and the operator votes to go on without it."""
        elsewhere = {each["transactionHash"] for other in self.members - {name} for each in self.receipts[other]}
        self.receipts[name] = [each for each in self.receipts[name] if each["transactionHash"] in elsewhere]

    def drop_empty_seats(self):
        if len(self.seats) != 4:
            self.seats -= self.expelled

    def choose(self, random):
        """Returns a possible step, such as `rotate:bank:tm`. With `!` at its end, its command is killed once."""
        kinds = {}
        for step in self._possible():
            kinds.setdefault(step[0], []).append(":".join(map(str, step)))
        is_small = len(self.seats & self.members) < 4
        weights = WEIGHTS | ({"join": 8, "vote_in": 20} if is_small else {"vote_in": 2})
        (kind,) = random.choices([*kinds], [weights.get(kind, 1) for kind in kinds])
        return random.choice(kinds[kind]) + ("!" if random.random() < 0.2 else "")

    def _possible(self):
        yield from [("set_rules",), ("restart_all",), *(("come_back", name) for name in sorted(self.away))]
        if not self.admins & self.away:
            yield ("switch_permissions",)
            if len(self.members) < MOST_MEMBERS:
                yield "join", f"member{len(self.members | self.expelled) + 1}"
        for name in sorted(self.running):
            yield from ((kind, name, *rest) for kind, *rest in self._possible_for(name))
        if not self.away and not self.outdated and len(self.voters) >= 4:
            lost = len(self.voters) - quorum(len(self.seats)) + 1
            yield from (("recover", *names) for names in itertools.combinations(sorted(self.voters), lost))

    def _possible_for(self, name):
        seats, others = len(self.seats), len(self.voters - {name})
        is_spare = others >= quorum(seats)
        yield from [("kill",), ("back_up",), ("unseal" if name in self.sealed else "seal",)]
        if self.has_links:
            yield from [("kill_link",), *(("rotate_past", other) for other in sorted(self.running - {name}))]
        if name in self.outdated:
            yield ("upgrade",)
        if is_spare:
            yield from [("step_clock", -3600), ("step_clock", 30)]
        if is_spare and not self.away:
            yield ("go_away",)
        if name not in self.seats:
            yield ("vote_in",)
        elif seats > 4 and others >= quorum(seats - 1):
            yield ("vote_out",)
        if self.has_permissions and self.admins - self.away - {name}:
            yield ("switch_admin",)
        for number, contract in enumerate(self.contracts):
            if not contract.parties & self.away and len(contract.parties - {name}) > 1:
                yield "remove_party" if name in contract.parties else "add_party", number
        if not self.outdated:  # a member's keys and address are changed once all have upgraded
            yield from self._changes_of_identity(name, is_spare)

    def _changes_of_identity(self, name, is_spare):
        seats = len(self.seats)
        yield from [("move",), ("rotate", "node")]
        if seats > 1:
            yield from [("rotate", "validator"), ("rotate", "validator", "stolen")]
        if is_spare:
            yield "rotate", "node", "stolen"
        partners = self.admins.union(*(each.parties for each in self.contracts if name in each.parties))
        if name in self.admins - self.seats:  # its message may ask any validator to propose its new account
            partners |= self.seats
        if partners & self.away:
            return
        yield from [("rotate", "tm"), ("rotate", "tm", "stolen")]
        if is_spare and (name not in self.seats or len(self.voters) >= quorum(seats + 1)):
            yield from [("rotate", "account"), ("rotate", "account", "stolen"), ("replace",)]
            yield from (("restore", number) for number in range(self.backups.get(name, 0)))
        if is_spare and len(self.running) > 3:
            yield ("expel",)
