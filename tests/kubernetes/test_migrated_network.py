"""A network that began with an exported state, and continues its block numbers, moves to pods and grows there."""

from __future__ import annotations

import json

import pytest

from support.consortium_migration import RAFT_EXPORTS
from support.networks import RunningNetwork, destroy, quorumkit

pytestmark = pytest.mark.slow


def test_migrated_network_moves_to_pods(image, new_namespace, tmp_path):
    timelock = json.loads((RAFT_EXPORTS / "contracts.json").read_text())["timelock"]
    network, backup = RunningNetwork(tmp_path / "moved"), tmp_path / "backup"
    secret = {"QUORUMKIT_PASSPHRASE": "a test"}
    try:
        network.up("-n", "1", "--exchange", "--alloc", RAFT_EXPORTS / "bank/public.state")
        stored = network.ask(1, "eth_getStorageAt", timelock, "0x0", "latest")
        assert quorumkit("backup", network.path, "--to", backup, env=secret).code == 0
        destroy(network.path)
        restored = quorumkit("restore", backup, network.path, "--runtime", "kubernetes", env=secret)
        assert restored.code == 0, restored.err
        with (network.path / "quorumkit.yaml").open("a") as spec:
            spec.write(f"kubernetes: {json.dumps({'namespace': new_namespace(), 'image': image, 'storage': '1Gi'})}\n")

        network.up()
        network.on_node("node add")

        code = f"eth.getStorageAt('{timelock}', 0)"
        assert json.loads(network.on_node("console", "node2", "--exec", code).out) == stored
        network.verify()
    finally:
        destroy(network.path)
