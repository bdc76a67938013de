"""Fixtures for tests with real clients."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from quorumkit.engines.base import Binary, Installer, installer_of
from quorumkit.engines.binaries import only_for
from quorumkit.errors import EngineError
from quorumkit.model.engine import engine_profile
from quorumkit.util.reporting import silent
from support.networks import RunningNetwork, destroy


@pytest.fixture(scope="session")
def geth() -> Binary:
    """The Clique client in the user's cache, built by the first run that needs it."""
    return installer_of("geth", "clique").install(engine_profile("geth", "clique").default_version, progress=silent)


def _install_bft(installer: Installer) -> Binary:
    named = os.environ.get("QUORUMKIT_BFT_GETH")
    version = engine_profile("geth", "bft").default_version
    try:
        return installer.install(version, override=Path(named) if named else None, progress=silent)
    except EngineError as error:
        pytest.skip(f"{error.message}; {error.hint}")


@pytest.fixture(scope="session")
def bft() -> Binary:
    """Current geth and all shipped versions of CometBFT, from QUORUMKIT_BFT_GETH or the cache."""
    return _install_bft(installer_of("geth", "bft"))


@pytest.fixture
def default_network(tmp_path: Path) -> Iterator[RunningNetwork]:
    """An empty network directory. It needs only the clients of `make up`, so `make test` compiles no further ones."""
    _install_bft(only_for((), installer_of("geth", "bft")))
    yield RunningNetwork(tmp_path / "mynet")
    destroy(tmp_path / "mynet")


@pytest.fixture
def new_network(geth: Binary, tmp_path: Path) -> Iterator[Callable[[str], RunningNetwork]]:
    """Returns a factory for empty network directories, which are destroyed after the test."""
    made: list[Path] = []

    def make(name: str = "bank") -> RunningNetwork:
        made.append(tmp_path / name)
        return RunningNetwork(made[-1])

    yield make
    for path in made:
        destroy(path)
