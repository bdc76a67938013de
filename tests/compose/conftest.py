"""Fixtures for tests on a real container engine. They use no port, subnet or name of another network."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Callable, Iterable, Iterator
from itertools import dropwhile
from pathlib import Path

import pytest

from support.clique import CLIQUE
from support.compose_projects import Bank, Built, Project, complete, quorumkit, run


def _skip_reason() -> str | None:
    """Returns the reason why these tests cannot run here, if any."""
    for command in (["docker", "version"], ["docker", "compose", "version"]):
        if shutil.which("docker") is None:
            return "docker is not on PATH"
        answer = subprocess.run(command, capture_output=True, text=True, check=False)
        if answer.returncode != 0:
            return f"{' '.join(command)}: {answer.stderr.strip().splitlines()[-1:]}"
    return None


@pytest.fixture(scope="session")
def engine() -> None:
    if lacking := _skip_reason():
        pytest.skip(lacking)


@pytest.fixture(scope="session")
def image(engine: None) -> Built:
    """The Clique image, built once."""
    answer = quorumkit("image", "build", *CLIQUE, "--json").json
    return Built(answer["tag"], answer["size"], answer["base"])


_SHARED = {"bank": "started_bank", "still": "generated"}
"""Projects that several test files share, with their fixtures."""

_made: dict[str, list[Project]] = {}
"""All projects, by name."""


def _remove_projects(names: Iterable[str]) -> None:
    for name in names:
        for project in _made.pop(name):
            project.remove()


@pytest.fixture(scope="session")
def new_project(image: Built, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[str], Project]]:
    """Returns a factory for empty projects, which are removed once their tests have ended."""

    def make(name: str) -> Project:
        project = Project(tmp_path_factory.mktemp("compose") / name, f"qk{os.getpid()}-{name}")
        _made.setdefault(name, []).append(project)
        return project

    yield make
    _remove_projects([*_made])


@pytest.fixture(scope="module", autouse=True)
def _stop_idle_projects(request: pytest.FixtureRequest) -> Iterator[None]:
    """Stops idle projects, whose blocks would take processor time from later tests."""
    yield
    tests = [each for each in request.session.items if each.path.parent == request.path.parent]
    later = dropwhile(lambda each: each.path != request.path, tests)
    needed = {name for each in dropwhile(lambda each: each.path == request.path, later) for name in each.fixturenames}
    _remove_projects([name for name in _made if _SHARED.get(name) not in needed])


@pytest.fixture(autouse=True)
def _stop_own_projects() -> Iterator[None]:
    """Likewise for the projects of one test. Fixtures that tests share have made theirs before this one runs."""
    shared = {*_made, *_SHARED}
    yield
    _remove_projects([name for name in _made if name not in shared])


@pytest.fixture(scope="session")
def started_bank(new_project: Callable[[str], Project]) -> Bank:
    project = new_project("bank")
    return Bank(project, project.up(*CLIQUE, "-n", "5", "--runtime", "compose", "--name", project.name, "--verify"))


@pytest.fixture
def bank(started_bank: Bank) -> Project:
    """Five complete nodes, repaired after whatever earlier tests did."""
    project = started_bank.project
    if not complete(project.status()):
        project.until_complete()
    return project


@pytest.fixture(scope="session")
def generated(new_project: Callable[[str], Project]) -> Project:
    """A network of two nodes that is never started."""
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
    """Returns a factory for Docker networks, which are removed at the end."""
    made: list[str] = []

    def make(subnet: str) -> str:
        name = f"qk{os.getpid()}-foreign{len(made)}"
        run("docker", "network", "create", "--subnet", subnet, name)
        made.append(name)
        return name

    yield make
    for name in made:
        run("docker", "network", "rm", name, code=None)
