"""Load tests: sending, finding transactions in blocks, losses and reports."""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import AsyncGenerator, Callable
from dataclasses import replace
from pathlib import Path
from typing import Any, cast

import pytest

from quorumkit.cli.main import run
from quorumkit.errors import NodeError, NotRunningError, UsageError
from quorumkit.ethereum.accounts import AccountKey
from quorumkit.ethereum.contracts import storage_contract
from quorumkit.ethereum.rpc import HttpRpc, Rpc
from quorumkit.loadtest.report import Generator, Names, build_report, compared, page_of, report_of
from quorumkit.loadtest.run import LoadTestResult, apply_load
from quorumkit.loadtest.send import AHEAD, Blocks, Load, Senders, Sending, SentTransaction
from quorumkit.model.network import Network
from quorumkit.model.spec_file import parse_spec
from quorumkit.util.reporting import silent
from quorumkit.util.tasks import background_tasks
from support.fake_chain import PERIOD, FakeChain
from support.fake_platform import FakePlatform
from support.samples import planned, spec_of

pytestmark = [pytest.mark.costly, pytest.mark.virtual_time]


class OneHeadNode:
    """A node that reports one head and then nothing."""

    async def __aenter__(self) -> OneHeadNode:
        return self

    async def __aexit__(self, *_: object) -> None: ...

    async def heads(self) -> AsyncGenerator[int]:
        yield 7
        await asyncio.Event().wait()


@pytest.fixture
def network() -> Network:
    return planned(spec_of(3))


def run_load(
    network: Network,
    chain: FakeChain,
    load: Load,
    *,
    stop_after: int | None = None,
    before: Callable[[], None] = lambda: None,
) -> LoadTestResult:
    """Runs the load and returns its result.

    Calls `before` once the senders are known, and stops after `stop_after` transactions.
    """

    async def loaded() -> LoadTestResult:
        names = [node.name for node in network.nodes]
        async with chain.serving(names) as urls:
            platform = FakePlatform(network, running=True)
            platform.clients = {name: lambda name=name: HttpRpc(urls[name], where=name) for name in names}  # type: ignore[misc]
            stop = asyncio.Event()

            def progress(text: str, done: int | None = None, total: int | None = None) -> None:
                if text.startswith("signing") and "first" not in text:
                    before()
                if stop_after and "first" not in text and (done or 0) >= stop_after:
                    stop.set()

            return await apply_load(platform.open(), load, progress, stop)

    return asyncio.run(loaded())


def test_whole_burst_is_found_in_final_blocks(network: Network) -> None:
    chain = FakeChain()
    done = run_load(network, chain, Load(rate=None, burst=300, accounts=20))
    report = done.report
    assert (report.counts.sent, report.counts.accepted, report.counts.included, report.counts.finalized) == (300,) * 4
    assert report.nothing_lost
    assert not report.interrupted
    assert {name: node.included for name, node in report.nodes.items()} == {"node1": 105, "node2": 105, "node3": 90}
    in_blocks = {hash_ for block in chain.blocks for hash_ in block["transactions"]}
    assert {transaction.hash for transaction in done.transactions} <= in_blocks


def test_load_goes_to_the_named_nodes(network: Network) -> None:
    chain = FakeChain(finality=False)
    report = run_load(network, chain, Load(rate=None, burst=40, accounts=10, to=("node2",))).report
    assert set(chain.taken) == {"node2"}
    assert report.counts.finalized is None
    assert report.finality is None
    with pytest.raises(UsageError, match="no node 'node9'"):
        run_load(network, chain, Load(to=("node9",)))


def test_latency_counts_from_when_a_transaction_was_due(network: Network) -> None:
    """Transactions that slow nodes held up count as late."""
    chain = FakeChain()

    def slow() -> None:
        chain.delay = 0.4

    report = run_load(network, chain, Load(rate=100.0, seconds=0.8, accounts=4), before=slow).report
    assert report.counts.included == 80
    assert report.inclusion is not None
    assert report.inclusion.max > 0.4 + PERIOD


@pytest.mark.parametrize("refusal", ["txpool is full", "geth does not answer: EOF"])
def test_temporary_refusal_is_retried_in_order(network: Network, refusal: str) -> None:
    chain = FakeChain()
    chain.judge = lambda node, count: refusal if 25 <= count < 40 else None
    report = run_load(network, chain, Load(rate=None, burst=60, accounts=6)).report
    assert report.counts.included == 60


