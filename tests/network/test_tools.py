"""The snippets of `quorumkit connect` in real tools, and access from web pages.

Tools are downloaded, so two are tested by default; QUORUMKIT_TOOLS=all tests all.
"""

from __future__ import annotations

import asyncio
import http.server
import json
import os
import shutil
import subprocess
import sys
import threading
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from quorumkit.engines.base import Binary
from quorumkit.model.node_record import read_record
from support.networks import TIMEOUT, RunningNetwork, brought_up, eventually

pytestmark = pytest.mark.network

COUNTER = Path(__file__).parents[1] / "data/Counter.json"
"""A contract with an event."""

ALL = os.environ.get("QUORUMKIT_TOOLS") == "all"
_NPM = ("npm", "install", "--no-audit", "--no-fund", "--prefer-offline")
_UV = (str(Path(sys.executable).with_name("uv")), "pip", "install", "--quiet", "--target", ".")


@dataclass(frozen=True)
class Tool:
    """A tool, with the commands that install it in the working directory and run a file."""

    install: tuple[str, ...]
    run: tuple[str, ...]
    file: str
    always: bool = False
    around: str = "%s"
    """Other content of the file, as in a user's project."""


_HARDHAT = """\
require('@nomicfoundation/hardhat-ethers')
require('hardhat/config').task('send', async (_, { ethers }) => {
  const [account] = await ethers.getSigners()
  const receipt = await (await account.sendTransaction({ to: account.address })).wait()
  console.log(`in block ${receipt.blockNumber}`)
})
module.exports = { networks: {
%s
} }
"""

TOOLS = {
    "ethers": Tool((*_NPM, "ethers@6"), ("node",), "connect.mjs", always=True),
    "web3py": Tool((*_UV, "web3>=7"), (sys.executable,), "connect.py", always=True),
    "viem": Tool((*_NPM, "viem@2"), ("node",), "connect.mjs"),
    "web3js": Tool((*_NPM, "web3@4"), ("node",), "connect.mjs"),
    "foundry": Tool((*_NPM, "@foundry-rs/cast"), ("bash", "-e"), "connect.sh"),
    "hardhat": Tool(
        (*_NPM, "hardhat@2", "@nomicfoundation/hardhat-ethers@3", "ethers@6"),
        ("npx", "hardhat", "--network", "mynet", "send", "--config"),
        "hardhat.config.cjs",
        around=_HARDHAT,
    ),
}


@dataclass(frozen=True)
class Installation:
    """An installation that runs while the network starts."""

    path: Path
    process: subprocess.Popen[str]


@pytest.fixture(scope="module")
def installing(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Mapping[str, Installation]]:
    begun = {}
    for name, tool in TOOLS.items():
        if (ALL or tool.always) and shutil.which(tool.install[0]):
            path = tmp_path_factory.mktemp(name)
            (path / "package.json").write_text("{}")
            process = subprocess.Popen(
                tool.install, cwd=path, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
            )
            begun[name] = Installation(path, process)
    yield begun
    for each in begun.values():
        each.process.kill()
        each.process.communicate()


@pytest.fixture(scope="module")
def mynet(
    bft: Binary, installing: Mapping[str, Installation], tmp_path_factory: pytest.TempPathFactory
) -> Iterator[RunningNetwork]:
    """A developer's own network, as `up` makes it."""
    with brought_up(tmp_path_factory.mktemp("tools") / "mynet", "-n", "1") as network:
        yield network


def installed(name: str, installing: Mapping[str, Installation]) -> Path:
    """Waits for a tool's installation and returns its path. Skips the test if the tool is unavailable."""
    tool = TOOLS[name]
    if name not in installing:
        pytest.skip(f"there is no {tool.install[0]}" if ALL or tool.always else "QUORUMKIT_TOOLS=all tries it")
    path, process = installing[name].path, installing[name].process
    try:
        messages, _ = process.communicate(timeout=TIMEOUT)
    except subprocess.TimeoutExpired:
        pytest.skip("its registry is too slow")
    if process.returncode != 0:
        pytest.skip(f"it cannot be installed: {messages.strip()[-300:]}")
    return path


@pytest.mark.parametrize("name", TOOLS)
def test_snippet_works_in_its_tool(name: str, installing: Mapping[str, Installation], mynet: RunningNetwork) -> None:
    tool, path = TOOLS[name], installed(name, installing)
    (path / tool.file).write_text(tool.around % mynet.run("connect", "--to", name).out)
    environment = os.environ | {"PYTHONPATH": str(path), "PATH": f"{path}/node_modules/.bin:{os.environ['PATH']}"}
    ran = subprocess.run(
        [*tool.run, tool.file], cwd=path, env=environment, capture_output=True, text=True, timeout=TIMEOUT, check=False
    )
    assert ran.returncode == 0, ran.stderr
    assert "block" in ran.stdout, "its transaction is in one"


_LISTENER = """
import { readFileSync } from 'node:fs'
import { once } from 'node:events'
import { ContractFactory } from 'ethers'

const { abi, bytecode } = JSON.parse(readFileSync(process.argv[2]))
const counter = await new ContractFactory(abi, bytecode, wallet).deploy()
await counter.waitForDeployment()
await counter.on('Added', (_, total) => {
  console.log(`event ${total}`)
  process.exit()
})
console.log('listening')
await once(process.stdin, 'data')
await counter.add(7)
"""


