"""`quorumkit recover` on four nodes with real keys and files, whose clients are fakes."""

from __future__ import annotations

import asyncio
import json
import shutil
import time
from pathlib import Path
from types import SimpleNamespace

import pytest
from eth_abi import encode

from quorumkit.cli.display import show_statuses
from quorumkit.cli.main import run
from quorumkit.engines.bft import recovered_chain
from quorumkit.engines.bft.committed import COMMITTED_FILE, CommittedFile
from quorumkit.engines.bft.driver import BftDriver
from quorumkit.engines.bft.governance.expulsions import role_step
from quorumkit.engines.bft.joining import sync
from quorumkit.engines.bft.keys import LAST_HEIGHT, SIGNED, VALIDATOR, signing_state
from quorumkit.engines.bft.peers import light_urls
from quorumkit.engines.bft.recovered_chain import IN_CHAIN, consensus_genesis_of, read_recoveries
from quorumkit.engines.bft.recovery import recovery_plans
from quorumkit.engines.bft.recovery.signing_height import last_signed
from quorumkit.engines.bft.rules import rules_contract
from quorumkit.errors import NodeError, RestartNeededError, RpcError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_record import read_record
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.rules import RulesState
from quorumkit.model.spec_writing import write_fields
from quorumkit.node.recovery import recovery_methods
from quorumkit.operations.bootstrap import check_spec
from quorumkit.operations.lifecycle.create import generate
from quorumkit.operations.membership import recovery as operation
from quorumkit.operations.membership.members import add_observers
from quorumkit.util.reporting import silent
from support.commands import Result
from support.fake_platform import FakePlatform
from support.samples import bft_addresses, fixed_addresses, spec_of

pytestmark = pytest.mark.costly

BLOCK, HASH = 40, "0x" + "ab" * 32
PLAN = Path("recovery.json")


class Chain:
    """A chain that stands still at block 40, as node3 and node4 are gone. Stands in for geth and the light ports."""

    def __init__(self, root):
        spec = spec_of(4, 1, consensus={"kind": "bft"})
        self.directory = NetworkDirectory(root / "mynet")
        self.plan = generate(self.directory, spec, bft_addresses(spec), silent)
        self.platform = FakePlatform(self.plan, running=True)
        self.platform.put({"node3": "stopped", "node4": "stopped"})
        self.head = {"number": hex(BLOCK), "hash": HASH, "parentBeaconBlockRoot": hex(BLOCK)}
        self.names = dict(zip(light_urls(self.record("node5")), ("node1", "node2", "node3", "node4"), strict=True))
        self.dropped, self.validators, self.balance = [], 4, 10**18
        for name in ("node1", "node2", "node3", "node5"):
            (self.directory.node(name) / COMMITTED_FILE).with_name("blockstore.db").mkdir()
            CommittedFile(self.directory.node(name) / COMMITTED_FILE).commit(BLOCK, HASH)
        methods = recovery_methods(self._node)
        self.platform.answers = {
            name: lambda _, *params, method=method: method(*params) for name, method in methods.items()
        }

    def record(self, name):
        return read_record(self.directory.node(name))

    def _node(self, name):
        async def stop():
            self.platform.figures[name] = {"height": BLOCK + 100}

        directory, record = self.directory.node(name), self.record(name)
        return SimpleNamespace(directory=directory, record=record, log=lambda *_: None, stop=stop, start=lambda: None)

    async def __aenter__(self):
        return self

    async def __aexit__(self, *_):
        pass

    async def call(self, method, *params):
        if method == "eth_getBlockByNumber":
            return self.head
        if method in ("eth_getCode", "eth_getBalance"):
            return "0x" if method == "eth_getCode" else hex(self.balance)
        seats = [
            (node.identity.account, bytes.fromhex(node.identity.further_keys[VALIDATOR]))
            for node in self.plan.nodes[: self.validators]
        ]
        return "0x" + encode(["(address,bytes32)[]"], [seats]).hex()

    async def ask(self, url, method, params):
        name = self.names.get(url, "node5")
        if self.platform.states[name] == "stopped":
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
    chain.platform.replace_all(monkeypatch)
    monkeypatch.setattr(BftDriver, "connect", connect)
    monkeypatch.setattr(recovery_plans.CometRpc, "status", status)
    monkeypatch.setattr(recovery_plans, "ask_by_http", chain.ask)
    monkeypatch.setattr(operation, "drop_nodes", drop)
    return chain