def test_losses_are_reported_by_reason(network: Network) -> None:
    chain = FakeChain()
    chain.drops = lambda count: count == 6  # the first transaction after those that set up the six accounts
    report = run_load(network, chain, Load(rate=None, burst=60, accounts=6, timeout=2)).report
    assert sum(report.lost.values()) == 1
    (reason,) = report.lost
    assert re.fullmatch(r"accepted by node\d, and dropped", reason)
    chain = FakeChain()
    chain.judge = lambda node, count: "intrinsic gas too low" if count == 6 else None
    report = run_load(network, chain, Load(rate=None, burst=12, accounts=6, timeout=2)).report
    assert report.lost["intrinsic gas too low"] == 1


def test_load_does_not_wait_for_a_dropped_transaction(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorumkit.loadtest.run._ASK_AFTER", 0.05)
    chain = FakeChain()
    chain.drops, chain.drop_reason = lambda count: count == 2, "its role was revoked"
    report = run_load(network, chain, Load(rate=None, burst=6, accounts=2, to=("node1",), timeout=600)).report
    assert report.lost == {"accepted by node1, and dropped: its role was revoked": 1}


def test_load_that_is_stopped_reports_what_was_sent(network: Network) -> None:
    report = run_load(network, FakeChain(), Load(rate=100.0, seconds=60.0, accounts=4), stop_after=20).report
    assert report.interrupted
    assert 20 <= report.counts.sent < 1000
    assert report.counts.included == report.counts.sent


def private_network(validators: int = 3, engine: str = "goquorum") -> Network:
    """Returns a network whose transaction manager keys are the nodes' names."""
    nodes = {"validators": validators}
    fields = {"name": "bank", "nodes": nodes, "engine": {"kind": engine}, "transaction_manager": {}}
    network = planned(parse_spec(fields))
    named = [replace(node, identity=replace(node.identity, tm_key=f"key of {node.name}")) for node in network.nodes]
    return replace(network, nodes=tuple(named))


@pytest.mark.parametrize(("engine", "marker"), [("goquorum", None), ("geth", f"0x{0x7A:040x}")])
def test_private_calls_are_shared_by_two_nodes_each(engine: str, marker: str | None) -> None:
    network = private_network(engine=engine)
    chain = FakeChain()
    chain.marker = marker
    report = run_load(network, chain, Load(kind="private", rate=None, burst=120, accounts=6)).report
    assert (report.kind, report.counts.included, report.lost) == ("private", 120, {})
    made, called = chain.shared[:6], chain.shared[6:]
    shared_by = {(node, *parties) for node, parties, *_ in called}
    assert shared_by == {("node1", "key of node2"), ("node2", "key of node3"), ("node3", "key of node1")}
    assert all(to == "" for _, _, to, _ in made)
    assert len({to for _, _, to, _ in called}) == 6  # a contract for each account
    assert {data for *_, data in called} == {storage_contract().set_data(n) for n in range(1, 121)}


def test_delivery_of_payloads_counts_towards_the_latency() -> None:
    chain = FakeChain()
    chain.marker, chain.delay = f"0x{0x7A:040x}", 0.2  # for the payloads, and again for the markers
    sent = run_load(private_network(engine="geth"), chain, Load(kind="private", rate=None, burst=3)).transactions
    assert [one.accepted - one.due >= 0.4 for one in sent] == [True] * 3


def test_private_calls_wait_for_a_party_that_restarts(monkeypatch: pytest.MonkeyPatch) -> None:
    chain = FakeChain()
    store = chain._store
    refusals = ["0x2", "0x2", "0x4"]

    def refuse_some(node: str, **fields: Any) -> str:
        if fields["nonce"] in refusals:
            refusals.remove(fields["nonce"])
            raise ValueError("a party is away")
        return store(node, **fields)

    monkeypatch.setattr(chain, "_store", refuse_some)
    report = run_load(private_network(), chain, Load(kind="private", rate=None, burst=5, accounts=1)).report
    assert (report.counts.included, report.lost, refusals) == (5, {}, [])
    assert [data for *_, data in chain.shared[1:]] == [storage_contract().set_data(n) for n in range(1, 6)]


@pytest.mark.parametrize("failing", ["eth_fillTransaction", "eth_sendRawPrivateTransaction"])
def test_private_calls_wait_for_their_own_node(failing: str) -> None:
    chain = FakeChain()
    failures = iter([False, True, True])  # after the contract's creation
    chain.fails = lambda node, method: method == failing and next(failures, False)
    report = run_load(private_network(), chain, Load(kind="private", rate=None, burst=5, accounts=1)).report
    assert (report.counts.included, set(chain.taken), list(failures)) == (5, {"node1"}, [])


def test_refused_payload_blocks_only_the_later_calls_of_its_account(monkeypatch: pytest.MonkeyPatch) -> None:
    chain = FakeChain()
    store = chain._store

    def refuse_one(node: str, **fields: Any) -> str:
        if (node, fields["nonce"]) == ("node1", "0x3"):
            raise ValueError("a party is away")
        return store(node, **fields)

    monkeypatch.setattr(chain, "_store", refuse_one)
    load = Load(kind="private", rate=None, burst=10, accounts=2, timeout=2)
    report = run_load(private_network(), chain, load).report
    assert (report.counts.sent, report.counts.included) == (10, 7)
    assert {reason.startswith("blocked"): count for reason, count in report.lost.items()} == {False: 1, True: 2}
    assert all("a party is away" in reason for reason in report.lost)


@pytest.mark.parametrize(
    ("refusal", "timeout"),
    [("txpool is full of transactions that wait for an earlier nonce", 600), ("pool is full", 0.5)],
)
def test_blocked_account_is_given_up_once(
    network: Network, monkeypatch: pytest.MonkeyPatch, refusal: str, timeout: float
) -> None:
    monkeypatch.setattr("quorumkit.loadtest.send._GAP_TIMEOUT", 0.1)
    monkeypatch.setattr("quorumkit.loadtest.send._BATCH", 1)
    chain, asked = FakeChain(), []

    def refuse() -> None:
        chain.judge = lambda node, number: asked.append(number) or refusal

    report = run_load(network, chain, Load(rate=None, burst=50, accounts=1, timeout=timeout), before=refuse).report
    assert {reason.startswith("blocked"): count for reason, count in report.lost.items()} == {False: 1, True: 49}
    assert len(asked) < 10


def test_manager_that_refuses_payloads_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: Any, **__: Any) -> str:
        raise ValueError("the key is not known")

    chain = FakeChain()
    monkeypatch.setattr(chain, "_store", refuse)
    with pytest.raises(NodeError, match=r"its transaction manager takes no payload: .*the key is not known"):
        run_load(private_network(), chain, Load(kind="private", rate=None, burst=5))


