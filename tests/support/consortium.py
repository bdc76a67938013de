"""Members that each operate one node, whose keys can change, on the real contracts without clients."""

from __future__ import annotations

import asyncio
import contextlib
import math
from dataclasses import replace
from types import SimpleNamespace

from quorumkit.engines.bft.governance.open_votes import publish_open_votes
from quorumkit.engines.bft.governance.reading import (
    GovernanceReader,
)
from quorumkit.engines.bft.keys import VALIDATOR
from quorumkit.engines.bft.validators import validator_contract
from quorumkit.engines.node_files import record_of
from quorumkit.errors import NodeError
from quorumkit.model.consensus import consensus_of
from quorumkit.model.roster import ChainReading, derive_roster
from quorumkit.model.rotation import Rotation
from quorumkit.operations.governance.rules_votes import current_rules
from quorumkit.operations.membership import rotation
from quorumkit.operations.membership.decisions import answer, list_decisions
from quorumkit.util.reporting import silent
from quorumkit.util.tasks import background_tasks
from support.operators import World, on_chain
from support.samples import bft_addresses, planned, spec_of


class Killed(BaseException):
    """Ends a command. Nothing that it does afterwards reaches a node."""


def quorum_of(seats):
    return 2 * seats // 3 + 1


class Consortium(World):
    """Fakes what the node programs do about keys: they create them, and tell each other at once."""

    def __init__(self, monkeypatch, capsys, path, *, validators):
        world = on_chain(monkeypatch, capsys, path, validators=validators)
        super().__init__(world.platform, monkeypatch, capsys, world.stopped)
        self.chain, self.former, self.rotations, self._keys = world.chain, self.platform.former, {}, 100
        self.platform.call, self.chain.after_transaction = self._call, self._after_transaction
        self.needs_quorum = False
        """Whether a transaction fails the test if too few validators can sign after it."""
        self._path, self._calls_left = path, math.inf
        monkeypatch.setattr(rotation, "write_network", lambda *_: None)

    def rules(self):
        return asyncio.run(current_rules(self.nodes_of(None)))

    def seats(self):
        """Returns the validators' keys, by account."""
        answer = self.chain.read(validator_contract.ADDRESS, validator_contract.validators_call())
        return {seat.account.lower(): seat.key.hex() for seat in validator_contract.read_validators(answer)}

    def roster_of(self, name, chance):
        """Derives a member's roster from its directory and the chain, with members and seats in random order."""
        members, seats = self.nodes_of(name).members, [*self.seats().items()]
        expelled = frozenset(self.platform.figures[name].get("expelled", ()))
        reading = ChainReading(dict(chance.sample(seats, len(seats))), expelled)
        return derive_roster(chance.sample(members, len(members)), reading, consensus_of("bft").quorum)

    def join(self):
        """Adds an observer that all members have welcomed, and returns its name."""
        nodes = self.platform.plan.nodes
        spec = spec_of(1, len(nodes), consensus={"kind": "bft"})
        node = replace(planned(spec).nodes[-1], endpoints=bft_addresses(spec)([])[-1])
        (self._path / node.name).mkdir()
        self._set_nodes((*nodes, node))
        self.chain.serve(node.name)
        return node.name

    @contextlib.contextmanager
    def sometimes_killing(self, chance):
        """May kill the command in the block, before one of its calls to a node."""
        self._calls_left = chance.randrange(2, 24) if chance and chance.random() < 0.3 else math.inf
        try:
            yield
        except Killed:
            self.log.append("  killed")
            self._capsys.readouterr()
        finally:
            self._calls_left = math.inf

    def replace_keys(self, name):
        """Gives a node that lost its disk new keys, for which the validators have signed. Returns its old account."""
        self.log.append(f"{name} gets new keys")
        old = self.chain.accounts[name]
        self._switch(name, replace(self._with_new_account(name), enode_key=f"{self._keys:0128x}"))
        return old

    def settle(self, chance=None, limit=80):
        """Lets operators approve what waits for them, one decision at a time, until nothing does. With `chance`, they
        do so in random order, and some commands are killed. Returns the subjects."""
        subjects = []
        while found := asyncio.run(self._approve_one(chance)):
            subjects.append(found)
            assert len(subjects) < limit, subjects
        return subjects

    def let_nodes_finish(self):
        """Lets the nodes carry out expulsions, until they send nothing more."""
        sent = None
        while self.rules().expelled and sent != (sent := len(self.chain.sent)):
            for _ in range(3):  # a validator that was voted out keeps its peers for so many blocks
                self.chain.new_block()
            asyncio.run(self.chain.let_nodes_act())

    async def let_nodes_read_votes(self):
        """Runs one round of each node's task that follows the votes."""
        rounds = asyncio.Queue()
        report = SimpleNamespace(publish=lambda *_: None, on_problems=lambda *_: rounds.put_nowait(None))
        for name in sorted(self.chain.records.keys() - self.stopped):
            rpc, record = self.platform.clients[name](), self.chain.records[name]
            async with background_tasks(
                publish_open_votes(GovernanceReader(rpc, 1337), self._path / name, record, report)
            ):
                await rounds.get()

    async def _approve_one(self, chance):
        """An operator whose approval is refused leaves it until the others have acted."""
        order, refusal = (lambda items: chance.sample(items, len(items))) if chance else list, None
        for operator in order(sorted(self.chain.records.keys() - self.stopped)):
            nodes = self.nodes_of(operator)
            for decision in order([each for each in await list_decisions(nodes) if each.waits_for]):
                self.log.append(f"{operator}$ quorumkit votes approve {decision.id}")
                try:
                    with self.sometimes_killing(chance):
                        await answer(nodes, decision.id, silent, approves=True)
                except NodeError as error:
                    if "blocks" not in error.message:
                        raise
                    self.log.append(f"  refused: {(refusal := error)}")
                else:
                    return decision.subject
        if refusal:
            raise refusal
        return None

    def _after_transaction(self):
        keys = {*self.seats().values()}
        for name, begun in self.rotations.items():
            if begun.key == "validator" and begun.new.further_keys[VALIDATOR] in keys:
                self._finish_switch(name)  # a node does this by itself
        running = (each.identity for name, each in self.chain.records.items() if name not in self.stopped)
        signers = keys & {each.further_keys[VALIDATOR] for each in running}
        assert not self.needs_quorum or len(signers) >= quorum_of(len(keys)), f"{len(signers)} of {len(keys)} can sign"

    def _finish_switch(self, name):
        if self.rotations[name].stage != "switched":
            self.rotations[name] = replace(self.rotations[name], stage="switched")
            self._switch(name, self.rotations[name].new)

    def _with_new_account(self, name):
        self._keys += 1
        identity = self.chain.records[name].identity
        keys = dict.fromkeys(identity.further_keys, f"{self._keys:064x}")
        account = f"0x{self._keys:02x}".ljust(42, "c")
        self.chain.balances[account] = 10**21  # this chain has no bridge to grant the ether for the rules contract
        return replace(identity, account=account, further_keys=keys)

    def _switch(self, name, identity):
        self.former[name] = (*self.former.get(name, ()), self.chain.records[name].identity)
        nodes = self.platform.plan.nodes
        self._set_nodes(tuple(replace(each, identity=identity) if each.name == name else each for each in nodes))
        self.platform.store_members(name)

    def _set_nodes(self, nodes):
        self.platform.plan = plan = replace(self.platform.plan, nodes=nodes)
        self.chain.accounts.update({node.name: node.identity.account for node in nodes})
        self.chain.records.update({node.name: record_of(plan, node) for node in nodes})
        self.chain.follow_expulsions()

    async def _call(self, name, method, *params):
        self._calls_left -= 1
        if self._calls_left < 0:
            raise Killed
        if name in self.stopped:
            return await self.chain.call(name, method, *params)
        match method:
            case "node_replace":
                identity, former = self.chain.records[params[0]].identity, self.former[params[0]]
                keys = {"account": identity.account, "enode_key": identity.enode_key}
                return {
                    "name": params[0],
                    "replaced": True,
                    "needed": 3,
                    "former": [each.account for each in former],
                    **keys,
                }
            case "node_has_exchange":
                return True
            case "node_prepare_keys" if name not in self.rotations:
                key, old, new = params[1], self.chain.records[name].identity, self._with_new_account(name)
                new = new if key == "account" else replace(new, account=old.account)
                self.rotations[name] = Rotation(key, False, old, new)
            case "node_switch_keys":
                self._finish_switch(name)
            case "node_end_rotation":
                del self.rotations[name]
            case "node_prepare_keys" | "node_rotation" | "node_move_ether":
                pass
            case "node_finished_rotation":
                return None
            case _:
                return await self.chain.call(name, method, *params)
        return self.rotations[name].to_json() if name in self.rotations else None
