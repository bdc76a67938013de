"""Pods continue a chain that has lost too many validators."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

import pytest

from support.cluster import IMAGE, Release
from support.networks import quorumkit
from support.recovery import check_recovery

pytestmark = pytest.mark.slow


def test_survivors_continue_the_chain(default_tag: str, new_namespace: Callable[[], str], tmp_path: Path) -> None:
    path, release = tmp_path / "net", Release(new_namespace(), "net")
    cluster = {"namespace": release.namespace, "image": f"{IMAGE}:{default_tag}", "storage": "1Gi"}
    spec = {"name": "net", "runtime": "kubernetes", "nodes": {"validators": 3}, "kubernetes": cluster}
    path.mkdir()
    (path / "quorumkit.yaml").write_text(json.dumps(spec))

    def lose_claim() -> None:
        release.kubectl("delete", "pvc", "data-net-2", "--wait=false")
        release.delete_pods(2)

    def begin_in_pods() -> str:
        """Acts as operators without a network directory, and returns the plan that one of them has applied."""
        first, second, file = ("exec", "net-0", "--"), ("exec", "net-1", "--"), "/tmp/recovery.json"
        copy = tmp_path / "copy.json"
        release.kubectl(*first, "quorumkit", "recover", "plan", "--without", "node3", "--output", file)
        assert "on to node2" in release.kubectl(*first, "quorumkit", "recover", "sign", file, code=3)
        release.kubectl("cp", f"net-0:{file}", str(copy))
        release.kubectl("cp", str(copy), f"net-1:{file}")
        release.kubectl(*second, "quorumkit", "recover", "sign", file)
        applied = release.kubectl(*second, "quorumkit", "recover", "apply", file, "--timeout", "5", code=3)
        assert "blocks continue once" in applied
        return release.kubectl(*second, "cat", file)

    try:
        started = quorumkit("up", path, "--timeout", "240")
        assert started.code == 0, started.err
        check_recovery(path, "node3", lose_claim, begin_in_pods)
    finally:
        quorumkit("destroy", path, "--yes")
