"""A consortium's decisions in random order, compared with a model of who has a seat and which roles.

Any member proposes, and the others then do only what `quorumkit votes` offers them, in random order. A failure prints
its seed and its steps.
"""

from __future__ import annotations

import random

import pytest

from support.consortium import Consortium

PLAIN = frozenset({"deploy"})
"""The role of an ordinary member. It includes `send`, so the model leaves that out."""


class Life:
    """The model, and the steps. A step returns False if it is not possible now."""

    def __init__(self, world, seed):
        self.world, self.random, self.script = world, random.Random(seed), []
        self.members = {*world.chain.records}
        self.seats = self.members - {"node7"}
        self.roles = {}
        self.gas_limit = None

    def pick(self, names):
        return self.random.choice(sorted(names))

    def run(self, operator, command):
        """Runs a command whose vote must wait for other operators."""
        self.script.append(f"{operator}$ quorumkit {command}")
        self.world.run(operator, command, code=3)

    @property
    def admins(self):
        return {name for name, roles in self.roles.items() if "admin" in roles}

    def add_validator(self):
        if observers := self.members - self.seats:
            name = self.pick(observers)
            self.run(self.pick(self.seats), f"validators add {name}")
            self.seats.add(name)
        return bool(observers)

    def remove_validator(self):
        if is_possible := len(self.seats) > 4:
            name = self.pick(self.seats)
            self.run(self.pick(self.seats), f"validators remove {name}")
            self.seats.remove(name)
        return is_possible

    def set_gas_limit(self):
        self.gas_limit = 40_000_000 + len(self.script)
        self.run(self.pick(self.seats), f"rules set --gas-limit {self.gas_limit}")
        return True

    def enable_permissions(self):
        if self.roles:
            return False
        first = self.world.rules().validators[0]
        self.run(self.pick(self.seats), "permissions enable")
        accounts = self.world.chain.accounts
        self.roles = {name: PLAIN | ({"admin"} if accounts[name] == first else set()) for name in self.seats}
        return True

    def change_admin(self):
        name = self.pick(self.members)
        if not self.roles or self.admins == {name}:
            return False
        self.run(
            self.pick(self.seats), f"permissions {'revoke' if name in self.admins else 'grant'} {name} --role admin"
        )
        self.roles[name] = self.roles.get(name, frozenset()) ^ {"admin"}
        return True

    def lose_disk(self):
        name = self.pick(self.members)
        self.script.append(f"{name} gets new keys")
        self.world.replace_keys(name)
        return True

    def rotate_account(self):
        name = self.pick(self.members)
        command, needs_role = "keys rotate --key account", name not in self.admins and self.roles.get(name)
        self.script.append(f"{name}$ quorumkit {command}")
        output = self.world.run(name, command, code=3 if name in self.seats or self.roles.get(name) else 0)
        if needs_role:  # only the message tells the admin of the new account
            admin, _, rest = output.partition("(ask ")[2].partition(" to run `quorumkit ")
            self.world.run(admin, rest.partition("`")[0])
        return True

    def expel(self):
        name = self.pick(self.members)
        if len(self.seats - {name}) < 4 or len(self.members) < 6:
            return False
        self.run(self.pick(self.seats - {name}), f"members expel {name}")
        self.world.stopped.add(name)
        self.members.remove(name)
        self.seats.discard(name)
        if "admin" in self.roles.pop(name, ()) and not self.admins:
            heir = min(self.seats, key=self.world.chain.accounts.get)
            self.roles[heir] = self.roles.get(heir, frozenset()) | {"admin"}
        return True

    def step(self):
        steps = [self.add_validator, self.remove_validator, self.set_gas_limit, self.enable_permissions]
        steps += [self.enable_permissions, self.change_admin, self.lose_disk, self.rotate_account, self.expel]
        while not self.random.choice(steps)():
            pass
        self.script += [
            f"  approved: {each}" for each in self.world.settle(lambda names: self.random.sample(names, len(names)))
        ]
        self.world.let_nodes_finish()

    def check(self):
        world, accounts = self.world, self.world.chain.accounts
        state = world.rules()
        assert {*state.validators} == {accounts[name] for name in self.seats}
        assert {account: {*roles} - {"send"} for account, roles in state.roles.items()} == {
            accounts[name]: roles for name, roles in self.roles.items() if roles
        }
        assert state.voted_gas_limit == self.gas_limit
        witness = self.pick(self.members)
        assert (world.decisions(witness), world.rotations) == ({}, {})
        assert world.run(witness, "validators --json")["running"] == len(self.seats)


@pytest.mark.parametrize(
    ("seed", "steps"), [(1, 8), *(pytest.param(seed, 25, marks=pytest.mark.slow) for seed in range(2, 4))]
)
def test_chain_follows_the_model(seed, steps, monkeypatch, capsys, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("QUORUMKIT_NODE_DIR", raising=False)
    life = Life(Consortium(monkeypatch, capsys, tmp_path, validators=6), seed)
    try:
        for _ in range(steps):
            life.step()
            life.check()
    except Exception as error:
        error.add_note("\n".join([f"seed {seed}:", *life.script]))
        raise
