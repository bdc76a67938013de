"""Private contracts, rules and API keys on the dashboard, in a real browser. node1 and node2 are parties; node3 is not.

    QUORUMKIT_SCREENSHOTS=DIR pytest tests/network/test_dashboard_private.py

also saves a picture of each kind of page.
"""

import csv
import json
import os
import re
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace

import pytest
from playwright.sync_api import expect

from quorumkit.ethereum.accounts import AccountKey, Transaction, sign
from quorumkit.ethereum.contracts import storage_contract, token_contract
from quorumkit.ethereum.hashing import keccak256_hex
from support.browser import Dashboard, assert_accessible, checked_page, chromium, visit
from support.networks import brought_up, eventually
from support.ports import free_ports
from support.private_client import Client

pytestmark = pytest.mark.network

TRANSFERS = 30
PAYEE = "0x" + "ab" * 20
FORMULA = '=HYPERLINK("x","<b>pay</b>")'
NOTED = {"type": "event", "name": "Noted", "inputs": [{"name": "text", "type": "string"}]}
NOTEBOOK = f"0x602b80600b6000396000f33660006000377f{keccak256_hex(b'Noted(string)')[2:]}366000a1"
"""Creation code of a contract that emits the data of each call as the event `Noted`."""


@pytest.fixture(scope="module")
def network(bft, tmp_path_factory):
    path = tmp_path_factory.mktemp("dashboard") / "bank"
    path.mkdir()
    spec = {"name": "bank", "nodes": {"validators": 1, "observers": 2}, "ports": {"health": free_ports(1)[0]}}
    spec |= {"transaction_manager": {}, "rpc": {"api_keys": True}}
    (path / "quorumkit.yaml").write_text(json.dumps(spec))
    (path.parent / "Notebook.json").write_text(json.dumps([NOTED]))
    with brought_up(path) as network:
        network.health = f"http://127.0.0.1:{spec['ports']['health']}"
        yield network


def add_key(network, name, rights):
    return network.on_node("api-key add", name, "--node", "node1", "--rights", rights, "--json").json["key"]


@pytest.fixture(scope="module")
def token(network):
    """An ERC-20 token that a user created and used at the private URL, as ethers and viem do."""
    url, key = network.reported()["node1"]["rpc_url"], add_key(network, "app", "read,send,private")
    private, user = Client(f"{url}/private/node2?key={key}"), AccountKey.fresh()
    chain_id, first = int(private("eth_chainId"), 16), private.nonce(user.account)

    def send(number, to, data):
        fields = Transaction(chain_id, first + number, 2_000_000, bytes.fromhex(to[2:]), 0, bytes.fromhex(data[2:]))
        return private("eth_sendRawTransaction", sign(fields, user).raw)

    address = private.receipt(send(0, "0x", token_contract([bytes.fromhex(user.account[2:])])))["contractAddress"]
    for amount in range(1, TRANSFERS + 1):
        last = send(amount, address, f"0xa9059cbb{PAYEE[2:]:0>64}{amount:064x}")
    private.receipt(last)
    return SimpleNamespace(address=address, user=user.account.lower(), last=last, chain_id=chain_id)


@pytest.fixture(scope="module")
def sent(network, token):
    """Votes; a public token; an event with a formula; a private contract, a call and a failed call; a long value; a
    nonce gap."""
    private = {"privateFor": [network.reported()["node2"]["tm_key"]]}
    (sender,) = network.ask(1, "eth_accounts")

    def send(**fields):
        name = network.ask(1, "eth_sendTransaction", {"from": sender, "gas": hex(500_000), **fields})
        for number in (3, 2, 1):
            receipt = eventually(lambda at=number: network.ask(at, "eth_getTransactionReceipt", name), "a receipt")
        return receipt

    network.on_node("permissions enable", "--allow", token.user, "--allow", sender)
    network.on_node("rules set", "--gas-limit", "2000000000")
    send(data=token_contract([bytes.fromhex(token.user[2:])]))
    notebook = send(data=NOTEBOOK)["contractAddress"]
    send(to=notebook, data=f"0x{32:064x}{len(FORMULA):064x}{FORMULA.encode().hex():0<64}")
    contract = send(data=storage_contract().deploy_data(1), **private)["contractAddress"]
    call = send(to=contract, data=storage_contract().set_data(42), **private)["transactionHash"]
    failed = send(to=contract, data="0xdeadbeef", **private)
    send(to=PAYEE, value=hex(123_456_789_012_345_678_901))
    gap = {"from": sender, "to": PAYEE, "nonce": hex(1000)}
    return SimpleNamespace(
        nonce=int(network.ask(1, "eth_getTransactionCount", sender, "latest"), 16),
        gap=gap,
        waiting=network.ask(1, "eth_sendTransaction", gap),
        contract=contract,
        call=call,
        failed=failed["transactionHash"],
        block=int(failed["blockNumber"], 16),
        reason=failed["reason"],
        notebook=notebook,
    )


