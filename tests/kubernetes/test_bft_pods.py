"""A `bft` network with private transactions as pods. The tests share one release."""

from __future__ import annotations

import json

import pytest

from support.cluster import Release, eventually

VALUES = {
    "replicaCount": 4,
    "network": {"privateTransactions": True},
    "spec": {"transaction_manager": {"always_for": ["node4"]}},
    "dashboardPod": {"enabled": True},
}


@pytest.fixture(scope="module", autouse=True)
def installed(release: Release, default_tag: str) -> None:
    values = [f"--set-json={name}={json.dumps(value)}" for name, value in VALUES.items()]
    release.install("--set", f"image.tag={default_tag},network.consensus.kind=bft", *values)


def test_helm_test_verifies_a_private_contract(release: Release) -> None:
    assert "a private contract reads 42" in release.test()
    assert {node["role"] for node in release.whole(4)} == {"validator"}


def test_spec_value_reaches_the_nodes(release: Release) -> None:
    release.whole(4)
    first, last = (json.loads(release.kubectl("exec", f"mynet-{i}", "--", "cat", "/node/node.json")) for i in (0, 3))
    assert first["tm"]["always_for"] == [last["node"]["identity"]["tm_key"]]


def test_node_service_leads_to_its_node(release: Release) -> None:
    request = json.dumps({"jsonrpc": "2.0", "id": 1, "method": "eth_accounts", "params": []})
    post = ["exec", "mynet-0", "--", "wget", "-qO-", "--header=Content-Type: application/json", "--post-data", request]
    for index, node in enumerate(release.whole(4)):
        url = f"http://mynet-{index}-rpc.{release.namespace}.svc:8545"
        answer = eventually(lambda url=url: release.kubectl(*post, url, code=None), f"{url} answers")
        assert json.loads(answer)["result"] == [node["account"].lower()]


def test_dashboard_shows_all_nodes(release: Release) -> None:
    """Asks inside the dashboard's pod, which is where `kubectl port-forward` leads."""
    ask = "busybox timeout 5 wget -q -O - http://127.0.0.1:4545/live"

    def is_shown() -> bool:
        lines = release.kubectl("exec", "deployment/mynet-dashboard", "--", "sh", "-c", ask, code=None).splitlines()
        state = next((json.loads(line[6:]) for line in lines if line.startswith('data: {"network"')), None)
        return state is not None and [node["state"] for node in state["nodes"]] == ["running"] * 4

    eventually(is_shown, "four nodes on the dashboard")


def test_pods_with_new_addresses_rejoin(release: Release) -> None:
    nodes = release.whole(4)
    known = min(node["block"] for node in nodes)
    known_hash = release.block_hash(0, known)
    addresses = {name: pod["status"]["podIP"] for name, pod in release.pods().items()}
    release.delete_pods(0, 1)
    after = release.whole(4)
    moved = {name for name, pod in release.pods().items() if pod["status"]["podIP"] != addresses[name]}
    assert moved == {"mynet-0", "mynet-1"}
    assert [node["account"] for node in after] == [node["account"] for node in nodes]
    highest = max(node["block"] for node in after)
    for index in range(4):
        release.grows_beyond(index, highest + 1)
        assert release.block_hash(index, known) == known_hash
