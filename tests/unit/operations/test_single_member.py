"""Commands for the operator of one node among others."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from quorumkit.cli import votes
from quorumkit.cli.checks import show_checked
from quorumkit.cli.display import show_verification
from quorumkit.cli.main import run
from quorumkit.engines.bft.driver import BftDriver
from quorumkit.engines.bft.governance.open_votes import publish_open_votes
from quorumkit.engines.bft.governance.reading import (
    GovernanceReader,
)
from quorumkit.engines.node_files import record_of
from quorumkit.errors import SpecError, UsageError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.last_role import note_role
from quorumkit.model.rules import OPEN_VOTES
from quorumkit.model.spec_file import parse_spec
from quorumkit.operations import other_chains, verify
from quorumkit.operations.checks.check import Checker
from quorumkit.operations.lifecycle.create import generate
from quorumkit.operations.membership import decisions
from quorumkit.operations.membership.members import _check_not_invited
from quorumkit.operations.other_chains import compare_with_others
from quorumkit.operations.verify import PrivateVerification, verify_network
from quorumkit.platforms.nodes import OpenNetwork, open_nodes
from quorumkit.util.reporting import silent
from quorumkit.util.tasks import background_tasks
from support.fake_platform import FakePlatform
from support.fake_storage_node import Chain, FakeNode
from support.forking_client import Client
from support.rules_network import RulesNetwork
from support.samples import bft_addresses, planned, spec_of
from support.waiting import until

pytestmark = [pytest.mark.usefixtures("in_tmp_path"), pytest.mark.virtual_time]

ALIASES = {"node1": "bank", "node2": "insurer", "node3": "carrier"}


@pytest.fixture
def bank(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> OpenNetwork:
    """The first of three members."""
    monkeypatch.setattr(other_chains, "_POLL", 0)
    network = FakePlatform(replace(planned(spec_of(3)), aliases=ALIASES), running=True)
    network.directory = NetworkDirectory(tmp_path)
    return network.open("node1")


def compares(nodes: OpenNetwork, *answers: dict) -> None:
    """Lets the node give these answers, and repeat the last."""
    left = [{"height": 9, "same": {}, "different": {}} | answer for answer in answers]
    nodes.platform.answers["node_compare_chains"] = lambda *_: left.pop(0) if left[1:] else left[0]


def test_check_compares_the_other_chains_and_names_what_it_leaves_out(bank: OpenNetwork, capsys) -> None:
    bank.platform.clients["node1"] = lambda: Client(20)
    compares(bank, {"same": {"node2": 8}})
    show_checked("ledger", asyncio.run(Checker(bank).look()))
    out = capsys.readouterr().out
    assert "insurer has decided the same blocks" in out
    assert "not checked: the chain of carrier: not reached" in out
    compares(bank, {"different": {"node3": 7}})
    checked = asyncio.run(Checker(bank).look())
    assert (checked.is_broken, checked.to_json()["others"]["different"]) == (True, {"carrier": 7})


async def test_peer_that_lacks_the_block_is_waited_for(bank: OpenNetwork) -> None:
    compares(bank, {"same": {"node2": 8, "node3": 2}}, {"height": 10, "same": {"node2": 9, "node3": 2}})
    found = await compare_with_others(bank, wait=0.2)
    assert (found.same, found.not_checked) == (["insurer"], ["the chain of carrier: not reached, or too far behind"])


async def test_node_that_cannot_compare_says_so(bank: OpenNetwork) -> None:
    assert "no method" in (await compare_with_others(bank)).not_checked[0]
    bank.platform.answers["node_compare_chains"] = lambda *_: None
    assert "nodes do not show them" in (await compare_with_others(bank)).not_checked[0]


async def test_verify_adds_an_own_private_contract_and_fails_on_a_fork(bank: OpenNetwork, monkeypatch, capsys) -> None:
    async def alone(connections, *_) -> PrivateVerification:
        return PrivateVerification(ok=True, parties=[*connections])

    monkeypatch.setattr(verify, "verify_private", alone)
    monkeypatch.setattr(OpenNetwork, "tm_keys", {"node1": "key"})
    bank.platform.clients["node1"] = lambda: FakeNode(Chain())
    compares(bank, {"same": {"node2": 9, "node3": 9}})
    show_verification(await verify_network(bank, silent))
    out = capsys.readouterr().out
    assert "a private contract of this node reads 42" in out
    assert "insurer, carrier have decided the same blocks" in out
    assert "not checked: that other members get private contracts" in out
    compares(bank, {"different": {"node2": 9}})
    show_verification(await verify_network(bank, silent))
    assert "insurer: has decided another block" in capsys.readouterr().out


def test_always_for_and_auto_approve_take_members_names(tmp_path: Path) -> None:
    manager = {"always_for": ["insurer"], "auto_approve": ["bank", "node3"]}
    fields = {"name": "ledger", "nodes": {"validators": 3}, "transaction_manager": manager}
    with pytest.raises(SpecError, match="always_for: there is no insurer"):
        parse_spec(fields)  # nodes with generated keys have no names
    plain, named = parse_spec(fields | {"transaction_manager": {}}), parse_spec(fields | {"identities": "exchanged"})
    plan = generate(NetworkDirectory(tmp_path), plain, bft_addresses(plain), silent)
    plan = replace(plan, spec=named, aliases=ALIASES)
    managers = [record_of(plan, node).tm for node in plan.nodes]
    assert [each.auto_approve for each in managers] == [True, False, True]
    assert managers[0].always_for == (plan.node(2).identity.tm_key,)
    assert (FakePlatform(plan).open("node1").always_for, named.public_parties) == (["node2"], [])


async def test_stopped_node_has_the_role_that_it_last_had(tmp_path: Path) -> None:
    directory, spec = NetworkDirectory(tmp_path), spec_of(1, 1)
    generate(directory, spec, bft_addresses(spec), silent)
    note_role(directory.node("node2"), "validator")
    assert [status.role for status in await open_nodes(directory).status()] == ["validator", "validator"]


def test_logs_of_a_member_that_never_started(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "quorumkit.yaml").write_text("{name: ledger, identities: exchanged, member: {name: bank}}")
    log = open_nodes(NetworkDirectory(tmp_path)).platform._programs["node1"].log_path
    log.parent.mkdir(parents=True)
    log.write_text("error: the port is taken\n")
    commands = []
    monkeypatch.setattr("quorumkit.cli.access.replace_by", commands.append)
    assert run(["logs", "bank", "-d", str(tmp_path)]) == 0
    assert commands[0].arguments[-1] == str(log)


async def test_new_node_cannot_have_the_number_of_an_invited_member() -> None:
    network = FakePlatform(planned(spec_of(2, identities="exchanged")), running=True).open()
    await _check_not_invited(network, ["node3"])
    plan = replace(planned(spec_of(3)), aliases={"node3": "insurer"})
    network = FakePlatform(plan, running=True).open("node1", "node2")
    with pytest.raises(UsageError, match="would be node3, but insurer has joined with that number"):
        await _check_not_invited(network, ["node3"])


async def test_watch_shows_decisions_when_containers_report_votes(monkeypatch: pytest.MonkeyPatch) -> None:
    decision, shown = SimpleNamespace(waits_for=("node1",)), []

    async def listed(_):
        return [decision]

    monkeypatch.setattr(decisions, "list_decisions", listed)
    monkeypatch.setattr(votes, "_DECISIONS_POLL", 0.001)
    network = FakePlatform(planned(spec_of(2, runtime="compose")), running=True)
    monkeypatch.setattr(OpenNetwork, "is_near", lambda *_: False)
    async with background_tasks(
        votes.watch_with_decisions(network.open(), lambda _, waiting: shown.append([*waiting]))
    ):
        await until(lambda: shown == [[]])
        network.figures["node1"] = {OPEN_VOTES: 1}
        network.put({})
        await until(lambda: shown[-1] == [decision])
    assert network.calls == []


async def test_node_publishes_the_number_of_open_votes(monkeypatch: pytest.MonkeyPatch) -> None:
    chain, figures = RulesNetwork(monkeypatch, validators=2), {}
    for action, arguments in (("deploy", ()), ("vote", ("gasLimit", 10**8))):
        await chain.call("node1", "node_change_rules", "node1", action, arguments)
    rpc = await BftDriver().connect(Path(), chain.records["node1"])
    report = SimpleNamespace(publish=figures.__setitem__, on_problems=lambda source, problems: None)
    async with background_tasks(
        publish_open_votes(GovernanceReader(rpc, 1337), Path(), chain.records["node1"], report)
    ):
        await until(lambda: figures == {OPEN_VOTES: 1}, timeout=20)
