"""Replacing single keys of running nodes, by the owner of all nodes and by members."""

from __future__ import annotations

import contextlib
import os
import re
import shlex
import shutil
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from quorumkit.engines.base import Binary
from support import cells, tutorial
from support.members import NAMES, four_members, own_status, send, waiting_for
from support.networks import RunningNetwork, begin, brought_up, destroy, eventually, quorumkit
from support.paths import ROOT

pytestmark = [pytest.mark.network, pytest.mark.slow]

_DIGITS = re.compile(r"\b[0-9a-f]{12}$")
"""The part of a decision's id that differs in each network."""


@pytest.fixture
def members(bft, tmp_path: Path) -> Iterator[list[RunningNetwork]]:
    with four_members(tmp_path) as found:
        yield found


def signs(network: RunningNetwork, name: str) -> bool:
    """Returns whether the node is a validator that has signed since its key changed."""
    return any(
        each["node"] == name and each["signed"] for each in network.on_node("validators", "--json").json["validators"]
    )


def test_owner_of_all_nodes_replaces_each_key(bft: Binary, tmp_path: Path) -> None:
    with brought_up(tmp_path / "bank", "-n", "4", "--private") as network:
        network.on_node("permissions enable")
        network.run("verify")  # leaves a private contract of the old key
        before = network.status()["node1"]
        ether = network.ask(2, "eth_getBalance", before["account"], "latest")
        others = {name: client.pid for name, client in network.clients().items() if name != "node1"}
        for key in ("validator", "account", "node", "tm"):
            with begin("keys", "rotate", "node1", "--key", key, "-d", network.path) as killed:
                eventually((network.node(1) / "rotation.json").exists, "the new key")
                killed.kill()
            result = network.on_node("keys rotate node1", "--key", key, "--json").json
            assert result["complete"]
            eventually(lambda: signs(network, "node1"), "it signs with its present key", pause=0.5)
        after = network.status()["node1"]
        assert all(after[field] != before[field] for field in ("account", "enode", "tm_key"))
        assert not {*after["further_keys"].values()} & {*before["further_keys"].values()}
        assert int(network.ask(2, "eth_getBalance", after["account"], "latest"), 16) > 0.99 * int(ether, 16)
        roles = {each["address"]: each["roles"] for each in network.on_node("permissions", "--json").json["accounts"]}
        assert (roles[after["account"]], before["account"] in roles) == (["send", "deploy", "admin"], False)
        assert {name: client.pid for name, client in network.clients().items() if name != "node1"} == others
        assert {each["state"] for each in network.on_node("private list", "--json").json["contracts"]} == {"active"}
        network.down()
        network.up("--verify")


def test_founder_with_new_keys_is_restored_and_admits_a_member(bft: Binary, tmp_path: Path) -> None:
    hosts = [f"127.{100 + os.getpid() % 100}.{os.getpid() // 100 % 250}.{number}" for number in (21, 22, 23)]
    passphrase = ("--passphrase-file", tmp_path / "passphrase")
    passphrase[1].write_text("a long passphrase for the test")
    with contextlib.ExitStack() as stack:

        def join(name: str, host: str) -> RunningNetwork:
            stack.callback(destroy, tmp_path / name)
            invitation = bank.on_node("members invite", name, "--json").json["invitation"]
            done = quorumkit("join", tmp_path / name, "--invitation-file", "-", "--host", host, input=invitation)
            assert done.code == 0, done.err
            return RunningNetwork(tmp_path / name)

        founder = ("-n", "1", "--private", "--member", "bank", "--host", hosts[0])
        bank = stack.enter_context(brought_up(tmp_path / "bank", *founder))
        insurer = join("insurer", hosts[1])
        contract = send(insurer, [], data=cells.CREATION)["contractAddress"]
        shared = send(insurer, [bank], data=cells.CREATION)["contractAddress"]
        insurer.run("backup", "--output", tmp_path / "early", *passphrase)
        bank.on_node("keys rotate --key node")
        insurer.on_node("keys rotate --key node")
        insurer.on_node("keys rotate --key account")
        # The disk is stolen while a planned change waits for its party.
        insurer.on_node("keys rotate --key tm", code=3)
        assert "the thief may have its new key" in insurer.on_node("keys rotate --key tm --stolen", code=1).err
        insurer.on_node("keys rotate --key tm --cancel")
        for member, party in ((insurer, bank), (bank, insurer)):
            (decision,) = member.on_node("keys rotate --key tm --stolen --json", code=3).json["open"]
            party.on_node("votes approve", waiting_for(party, decision["id"]))
            member.on_node("keys rotate --key tm")
        bank.down()
        bank.up()
        insurer.run("backup", "--output", tmp_path / "backup", *passphrase)
        insurer.down()
        stack.callback(destroy, tmp_path / "outdated")
        assert quorumkit("restore", tmp_path / "early", tmp_path / "outdated", *passphrase).code == 0
        assert "the other members refuse its keys" in quorumkit("up", tmp_path / "outdated", "--timeout", "20").err
        assert not own_status(bank)["peers"]
        RunningNetwork(tmp_path / "outdated").down()
        assert quorumkit("restore", tmp_path / "backup", tmp_path / "restored", *passphrase).code == 0
        insurer = stack.enter_context(brought_up(tmp_path / "restored"))
        send(insurer, [], to=contract, data=cells.call("write", 1))
        send(insurer, [bank], to=shared, data=cells.call("write", 1))
        send(join("carrier", hosts[2]), [bank, insurer], data=cells.CREATION)


