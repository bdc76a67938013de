"""Pods continue a chain that has lost too many validators."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

import pytest

from support.cluster import IMAGE, Release, eventually
from support.networks import quorumkit
from support.recovery import check_recovery

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]


def test_survivors_continue_the_chain(default_tag: str, new_namespace: Callable[[], str], tmp_path: Path) -> None:
    path, release = tmp_path / "net", Release(new_namespace(), "net")
    cluster = {"namespace": release.namespace, "image": f"{IMAGE}:{default_tag}", "storage": "1Gi"}
    spec = {"name": "net", "runtime": "kubernetes", "nodes": {"validators": 3}, "kubernetes": cluster}
    path.mkdir()
    (path / "quorumkit.yaml").write_text(json.dumps(spec))

    def lose_claim() -> None:
        release.kubectl("delete", "pvc", "data-net-2", "--wait=false")
        release.delete_pods(2)
        eventually(lambda: (node := release.node(0)) and node["figures"].get("waits_for"), "the chain to stand still")
        inside = ("exec", "net-0", "--", "quorumkit", "recover")  # as an operator without a network directory
        release.kubectl(*inside, "plan", "--without", "node3", "--output", "/tmp/recovery.json")
        assert "on to node2" in release.kubectl(*inside, "sign", "/tmp/recovery.json", code=3)

    try:
        started = quorumkit("up", path, "--timeout", "240")
        assert started.code == 0, started.err
        check_recovery(path, lose_claim)
    finally:
        quorumkit("destroy", path, "--yes")
