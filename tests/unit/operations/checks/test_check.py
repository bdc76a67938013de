"""The network invariants, with clients that violate them."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import AsyncGenerator
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from quorumkit.cli.checks import _watch
from quorumkit.errors import NotRunningError, RpcError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.problems import Problem
from quorumkit.operations.checks import check as checking
from quorumkit.operations.checks.check import (
    Checked,
    Checker,
    Violation,
    clocks_apart,
    find_fork,
    validators_differ,
    violations_in,
)
from quorumkit.operations.verify import PrivateVerification
from quorumkit.util.reporting import silent
from support.fake_platform import FakePlatform
from support.forking_client import Client
from support.samples import planned, spec_of

pytestmark = pytest.mark.virtual_time


class Bank:
    """Three nodes with instant finality, and their checker."""

    def __init__(self, path: Path, kind: str = "bft") -> None:
        self.clients = {f"node{n}": Client(20 + n) for n in (1, 2, 3)}
        self.platform = FakePlatform(planned(spec_of(3, consensus={"kind": kind})), running=True)
        self.platform.clients = {name: lambda name=name: self.clients[name] for name in self.clients}  # type: ignore[misc]
        self.platform.answers["supervisor_clock"] = lambda name: time.time() + self.ahead.get(name, 0)
        self.ahead: dict[str, float] = {}
        self.directory = self.platform.directory = NetworkDirectory(path / "bank")

    def checker(self, *transactions: str) -> Checker:
        return Checker(self.platform.open(), transactions)

    def check(self, *transactions: str, timeout: float = 0) -> Checked:
        return asyncio.run(self.checker(*transactions).check(silent, timeout))


@pytest.fixture
def bank(tmp_path: Path) -> Bank:
    return Bank(tmp_path)


def only(checked: Checked) -> tuple[str, str]:
    (violation,) = checked.breaches
    return violation.invariant, violation.text


def test_healthy_network_passes(bank: Bank) -> None:
    checked = bank.check()
    assert checked.to_json() == {
        "ok": True,
        "block": 21,
        "hash": "0xa21",
        "nodes": {"node1": 21, "node2": 22, "node3": 23},
        "transactions": None,
        "breaches": [],
    }


@pytest.mark.parametrize("fork_at", [0, 1, 13, 21])
def test_first_block_that_differs_is_found(bank: Bank, fork_at: int) -> None:
    bank.clients["node2"].fork_at = fork_at
    checked = bank.check(timeout=60)  # nothing to wait for
    assert only(checked) == ("blocks", f"two final blocks at height {fork_at}")
    assert checked.is_broken
    assert checked.breaches[0].hashes == {
        "node1": f"0xa{fork_at}",
        "node2": f"0xb{fork_at}",
        "node3": f"0xa{fork_at}",
    }
    assert sum(client.asked for client in bank.clients.values()) < 30


def test_replaceable_clique_blocks_are_not_a_fork(tmp_path: Path) -> None:
    bank = Bank(tmp_path, "clique")
    bank.clients["node2"].fork_at = 21  # two of three must have built on a block
    assert bank.check().block == 19
    bank.clients["node2"].fork_at = 20
    assert bank.check().is_broken


async def test_large_network_is_compared_with_few_requests() -> None:
    asked = 0

    async def hash_at(name: str, height: int) -> str:
        nonlocal asked
        asked += 1
        return str(height)

    assert await find_fork({f"node{n}": 100 + n for n in range(200)}, hash_at) is None
    assert asked < 400


def test_previously_final_block_must_remain(bank: Bank) -> None:
    assert bank.check().ok
    for client in bank.clients.values():
        client.fork_at = 22  # all nodes alike
    checked = bank.check(timeout=60)
    assert only(checked) == ("heights", "block 23 was final as 0xa23, and is another one now")
    assert checked.is_broken


def test_heights_must_not_fall(bank: Bank) -> None:
    assert bank.check().ok
    bank.clients["node1"].height = 15
    checked = bank.check()
    assert only(checked) == ("heights", "node1 had block 21, and is at 15 now")
    assert not checked.is_broken  # it may come back
    for client in bank.clients.values():
        client.height = 15
    assert only(bank.check()) == ("heights", "block 23 was final, and no node has more than 15 now")
    for client in bank.clients.values():
        client.height = 30
    assert bank.check().ok


def test_foreign_or_damaged_checkpoint_is_ignored(bank: Bank) -> None:
    assert bank.check().ok
    note = bank.directory.state / "checked.json"
    noted = json.loads(note.read_text())
    assert noted == {"genesis": "0xa0", "block": 23, "hash": "0xa23", "nodes": {"node1": 21, "node2": 22, "node3": 23}}
    for client in bank.clients.values():
        client.height, client.fork_at = 3, 0
    assert bank.check().ok
    note.write_text("{")
    assert bank.check().ok


def test_acknowledged_transactions_in_no_block_are_a_violation(bank: Bank) -> None:
    checked = bank.check("0x1", "0x2")
    assert only(checked) == ("transactions", "2 of 2 acknowledged are in no final block: 0x1, 0x2")


async def test_acknowledged_transactions_are_waited_for(bank: Bank) -> None:
    checker = bank.checker("0x1")
    checker.acknowledged(["0x2", "0x3"])
    checking_it = asyncio.create_task(checker.check(silent, 20))
    await asyncio.sleep(0.01)
    bank.clients["node3"].mined = ("0x1", "0x2", "0x3")
    checked = await checking_it
    assert (checked.ok, checked.transactions) == (True, 3)


def test_unreachable_node_is_named(bank: Bank) -> None:
    bank.platform.put({"node2": "stopped"})
    assert only(bank.check()) == ("peers", "node2: stopped, block -, 0 of 2 peers")
    bank.platform.put({"node2": "running"})
    bank.clients["node2"].height = -1
    checked = bank.check()
    assert only(checked) == ("peers", "node2: its client does not answer")
    assert checked.nodes == {"node1": 21, "node2": None, "node3": 23}
    bank.platform.put(dict.fromkeys(bank.platform.states, "stopped"))
    with pytest.raises(NotRunningError):
        bank.check()


def test_clock_differences_are_reported(bank: Bank) -> None:
    bank.ahead = {"node2": 30.0}
    invariant, text = only(bank.check())
    assert invariant == "clocks"
    assert text.startswith("the clock of node2 is 30.0 s ahead of that of node")
    # A slow response excuses a difference of the same size.
    assert clocks_apart({"node1": (0.0, 0.1), "node2": (4.0, 30.0)}) is None
    assert clocks_apart({}) is None


def test_member_that_is_not_running_is_called_by_its_name() -> None:
    (found,) = checking.peers_missing([NodeStatus("node2", state="failed", aliases={"node2": "insurer"})])
    assert found.text.startswith("insurer: failed")
    assert found.nodes == ("node2",)


def test_differing_validator_sets_are_reported() -> None:
    def status(name: str, count: int | None) -> NodeStatus:
        return NodeStatus(name, state="running", figures={} if count is None else {"validators": count})

    assert validators_differ([status("node1", 4), status("node2", 4), status("node3", None)]) is None
    violation = validators_differ([status("node1", 4), status("node2", 5)])
    assert violation is not None
    assert violation.text == "node1 counts 4 validators; node2 counts 5 validators"


async def test_private_state_is_checked_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    bank = Bank(tmp_path)
    network = bank.platform.plan
    nodes = [replace(node, identity=replace(node.identity, tm_key=node.name)) for node in network.nodes]
    bank.platform.plan = replace(network, nodes=tuple(nodes))
    parties, read = ["node1", "node2"], {"node1": 42, "node2": 42}
    has = {"node1": True, "node2": True}
    found: list[PrivateVerification | RpcError] = [
        RpcError("node1: its client ended"),
        PrivateVerification(False, parties, read | {"node2": None}, has),
        PrivateVerification(False, parties, read | {"node3": None}, has | {"node3": True}),
        PrivateVerification(ok=True),
    ]

    async def verify_private(*arguments: Any) -> PrivateVerification:
        answer = found.pop(0)
        if isinstance(answer, RpcError):
            raise answer
        return answer

    monkeypatch.setattr(checking, "verify_private", verify_private)
    checker = bank.checker()

    async def look() -> Checked:
        return await checker.check(silent, 0)

    assert only(await look()) == ("private", "not checked: node1: its client ended")
    assert only(await look()) == ("private", "node2 cannot read a private contract of node1 and node2")
    checked = await look()
    assert only(checked) == ("private", "node3 can read a private contract of node1 and node2")
    assert checked.is_broken
    assert (await look()).ok
    assert (await look()).ok  # it is not asked again


async def test_watch_reports_each_node(bank: Bank, capsys: pytest.CaptureFixture[str]) -> None:
    def without(*names: str) -> Checked:
        return Checked(block=7, breaches=[Violation("peers", f"{name}: ended", (name,)) for name in names])

    async def looks() -> AsyncGenerator[Checked]:
        for checked in [without(), without("node2"), without("node2"), without("node2", "node3"), without("node3")]:
            yield checked

    checker = bank.checker()
    checker.watch = looks  # type: ignore[method-assign]
    await _watch(checker, as_json=False)
    assert [line.split("  ")[1] for line in capsys.readouterr().out.splitlines()] == [
        "consistent at block 7",
        "peers: node2: ended",
        "peers: node2: ended; peers: node3: ended",
        "peers: node3: ended",
    ]


async def test_watch_ends_at_a_violation(bank: Bank, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(checking, "_WATCH_INTERVAL", 0.0)

    async def watch() -> list[Checked]:
        seen = []
        async for checked in bank.checker().watch():
            seen.append(checked)
            if len(seen) == 2:
                bank.clients["node1"].fork_at = 5
        return seen

    assert [checked.ok for checked in await watch()] == [True, True, False]


def test_stopped_private_contracts_and_lagging_nodes_are_named() -> None:
    figures = {"private_block": 80, "stopped_private_contracts": {"0xc0": 70}, "disagreeing_parties": {"0xc0": "key2"}}
    statuses = [NodeStatus("node1", block=80, figures=figures), NodeStatus("node2", block=80, tm_key="key2")]
    (found,) = violations_in(statuses)
    assert found.text == "node1: the private contract 0xc0 is stopped: its state at block 70 differs from that of node2"
    statuses[1].figures = {"private_block": 50}
    assert violations_in(statuses)[1].text == "node2: private transactions are 30 blocks behind"
    statuses[1].figures["private_problem"] = "the disk is full"
    assert violations_in(statuses)[1].text == "node2: private transactions wait: the disk is full"


def test_absent_member_is_reported_once():
    status = NodeStatus("node1", state="running", peers=2, expected_peers=3)
    assert len(checking.peers_missing([status])) == 1
    status.problems = [Problem("validator_absent", "the validator insurer is not connected", "", "insurer")]
    (found,) = [*checking.peers_missing([status]), *violations_in([status], whole=False)]
    assert "insurer" in found.text


def test_clocks_are_skipped_only_for_an_earlier_release(bank):
    bank.platform.answers["supervisor_clock"] = Mock(side_effect=RpcError("no answer"))
    assert only(bank.check()) == ("clocks", "not compared: no answer")
    del bank.platform.answers["supervisor_clock"]
    assert bank.check().ok
