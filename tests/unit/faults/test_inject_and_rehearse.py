"""Faults and rehearsals, on a platform that starts no nodes."""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import AsyncGenerator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from quorumkit.cli.main import run
from quorumkit.engines.geth_common.engine import GethEngine
from quorumkit.errors import NodeError, NotRunningError, RpcError, UsageError
from quorumkit.faults import rehearse as background_load
from quorumkit.faults.fault import KINDS, Fault
from quorumkit.faults.inject import connections_to_keep, heal, hold_fault, put_fault
from quorumkit.faults.rehearse import BackgroundLoad, PlannedFault, Rehearsal, plan_faults, rehearse
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.network import Network
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.spec import NetworkSpec
from quorumkit.operations.privacy.private_contracts import Contract, Overview, Party
from quorumkit.util.reporting import silent
from support.fake_platform import FakePlatform
from support.forking_client import Client
from support.samples import planned, spec_of

pytestmark = pytest.mark.virtual_time

LINKS = {
    "node1": [("a:1", "b:9"), ("a:1", "c:9")],
    "node2": [("b:9", "a:1"), ("b:2", "c:2")],
    "node3": [("c:9", "a:1"), ("c:2", "b:2")],
}


class Advancing(FakePlatform):
    """A network that gains a block each time it is polled."""

    height = 7

    async def reports(self) -> AsyncGenerator[list[NodeStatus]]:
        while True:
            yield await self.report()
            await asyncio.sleep(0)

    async def report(self) -> list[NodeStatus]:
        self.height += 1
        found = await super().report()
        for status in found:
            status.block = self.height
        return found


class NodePrograms:
    """Fake responses of the node programs."""

    def __init__(self, network: Network) -> None:
        self.platform = Advancing(network, running=True)
        self.present: dict[str, Fault] = {}
        self.refused: dict[str, Exception] = {}
        self.platform.answers = {
            "node_links": lambda name, of: LINKS.get(name, []),
            "node_fault": self._put,
            "node_heal": self._heal,
            "supervisor_clock": lambda name: 0.0,
        }

    def _put(self, name: str, of: str, fault: dict[str, Any]) -> None:
        assert name == of
        if error := self.refused.get(name):
            raise error
        self.present[name] = Fault.from_json(json.loads(json.dumps(fault)))

    def _heal(self, name: str, names: list[str]) -> dict[str, list[str]]:
        return {name: [self.present.pop(name).kind] if name in self.present else [] for name in names}


@pytest.fixture
def programs() -> NodePrograms:
    return NodePrograms(planned(spec_of(3, consensus={"kind": "bft"})))


async def test_clock_shift_that_would_advance_chain_time_is_refused() -> None:
    programs = NodePrograms(planned(spec_of(4, consensus={"kind": "bft"})))
    platform = programs.platform
    for ahead in (-3600, 50):
        assert len(await put_fault(platform.open(), Fault("clock", ahead=ahead), ["1", "2", "3", "4"])) == 4
    assert await put_fault(platform.open(), Fault("clock", ahead=3600), ["1"]) == ["node1"]
    with pytest.raises(UsageError, match="with 2 of 4 validators' clocks so far ahead") as refused:
        await put_fault(platform.open(), Fault("clock", ahead=3600), ["1", "2"])
    assert "no more than 1 ahead" in str(refused.value.hint)


async def put(programs: NodePrograms, fault: Fault, *names: str) -> list[str]:
    return await put_fault(programs.platform.open(), fault, names)


async def test_fault_applies_to_the_named_nodes(programs: NodePrograms) -> None:
    assert await put(programs, Fault("pause", ("geth",), 3.0), "2", "node3", "node2") == ["node2", "node3"]
    assert programs.present == dict.fromkeys(["node2", "node3"], Fault("pause", ("geth",), 3.0))
    with pytest.raises(UsageError, match="no node 'node7'"):
        await put(programs, Fault("pause"), "node7")


