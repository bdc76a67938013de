"""`quorumkit migrate OLD NEW` between network directories with fake nodes."""

from __future__ import annotations

import io
import json
import os
from pathlib import Path
from unittest.mock import Mock

import pytest

from quorumkit.cli import migrate as migrate_command
from quorumkit.engines.bft.validators.validator_contract import ADDRESS
from quorumkit.engines.goquorum.driver import GoQuorumState
from quorumkit.engines.node_files import record_of
from quorumkit.engines.transaction_managers import TM_SOCKET
from quorumkit.errors import RpcError
from quorumkit.migration import new_network
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.genesis_state import write_whole_genesis
from quorumkit.model.spec_writing import write_fields
from quorumkit.operations.lifecycle.create import generate
from quorumkit.platforms.base import Route
from quorumkit.util.files import mark_in_use
from quorumkit.util.reporting import silent
from support.fake_migration import FakeGoQuorum, FakeImporter, accounts_of_genesis
from support.fake_platform import FakePlatform, FakeSocket, open_with
from support.samples import bft_addresses, planned, spec_of
from support.states import Account, address, hash_of

pytestmark = pytest.mark.costly

DEVELOPER, SPENT, TOKEN, PAIR, ALL, SAFE = (address(number) for number in range(0x101, 0x107))
NAMES = ("node1", "node2", "node3")


def contract(value):
    return Account(nonce=1, code=b"\x60\x00", storage={0: value, 1: 256})


class Networks:
    """The running network `old`, and the nodes of `new` once a migration starts them."""

    def __init__(self, serve, root):
        fields = {"engine": {"kind": "goquorum"}, "consensus": {"kind": "qbft"}}
        spec = spec_of(1, 2, **fields, genesis={"accounts": {"addresses": [DEVELOPER, SPENT]}})
        directory = NetworkDirectory(root / "old")
        plan = generate(directory, spec, bft_addresses(spec), silent)
        directory.mnemonic.write_text("the words")
        self.keys = {node.name: node.identity.tm_key for node in plan.nodes}
        self.public = {DEVELOPER: Account(balance=5, nonce=2), TOKEN: contract(1), address(1): Account()}
        private = {"node1": {PAIR: contract(12)}, "node2": {PAIR: contract(12)}, "node3": {PAIR: Account(nonce=1)}}
        self.nodes = {name: FakeGoQuorum(self.public, private[name] | {ALL: contract(3)}) for name in NAMES}
        self.nodes["node1"].deployments = {PAIR: [self.keys["node1"], self.keys["node2"]]}
        for name, node in self.nodes.items():
            serve(node, directory.node(name) / "geth.ipc")
            serve(node, directory.node(name) / TM_SOCKET, manager=True)
        self.old = FakePlatform(plan, running=True)
        self.old.route = lambda name: Route(FakeSocket(self.old), directory.node(name) / "geth.ipc")
        self._readers = {
            node.name: GoQuorumState(self.nodes[node.name], record_of(plan, node), directory.genesis)
            for node in plan.nodes
        }
        self.old.answers = {"node_state_begin": self._begin, "node_state_read": self._read}
        changes = []
        self.importers = {name: FakeImporter(key, changes) for name, key in self.keys.items()}
        self.lost_in_block_0 = set()

    def add_public(self, who, account):
        self.public[who] = account
        for node in self.nodes.values():
            node.by_hash[hash_of(who)] = who

    def open(self, directory, spec, **_):
        if directory.path.name == "old":
            return self.old.opened(directory, spec)
        new = FakePlatform(planned(spec))
        new.endpoints = bft_addresses(spec)
        new.clients = {name: lambda name=name: self._started(name, directory) for name in NAMES}
        return new.opened(directory, spec)

    def _started(self, name, directory):
        genesis, spec = json.loads(directory.genesis.read_bytes()), directory.read_spec()
        if spec.genesis.state_sha256:
            whole = io.BytesIO()
            write_whole_genesis(genesis, directory.genesis_state, spec.engine_profile.built_in_contracts(), whole)
            genesis = json.loads(whole.getvalue())
        accounts = accounts_of_genesis(genesis["alloc"])
        self.importers[name].first_state = {who: accounts[who] for who in accounts.keys() - self.lost_in_block_0}
        return self.importers[name]

    async def _begin(self, _, name, number, accounts):
        return (await self._readers[name].begin(number, accounts)).to_json()

    async def _read(self, _, name, position):
        return (await self._readers[name].read(position)).to_json()


@pytest.fixture
def networks(serve, tmp_path, monkeypatch):
    networks = Networks(serve, tmp_path)
    open_with(networks.open, monkeypatch)
    return networks


@pytest.fixture
def migrate(command, networks):
    return lambda *options: command("migrate", "old", "new", *options)


def files_in(path):
    return {each: each.read_bytes() for each in Path(path).rglob("*") if each.is_file()}


