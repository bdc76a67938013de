"""The README's commands, with the default consensus."""

from __future__ import annotations

import contextlib
import json
import shutil
import subprocess
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import psutil
import pytest

from quorumkit.errors import RpcError
from quorumkit.faults.linux import shift_clock
from quorumkit.platforms.addons import prometheus_config, shared_file
from support.networks import RunningNetwork, brought_up, eventually, processes_of, quorumkit
from support.ports import free_ports
from support.private_requests import nothing_private_is_published

pytestmark = pytest.mark.network

NAMES = [f"node{number}" for number in range(1, 6)]


@pytest.mark.smoke
def test_five_nodes_start_verify_stop_and_continue(default_network: RunningNetwork) -> None:
    network = default_network
    answer = network.run("up", "-n", "5", "--verify", "--json").json
    assert answer["verify"]["ok"] is True
    assert answer["verify"]["reads"] == dict.fromkeys(NAMES, 42)
    statuses = network.status()
    assert [(node["role"], node["state"], node["peers"]) for node in statuses.values()] == [
        ("validator", "running", 4)
    ] * 5
    assert network.on_node("logs node2", "--lines", "1").out
    assert network.on_node("console node4", "--exec", "storage.last().get()").out.split() == ["42"]

    known = network.verify()
    assert network.down() is True
    assert processes_of(network.path) == []
    for number in range(1, 6):  # CometBFT still has every block, except on node5
        shutil.rmtree(network.node(number) / "data/geth/chaindata")
    shutil.rmtree(network.node(5) / "cometbft/data")
    network.up()
    eventually(lambda: network.height() > known["block"], "a new block")
    assert {network.block_hash(number, known["block"]) for number in range(1, 6)} == {known["block_hash"]}
    assert network.verify()["reads"] == dict.fromkeys(NAMES, 42)

    # As if all clocks had been an hour fast, and were set right. A node restarts if that happens during a commit.
    # `fault clock` would then set its clock back a second time.
    for pid in [pid for node in network.reported().values() for pid in node["processes"].values()]:
        shift_clock(pid, -3600)

    def lowest_block() -> int:
        return min(node["block"] or 0 for node in network.reported().values())

    height = network.height()
    eventually(lambda: lowest_block() > height + 3, "blocks while the chain's time is ahead of all clocks", timeout=60)


@pytest.fixture(scope="module")
def observed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningNetwork]:
    """Four validators and an observer. No test changes it."""
    with brought_up(
        tmp_path_factory.mktemp("observed") / "mynet", "-n", "4", "--observers", "1", "--verify"
    ) as network:
        yield network


def test_observer_follows(observed: RunningNetwork) -> None:
    statuses = observed.status()
    assert [node["role"] for node in statuses.values()] == ["validator"] * 4 + ["observer"]
    assert statuses["node5"]["peers"] == 4
    assert observed.verify()["reads"]["node5"] == 42


def test_nodes_keep_the_state_of_every_block(observed: RunningNetwork) -> None:
    for number in (1, 5):
        kept = observed.ask(number, "eth_capabilities")["state"]
        assert kept == {"disabled": False, "oldestBlock": "0x0"}, "without a number of blocks after which it goes"


def test_whole_load_is_in_final_blocks(observed: RunningNetwork, tmp_path: Path) -> None:
    page = tmp_path / "load.html"
    report = observed.run(
        "load", "--burst", "300", "--kind", "erc20", "--accounts", "20", "--html", page, "--json"
    ).json
    assert report["lost"] == {}
    assert report["counts"]["finalized"] == 300
    assert "In blocks so far" in page.read_text(encoding="utf-8")


def test_nothing_private_is_published(observed: RunningNetwork) -> None:
    nothing_private_is_published(observed)


@pytest.mark.parametrize(
    "price", [{}, {"gasPrice": "0x0"}, {"maxFeePerGas": "0x0", "maxPriorityFeePerGas": "0x0"}], ids=str
)
def test_node_accepts_the_gas_price_it_suggests(observed: RunningNetwork, price: dict[str, str]) -> None:
    assert observed.ask_http(1, "eth_gasPrice") == "0x0"
    account = observed.ask_http(1, "eth_accounts")[0]
    transaction = {"from": account, "to": account, **price}
    assert observed.ask_http(1, "eth_createAccessList", transaction)["accessList"] == []
    assert int(observed.ask_http(1, "eth_fillTransaction", transaction)["tx"]["maxFeePerGas"], 16) == 0
    sent = observed.ask_http(1, "eth_sendTransaction", transaction)
    receipt = eventually(lambda: observed.ask(1, "eth_getTransactionReceipt", sent), "its block")
    assert int(receipt["effectiveGasPrice"], 16) == 0
    if price:
        nonce = observed.ask_http(1, "eth_getTransactionCount", account, "pending")
        signed = observed.ask_http(1, "eth_signTransaction", transaction | {"gas": "0x5208", "nonce": nonce})
        assert price.items() <= signed["tx"].items()
        assert observed.ask_http(1, "eth_sendRawTransaction", signed["raw"]) == signed["tx"]["hash"]


