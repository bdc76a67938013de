"""`quorumkit private` on fake nodes."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path

import pytest

from quorumkit.cli.main import run
from quorumkit.errors import RpcError
from quorumkit.ethereum.client_errors import NONCE_TAKEN
from quorumkit.model.node_status import CATCHING_UP
from quorumkit.model.problems import Problem
from quorumkit.operations.privacy import private, private_contracts
from support.commands import Result
from support.fake_parties import FakeParties
from support.fake_rpc import refusal

pytestmark = pytest.mark.virtual_time

Command = Callable[..., Result]
UNKNOWN = "0x" + "77" * 20


@pytest.fixture
def bank(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeParties:
    return FakeParties(tmp_path, monkeypatch)


@pytest.fixture
def command(capsys: pytest.CaptureFixture[str]) -> Command:
    """Runs `quorumkit private` with these words, and checks its exit code."""

    def run_private(words: str, code: int = 0) -> Result:
        result = Result(run(["private", *words.split()]), *capsys.readouterr())
        assert result.code == code, result
        return result

    return run_private


def rows(result: Result) -> list[list[str]]:
    return [re.split(r"\s{2,}", line.strip()) for line in result.out.splitlines()[1:]]


def foreign_proposal(bank: FakeParties, *others: str) -> tuple[str, str]:
    """Lets another operator's node propose to add node2 to a contract with node1. Returns both addresses."""
    bank.add_member("node5")
    contract = bank.deploy("node1", "node5", *others)
    return contract, bank.propose("node5", {"contracts": [contract], "add": [bank.keys["node2"]]})["address"]


def test_list_shows_contracts_of_all_nodes_or_of_one(bank: FakeParties, command: Command) -> None:
    assert command("list").out == "no private contracts\n"
    first, second = bank.deploy("node2", "node1"), bank.deploy("node3", "node4")
    assert rows(command("list")) == [[first, "node1, node2", "active"], [second, "node3, node4", "active"]]
    assert [each["address"] for each in command("list 3 --json").json["contracts"]] == [second]


@pytest.mark.parametrize("has_pages", [True, False])
def test_list_has_pages(bank: FakeParties, command: Command, monkeypatch: pytest.MonkeyPatch, has_pages: bool) -> None:
    monkeypatch.setattr(private_contracts, "_PER_REQUEST", 2)
    contracts = [*(bank.found(77, "node1", "node2") for _ in range(101)), bank.found(78, "node3", "node4")]
    for node in bank.nodes.values() if has_pages else ():
        own = node.answers["quorumkit_privateContracts"]()
        node.answers["quorumkit_privateContracts"] = lambda page, own=own: [
            each for each in own if each["address"] > (page["after"] or "")
        ][: page["limit"]]

    def page(options: str) -> tuple[list[str], str | None]:
        answer = command(f"list --json {options}").json
        return [each["address"] for each in answer["contracts"]], answer["next"]

    assert page("") == page("--limit 0") == page("--limit 102") == (contracts, None)
    assert page(f"--limit 3 --after {contracts[0]}") == (contracts[1:4], contracts[3])
    table = command("list").out
    assert f"add --after {contracts[99]} for the next page" in table
    assert (contracts[100] in table, "/private/group/78" in table) == (False, True)
    assert command(f"list --after {contracts[-1]}").out.startswith("no more private contracts")
    assert "0x12" in command("list --after 0x12", code=2).err


def test_list_marks_the_contracts_of_verify(bank: FakeParties, command: Command) -> None:
    own, probe = bank.deploy("node1", "node2"), bank.deploy("node1", "node2")
    bank.marked.add(probe)
    bank.nodes["node1"].answers["eth_getStorageAt"] = refusal("the node is behind")
    assert rows(command("list")) == [
        [own, "node1, node2", "active"],
        [probe, "node1, node2", "active", "created by `verify`"],
    ]
    assert [each["label"] for each in command("list --json").json["contracts"]] == [None, "verify"]
    assert [each["label"] for each in command("list node1 --json").json["contracts"]] == [None, None]


def test_list_names_the_nodes_whose_states_differ(bank: FakeParties, command: Command) -> None:
    contract = bank.deploy("node1", "node2")
    bank.states["node3", contract] = "left"
    bank.platform.figures["node2"] = {CATCHING_UP: 1}
    assert rows(command("list"))[0][2] == "active on node1; behind on node2; left on node3"
    assert command("list --json").json["contracts"][0]["state"] == "behind"