@pytest.fixture
def recover(chain, capsys):
    def command(*words, directory="mynet"):
        return Result(run(["recover", *map(str, words), "-d", directory]), *capsys.readouterr())

    return command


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
    assert [*recovered_chain.lost_validators(node).values()] == [3, 4]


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
    chain.platform.put({"node2": "stopped"})

    assert "node2: not running" in recover("sign", PLAN).err
    assert "lacks a valid signature of node2" in recover("apply", PLAN).err
    assert len(recover("plan", "--without", "node3,node4", "--json").json["recovery"]["signatures"]) == 1


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"height": 99}, "lacks a valid signature"),
        ({"format": 3}, "newer version"),
        ({"lost": []}, "not a plan"),
    ],
)
def test_edited_plan_is_refused(chain, recover, signed, change, reason):
    PLAN.write_text(json.dumps(json.loads(PLAN.read_text()) | change))

    assert (reason in recover("apply", PLAN).err, read_recoveries(chain.directory.node("node1"))) == (True, [])


def test_plan_is_void_once_a_lost_validator_answers_or_the_chain_has_moved(chain, recover, signed):
    chain.platform.put({"node3": "running"})
    assert "node3 answers" in recover("apply", PLAN).err

    chain.platform.put({"node3": "stopped"})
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
    chain.platform.put({"node5": "stopped"})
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


def test_signatures_that_an_edit_has_made_void_are_given_again(recover, signed):
    PLAN.write_text(json.dumps(json.loads(PLAN.read_text()) | {"height": 60}))

    assert (recover("sign", PLAN).code, recover("apply", PLAN).code) == (0, 0)


@pytest.mark.parametrize(
    ("edit", "reason"),
    [
        (lambda plan: plan.update(chain="other"), "another network"),
        (lambda plan: plan["lost"][0].update(node="node5"), "node5, which has other keys"),
        (lambda plan: plan.update(rules_contract="0x" + "12" * 20), "a wrong address"),
        (lambda plan: plan["lost"].pop(), "does not have this chain's validators"),
    ],
)
def test_survivor_does_not_sign_a_false_plan(recover, edit, reason):
    plan = recover("plan", "--without", "node3,node4", "--json").json["recovery"]
    edit(plan)
    PLAN.write_text(json.dumps(plan))

    assert reason in recover("sign", PLAN).err


def test_recovery_adds_the_rules_contract_only_if_no_survivor_can_pay_for_it(chain, recover):
    plan = recover("plan", "--without", "node3,node4", "--json").json["recovery"]
    assert (plan["format"], "rules_contract" in plan) == (1, False)

    chain.balance = 0
    for words in (["plan", "--without", "node3,node4"], ["sign", PLAN], ["apply", PLAN]):
        assert recover(*words).code == 0

    (code,) = json.loads(recovered_chain.recover_arguments(chain.directory.node("node1"))[1])["code"].values()
    assert f"61{len(code) // 2 - 1:04x}80" in rules_contract.artifact()["bytecode"][:60], "the size that it returns"


def test_restored_survivor_votes_from_the_first_new_height_on(chain, recover):
    node = chain.directory.node("node1")
    (node / SIGNED).write_bytes(signing_state(LAST_HEIGHT))
    recover("plan", "--without", "node3,node4")
    assert "one more block with the vote of node1" in recover("sign", PLAN).err
    recover("apply", PLAN)

    recovery_plans.skip_old_heights(node)
    assert last_signed(node) == BLOCK + 10

    (node / SIGNED).write_bytes(signing_state(LAST_HEIGHT))  # restored once more: it may have voted by now
    recovery_plans.skip_old_heights(node)
    assert last_signed(node) == LAST_HEIGHT

    (node / SIGNED).write_bytes(signing_state(BLOCK + 1))  # a known vote, on the old chain
    recovery_plans.skip_old_heights(node)
    assert last_signed(node) == BLOCK + 10


def test_node_that_missed_two_recoveries_needs_only_the_newest(chain, recover, signed):
    first, observer = chain.directory.node("node1"), chain.directory.node("node5")
    chain.platform.put({"node5": "stopped"})
    recover("apply", PLAN)
    (first / IN_CHAIN).write_text("1")
    chain.platform.put({"node2": "stopped"})
    chain.validators = 2
    recover("plan", "--without", "node2", "--output", "second.json")
    recover("sign", "second.json")
    recover("apply", "second.json")

    chain.platform.put({"node5": "running"})
    chain.head = {"number": "0x1"}
    recover("apply", first / recovered_chain.RECOVERIES)

    assert [each.number for each in read_recoveries(observer)] == [1, 2]


def test_first_validator_never_takes_a_recovery_from_its_peers(chain, recover, signed):
    node = chain.directory.node("node2")
    chain.platform.put({"node2": "stopped"})
    recover("apply", PLAN)
    (node / COMMITTED_FILE).with_name("blockstore.db").rmdir()

    assert "recover apply" in asyncio.run(recovery_plans.look_for_recoveries(node, chain.record("node2")))
    assert read_recoveries(node) == []


