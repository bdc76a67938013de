"""The dashboard in a real browser, on a network of real clients.

    QUORUMKIT_SCREENSHOT=docs/images/dashboard.png pytest tests/network/test_dashboard.py

also takes the pictures that the docs show.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
import shutil
import subprocess
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import Browser, Page, expect, sync_playwright

from quorumkit.engines.base import Binary
from quorumkit.ethereum.contracts import storage_contract
from quorumkit.ethereum.rpc import HttpRpc
from support.commands import COMMAND
from support.networks import TIMEOUT, RunningNetwork, brought_up, eventually
from support.ports import free_ports

pytestmark = pytest.mark.network

FLAGS = [
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-gpu",
    "--disable-quic",
    "--disable-sync",
    "--no-first-run",
    "--no-sandbox",
]

expect.set_options(timeout=1000 * TIMEOUT)


@pytest.fixture(scope="module")
def network(bft: Binary, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningNetwork]:
    path = tmp_path_factory.mktemp("dashboard") / "bank"
    path.mkdir()
    spec: dict[str, Any] = {"name": "bank", "nodes": {"validators": 4, "observers": 1}}
    if shutil.which("haproxy"):
        spec |= {"gateway": True, "ports": {"gateway": free_ports(1)[0]}, "rpc": {"ws": {"enabled": True}}}
    (path / "quorumkit.yaml").write_text(json.dumps(spec))
    with brought_up(path) as network:
        yield network


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    """The one that the machine has."""
    path = next(filter(None, map(shutil.which, ("chromium", "chromium-browser", "google-chrome"))), None)
    if path is None:
        pytest.skip("no Chromium on PATH: apt-get install chromium")
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=path, args=FLAGS)
        yield browser
        browser.close()


class Dashboard:
    """The command, which can be killed and started again at the same port."""

    def __init__(self, network: RunningNetwork) -> None:
        self._network = network
        self.url = ""
        self.start("0")

    def start(self, port: str) -> None:
        command = [*COMMAND, "dashboard", str(self._network.path), "--port", port, "--allow-actions"]
        self._process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        assert self._process.stdout is not None
        match = re.search(r"http://127\.0\.0\.1:(\d+)/", self._process.stdout.readline())
        assert match is not None
        self.url, self.port = match[0], match[1]
        self.url_with_token = self._process.stdout.readline().split()[-1]

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()

    def __enter__(self) -> Dashboard:
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()


@pytest.fixture(scope="module")
def dashboard(network: RunningNetwork) -> Iterator[Dashboard]:
    """Of a network with a vote that is pending."""
    candidate = network.reported()["node5"]
    network.tell("node_propose", "node1", candidate["account"].lower(), candidate["further_keys"], True)
    with Dashboard(network) as dashboard:
        yield dashboard


def opened(browser: Browser, **options: Any) -> Page:
    """A new page, which may take its time."""
    page = browser.new_context(viewport={"width": 1360, "height": 900}, **options).new_page()
    page.set_default_timeout(1000 * TIMEOUT)
    return page


@pytest.fixture
def page(browser: Browser, dashboard: Dashboard) -> Iterator[Page]:
    """The network's page. At the end nothing may have gone wrong on it, and nothing off this machine."""
    page = opened(browser)
    said: list[str] = []
    asked: set[str] = set()
    page.on("console", lambda message: said.append(message.text))
    page.on("pageerror", lambda error: said.append(str(error)))
    page.on("request", lambda request: asked.add(re.sub(r"(?<=\d)/.*", "/", request.url)))
    page.goto(dashboard.url)
    expect(page.locator("#connection")).to_have_text("live")
    yield page
    page.context.close()
    assert said == []
    assert asked == {dashboard.url}


def ask(network: RunningNetwork, method: str, *params: Any) -> Any:
    """JSON-RPC to node 1; from a thread of its own, for Playwright's loop runs in ours."""
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(network.ask, 1, method, *params).result()


def apart(work: Callable[[], Coroutine[Any, Any, Any]]) -> Any:
    """What it returns; in a thread of its own too."""
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(lambda: asyncio.run(work())).result()


def row(page: Page, node: str) -> Any:
    return page.locator(".nodes tbody tr", has=page.get_by_role("link", name=node, exact=True))


def state(page: Page, node: str) -> Any:
    return row(page, node).locator(".state")


def test_the_page_shows_what_json_rpc_says(network: RunningNetwork, page: Page) -> None:
    expect(page.locator("h1")).to_have_text("All 5 nodes are in sync")
    expect(page.locator(".votes li")).to_have_text("node5 to become a validator 1 of 3 votes: node1")
    call = {"from": ask(network, "eth_accounts")[0], "to": network.verify()["contract"], "gas": hex(100_000)}
    sent = ask(network, "eth_sendTransaction", call | {"data": storage_contract().set_data(42)})
    receipt = eventually(lambda: ask(network, "eth_getTransactionReceipt", sent), "the transaction is in a block")
    height = int(receipt["blockNumber"], 16)
    block = ask(network, "eth_getBlockByNumber", hex(height), False)

    page.keyboard.press("/")
    page.keyboard.type(str(height))
    page.keyboard.press("Enter")
    expect(page.locator("h1")).to_have_text(f"Block {height:,}")
    expect(page.locator(".facts")).to_contain_text(block["hash"])
    page.locator(f"a[title='{sent}']").click()
    expect(page.locator(".facts")).to_contain_text("succeeded")
    expect(page.locator(".decoded").first).to_contain_text("set(uint256)")
    expect(page.locator(".decoded").first).to_contain_text("42")
    page.go_back()
    expect(page.locator("h1")).to_have_text(f"Block {height:,}")
    page.get_by_role("searchbox").fill("0x" + "00" * 32)
    page.keyboard.press("Enter")
    expect(page.get_by_role("alert")).to_have_text("no block and no transaction has this hash")


