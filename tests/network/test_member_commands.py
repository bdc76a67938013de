"""Members that run one node each check their chains, deny a node, and replace a validator that lost its disk."""

from __future__ import annotations

import contextlib
import json
import os
import re
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pytest

from quorumkit.model.advice import COMMAND, with_directory
from quorumkit.model.spec_file import SPEC_NAME
from quorumkit.model.values import load_yaml
from support.commands import Result
from support.messages import messages
from support.networks import RunningNetwork, destroy, eventually, quorumkit
from support.pasting import run_pasted

pytestmark = [pytest.mark.network, pytest.mark.slow]

NAMES = ("bank", "insurer", "carrier", "auditor")


def host_of(name: str) -> str:
    return f"127.{100 + os.getpid() % 100}.{os.getpid() // 100 % 250}.{21 + NAMES.index(name)}"


@pytest.fixture
def place(bft, tmp_path: Path) -> Iterator[Callable[[str], Path]]:
    """Returns a member's directory, which is destroyed after the test."""
    with contextlib.ExitStack() as stack:

        def of(name: str) -> Path:
            stack.callback(destroy, path := tmp_path / name)
            return path

        yield of


def found(path: Path, **sections: object) -> Result:
    """Founds a network as the bank, with further sections in its spec."""
    assert quorumkit("init", path, "-n", "1", "--member", "bank", "--host", host_of("bank")).code == 0
    spec = load_yaml((path / SPEC_NAME).read_text())
    for name, fields in sections.items():
        spec[name] = (spec.get(name) or {}) | fields
    (path / SPEC_NAME).write_text(json.dumps(spec))
    return quorumkit("up", path)


def join(inviter: RunningNetwork, name: str, path: Path, *options: str) -> Result:
    invitation = inviter.on_node("members invite", name, *options, "--json").json["invitation"]
    return quorumkit("join", path, "--invitation-file", "-", "--host", host_of(name), input=invitation)


def own_status(member: RunningNetwork) -> dict:
    (status,) = member.status().values()
    return status


def approve(member: RunningNetwork, start: str) -> None:
    """Approves the decision whose id has that start, once it waits for the member."""

    def look() -> str | None:
        decisions = member.on_node("votes", "--json").json["decisions"]
        return next((each["id"] for each in decisions if each["id"].startswith(start) and each["waits_for"]), None)

    answered = quorumkit("votes", "approve", eventually(look, start, pause=1), "-d", member.path)
    assert answered.code in (0, 3), answered.err


READS = re.compile(
    r"quorumkit (status|check|doctor|logs( NODE| VALUE)?|members( invitations)?|validators|votes|[a-z-]+ list|connect)"
)
"""Commands in messages that change nothing."""
TAKES_DRY_RUN = re.compile(r"quorumkit (upgrade|(validators add|members (allow|deny|expel)) [A-Z]+)")


def assert_advice_runs(member: RunningNetwork, other: str) -> None:
    """Runs those commands of all messages that change nothing, and others with --dry-run, as a member pastes them."""
    found = {command for _, text in messages("quorumkit [a-z]") for command in COMMAND.findall(text)}
    reads = {re.sub("[A-Z]+", member.path.name, each) for each in found if READS.fullmatch(each)}
    dry_runs = {re.sub("[A-Z]+", other, each) + " --dry-run" for each in found if TAKES_DRY_RUN.fullmatch(each)}
    assert {"quorumkit doctor", "quorumkit private list", "quorumkit upgrade --dry-run"} <= reads | dry_runs
    results = {each: run_pasted(with_directory(each, member.path)) for each in sorted(reads | dry_runs)}
    assert {command: result for command, result in results.items() if result.code} == {}


def test_member_checks_uses_names_and_denies_a_node(place: Callable[[str], Path]) -> None:
    bank, insurer = RunningNetwork(place("bank")), RunningNetwork(place("insurer"))
    started = found(bank.path, transaction_manager={"always_for": ["insurer"], "auto_approve": ["bank"]})
    assert started.code == 0, started.err
    assert (joined := join(bank, "insurer", insurer.path)).code == 0, joined.err

    verified = bank.run("verify", "--json").json
    assert (verified["others"]["same"], verified["private"]["reads"]) == (["insurer"], {"node1": 42})
    checked = insurer.run("check", "--timeout", "120").out
    assert "bank has decided the same blocks" in checked
    assert "not checked: that only parties" in checked
    (contract,) = bank.on_node("private list", "--json").json["contracts"]
    assert [party["alias"] for party in contract["parties"]] == ["bank", "insurer"]
    assert insurer.run("connect", "--private-for", "bank", "--json").json["url"].endswith("/private/bank")
    assert_advice_runs(bank, "insurer")

    assert bank.on_node("members deny insurer", "--json").json["changed"]
    eventually(lambda: own_status(insurer)["peers"] == 0, "the denied node has no peer", pause=1)
    assert not bank.on_node("members list", "--json").json["members"][1]["allowed"]
    bank.on_node("members allow insurer")
    eventually(lambda: own_status(insurer)["peers"] == 1, "it is connected again", pause=1)

    bank.on_node("validators add insurer")
    insurer.down()
    assert own_status(insurer)["role"] == "validator"


