"""Releases that the charts of earlier Quorumkit releases made are updated by today's chart."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from ruamel.yaml import YAML

from quorumkit.model.engine import engine_profile
from support.cluster import CHART, IMAGE, NEXT_TAG, TAG, Release, command, eventually, template
from support.earlier import unpack

MAY_CHANGE = {
    "replicas",
    "ordinals",
    "template",
    "updateStrategy",
    "revisionHistoryLimit",
    "persistentVolumeClaimRetentionPolicy",
    "minReadySeconds",
}
"""The fields of a StatefulSet's spec that the cluster lets an update change."""


def fixed_fields(chart: Path, settings: str) -> dict[str, Any]:
    """Returns the immutable fields, as the chart renders them without a cluster."""
    only = ("--show-only", "templates/statefulset.yaml", "--set", f"replicaCount=4,validators=4,{settings}")
    made = YAML(typ="safe", pure=True).load(template(*only, chart=chart).stdout)
    return {name: value for name, value in made["spec"].items() if name not in MAY_CHANGE}


@pytest.mark.parametrize(
    ("version", "then", "now"),
    [
        ("0.1.0", "spread=soft", "network.consensus.kind=clique"),
        ("0.1.0", "network.engine.kind=goquorum", "network.engine.kind=goquorum"),
        (
            "0.1.0",
            "network.engine.kind=goquorum,network.consensus.kind=raft",
            "network.engine.kind=goquorum,network.consensus.kind=raft,persistence.consensusLabel=false",
        ),
        ("0.2.0", "spread=soft", "spread=soft"),
        ("0.2.0", "spread=soft", "network.consensus.kind=bft"),
        ("0.2.0", "network.consensus.kind=clique", "network.consensus.kind=clique,persistence.consensusLabel=true"),
    ],
)
def test_immutable_fields_are_unchanged(version: str, then: str, now: str, tmp_path: Path) -> None:
    """For `helm template | kubectl apply`, and Argo CD."""
    earlier = unpack(f"chart-{version}", tmp_path, into="quorumkit")
    assert fixed_fields(CHART, now) == fixed_fields(earlier, then)


def test_unknown_consensus_kind_is_left_to_the_nodes() -> None:
    """The pods of a network that an earlier chart made read the same ConfigMap."""
    [text] = YAML(typ="safe", pure=True).load(template("-s", "templates/configmap.yaml").stdout)["data"].values()
    spec = YAML(typ="safe", pure=True).load(text)
    assert "kind" not in spec["consensus"]
    assert not {"version", "state"} & spec["engine"].keys()
    assert "gas_limit" not in spec["genesis"]


@pytest.mark.parametrize("version", ["0.1.0", "0.2.0"])
def test_pods_with_the_old_image_read_the_same_config_after_an_upgrade(
    version: str, cluster: None, new_namespace: Callable[[], str], tmp_path: Path
) -> None:
    """They would refuse new fields and new values. No pod runs: the image does not exist."""
    release = Release(new_namespace())
    namespace = ["--namespace", release.namespace]

    def spec() -> Any:
        return YAML(typ="safe", pure=True).load(release.get("configmap", "mynet-spec")["data"]["quorumkit.yaml"])

    settings = "replicaCount=2,image.repository=quorumkit/no-such,image.tag=x,image.pullPolicy=Never"
    chart = unpack(f"chart-{version}", tmp_path, into="quorumkit")
    command("helm", "install", *namespace, "mynet", chart, "--set", settings)
    before = spec()
    for values in ("--reuse-values", "--reset-then-reuse-values"):
        command("helm", "upgrade", *namespace, "mynet", CHART, values)
        assert spec() == before
    # A hook would wait for the new image.
    command("helm", "upgrade", *namespace, "mynet", CHART, "--reuse-values", "--no-hooks", "--set", "image.tag=y")
    assert spec()["engine"]["version"] == engine_profile("geth", before["consensus"]["kind"]).default_version


@pytest.mark.slow
def test_volumes_keep_their_size_until_the_stateful_set_is_created_again(
    cluster: None, new_namespace: Callable[[], str], tmp_path: Path
) -> None:
    """Follows docs/how-to/disks.md. No pod runs: the image does not exist."""
    release = Release(new_namespace())
    settings = "replicaCount=1,image.repository=quorumkit/no-such,image.tag=x,image.pullPolicy=Never"

    def helm(action: str, name: str, chart: Path, *options: str) -> str:
        return command("helm", action, "--namespace", release.namespace, name, chart, *options).stdout

    def size(name: str = "mynet") -> str:
        [claim] = release.get("statefulset", name)["spec"]["volumeClaimTemplates"]
        return claim["spec"]["resources"]["requests"]["storage"]

    helm("install", "mynet", unpack("chart-0.2.0", tmp_path, into="quorumkit"), "--set", settings)
    pod = eventually(lambda: release.pods().get("mynet-0"), "the pod")["metadata"]["uid"]
    helm("upgrade", "mynet", CHART, "--reset-then-reuse-values")
    assert size() == "10Gi"
    larger = ("--reuse-values", "--set", "persistence.size=100Gi")
    assert "The volumes keep their size of 10Gi" in helm("upgrade", "mynet", CHART, *larger)

    release.kubectl("delete", "statefulset", "mynet", "--cascade=orphan")
    helm("upgrade", "mynet", CHART, *larger)
    assert size() == "100Gi"
    assert release.get("pvc", "data-mynet-0")["spec"]["resources"]["requests"]["storage"] == "10Gi"
    assert release.pod(0)["metadata"]["uid"] == pod

    helm("install", "new", CHART, "--set", settings)
    assert size("new") == "40Gi"


@pytest.mark.slow
def test_first_chart_network_upgrades_to_a_new_image_and_refuses_a_wrong_one(
    release: Release, default_tag: str, tmp_path: Path
) -> None:
    chart = unpack("chart-0.1.0", tmp_path, into="quorumkit")
    namespace = ["--namespace", release.namespace]
    command("helm", "install", *namespace, "mynet", chart, "--set", f"replicaCount=2,image.tag={TAG}")
    before = release.whole(2)
    block = before[0]["block"]
    known = release.block_hash(0, block)

    def upgrade(tag: str, code: int = 0) -> str:
        words = ["helm", "upgrade", *namespace, "mynet", CHART, "--reuse-values", "--set", f"image.tag={tag}"]
        return command(*words, code=code).stderr

    result = upgrade(default_tag, code=1)
    assert f"the image {IMAGE}:{default_tag} cannot run this network, whose consensus kind is clique" in result
    [container] = release.get("statefulset", "mynet")["spec"]["template"]["spec"]["containers"]
    assert container["image"] == f"{IMAGE}:{TAG}"
    upgrade(NEXT_TAG)
    for index in (1, 0):
        release.delete_pods(index)
        after = release.whole(2)
    assert [node["account"] for node in after] == [node["account"] for node in before]
    assert release.block_hash(1, block) == known
    release.grows_beyond(0, after[0]["block"])