def start_it_again_from(page: Page, dashboard: Dashboard) -> None:
    """Node 2, with the token that the dashboard printed. Before, what would stop blocks is not done by one click."""
    page.goto(dashboard.url_with_token)
    expect(page).to_have_url(f"{dashboard.url}#/")  # it is out of sight, and of the history
    page.get_by_role("link", name="node3", exact=True).first.click()
    page.get_by_role("button", name="Stop").press("Enter")
    expect(page.get_by_role("dialog")).to_contain_text("2 of 4 validators would be up, but blocks need 3")
    page.keyboard.press("Escape")
    expect(page.locator("section [role=status]")).to_have_text("Nothing was done.")
    page.goto(f"{dashboard.url}#/node/node2")
    page.get_by_role("button", name="Start").click()
    expect(page.locator(".facts .state")).to_have_text("running")


def test_it_follows_a_node_that_is_killed_and_comes_back(
    network: RunningNetwork, dashboard: Dashboard, page: Page
) -> None:
    expect(state(page, "node2")).to_have_text("running")
    network.on_node("node stop", "node2")
    expect(state(page, "node2")).to_have_text("stopped")
    expect(page.locator("h1")).to_have_text("node2 is stopped")
    start_it_again_from(page, dashboard)
    page.goto(dashboard.url)
    expect(state(page, "node2")).to_have_text("running")

    client = network.clients()["node3"]
    client.kill()
    expect(row(page, "node3")).not_to_contain_text(re.compile(r"running.*4 / 4"))
    expect(page.locator("h1")).to_have_text("All 5 nodes are in sync")
    expect(page.get_by_role("region", name="Recent incidents").locator("li", has_text="node3")).to_contain_text("for ")
    shown = page.locator(".newest tbody th").first
    height = int(ask(network, "eth_blockNumber"), 16)
    eventually(lambda: int(shown.inner_text().replace(",", "")) >= height, "the page has the newest block")


@pytest.mark.skipif(shutil.which("haproxy") is None, reason="no haproxy on PATH: apt-get install haproxy")
def test_one_url_leads_to_a_node_that_is_ready(network: RunningNetwork) -> None:
    url = network.run("status", "--json").json["gateway"]
    accounts = {node["account"].lower(): name for name, node in network.reported().items()}

    async def led_to() -> str:
        async with HttpRpc(url) as rpc:
            return accounts[(await rpc.call("eth_accounts"))[0]]

    async def subscribes() -> bool:
        async with aiohttp.ClientSession() as session, session.ws_connect(url) as socket:
            await socket.send_json({"jsonrpc": "2.0", "id": 1, "method": "eth_subscribe", "params": ["newHeads"]})
            return "result" in await socket.receive_json(timeout=TIMEOUT)

    assert apart(led_to) == "node5"  # the observer
    assert apart(subscribes)
    network.tell("node_stop", ["node5"])
    assert apart(led_to) != "node5"  # at once: nobody listens there
    network.tell("node_start", ["node5"])
    eventually(lambda: network.reported()["node5"]["state"] == "running", "node5 is back")


@pytest.mark.parametrize("scheme", ["light", "dark"])
def test_a_screen_reader_can_read_it(browser: Browser, dashboard: Dashboard, scheme: Any) -> None:
    """As far as axe-core finds out by itself; contrasts are among it."""
    page = opened(browser, bypass_csp=True, color_scheme=scheme)  # axe is no part of the page
    page.goto(dashboard.url)
    expect(page.locator(".newest tbody tr").first).to_be_visible()
    found = Axe().run(page)
    assert found.violations_count == 0, found.generate_report()
    page.context.close()


def test_a_page_that_lost_a_script_on_its_way_is_loaded_again(browser: Browser, dashboard: Dashboard) -> None:
    page = opened(browser)
    page.route("**/live.js", lambda route: route.abort("connectionreset"), times=1)
    page.goto(dashboard.url)
    expect(page.locator("#connection")).to_have_text("live")
    page.context.close()


def test_it_says_so_when_it_is_not_live_and_goes_on_by_itself(
    network: RunningNetwork, browser: Browser, dashboard: Dashboard
) -> None:
    page = opened(browser)
    page.goto(dashboard.url)
    expect(page.locator("#connection")).to_have_text("live")
    network.down()
    expect(page.locator("h1")).to_have_text("The network is stopped")
    dashboard.kill()
    expect(page.locator("#connection")).to_contain_text("disconnected")
    network.up()
    dashboard.start(dashboard.port)
    expect(page.locator("#connection")).to_have_text("live")
    expect(page.locator("h1")).to_have_text("All 5 nodes are in sync")
    page.context.close()


@pytest.mark.skipif("QUORUMKIT_SCREENSHOT" not in os.environ, reason="only where QUORUMKIT_SCREENSHOT names a file")
def test_the_docs_have_pictures(dashboard: Dashboard, page: Page) -> None:
    page.set_viewport_size({"width": 1280, "height": 800})
    page.wait_for_timeout(20_000)  # some blocks that were seen as they came
    path = Path(os.environ["QUORUMKIT_SCREENSHOT"])
    page.screenshot(path=path)
    page.set_viewport_size({"width": 1280, "height": 720})
    page.goto(dashboard.url_with_token)
    page.get_by_role("link", name="node3", exact=True).first.click()
    expect(page.get_by_role("button", name="Restart")).to_be_visible()
    page.screenshot(path=path.with_stem(f"{path.stem}-node"))
