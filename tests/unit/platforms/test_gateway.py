"""The gateway, one URL for a whole network: its spec, its HAProxy configuration, and its process."""

from __future__ import annotations

import asyncio
import contextlib
import json
import re
import socket
import subprocess
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
from aiohttp import ClientError, ClientSession, web
from ruamel.yaml import YAML

from quorumkit.cli.main import run
from quorumkit.errors import NodeError, PortError, RuntimeUnavailableError, SpecError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.spec import NetworkSpec, gateway_url
from quorumkit.model.spec_file import parse_spec
from quorumkit.node.control import HEALTH_PORT_VARIABLE
from quorumkit.node.gateway import Gateway
from quorumkit.operations import waiting
from quorumkit.operations.lifecycle.create import generate
from quorumkit.platforms.addons import CONFIG, gateway_config
from quorumkit.platforms.base import open_platform
from quorumkit.platforms.compose.render import render_compose, render_exchanged_compose
from quorumkit.platforms.ports import container_endpoints
from quorumkit.util.addresses import Endpoint
from quorumkit.util.reporting import silent
from support.fake_platform import FakePlatform
from support.logs import Log
from support.ports import free_ports
from support.required import require
from support.samples import fixed_addresses, planned, spec_of
from support.waiting import until

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]
PUBLIC = {"public": True, "address": "192.0.2.7"}


def configured(spec: NetworkSpec, *, in_container: bool = False) -> list[str]:
    """Returns the lines of the gateway's configuration."""
    nodes = {f"node{n}": Endpoint("127.0.0.1", 8600 + n) for n in spec.nodes.ordinals}
    text = gateway_config(spec, Endpoint("127.0.0.1", 8540), nodes, health_port="9545", in_container=in_container)
    return [line.strip() for line in text.decode().splitlines()]


def servers(spec: NetworkSpec) -> list[str]:
    lines = configured(spec)
    return [line.removeprefix("server ") for line in lines if line.startswith("server ") and " track " not in line]


@pytest.mark.parametrize(
    ("fields", "problem"),
    [
        ({"runtime": "kubernetes"}, "gateway: on Kubernetes the Service bank-rpc"),
        ({"identities": "exchanged"}, "gateway: not with runtime process and exchanged identities"),
        ({"engine": {"kind": "goquorum"}, "consensus": {"kind": "qbft"}}, "gateway: not with a transaction manager"),
        ({"gateway": False, "ports": {"gateway": 9000}}, "ports.gateway: only with"),
        ({"ports": {"rpc": 8538}}, "ports.gateway: port 8540 overlaps the block 8538-8542 of ports.rpc"),
        ({"ports": {"rpc": 9000, "gateway": 9001}}, "ports.gateway: port 9001 overlaps the block 9000-9004"),
    ],
)
def test_unsupported_gateway_is_refused(fields: dict[str, Any], problem: str) -> None:
    with pytest.raises(SpecError, match=problem):
        parse_spec({"name": "bank", "gateway": True, **fields})


def test_gateway_address_follows_the_spec() -> None:
    nodes = {"validators": 4, "observers": 1}
    assert gateway_url(parse_spec({"name": "bank"})) is None
    assert gateway_url(parse_spec({"name": "bank", "gateway": True})) == "http://127.0.0.1:8540"
    others = parse_spec({"name": "bank", "gateway": True, "nodes": nodes, "rpc": PUBLIC, "ports": {"gateway": 80}})
    assert gateway_url(others) == "http://192.0.2.7:80"


def test_observers_are_preferred_to_validators() -> None:
    assert servers(spec_of(2, gateway=True)) == ["node1 127.0.0.1:8601", "node2 127.0.0.1:8602"]
    assert servers(spec_of(1, 1, gateway=True)) == ["node1 127.0.0.1:8601 backup", "node2 127.0.0.1:8602"]
    public = parse_spec({"name": "bank", "gateway": True, "nodes": {"validators": 4, "observers": 1}, "rpc": PUBLIC})
    assert servers(public) == ["node5 127.0.0.1:8605"]


