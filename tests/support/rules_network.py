"""Nodes whose rules methods are the real ones, on a fake geth that runs the real contracts in py-evm.

Each transaction is a block of its own. Time passes only while the code under test sleeps.
"""

from __future__ import annotations

import asyncio
import json
from collections import Counter
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest

from quorumkit.engines.bft.driver import BftDriver
from quorumkit.engines.bft.governance import expulsions, rules_client, validators_client
from quorumkit.engines.bft.governance.reading import (
    GovernanceReader,
)
from quorumkit.engines.bft.keys import VALIDATOR, validator_address
from quorumkit.engines.bft.light.light_client import Height
from quorumkit.engines.bft.peers import light_urls
from quorumkit.engines.bft.rules import rules_contract
from quorumkit.engines.bft.validators import validator_contract
from quorumkit.engines.node_files import record_of
from quorumkit.errors import METHOD_NOT_FOUND, NotRunningError, RpcError
from quorumkit.model.network import plan
from quorumkit.model.rules import AMSTERDAM
from quorumkit.model.spec_file import parse_spec
from quorumkit.node.methods import voting_methods
from quorumkit.node.rules import rules_methods
from quorumkit.operations.governance import rules, voting
from support.evm import Evm
from support.fake_platform import FakePlatform
from support.rules import rules_account
from support.samples import bft_addresses, planned

RULES = rules_contract.address(1337)
_NOBODY = "0x" + "00" * 20


