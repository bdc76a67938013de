"""Fixtures for tests on a cluster.

They need helm, kubectl and a cluster in KUBECONFIG. Tests that run pods also need Docker to build the node image, and
in QUORUMKIT_TEST_IMAGE_LOADER a command that loads a local image into the cluster, such as `kind load docker-image`.
Tests are skipped with the name of whatever is missing.
"""

from __future__ import annotations

import json
import os
import shlex
import shutil
import subprocess
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from support.cluster import IMAGE, LOADER, NEXT_TAG, TAG, Release, command
from support.commands import COMMAND
from support.leftovers import PREFIX
from support.member_releases import Member


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        if Path(__file__).parent in item.path.parents:
            item.add_marker(pytest.mark.kubernetes)
            if "cluster" in item.fixturenames:
                item.add_marker(pytest.mark.cluster)


@pytest.fixture(scope="session", autouse=True)
def helm() -> None:
    if shutil.which("helm") is None:
        pytest.skip("helm is not on PATH")


@pytest.fixture(scope="session")
def cluster(helm: None) -> None:
    if shutil.which("kubectl") is None:
        pytest.skip("kubectl is not on PATH")
    answer = subprocess.run(
        ["kubectl", "version", "--request-timeout=20s"], capture_output=True, text=True, check=False
    )
    if answer.returncode != 0:
        pytest.skip(f"no cluster: {answer.stderr.strip().splitlines()[-1]}")


@pytest.fixture(scope="session")
def load_image(cluster: None) -> Callable[[str], None]:
    """Loads an image of the Docker engine into the cluster."""
    loader = os.environ.get(LOADER)
    if not loader:
        pytest.skip(f"{LOADER} does not say how to load a local image into the cluster")
    docker = shutil.which("docker")
    if docker is None or subprocess.run([docker, "info"], capture_output=True, check=False).returncode != 0:
        pytest.skip("no Docker engine to build the node image with")

    def load(name: str) -> None:
        command(*shlex.split(loader), name)

    return load


def _build(consensus: str, tag: str) -> str:
    name = f"{IMAGE}:{tag}"
    command(*COMMAND, "image", "build", "--consensus", consensus, "--tag", name)
    return name


@pytest.fixture(scope="session")
def image(load_image: Callable[[str], None]) -> str:
    """The Clique image of this checkout in the cluster, under two tags."""
    name = _build("clique", TAG)
    command("docker", "tag", name, f"{IMAGE}:{NEXT_TAG}")
    for tag in (TAG, NEXT_TAG):
        load_image(f"{IMAGE}:{tag}")
    return name


@pytest.fixture(scope="session")
def default_tag(load_image: Callable[[str], None]) -> str:
    """The tag of this checkout's image for the default consensus kind, which is in the cluster."""
    built = json.loads(command(*COMMAND, "image", "build", "--json").stdout)["chart_tag"]
    load_image(built)
    return str(built.partition(":")[2])


@pytest.fixture(scope="session")
def new_namespace(cluster: None) -> Iterator[Callable[[], str]]:
    """Returns a factory for namespaces that enforce the Pod Security Standard `restricted`, and removes them at the
    end."""
    made: list[str] = []

    def make() -> str:
        name = f"{PREFIX}{uuid.uuid4().hex[:8]}"
        made.append(name)
        command("kubectl", "create", "namespace", name)
        command(
            "kubectl",
            "label",
            "namespace",
            name,
            "pod-security.kubernetes.io/enforce=restricted",
            "pod-security.kubernetes.io/warn=restricted",
        )
        return name

    yield make
    for name in made:
        command("kubectl", "delete", "namespace", name, "--ignore-not-found", "--wait=false")


@pytest.fixture(scope="module")
def release(image: str, new_namespace: Callable[[], str]) -> Iterator[Release]:
    """A release that a module's tests change one after the other; not installed yet."""
    made = Release(new_namespace())
    yield made
    made.abandon()


@pytest.fixture
def members(new_namespace: Callable[[], str]) -> Iterator[list[Member]]:
    made = [Member(new_namespace(), name) for name in ("bank", "insurer")]
    yield made
    for member in made:
        member.abandon()