@pytest.fixture(scope="module")
def browser(sent):
    """Starts after the transactions, as Playwright's event loop then occupies this thread."""
    with chromium() as browser:
        yield browser


@pytest.fixture(scope="module")
def dashboard(network):
    with Dashboard(str(network.path), "--abi", str(network.path.parent / "Notebook.json")) as dashboard:
        yield dashboard


@pytest.fixture
def page(browser, dashboard):
    with checked_page(browser, dashboard.url) as page:
        yield page


def row(page, transaction):
    return page.locator(".transactions tr", has=page.locator(f"a[title='{transaction}']"))


def fact(page, name):
    return page.locator(".facts > div", has=page.locator("dt").get_by_text(name, exact=True)).locator("dd")


def search(page, text):
    page.get_by_role("searchbox").fill(text)
    page.keyboard.press("Enter")


def picture(page, name):
    if directory := os.environ.get("QUORUMKIT_SCREENSHOTS"):
        page.screenshot(path=Path(directory) / f"{name}.png", full_page=True)


def exported(page):
    with page.expect_download() as download:
        page.get_by_role("link", name="Export all as CSV").click()
    with download.value.path().open(encoding="utf-8-sig", newline="") as file:
        return list(csv.DictReader(file))


def test_parties_show_the_real_call(network, sent, page):
    expect(page.locator(".keys code")).to_have_text([node["tm_key"] for node in network.reported().values()])
    expect(row(page, sent.call).locator(".state")).to_have_text(["private"])
    expect(row(page, sent.call)).to_contain_text("node1, node2")
    expect(row(page, sent.call).locator("code")).to_have_text("set")
    expect(row(page, sent.failed).locator(".state")).to_have_text(["private", "failed"])
    expect(page.locator(".groups tr")).to_contain_text("2 active")
    picture(page, "start")

    row(page, sent.call).locator(f"a[title='{sent.contract}']").click()
    expect(page.locator("h1")).to_contain_text("Private contract")
    expect(fact(page, "Private to")).to_have_text("node1, node2")
    expect(page.locator(".transactions tr")).to_have_count(3)

    page.locator(f"a[title='{sent.failed}']").click()
    expect(fact(page, "Outcome")).to_have_text(f"failed {sent.reason}")
    expect(fact(page, "Gas")).to_contain_text("of 500,000")
    fact(page, "Block").get_by_role("link").click()
    expect(row(page, sent.failed).locator(".state")).to_have_text(["private", "failed"])


def test_hash_of_the_users_tool_leads_to_the_transfer_and_its_account(token, page):
    search(page, token.last)
    expect(page.locator("h1")).to_contain_text("Private transaction")
    expect(fact(page, "Private to")).to_have_text("node1, node2")
    expect(fact(page, "Hash as signed")).to_have_text(token.last)
    expect(fact(page, "From")).to_have_text(token.user, ignore_case=True)
    expect(page.locator(".decoded .signature")).to_have_text(
        ["transfer(address,uint256)", "Transfer(address,address,uint256)"]
    )
    expect(page.locator(".logs .amount")).to_have_text("0.00000000000000003 LOAD")
    expect(fact(page, "Sent through")).to_contain_text("(node1)")
    picture(page, "transaction")
    fact(page, "From").get_by_role("link").click()
    expect(fact(page, "Roles")).to_have_text("send, deploy")
    picture(page, "account")
    expect(fact(page, "Transactions sent").locator("li")).to_have_text(
        ["0 public", f"{TRANSFERS + 1} private to node1, node2"]
    )