class RulesNetwork:
    """Tests may change the public attributes at any time."""

    def __init__(self, monkeypatch, validators=4, observers=0, directory=Path()):
        spec = parse_spec({"name": "bank", "nodes": {"validators": validators, "observers": observers}})
        identities = [node.identity for node in planned(spec).nodes]
        self.plan = plan(spec, identities, bft_addresses(spec)([]))
        self.records = {node.name: record_of(self.plan, node) for node in self.plan.nodes}
        self.accounts = {name: record.identity.account.lower() for name, record in self.records.items()}
        seats = [
            validator_contract.Validator(each.account, bytes.fromhex(each.further_keys[VALIDATOR]))
            for each in self.plan.genesis_validators
        ]
        alloc = {RULES: rules_account(), validator_contract.ADDRESS: validator_contract.genesis_account(seats)}
        self.evm = Evm(alloc)
        self.now = float(self.evm.timestamp)
        self.is_deployed = False
        self.gas_limit = 10**9
        self.balances = dict.fromkeys(self.accounts.values(), 10**21)
        self.stopped = set()
        self.earlier_release = set()
        """Nodes that know the rules contract, and no fork."""
        self.never_restarting = set()
        self.makes_empty_blocks = True
        self.seconds_per_block = 1
        self.genesis_forks = {"osakaTime": 0}
        self.fork_time = None
        """The time of Amsterdam that is in effect."""
        self.sent = []
        self.used = set()
        """Numbers of the blocks with a transaction."""
        self._statuses = []
        self.after_transaction = lambda: None

        def node_of(name):
            return SimpleNamespace(record=self.records[name], directory=directory / name, before_removing=None)

        self._methods = rules_methods(node_of) | voting_methods(node_of)
        self.behind = {}
        """Blocks that nodes lack, as they tell their peers."""
        self.platform = FakePlatform(self.plan, running=True)
        self.platform.call = self.call
        self.expulsions = {}
        """The part of each node's program that carries out expulsions, after `follow_expulsions`."""
        self.connected = set()
        """Ids of the peers that every node's CometBFT is connected to."""
        self.restarted, self.problems = [], {}
        self._seats = {}
        """The answer of the validator contract at each earlier block, if it differs from the next one."""
        for name in self.records:
            self.serve(name)

        async def connect(_, directory, record):
            return _Geth(self, record.name)

        monkeypatch.setattr(BftDriver, "connect", connect)
        monkeypatch.setattr(rules_client, "send_as_node", self._send)
        monkeypatch.setattr(rules_client, "send_signed", self._deploy)
        monkeypatch.setattr(rules_client, "peer_heights", self._peer_heights)
        monkeypatch.setattr(rules, "time", SimpleNamespace(time=lambda: self.now))
        monkeypatch.setattr(rules, "until", self._until)
        monkeypatch.setattr(voting, "_POLL", 0)
        monkeypatch.setattr(rules_client, "own_height", self._own_height)
        monkeypatch.setattr(validators_client, "send_as_node", self._send)
        monkeypatch.setattr(expulsions, "asyncio", SimpleNamespace(sleep=lambda _: asyncio.sleep(0)))
        monkeypatch.setattr(validators_client, "_since", self._since)
        monkeypatch.setattr(validators_client, "_who_signed", self._who_signed)

    def serve(self, name):
        """Starts a node, with its JSON-RPC."""
        self.platform.clients[name] = partial(_Client, self, name)
        self.platform.put({name: "running"})

    def voters(self, *names):
        """Returns the handle of the operator of these nodes; by default of all."""
        self.platform.put({name: "stopped" if name in self.stopped else "running" for name in self.records})
        return self.platform.open(*names)

    def follow_expulsions(self):
        """Lets the nodes carry out expulsions, one step at each block that a command waits for."""

        async def net_info(_):
            return {"peers": [{"node_info": {"id": each}} for each in self.connected]}

        for name, record in self.records.items():
            report = SimpleNamespace(
                publish=self.platform.figures.setdefault(name, {}).__setitem__,
                on_expelled=lambda found, name=name: self.platform.figures[name].update(expelled=sorted(found)),
                on_problems=lambda _, found, name=name: self.problems.update({name: found}),
                log=lambda level, text: pytest.fail(text),
                refuse=lambda _, name=name: self.restarted.append(name),
            )
            self.expulsions[name] = expulsions.Expulsions(Path(name), record, report, SimpleNamespace(call=net_info))

    async def let_nodes_act(self):
        self.new_block()
        for name in [name for name in self.expulsions if name not in self.stopped]:
            rpc = _Geth(self, name)
            vote_out = partial(validators_client.propose, rpc, Path(name), self.records[name], keys={}, admits=False)
            await self.expulsions[name].look(GovernanceReader(rpc, 1337), vote_out)

    def read(self, to, data):
        return self.evm.call(_NOBODY, to, data).output

    def change(self, name, **fields):
        self.records[name] = self.records[name].model_copy(update=fields)

    async def call(self, name, method, *params):
        if name in self.stopped:
            raise NotRunningError(f"{name} does not run")
        if method not in self._methods:
            error = RpcError(f"{name}: no such method")
            error.code = METHOD_NOT_FOUND
            raise error
        answer = json.loads(json.dumps(await self._methods[method](*json.loads(json.dumps(params)))))
        if method == "node_rules" and name in self.earlier_release:
            answer["features"].remove(AMSTERDAM)
            del answer["time"], answer["period"], answer["client_fork_time"]
        return answer

    @property
    def is_amsterdam(self):
        return self.fork_time is not None and self.evm.timestamp >= self.fork_time

    def new_block(self):
        self.now += self.seconds_per_block
        self.evm.number, self.evm.timestamp = self.evm.number + 1, int(self.now)

    async def _until(self, look, every):
        while not (found := await look()):
            if self.makes_empty_blocks:
                self.new_block()
            else:
                self.now += every
            await asyncio.sleep(0)
        return found

    async def _own_height(self, directory):
        return self.evm.number

    async def _since(self, *_):
        return {}

    async def _who_signed(self, comet, blocks):
        keys = [
            each.identity.further_keys[VALIDATOR] for name, each in self.records.items() if name not in self.stopped
        ]
        signed = Counter(dict.fromkeys(map(validator_address, keys), blocks))
        return signed, signed, blocks

    async def _deploy(self, directory, record, raw):
        deployment = rules_contract.deployment(1337)
        assert raw == deployment.raw
        assert self.balances[deployment.sender] >= rules_contract.DEPLOYMENT_GAS * rules_contract.DEPLOYMENT_PRICE
        self.new_block()
        self.used.add(self.evm.number)
        self.is_deployed = True

    async def _send(self, rpc, directory, record, call):
        if call["to"] == validator_contract.ADDRESS:
            self._seats[self.evm.number] = self.read(call["to"], validator_contract.validators_call())
        self.new_block()
        self.sent.append(call)
        self.used.add(self.evm.number)
        self.balances[call["to"]] = self.balances.get(call["to"], 0) + int(call.get("value", "0x0"), 16)
        self._statuses.append(self.evm.send(call["from"], call["to"], call["data"], gas=int(call["gas"], 16)).ok)
        voted = int(self.read(RULES, rules_contract.call("parameter", rules_contract.encode_name(AMSTERDAM))), 16)
        if voted > self.evm.timestamp and not self.is_amsterdam:
            self.fork_time = voted
        self.after_transaction()
        return hex(len(self._statuses) - 1)

    async def _peer_heights(self, directory, record):
        return {
            url: Height(
                self.evm.number - self.behind.get(peer.name, 0), 1, has_amsterdam=is_current, can_idle=is_current
            )
            for peer, url in zip(record.peers, light_urls(record), strict=True)
            if peer.name not in self.stopped
            for is_current in [peer.name not in self.earlier_release]
        }