def test_list_warns_of_nodes_that_it_cannot_ask(bank: FakeParties, command: Command) -> None:
    bank.platform.put({"node2": "stopped"})
    del bank.nodes["node3"].answers["quorumkit_privateMembers"]
    assert command("list").err.splitlines() == [
        "warning: contracts may be missing: node2: cannot be reached",
        "warning: contracts may be missing: node3 runs an earlier Quorumkit, which cannot list private contracts",
    ]
    assert "node2: cannot be reached" in command("list node2", 1).err
    bank.platform.put(dict.fromkeys(bank.nodes, "stopped"))
    assert "not running" in command("list", 1).err


def test_list_shows_pending_changes(bank: FakeParties, command: Command) -> None:
    contract, change = foreign_proposal(bank)
    assert command("list").out.splitlines()[2:] == [
        f"change {change} waits for the approval of node1, node2",
        "  parties: node1, node2, node5 (now node1, node5)",
        f"  contracts: {contract}",
    ]


@pytest.mark.parametrize(
    ("options", "reason"),
    [("", "has no private transactions"), ("--private --engine goquorum", "does not list private contracts")],
)
def test_other_networks_are_refused(tmp_path: Path, command: Command, options: str, reason: str) -> None:
    assert run(["init", "-n", "1", *options.split(), str(tmp_path)]) == 0
    assert reason in command(f"list --dir {tmp_path}", 2).err
    assert reason in command(f"list --through {tmp_path}/nodes/node1", 2).err


def test_party_is_added_once(bank: FakeParties, command: Command) -> None:
    contract, other = bank.deploy("node1", "node2"), bank.deploy("node1", "node2")
    assert f"{contract}: the parties are now node1, node2, node3" in command(f"add-party node3 {contract}").out
    assert (bank.parties_of(contract), bank.parties_of(other)) == (["node1", "node2", "node3"], ["node1", "node2"])
    assert "no contract needs this change" in command(f"add-party node3 {contract}").out
    assert len(bank.changes) == 1


def test_contracts_with_the_same_parties_change_together(bank: FakeParties, command: Command) -> None:
    first, wider, second = bank.deploy("node1", "node2"), bank.deploy(*bank.nodes), bank.deploy("node1", "node2")
    untouched = bank.deploy("node3", "node4")
    changes = command("remove-party 2 --all --json").json["changes"]
    assert [each["contracts"] for each in changes] == [[first, second], [wider]]
    assert [*map(bank.parties_of, (second, wider, untouched))] == [
        ["node1"],
        ["node1", "node3", "node4"],
        ["node3", "node4"],
    ]


def test_parties_option_selects_exactly_these_parties(bank: FakeParties, command: Command) -> None:
    exact, wider = bank.deploy("node1", "node2"), bank.deploy("node1", "node2", "node3")
    command("replace-party node2 --by node4 --parties node2,1")
    assert (bank.parties_of(exact), bank.parties_of(wider)) == (["node1", "node4"], ["node1", "node2", "node3"])


def test_dry_run_shows_the_change_and_its_warnings(bank: FakeParties, command: Command) -> None:
    bank.add_member("node5")
    contract = bank.deploy("node1", "node5")
    bank.warnings.append("it could no longer call its library")
    result = command(f"add-party node2 {contract} --dry-run")
    assert result.out == f"{contract}: the parties would be node1, node2, node5 (now node1, node5), if node5 approves\n"
    assert result.err == "warning: it could no longer call its library\n"
    assert not bank.changes


def test_change_waits_for_other_operators_and_is_not_proposed_twice(bank: FakeParties, command: Command) -> None:
    bank.add_member("node5")
    contract = bank.deploy("node1", "node5")
    out = command(f"add-party node2 {contract}", 3).out
    (change,) = bank.changes
    assert "missing approvals: node5" in out
    assert f"quorumkit votes approve parties-{change[2:14]}" in out
    again = command(f"add-party node2 {contract} --json", 3).json
    assert (again["complete"], again["changes"][0]["address"], len(bank.changes)) == (False, change, 1)


def test_approval_completes_another_operators_change(bank: FakeParties, command: Command) -> None:
    contract, change = foreign_proposal(bank)
    assert "would be node1, node2, node5" in command(f"approve {change} --dry-run").out
    assert bank.parties_of(contract) == ["node1", "node5"]
    for _ in range(2):
        assert "the parties are now node1, node2, node5" in command(f"approve {change}").out
    assert bank.parties_of(contract) == ["node1", "node2", "node5"]
    assert "has ended: all parties approved it" in command(f"decline {change}", 1).err