def test_private_load_needs_private_transactions(network: Network) -> None:
    with pytest.raises(UsageError, match="--kind private: bank has no private transactions") as caught:
        run_load(network, FakeChain(), Load(kind="private"))
    assert caught.value.hint == "create a network with --private; here --kind storage does the same in public"
    with pytest.raises(UsageError, match="private transactions need two nodes"):
        run_load(private_network(1), FakeChain(), Load(kind="private"))


async def test_load_stops_while_connections_wait_for_work(closed_port: int) -> None:
    """All transactions use one account and thus one connection, and exceed the number signed in advance."""
    work = (SentTransaction(f"0x{nonce:x}", "0x", 0, nonce, due=1e6) for nonce in range(2 * AHEAD))

    sending = Sending({"node1": HttpRpc(f"http://127.0.0.1:{closed_port}", where="node1")}, work)
    await sending.sign_ahead()
    running = asyncio.create_task(sending.run(1.0))
    for _ in range(10):  # each connection has begun
        await asyncio.sleep(0)
    sending.stopping.set()
    await asyncio.wait_for(running, 5)


async def test_blocks_are_followed_on_another_node_if_one_is_down() -> None:
    async def does_not_run() -> Rpc:
        raise NotRunningError("node1: not running")

    async def runs() -> Rpc:
        return cast("Rpc", OneHeadNode())

    blocks = Blocks([does_not_run, runs], {}, lambda: 0.0, finality=False)
    async with background_tasks(blocks.follow()):
        await blocks.ready(5)


async def test_block_finalised_before_it_was_seen_counts_as_final() -> None:
    class Ahead(OneHeadNode):
        """Always has a newer final block than the head that it reported."""

        async def heads(self) -> AsyncGenerator[int]:
            for number in (1, 2, 3, 4):
                self.newest = number + 1
                yield number
            await asyncio.Event().wait()

        async def call(self, method: str, *params: Any, timeout: float = 0) -> Any:
            number = self.newest if params[0] == "finalized" else int(params[0], 16)
            return {
                "number": hex(number),
                "hash": str(number),
                "parentHash": str(number - 1),
                "transactions": [str(number)],
            }

    sent = {str(number): SentTransaction(str(number), "0x", 0, number, due=0.0) for number in (2, 3, 4)}

    async def ahead() -> Rpc:
        return cast("Rpc", Ahead())

    blocks = Blocks([ahead], sent, lambda: 1.0, finality=True)
    async with background_tasks(blocks.follow()), asyncio.timeout(5):
        while sent["4"].final is None:
            blocks.changed.clear()
            await blocks.changed.wait()
    assert [one.final for one in sent.values()] == [1.0] * 3


