"""Members that each operate one node, whose keys can change, on the real contracts without clients."""

from __future__ import annotations

import asyncio
from dataclasses import replace

from quorumkit.engines.bft.cometbft_files import VALIDATOR
from quorumkit.engines.node_files import record_of
from quorumkit.model.rotation import Rotation
from quorumkit.operations.governance.rules_votes import current_rules
from quorumkit.operations.membership import rotation
from quorumkit.operations.membership.decisions import answer, list_decisions
from quorumkit.util.reporting import silent
from support.operators import World, on_chain


class Consortium(World):
    """Fakes what the node programs do about keys: they create them, and tell each other at once."""

    def __init__(self, monkeypatch, capsys, path, *, validators):
        world = on_chain(monkeypatch, capsys, path, validators=validators)
        super().__init__(world.platform, monkeypatch, capsys, world.stopped)
        self.chain, self.former, self.rotations, self._keys = world.chain, self.platform.former, {}, 100
        self.platform.call = self._call
        monkeypatch.setattr(rotation, "write_network", lambda *_: None)

    def rules(self):
        return asyncio.run(current_rules(self.nodes_of(None)))

    def replace_keys(self, name):
        """Gives a node that lost its disk new keys, for which the validators have signed. Returns its old account."""
        old = self.chain.accounts[name]
        self._switch(name, replace(self._with_new_account(name), enode_key=f"{self._keys:0128x}"))
        return old

    def settle(self, order=list, limit=60):
        """Lets operators approve what waits for them, one decision at a time, until nothing does. `order` arranges the
        operators for each turn. Returns the subjects."""
        subjects = []
        while found := asyncio.run(self._approve_one(order(sorted(self.chain.records.keys() - self.stopped)))):
            subjects.append(found)
            assert len(subjects) < limit, subjects
        return subjects

    def let_nodes_finish(self):
        """Lets the nodes carry out expulsions, until they send nothing more."""
        sent = None
        while self.rules().expelled and sent != (sent := len(self.chain.sent)):
            asyncio.run(self.chain.let_nodes_act())

    async def _approve_one(self, operators):
        for operator in operators:
            nodes = self.nodes_of(operator)
            if waiting := [each for each in await list_decisions(nodes) if each.waits_for]:
                await answer(nodes, waiting[0].id, silent, approves=True)
                return waiting[0].subject
        return None

    def _with_new_account(self, name):
        self._keys += 1
        identity = self.chain.records[name].identity
        keys = {**identity.further_keys, VALIDATOR: f"{self._keys:064x}"}
        return replace(identity, account=f"0x{self._keys:02x}".ljust(42, "c"), further_keys=keys)

    def _switch(self, name, identity):
        chain, plan = self.chain, self.platform.plan
        self.former[name] = (*self.former.get(name, ()), chain.records[name].identity)
        chain.accounts[name] = identity.account
        nodes = tuple(replace(each, identity=identity) if each.name == name else each for each in plan.nodes)
        self.platform.plan = plan = replace(plan, nodes=nodes)
        chain.records.update({node.name: record_of(plan, node) for node in nodes})
        chain.follow_expulsions()
        self.platform.store_members(name)

    async def _call(self, name, method, *params):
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
                self.rotations[name] = Rotation(
                    "account", False, self.chain.records[name].identity, self._with_new_account(name)
                )
            case "node_switch_keys":
                self.rotations[name] = replace(self.rotations[name], stage="switched")
                self._switch(name, self.rotations[name].new)
            case "node_end_rotation":
                del self.rotations[name]
            case "node_prepare_keys" | "node_rotation" | "node_move_ether":
                pass
            case "node_finished_rotation":
                return None
            case _:
                return await self.chain.call(name, method, *params)
        return self.rotations[name].to_json() if name in self.rotations else None