@pytest.mark.parametrize("in_container", [False, True])
def test_haproxy_accepts_the_configuration(tmp_path: Path, in_container: bool) -> None:
    require("haproxy")
    path = tmp_path / "haproxy.cfg"
    path.write_text("\n".join(configured(spec_of(3, 1, gateway=True), in_container=in_container)) + "\n")
    done = subprocess.run(["haproxy", "-c", "-f", path], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert "WARNING" not in done.stderr


class Nodes:
    """Fake nodes that answer with their names and report their readiness."""

    def __init__(self, count: int) -> None:
        self.ready = {f"node{n}": True for n in range(1, count + 1)}
        self.places: dict[str, Endpoint] = {}
        self.health = 0
        self._servers: dict[str, web.AppRunner] = {}

    async def __aenter__(self) -> Nodes:
        for name in self.ready:
            self.places[name] = Endpoint("127.0.0.1", await self._serve(name, "/", self._name_of(name)))
        self.health = await self._serve("health", "/readyz/{name}", self._readiness)
        return self

    async def __aexit__(self, *_: object) -> None:
        for name in list(self._servers):
            await self.stop(name)

    async def stop(self, name: str) -> None:
        await self._servers.pop(name).cleanup()

    async def _serve(self, name: str, path: str, handler: Handler) -> int:
        app = web.Application()
        app.router.add_route("*", path, handler)
        runner = self._servers[name] = web.AppRunner(app, shutdown_timeout=0)
        await runner.setup()
        site = web.TCPSite(runner, "127.0.0.1", 0)
        await site.start()
        return int(runner.addresses[0][1])

    def _name_of(self, name: str) -> Handler:
        async def answer(request: web.Request) -> web.StreamResponse:
            if request.headers.get("Upgrade") == "websocket":
                socket = web.WebSocketResponse()
                await socket.prepare(request)
                await socket.send_str(name)
                return socket
            return web.Response(text=name)

        return answer

    async def _readiness(self, request: web.Request) -> web.StreamResponse:
        return web.Response(status=200 if self.ready[request.match_info["name"]] else 503)


@pytest.mark.parametrize("observers", [0, 1])
async def test_client_sticks_to_its_node_until_the_node_is_gone(tmp_path: Path, observers: int) -> None:
    require("haproxy")
    (port,) = free_ports(1)
    spec = spec_of(3, observers, gateway=True)
    path, log = tmp_path / "haproxy.cfg", Log()

    async with Nodes(3 + observers) as nodes, ClientSession() as session:
        health = f'"${{{HEALTH_PORT_VARIABLE}}}"'
        bind = Endpoint("127.0.0.1", port)
        path.write_bytes(gateway_config(spec, bind, nodes.places, health_port=health, in_container=False))
        gateway = Gateway(path, tmp_path, nodes.health, log)

        async def led_to(program: str = "") -> str:
            async with session.post(f"http://127.0.0.1:{port}/{program}") as answer:
                return await answer.text()

        async def is_up() -> bool:
            with contextlib.suppress(ClientError):
                return "node" in await led_to()
            return False

        async def leads_to(*texts: str) -> None:
            async with asyncio.timeout(30):
                while not re.search("|".join(texts), await led_to()):  # noqa: ASYNC110
                    await asyncio.sleep(0.05)

        try:
            async with asyncio.timeout(30):
                while not await is_up():  # noqa: ASYNC110
                    await asyncio.sleep(0.01)
            first = await led_to()
            assert {await led_to() for _ in range(5)} == {first}
            others = {await led_to(program) for program in ("a", "b", "c", "a")}
            assert others == ({"node4"} if observers else {"node1", "node2", "node3"})
            assert "the gateway has no private URLs" in await led_to("private/node2")
            async with session.ws_connect(f"http://127.0.0.1:{port}") as socket:
                assert await socket.receive_str() == first
            nodes.ready[first] = False
            await nodes.stop(first)
            second = await led_to()  # no request fails, even before the next health check
            assert second in {"node1", "node2", "node3"} - {first}, "\n".join(log.lines)
            nodes.ready[second] = False
            await leads_to(*{"node1", "node2", "node3"} - {first, second})
            nodes.ready = dict.fromkeys(nodes.ready, False)
            await leads_to('"message":"no node is ready"')
        finally:
            await gateway.close()


def test_container_is_confined_and_recreated_for_new_nodes() -> None:
    def services_of(spec: NetworkSpec) -> tuple[Any, dict[str, bytes]]:
        endpoints = [
            container_endpoints(spec, f"172.28.0.{n}", rpc_url=f"http://127.0.0.1:{8600 + n}", rpc_names=())
            for n in spec.nodes.ordinals
        ]
        exchanged = render_exchanged_compose(
            spec,
            [f"node{n}" for n in spec.nodes.ordinals],
            endpoints,
            image="i",
            user="1:1",
            secret="s",
            network_id="m",
        )
        network = planned(spec)
        files = render_compose(network, image="i", user="1:1", subnet="172.28.0.0/24")
        services = [YAML(typ="safe", pure=True).load(each["compose.yaml"]) for each in (files, exchanged)]
        assert services[0]["services"]["gateway"] == services[1]["services"]["gateway"]
        assert files[CONFIG] == exchanged[CONFIG]
        assert services[0]["services"]["node1"]["environment"]["QUORUMKIT_HEALTH"] == "0.0.0.0:9545"
        return services[0]["services"], files

    present, files = services_of(spec_of(3, runtime="compose", gateway=True, monitoring=True))
    before = present["gateway"]
    assert b"server node1 node1:8545" in files[CONFIG]
    assert before["ports"] == ["127.0.0.1:8540:8545"]
    assert before["read_only"] is True
    assert before["cap_drop"] == ["ALL"]
    assert before["user"] == "1:1"
    after, _ = services_of(spec_of(3, 1, runtime="compose", gateway=True, monitoring=True))
    # So is Prometheus, which would not scrape the new nodes otherwise.
    assert all(present[name]["labels"] != after[name]["labels"] for name in ("gateway", "prometheus"))


def test_haproxy_is_located_before_anything_starts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (port,) = free_ports(1)
    spec = spec_of(2, gateway=True, ports={"gateway": port})
    directory = NetworkDirectory(tmp_path / "bank")
    network = generate(directory, spec, fixed_addresses, silent)
    platform = open_platform(directory, spec)
    platform.write_files(network)
    assert f"bind 127.0.0.1:{port}" in (directory.path / CONFIG).read_text()
    assert 'check port "${QUORUMKIT_HEALTH_PORT}"' in (directory.path / CONFIG).read_text()
    with socket.create_server(("127.0.0.1", port)), pytest.raises(PortError, match=f"ports.gateway: port {port} is"):
        platform.endpoints([None, None])
    monkeypatch.setattr("quorumkit.platforms.processes.installer_for", lambda *_: _Installer())
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(RuntimeUnavailableError, match="haproxy is not on PATH"):
        platform.install(silent)


class _Installer:
    def install(self, *_: Any, **__: Any) -> None: ...


async def test_gateway_runs_beside_the_nodes_and_is_restarted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A small program replaces HAProxy."""
    program = tmp_path / "haproxy"
    program.write_text(
        '#!/bin/sh\ntrap "echo reloaded" USR2\ntrap "exit 0" TERM\n'
        'echo "$@ $QUORUMKIT_HEALTH_PORT"\nwhile :; do sleep 0.01; done\n'
    )
    program.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    log = Log()

    gateway = Gateway(tmp_path / "haproxy.cfg", tmp_path, 4711, log)
    try:
        await until(lambda: log.lines == [f"-W -db -f {tmp_path}/haproxy.cfg 4711"])
        gateway.reload()
        await until(lambda: "reloaded" in log.lines)
    finally:
        await gateway.close()


async def test_silent_gateway_is_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(waiting, "_TIMEOUT", 0.0)
    await waiting.wait_for_gateway(spec_of())  # no gateway is configured
    spec = spec_of(gateway=True, ports={"gateway": free_ports(1)[0]})
    with pytest.raises(NodeError, match="the nodes run, but their gateway does not answer"):
        await waiting.wait_for_gateway(spec)


def test_gateway_is_shown_in_text_and_json(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    directory = NetworkDirectory(tmp_path / "bank")
    generate(directory, spec_of(gateway=True), fixed_addresses, silent)
    platform = FakePlatform(directory.load(), running=True)
    platform.replace_all(monkeypatch)
    monkeypatch.chdir(tmp_path)

    def output_of(*words: str) -> str:
        assert run([*words]) == 0
        return capsys.readouterr().out

    url = "http://127.0.0.1:8540"
    assert f"one URL for all nodes: {url}" in output_of("status", "bank")
    assert json.loads(output_of("status", "bank", "--json"))["gateway"] == url
    assert f"bank, through its gateway\n  RPC URL    {url}" in output_of("connect", "bank")
    report = json.loads(output_of("connect", "bank", "--json"))
    assert (report["node"], report["url"]) == (None, url)
    assert json.loads(output_of("connect", "bank", "--json", "--node", "2"))["url"] == "http://127.0.0.1:10002"
