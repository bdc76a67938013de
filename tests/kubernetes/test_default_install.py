"""`quorumkit image build`, then `helm install` without any value."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

import release as packages
from support.cluster import Release, command


@pytest.fixture
def release(new_namespace: Callable[[], str]) -> Iterator[Release]:
    made = Release(new_namespace())
    yield made
    made.abandon()


@pytest.fixture
def quorumkit(tmp_path: Path) -> Path:
    """The command of an installed wheel."""
    wheel, _ = packages.build(tmp_path / "dist")
    packages.check_installed(wheel, tmp_path)
    return tmp_path / "venv/bin/quorumkit"


def test_chart_runs_the_built_image_without_values(
    load_image: Callable[[str], None], quorumkit: Path, release: Release
) -> None:
    load_image(json.loads(command(quorumkit, "image", "build", "--json").stdout)["chart_tag"])
    chart = command(quorumkit, "chart").stdout.strip()
    command("helm", "--namespace", release.namespace, "install", "mynet", chart)
    assert "holds 42 on all 10 nodes" in release.test()