def test_survivor_does_not_start_without_a_recovery_that_it_has_signed(chain, recover, signed):
    def start(name, height=BLOCK):
        asyncio.run(recovery_plans.check_signed_recoveries(chain.directory.node(name), chain.record(name), height))

    start("node2")  # nobody has applied it
    chain.platform.put({"node2": "stopped", "node5": "stopped"})
    recover("apply", PLAN)

    start("node5")
    start("node2", BLOCK + 11)
    with pytest.raises(NodeError, match="run `quorumkit recover apply"):
        start("node2")


def test_repeated_apply_spares_a_new_node_with_a_lost_name(chain, recover, signed):
    recover("apply", PLAN)
    path = chain.directory.node("node4") / "node.json"
    path.write_text(path.read_text().replace(chain.record("node4").identity.account, "0x" + "12" * 20))

    recover("apply", PLAN)

    assert chain.dropped == ["node3"]


def test_stopped_network_starts_without_the_nodes_that_are_gone(chain, recover):
    chain.platform.put(dict.fromkeys(chain.platform.states, "stopped"))
    chain.platform.becomes = {"node3": "stopped", "node4": "stopped"}
    chain.platform.figures = {name: {"consensus_height": BLOCK + 1} for name in chain.platform.states}
    assert "no node of yours runs" in recover("plan", "--without", "node3,node4").err

    for name in ("node3", "node4"):
        shutil.rmtree(chain.directory.node(name))

    assert recover("plan", "--without", "node3,node4").code == 0


def test_party_of_every_new_contract_must_leave_the_spec_first(chain, recover):
    write_fields(chain.directory, {"transaction_manager": {"always_for": ["node3"]}})

    assert "take it out of transaction_manager.always_for" in recover("plan", "--without", "node3,node4").err


def test_log_of_the_first_height_is_cut_before_its_end(tmp_path):
    def record(message):
        data = b"\x0a\x02\x08\x01" + b"\x12" + bytes([len(message)]) + message
        return bytes(4) + len(data).to_bytes(4) + data

    kept = record(b"\x22\x00") + record(b"\x12\x03\x22\x01\x08")  # the start, and a vote
    log = tmp_path / "cometbft/data/cs.wal/wal"
    log.parent.mkdir(parents=True)
    for rest in (record(b"\x22\x02\x08\x33") + kept, b""):
        log.write_bytes(kept + rest)
        recovered_chain.reopen_first_height(tmp_path)
        assert log.read_bytes() == kept


def test_survivor_succeeds_the_only_admin():
    own, lost = "0x" + "11" * 20, "0x" + "33" * 20
    state = RulesState("", True, 1, own, [], [own], {}, {lost: ["admin"]}, [], "osaka", 1, lost={lost: 3})

    assert state.is_in_effect("expelled3", int(lost, 16)), "no vote is needed"
    assert (role_step(state, own, lost), state.expelled) == (("vote", [f"admin:{own}", 1]), {3: lost})


@pytest.mark.parametrize(
    ("state", "figures", "is_shown"),
    [
        ("stalled", {"waits_for": "votes", "height_seconds": 700}, True),
        ("stalled", {"waits_for": "votes", "height_seconds": 60}, False),
        ("stalled", {"waits_for": "votes", "height_seconds": 700, "missed_recovery": "advice"}, False),
        ("waiting", {"consensus_height": 41}, True),
        ("waiting", {}, False),  # another engine
    ],
)
def test_status_points_to_the_command_after_a_long_standstill(capsys, state, figures, is_shown):
    status = NodeStatus("node1", 1, "validator", state=state, figures=figures, block_seen=time.time() - 700)

    show_statuses(spec_of(4, consensus={"kind": "bft"}), [status], as_json=False)

    assert ("quorumkit recover --help" in capsys.readouterr().out) == is_shown


def test_other_engines_refuse_with_the_way_out(chain, recover, signed):
    spec = spec_of(2, consensus={"kind": "clique"})
    generate(NetworkDirectory(Path("other")), spec, fixed_addresses, silent)

    for words in (["plan", "--without", "node2"], ["sign", str(PLAN)], ["apply", str(PLAN)]):
        refused = recover(*words, directory="other")
        assert (refused.code, "only one with bft" in refused.err, "export state" in refused.err) == (2, True, True)


@pytest.mark.parametrize("admission", ["secret", "invitation"])
def test_lost_node_with_its_own_keys_does_not_block_its_directory(tmp_path, admission):
    directory, spec = NetworkDirectory(tmp_path / "net"), spec_of(3, consensus={"kind": "bft"})
    generate(directory, spec, bft_addresses(spec), silent)
    spec = write_fields(directory, {"nodes.denied": [1]})
    generate(directory, spec, bft_addresses(spec), silent)  # the others forget it as a peer
    shutil.rmtree(directory.node("node1"))
    spec = write_fields(directory, {"identities": "exchanged", "admission": admission})

    check_spec(directory, spec)

    assert directory.is_network(spec)
    if admission == "secret":
        assert add_observers(directory, 1) == ["node4"]
