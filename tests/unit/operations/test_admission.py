"""Members add waiting nodes to the raft cluster in spite of errors."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator
from pathlib import Path
from typing import Any

import pytest

from quorumkit.errors import NodeError, NotRunningError, RpcError, WaitTimeoutError
from quorumkit.model.network import Network
from quorumkit.model.node_status import NodeStatus, State
from quorumkit.operations import waiting
from quorumkit.operations.admission import admit_newcomers, remove_from_member_list
from quorumkit.operations.governance.validator_votes import keep_as_observer
from quorumkit.platforms.handle import Nodes
from quorumkit.util.reporting import silent
from quorumkit.util.tasks import poll
from support.goquorum_samples import network_of
from support.samples import planned, spec_of

pytestmark = pytest.mark.virtual_time


class Runtime:
    """Nodes that wait for admission. Some members are unreachable."""

    def __init__(self, network: Network, *, leads_after: int = 0) -> None:
        self.plan = network
        self.states: dict[str, State] = {node.name: "running" for node in network.nodes}
        self.leads_after = leads_after
        self.asked: list[tuple[Any, ...]] = []
        self.admitted: dict[str, Any] = {}
        self.commands: list[tuple[str, str]] = []

    async def status(self) -> list[NodeStatus]:
        return [
            NodeStatus(name=name, state=state, role="observer" if name in ("node4", "node5") else "validator")
            for name, state in self.states.items()
        ]

    def watch(self) -> AsyncGenerator[list[NodeStatus]]:
        return poll(self.status, every=0.001)

    until = Nodes.until

    def label(self, name: str) -> str:
        return name

    async def call(self, name: str, method: str, *params: Any) -> Any:
        if method == "node_admitted":
            _, reported = params
            self.admitted[name] = reported
            self.states[name] = "running"
            return None
        if method in ("node_propose", "node_dismissed", "node_restart"):
            self.commands.append((name, method))
            if name == "node1":
                raise RpcError("it has no leader")
            if method == "node_restart":
                self.states[name] = "admitting"
            return None
        self.asked.append(params)
        if name == "node1":
            raise NotRunningError("it does not run")
        if name == "node2" or len(self.asked) <= self.leads_after:
            raise RpcError("it does not lead")
        return str(10 + len(self.admitted))


async def admit(runtime: Runtime) -> None:
    async with asyncio.timeout(10):
        await admit_newcomers(runtime, every=0.001)


async def test_first_available_member_admits_a_waiting_node() -> None:
    network = network_of("raft", 3, 2)
    runtime = Runtime(network, leads_after=20)
    runtime.states |= {"node4": "admitting", "node5": "admitting"}
    await admit(runtime)
    assert runtime.admitted == {"node4": "10", "node5": "11"}
    assert {enode for _, enode in runtime.asked} == {str(network.node(4).enode), str(network.node(5).enode)}


async def test_no_member_is_asked_if_no_node_waits() -> None:
    network = network_of("raft", 3, 1)
    runtime = Runtime(network)
    await admit(runtime)
    assert runtime.asked == []


async def test_other_consensus_kinds_need_no_admission(tmp_path: Path) -> None:
    for network in (network_of("qbft", 3, 1), planned(spec_of(2, 1))):
        runtime = Runtime(network)
        runtime.states["node4"] = "admitting"
        await admit(runtime)
        assert runtime.asked == []


async def test_any_voter_can_remove_a_member() -> None:
    network = network_of("raft", 3, 2)
    runtime = Runtime(network)
    await remove_from_member_list(runtime, "node2")
    assert runtime.commands == [("node1", "node_propose"), ("node3", "node_propose")]
    runtime.states |= {"node2": "stopped", "node3": "stopped"}
    with pytest.raises(RpcError, match="it has no leader"):
        await remove_from_member_list(runtime, "node3")
    runtime.states["node1"] = "stopped"
    with pytest.raises(NodeError, match="no voting member is running"):
        await remove_from_member_list(runtime, "node3")


async def test_demoted_member_rejoins_now_or_at_its_next_start(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    network = network_of("raft", 3, 2)
    runtime = Runtime(network)
    await keep_as_observer(runtime, "node3", silent)
    assert runtime.commands == [("node3", "node_dismissed"), ("node3", "node_restart")]
    assert runtime.admitted == {"node3": "10"}
    runtime.states["node4"] = "stopped"
    await keep_as_observer(runtime, "node4", silent)
    assert runtime.commands[2:] == [("node4", "node_dismissed")]
    monkeypatch.setattr(waiting, "SYNC_TIMEOUT", 0.01)
    runtime.leads_after = 1000
    with pytest.raises(WaitTimeoutError, match="node5: not in sync after"):
        await keep_as_observer(runtime, "node5", silent)


async def test_other_consensus_kinds_have_no_member_list() -> None:
    network = network_of("qbft", 3, 2)
    runtime = Runtime(network)
    await remove_from_member_list(runtime, "node2")
    await keep_as_observer(runtime, "node2", silent)
    assert runtime.commands == []
