"""Pods pull nothing from the namespace `quorumkit` on Docker Hub, which this project does not own."""

from __future__ import annotations

import re
import shutil
from pathlib import Path

import pytest

from quorumkit.model.engine import all_engine_profiles
from quorumkit.platforms.image import chart_image_tag
from support.cluster import CHART
from support.rendered_chart import rendered, run


def policies(image: dict[str, str], chart: Path = CHART) -> set[str]:
    text = run({"image": image, "dashboardPod": {"enabled": True}}, chart).stdout
    return set(re.findall(r"imagePullPolicy: (\w+)", text))


@pytest.mark.parametrize(
    ("image", "policy"),
    [
        ({}, "Never"),
        ({"tag": "latest"}, "Never"),
        ({"repository": "registry.example/quorumkit/node"}, "IfNotPresent"),
        ({"pullPolicy": "IfNotPresent"}, "IfNotPresent"),
        ({"pullPolicy": "Always"}, "Always"),
    ],
)
def test_default_repository_is_pulled_only_on_request(image: dict[str, str], policy: str) -> None:
    assert policies(image) == {policy}


def test_reused_defaults_of_an_earlier_chart_are_no_request(tmp_path: Path) -> None:
    chart = shutil.copytree(CHART, tmp_path / "quorumkit")
    shutil.copy(Path(__file__).parent / "first-values.yaml", chart / "values.yaml")
    assert policies({}, chart) == {"Never"}
    assert policies({"repository": "registry.example/node"}, chart) == {"IfNotPresent"}


def test_every_container_has_the_pull_policy() -> None:
    """Includes the hooks, which are rendered only for an upgrade on a cluster."""
    for path in (CHART / "templates").rglob("*.yaml"):
        text = path.read_text(encoding="utf-8")
        images = re.findall(r"(?m)^ +image: ", text)
        assert len(images) == text.count('imagePullPolicy: {{ include "quorumkit.pullPolicy" . }}'), path.name


def test_chart_asks_for_the_tag_that_image_build_sets() -> None:
    for profile in all_engine_profiles():
        network = {"engine": {"kind": profile.kind}, "consensus": {"kind": profile.consensus[0]}}
        [node] = rendered({"network": network})["StatefulSet", "mynet"]["spec"]["template"]["spec"]["containers"]
        assert node["image"] == chart_image_tag(profile.kind, profile.default_version)
