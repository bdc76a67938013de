"""A `bft` network with private transactions, API keys and TLS as pods. The tests share one release."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator

import pytest

from support import cells
from support.cluster import Release, command, eventually

VALUES = {
    "replicaCount": 4,
    "network": {"privateTransactions": True},
    "spec": {"transaction_manager": {"always_for": ["node4"]}},
    "rpc": {"apiKeys": True, "tls": {"existingSecret": "certificate"}},
    "dashboardPod": {"enabled": True},
}
ASK_ACCOUNTS = """
import json, ssl, sys, urllib.error, urllib.request
body = json.dumps({"jsonrpc": "2.0", "id": 1, "method": "eth_accounts", "params": []}).encode()
request = urllib.request.Request(sys.argv[1], body, {"Content-Type": "application/json"})
context = ssl.create_default_context(cafile="/etc/quorumkit-tls/tls.crt")
try:
    print(*json.load(urllib.request.urlopen(request, context=context))["result"])
except urllib.error.HTTPError as error:
    print(error.code)
"""


@pytest.fixture(scope="module")
def release(
    default_tag: str, new_namespace: Callable[[], str], tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Release]:
    made, folder = Release(new_namespace()), tmp_path_factory.mktemp("certificate")
    key, certificate = folder / "key", folder / "certificate"
    names = f"subjectAltName=DNS:*.{made.namespace}.svc"
    request = ["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=mynet", "-addext", names]
    command("openssl", *request, "-keyout", key, "-out", certificate)
    made.kubectl("create", "secret", "tls", "certificate", f"--key={key}", f"--cert={certificate}")
    values = [f"--set-json={name}={json.dumps(value)}" for name, value in VALUES.items()]
    made.install("--set", f"image.tag={default_tag},network.consensus.kind=bft", *values)
    yield made
    made.abandon()


def test_helm_test_verifies_a_private_contract(release: Release) -> None:
    assert "a private contract reads 42" in release.test()
    assert {node["role"] for node in release.whole(4)} == {"validator"}


def test_spec_value_reaches_the_nodes(release: Release) -> None:
    release.whole(4)
    first, last = (json.loads(release.kubectl("exec", f"mynet-{i}", "--", "cat", "/node/node.json")) for i in (0, 3))
    assert first["tm"]["always_for"] == [last["node"]["identity"]["tm_key"]]


def ask_accounts(release: Release, index: int, key: str = "") -> str:
    """Returns a node's accounts, or the HTTP status of its refusal. Asks from the first pod, through the Service."""
    url = f"https://mynet-{index}-rpc.{release.namespace}.svc:8545?key={key}"
    ask = ["exec", "mynet-0", "--", "python3", "-c", ASK_ACCOUNTS, url]
    return eventually(lambda: release.kubectl(*ask, code=None).strip(), f"node{index + 1} answers")


def test_node_service_leads_to_its_node_with_tls_and_its_key(release: Release) -> None:
    nodes = release.whole(4)
    for index in (1, 2):
        add = ["quorumkit", "api-key", "add", "app", "--rights", "read,sign", "--json"]
        key = json.loads(release.kubectl("exec", f"mynet-{index}", "--", *add))["key"]
        assert ask_accounts(release, index, key) == nodes[index]["account"].lower()
    assert ask_accounts(release, 1, key) == ask_accounts(release, 1) == "401"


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


def test_added_party_gets_a_contract_back_after_it_lost_its_stores(release: Release) -> None:
    release.whole(4)
    creation = {"data": cells.CREATION, "gas": cells.GAS, "privateFor": []}
    script = f"var fields = {json.dumps(creation)}; fields.from = eth.accounts[0]; eth.sendTransaction(fields)"
    receipt = f"(eth.getTransactionReceipt({release.console(0, script)}) || {{}}).contractAddress || ''"
    contract = eventually(lambda: json.loads(release.console(0, receipt)), "the receipt")

    def has_code(index: int) -> bool:
        ask = ["quorumkit", "console", "--exec", f"eth.getCode('{contract}').length > 2"]
        return release.kubectl("exec", f"mynet-{index}", "--", *ask, code=None).strip() == "true"

    assert not has_code(1)
    # Each pod approves for its own node. node4 is a party of every contract.
    proposed = release.kubectl("exec", "mynet-0", "--", "quorumkit", "private", "add-party", "node2", contract, code=3)
    approve = proposed.partition("each of their operators runs: ")[2].split()[:4]
    for index, code in ((3, 3), (1, 0)):
        release.kubectl("exec", f"mynet-{index}", "--", *approve, code=code)
    eventually(lambda: has_code(1), "the contract on the new party")

    release.kubectl("exec", "mynet-1", "--", "sh", "-c", "rm -r /node/data/private /node/tm/payloads.sqlite*")
    release.delete_pods(1)
    eventually(lambda: has_code(1), "the contract after the restart")
    assert not has_code(2)


@pytest.mark.slow
def test_validators_in_pods_vote_for_amsterdam(release: Release) -> None:
    release.whole(4)
    vote = ["quorumkit", "rules", "set", "--fork", "amsterdam", "--at", str(int(time.time()) + 70)]
    for index, code in ((0, 3), (1, 3), (2, 0)):
        release.kubectl("exec", f"mynet-{index}", "--", *vote, code=code)

    def has_forked() -> bool:
        return "fork: amsterdam" in release.kubectl("exec", "mynet-3", "--", "quorumkit", "rules", code=None)

    eventually(has_forked, "the fork on the validator that did not vote")
    release.whole(4)
    assert "a private contract reads 42" in release.test()