def test_transaction_shows_why_it_waits_and_why_it_was_dropped(network, sent, page):
    search(page, sent.waiting)
    expect(fact(page, "Outcome")).to_contain_text(f"transaction with nonce {sent.nonce} must come first")
    picture(page, "waiting")
    with ThreadPoolExecutor(1) as thread:  # Playwright's event loop runs in this one
        other = thread.submit(network.ask, 1, "eth_sendTransaction", sent.gap | {"gasPrice": hex(10**10)}).result()
    expect(fact(page, "Outcome")).to_contain_text("dropped")
    expect(fact(page, "Replaced by").get_by_role("link")).to_have_attribute("title", other)
    picture(page, "dropped")


def test_tokens_events_are_listed_in_pages_and_exported(token, page):
    amounts = [*map(str, range(TRANSFERS, 0, -1)), str(10**24)]
    search(page, token.address)
    in_units = [*(f"0.{amount:0>18}".rstrip("0") + " LOAD" for amount in amounts[:-1]), "1,000,000 LOAD"]
    for name, text in {"Token": "Load", "Symbol": "LOAD", "Decimals": "18"}.items():
        expect(fact(page, name)).to_have_text(text)
    expect(page.locator(".events .amount")).to_have_text(in_units[:25])
    picture(page, "contract")
    page.get_by_role("button", name="Older events").click()
    expect(page.locator(".events .amount")).to_have_text(in_units[25:])
    expect(page.get_by_role("button", name="Older events")).to_be_disabled()
    lines = exported(page)
    assert [(line["event"], line["value_3"]) for line in lines] == [("Transfer", each) for each in reversed(amounts)]
    search(page, lines[-1]["transaction"])  # the marker, which the block lists
    expect(fact(page, "Hash as signed")).to_have_text(token.last)


def test_account_shows_its_public_and_private_tokens(token, sent, page):
    search(page, token.user)
    balances, transfers = page.locator(".balances tbody tr"), page.locator(".transfers tbody tr")
    expect(balances.locator(".amount")).to_have_text(["1,000,000 LOAD", "999,999.999999999999999535 LOAD"])
    expect(balances).to_contain_text(["public", "node1, node2"])
    expect(transfers).to_have_count(25)
    expect(transfers.first).to_contain_text("public")
    picture(page, "tokens")
    page.get_by_role("button", name="Older transfers").click()
    expect(transfers).to_have_count(TRANSFERS + 2 - 25)
    expect(transfers.last).to_contain_text("1,000,000 LOAD")
    assert not re.search("0x[0-9a-f]*[A-F]", page.locator("main").inner_text()), "addresses have one spelling"


def test_users_text_stays_text(sent, page):
    search(page, sent.notebook)
    expect(page.locator(".events .argument code")).to_have_text([FORMULA])
    assert [line["value_1"] for line in exported(page)] == [f"'{FORMULA}"]


def test_rules_roles_and_votes_are_shown(token, page):
    expect(fact(page, "Fork")).to_have_text("Osaka")
    expect(fact(page, "API keys")).to_have_text("required")
    expect(page.locator(".versions")).to_contain_text("CometBFT 0.40.")
    expect(page.locator(".transactions")).to_contain_text("A vote to set the gas limit to 2,000,000,000")
    fact(page, "Roles").get_by_role("link").click()
    expect(page.locator("tr", has_text=token.user)).to_contain_text("send, deploy")
    picture(page, "roles")
    page.go_back()
    fact(page, "Past votes").get_by_role("link", name="rules contract").click()
    expect(page.locator(".events")).to_contain_text("node1 voted to set the gas limit to 2,000,000,000")
    picture(page, "votes")