def test_ethers_still_gets_events_after_the_node_was_restarted(
    installing: Mapping[str, Installation], mynet: RunningNetwork
) -> None:
    path = installed("ethers", installing)
    (path / "events.mjs").write_text(mynet.run("connect", "--to", "ethers").out.partition("const sent")[0] + _LISTENER)
    with subprocess.Popen(
        ["node", "events.mjs", COUNTER], cwd=path, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as listener:
        assert listener.stdout is not None
        try:
            assert listener.stdout.readline() == "listening\n"
            mynet.on_node("node restart", "node1")
            eventually(mynet.complete, "the node again")
            messages, _ = listener.communicate("go on\n", timeout=TIMEOUT)
        finally:
            listener.kill()
    assert messages == "event 7\n"


def test_snippet_works_in_a_shell(mynet: RunningNetwork) -> None:
    script = f"{mynet.run('connect', '--to', 'env').out}\n{mynet.run('connect', '--to', 'curl').out}\necho $ETH_FROM"
    answer, account = subprocess.check_output(["bash", "-ec", script], text=True, timeout=TIMEOUT).splitlines()
    assert int(json.loads(answer)["result"], 16) >= 0
    assert int(mynet.ask(1, "eth_getBalance", account, "latest"), 16) > 0


def url_of(network: RunningNetwork) -> str:
    return read_record(network.node(1)).endpoints.rpc_url


def transfer_of(network: RunningNetwork) -> tuple[str, dict[str, Any]]:
    """The node's own account, and a request that has it sign."""
    [account] = network.ask(1, "eth_accounts")
    transaction = {"from": account, "to": account}
    return account, {"jsonrpc": "2.0", "id": 1, "method": "eth_sendTransaction", "params": [transaction]}


def sent_by(network: RunningNetwork, account: str) -> int:
    return int(network.ask(1, "eth_getTransactionCount", account, "pending"), 16)


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({"Content-Type": "text/plain"}, 415),
        ({"Content-Type": "application/x-www-form-urlencoded"}, 415),
        ({"Content-Type": ""}, 415),
        ({"Content-Type": "application/json", "Host": "rebound.example:8545"}, 403),
        ({"Content-Type": "application/json", "Host": "localhost.example"}, 403),
    ],
    ids=str,
)
def test_simple_browser_requests_sign_nothing(mynet: RunningNetwork, headers: dict[str, str], status: int) -> None:
    """Tests requests without a preflight, and requests after DNS rebinding."""
    account, request = transfer_of(mynet)
    before = sent_by(mynet, account)

    async def post() -> int:
        async with (
            aiohttp.ClientSession(headers=headers) as session,
            session.post(url_of(mynet), data=json.dumps(request).encode()) as answer,
        ):
            return answer.status

    assert asyncio.run(post()) == status
    assert sent_by(mynet, account) == before


class _Page(http.server.BaseHTTPRequestHandler):
    """Serves an empty page."""

    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.end_headers()

    def log_message(self, *arguments: Any) -> None:
        """Discards the log."""


@pytest.fixture
def web_port() -> Iterator[int]:
    """The port of a developer's web server."""
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), _Page) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield server.server_port
        server.shutdown()
        thread.join()


_CALL = """async ([url, request]) => {
  const body = JSON.stringify(request), headers = {'Content-Type': 'application/json'}
  const over = {
    http: () => fetch(url, {method: 'POST', headers, body}).then(answer => answer.json()),
    unasked: () => fetch(url, {method: 'POST', mode: 'no-cors', headers, body}).then(() => ({})),
    ws: () => new Promise((resolve, reject) => {
      const socket = new WebSocket(url.replace('http', 'ws'))
      socket.onopen = () => socket.send(body)
      socket.onmessage = message => resolve(JSON.parse(message.data))
      socket.onerror = () => reject('refused')
    }),
  }
  const done = {}
  for (const way in over) done[way] = await over[way]().then(answer => 'result' in answer, () => false)
  return done
}"""


def test_only_local_pages_may_call(mynet: RunningNetwork, web_port: int) -> None:
    playwright = pytest.importorskip("playwright.sync_api", reason="no playwright")
    path = next(filter(None, map(shutil.which, ("chromium", "chromium-browser", "google-chrome"))), None)
    if path is None:
        pytest.skip("no Chromium on PATH: apt-get install chromium")
    account, request = transfer_of(mynet)
    url = url_of(mynet)
    names = ("localhost", "127.0.0.1", "stranger.test", "localhost.stranger.test")
    flags = ["--no-sandbox", "--host-resolver-rules=MAP *.test 127.0.0.1"]
    called, before = {}, sent_by(mynet, account)
    with playwright.sync_playwright() as running, running.chromium.launch(executable_path=path, args=flags) as browser:
        for name in names:
            page = browser.new_page()
            page.goto(f"http://{name}:{web_port}")
            called[name] = page.evaluate(_CALL, [url, request])
    here, elsewhere = {"http": True, "unasked": False, "ws": True}, dict.fromkeys(("http", "unasked", "ws"), False)
    assert called == dict.fromkeys(names[:2], here) | dict.fromkeys(names[2:], elsewhere)
    assert sent_by(mynet, account) - before == 4, "two each for the pages that may"