def test_approval_names_the_approvals_that_are_still_missing(bank: FakeParties, command: Command) -> None:
    _, change = foreign_proposal(bank, bank.add_member("node6"))
    assert "missing approvals: node6" in command(f"approve {change}", 3).out
    assert bank.changes[change]["missing"] == [bank.keys["node6"]]


def test_declining_a_notice_names_the_consequence(bank: FakeParties, command: Command) -> None:
    _, change = foreign_proposal(bank)
    bank.changes[change]["notice"] = True
    for flags in ("--dry-run", ""):
        assert "keeps its own copy, which can then differ" in command(f"decline {change} {flags}").out


def test_declined_change_cannot_be_approved(bank: FakeParties, command: Command) -> None:
    contract, change = foreign_proposal(bank)
    assert "would be declined" in command(f"decline {change} --dry-run").out
    assert bank.changes[change]["state"] == "open"
    assert "declined; the contracts keep their parties" in command(f"decline {change}").out
    assert command(f"decline {change} --json").json == {"declined": change, "contracts": [contract]}
    assert "has ended: a party declined it" in command(f"approve {change}", 1).err
    assert bank.parties_of(contract) == ["node1", "node5"]


@pytest.mark.parametrize(
    ("words", "reason"),
    [
        ("add-party node3", "give one of: their addresses, or --parties"),
        (f"remove-party node3 {UNKNOWN} --all", "give one of: their addresses, --parties, or --all"),
        (f"add-party {UNKNOWN}", "which party?"),
        ("add-party node3 0x12", "0x12"),
        (f"add-party node3 {UNKNOWN}", "is not a private contract of the nodes here"),
        (f"approve {UNKNOWN}", "is not a change that the nodes here vote on"),
    ],
)
def test_wrong_usage_is_refused(bank: FakeParties, command: Command, words: str, reason: str) -> None:
    assert reason in command(words, 2).err


def test_party_of_every_contract_is_not_removed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, command) -> None:
    bank = FakeParties(tmp_path, monkeypatch, always_for=["node4"])
    bank.deploy("node1", "node4")
    assert "node4 must stay a party" in command("remove-party node4 --all", 2).err
    assert not bank.changes


def test_node_that_has_left_cannot_change_the_contract(bank: FakeParties, command: Command) -> None:
    contract = bank.deploy(bank.add_member("node5"))
    bank.states["node1", contract] = "left"
    assert "only its parties can change it: node5" in command(f"add-party node1 {contract}", 1).err


def test_nothing_is_proposed_if_one_of_the_changes_is_impossible(bank: FakeParties, command: Command) -> None:
    bank.deploy("node1", "node2")
    bank.deploy("node2", "node3")
    bank.platform.put({"node3": "stopped"})
    assert "quorumkit node start node3" in command("remove-party node2 --all", 1).err
    assert not bank.changes


def test_vote_is_repeated_while_the_account_is_busy(bank: FakeParties, command: Command) -> None:
    contract, refusals = bank.deploy("node1"), [refusal(NONCE_TAKEN[0])] * 2

    def vote(*params):
        if refusals:
            raise refusals.pop()
        return bank.vote("node2", *params)

    bank.nodes["node2"].answers["quorumkit_votePartyChange"] = vote
    command(f"add-party node2 {contract}")
    assert (bank.parties_of(contract), refusals) == (["node1", "node2"], [])


@pytest.mark.parametrize(
    ("method", "answer", "reason"),
    [
        ("quorumkit_votePartyChange", RpcError("node2: quorumkit_votePartyChange: disk full"), "node2: disk full"),
        ("eth_getTransactionReceipt", {"status": "0x0", "reason": "out of gas"}, "0x01 failed: out of gas"),
    ],
)
def test_failed_vote_is_reported(bank: FakeParties, command: Command, method: str, answer: object, reason: str) -> None:
    contract = bank.deploy("node1", bank.add_member("node5"))
    bank.nodes["node2"].answers[method] = answer
    assert reason in command(f"add-party node2 {contract}", 1).err


def test_failed_vote_is_no_error_if_another_command_made_the_change(bank: FakeParties, command: Command) -> None:
    contract = bank.deploy("node1")
    bank.nodes["node2"].answers["eth_getTransactionReceipt"] = {"status": "0x0", "reason": "the change is done"}
    assert "the parties are now node1, node2" in command(f"add-party node2 {contract}").out