def test_non_party_shows_no_result(network, sent, token, browser):
    with Dashboard("--rpc", network.reported()["node3"]["rpc_url"]) as one, checked_page(browser, one.url) as page:
        expect(page.get_by_role("region", name="Private contracts")).to_contain_text("The nodes in view have none")
        assert_nothing_private(page, one, sent, token)


def assert_nothing_private(page, dashboard, sent, token):
    search(page, str(sent.block))  # on a slow machine, the start page of a new dashboard no longer has that block
    expect(row(page, sent.failed).locator(".state")).to_have_text(["private"])
    expect(row(page, sent.failed)).to_contain_text("unknown")
    search(page, token.last)
    expect(page.locator("#found")).to_contain_text("no block and no transaction has this hash")
    visit(page, f"{dashboard.url}#/transaction/{sent.failed}")
    expect(fact(page, "Outcome")).to_have_text("private Only its parties know the call and its result.")
    expect(fact(page, "Gas")).to_have_count(0)
    assert page.request.get(f"{dashboard.url}api/events/{token.address}.csv").text().count("\n") == 1


def test_dashboard_shows_what_its_api_key_allows(network, sent, token, browser):
    node = ("--rpc", network.reported()["node1"]["rpc_url"])
    with Dashboard(*node, "--health", network.health) as keyless, checked_page(browser, keyless.url) as page:
        expect(page.locator("h1")).to_have_text("The dashboard needs an API key")
        expect(page.locator(".health")).to_have_attribute("data-level", "bad")
        picture(page, "no-key")
    key = add_key(network, "wall", "read")
    with Dashboard(*node, QUORUMKIT_API_KEY=key) as public, checked_page(browser, public.url) as page:
        expect(page.get_by_role("region", name="Private contracts")).to_contain_text('lacks the right "private"')
        expect(fact(page, "Fork")).to_have_text("Osaka")
        picture(page, "public-key")
        assert_nothing_private(page, public, sent, token)


def test_tables_fit_the_window(sent, token, page):
    overflowing = "all => all.filter(each => each.scrollWidth > each.clientWidth).map(each => each.ariaLabel)"
    expect(row(page, sent.call)).to_be_visible()
    for width in (800, 1024, 1100, 1200, 1300, 1440):
        page.set_viewport_size({"width": width, "height": 900})
        assert page.locator(".scroll").evaluate_all(overflowing) == [], width


def test_amounts_stay_on_one_line(token, page):
    """The second line of 0.000000000000000001 LOAD would read as 1 LOAD."""
    broken = """all => all.filter(each => {
        const range = new Range();
        range.selectNodeContents(each);
        return range.getBoundingClientRect().height > 1.8 * parseFloat(getComputedStyle(each).fontSize);
    }).map(each => each.textContent)"""
    parts = {None: ".transactions", token.last: ".logs", token.address: ".events", token.user: ".balances"}
    for subject, part in parts.items():
        if subject:
            search(page, subject)
        expect(page.locator(f"{part} .amount", has_text="LOAD").first).to_be_visible()
        for width in (320, 730, 800, 1100, 1360):
            page.set_viewport_size({"width": width, "height": 900})
            assert page.locator(".digits").evaluate_all(broken) == [], (part, width)


def test_blocked_contracts_are_in_the_banner(network, token, browser, dashboard, page):
    """Comes last, as node2 stays denied."""
    network.on_node("members deny", "node2")
    expect(page.locator(".reasons")).to_contain_text("2 private contracts of node1, node2 (denied) are blocked")
    picture(page, "blocked")
    page.locator(".reasons").get_by_role("link", name="are blocked").click()
    expect(page.locator("tbody .state")).to_have_text(["blocked", "blocked"])
    expect(fact(page, "Chain id")).to_have_text(str(token.chain_id))
    expect(fact(page, "Private URL")).to_contain_text(f"/private/group/{token.chain_id}")
    picture(page, "group")
    assert_accessible(browser, dashboard.url, ".groups tr", "dark")
    assert_accessible(browser, f"{dashboard.url}#/address/{token.address}", ".events tbody tr", "light")