async def test_partition_keeps_the_connections_of_each_side(programs: NodePrograms) -> None:
    assert await put(programs, Fault("partition", seconds=9.0), "node1") == ["node1"]
    assert {name: fault.kept for name, fault in programs.present.items()} == {
        "node1": frozenset(),
        "node2": {("b:2", "c:2")},
        "node3": {("c:2", "b:2")},
    }
    assert {fault.seconds for fault in programs.present.values()} == {9.0}
    assert [programs.present[name].apart for name in LINKS] == [("node2", "node3"), ("node1",), ("node1",)]
    assert connections_to_keep([["node1", "node2"], ["node3"]], LINKS) == {
        "node1": {("a:1", "b:9")},
        "node2": {("b:9", "a:1")},
        "node3": frozenset(),
    }
    with pytest.raises(UsageError, match="these are all nodes"):
        await put(programs, Fault("partition"), "1", "2", "3")


async def test_refusal_by_one_node_rolls_back_the_fault(programs: NodePrograms) -> None:
    programs.refused["node2"] = RpcError("it cannot be had")
    with pytest.raises(RpcError, match="it cannot be had"):
        await put(programs, Fault("partition"), "node1")
    assert programs.present == {}


async def test_healing_one_side_of_a_partition_heals_both(
    programs: NodePrograms, monkeypatch: pytest.MonkeyPatch
) -> None:
    platform = programs.platform
    status = platform._status

    def with_faults(node: Any) -> Any:
        found = status(node)
        found.faults = {fault.kind: {} for name, fault in programs.present.items() if name == node.name}
        return found

    monkeypatch.setattr(platform, "_status", with_faults)
    await put(programs, Fault("partition"), "node1")
    assert await heal(platform.open(), ["node2"]) == {name: ["partition"] for name in LINKS}
    await put(programs, Fault("pause"), "node1", "node2")
    assert await heal(platform.open(), ["node2"]) == {"node2": ["pause"]}
    assert await heal(platform.open()) == {"node1": ["pause"]}
    platform.put(dict.fromkeys(LINKS, "stopped"))
    with pytest.raises(NotRunningError):
        await heal(platform.open())
    with pytest.raises(NotRunningError):
        await put(programs, Fault("partition"), "node1")


async def test_interrupt_heals_the_fault(programs: NodePrograms) -> None:
    platform = programs.platform
    holding = asyncio.create_task(hold_fault(platform.open(), Fault("pause", seconds=60.0), ["1"], silent))
    while not programs.present:  # noqa: ASYNC110
        await asyncio.sleep(0)
    await asyncio.sleep(0.01)
    holding.cancel()
    await asyncio.gather(holding, return_exceptions=True)
    assert programs.present == {}


# --- rehearsals


def test_same_seed_gives_the_same_faults() -> None:
    names, processes = [f"node{n}" for n in range(1, 5)], ["geth", "cometbft"]
    drawn = plan_faults(7, 300, names, processes, KINDS)
    assert drawn == plan_faults(7, 300, names, processes, KINDS)
    assert drawn[:9] == plan_faults(7, 9, names, processes, KINDS)
    assert drawn != plan_faults(8, 300, names, processes, KINDS)


def test_planned_faults_cover_all_kinds_and_sizes() -> None:
    drawn = plan_faults(7, 300, [f"node{n}" for n in range(1, 5)], ["geth", "cometbft"], KINDS)
    assert {each.fault.kind for each in drawn} == set(KINDS)
    assert {len(each.nodes) for each in drawn} == {1, 2, 3, 4}
    assert all(len(each.nodes) < 4 for each in drawn if each.fault.kind == "partition")
    assert {each.fault.processes for each in drawn} == {(), ("geth",), ("cometbft",)}


def test_single_node_is_never_partitioned() -> None:
    assert {fault.fault.kind for fault in plan_faults(7, 50, ["node1"], ["geth"], KINDS)} == set(KINDS) - {"partition"}


