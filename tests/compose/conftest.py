"""What tests on a real container engine share. They take no port, subnet or name of anybody else's network."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

import pytest

from support.clique import CLIQUE
from support.compose_projects import Bank, Built, Project, complete, quorumkit, run


def _lacks() -> str | None:
    """Why these tests cannot run here, if they cannot."""
    for command in (["docker", "version"], ["docker", "compose", "version"]):
        if shutil.which("docker") is None:
            return "docker is not on PATH"
        answer = subprocess.run(command, capture_output=True, text=True, check=False)
        if answer.returncode != 0:
            return f"{' '.join(command)}: {answer.stderr.strip().splitlines()[-1:]}"
    return None


@pytest.fixture(scope="session")
def engine() -> None:
    if lacking := _lacks():
        pytest.skip(lacking)


@pytest.fixture(scope="session")
def image(engine: None) -> Built:
    """The Clique image, built once."""
    answer = quorumkit("image", "build", *CLIQUE, "--json").json
    return Built(answer["tag"], answer["size"], answer["base"])


_SHARED = ("bank", "still")
"""Projects of several files' tests."""

_made: dict[str, list[Project]] = {}
"""All that there are, by name."""


def _leave_nothing_of(names: Iterable[str]) -> None:
    for name in names:
        for project in _made.pop(name):
            project.remove()


@pytest.fixture(scope="session")
def new_project(image: Built, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[str], Project]]:
    """Makes projects, of which nothing is left after the tests of a file. Nothing is in their directories yet."""

    def make(name: str) -> Project:
        project = Project(tmp_path_factory.mktemp("compose") / name, f"qk{os.getpid()}-{name}")
        _made.setdefault(name, []).append(project)
        return project

    yield make
    _leave_nothing_of([*_made])


@pytest.fixture(scope="module", autouse=True)
def _rest() -> Iterator[None]:
    """What has nothing to do still makes blocks, and so takes the next tests' processors."""
    yield
    _leave_nothing_of([name for name in _made if name not in _SHARED])


@pytest.fixture(scope="session")
def started_bank(new_project: Callable[[str], Project]) -> Bank:
    project = new_project("bank")
    return Bank(project, project.up(*CLIQUE, "-n", "5", "--runtime", "compose", "--name", project.name, "--verify"))


@pytest.fixture
def bank(started_bank: Bank) -> Project:
    """The five nodes, complete: whatever an earlier test has done to them is mended."""
    project = started_bank.project
    if not complete(project.status()):
        project.until_complete()
    return project


@pytest.fixture(scope="session")
def generated(new_project: Callable[[str], Project]) -> Project:
    """A network of two that nobody starts."""
    project = new_project("still")
    project.init(2)
    return project


@pytest.fixture
def without_plugin(tmp_path: Path) -> dict[str, str]:
    """An environment in which `docker` knows no `compose`."""
    real = shutil.which("docker")
    script = tmp_path / "bin/docker"
    script.parent.mkdir()
    script.write_text(f'#!/bin/sh\n[ "$1" = compose ] && exit 1\nexec {real} "$@"\n')
    script.chmod(0o755)
    return {"PATH": f"{script.parent}:{os.environ['PATH']}"}


@pytest.fixture
def docker_network() -> Iterator[Callable[[str], str]]:
    """Makes networks of the container engine's own, which are gone at the end."""
    made: list[str] = []

    def make(subnet: str) -> str:
        name = f"qk{os.getpid()}-foreign{len(made)}"
        run("docker", "network", "create", "--subnet", subnet, name)
        made.append(name)
        return name

    yield make
    for name in made:
        run("docker", "network", "rm", name, code=None)
