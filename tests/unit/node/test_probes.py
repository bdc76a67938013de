"""The node program's probes, and `verify` with URLs only."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from aiohttp import web
from click.testing import CliRunner

from quorumkit.cli.main import run
from quorumkit.cli.programs import run_
from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import connect_when_up
from quorumkit.membership.founding import FoundOnce
from quorumkit.model.node_status import NodeStatus, State
from quorumkit.node.http_api import HealthServer
from quorumkit.platforms.remote import UrlNodes


async def ask(statuses: list[NodeStatus], path: str) -> tuple[int, str]:
    server = HealthServer("bank", lambda: statuses)
    port = await server.listen("127.0.0.1", 0)
    try:
        async with (
            aiohttp.ClientSession() as session,
            session.get(f"http://127.0.0.1:{port}{path}") as response,
        ):
            return response.status, await response.text()
    finally:
        await server.close()


@pytest.mark.parametrize(
    ("state", "code"), [("exchanging", 503), ("starting", 503), ("waiting", 200), ("running", 200)]
)
async def test_startz_answers_once_the_client_is_up(state: State, code: int) -> None:
    status, text = await ask([NodeStatus("node1", state=state, error="waits for node2")], "/startz")
    assert status == code
    assert text == f"node1: {state}, block -, 0 of 0 peers; waits for node2\n"


async def test_startz_waits_for_every_node_of_the_program() -> None:
    assert (await ask([NodeStatus("node1", state="running"), NodeStatus("node2", state="starting")], "/startz"))[
        0
    ] == 503


async def test_status_is_one_line() -> None:
    nodes = [NodeStatus("node1", error="two\nlines"), NodeStatus("node2", block=7)]
    code, text = await ask(nodes, "/status")
    assert code == 200
    assert text.count("\n") == 1 and text.endswith("\n")
    assert [NodeStatus.from_json(node) for node in json.loads(text)] == nodes


@pytest.mark.parametrize(
    ("urls", "expected"),
    [(["node1:8545"], "'node1:8545' is not a URL"), (["http://node1:8545"] * 2, "a URL was given twice")],
)
def test_verify_refuses_invalid_urls(urls: list[str], expected: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["verify", *(f"--rpc={url}" for url in urls)]) == 2
    assert expected in capsys.readouterr().err


def test_verify_names_the_url_that_does_not_answer(closed_port: int, capsys: pytest.CaptureFixture[str]) -> None:
    url = f"http://127.0.0.1:{closed_port}"
    assert run(["verify", "--rpc", url, "--timeout", "1"]) == 1
    assert url in capsys.readouterr().err


async def test_client_that_is_only_just_starting_is_waited_for() -> None:
    calls: list[str] = []

    async def handle(request: web.Request) -> web.Response:
        calls.append(request.path)
        if len(calls) == 1:
            return web.Response(text="not up yet", status=503)
        return web.json_response({"jsonrpc": "2.0", "id": 1, "result": "0x539"})

    app = web.Application()
    app.router.add_post("/", handle)
    runner = web.AppRunner(app)
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", 0)
    await site.start()
    try:
        rpc = await connect_patiently(f"http://127.0.0.1:{runner.addresses[0][1]}", timeout=20)
        assert len(calls) == 2
        await rpc.close()
    finally:
        await runner.cleanup()


@pytest.mark.virtual_time
async def test_client_that_never_answers_is_given_up(closed_port: int) -> None:
    with pytest.raises(RpcError, match=rf"127\.0\.0\.1:{closed_port}"):
        await connect_patiently(f"http://127.0.0.1:{closed_port}", timeout=0.2)


def test_json_rpc_accepts_extra_host_names(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    given: dict[str, Any] = {}

    def keep(options: Any) -> None:
        (exchange,) = (each._exchange for each in options.extensions if isinstance(each, FoundOnce))
        given["names"] = exchange.settings.rpc_names

    monkeypatch.setattr("quorumkit.node.program.run", keep)
    (tmp_path / "secret").write_text("s" * 40)
    environment = {
        "QUORUMKIT_PEER_PREFIX": "mynet-",
        "QUORUMKIT_PEER_SUFFIX": ".mynet-peers",
        "QUORUMKIT_FIRST_INDEX": "0",
        "QUORUMKIT_NODE_NAME": "mynet-0",
        "QUORUMKIT_JOIN_SECRET_FILE": str(tmp_path / "secret"),
        "QUORUMKIT_RPC_BIND": "0.0.0.0:8545",
        "QUORUMKIT_RPC_NAMES": "mynet-rpc,quorum.example,localhost",
    }
    result = CliRunner().invoke(run_, [str(tmp_path), "--exchange"], env=environment)
    assert result.exit_code == 0, result.output
    assert given["names"] == ("localhost", "mynet-0.mynet-peers", "mynet-rpc", "quorum.example")


async def connect_patiently(url: str, *, timeout: float):
    return await connect_when_up(lambda: UrlNodes([url]).client(url), timeout=timeout)
