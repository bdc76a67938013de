"""`quorumkit migrate` on real networks: from Clique, from exports of GoQuorum, and from GoQuorum itself."""

from __future__ import annotations

import contextlib
import json
import shutil

import pytest

from quorumkit.errors import RpcError
from support.fake_migration import accounts_of_genesis
from support.goquorum import needs_goquorum
from support.migration import EXPORTS, STORAGE, deploy, key, old_network, run_application, send, values
from support.networks import RunningNetwork, begin, brought_up, destroy, eventually, quorumkit
from support.states import write_export

pytestmark = pytest.mark.network


@pytest.fixture
def new(tmp_path):
    yield RunningNetwork(tmp_path / "new")
    destroy(tmp_path / "new")


def migrate(*arguments, code=0):
    result = quorumkit("migrate", *arguments, "--json")
    assert result.code == code, result.out + result.err
    assert "error" not in result.json, result.out
    return result.json


def statuses(report, contracts):
    names = {address: name for name, address in contracts.items()}
    return {names[each["address"]]: each["status"] for each in report["contracts"]}


def assert_application_continues(new, contracts):
    assert values(new, contracts["public"]) == [1, 1, 1]
    assert values(new, contracts["pair"]) == [12, 12, None]
    assert values(new, contracts["disputed"]) == [6, 6, 6]
    assert values(new, contracts["child"]) == [None, 23, 23]
    assert values(new, contracts["child2"]) == [None, 32, 32]

    send(new, 2, [1], to=contracts["pair"], data=STORAGE.set_data(13))
    send(new, 3, [2], to=contracts["factory"], data=STORAGE.deploy_data(24))
    second_child = "0x" + new.ask(2, "eth_getStorageAt", contracts["factory"], "0x0", "latest")[-40:]
    assert values(new, contracts["pair"]) == [13, 13, None]
    assert values(new, second_child) == [None, 24, 24]
    assert values(new, contracts["child"]) == [None, 23, 23]


def assert_imported_state_is_safe(new, contracts, backup):
    """An imported contract returns after lost stores, reaches a later party, and is in a backup."""

    def reads(*expected):
        with contextlib.suppress(RpcError):  # a node is catching up
            return values(new, contracts["child"]) == [*expected]
        return False

    new.on_node("node stop node2")
    shutil.rmtree(new.node(2) / "data/private")
    for file in new.node(2).glob("tm/payloads.sqlite*"):
        file.unlink()
    new.on_node("node start node2")
    eventually(lambda: reads(None, 23, 23), "the contract after lost stores")

    new.on_node("private add-party node1", contracts["child"])
    eventually(lambda: reads(23, 23, 23), "the contract on a later party")

    for words in (("backup", new.path, "--to", backup), ("destroy", new.path, "--yes"), ("restore", backup, new.path)):
        done = quorumkit(*words, env={"QUORUMKIT_PASSPHRASE": "a test"})
        assert done.code == 0, done.err
    new.up()
    eventually(lambda: reads(23, 23, 23), "the contract after a restore")


def assert_only_senders_differ(old, new):
    """The new nodes sent the imports, and empty transactions from new accounts that keep the gas price at 0."""
    differences = quorumkit("diff", old.path, new.path, "--json").json["differences"]
    first = int(new.ask(1, "quorumkit_history")["firstBlock"], 16)
    blocks = (new.ask(1, "eth_getBlockByNumber", hex(number), True) for number in range(first, new.height(1) + 1))
    senders = {transaction["from"] for block in blocks for transaction in block["transactions"]}
    assert {each["account"] for each in differences} <= senders
    assert not [each for each in differences if each["only_in"] == "first" or each["code"] or each["slots"]]


def write_tessera_keys(number, folder):
    """Writes a member's keys in the layout of `tessera -keygen`, which lets every user read them."""
    private = json.loads((EXPORTS / f"node{number}.key").read_text())["data"]["bytes"]
    fields = {"type": "unlocked", "data": {"bytes": private}}
    folder.mkdir(parents=True)
    (folder / "tm.key").write_text(json.dumps(fields, indent=3, separators=(",", " : ")))
    (folder / "tm.key").chmod(0o644)
    (folder / "tm.pub").write_text((EXPORTS / f"node{number}.pub").read_text())


