"""`quorumkit migrate FILE NODE`: members import the exports of a real GoQuorum into fake nodes."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest

from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_keys import TM_KEY, TM_PUBLIC_KEY, generate_secrets, write_secrets
from quorumkit.operations.lifecycle.create import generate
from quorumkit.util.reporting import silent
from support.fake_migration import FakeImporter, accounts_of
from support.fake_platform import FakePlatform, open_with
from support.migration import EXPORTS
from support.samples import bft_addresses, spec_of
from support.states import address

CONTRACTS = json.loads((EXPORTS / "contracts.json").read_text())
KEYS = {number: (EXPORTS / f"node{number}.pub").read_text() for number in (1, 2, 3)}
DISPUTED = CONTRACTS["disputed"]


@pytest.fixture
def nodes(serve, tmp_path, monkeypatch):
    """Three running nodes in new/nodes, with the old transaction managers' keys."""
    directory = NetworkDirectory(tmp_path / "new")
    spec = spec_of(1, 2, consensus={"kind": "bft"}, transaction_manager=True)
    for number in KEYS:
        (node := directory.node(f"node{number}")).mkdir(parents=True)
        write_secrets(node, generate_secrets(transaction_manager=True, further=spec.engine_profile.further_keys))
        shutil.copyfile(EXPORTS / f"node{number}.key", node / TM_KEY)
        shutil.copyfile(EXPORTS / f"node{number}.pub", node / TM_PUBLIC_KEY)
    generate(directory, spec, bft_addresses(spec), silent)
    open_with(lambda at, spec, **_: FakePlatform(at.load_available(), running=True).opened(at, spec), monkeypatch)
    changes = []
    nodes = {number: FakeImporter(key, changes) for number, key in KEYS.items()}
    for number, node in nodes.items():
        node.members = {key: f"node{other}" for other, key in KEYS.items()}
        serve(node, directory.node(f"node{number}") / spec.engine_profile.ipc)
    return nodes


@pytest.fixture
def member(command, nodes):
    return lambda number, *more: command("migrate", EXPORTS / f"node{number}.state", f"new/nodes/node{number}", *more)


def statuses(result):
    names = {address: name for name, address in CONTRACTS.items()}
    return {names[each["address"]]: each["status"] for each in result.json["contracts"]}


def old(number, *names):
    accounts = accounts_of(EXPORTS / f"node{number}.state")
    return {CONTRACTS[name]: accounts[CONTRACTS[name]] for name in names}


def test_dry_run_sends_nothing_to_the_node(member, nodes):
    assert statuses(member(1, "--dry-run", "--json")) == {"pair": "ready", "disputed": "waiting"}
    assert (nodes[1].staged, nodes[1].changes) == ({}, [])


def test_contract_opens_only_when_all_parties_have_imported_it(member, nodes):
    first = member(1)
    assert (first.code, nodes[1].contracts) == (1, {})
    assert "waiting: for the approval of node2" in first.out
    assert "2 contract(s) wait for other members" in first.out
    assert (member(1).out, len(nodes[1].changes)) == (first.out, 1)

    assert statuses(member(2, "--json"))["pair"] == "moved"
    assert (nodes[1].contracts, nodes[3].contracts) == (old(1, "pair"), {})


def test_differing_contract_moves_once_a_version_is_chosen(member, nodes):
    member(1), member(2), member(1)

    refused = member(3)
    assert f"{DISPUTED} differs: " in refused.out
    assert "run again with --use ADDRESS=FILE" in refused.out
    assert DISPUTED not in nodes[2].contracts

    member(2, "--parties", f"{CONTRACTS['child2']}={KEYS[3]}", "--parties", f"{CONTRACTS['child']}=node3")
    assert member(3, "--use", f"{DISPUTED}={EXPORTS / 'disputed.state'}").code == 0
    assert nodes[3].contracts == old(2, "disputed", "factory", "factory2", "child", "child2")
    assert "2 private contract(s) after block 47 moved" in member(1).out
    assert (nodes[1].staged, nodes[3].staged) == ({}, {})


