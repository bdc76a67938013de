"""Random private programs, changes of parties and members, and lost data, compared with a model after each step.

QUORUMKIT_MODEL_STEPS=1000 makes the long run, and QUORUMKIT_MODEL_SEED other steps. `pytest -s` shows the steps.
"""

from __future__ import annotations

import asyncio
import os
import random
import shutil
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import pytest

from quorumkit.errors import RpcError
from quorumkit.ethereum.accounts import AccountKey, Transaction, sign
from quorumkit.ethereum.rpc import IpcRpc
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_record import read_record
from quorumkit.operations.network import load_network
from quorumkit.operations.privacy.private import add_party, remove_party
from quorumkit.operations.privacy.private_contracts import group_path
from quorumkit.util.reporting import silent
from support import cells
from support.networks import RunningNetwork, begin, brought_up, eventually, quorumkit
from support.private_client import Client
from support.private_model import Contract, Model

pytestmark = pytest.mark.network

STEPS = int(os.environ.get("QUORUMKIT_MODEL_STEPS", "80"))
SEED = int(os.environ.get("QUORUMKIT_MODEL_SEED", "1"))

SPEC = """\
name: model
nodes: {validators: 1, observers: 3}
consensus: {kind: bft, period: 0, empty_blocks: false}
transaction_manager: {}
"""
VALIDATOR = "node1"
PASSPHRASE = {"QUORUMKIT_PASSPHRASE": "a test"}

WEIGHTS = {
    "create": 50,
    "create_proxy": 40,
    "write": 160,
    "write_signed": 120,
    "copy": 200,
    "forward": 160,
    "spawn": 90,
    "add_party": 70,
    "add_party_to_group": 40,
    "remove_party": 50,
    "kill_during_write": 15,
    "kill_command": 5,
    "lose_stores": 12,
    "lose_payloads": 4,
    "lose_state": 4,
    "put_back_old_copy": 8,
    "restore_backup": 4,
    "replace_node": 4,
    "remove_and_add_node": 4,
}
"""Steps of each kind among 1,000. Every run has each kind at least once."""


