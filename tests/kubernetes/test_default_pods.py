"""The chart's network on the consensus that is the default: no value names one."""

from __future__ import annotations

import json

from support.cluster import Release, eventually


def test_four_nodes_are_verified_by_helm_test_and_go_on(release: Release, default_tag: str) -> None:
    release.install(
        "--set", f"image.tag={default_tag},network.consensus.kind=,replicaCount=4,dashboardPod.enabled=true"
    )
    assert "verified" in release.test()
    nodes = release.whole(4)
    assert {node["role"] for node in nodes} == {"validator"}
    the_dashboard_shows_them(release)
    known = nodes[0]["block"]
    known_hash = release.block_hash(0, known)
    release.delete_pods(1)
    after = release.whole(4)
    assert [node["account"] for node in after] == [node["account"] for node in nodes]
    release.grows_beyond(1, known)
    assert release.block_hash(1, known) == known_hash


def the_dashboard_shows_them(release: Release) -> None:
    """To its own pod, which is where `kubectl port-forward` leads."""
    ask = "busybox timeout 5 wget -q -O - http://127.0.0.1:4545/live"

    def shown() -> bool:
        told = release.kubectl("exec", "deployment/mynet-dashboard", "--", "sh", "-c", ask, code=None).splitlines()
        state = next((json.loads(line[6:]) for line in told if line.startswith('data: {"network"')), None)
        return state is not None and [node["state"] for node in state["nodes"]] == ["running"] * 4

    eventually(shown, "four nodes on the dashboard")
