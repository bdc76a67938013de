"""Ways to nodes that only a command can reach, with scripts in place of kubectl."""

from __future__ import annotations

import json
import shlex
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from quorumkit.errors import NotRunningError, QuorumkitError, RpcError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.platforms import nodes
from quorumkit.platforms.base import Command, Route, Unit
from quorumkit.platforms.nodes import OpenNetwork
from support.samples import planned, spec_of


class Scripts:
    """The part of `Platform` that reaches a node."""

    def __init__(self) -> None:
        self.forward = ""
        self.call = ""

    def route(self, name: str) -> Route:
        return Route(tunnel=["sh", "-c", self.forward])

    def command(self, *_: object) -> Command:
        return Command(["sh", "-c", f"read -r request; {self.call}"], Path())

    async def units(self) -> dict[str, object]:
        return {"node1": Unit("running")}


def prints(document: object) -> str:
    return f"echo {shlex.quote(json.dumps(document))}"


@pytest.fixture
def scripts() -> Scripts:
    return Scripts()


@pytest.fixture
def network(scripts: Scripts, tmp_path: Path) -> OpenNetwork:
    opened = OpenNetwork(NetworkDirectory(tmp_path), spec_of(1))
    opened.platform, opened.plan = scripts, planned(opened.spec)
    return opened


@pytest.fixture
async def accepted(scripts: Scripts) -> AsyncIterator[list[str]]:
    """The keys that a node accepts, to which the tunnel leads."""
    keys: list[str] = []

    async def answer(request: web.BaseRequest) -> web.Response:
        if request.headers.get("Authorization", "").removeprefix("Bearer ") in keys:
            return web.json_response({"result": "0x539"})
        return web.json_response({"error": {"code": 4100, "message": "unknown key"}}, status=401)

    async with RawTestServer(answer) as server:
        scripts.forward = f"echo 'Forwarding from 127.0.0.1:{server.port} -> 8545'; exec sleep 60"
        yield keys


async def test_operator_key_is_fetched_again_only_after_the_node_refuses_it(
    network: OpenNetwork, scripts: Scripts, accepted: list[str]
) -> None:
    async def chain_id() -> str:
        async with await network.connect(network.plan.node(1)) as rpc:
            return await rpc.call("eth_chainId")

    for key in ("first", "after-a-restart"):
        accepted[:], scripts.call = [key], prints({"result": key})
        assert await chain_id() == "0x539"
        scripts.call = "exit 1"
        assert await chain_id() == "0x539"


@pytest.mark.parametrize(
    ("script", "reason"), [("echo 'pod not found'", "node1: pod not found"), ("exit 1", "node1: port-forward ended")]
)
async def test_tunnel_that_fails_gives_its_reason(network: OpenNetwork, scripts: Scripts, script: str, reason: str):
    scripts.forward = script
    with pytest.raises(RpcError, match=reason):
        await network.connect(network.plan.node(1))


async def test_silent_commands_time_out(network: OpenNetwork, scripts: Scripts, monkeypatch) -> None:
    monkeypatch.setattr(nodes, "PORT_FORWARD_TIMEOUT", 0.01)
    monkeypatch.setattr(nodes, "CALL_TIMEOUT", 0.01)
    scripts.forward = scripts.call = "exec sleep 60"
    with pytest.raises(RpcError, match="node1: not reached in"):
        await network.connect(network.plan.node(1))
    with pytest.raises(RpcError, match="node1: no answer in"):
        await network.call("node1", "node_status")


async def test_parameters_go_through_standard_input(network: OpenNetwork, scripts: Scripts) -> None:
    scripts.call = 'echo "{\\"result\\": $request}"'
    assert await network.call("node1", "node_propose", "node1", {"key": "00"}) == ["node1", {"key": "00"}]


@pytest.mark.parametrize(
    ("script", "kind", "reason"),
    [
        (prints({"error": {"kind": "RpcError", "message": "it has no vote"}}), RpcError, "it has no vote"),
        (prints({"error": {"kind": "NotRunningError", "message": "/node"}}), NotRunningError, "is not running"),
        ("echo \"Error: No such command 'call'.\" >&2", RpcError, "image is older than this Quorumkit"),
        ("echo noise >&2; echo 'container not found' >&2", NotRunningError, "cannot be reached: container not found"),
    ],
    ids=["refusal", "no program", "old image", "no container"],
)
async def test_failed_call_is_explained(
    network: OpenNetwork, scripts: Scripts, script: str, kind: type[QuorumkitError], reason: str
) -> None:
    scripts.call = script
    with pytest.raises(kind, match=reason):
        await network.call("node1", "node_status")