@pytest.mark.parametrize("in_spec", [True, False])
def test_state_and_keys_move_and_the_old_network_stays_unchanged(migrate, networks, monkeypatch, in_spec):
    monkeypatch.setattr(new_network, "MAX_IN_SPEC", 5 if in_spec else 4)
    before = files_in("old")

    result = migrate()

    assert "3 accounts, 2 public storage slots and 2 private contract(s) after block 5 moved" in result.out
    old, new = NetworkDirectory(Path("old")), NetworkDirectory(Path("new"))
    built_in = new.read_spec().engine_profile.built_in_contracts()
    first = {who: account for who, account in networks.importers["node1"].first_state.items() if who not in built_in}
    assert first == networks.public | {SPENT: Account()}
    both = {PAIR: contract(12), ALL: contract(3)}
    assert [node.contracts for node in networks.importers.values()] == [both, both, {ALL: contract(3)}]
    for then, now in zip(old.load().nodes, new.load().nodes, strict=True):
        assert (now.identity.account, now.identity.tm_key) == (then.identity.account, then.identity.tm_key)
        assert now.identity.enode_key != then.identity.enode_key
    assert (TOKEN in new.spec.read_text(), new.genesis_state.exists()) == (in_spec, not in_spec)
    assert (new.mnemonic.read_text(), (new.state / "migration").exists()) == ("the words", False)
    assert files_in("old") == before
    assert (migrate().code, len(networks.importers["node1"].changes)) == (0, 2)


def test_dry_run_names_findings_and_creates_nothing(migrate, networks, monkeypatch):
    monkeypatch.setattr(migrate_command, "_MAX_ROWS", 1)
    networks.add_public(SAFE, Account(nonce=1, code=b"\x33\xff"))

    result = migrate("--dry-run")

    assert (result.code, Path("new").exists()) == (0, False)
    for text in (f"note: {SAFE} has SELFDESTRUCT", "and 1 more", "would move to new"):
        assert text in result.out


@pytest.mark.parametrize("options", [(), ("--dry-run",)])
def test_run_after_a_complete_migration_has_nothing_to_move(migrate, networks, options):
    assert migrate("--json").json["already_moved"] is False

    report = migrate("--json", *options).json

    assert (report["ok"], report["already_moved"]) == (True, True)
    assert [each["status"] for each in report["contracts"]] == ["moved", "moved"]
    assert "nothing to move: an earlier run moved 3 accounts" in migrate(*options).out
    assert len(networks.importers["node1"].changes) == 2


def test_migration_is_not_complete_after_a_new_choice(migrate):
    assert migrate("--leave", PAIR).code == 0

    assert migrate("--use", f"{PAIR}=node1", "--dry-run", "--json").json["already_moved"] is False
    assert migrate("--use", f"{PAIR}=node1", "--json").json["already_moved"] is False
    assert migrate("--json").json["already_moved"] is True


def test_record_of_an_earlier_release_is_not_taken_for_complete(migrate):
    assert migrate().code == 0
    record = Path("new/.state/migration.json")
    fields = json.loads(record.read_text())
    record.write_text(json.dumps({name: fields[name] for name in ("header", "use", "leave")}))

    assert "an earlier run created new" in migrate("--dry-run").out
    assert migrate().code == 0


def test_dry_run_names_the_missing_preimages_of_all_nodes(migrate, networks):
    networks.add_public(SAFE, contract(2))
    networks.nodes["node1"].forgotten = {TOKEN, SAFE}
    networks.nodes["node2"].forgotten = {PAIR, ALL}

    report = migrate("--dry-run", "--node", "node1", "--json").json

    found = {(each["kind"], each["address"]) for each in report["findings"]}
    assert found == {("preimage", each) for each in (hash_of(TOKEN), hash_of(SAFE), PAIR, ALL)}
    assert (report["ok"], report["block"], len(report["problems"])) == (False, 5, 2)
    assert f"note: {PAIR} cannot move: the private state of node2 has only" in migrate("--dry-run").out


def test_missing_address_is_a_note_in_a_dry_run_and_otherwise_an_error(migrate, networks):
    networks.nodes["node1"].forgotten = {address(1)}

    assert f"note: {hash_of(address(1))} cannot move" in migrate("--dry-run").out
    error = migrate("--json").json["error"]
    assert (error["kind"], "missing preimage" in error["message"]) == ("NodeError", True)
    assert not Path("new").exists()
    assert migrate("--node", "node2").code == 0


def test_differences_need_a_choice_which_later_runs_keep(migrate, networks):
    networks.nodes["node3"].private[ALL] = contract(4)
    del networks.nodes["node2"].private[PAIR]

    refused = migrate()
    assert (refused.code, Path("new").exists()) == (1, False)
    assert "node2: does not have it" in refused.out
    assert f"node3: storage root 0x{contract(4).storage_root.hex()[:10]}" in refused.out

    assert migrate("--use", f"{ALL}=node3", "--leave", PAIR).code == migrate().code == 0
    assert networks.importers["node1"].contracts == {ALL: contract(4)}
    assert "an earlier run moved it with another choice" in migrate("--use", f"{ALL}=node1").err

    assert migrate("--use", f"{PAIR}=node1").code == 0
    assert networks.importers["node2"].contracts[PAIR] == contract(12)