def follow(page: Path, first: str, end: str | None, members: list[RunningNetwork]) -> list[tutorial.Step]:
    """Runs the commands of a page as their members, with the ids of the real decisions, and checks after each that
    blocks continue. Returns the steps whose output is not that on the page."""
    wrong, bank = [], members[0]
    account = own_status(bank)["account"]
    for step in tutorial.steps(page, first, end):
        member, words = members[NAMES.index(step.who)], shlex.split(step.command)[1:]
        if words[:2] == ["votes", "approve"]:
            words[2] = waiting_for(member, _DIGITS.sub("", words[2]))
        done = quorumkit(*words, "-d", member.path)
        print(f"{step.who}$ {step.command}\n{done.out}{done.err}")
        step.lines = [_DIGITS.sub("…", line) for line in step.lines]
        assert done.code in (0, 3), done
        if not step.matches(done.err + done.out):
            wrong.append(step)
        sent = bank.ask(1, "eth_sendTransaction", {"from": account, "to": account})
        eventually(partial(bank.ask, 1, "eth_getTransactionReceipt", sent), "a further block", pause=0.2)
    return wrong


@pytest.mark.timeout(1800)
def test_member_replaces_each_key_as_the_pages_say(members: list[RunningNetwork]) -> None:
    bank, insurer, carrier, _ = members
    bank.on_node("validators add insurer")
    for name in ("carrier", "auditor"):
        bank.on_node("validators add", name, code=3)
        insurer.on_node("votes approve", waiting_for(insurer, f"add-{name}"))
    groups = {}
    for parties in ([carrier], []):
        contract = send(insurer, parties, data=cells.CREATION)["contractAddress"]
        groups[contract] = parties, send(insurer, parties, to=contract, data=cells.call("write", 1))["blockNumber"]
    ids, wrong = chain_ids(insurer), []

    for page, first, end, changes_account in (
        ("rotate-keys.md", "Replace the validator key", "See that it worked", False),
        ("when-things-go-wrong.md", "A key is stolen", None, True),
    ):
        before = own_status(insurer)
        wrong += follow(ROOT / "docs/how-to" / page, first, end, members)
        after = own_status(insurer)
        assert not {*after["further_keys"].values()} & {*before["further_keys"].values()}
        assert [after[key] != before[key] for key in ("enode", "tm_key", "account")] == [True, True, changes_account]
        assert before["enode"].partition("@")[0] not in (bank.node(1) / "node.json").read_text()

    for contract, (parties, _) in groups.items():
        send(insurer, parties, to=contract, data=cells.call("write", 2))
    shared = next(iter(groups))
    for member, contracts in ((insurer, groups), (carrier, [shared])):
        ordinal = own_status(member)["ordinal"]
        member.run("down")
        shutil.rmtree(member.node(ordinal) / "data/private")
        if member is carrier:  # the insurer's own contract has no other copy
            lose_payloads(member.node(ordinal))
        member.up()
        for contract in contracts:
            assert_history(member, ordinal, contract, groups[contract][1])
    assert chain_ids(insurer) == ids

    # The node is away when the vote on its next key passes, and loses its private stores meanwhile.
    (decision,) = insurer.on_node("keys rotate --key validator --again --json", code=3).json["open"]
    insurer.run("down")
    for member in (bank, carrier):
        member.on_node("votes approve", waiting_for(member, decision["id"]), code=3 if member is bank else 0)
    shutil.rmtree(insurer.node(2) / "data/private")
    lose_payloads(insurer.node(2))
    insurer.up()
    insurer.on_node("keys rotate --key validator")
    assert_history(insurer, 2, shared, groups[shared][1])
    eventually(lambda: signs(bank, "node2"), "it signs with its present key", pause=0.5)
    assert wrong == []


def chain_ids(member: RunningNetwork) -> dict[str, int]:
    return {each["address"]: each["chain_id"] for each in member.on_node("private list", "--json").json["contracts"]}


def lose_payloads(node: Path) -> None:
    for path in node.glob("tm/payloads.sqlite*"):
        path.unlink()


def assert_history(member: RunningNetwork, ordinal: int, contract: str, block: str) -> None:
    first = cells.after_write(0, 1)
    for at, value in ((block, first), ("latest", cells.after_write(first, 2))):
        assert int(member.ask(ordinal, "eth_getStorageAt", contract, "0x0", at), 16) == value