def test_child_does_not_inherit_its_factorys_parties(member):
    found = {each["address"]: each["parties"] for each in member(3, "--dry-run", "--json").json["contracts"]}

    assert (found[CONTRACTS["child"]], found[CONTRACTS["child2"]]) == ([], [])


def test_contract_can_be_left_behind(member, nodes):
    member(1, "--leave", DISPUTED), member(2, "--leave", DISPUTED)

    result = member(1, "--leave", DISPUTED, "--json")

    assert (result.code, statuses(result)) == (0, {"pair": "moved", "disputed": "left"})


def test_proposal_for_other_parties_is_not_approved(member, nodes):
    member(2, "--parties", f"{CONTRACTS['pair']}={KEYS[1]},{KEYS[3]}")

    member(1)

    (wider,) = (each for each in nodes[1].changes if CONTRACTS["pair"] in each["contracts"] and KEYS[3] in each["add"])
    assert KEYS[1] in wider["missing"]


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        ((EXPORTS / "node3.state", "new/nodes/node1"), "is not a party of"),
        (("other-chain", "new/nodes/node1"), "is of chain 7, and node1 of chain 1337"),
        (("own", "new"), "is not the directory of a node"),
        (("own", "new/nodes/node1", "--use", f"{DISPUTED}=other-block"), "is of another block"),
        (("own", "new/nodes/node1", "--use", f"{address(1)}=own"), "own does not have"),
        (("own", "new/nodes/node1", "--use", DISPUTED), "expected ADDRESS=VALUE"),
        (("own", "new/nodes/node1", "--use", f"{DISPUTED}=a", "--use", f"{DISPUTED}=b"), "two different values"),
        (("own", "new/nodes/node1", "--parties", f"{DISPUTED}=nobody"), "--parties: "),
        (("own", "new/nodes/node1", "--keep-times", DISPUTED), "only for raft"),
        (("own", "new/nodes/node1", "--leave", address(1)), "is not a private contract"),
        (("own", "new/nodes/node1", "--height", "3"), "only with a network directory"),
    ],
)
def test_foreign_file_or_wrong_option_is_refused(command, nodes, arguments, reason):
    text = (EXPORTS / "node1.state").read_text()
    Path("own").write_text(text)
    Path("other-chain").write_text(text.replace('"chain_id":1337', '"chain_id":7'))
    Path("other-block").write_text(text.replace('"block_hash":"0x4', '"block_hash":"0x5'))

    result = command("migrate", *arguments)

    assert (result.code, reason in result.err, nodes[1].changes) == (2, True, [])


def test_node_without_private_transactions_is_refused(command, generated):
    result = command("migrate", EXPORTS / "node1.state", generated.node("node1"))

    assert (result.code, "is not a bft node with private transactions" in result.err) == (2, True)


def test_earlier_proposal_is_withdrawn_when_its_proposer_chooses_otherwise(member, nodes):
    member(1)

    member(1, "--parties", f"{CONTRACTS['pair']}=node2,node3")

    assert [(change["state"], len(change["add"])) for change in nodes[1].changes] == [("declined", 2), ("open", 3)]


def test_contract_that_a_party_lacks_is_named_and_can_be_left(member, nodes):
    member(1, "--parties", f"{CONTRACTS['pair']}=node2,node3")

    assert statuses(member(3, "--json"))["pair"] == "differs"
    assert statuses(member(3, "--leave", CONTRACTS["pair"], "--json"))["pair"] == "left"
    assert nodes[1].changes[0]["state"] == "declined"


def test_proposal_waits_for_a_party_that_has_not_joined(member, nodes):
    del nodes[1].members[KEYS[2]]

    result = member(1, "--timeout", "0.05")

    assert (result.code, f"until the party {KEYS[2]} has joined" in result.out, nodes[1].changes) == (1, True, [])
