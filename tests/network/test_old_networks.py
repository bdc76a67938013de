"""Networks that earlier releases created keep running."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from support.earlier import FACTS, PASSPHRASE, kept, only_copy, unpack
from support.goquorum import GOQUORUM, needs_goquorum
from support.networks import RunningNetwork, destroy, eventually, quorumkit

pytestmark = pytest.mark.network


@pytest.fixture(
    params=[
        "clique",
        "bft",
        "bft.backup",
        "replaced",
        "generated",
        "exchanged",
        pytest.param("qbft", marks=needs_goquorum),
        pytest.param("raft", marks=needs_goquorum),
    ]
)
def network(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[RunningNetwork]:
    name, _, is_backup = request.param.partition(".")
    request.getfixturevalue("bft" if name == "bft" else "geth")
    with only_copy(name):
        if is_backup:
            path = tmp_path / name
            restored = quorumkit("restore", kept(request.param), path, env={"QUORUMKIT_PASSPHRASE": PASSPHRASE})
            assert restored.code == 0, restored.err
        else:
            path = unpack(name, tmp_path)
        if GOQUORUM:
            (path / "client").symlink_to(GOQUORUM)
        yield RunningNetwork(path)
        destroy(path)


def test_old_network_continues_with_the_same_keys_and_chain(network: RunningNetwork) -> None:
    facts = FACTS[network.path.name]
    keys = network.keys()
    answer = network.run("up", "--verify", "--json").json
    assert answer["verify"]["ok"] is True
    reported = {node["name"]: node for node in answer["nodes"]}
    assert reported.keys() == facts["nodes"].keys()
    for number, (name, then) in enumerate(facts["nodes"].items(), start=1):
        same = then.keys() - {"enode", "rpc_url"}
        assert {field: reported[name][field] for field in same} == {field: then[field] for field in same}
        assert reported[name]["enode"].partition("@")[0] == then["enode"].partition("@")[0]
        assert network.block_hash(number, 0) == facts["genesis_hash"]
        assert network.block_hash(number, facts["block"]) == facts["block_hash"]
        assert int(network.ask(number, "eth_getStorageAt", facts["contract"], "0x0", "latest"), 16) == 42
    assert network.height() > facts["block"]
    if network.path.name == "clique":
        least = {"from": reported["node1"]["account"], "to": reported["node2"]["account"], "gasPrice": "0x1"}
        paid = network.ask(1, "eth_sendTransaction", least)
        eventually(lambda: network.ask(2, "eth_getTransactionReceipt", paid), "1 wei for each gas is enough")
    assert network.keys() == keys
