"""`quorumkit recover` on four nodes with real keys and files, whose clients are fakes."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from types import SimpleNamespace

import pytest
from eth_abi import encode

from quorumkit.cli.main import run
from quorumkit.engines.bft import recovered_chain, recovery_plans, sync
from quorumkit.engines.bft.cometbft_files import (
    COMMITTED_FILE,
    SIGNED,
    VALIDATOR,
    CommittedFile,
    light_urls,
    signing_state,
)
from quorumkit.engines.bft.driver import BftDriver
from quorumkit.engines.bft.recovered_chain import IN_CHAIN, consensus_genesis_of, read_recoveries
from quorumkit.errors import NodeError, RestartNeededError, RpcError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_record import read_record
from quorumkit.node.recovery import recovery_methods
from quorumkit.operations import recovery as operation
from quorumkit.operations.create import generate
from quorumkit.util.reporting import silent
from support.commands import Result
from support.fake_platform import FakeNetwork
from support.samples import bft_addresses, spec_of

BLOCK, HASH = 40, "0x" + "ab" * 32
PLAN = Path("recovery.json")


class Chain:
    """A chain that stands still at block 40, as node3 and node4 are gone. Stands in for geth and the light ports."""

    def __init__(self, root):
        spec = spec_of(4, 1, consensus={"kind": "bft"})
        self.directory = NetworkDirectory(root / "mynet")
        self.plan = generate(self.directory, spec, bft_addresses(spec), silent)
        self.network = FakeNetwork(self.plan, running=True)
        self.network.put({"node3": "stopped", "node4": "stopped"})
        self.head = {"number": hex(BLOCK), "hash": HASH, "parentBeaconBlockRoot": hex(BLOCK)}
        self.names = dict(zip(light_urls(self.record("node5")), ("node1", "node2", "node3", "node4"), strict=True))
        self.dropped = []
        for name in ("node1", "node2", "node3", "node5"):
            (self.directory.node(name) / COMMITTED_FILE).with_name("blockstore.db").mkdir()
            CommittedFile(self.directory.node(name) / COMMITTED_FILE).commit(BLOCK, HASH)
        methods = recovery_methods(self._node)
        self.network.answers = {
            name: lambda _, *params, method=method: method(*params) for name, method in methods.items()
        }

    def record(self, name):
        return read_record(self.directory.node(name))

    def _node(self, name):
        async def stop():
            self.network.figures[name] = {"height": BLOCK + 20}

        directory, record = self.directory.node(name), self.record(name)
        return SimpleNamespace(directory=directory, record=record, log=lambda *_: None, stop=stop, start=lambda: None)

    async def __aenter__(self):
        return self

    async def __aexit__(self, *_):
        pass

    async def call(self, method, *params):
        if method == "eth_getBlockByNumber":
            return self.head
        seats = [
            (node.identity.account, bytes.fromhex(node.identity.further_keys[VALIDATOR]))
            for node in self.plan.nodes[:4]
        ]
        return "0x" + encode(["(address,bytes32)[]"], [seats]).hex()

    async def ask(self, url, method, params):
        name = self.names.get(url, "node5")
        if self.network.states[name] == "stopped":
            raise RpcError("not reachable")
        if method == "recoveries":
            return recovery_plans.shown_recoveries(self.directory.node(name))
        heights = {"latest_block_height": BLOCK, "earliest_block_height": 1}
        return {
            "node_info": {"network": consensus_genesis_of(self.directory.node(name))["chain_id"]},
            "sync_info": heights,
        }


@pytest.fixture
def chain(tmp_path, monkeypatch):
    chain = Chain(tmp_path)

    async def connect(*_):
        return chain

    async def status(_):
        return SimpleNamespace(height=BLOCK)

    async def drop(network, names, progress):
        chain.dropped = names

    monkeypatch.chdir(tmp_path)
    chain.network.replace_all(monkeypatch)
    monkeypatch.setattr(BftDriver, "connect", connect)
    monkeypatch.setattr(recovery_plans.CometRpc, "status", status)
    monkeypatch.setattr(recovery_plans, "ask_by_http", chain.ask)
    monkeypatch.setattr(operation, "drop_nodes", drop)
    return chain


@pytest.fixture
def recover(chain, capsys):
    return lambda *words: Result(run(["recover", *map(str, words), "-d", "mynet"]), *capsys.readouterr())


@pytest.fixture
def signed(recover):
    assert "continue after block 40 with node1, node2" in recover("plan", "--without", "node3, node4").out
    assert "all survivors have signed" in recover("sign", PLAN).out


def test_nodes_begin_a_new_consensus_once_geth_has_the_recovery_block(chain, recover, signed):
    node, before = chain.directory.node("node1"), consensus_genesis_of(chain.directory.node("node1"))

    assert "the chain continues after block 40" in recover("apply", PLAN).out
    assert (recover("apply", PLAN, "--json").json["is_new"], chain.dropped) == (False, ["node3", "node4"])
    assert (consensus_genesis_of(node), recovered_chain.recovery_to_fetch(node)) == (before, None)
    assert json.loads(recovered_chain.recover_arguments(node)[1])["parent"] == HASH

    (node / IN_CHAIN).write_text("1")
    home = node / recovered_chain.home_flags(node)[1]
    genesis = json.loads((home / "config/genesis.json").read_text())
    assert genesis["chain_id"] != before["chain_id"] and len(genesis["chain_id"]) <= 50
    assert (genesis["initial_height"], [each["name"] for each in genesis["validators"]]) == ("51", ["node1", "node2"])
    assert (home / "data").resolve() == (node / SIGNED).parent.resolve()
    assert [*recovered_chain.lost_members(node)] == [3, 4]


@pytest.mark.parametrize(
    ("without", "reason"),
    [
        ("node4", "needs no recovery"),
        ("node2,node3", "node2 answers"),
        ("node4,node5", "node5 is not a validator"),
        ("1,2,3,4", "at least one"),
    ],
)
def test_needless_or_wrong_plan_is_refused(recover, without, reason):
    assert (reason in recover("plan", "--without", without).err, PLAN.exists()) == (True, False)


def test_plan_needs_every_survivors_signature(chain, recover):
    recover("plan", "--without", "node3,node4")
    chain.network.put({"node2": "stopped"})

    assert "node2: not running" in recover("sign", PLAN).err
    assert "lacks the signature of node2" in recover("apply", PLAN).err
    assert len(recover("plan", "--without", "node3,node4", "--json").json["recovery"]["signatures"]) == 1


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"height": 99}, "lacks a valid signature"),
        ({"chain": "other"}, "another network"),
        ({"format": 2}, "newer version"),
        ({"lost": []}, "not a plan"),
    ],
)
def test_edited_plan_is_refused(chain, recover, signed, change, reason):
    PLAN.write_text(json.dumps(json.loads(PLAN.read_text()) | change))

    assert (reason in recover("apply", PLAN).err, read_recoveries(chain.directory.node("node1"))) == (True, [])


def test_plan_is_void_once_a_lost_validator_answers_or_the_chain_has_moved(chain, recover, signed):
    chain.network.put({"node3": "running"})
    assert "node3 answers" in recover("apply", PLAN).err

    chain.network.put({"node3": "stopped"})
    chain.head |= {"number": hex(BLOCK + 1), "hash": "0x" + "cd" * 32}
    assert "has block 41" in recover("apply", PLAN).err
    assert "is a signed recovery" in recover("plan", "--without", "node3,node4").err


def test_last_vote_for_a_block_is_a_warning(chain, recover):
    vote = {"height": str(BLOCK + 1), "round": 0, "step": 3, "signbytes": "0802" + "22480A20" + "00" * 32}
    (chain.directory.node("node1") / SIGNED).write_text(json.dumps(vote))
    recover("plan", "--without", "node3,node4")

    assert "one more block with the vote of node1" in recover("sign", PLAN).err


def test_only_a_node_without_blocks_takes_a_recovery_from_its_peers(chain, recover, signed):
    observer = chain.directory.node("node5")
    chain.network.put({"node5": "stopped"})
    assert recover("apply", PLAN).code == 3

    def start(name):
        (chain.directory.node(name) / SIGNED).write_bytes(signing_state(BLOCK))  # as after a restore
        asyncio.run(sync.leave_old_consensus(chain.directory.node(name), chain.record(name)))

    with pytest.raises(NodeError, match="run `quorumkit recover apply"):
        start("node5")
    with pytest.raises(NodeError, match="without this one"):
        start("node3")
    assert read_recoveries(observer) == []

    (observer / COMMITTED_FILE).with_name("blockstore.db").rmdir()
    with pytest.raises(RestartNeededError):
        start("node5")
    assert recovered_chain.recovery_to_fetch(observer).block == BLOCK
