"""Scaling down: validators are voted out over HTTP before their pods are deleted."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from quorumkit.errors import NodeError, NotRunningError, RpcError
from quorumkit.ethereum.rpc import Rpc
from quorumkit.model.network import Node
from quorumkit.model.node_status import NodeStatus
from quorumkit.node.remote_control import Remote, remote_control
from quorumkit.operations.membership.scaling_down import vote_out_last_nodes
from quorumkit.platforms import remote
from quorumkit.platforms.remote import RemoteNodes
from quorumkit.util.addresses import Endpoint
from quorumkit.util.reporting import silent
from quorumkit.util.sealed_http import read_key
from support.fake_platform import FakePlatform
from support.ports import free_ports
from support.samples import planned, spec_of
from support.voting_chain import Chain

pytestmark = pytest.mark.virtual_time


class Pods(RemoteNodes):
    """Fake pods."""

    def __init__(self, platform: FakePlatform, chain: Chain) -> None:
        super().__init__({name: name for name in platform.states}, Path())
        self.platform = platform
        self.chain = chain
        self.silent: set[str] = set()

    async def status(self) -> list[NodeStatus]:
        statuses = await self.platform.report()
        for status in statuses:
            status.role = "validator" if status.name in self.chain.names else "observer"
        return [NodeStatus(each.name, state="unknown") if each.name in self.silent else each for each in statuses]

    async def connect(self, node: Node) -> Rpc:
        return await self.platform.client(node.name)

    async def call(self, name: str, method: str, *params: Any) -> Any:
        return await self.platform.call(name, method, *params)


def pods_of(validators: int, observers: int, **fields: Any) -> Pods:
    platform = FakePlatform(planned(spec_of(validators, observers, **fields)), running=True)
    return Pods(platform, Chain(platform, validators))


async def leave(pods: Pods, *names: str) -> list[str]:
    async with asyncio.timeout(20):
        changes = await vote_out_last_nodes(pods, pods.platform.plan.spec, names, silent)
        return [change.node for change in changes if change.changed]


async def test_departing_validators_are_voted_out_and_observers_are_not() -> None:
    pods = pods_of(6, 1)
    assert await leave(pods, "node5", "node6", "node7") == ["node6", "node5"]
    assert pods.chain.names == ["node1", "node2", "node3", "node4"]
    pods.platform.calls.clear()
    assert await leave(pods, "node5", "node6", "node7") == []
    assert not pods.platform.calls, "it takes no key"


async def test_departing_raft_members_are_not_readmitted() -> None:
    """Readmission would fail: a pod's node program accepts only votes from the chart's hook."""
    pods = pods_of(5, 0, engine={"kind": "goquorum"}, consensus={"kind": "raft"})
    assert await leave(pods, "node5") == ["node5"]
    assert {call[1] for call in pods.platform.calls} == {"node_validators", "node_propose"}


async def test_too_few_remaining_validators_are_refused_before_any_vote() -> None:
    pods = pods_of(5, 0)
    with pytest.raises(NodeError, match="node3 is not removed: with 2 validators none may fail") as refused:
        await leave(pods, "node3", "node4", "node5")
    assert "force.scaleDown=true" in str(refused.value.hint)
    assert len(pods.chain.names) == 5


async def test_silent_node_is_treated_as_a_possible_validator() -> None:
    pods = pods_of(5, 1)
    pods.silent = {"node5"}
    with pytest.raises(NodeError, match="node5 does not answer, but may be the validator 0x"):
        await leave(pods, "node5", "node6")
    pods.chain.validators.remove(pods.chain.of["node5"])
    assert await leave(pods, "node5", "node6") == []


async def test_node_votes_only_for_holders_of_its_own_key(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    keys = tmp_path / "keys"
    keys.mkdir()
    (keys / "127").write_text("the key of this one node\n")
    [port] = free_ports(1)
    monkeypatch.setattr(remote, "REMOTE_PORT", port)
    nodes = RemoteNodes({"node1": "127.0.0.1"}, keys)

    async def answer(*params: Any) -> list[Any]:
        if params == ("wrong",):
            raise NodeError("that cannot be")
        return [*params]

    methods: dict[str, Callable[..., Awaitable[Any]]] = dict.fromkeys(("node_validators", "node_propose"), answer)
    methods["node_stop"] = answer

    async def play() -> None:
        messages: list[str] = []
        remote = Remote(Endpoint("127.0.0.1", port), keys / "127")
        with pytest.raises(NotRunningError, match="node1: 127 cannot be reached"):
            await nodes.call("node1", "node_propose")
        async with remote_control(remote, methods, log=lambda level, text: messages.append(text)):
            assert await nodes.call("node1", "node_propose", "node1", {"a": 1}, None) == ["node1", {"a": 1}, None]
            with pytest.raises(RpcError, match="node1: that cannot be"):
                await nodes.call("node1", "node_propose", "wrong")
            with pytest.raises(RpcError, match="no method node_stop"):
                await nodes.call("node1", "node_stop", "node1")
            (keys / "127").write_text("the key of another node\n")
            with pytest.raises(RpcError, match=r"operator's key: .*wrong_secret"):
                await nodes.call("node1", "node_propose", "node1")
            (keys / "127").unlink()
            with pytest.raises(RpcError, match="no key for 127"):
                await nodes.call("node1", "node_propose", "node1")
        async with remote_control(remote, methods, log=lambda level, text: messages.append(text)):
            assert "no such key" in messages[-1], "the node runs all the same"

    await play()
    (keys / "short").write_text("guess me")
    assert read_key(keys / "short") is None
