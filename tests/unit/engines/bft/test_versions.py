"""The choice of CometBFT, the common switch, and what nodes report about both."""

import asyncio
import time
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from quorumkit.engines.bft.governance.reading import GovernanceReader
from quorumkit.engines.bft.install import COMET, COMETS
from quorumkit.engines.bft.peers import light_urls
from quorumkit.engines.bft.versions import choice, peer_versions, rejections, switch
from quorumkit.engines.bft.versions.choice import first_agreed
from quorumkit.engines.bft.versions.rejections import rejection_problems
from quorumkit.engines.bft.versions.switch import VersionWatch, network_version
from quorumkit.engines.bft.versions.version_files import (
    VERSIONS_FILE,
    may_run_first,
    note_rejection,
    read_versions,
    write_versions,
)
from quorumkit.engines.go_program import write_source
from quorumkit.errors import METHOD_NOT_FOUND, NodeError, RestartNeededError, RpcError, UsageError
from quorumkit.model.node_keys import UNUSED_TM_KEY
from quorumkit.model.node_record import ClientBuild
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.rules import AT_ONCE, Change, switch_name
from quorumkit.model.software import VERSIONS, as_figure
from quorumkit.model.versions import FIRST_COMETBFT, SWITCHES, Versions
from quorumkit.node.metrics import NodeMetrics
from quorumkit.operations.governance import cometbft_switch
from quorumkit.operations.governance.rules import set_rule
from quorumkit.operations.lifecycle.cometbft_choice import versions_after
from quorumkit.util.reporting import silent
from quorumkit.util.tasks import background_tasks
from support.problems import assert_ends
from support.rules_network import RulesNetwork
from support.waiting import until

pytestmark = pytest.mark.virtual_time

V0, V1, V2, V3 = (f"0.40.{patch}" for patch in range(4))
READY = Versions("0.4.0", "1.17.12", V0, (V0, V1), V0)
SWITCHED = replace(READY, cometbft=V1, agreed=V1)


def test_every_network_has_a_shipped_version_with_a_pinned_checksum(tmp_path):
    shipped = tuple(each.version for each in COMETS)
    assert all(Versions(installed=shipped, agreed=each).fitting for each in (FIRST_COMETBFT, *SWITCHES))
    write_source(COMET, tmp_path)
    assert all(f"{COMET.go_module} v{each} h1:" in (tmp_path / "go.sum").read_text() for each in shipped)


@pytest.mark.parametrize(
    ("agreed", "planned", "runs"), [(V0, (), V0), (V1, (), V3), (V1, (V3,), V2), (V1, (V3, V2), V1)]
)
def test_node_runs_the_newest_version_before_the_next_switch(agreed, planned, runs):
    assert Versions(installed=(V0, V1, V2, V3), agreed=agreed, planned=planned).to_run == runs


@pytest.mark.parametrize(
    ("answers", "has_blocks", "agreed"),
    [
        ([], False, V1),
        ([], True, V0),
        ([Versions()], False, V0),
        ([SWITCHED], True, V0),  # the peer may be a new node that has guessed
        ([SWITCHED, SWITCHED], True, V1),
        ([replace(SWITCHED, agreed=V3)], False, V1),
    ],
)
def test_node_without_a_stored_version(answers, has_blocks, agreed):
    assert first_agreed(READY, answers, peers=3, has_blocks=has_blocks) == agreed


def test_observers_and_single_validators_cannot_move_a_node():
    for own, other in (READY, SWITCHED), (SWITCHED, READY):
        assert network_version(own, None, dict.fromkeys("bwxyz", other), "abcd", "a") == own.agreed
        assert network_version(own, None, dict.fromkeys("bcd", other), "abcd", "a") == other.agreed
    rules = SimpleNamespace(switches={V1: 1}, time=100)
    assert network_version(SWITCHED, rules, dict.fromkeys("bcd", READY), "abcd", "a") == V1


