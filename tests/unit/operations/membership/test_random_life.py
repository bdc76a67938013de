"""A consortium's life in random order, on the real contracts, compared with a model of its members, seats and roles.

Any member proposes, and the others then do only what `quorumkit votes` offers them, in random order. Commands are
killed at random, and repeated. A failure prints its seed, its commands, and a script to add to `SCRIPTS`.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import re

import pytest

from quorumkit.engines.bft.keys import VALIDATOR
from quorumkit.model.roster import Attendance
from support.consortium import Consortium, quorum_of

PLAIN = frozenset({"deploy"})
"""The role of an ordinary member. It includes `send`, so the model leaves that out."""

OVERLAPPING = ["add_validator", "set_gas_limit", "change_admin", "lose_disk", "rotate_account", "rotate_validator_key"]
STEPS = [
    *OVERLAPPING,
    "remove_validator",
    "switch_permissions",
    "join",
    "expel",
    "leave_or_return",
    "decline",
    "overlap",
]

SCRIPTS = [
    "add_validator:1 leave_or_return:1 rotate_account:1",  # one of six is away, so the old seat could not go
    "switch_permissions:1 change_admin:5 rotate_account:1",  # an admin without a seat got no way forward
]
"""Lives that have shown faults. A step has its own seed, so others can be left out of a script."""


class ImpossibleError(Exception):
    """A step cannot be taken now, and has changed nothing."""


def require(condition):
    if not condition:
        raise ImpossibleError


class Life:
    """The model, and the steps."""

    def __init__(self, world):
        self.world, self.random, self.script = world, random.Random(), []
        self.members = {*world.chain.records}
        self.seats = self.members - {max(self.members)}
        self.away, self.expelled, self.roles = set(), set(), {}
        self.has_permissions, self.gas_limit = False, None
        self.busy = set()
        """The members that the open decisions are about, or that have proposed them."""
        self.keyless = set()
        """The validators whose seats still have their lost keys."""

    @property
    def admins(self):
        return {name for name, roles in self.roles.items() if "admin" in roles}

    def pick(self, names):
        require(names := sorted(names - self.away - self.busy))
        return self.random.choice(names)

    def makes_blocks(self, *, seats=0, signers=0):
        """Returns whether blocks would continue with so many more seats and signers."""
        return len(self.seats - self.away - self.keyless) + signers >= quorum_of(len(self.seats) + seats)

    def run(self, operator, command, code=3):
        """Runs a command; by default one whose vote must wait for other operators."""
        self.busy |= {operator, *re.findall(r"node\d+", command)}
        with self.world.sometimes_killing(self.random):
            return self.world.run(operator, command, code)
        return self.world.run(operator, command, code)

    # The steps.

    def join(self):
        require(len(self.members) < 7)
        self.members.add(self.world.join())

    def leave_or_return(self):
        if self.away:
            self.world.stopped.remove(name := self.away.pop())
            self.world.chain.serve(name)
        else:
            self.away.add(self.pick(self.members))
            self.world.stopped |= self.away

    def add_validator(self):
        name = self.pick(self.members - self.seats)
        self.run(self.pick(self.seats), f"validators add {name}")
        self.seats.add(name)

    def remove_validator(self):
        require(len(self.seats) > 4)
        name = self.pick(self.seats)
        self.run(self.pick(self.seats), f"validators remove {name}")
        self.seats.remove(name)

    def set_gas_limit(self):
        limit = self.random.randrange(40_000_000, 90_000_000)
        self.run(self.pick(self.seats), f"rules set --gas-limit {limit}")
        self.gas_limit = limit

    def switch_permissions(self):
        first, accounts = self.world.rules().validators[0], self.world.chain.accounts
        self.run(self.pick(self.seats), f"permissions {'disable' if self.has_permissions else 'enable'}")
        self.has_permissions = not self.has_permissions
        if not self.roles:
            self.roles = {name: PLAIN | ({"admin"} if accounts[name] == first else set()) for name in self.seats}

    def change_admin(self):
        name = self.pick(self.members)
        require(self.admins - self.away - {name})
        action = "revoke" if name in self.admins else "grant"
        self.run(self.pick(self.seats), f"permissions {action} {name} --role admin")
        self.roles[name] = self.roles.get(name, frozenset()) ^ {"admin"}

    def lose_disk(self):
        name = self.pick(self.members)
        require(self.admins.isdisjoint(self.away) and (name not in self.seats or self.makes_blocks(signers=-1)))
        self.busy.add(name)
        self.world.replace_keys(name)
        self.keyless = {name} & self.seats
        self.check_rosters()

    def rotate_account(self):
        name, command = self.pick(self.members), "keys rotate --key account"
        require(self.admins.isdisjoint(self.away))
        if name in self.seats and not (self.makes_blocks(seats=1) and self.makes_blocks(signers=-1)):
            assert "blocks need" in self.run(name, command, code=1)
            return
        output = self.run(name, command, code=3 if name in self.seats or self.roles.get(name) else 0)
        if asked := re.search(r"ask (\w+) to run `(.*?)`", output):  # only the message tells the admin
            self.run(*asked.groups(), code=0)
        elif asked := re.search(r"another validator to run `(.*?)`", output):
            self.run(self.random.choice(sorted(self.seats - self.away - self.keyless)), asked[1])

    def rotate_validator_key(self):
        name = self.pick(self.members)
        self.run(name, "keys rotate --key validator", code=3 if name in self.seats else 0)

    def expel(self):
        name = self.pick(self.members)
        require(len(self.seats - {name}) >= 4 and not self.away)
        self.run(self.pick(self.seats - {name}), f"members expel {name}")
        self.world.stopped.add(name)
        self.members.remove(name)
        self.seats.discard(name)
        self.expelled.add(name)
        if "admin" in self.roles.pop(name, ()) and not self.admins:
            heir = min(self.seats, key=self.world.chain.accounts.get)
            self.roles[heir] = self.roles.get(heir, frozenset()) | {"admin"}

    def decline(self):
        """The others decline a proposal, until it has ended or its proposer gives up too."""
        proposer = self.pick(self.seats)
        commands = ["rules set --gas-limit 99000000", f"permissions {'disable' if self.has_permissions else 'enable'}"]
        commands += [f"validators add {name}" for name in sorted(self.members - self.seats - self.away)]
        self.run(proposer, self.random.choice(commands))
        for operator in [*sorted(self.seats - self.away - {proposer}), proposer]:
            for decision in self.world.decisions(operator):
                self.world.run(operator, f"votes decline {decision}")
        asyncio.run(self.world.let_nodes_read_votes())

    def overlap(self):
        """Two decisions are open at the same time. A disk is lost first, so that the other command can know of it, and
        a validator is added last, as it cannot propose yet."""
        require(not self.away)
        for step in sorted(
            self.random.sample(OVERLAPPING, 2), key=lambda each: (each == "add_validator", each != "lose_disk")
        ):
            with contextlib.suppress(ImpossibleError):
                getattr(self, step)()
        require(self.busy)

    # Taking and checking steps.

    def take(self, step):
        """Takes a step such as `expel:7`, whose number is the seed of its choices."""
        self.random.seed(step)
        self.script.append(step)
        self.world.log.clear()
        self.busy.clear()
        getattr(self, step.partition(":")[0])()
        self.world.settle(self.random)
        self.world.let_nodes_finish()
        self.busy.clear()
        self.keyless.clear()
        self.check_chain()
        self.check_rosters()

    def check_chain(self):
        world, accounts = self.world, self.world.chain.accounts
        state, identities = world.rules(), {name: world.chain.records[name].identity for name in self.seats}
        assert world.seats() == {accounts[name]: each.further_keys[VALIDATOR] for name, each in identities.items()}
        assert {account: {*roles} - {"send"} for account, roles in state.roles.items()} == {
            accounts[name]: roles for name, roles in self.roles.items() if roles
        }
        assert (state.voted_gas_limit, state.has_permissions) == (self.gas_limit, self.has_permissions)
        witness = self.pick(self.members)
        assert (world.decisions(witness), world.rotations) == ({}, {})
        assert world.run(witness, "validators --json")["running"] == len(self.seats - self.away)

    def check_rosters(self):
        expected = [
            ("validator_absent" if name in self.seats else "member_absent", name) for name in self.away | self.keyless
        ]
        views = []
        for name in sorted(self.members - self.away):
            roster = self.world.roster_of(name, self.random)
            assert [member.name for member in roster.members if member.own] == [name]
            assert {member.name for member in roster.members if not member.denied} == self.members
            assert {member.name for member in roster.members if member.expelled} == self.expelled
            assert sorted(seat.holder.name for seat in roster.seats) == sorted(self.seats)
            assert roster.quorum == quorum_of(len(self.seats))
            problems = Attendance(roster, unconnected=self.away).problems
            assert sorted((each.code, each.member) for each in problems) == sorted(expected)
            seats = [(seat.account, seat.holder.name, seat.can_sign) for seat in roster.seats]
            views.append(([vars(member) | {"own": None} for member in roster.members], seats))
        assert all(view == views[0] for view in views)


@pytest.fixture
def life(monkeypatch, capsys, tmp_path, in_tmp_path):
    monkeypatch.delenv("QUORUMKIT_NODE_DIR", raising=False)
    world = Consortium(monkeypatch, capsys, tmp_path, validators=5)
    world.needs_quorum = True
    return Life(world)


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 50))])
@pytest.mark.costly
def test_chain_follows_the_model(life, seed):
    chance = random.Random(seed)
    try:
        while len(life.script) < 40:
            try:
                life.take(f"{chance.choice(STEPS)}:{chance.randrange(1000)}")
            except ImpossibleError:
                life.script.pop()
    except BaseException as error:  # also a test's timeout
        error.add_note("\n".join([f'seed {seed}, script "{" ".join(life.script)}"; its last step:', *life.world.log]))
        raise


@pytest.mark.parametrize("script", SCRIPTS)
def test_life_that_has_shown_a_fault(life, script):
    for step in script.split():
        life.take(step)