def test_interrupted_import_continues(migrate, networks):
    def fail(*_):
        raise RpcError("node2: connection lost")

    for importer in networks.importers.values():  # the order of the keys decides which node proposes
        importer.quorumkit_votePartyChange = fail
    assert "connection lost" in migrate().err
    assert migrate("--dry-run", "--json").json["already_moved"] is False
    for importer in networks.importers.values():
        del importer.quorumkit_votePartyChange

    assert migrate().code == 0
    assert [change["state"] for change in networks.importers["node1"].changes] == ["done", "done"]


def test_proposal_of_a_killed_run_does_not_stay_open(migrate, networks):
    networks.nodes["node1"].private[SAFE] = networks.nodes["node2"].private[SAFE] = contract(1)
    for importer in networks.importers.values():
        importer.quorumkit_votePartyChange = Mock(side_effect=RpcError("connection lost"))
    assert migrate("--leave", SAFE, "--leave", ALL).code == 1
    for importer in networks.importers.values():
        del importer.quorumkit_votePartyChange

    assert migrate("--use", f"{SAFE}=node1").code == 0
    assert [change["state"] for change in networks.importers["node1"].changes] == ["declined", "done"]


def test_later_transactions_need_consent(migrate, networks):
    for node in networks.nodes.values():
        node.later_transactions = 2

    refused = migrate("--height", 5)

    assert (refused.code, "problem: the old network has 2 transaction(s)" in refused.out) == (1, True)
    assert "2 later transaction(s) did not" in migrate("--height", 5, "--drop-later").out


def test_new_chain_with_another_state_is_reported(migrate, networks):
    networks.lost_in_block_0 = {address(1)}

    assert "block 0 has the state root" in migrate().err
    assert networks.importers["node1"].changes == []


@pytest.mark.parametrize("limit", [0, 1000])
def test_address_of_a_built_in_contract_keeps_its_ether_but_cannot_have_code(migrate, networks, monkeypatch, limit):
    monkeypatch.setattr(new_network, "MAX_IN_SPEC", limit)
    networks.add_public(ADDRESS.lower(), contract(1))
    assert "already used by the validator contract" in migrate().err

    networks.add_public(ADDRESS.lower(), Account(balance=9))
    assert migrate().code == 0
    validators = networks.importers["node1"].first_state[ADDRESS.lower()]
    assert (validators.balance, bool(validators.code), bool(validators.storage)) == (9, True, True)


def test_every_node_must_run_and_have_the_same_block(migrate, networks):
    networks.nodes["node2"].block_hash = "0x" + "00" * 32
    assert "node2 has another block 5" in migrate().err

    networks.old.states["node3"] = "stopped"
    assert "node3 does not run" in migrate().err


@pytest.mark.parametrize(
    ("fields", "reason"),
    [({"nodes.denied": [3]}, "node3 is denied"), ({"identities": "exchanged"}, "does not have its nodes' keys")],
)
def test_old_network_that_cannot_move_is_refused(migrate, fields, reason):
    write_fields(NetworkDirectory(Path("old")), fields)

    assert reason in migrate().err


def test_directory_in_use_is_refused(command, migrate, generated):
    Path("full").mkdir()
    Path("full/letter").touch()

    assert "is in the old network's directory" in command("migrate", "old", "old/new").err
    assert "is not an empty directory" in command("migrate", "old", "full").err
    assert "is a network already" in command("migrate", "old", generated.path).err
    assert "only with an export" in migrate("--parties", f"{PAIR}=key").err


def test_killed_runs_files_are_no_obstacle_but_a_running_one_is(migrate):
    Path("new/.state/migration").mkdir(parents=True)
    Path("new/.state/migration/public.state").touch()
    Path("new/.quorumkit.yaml.1.partial").touch()

    lock = mark_in_use(Path("new/.state/migration"))
    assert "another migration to new is running" in migrate().err
    os.close(lock)

    assert migrate().code == 0


def test_later_run_must_be_of_the_same_block(command, migrate, networks):
    assert migrate().code == 0

    assert "is a bft network already" in command("migrate", "new", "newer").err
    assert "has the state after block 5, not 4" in migrate("--height", 4).err
    networks.add_public(SAFE, Account(balance=1))
    assert "was migrated from another network" in migrate().err
    Path("new/.state/migration.json").write_text("{}")
    assert "not a migration file" in migrate().err


def test_history_is_prepared_and_can_follow_the_state(migrate, history):
    assert "history up to block 5 is ready" in migrate("--prepare").out
    assert migrate("--no-history", "--json").json["history"] is False
    assert not history.add_history.called
    assert [migrate("--json").json["already_moved"] for _ in range(2)] == [False, True]
    assert history.add_history.call_count == 1


def test_regulator_of_all_nodes_stays_and_that_of_one_node_is_named(migrate, networks):
    networks.nodes["node1"].always = [networks.keys["node2"], networks.keys["node3"]]
    networks.nodes["node2"].always = [networks.keys["node3"]]
    assert "the old manager of node1 added node2 to every transaction" in migrate().out
    assert NetworkDirectory(Path("new")).read_spec().transaction_manager.always_for == ("node3",)