@pytest.mark.parametrize("wrong", [{"quorumkit": "1\x1b[2J"}, {"agreed": "0.40"}, {"installed": [1]}, {"planned": 5}])
def test_texts_of_other_members_are_checked(wrong):
    with pytest.raises((ValueError, TypeError)):
        Versions.from_json(READY.to_json() | wrong)


class Watches:
    """Three validators and an observer on the real contracts. A node without the file runs an earlier release."""

    def __init__(self, monkeypatch, path):
        self.chain, self.path = RulesNetwork(monkeypatch, validators=3, observers=1, directory=path), path
        self.problems, self.watches, records = {}, {}, self.chain.records
        names = {url: p.name for each in records.values() for url, p in zip(light_urls(each), each.peers, strict=True)}

        async def ask(url, *_):
            name, error = names[url], RpcError("no answer")
            if name not in self.chain.stopped:
                error.code = METHOD_NOT_FOUND
                if shown := peer_versions.shown_versions(path / name, records[name]):
                    return shown | {"signature": "forged" if name in self.forged else "valid"}
            raise error

        monkeypatch.setattr(peer_versions, "ask_by_http", ask)
        self.forged, self.found = set(), {}
        monkeypatch.setattr(peer_versions.KEYS, "is_proven", lambda key, message, proof: proof == "valid")
        monkeypatch.setattr(switch, "SETTLING", 0)
        for name in ("node1", "node2", "node3"):
            self.install(name)

    def install(self, name, versions=READY):
        (self.path / name / "data").mkdir(parents=True, exist_ok=True)
        write_versions(self.path / name, versions)

        def note(_, found):
            self.found[name], self.problems[name] = found, {p.code: str(p) for p in found}

        report = Mock(on_problems=note)
        self.watches[name] = VersionWatch(self.path / name, lambda: self.chain.records[name], report)

    async def vote(self, name, version, value):
        for action, arguments in ("deploy", ()), ("vote", (switch_name(version), value)):
            await self.chain.call(name, "node_change_rules", name, action, arguments)

    async def run(self):
        """Returns the versions that the nodes are to run."""
        for name in [*self.watches] * 2:
            geth = self.chain.platform.clients[name]()
            geth.admin_peers = list
            await self.watches[name].read_chain(GovernanceReader(geth, 1337))
            await self.watches[name].ask_peers(geth)
        return {read_versions(self.path / name).to_run for name in self.watches}


@pytest.fixture
def nodes(monkeypatch, tmp_path):
    return Watches(monkeypatch, tmp_path)


async def test_nodes_vote_only_once_every_member_answers_that_it_is_ready(nodes):
    assert await nodes.run() == {V0}
    assert "once node4 can run it" in nodes.problems["node1"]["switch_waits"]
    during = nodes.found["node1"]
    nodes.install("node4")
    nodes.chain.stopped.add("node4")
    assert (await nodes.run(), nodes.chain.sent) == ({V0}, [])
    assert "once node4 is back" in nodes.problems["node1"]["switch_waits"]
    nodes.chain.stopped, nodes.forged = set(), {"node4"}
    assert await nodes.run() == {V0}
    nodes.forged.clear()
    assert await nodes.run() == {V1}
    assert nodes.problems["node1"] == {}
    assert_ends("switch_waits", during, nodes.found["node1"])


async def test_vote_to_switch_is_offered_only_if_enough_validators_have_the_version(nodes):
    await nodes.run()
    assert f"--cometbft {V1}`, which cannot be undone" in nodes.problems["node1"]["switch_waits"]
    nodes.install("node3", replace(READY, installed=(V0,)))
    await nodes.run()
    assert nodes.problems["node1"]["switch_waits"].endswith("once node3, node4 can run it")


async def test_node_does_not_overrule_its_operator_and_says_why_it_cannot_vote(nodes):
    nodes.install("node4")
    await nodes.vote("node1", V1, 0)
    nodes.chain.change("node2", public=True)
    assert await nodes.run() == {V0}
    assert "could not vote" in nodes.problems["node2"]["switch_waits"]