def schedule(chance: random.Random, steps: int) -> list[str]:
    first = ["create"] * 5
    rare = [kind for kind, weight in WEIGHTS.items() for _ in range(max(1, weight * steps // 1000)) if weight < 40]
    usual = {kind: weight for kind, weight in WEIGHTS.items() if weight >= 40}
    rest = [*rare, *usual]
    rest += chance.choices([*usual], [*usual.values()], k=max(0, steps - len(first) - len(rest)))
    chance.shuffle(rest)
    # A failure shows little before there are contracts with a history.
    early = [index for index, kind in enumerate(rest) if kind in usual][:25]
    return first + [rest[index] for index in early] + [kind for index, kind in enumerate(rest) if index not in early]


class Nodes:
    """The nodes of the real network, by name."""

    def __init__(self, network: RunningNetwork) -> None:
        self.network = network
        self.block = 0
        """Block of the last step."""

    @property
    def names(self) -> list[str]:
        return sorted(path.name for path in self.network.path.glob("nodes/node*"))

    def directory(self, node: str) -> Path:
        return self.network.path / "nodes" / node

    def identity(self, node: str) -> Any:
        return read_record(self.directory(node)).identity

    def ask(self, node: str, method: str, *params: Any) -> Any:
        return self.network.ask(int(node.removeprefix("node")), method, *params)

    def ask_each(self, node: str, method: str, several: Sequence[Sequence[Any]]) -> list[Any]:
        async def call() -> list[Any]:
            async with await IpcRpc.connect(self.directory(node) / "data/geth.ipc") as rpc:
                return [
                    answer
                    for first in range(0, len(several), 500)
                    for answer in await rpc.call_each(method, several[first : first + 500])
                ]

        return asyncio.run(call())

    def is_behind(self, node: str) -> bool:
        """Whether the node says that it may lack something, or does not answer."""
        try:
            status = self.ask(node, "quorumkit_privateStatus")
            height = int(self.ask(node, "eth_blockNumber"), 16)
        except RpcError:
            return True
        signs = ("syncing", "behind", "notCompared", "stopped", "problem")
        return height < self.block or any(status.get(name) for name in signs)

    def values(self, node: str, contracts: Sequence[Contract]) -> list[int | RpcError | None]:
        """Reads contracts: the value, None if the node has no such contract, or the node's refusal."""
        codes = self.ask_each(node, "eth_getCode", [(each.address, "latest") for each in contracts])
        slots = self.ask_each(node, "eth_getStorageAt", [(each.address, "0x0", "latest") for each in contracts])
        found: list[int | RpcError | None] = []
        for code, slot in zip(codes, slots, strict=True):
            if isinstance(code, RpcError) or isinstance(slot, RpcError):
                found.append(code if isinstance(code, RpcError) else slot)
            else:
                found.append(None if (code, int(slot, 16)) == ("0x", 0) else int(slot, 16))
        return found

    def receipt(self, node: str, transaction: str) -> dict[str, Any]:
        def look() -> Any:
            try:
                return self.ask(node, "eth_getTransactionReceipt", transaction)
            except RpcError:  # the node is restarting
                return None

        return eventually(look, f"the receipt of {transaction} on {node}", pause=0.02)

    def stop(self, node: str) -> None:
        self.network.control("node_stop", [node])

    def start(self, node: str) -> None:
        self.network.control("node_start", [node])

    def wait_until_complete(self) -> None:
        eventually(self.network.complete, "all nodes run with all peers", pause=0.2)


class Run:
    """Makes each step on the network and in the model. The steps' names are the keys of `WEIGHTS`."""

    def __init__(self, network: RunningNetwork, scratch: Path, chance: random.Random) -> None:
        self.network, self.nodes, self.model = network, Nodes(network), Model()
        self._scratch, self._chance = scratch, chance
        self._payloads: dict[str, set[str]] = {}
        """The keys that may have each payload, by the payload's hash."""
        self._user = AccountKey.fresh()
        self._nonces: dict[int, int] = {}
        """The user's next nonce, by chain id."""
        self._signed: list[str] = []
        """The user's transactions that have run."""

    # Comparison with the model.

    def compare(self) -> None:
        """Checks that no node serves another state without saying that it is behind, and that all catch up."""
        for node in self.nodes.names:
            eventually(lambda node=node: self._has_caught_up(node), f"{node} catches up", pause=0.02)

    def _has_caught_up(self, node: str) -> bool:
        contracts = [each for each in self.model.contracts if node not in each.undefined_on]
        is_behind = self.nodes.is_behind(node)
        try:
            values = self.nodes.values(node, contracts)
        except RpcError:  # the node is restarting
            return False
        wrong = []
        for contract, value in zip(contracts, values, strict=True):
            expected = contract.expected_on(node)
            assert expected is not None or not isinstance(value, int), f"{node} has {contract}"
            if value != expected and not isinstance(value, RpcError):
                wrong.append(f"{value} for {contract}")
        is_behind = is_behind or (bool(wrong) and self.nodes.is_behind(node))
        assert is_behind or not wrong, f"{node} does not say that it is behind, but has {wrong[0]}"
        return not is_behind and not any(isinstance(value, RpcError) for value in values)

    def check_payloads(self, hashes: Sequence[str] = ()) -> None:
        """Checks that no node has a payload of other parties: these payloads, or all."""
        for node in self.nodes.names:
            key = self.nodes.identity(node).tm_key
            foreign = [each for each in hashes or self._payloads if key not in self._payloads[each]]
            answers = self.nodes.ask_each(node, "eth_getQuorumPayload", [(each,) for each in foreign])
            assert [each for each in answers if each != "0x"] == [], f"{node} has payloads of other parties"

    def check_parties(self) -> None:
        listed = self.network.on_node("private list", "--json").json
        found = {each["address"].lower(): each for each in listed["contracts"]}
        for contract in self.model.usable:
            assert {party["name"] for party in found[contract.address]["parties"]} == contract.parties
            assert found[contract.address]["state"] == "active"

    # Transactions.

    def _send(self, parties: frozenset[str], fields: dict[str, str], *, victim: str = "") -> dict[str, Any] | str:
        """Sends a transaction through any party, and returns its receipt, or the reason for its refusal. Kills the node
        `victim` as soon as the transaction is sent."""
        sender = self._chance.choice(sorted(parties - {victim}))
        keys = {node: self.nodes.identity(node).tm_key for node in sorted(parties)}
        recipients = [key for node, key in keys.items() if node != sender]
        fields = fields | {"from": self.nodes.identity(sender).account, "gas": cells.GAS}
        try:
            sent = self.nodes.ask(sender, "eth_sendTransaction", fields | {"privateFor": recipients})
        except RpcError as error:
            return error.message
        if victim:
            self._kill(victim)
        receipt = self.nodes.receipt(sender, sent)
        self.nodes.block = int(receipt["blockNumber"], 16)
        block = self.nodes.ask(sender, "eth_getBlockByNumber", receipt["blockNumber"], True)
        (payload,) = [each["input"] for each in block["transactions"] if each["hash"] == sent]
        self._payloads[payload] = {*keys.values()}
        if not victim:
            self.check_payloads([payload])
        return receipt

    def _call(self, target: Contract, succeeds: bool, *call: Any, victim: str = "") -> str:
        outcome = self._send(target.parties, {"to": target.address, "data": cells.call(*call)}, victim=victim)
        about = f"{call} on {target}: {outcome}"
        if isinstance(outcome, str):
            assert not succeeds, about
            return "refused"
        assert outcome["status"] == ("0x1" if succeeds else "0x0"), about
        assert succeeds or outcome.get("reason"), about
        return "succeeded" if succeeds else "failed"

    def _create(self, parties: frozenset[str], code: str, implementation: Contract | None = None) -> str:
        receipt = self._send(parties, {"data": code})
        assert not isinstance(receipt, str), receipt
        assert receipt["status"] == "0x1", receipt
        self.model.create(receipt["contractAddress"], parties, implementation)
        return ", ".join(sorted(parties))

    def _pick(self, preferred: Callable[[Contract], bool] = lambda _: True) -> Contract:
        """Picks a contract, mostly one that meets the condition."""
        if not self.model.usable:
            self.create()
        usable = self.model.usable
        fitting = [contract for contract in usable if preferred(contract)]
        return self._chance.choice(fitting if fitting and self._chance.random() < 0.75 else usable)

    def _pick_runnable(self) -> Contract:
        return self._pick(lambda each: each.runs_for(each.parties))

    def _some_of(self, nodes: Sequence[str]) -> frozenset[str]:
        return frozenset(self._chance.sample(nodes, min(len(nodes), self._chance.choice([1, 2, 2, 2, 3, 3, 4]))))

    def create(self) -> str:
        return self._create(self._some_of(self.nodes.names), cells.CREATION)

    def create_proxy(self) -> str:
        chosen = self._pick()
        implementation = chosen.implementation or chosen
        parties = self._some_of(sorted(implementation.parties))
        return self._create(parties, cells.proxy_creation(implementation.address), implementation)

    def write(self) -> str:
        target, number = self._pick_runnable(), self._chance.randrange(1, 1000)
        return self._call(target, self.model.write(target, number), "write", number)

    def write_signed(self) -> str:
        """Writes with a user's key at the group's URL, after trying to run the user's earlier transactions there."""
        target, number = self._pick_runnable(), self._chance.randrange(1, 1000)
        if not target.runs_for(target.parties) or len(target.parties) == 1:  # a single party can lose its nonces
            return self.write()
        node = self._chance.choice(sorted(target.parties - target.undefined_on))
        chain_id = self._chain_ids()[target.address]
        group = Client(self.network.reported()[node]["rpc_url"] + group_path(chain_id))
        for earlier in self._signed[-3:]:
            with pytest.raises(RpcError, match=r"nonce too low|chain id"):
                group("eth_sendRawTransaction", earlier)
        nonce = group.nonce(self._user.account)
        assert nonce == self._nonces.get(chain_id, nonce)
        to, data = (bytes.fromhex(text[2:]) for text in (target.address, cells.call("write", number)))
        signed = sign(Transaction(chain_id, nonce, int(cells.GAS, 16), to, 0, data), self._user)
        receipt = group.receipt(group("eth_sendRawTransaction", signed.raw))
        assert receipt["status"] == "0x1", receipt
        self.model.write(target, number)
        self.nodes.block, self._nonces[chain_id] = int(receipt["blockNumber"], 16), nonce + 1
        self._signed.append(signed.raw)
        return f"chain id {chain_id}"

    def copy(self) -> str:
        target = self._pick_runnable()
        source = self._pick(lambda each: each.parties > target.parties)
        return self._call(target, self.model.copy(target, source), "copy", source.address)

    def forward(self) -> str:
        target, number = self._pick_runnable(), self._chance.randrange(1, 1000)
        other = self._pick(lambda each: each.parties == target.parties)
        return self._call(target, self.model.forward(target, other, number), "forward", other.address, number)

    def spawn(self) -> str:
        factory, salt = self._pick(lambda each: bool(each.used_salts)), self._chance.randrange(2)
        return self._call(factory, self.model.spawn(factory, salt), "spawn", salt)

    # Changes of parties.

    def _with_others(self, first: Contract, condition: Callable[[Contract], bool]) -> list[Contract]:
        others = [each for each in self.model.usable if each is not first and condition(each)]
        return [first, *self._chance.sample(others, min(len(others), self._chance.randrange(3)))]

    def _chain_ids(self) -> dict[str, int]:
        """Returns the chain id of each contract, and checks that its parties agree and no two sets share one."""
        found, parties_of = {}, {}
        usable = {contract.address: contract for contract in self.model.usable}
        for node in self.nodes.names:
            for each in self.nodes.ask(node, "quorumkit_privateContracts"):
                if (contract := usable.get(each["address"])) and node in contract.parties - contract.undefined_on:
                    chain_id = int(each["chainId"], 16)
                    assert found.setdefault(contract.address, chain_id) == chain_id, f"{node}: {contract}"
                    assert parties_of.setdefault(chain_id, contract.parties) == contract.parties, f"{node}: {contract}"
        return found

    def _change(self, change: Callable[..., Any], node: str, contracts: Sequence[Contract]) -> str:
        network, chain_ids = load_network(NetworkDirectory(self.network.path)), self._chain_ids()
        changes = asyncio.run(change(network, node, [each.address for each in contracts], silent))
        assert [each.missing for each in changes] == [()] * len({each.parties for each in contracts})
        for contract in contracts:
            (self.model.add_party if change is add_party else self.model.remove_party)(contract, node)
        for each in changes:
            assert each.group
            assert each.group.chain_id
            for address in map(str.lower, each.contracts):
                assert (chain_ids[address] == each.group.chain_id) == each.group.keeps_chain_id
                chain_ids[address] = each.group.chain_id
            assert each.group.keeps_chain_id != any("another chain id" in text for text in each.warnings)
        self.compare()
        assert self._chain_ids() == chain_ids
        kept = sum(bool(each.group and each.group.keeps_chain_id) for each in changes)
        return f"{node}, {len(contracts)} contracts, {kept} of {len(changes)} groups moved"

    def _to_extend(self) -> tuple[str, list[Contract]]:
        names = frozenset(self.nodes.names)
        while (first := self._pick(lambda each: each.parties != names)).parties == names:
            self.create()
        node = self._chance.choice(sorted(names - first.parties))
        return node, self._with_others(first, lambda each: node not in each.parties)

    def add_party(self) -> str:
        return self._change(add_party, *self._to_extend())

    def add_party_to_group(self) -> str:
        """Adds a party to all contracts of a group, preferably so that the new parties have no contracts yet."""
        taken = {each.parties for each in self.model.contracts}
        choices = [self._to_extend() for _ in range(5)]
        node, (first, *_) = min(choices, key=lambda choice: choice[1][0].parties | {choice[0]} in taken)
        return self._change(add_party, node, [each for each in self.model.usable if each.parties == first.parties])

    def remove_party(self) -> str:
        while len((first := self._pick(lambda each: len(each.parties) > 1)).parties) == 1:
            self.create()
        node = self._chance.choice(sorted(first.parties))
        contracts = self._with_others(first, lambda each: each.parties > {node})
        return self._change(remove_party, node, contracts)

    def kill_command(self) -> str:
        """Kills `add-party` after its first transactions, and repeats it."""
        node, contracts = self._to_extend()
        words = ["private", "add-party", node, *(each.address for each in contracts), "--dir", self.network.path]
        wanted = self.network.height() + self._chance.randint(1, 2)
        with begin(*words) as command:
            eventually(lambda: command.poll() is not None or self.network.height() >= wanted, "a block", pause=0.01)
            command.kill()
        repeated = quorumkit(*words)
        assert repeated.code == 0, repeated.err
        for contract in contracts:
            self.model.add_party(contract, node)
        return node

    # Failures.

    def _kill(self, node: str) -> None:
        before = self.network.reported()[node]["processes"]
        processes = self._chance.choice([[], ["tm"], sorted(before)[-1:]])
        self.network.control("node_fault", node, {"kind": "kill", "processes": processes})

        def has_restarted() -> bool:
            now = self.network.reported()[node]["processes"]
            return all(now.get(name, before[name]) != before[name] for name in processes or before)

        eventually(has_restarted, f"{node} restarts", pause=0.1)

    def kill_during_write(self) -> str:
        target, number = self._pick(lambda each: len(each.parties) > 1), self._chance.randrange(1, 1000)
        victim = self._chance.choice(
            sorted(target.parties if len(target.parties) > 1 else {*self.nodes.names} - target.parties)
        )
        return f"{victim}, " + self._call(target, self.model.write(target, number), "write", number, victim=victim)

    def lose_stores(self, *, payloads: bool = True, state: bool = True) -> str:
        node = self._chance.choice(self.nodes.names)
        self.nodes.stop(node)
        if state:
            shutil.rmtree(self.nodes.directory(node) / "data/private")
        if payloads:
            for file in self.nodes.directory(node).glob("tm/payloads.sqlite*"):
                file.unlink()
            self.model.lose_data(node)
        self.nodes.start(node)
        return node

    def lose_payloads(self) -> str:
        return self.lose_stores(state=False)

    def lose_state(self) -> str:
        return self.lose_stores(payloads=False)

    def _observer(self) -> str:
        """Picks a node whose directory may be replaced; the only validator must keep its chain."""
        return self._chance.choice([node for node in self.nodes.names if node != VALIDATOR])

    def _make_progress(self, node: str) -> None:
        """Makes some steps that a copy of the node's files will lack."""
        for _ in range(2):
            target = self._pick(lambda each: each.parties > {node})
            self._call(target, self.model.write(target, 1), "write", 1)
            self.compare()
        self._chance.choice([self.add_party, self.remove_party, self.spawn])()
        self.compare()

    def put_back_old_copy(self) -> str:
        node, copy = self._observer(), self._scratch / "copy"
        self.nodes.stop(node)
        shutil.copytree(self.nodes.directory(node), copy, ignore=shutil.ignore_patterns("*.ipc", "*.sock"))
        self.nodes.start(node)
        self.settle()
        self._make_progress(node)
        self.nodes.stop(node)
        shutil.rmtree(self.nodes.directory(node))
        copy.rename(self.nodes.directory(node))
        self.model.lose_data(node)
        self.nodes.start(node)
        return node

    def restore_backup(self) -> str:
        node, backup = self._observer(), self._scratch / "backup"
        made = quorumkit("backup", self.network.path, "--to", backup, env=PASSPHRASE)
        assert made.code == 0, made.err
        self.settle()
        self._make_progress(node)
        self.nodes.stop(node)
        shutil.rmtree(self.nodes.directory(node))
        restored = quorumkit("restore", backup, self.network.path, "--node", node, env=PASSPHRASE)
        assert restored.code == 0, restored.err
        backup.unlink()
        self.model.lose_data(node)
        self.nodes.start(node)
        return node

    def replace_node(self) -> str:
        node, chain_ids = self._observer(), self._chain_ids()
        self.nodes.stop(node)
        shutil.rmtree(self.nodes.directory(node))
        assert self.network.on_node("node replace", node, "--json").json["parties"]["complete"]
        self.model.replace_node(node)
        self.compare()
        assert self._chain_ids().items() <= chain_ids.items()
        return node

    def remove_and_add_node(self) -> str:
        node = self._observer()
        assert self.network.on_node("node remove", node, "--json").json["parties"]["complete"]
        self.model.remove_node(node)
        self.compare()
        return f"{node}, then {self.network.on_node('node add', '--json').json['added'][0]}"

    def settle(self) -> None:
        """Compares the nodes while they recover from a failure, and waits until they take transactions again."""
        self.compare()
        self.nodes.wait_until_complete()
        self.compare()
        self.check_payloads()


def test_parties_have_the_state_of_the_model_and_nobody_else_has_any(bft, tmp_path: Path) -> None:
    path = tmp_path / "model"
    path.mkdir()
    (path / "quorumkit.yaml").write_text(SPEC)
    chance = random.Random(SEED)
    with brought_up(path) as network:
        run = Run(network, tmp_path, chance)
        run.settle()
        for number, kind in enumerate(schedule(chance, STEPS), start=1):
            began = time.monotonic()
            print(f"{number} {kind}: ", end="", flush=True)
            print(getattr(run, kind)(), end="", flush=True)
            run.nodes.block = max(run.nodes.block, *(each["block"] or 0 for each in network.reported().values()))
            run.settle() if WEIGHTS[kind] < 40 else run.compare()
            print(f" ({time.monotonic() - began:.1f} s)")
        run.check_payloads()
        run.check_parties()