def test_logs_show_why_a_member_did_not_start(place: Callable[[str], Path]) -> None:
    failed = found(path := place("bank"), engine={"client_arguments": ["--no-such-flag"]})
    assert (failed.code, "quorumkit logs" in failed.err) == (1, True), failed.err
    # geth keeps restarting, and may be in the middle of its long help text.
    assert "no-such-flag" in RunningNetwork(path).on_node("logs bank --lines 2000").out


def test_whole_directory_knows_the_members_that_it_has_invited(place: Callable[[str], Path]) -> None:
    whole = RunningNetwork(place("whole"))
    assert (started := quorumkit("up", whole.path, "-n", "1", "--exchange")).code == 0, started.err
    assert (joined := join(whole, "insurer", place("insurer"))).code == 0, joined.err
    assert "insurer has joined with that number" in whole.on_node("node add", code=2).err
    assert "insurer: validator as of block" in whole.on_node("validators add insurer").out


def test_members_pass_the_seat_roles_and_contracts_of_a_lost_node_to_its_successor(
    place: Callable[[str], Path],
) -> None:
    bank, insurer, carrier, auditor = (RunningNetwork(place(name)) for name in NAMES)
    started = quorumkit("up", bank.path, "-n", "1", "--private", "--member", "bank", "--host", host_of("bank"))
    assert started.code == 0, started.err
    for name, member in zip(NAMES[1:], (insurer, carrier, auditor), strict=True):
        assert (joined := join(bank, name, member.path)).code == 0, joined.err
    bank.on_node("permissions enable", *(word for name in NAMES for word in ("--allow", name)))
    bank.on_node("validators add insurer")
    for name in ("carrier", "auditor"):
        bank.on_node("validators add", name, code=3)
        approve(insurer, f"add-{name}")
    old = own_status(auditor)["account"].lower()
    contract = json.loads(carrier.on_node("console", "--exec", "storage.deploy(7, ['auditor']).address").out)

    destroy(auditor.path)
    assert (joined := join(bank, "auditor", auditor.path, "--replace")).code in (0, 3), joined.err
    voters = (bank, insurer, carrier)

    def has_signed(voter: RunningNetwork) -> bool:
        result = quorumkit("node", "replace", "auditor", "-d", voter.path, "--json")
        assert result.code != 0, "the old keys still have their seat"
        return result.code == 3

    for voter in voters:
        eventually(partial(has_signed, voter), "a signature for the new keys", pause=1)
    eventually(lambda: own_status(auditor)["state"] == "running", "the new node is in sync", timeout=240, pause=1)
    subjects = []

    def is_settled() -> bool:
        """Each operator does only what `votes` offers."""
        listed = 0
        for member in (*voters, auditor):
            decisions = member.on_node("votes", "--json").json["decisions"]
            listed += len(decisions)
            for decision in [each for each in decisions if each["waits_for"]][:1]:
                answered = quorumkit("votes", "approve", decision["id"], "-d", member.path)
                print(f"{member.path.name}$ votes approve {decision['id']}\n{answered.out}{answered.err}")
                assert answered.code in (0, 3), answered.err
                subjects.append(decision["subject"])
        return not listed

    eventually(is_settled, "the hand-over", timeout=480, pause=1)
    assert "remove the validator auditor's old account" in subjects
    assert carrier.on_node("node replace auditor", "--json").json["validates"]
    auditor.on_node("console", "--exec", f"storage.set(storage.at('{contract}'), 8, ['carrier'])")
    read = ("console", "--exec", f"storage.at('{contract}').get()")
    eventually(lambda: carrier.on_node(*read).out.strip() == "8", "the private contract", pause=0.5)
    new = own_status(auditor)["account"].lower()
    seats = {each["address"].lower() for each in auditor.on_node("validators", "--json").json["validators"]}
    roles = {
        each["address"].lower(): each["roles"] for each in auditor.on_node("permissions", "--json").json["accounts"]
    }
    assert (len(seats), new in seats, old in seats) == (4, True, False)
    assert (roles.get(new), roles.get(old)) == (roles[own_status(carrier)["account"].lower()], None)