def test_all_nodes_export_the_same_state(observed: RunningNetwork, tmp_path: Path) -> None:
    """The state uses the path scheme, and includes the contracts that every block changes."""
    height = observed.height()
    for name in ("node1", "node5"):
        report = observed.on_node(
            f"export state --node {name}", "--height", str(height), "--to", tmp_path / name, "--json"
        )
        assert report.json["state_root"] == observed.ask(1, "eth_getBlockByNumber", hex(height), False)["stateRoot"]
    assert quorumkit("diff", tmp_path / "node1", tmp_path / "node5", "--all").code == 0


def expressions() -> list[str]:
    """Returns the Grafana dashboard's queries, with variables filled in."""
    panels = json.loads(shared_file("dashboard.json"))["panels"]
    asked = [target["expr"] for panel in panels for target in panel["targets"]]
    return [each.replace("$network", "mynet").replace("$__rate_interval", "5s") for each in asked]


@pytest.mark.skipif(shutil.which("prometheus") is None, reason="needs prometheus (Debian's package)")
def test_prometheus_scrapes_the_nodes_and_no_alert_fires(observed: RunningNetwork, tmp_path: Path) -> None:
    report = json.loads((observed.path / ".state/supervisor.json").read_text())
    config = prometheus_config([f"127.0.0.1:{report['health_port']}"], "rules.yaml")
    config["global"] = {"scrape_interval": "1s", "evaluation_interval": "1s"}
    (tmp_path / "prometheus.yml").write_text(json.dumps(config))
    (tmp_path / "rules.yaml").write_bytes(shared_file("rules.yaml"))
    (port,) = free_ports(1)
    url = f"http://127.0.0.1:{port}/api/v1"
    command = ["prometheus", "--config.file=prometheus.yml", f"--web.listen-address=127.0.0.1:{port}"]

    def ask(path: str) -> Any:
        with contextlib.suppress(OSError), urllib.request.urlopen(f"{url}/{path}", timeout=10) as answer:
            return json.load(answer)["data"]
        return None

    def heights() -> dict[str, int]:
        found = ask("query?query=quorumkit_block_number")
        return {each["metric"]["node"]: int(each["value"][1]) for each in found["result"]} if found else {}

    with (tmp_path / "log").open("wb") as log:
        process = subprocess.Popen(command, cwd=tmp_path, stdout=log, stderr=log)
    try:
        first = eventually(heights, "all nodes' heights in Prometheus")
        assert sorted(first) == NAMES
        eventually(lambda: heights()["node5"] > first["node5"], "a later one")

        def unanswered() -> list[str]:
            answers = {each: ask(f"query?{urlencode({'query': each})}") for each in expressions()}
            # Nobody may have missed a turn.
            return [each for each, found in answers.items() if not (found and found["result"]) and "missed" not in each]

        eventually(lambda: not unanswered(), "a value for every curve of the dashboard")

        def evaluated() -> list[dict[str, Any]]:
            rules = [rule for group in (ask("rules") or {"groups": []})["groups"] for rule in group["rules"]]
            return rules if rules and all(rule["health"] != "unknown" for rule in rules) else []

        rules = eventually(evaluated, "all alerts are evaluated")
        assert {
            (rule["name"], rule["health"], rule.get("lastError")) for rule in rules if rule["health"] != "ok"
        } == set()
        assert [rule["name"] for rule in rules if rule["state"] == "firing"] == []
    finally:
        process.terminate()
        process.wait(30)


@pytest.mark.parametrize("is_killed_again", [False, True], ids=["once", "again during its replay"])
def test_killed_node_answers_only_from_its_last_block_on(observed: RunningNetwork, is_killed_again: bool) -> None:
    """The last test here: it starts the observer again."""
    before, height = observed.status()["node5"], int(observed.ask_http(5, "eth_blockNumber"), 16)
    psutil.Process(before["pid"]).kill()

    def answer(ask: Callable[[int, str], str] = observed.ask_http) -> str | None:
        with contextlib.suppress(RpcError):
            return ask(5, "eth_blockNumber")
        return None

    eventually(lambda: answer() is None, "its end", pause=0)
    if is_killed_again:
        eventually(lambda: answer(observed.ask), "an answer on its socket, which opens before the replay")
        geth = psutil.Process(observed.reported()["node5"]["pid"])
        eventually(lambda: int(answer(observed.ask) or "0x0", 16), "a replayed block", pause=0)
        geth.kill()
        eventually(lambda: answer(observed.ask) is None, "its second end", pause=0)
    assert int(eventually(answer, "its first answer", pause=0.01), 16) >= height
    eventually(lambda: observed.status()["node5"]["state"] == "running", "the observer is back")