def test_void_change_is_an_error(bank: FakeParties, command: Command) -> None:
    bank.when_approved = "void"
    assert "parties have changed in another way" in command(f"add-party node2 {bank.deploy('node1')}", 1).err


def test_command_and_its_repetition_wait_until_the_new_party_has_the_state(
    bank: FakeParties, command: Command, monkeypatch: pytest.MonkeyPatch
) -> None:
    contract, bank.when_approved = bank.deploy("node1"), "approved"
    bank.propose("node1", {"contracts": [contract], "add": [bank.keys["node2"]]})
    bank.vote("node2", *bank.changes, True)
    assert "waits for the state to arrive" in command("list").out
    monkeypatch.setattr(private, "TIMEOUT", 0.02)
    for party in ("node2", "node3"):
        assert "has not taken effect after 0.02 s" in command(f"add-party {party} {contract}", 1).err


@pytest.mark.parametrize("wealth", [10**18, 0])
def test_voter_without_ether_is_funded_if_gas_has_a_price(bank: FakeParties, command: Command, wealth: int) -> None:
    contract, balances = bank.deploy("node1"), dict.fromkeys(bank.nodes, 0) | {"node1": wealth}

    def transfer(transaction: dict[str, str]) -> str:
        balances[transaction["to"]] += int(transaction["value"], 16)
        return "0x02"

    for name, node in bank.nodes.items():
        node.answers |= {"eth_gasPrice": "0x1", "eth_accounts": [name], "eth_sendTransaction": transfer}
        node.answers["eth_getBalance"] = lambda account, _: hex(balances[account])
    result = command(f"add-party node2 {contract}", 0 if wealth else 1)
    assert [name for name, wei in balances.items() if wei] == (["node1", "node2"] if wealth else [])
    assert ("node1 has no ether to pay for its vote" in result.err) is not bool(wealth)


def test_list_shows_groups_and_parties_that_do_not_answer(bank: FakeParties, command: Command) -> None:
    contract = bank.found(77, "node1", "node2")
    bank.members[1]["alias"] = "insurer"
    bank.silent.add(bank.keys["node2"])
    assert rows(command("list node1"))[:-1] == [
        [contract, "node1, insurer", "waiting for insurer"],
        [""],
        ["GROUP", "CHAIN ID", "FINAL", "PATH OF ITS URL"],
        ["node1, insurer", "77", "no", "/private/group/77"],
    ]
    listed = command("list --json").json
    assert (listed["contracts"][0]["state"], listed["groups"][0]["contracts"]) == ("waiting", [contract])


def test_group_keeps_its_chain_id(bank: FakeParties, command: Command) -> None:
    bank.found(77, "node1", "node2")
    bank.members[2]["alias"] = "insurer"
    result = command("add-party insurer --parties node1,node2")
    assert "chain id 77, the same as before; the group's URL ends with /private/group/77" in result.out
    assert "warning" not in result.err


def test_smaller_group_joins_the_larger_and_is_warned_first(bank: FakeParties, command: Command) -> None:
    small = bank.found(66, "node1", "node3")
    large = [bank.found(77, "node1", "node2") for _ in range(2)]
    words = f"add-party node2 node3 {small} {' '.join(large)}"
    assert f"another chain id for {small}" in command(f"{words} --dry-run").err
    result = command(words)
    assert result.err.startswith(f"warning: another chain id for {small}\n")
    assert result.err.count("warning") == 1
    assert "chain id 77, another than before" in result.out
    assert [each.get("keepChainId") for each in bank.requests] == [False, None]


def test_party_that_stays_proposes_unless_told_to_leave_the_chain_id(bank: FakeParties, command: Command) -> None:
    contract = bank.found(77, "node1", "node2")
    bank.nodes["node1"].answers["quorumkit_proposePartyChange"] = refusal("node1 leaves")
    (change,) = command(f"remove-party node1 {contract} --new-chain-id --json").json["changes"]
    assert change["group"] == {"chain_id": 99, "path": "/private/group/99", "keeps_chain_id": False}


