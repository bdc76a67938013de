"""A validator's pod that lost its claim, and pods that join after its replacement."""

from __future__ import annotations

import pytest

from support.cluster import Release, eventually

pytestmark = pytest.mark.slow

PARTLY = 3
"""The exit code of `node replace` while more signatures are needed, or the old identity still has its seat."""


def test_new_pods_join_after_a_replacement(release: Release) -> None:
    release.install("--set", "replicaCount=3")
    before = release.whole(3)
    release.kubectl("delete", "pvc", "data-mynet-1", "--wait=false")
    release.delete_pods(1)
    eventually(lambda: (node := release.node(1)) and node["state"] == "exchanging", "node2 waits for its admission")
    for index in (0, 2):  # more than half of the validators
        release.kubectl("exec", f"mynet-{index}", "--", "quorumkit", "node", "replace", "node2", code=PARTLY)
    replaced = release.whole(3)
    assert replaced[1]["enode"].partition("@")[0] != before[1]["enode"].partition("@")[0]
    assert [node["role"] for node in replaced] == ["validator", "observer", "validator"]
    # Each new pod gets the genesis from nodes of which one has been replaced since.
    for ordinal in (4, 5):
        release.install("--set", f"replicaCount={ordinal}")
        eventually(lambda index=ordinal - 1: is_complete(release, index), f"node{ordinal} runs")  # type: ignore[misc]
        node = release.node(ordinal - 1)
        assert node and node["role"] == "observer"
        number = release.grows_beyond(ordinal - 1, node["block"])
        assert release.block_hash(ordinal - 1, number) == release.block_hash(0, number)


def is_complete(release: Release, index: int) -> bool:
    """Returns whether a node stays in sync with all its peers. Late nodes peer with the first three."""
    node = release.node(index)
    return bool(node and node["state"] == "running" and node["peers"] == node["expected_peers"] == 3)
