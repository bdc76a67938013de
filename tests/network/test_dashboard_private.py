"""Private transactions on the dashboard, in a real browser. node1 and node2 are parties; node3 is not."""

from types import SimpleNamespace

import pytest
from playwright.sync_api import expect

from quorumkit.ethereum.contracts import storage_contract
from support.browser import Dashboard, checked_page, chromium, visit
from support.networks import brought_up, eventually

pytestmark = pytest.mark.network


@pytest.fixture(scope="module")
def network(bft, tmp_path_factory):
    with brought_up(
        tmp_path_factory.mktemp("dashboard") / "bank", "-n", "1", "--observers", "2", "--private"
    ) as network:
        yield network


@pytest.fixture(scope="module")
def sent(network):
    """A private contract, a call of it and a failed call; and a public transfer with a long value."""
    private = {"privateFor": [network.reported()["node2"]["tm_key"]]}
    (sender,) = network.ask(1, "eth_accounts")

    def send(**fields):
        name = network.ask(1, "eth_sendTransaction", {"from": sender, "gas": hex(500_000), **fields})
        for number in (3, 2, 1):
            receipt = eventually(lambda at=number: network.ask(at, "eth_getTransactionReceipt", name), "a receipt")
        return receipt

    contract = send(data=storage_contract().deploy_data(1), **private)["contractAddress"]
    call = send(to=contract, data=storage_contract().set_data(42), **private)["transactionHash"]
    failed = send(to=contract, data="0xdeadbeef", **private)
    send(to="0x" + "ab" * 20, value=hex(123_456_789_012_345_678_901))
    return SimpleNamespace(contract=contract, call=call, failed=failed["transactionHash"], reason=failed["reason"])


@pytest.fixture(scope="module")
def browser(sent):
    """Starts after the transactions, as Playwright's event loop then occupies this thread."""
    with chromium() as browser:
        yield browser


@pytest.fixture(scope="module")
def dashboard(network):
    with Dashboard(str(network.path)) as dashboard:
        yield dashboard


def row(page, transaction):
    return page.locator(".transactions tr", has=page.locator(f"a[title='{transaction}']"))


def fact(page, name):
    return page.locator(".facts > div", has=page.get_by_text(name, exact=True)).locator("dd")


def test_parties_show_the_real_call(network, sent, browser, dashboard):
    with checked_page(browser, dashboard.url) as page:
        expect(page.locator(".keys code")).to_have_text([node["tm_key"] for node in network.reported().values()])
        expect(row(page, sent.call).locator(".state")).to_have_text(["private"])
        expect(row(page, sent.call).locator("code")).to_have_text("set")
        expect(row(page, sent.failed).locator(".state")).to_have_text(["private", "failed"])

        row(page, sent.call).locator(f"a[title='{sent.contract}']").click()
        expect(page.locator("h1")).to_contain_text("Contract")
        expect(fact(page, "Private to")).to_have_text("node1, node2")
        expect(page.locator(".transactions tr")).to_have_count(3)

        page.locator(f"a[title='{sent.failed}']").click()
        expect(fact(page, "Outcome")).to_have_text(f"failed {sent.reason}")
        expect(fact(page, "Gas")).to_contain_text("of 500,000")
        fact(page, "Block").get_by_role("link").click()
        expect(row(page, sent.failed).locator(".state")).to_have_text(["private", "failed"])


def test_non_party_shows_no_result(network, sent, browser):
    with Dashboard("--rpc", network.reported()["node3"]["rpc_url"]) as one, checked_page(browser, one.url) as page:
        expect(row(page, sent.failed).locator(".state")).to_have_text(["private"])
        expect(row(page, sent.failed)).to_contain_text("unknown")
        visit(page, f"{one.url}#/transaction/{sent.failed}")
        expect(fact(page, "Outcome")).to_have_text("private Only its parties know the call and its result.")
        expect(fact(page, "Gas")).to_have_count(0)


def test_tables_fit_the_window(sent, browser, dashboard):
    overflowing = "all => all.filter(each => each.scrollWidth > each.clientWidth).map(each => each.ariaLabel)"
    with checked_page(browser, dashboard.url) as page:
        expect(row(page, sent.call)).to_be_visible()
        for width in (800, 1024, 1100, 1200, 1300, 1440):
            page.set_viewport_size({"width": width, "height": 900})
            assert page.locator(".scroll").evaluate_all(overflowing) == [], width