class Ledger(Client):
    """Mines each transaction at once, or loses it."""

    loses = False

    async def call(self, method: str, *params: Any, timeout: float = 10) -> Any:
        if method == "eth_sendRawTransaction":
            return f"0x{len(params[0]):064x}"
        if method == "eth_getTransactionReceipt":
            return None if self.loses else {"blockNumber": "0x1"}
        if method in ("quorumkit_privateMembers", "quorumkit_privateGroups"):  # no contract is blocked
            return []
        return await super().call(method, *params, timeout=timeout)


def rehearsed(programs: NodePrograms, path: Path, **options: Any) -> Rehearsal:
    platform = programs.platform
    platform.directory = NetworkDirectory(path)
    clients = {name: Ledger(20) for name in platform.states}
    platform.clients = {name: lambda name=name: clients[name] for name in clients}  # type: ignore[misc]
    return asyncio.run(rehearse(platform.open(), silent, **{"seed": 1, "rounds": 3, "rate": 100} | options))


@pytest.fixture
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(background_load, "connect_as_user", lambda network, node: network.connect(node))
    monkeypatch.setattr(background_load, "_MIN_DURATION", 0.1)
    monkeypatch.setattr(background_load, "_MAX_DURATION", 0.1)


@pytest.mark.usefixtures("quick")
def test_rehearsal_goes_through_its_rounds(programs: NodePrograms, tmp_path: Path) -> None:
    seen: list[int] = []
    result = rehearsed(programs, tmp_path, report=lambda each: seen.append(each.round))
    assert result.ok
    assert seen == [1, 2, 3]
    lines = result.history.read_text().splitlines()
    assert [json.loads(line) for line in lines] == result.to_json()["rounds"]
    assert result.rounds[-1].transactions
    assert result.left_out == []


@pytest.mark.usefixtures("quick")
def test_rehearsal_stops_when_a_transaction_is_lost(
    programs: NodePrograms, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Ledger, "loses", True)
    monkeypatch.setattr(background_load, "startup_timeout", lambda nodes: 0.5)
    result = rehearsed(programs, tmp_path)
    assert not result.ok
    assert [violation.invariant for violation in result.rounds[-1].breaches] == ["transactions"]
    assert len(result.rounds) == 1


@pytest.mark.usefixtures("quick")
@pytest.mark.parametrize("returns", [True, False])
def test_lost_private_data_is_a_fault_until_shared_contracts_are_back(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, returns: bool
) -> None:
    programs = NodePrograms(planned(spec_of(3, consensus={"kind": "bft"}, transaction_manager={})))
    shared = Contract("0x01", (Party("one"), Party("two")), (), "active", {})
    alone = Contract("0x02", (Party("two"),), (), "active", {})
    during = [NodeError("node2 is starting"), [replace(shared, state="behind")], *([[shared]] if returns else [])]
    offered: list[str] = []

    async def list_contracts(network: FakePlatform, name: str | None = None) -> Overview:
        is_lost = "node2" in programs.present
        found = [shared, alone] if not is_lost else during.pop(0) if during else []
        if isinstance(found, NodeError):
            raise found
        return Overview({each.address: each for each in found}, {}, {}, {})

    def plan(*arguments: Any) -> list[PlannedFault]:
        offered.extend(arguments[-1])
        return [PlannedFault(Fault("lost-private-data"), ("node2",))]

    monkeypatch.setattr(background_load, "list_contracts", list_contracts)
    monkeypatch.setattr(background_load, "plan_faults", plan)
    monkeypatch.setattr(background_load, "_POLL_INTERVAL", 0.001)
    monkeypatch.setattr(background_load, "startup_timeout", lambda nodes: 60 if returns else 0.1)
    (done,) = rehearsed(programs, tmp_path).rounds
    lost = [] if returns else ["node2 did not get 1 private contracts back in 0.1 s, such as 0x01"]
    assert [violation.text for violation in done.breaches] == lost
    assert "lost-private-data" in offered
    assert "node2" not in programs.present, "the fault is healed in both cases"


