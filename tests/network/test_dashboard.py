"""The dashboard in a real browser, on a network of real clients."""

from __future__ import annotations

import asyncio
import itertools
import json
import re
import shutil
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import aiohttp
import pytest
from playwright.sync_api import Browser, Page, expect

from quorumkit.engines.base import Binary
from quorumkit.ethereum.contracts import storage_contract
from quorumkit.ethereum.rpc import HttpRpc
from support.browser import Dashboard, assert_accessible, checked_page, chromium, new_page, visit
from support.networks import TIMEOUT, RunningNetwork, brought_up, eventually
from support.ports import free_ports

pytestmark = pytest.mark.network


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
    with chromium() as browser:
        yield browser


@pytest.fixture(scope="module")
def dashboard(network: RunningNetwork) -> Iterator[Dashboard]:
    """The dashboard of a network with a pending vote."""
    candidate = network.reported()["node5"]
    network.control("node_propose", "node1", candidate["account"].lower(), candidate["further_keys"], True)
    with Dashboard(str(network.path), "--allow-actions") as dashboard:
        yield dashboard


@pytest.fixture
def page(browser: Browser, dashboard: Dashboard) -> Iterator[Page]:
    with checked_page(browser, dashboard.url) as page:
        yield page


def ask(network: RunningNetwork, method: str, *params: Any) -> Any:
    """Calls node1 from another thread, as Playwright's event loop runs in this one."""
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(network.ask, 1, method, *params).result()


def in_thread(work: Callable[[], Coroutine[Any, Any, Any]]) -> Any:
    """Runs a coroutine in another thread, as Playwright's event loop runs in this one."""
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(lambda: asyncio.run(work())).result()


def row(page: Page, node: str) -> Any:
    return page.locator(".nodes tbody tr", has=page.get_by_role("link", name=node, exact=True))


def state(page: Page, node: str) -> Any:
    return row(page, node).locator(".state")


def test_decision_shows_its_warnings_as_text(page: Page) -> None:
    expect(page.locator(".decisions li")).to_have_count(1)
    shown = page.evaluate("""async () => {
        const module = (name) => import(new URL(name, document.querySelector("script[type=module]").src));
        const { validators } = await module("validators.js");
        const { state } = await module("live.js");
        const [card, update] = validators();
        state.decisions[0].warnings.push("only <b>bank</b> vouches");
        update();
        return card.textContent;
    }""")
    assert "warning only <b>bank</b> vouches" in shown


def test_page_shows_blocks_and_transactions(network: RunningNetwork, page: Page) -> None:
    expect(page.locator("h1")).to_have_text("All 5 nodes are in sync")
    expect(page.locator(".reasons")).to_have_text("A decision waits for you: make node5 a validator")
    expect(page.locator(".decisions small")).to_have_text("1 of 3 votes: node1; not answered: node2, node3, node4")
    expect(page.locator(".decisions code")).to_contain_text("quorumkit votes approve add-node5")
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


def start_node_from_page(page: Page, dashboard: Dashboard) -> None:
    """Starts node2 from the page. First checks that an action which would stop blocks needs a confirmation."""
    visit(page, dashboard.url_with_token)
    expect(page).to_have_url(f"{dashboard.url}#/")  # it is out of sight, and of the history
    page.get_by_role("link", name="node3", exact=True).first.click()
    page.get_by_role("button", name="Stop").press("Enter")
    expect(page.get_by_role("dialog")).to_contain_text("2 of 4 validators would be up, but blocks need 3")
    page.keyboard.press("Escape")
    expect(page.locator("section [role=status]")).to_have_text("Nothing was done.")
    visit(page, f"{dashboard.url}#/node/node2")
    expect(page.get_by_label("Commands")).to_contain_text("quorumkit node restart node2 -d /")
    page.get_by_role("button", name="Start").click()
    expect(page.locator(".facts .state")).to_have_text("running")


def test_page_follows_stopped_and_killed_nodes(network: RunningNetwork, dashboard: Dashboard, page: Page) -> None:
    expect(state(page, "node2")).to_have_text("running")
    network.on_node("node stop", "node2")
    expect(state(page, "node2")).to_have_text("stopped")
    expect(page.locator("h1")).to_have_text("node2 is stopped")
    start_node_from_page(page, dashboard)
    visit(page, dashboard.url)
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
def test_gateway_forwards_to_a_ready_node(network: RunningNetwork) -> None:
    url = network.run("status", "--json").json["gateway"]
    accounts = {node["account"].lower(): name for name, node in network.reported().items()}

    async def led_to(path: str = "") -> str:
        async with HttpRpc(url + path) as rpc:
            return accounts[(await rpc.call("eth_accounts"))[0]]

    async def subscribes() -> bool:
        async with aiohttp.ClientSession() as session, session.ws_connect(url) as socket:
            await socket.send_json({"jsonrpc": "2.0", "id": 1, "method": "eth_subscribe", "params": ["newHeads"]})
            return "result" in await socket.receive_json(timeout=TIMEOUT)

    new_clients = (f"/client{number}" for number in itertools.count())
    eventually(lambda: in_thread(lambda: led_to(next(new_clients))) == "node5", "the gateway has checked the observer")
    assert in_thread(led_to) == "node5"  # `up` has not tied this machine's clients to a validator
    assert in_thread(subscribes)
    network.control("node_stop", ["node5"])
    assert in_thread(led_to) != "node5"  # at once: nobody listens there
    network.control("node_start", ["node5"])
    eventually(lambda: network.reported()["node5"]["state"] == "running", "node5 is back")


@pytest.mark.parametrize("scheme", ["light", "dark"])
def test_page_is_accessible(browser: Browser, dashboard: Dashboard, scheme: str) -> None:
    assert_accessible(browser, dashboard.url, ".newest tbody tr", scheme)


@pytest.mark.parametrize("file", ["live.js", "parts.css"])
def test_page_reloads_after_a_failed_request(browser: Browser, dashboard: Dashboard, file: str) -> None:
    page = new_page(browser)
    requests = []

    def fail_first(route: Any) -> None:
        requests.append(route.request)
        if len(requests) == 1:
            route.abort("connectionreset")
        else:
            route.continue_()

    page.route(f"**/{file}", fail_first)  # with `times=1`, interception would end while other requests are paused
    visit(page, dashboard.url)
    expect(page.locator("#connection")).to_have_text("live")
    expect(page.locator(".figures")).to_have_css("display", "grid")
    page.context.close()


def test_one_node_by_url_shows_the_chains_validators(network: RunningNetwork, browser: Browser) -> None:
    with Dashboard("--rpc", network.reported()["node2"]["rpc_url"]) as one, checked_page(browser, one.url) as page:
        expect(page.locator(".health p")).to_contain_text("1 of 4 validators is in view")
        expect(page.locator(".nodes tbody th a")).to_have_text(["node2"])
        expect(page.locator(".tile", has_text="Validators").locator("dd")).to_have_text(["4", "3 needed, 1 in view"])


def test_page_reconnects(network: RunningNetwork, browser: Browser, dashboard: Dashboard) -> None:
    page = new_page(browser)
    visit(page, dashboard.url)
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