def test_large_change_is_made_in_parts(bank: FakeParties, command: Command, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(private, "MAX_CONTRACTS", 2)
    contracts = [bank.found(77, "node1", "node2") for _ in range(5)]
    command("add-party node3 --parties node1,node2")
    assert [(len(each["contracts"]), each["keepChainId"]) for each in bank.requests] == [
        (2, True),
        (2, False),
        (1, False),
    ]
    assert [bank.parties_of(each) for each in contracts] == [["node1", "node2", "node3"]] * 5


def test_list_says_who_must_upgrade(bank: FakeParties, command: Command) -> None:
    contract, keys = bank.deploy("node1", "node2"), [bank.keys["node1"], bank.keys["node2"]]
    bank.states["node1", contract] = "held"
    group = {"parties": keys, "outdated": keys[1:], "text": "node2 must upgrade"}
    bank.nodes["node1"].answers["quorumkit_privateStatus"] = {"notFinal": [group]}
    listing = command("list")
    assert listing.err == "warning: node2 must upgrade\n"
    assert "paused on node1; active on node2" in listing.out
    shown = command("list --json").json
    assert [each["name"] for each in shown["not_final"][0]["outdated"]] == ["node2"]
    assert (shown["contracts"][0]["state"], shown["contracts"][0]["final"]) == ("held", False)


def test_list_warns_of_a_paused_group_whose_contracts_the_node_lacks(bank: FakeParties, command: Command) -> None:
    bank.nodes["node1"].answers["quorumkit_privateStatus"] = {"held": [{"text": "the group is paused"}]}
    assert command("list node1").err == "warning: contracts may be missing: on node1, the group is paused\n"
    assert command("list node1 --json").json["paused"] == ["on node1, the group is paused"]


def test_list_shows_which_groups_are_final(bank: FakeParties, command: Command) -> None:
    bank.found(77, "node1", "node2")
    bank.found(78, "node1", "node3")
    node = bank.nodes["node1"]
    contracts = [each | {"final": True} for each in node.answers["quorumkit_privateContracts"]()]
    node.answers["quorumkit_privateContracts"] = lambda *_: contracts
    group = {"parties": [bank.keys["node3"], bank.keys["node1"]], "outdated": [], "text": "node3 has not signed"}
    node.answers["quorumkit_privateStatus"] = {"notFinal": [group]}
    assert [row[1:3] for row in rows(command("list node1"))[-3:-1]] == [["77", "yes"], ["78", "no"]]
    assert [each["final"] for each in command("list node1 --json").json["groups"]] == [True, False]


def test_incident_is_acknowledged_on_each_node_that_has_it(bank: FakeParties, command: Command) -> None:
    for name in ("node1", "node3"):
        incidents = [{"id": "0x" + "ab" * 32, "text": "node2 was late"}]
        bank.nodes[name].answers |= {
            "quorumkit_privateStatus": {"incidents": incidents},
            "quorumkit_acknowledgeIncident": lambda _, own=incidents: own.clear(),
        }
    assert "is not the id" in command("acknowledge ab", 2).err
    assert "abababababab" in command("acknowledge cdcdcdcdcdcd", 2).err
    ended = command("acknowledge ABABABABABAB --json").json["acknowledged"]
    assert [each["node"] for each in ended] == ["node1", "node3"]
    assert "no incident is open" in command("acknowledge abababababab").out


def test_list_names_refused_keys_as_the_one_cause_of_paused_groups(bank: FakeParties, command: Command) -> None:
    bank.found(77, "node1", "node2")
    bank.nodes["node1"].answers["quorumkit_privateStatus"] = {"held": [{"text": f"group {n} waits"} for n in range(3)]}
    assert command("list").err.count("waits") == 3
    bank.platform.problems["node1"] = [Problem("keys_outdated", "the other members refuse its keys", "")]
    (warning,) = command("list").err.splitlines()
    assert "on node1, private contracts are paused, as the other members refuse its keys" in warning


def test_list_says_which_nodes_have_taken_payloads_of_earlier_releases(bank: FakeParties, command: Command) -> None:
    bank.found(77, "node1", "node2")
    statuses = [
        {"tagsOnly": True, "hadUntagged": False, "lostBlocks": [{"first": 5, "last": 9}]},
        {"tagsOnly": True, "hadUntagged": True},
        {"tagsOnly": False, "hadUntagged": False},
        {"tagsOnly": True},
    ]
    for node, status in zip(bank.nodes.values(), statuses, strict=True):
        node.answers["quorumkit_privateStatus"] = status
    listed = command("list")
    assert "never taken by node1; once taken by node2; still accepted by node3; not reported by node4" in listed.out
    assert "node1 has lost the private results of the blocks 5 to 9" in listed.err
    assert command("list --json").json["nodes"]["node1"] == {"earlier_payloads": "never", "lost_blocks": [[5, 9]]}