class _Geth:
    def __init__(self, network, name):
        self._network, self._name = network, name

    async def __aenter__(self):
        return self

    async def __aexit__(self, *_):
        pass

    async def heads(self):
        while True:
            yield self._network.evm.number
            await asyncio.sleep(0)

    async def call(self, method, *params):
        return getattr(self, method)(*params)

    def eth_blockNumber(self):
        return hex(self._network.evm.number)

    def eth_getHeaderByNumber(self, _):
        network = self._network
        numbers = {"number": network.evm.number, "timestamp": network.evm.timestamp, "gasLimit": network.gas_limit}
        numbers |= {"baseFeePerGas": 0} | ({"slotNumber": 1} if network.is_amsterdam else {})
        numbers |= {"hash": network.evm.number, "parentHash": network.evm.number - 1}
        numbers |= dict.fromkeys(("logsBloom", "gasUsed"), 2**2048 - 1 if network.evm.number in network.used else 0)
        return {name: hex(number) for name, number in numbers.items()}

    def admin_nodeInfo(self):
        network = self._network
        knows = network.fork_time is not None and self._name not in network.never_restarting
        config = {"chainId": 1337, **network.genesis_forks, **({"amsterdamTime": network.fork_time} if knows else {})}
        return {"protocols": {"eth": {"config": config}}}

    def eth_call(self, call, block):
        if call["data"] == validator_contract.validators_call() and block.startswith("0x"):
            for number, seats in self._network._seats.items():
                if number >= int(block, 16):
                    return seats
        if call["to"] == RULES and not self._network.is_deployed:
            return "0x"
        outcome = self._network.evm.call(call.get("from", _NOBODY), call["to"], call["data"])
        if not outcome.ok:
            error = RpcError("execution reverted")
            error.code, error.data = 3, outcome.output
            raise error
        return outcome.output

    def eth_getCode(self, *_):
        return "0x60" if self._network.is_deployed else "0x"

    def eth_getBalance(self, account, _):
        return hex(self._network.balances.get(account.lower(), 0))

    def eth_getTransactionReceipt(self, sent):
        return {"status": hex(self._network._statuses[int(sent, 16)]), "blockNumber": self.eth_blockNumber()}


class _Client(_Geth):
    """A node's JSON-RPC as commands see it. A block comes whenever a command waits for one."""

    async def heads(self):
        while True:
            await self._network.let_nodes_act()
            yield self._network.evm.number
            await asyncio.sleep(0)