async def test_peer_of_an_earlier_release_shows_the_version_that_its_geth_tells(nodes):
    record, report, geth = nodes.chain.records["node1"], Mock(), nodes.chain.platform.clients["node1"]()
    geth.admin_peers = lambda: [{"enode": str(p.enode), "name": "Geth/v1.17.9-stable/linux"} for p in record.peers]
    watch = VersionWatch(nodes.path / "node1", lambda: record, report)
    await watch.ask_peers(geth)
    await watch.read_chain(GovernanceReader(geth, 1337))
    shown = dict.fromkeys(nodes.watches, READY) | {"node4": Versions(geth="1.17.9")}
    report.publish.assert_called_with(VERSIONS, as_figure(shown))


async def test_voted_time_ends_the_waiting_and_those_left_behind_are_named(nodes):
    nodes.install("node3", replace(READY, installed=(V0,)))
    for name in ("node1", "node2"):
        await nodes.vote(name, V1, int(nodes.chain.evm.timestamp // 1000 * 1000 + 5000))
    assert await nodes.run() == {V0}
    nodes.chain.seconds_per_block = 5000
    nodes.chain.new_block()
    assert await nodes.run() == {V0, V1}
    assert f"upgrade --cometbft {V1}" in nodes.problems["node3"]["wrong_version"]
    assert "node4 lacks CometBFT" in nodes.problems["node1"]["member_outdated"]
    during = dict(nodes.found)
    for name in ("node3", "node4"):
        nodes.install(name, SWITCHED)
    await nodes.run()
    assert_ends("wrong_version", during["node3"], nodes.found["node3"])
    assert_ends("member_outdated", during["node1"], nodes.found["node1"])


@pytest.mark.parametrize(
    "line",
    [
        'E[…] Error in validation module=blocksync height=110 hash=AB err="invalid block time. Expected 1"',
        'E[…] consensus deems this block invalid; prevoting nil height=110 round=0 err="invalid block time"',
    ],
)
async def test_rejection_is_an_error_while_the_height_stays(line, tmp_path, monkeypatch):
    async def warnings(height, later):
        monkeypatch.setattr(rejections, "time", SimpleNamespace(time=lambda: time.time() + later))
        monkeypatch.setattr(rejections.CometRpc, "status", AsyncMock(return_value=SimpleNamespace(height=height)))
        return [each.warning for each in await rejection_problems(tmp_path) if "(invalid block time" in each.text]

    (tmp_path / "cometbft/data").mkdir(parents=True)
    note_rejection(tmp_path, line)
    assert [await warnings(109, 0), await warnings(109, 1000)] == [[True], [False]]
    during = await rejection_problems(tmp_path)
    assert [await warnings(110, 30), await warnings(110, 1000)] == [[True], []]
    assert_ends("blocks_rejected", during, await rejection_problems(tmp_path))


async def test_node_keeps_its_choice_and_restarts_for_the_switch(nodes, tmp_path, monkeypatch):
    monkeypatch.setattr(choice, "_POLL", 0.01)
    monkeypatch.setattr(choice, "_DELAY", 0)
    directory = tmp_path / "node1"
    (directory / VERSIONS_FILE).write_text("{")
    context = Mock(directory=directory, record=lambda: nodes.chain.records["node1"])
    serving = asyncio.create_task(choice.serve(context, (V0, V1)))
    await until(lambda: context.ready.called)
    (directory / VERSIONS_FILE).unlink()
    await until(lambda: read_versions(directory))
    assert read_versions(directory).cometbft == V0
    write_versions(directory, replace(READY, agreed=V1))
    with pytest.raises(RestartNeededError, match=f"{V0} to {V1}"):
        await serving


@pytest.mark.parametrize(("told", "stays"), [([], False), ([V1], True), ([V1, V0], False), ([V1, V1, V0], True)])
async def test_key_stays_unused_only_if_most_answers_exclude_earlier_releases(told, stays, nodes, tmp_path):
    directory = tmp_path / "node1"
    (directory / VERSIONS_FILE).unlink()
    (directory / UNUSED_TM_KEY).parent.mkdir(exist_ok=True)
    (directory / UNUSED_TM_KEY).touch()
    peers = ["node2", "node3", "node4"]
    for name, version in zip(peers, told, strict=False):
        nodes.install(name, replace(READY, agreed=version))
    nodes.chain.stopped.update(peers[len(told) :])
    context = Mock(directory=directory, record=lambda: nodes.chain.records["node1"])
    async with background_tasks(choice.serve(context, (V0, V1))):
        await until(lambda: context.ready.called)
    assert (directory / UNUSED_TM_KEY).exists() == stays


@pytest.mark.parametrize("has_blocks", [False, True])
async def test_node_does_not_start_without_the_first_version_if_its_network_runs_it(has_blocks, monkeypatch, tmp_path):
    nodes, directory = Watches(monkeypatch, tmp_path), tmp_path / "node1"
    (directory / VERSIONS_FILE).unlink()
    if has_blocks:
        (directory / "cometbft/data/blockstore.db").mkdir(parents=True)
    context = Mock(directory=directory, record=lambda: nodes.chain.records["node1"])
    with pytest.raises(NodeError, match=f"{V0}, which is not built yet"):
        await choice.serve(context, (V1,))
    assert may_run_first(directory) and not context.ready.called
    assert (read_versions(directory) is None) == has_blocks  # it may only have lost the file, so it asks again


def test_upgrade_restarts_a_node_for_the_first_version_only_if_it_needs_it():
    newest, both, first = (
        ClientBuild("1.17.12", cometbft_digests=dict.fromkeys(each, "a")) for each in ([V1], [V0, V1], [V0])
    )
    assert both.is_same(newest)
    assert not (newest.is_same(both) or both.is_same(first) or first.is_same(newest))


async def test_vote_to_switch_now_needs_a_quorum_that_has_the_version(monkeypatch, in_tmp_path):
    chain = RulesNetwork(monkeypatch, validators=2)

    def report(*versions):
        figure = as_figure(dict(zip(chain.records, versions, strict=True)))
        chain.platform.figures.update({name: {VERSIONS: figure} for name in chain.records})

    async def vote(name, version=V1):
        return await set_rule(chain.voters(name), Change(switch_name(version), AT_ONCE), silent)

    report(READY, Versions())
    with monkeypatch.context() as patch, pytest.raises(NodeError, match="do not report it: node2"):
        patch.setattr(cometbft_switch, "_REPORT_TIMEOUT", 0.01)  # only where the time is meant to run out
        await vote("node1")
    report(READY, READY)
    (decision,) = (await vote("node1")).decisions
    assert (decision.id, decision.passed, decision.final) == (f"cometbft-{V1}", False, True)
    chain.after_transaction = lambda: report(SWITCHED, SWITCHED)
    assert (await vote("node2")).state.switches == {V1: AT_ONCE}
    assert (await vote("node2")).voted == []
    for version in V0, "0.41.0":
        with pytest.raises(UsageError):
            await vote("node1", version)


def status_of(**by_node):
    return [
        NodeStatus("node1", 1, "validator", "running", figures={VERSIONS: as_figure(by_node)}, aliases={"node2": "b"})
    ]


def test_upgrade_goes_back_but_not_behind_a_switch_and_loses_no_fix():
    statuses = status_of(node1=replace(SWITCHED, cometbft=V2, planned=(V3,)))
    assert versions_after((V0, V1), statuses).cometbft == V1
    assert versions_after((V0, V1, V2, V3), statuses).cometbft == V2
    for installed in (V0,), (V0, V1, V3):
        with pytest.raises(UsageError):
            versions_after(installed, statuses)


def test_metric_has_every_member():
    metrics = NodeMetrics("bank", lambda: status_of(node1=READY, node2=Versions(geth="1.17.10"))).collect()
    (family,) = (each for each in metrics if each.name == "quorumkit_member_info")
    assert [[*each.labels.values()][1:] for each in family.samples] == [
        ["node1", "0.4.0", "geth 1.17.12", V0],
        ["b", "", "geth 1.17.10", V0],
    ]