def test_nothing_is_sent_to_another_network(network: Network) -> None:
    chain = FakeChain(chain_id=1)
    with pytest.raises(NodeError, match="another network answers at"):
        run_load(network, chain, Load(rate=None, burst=5))
    assert not chain.taken


async def test_nothing_is_sent_to_a_stopped_network(network: Network) -> None:
    with pytest.raises(NotRunningError) as caught:
        await apply_load(FakePlatform(network).open(), Load(), silent)
    assert caught.value.hint == "start it: quorumkit up"


def test_failed_account_setup_is_reported(network: Network) -> None:
    chain = FakeChain()
    chain.judge = lambda node, count: "intrinsic gas too low"
    with pytest.raises(NodeError, match=r"could not be prepared: intrinsic gas too low: 5"):
        run_load(network, chain, Load(rate=None, burst=5))


def test_node_without_the_funding_block_is_retried(network: Network) -> None:
    chain = FakeChain()
    chain.judge = lambda node, count: "insufficient funds for gas * price + value" if count < 3 else None
    assert run_load(network, chain, Load(rate=None, burst=5)).report.counts.included == 5


@pytest.mark.parametrize("kind", ["storage", "erc20"])
def test_calls_go_to_the_contract_that_the_first_account_made(kind: Any) -> None:
    senders = Senders(1337, 0, [AccountKey.fresh() for _ in range(3)], [1, 1, 1])
    ones = list(senders.work(Load(kind=kind, rate=None, burst=7), b"\7" * 20))
    assert [one.nonce for one in ones] == [1, 1, 1, 2, 2, 2, 3]
    assert all((b"\7" * 20).hex() in one.raw for one in ones)


def a_report(**more: Any) -> Any:
    sent = [
        SentTransaction(f"0x{n}", "", 0, n, n / 10, "node1", n / 10, n / 10, n / 10 + 1, n / 10 + 1) for n in range(40)
    ]
    load = Load(rate=10.0, seconds=4.0)
    names = Names("bank", "geth 1", "bft")
    return build_report(names, load, sent, {}, Generator(0.1, 0.0), finality=True, interrupted=False, **more)


def test_report_round_trips(tmp_path: Path) -> None:
    report = a_report()
    assert report_of(json.dumps(report.to_json()).encode()) == report
    assert report.inclusion.p50 == 1.0
    assert [row.ratio for row in compared(report, report) if row.ratio is not None] == [1.0] * 10
    with pytest.raises(ValueError, match="Invalid JSON"):
        report_of(b"nothing")


def test_html_report_is_self_contained() -> None:
    page = page_of(a_report())
    assert page.count("<polyline") == 4
    assert "http" not in page
    assert "<script" not in page


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        (["--burst", "5", "--rate", "3"], "--burst cannot be combined with --rate"),
        (["--html", "reports/load.html"], "there is no such directory"),
        (["--compare", "a.json", "a.json"], "a.json: not a load report"),
    ],
)
def test_command_refuses_invalid_options(
    options: list[str],
    expected: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("a.json").write_text("{}", encoding="utf-8")
    assert run(["load", *options]) != 0
    assert expected in capsys.readouterr().err


def test_command_compares_reports(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    path = tmp_path / "a.json"
    path.write_text(json.dumps(a_report().to_json()), encoding="utf-8")
    assert run(["load", "--compare", str(path), str(path)]) == 0
    assert "1.00" in capsys.readouterr().out
    assert run(["load", "--compare", str(path), str(path), "--json"]) == 0
    assert json.loads(capsys.readouterr().out)[0]["ratio"] == 1.0


def test_command_shows_the_result(
    network: Network, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """It exits with 1 if transactions were lost."""
    given = []
    outcomes = [a_report(), replace(a_report(), lost={"accepted by node1, and dropped": 2}, interrupted=False)]

    async def applied(network: Any, load: Load, progress: Any, stop: Any, **more: Any) -> LoadTestResult:
        given.append(load)
        return LoadTestResult(outcomes[len(given) - 1], [])

    monkeypatch.setattr("quorumkit.loadtest.run.apply_load", applied)
    monkeypatch.setattr("quorumkit.operations.network.load_network", lambda directory: FakePlatform(network).open())
    page = tmp_path / "load.html"
    assert run(["load", "--rate", "10", "--seconds", "4", "--to", "node1, node2", "--html", str(page)]) == 0
    assert given == [Load(rate=10.0, seconds=4.0, to=("node1", "node2"))]
    assert "40 of 40 in final blocks after 4.9 s" in capsys.readouterr().out
    assert "<svg" in page.read_text(encoding="utf-8")
    assert run(["load"]) == 1
    assert "lost: 2: accepted by node1, and dropped" in capsys.readouterr().out