def test_clique_network_moves_with_its_accounts(tmp_path, new):
    with brought_up(tmp_path / "old", "-n", "1", "--consensus", "clique") as old:
        receipt = send(old, 1, data=STORAGE.deploy_data(1))
        contract, account = receipt["contractAddress"], receipt["from"]
        send(old, 1, to=contract, data=STORAGE.set_data(2))

        refused = migrate(old.path, new.path, "--height", str(int(receipt["blockNumber"], 16)), code=1)
        assert refused["later_transactions"] == 1
        assert not new.path.exists()

        report = migrate(old.path, new.path)
        assert migrate(old.path, new.path) == report | {"already_moved": True}
        for method in ("eth_getBalance", "eth_getTransactionCount"):
            assert new.ask(1, method, account, "latest") == old.ask(1, method, account, "latest")
        assert new.ask(1, "eth_accounts") == old.ask(1, "eth_accounts")
        last, first = (new.ask(1, "eth_getBlockByNumber", hex(report["block"] + n), False) for n in (0, 1))
        assert last["hash"] == first["parentHash"] == report["block_hash"]
        assert new.ask(1, "eth_getTransactionReceipt", receipt["transactionHash"]) == receipt
    assert values(new, contract, [1]) == [2]
    new.run("up", "--verify")


def test_members_import_their_own_exports(tmp_path, new):
    contracts = json.loads((EXPORTS / "contracts.json").read_text())
    for number in (1, 2, 3):
        write_tessera_keys(number, new.node(number) / "tm")
    public = accounts_of_genesis(json.loads((EXPORTS / "alloc.json").read_text()))
    write_export(tmp_path / "public.state", public)
    new.up("-n", "1", "--observers", "2", "--exchange", "--private", "--alloc", tmp_path / "public.state")

    def member(number, *options, code):
        for other in (1, 2, 3):  # members take turns, so each sees the others' transactions
            height = new.height(other)
            eventually(lambda height=height: new.height(number) >= height, "the latest block")
        return statuses(migrate(EXPORTS / f"node{number}.state", new.node(number), *options, code=code), contracts)

    foreign = quorumkit("migrate", EXPORTS / "node3.state", new.node(1))
    assert (foreign.code, "is not a party of" in foreign.err) == (2, True)
    assert member(1, "--dry-run", code=1) == {"pair": "ready", "disputed": "waiting"}
    assert member(1, code=1) == {"pair": "waiting", "disputed": "waiting"}
    assert member(2, code=1)["pair"] == "moved"
    assert member(3, code=1)["disputed"] == "differs"
    assert member(1, code=1) == {"pair": "moved", "disputed": "waiting"}
    assert values(new, contracts["disputed"]) == [None, None, None]

    # Exports of earlier releases do not have the parties of children.
    parties = [word for child in ("child", "child2") for word in ("--parties", f"{contracts[child]}={key(new, 3)}")]
    second = member(2, *parties, code=1)
    assert (second["factory"], second["child"], second["child2"]) == ("moved", "waiting", "waiting")
    third = member(3, "--use", f"{contracts['disputed']}={EXPORTS / 'disputed.state'}", code=0)
    assert third == dict.fromkeys(("disputed", "factory", "factory2", "child", "child2"), "moved")
    assert {*member(1, code=0).values(), *member(2, code=0).values()} == {"moved"}
    assert_application_continues(new, contracts)
    assert_imported_state_is_safe(new, contracts, tmp_path / "backup")


@pytest.mark.slow
@needs_goquorum
@pytest.mark.parametrize("consensus", ["qbft", "ibft", "raft"])
def test_goquorum_network_moves_with_its_private_contracts(tmp_path, new, consensus):
    with old_network(tmp_path / "old", consensus) as old:
        contracts = run_application(old)
        contracts["unwanted"] = deploy(old, 1, [2, 3], STORAGE.deploy_data(9))

        found = statuses(migrate(old.path, new.path, code=1), contracts)
        assert [name for name, status in found.items() if status != "ready"] == ["disputed"]
        assert not new.path.exists()

        arguments = (old.path, new.path, "--use", f"{contracts['disputed']}=node2", "--leave", contracts["unwanted"])
        with begin("migrate", *arguments) as killed:
            next(line for line in killed.stderr if "importing private contracts" in line)
            killed.kill()
        assert {*statuses(migrate(old.path, new.path), contracts).values()} == {"moved", "left"}
        assert_only_senders_differ(old, new)
        changed = quorumkit("migrate", old.path, new.path, "--use", f"{contracts['disputed']}=node3")
        assert (changed.code, "another choice" in changed.err) == (2, True)
        assert [key(new, number) for number in (1, 2, 3)] == [key(old, number) for number in (1, 2, 3)]
    assert values(new, contracts["unwanted"]) == [None, None, None]
    assert_application_continues(new, contracts)
    new.run("up", "--verify")
