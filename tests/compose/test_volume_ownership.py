"""Two networks with the same name never use or remove each other's volumes."""

from __future__ import annotations

import re
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from support.clique import CLIQUE
from support.compose_projects import Project, docker, quorumkit

pytestmark = [pytest.mark.compose, pytest.mark.slow]


def volumes(project: Project) -> set[str]:
    return {name for name in docker("volume", "ls", "--quiet").split() if name.startswith(f"{project.name}_")}


def accounts(project: Project) -> list[str]:
    return [node["account"] for node in project.status().values()]


@pytest.fixture(scope="module")
def unlabelled_network(new_project: Callable[[str], Project]) -> Project:
    """A stopped network that predates network ids."""
    project = new_project("old")
    project.init(1, "--no-shared-data")
    compose = project.path / "compose.yaml"
    text, count = re.subn(r"(?m)^volumes:\n(  .*\n)+", "volumes:\n  node1: {}\n", compose.read_text())
    assert count == 1
    compose.write_text(text)
    (project.path / "network-id").unlink()
    project.compose("docker compose", "up", "-d")
    project.up()
    assert volumes(project) == {f"{project.name}_node1"}, "the volume stays as it is"
    quorumkit("down", project.path)
    return project


def test_network_with_the_same_name_has_separate_volumes(unlabelled_network: Project, tmp_path: Path) -> None:
    old, new = unlabelled_network, Project(tmp_path / "new", unlabelled_network.name)
    mine = accounts(old)
    new.up(*CLIQUE, "-n", "1", "--runtime", "compose", "--no-shared-data", "--name", new.name)
    assert accounts(new) != mine
    assert len(volumes(new)) == 2
    copy = Project(tmp_path / "copy", new.name)
    shutil.copytree(new.path, copy.path, ignore=shutil.ignore_patterns("*.sock"))
    quorumkit("down", new.path)

    refused = quorumkit("destroy", copy.path, "--yes", code=1).err
    assert f"{new.path} is a copy of this network" in refused
    assert f"rm -r {copy.path}" in refused
    shutil.rmtree(copy.path)

    quorumkit("destroy", new.path, "--yes")
    assert volumes(old) == {f"{old.name}_node1"}
    old.up()
    assert accounts(old) == mine
    quorumkit("down", old.path)


def test_network_without_its_keys_does_not_start_over(unlabelled_network: Project) -> None:
    docker("volume", "rm", *volumes(unlabelled_network))
    stderr = unlabelled_network.up(code=1).err
    assert f"{unlabelled_network.path}: the nodes' volumes are gone" in stderr
    assert f"quorumkit destroy -d {unlabelled_network.path}" in stderr
    assert volumes(unlabelled_network) == set()
    assert unlabelled_network.containers() == []