@pytest.mark.usefixtures("quick")
def test_transactions_refused_by_a_full_disk_are_checked_on_other_nodes(
    programs: NodePrograms, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    nodes = tuple(node.name for node in programs.platform.plan.nodes)
    monkeypatch.setattr(Ledger, "loses", True)
    monkeypatch.setattr(background_load, "startup_timeout", lambda nodes: 0.5)
    monkeypatch.setattr(
        background_load, "plan_faults", lambda *_: [PlannedFault(Fault("disk-full", seconds=0.1), nodes)]
    )
    assert not rehearsed(programs, tmp_path).ok
    monkeypatch.setattr(GethEngine, "keeps_when_all_disks_are_full", False)
    assert rehearsed(programs, tmp_path).ok
    monkeypatch.setattr(
        background_load, "plan_faults", lambda *_: [PlannedFault(Fault("disk-full", seconds=0.1), nodes[1:])]
    )
    assert not rehearsed(programs, tmp_path).ok


@pytest.mark.usefixtures("quick")
async def test_every_second_transaction_is_private_if_supported() -> None:
    asked: list[tuple[str, Any]] = []

    class Node(Client):
        async def call(self, method: str, *params: Any, timeout: float = 10) -> Any:
            asked.append((method, params[0]))
            if method == "eth_fillTransaction":
                return {"tx": {"to": f"0x{0x7A:040x}", "input": "0x" + "ab" * 64, "gas": "0x9c40"}}
            return f"0x{len(asked)}"

    async def sent(spec: NetworkSpec) -> list[str]:
        network = planned(spec)
        nodes = [replace(node, identity=replace(node.identity, tm_key=f"of {node.name}")) for node in network.nodes]
        network = replace(network, nodes=tuple(nodes))
        platform = FakePlatform(network, running=True)
        platform.clients = dict.fromkeys(LINKS, lambda: Node(7))
        load = BackgroundLoad(platform.open(), 100.0)
        asked.clear()
        for node in network.nodes[:2]:
            await load._send(node)
        assert len(load.drain()) == 2
        return [method for method, _ in asked]

    private = spec_of(3, consensus={"kind": "bft"}, transaction_manager={})
    assert await sent(private) == ["eth_fillTransaction", "eth_sendRawTransaction", "eth_sendRawTransaction"]
    assert asked[0][1]["privateFor"] == ["of node2"]
    assert "ab" * 64 in asked[1][1]
    assert "eth_fillTransaction" not in await sent(spec_of(3, engine={"kind": "goquorum"}))


@pytest.mark.usefixtures("quick")
def test_rehearsal_skips_unsupported_network_faults(programs: NodePrograms, tmp_path: Path) -> None:
    programs.refused["node1"] = RpcError("not in a container")
    found = plan_faults(1, 3, [*LINKS], [], ("kill", "pause"))
    programs.refused = {"node1": RpcError("not in a container")}
    healthy = programs._put

    def only_cuts_are_refused(name: str, of: str, fault: dict[str, Any]) -> None:
        if fault["kind"] in ("kill", "pause"):
            programs.refused.clear()
        healthy(name, of, fault)

    programs.platform.answers["node_fault"] = only_cuts_are_refused
    result = rehearsed(programs, tmp_path)
    assert result.left_out == ["not in a container"] * 2
    assert [round.fault for round in result.rounds] == [each.words for each in found]


@pytest.mark.usefixtures("quick")
def test_rehearsal_never_fills_a_raft_members_disk(programs: NodePrograms, tmp_path: Path) -> None:
    """The member might need readmission, which would end the rehearsal."""
    spec = spec_of(3, engine={"kind": "goquorum"}, consensus={"kind": "raft"}, transaction_manager=None)
    programs.platform.plan, programs.platform.spec = replace(programs.platform.plan, spec=spec), spec
    # with other consensus kinds, this seed starts with a full disk
    result = rehearsed(programs, tmp_path, seed=7, rounds=1)
    assert result.left_out == ["disk-full: a raft member may have to be added to the cluster again after it"]
    assert "disk-full" not in {round.kind for round in result.rounds}


def test_unhealthy_network_is_not_rehearsed(
    programs: NodePrograms, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(background_load, "startup_timeout", lambda nodes: 0.0)
    programs.platform.put({"node2": "stalled"})
    with pytest.raises(NodeError, match="the check before the first round failed: node2: stalled"):
        rehearsed(programs, tmp_path)


# --- what the commands print


@pytest.fixture
def commanded(programs: NodePrograms, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> NodePrograms:
    """Makes the commands open this network."""
    programs.platform.directory = NetworkDirectory(tmp_path / "bank")
    monkeypatch.setattr("quorumkit.operations.network.load_network", lambda directory: programs.platform.open())
    monkeypatch.setenv("QUORUMKIT_NETWORK", str(tmp_path / "bank"))
    programs.platform.clients = {name: lambda: Ledger(20) for name in programs.platform.states}
    return programs


def printed(capsys: pytest.CaptureFixture[str], *words: str, code: int = 0) -> str:
    assert run(list(words)) == code
    return capsys.readouterr().out


def test_pause_and_heal_output(commanded: NodePrograms, capsys: pytest.CaptureFixture[str]) -> None:
    assert printed(capsys, "fault", "pause", "2").startswith("node2: paused, until `quorumkit fault heal -d /")
    assert printed(capsys, "fault", "heal") == "healed: node2 (pause)\n"
    assert printed(capsys, "fault", "heal") == "no active faults\n"


def test_kill_output(commanded: NodePrograms, capsys: pytest.CaptureFixture[str]) -> None:
    assert printed(capsys, "fault", "kill", "1", "--process", "geth") == "node1: killed and restarted\n"


def test_timed_fault_output(commanded: NodePrograms, capsys: pytest.CaptureFixture[str]) -> None:
    assert printed(capsys, "fault", "loss", "1", "--for", "0.01") == "node1: packet loss added for 0.01 s, and healed\n"


def test_partition_and_heal_as_json(commanded: NodePrograms, capsys: pytest.CaptureFixture[str]) -> None:
    answer = json.loads(printed(capsys, "fault", "partition", "1", "--json"))
    assert answer == {"network": "bank", "nodes": ["node1"], "fault": "partition", "seconds": None}
    assert json.loads(printed(capsys, "fault", "heal", "--json"))["healed"]["node3"] == ["partition"]


def test_clock_fault_needs_an_offset(commanded: NodePrograms, capsys: pytest.CaptureFixture[str]) -> None:
    assert printed(capsys, "fault", "clock", "1", "--by", "-30").startswith("node1: clock set wrong, until")
    assert run(["fault", "clock", "1", "--by", "0"]) == 2


def test_delay_fault_passes_its_latency(commanded: NodePrograms, capsys: pytest.CaptureFixture[str]) -> None:
    assert printed(capsys, "fault", "delay", "1", "--by", "250").startswith("node1: latency added, until")
    assert commanded.present["node1"] == Fault("delay", late=250)


def test_corrupt_fault_needs_confirmation(commanded: NodePrograms, capsys: pytest.CaptureFixture[str]) -> None:
    assert printed(capsys, "fault", "disk-full", "1").startswith("node1: disk full, until")
    assert run(["fault", "corrupt", "1"]) == 2
    stderr = capsys.readouterr().err
    assert "this stops 1 and damages its copy of the chain" in stderr
    assert "--yes" in stderr
    assert commanded.present["node1"].kind == "disk-full"
    assert printed(capsys, "fault", "corrupt", "1", "--yes").startswith("node1: database damaged, until")


def test_fault_list_output(
    commanded: NodePrograms, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    assert printed(capsys, "fault", "list") == "no active faults\n"
    status = commanded.platform._status

    def with_faults(node: Any) -> Any:
        found = status(node)
        if node.ordinal == 1:
            found.faults = {
                "pause": {"until": 0.5, "processes": ["geth"]},
                "partition": {"apart": ["node2"]},
                "loss": {"until": None, "percent": 20.0},
                "clock": {"until": None, "ahead": -30},
                "delay": {"until": None, "late": 250},
                "disk-full": {"until": None},
                "corrupt": {"until": None, "file": "data/geth/chaindata/MANIFEST-000001"},
            }
        return found

    monkeypatch.setattr(commanded.platform, "_status", with_faults)
    line = printed(capsys, "fault", "list")
    assert line.startswith("node1: paused (geth) until ")
    assert line.endswith(
        "; disconnected from node2; packet loss of 20 %; wrong clock, 30 s behind; network delay of 250 ms; "
        "disk full; database corrupted in data/geth/chaindata/MANIFEST-000001\n"
    )
    assert json.loads(printed(capsys, "fault", "list", "--json"))["faults"]["node1"]["loss"]["percent"] == 20


def test_check_reports_a_healthy_chain(commanded: NodePrograms, capsys: pytest.CaptureFixture[str]) -> None:
    assert "3 nodes have the same chain up to block 20 (0xa20)" in printed(capsys, "check")
    assert json.loads(printed(capsys, "check", "--json"))["ok"] is True


def test_check_reads_a_file_of_transaction_hashes(
    commanded: NodePrograms, capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    listed = tmp_path / "sent.txt"
    for line in (
        "0x{}",
        '"0x{}"',
        "0x{},7",
        "0x{};7",
        "Transaction Hash,Block\n0x{},7",
    ):  # as jq and spreadsheets write it
        listed.write_text(line.format("ab" * 32) + "\n\n", encoding="utf-16")
        assert "all 1 acknowledged transactions" in printed(capsys, "check", "--transactions", str(listed))
    listed.write_text("0xab\n")
    assert run(["check", "--transactions", str(listed)]) == 2
    assert "'0xab'" in capsys.readouterr().err


def test_check_reports_a_fork(commanded: NodePrograms, capsys: pytest.CaptureFixture[str]) -> None:
    clients = {"node1": Ledger(20), "node2": Ledger(20, fork_at=7), "node3": Ledger(20)}
    commanded.platform.clients = {name: lambda name=name: clients[name] for name in clients}  # type: ignore[misc]
    assert printed(capsys, "check", code=1).splitlines() == [
        "bank: BROKEN",
        "  blocks: two final blocks at height 7",
        "    node1 has 0xa7",
        "    node2 has 0xb7",
        "    node3 has 0xa7",
    ]
    assert "BROKEN: blocks: two final blocks at height 7" in printed(capsys, "check", "--watch", code=1)
    line = printed(capsys, "check", "--watch", "--json", code=1)
    assert json.loads(line)["breaches"][0]["block"] == 7


@pytest.mark.usefixtures("quick")
def test_rehearse_reports_success(commanded: NodePrograms, capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    page = tmp_path / "rehearsal.html"
    lines = printed(capsys, "rehearse", "--rounds", "2", "--seed", "1", "--html", str(page)).splitlines()
    assert re.search(r": quorumkit rehearse --seed 1 -d /\S+ --rounds 2$", lines[0])
    assert ": recovered after " in lines[1]
    assert lines[-2].startswith("passed 2 rounds, up to block 20, with ")
    assert lines[-1] == f"report: {page}"
    written = page.read_text(encoding="utf-8")
    assert "Nothing was lost: all checks passed after each round" in written
    assert re.search(r"<code>quorumkit rehearse --seed 1 -d /\S+ --rounds 2</code>", written)
    assert "http" not in written
    assert "<script" not in written
    assert json.loads(printed(capsys, "rehearse", "--rounds", "1", "--json"))["ok"] is True


@pytest.mark.usefixtures("quick")
def test_rehearse_reports_the_failed_round(
    commanded: NodePrograms, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    page = tmp_path / "rehearsal.html"
    monkeypatch.setattr(Ledger, "loses", True)
    monkeypatch.setattr(background_load, "startup_timeout", lambda nodes: 0.5)
    lines = printed(capsys, "rehearse", "--seed", "1", "--html", str(page), code=1).splitlines()
    assert "transactions: " in lines[1]
    assert "Round 1 failed" in page.read_text(encoding="utf-8")
    assert re.search(r"quorumkit rehearse --seed 1 -d /\S+ --rounds 1$", lines[2])
