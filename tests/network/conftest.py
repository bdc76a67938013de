"""Fixtures for tests with real clients."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from quorumkit.engines.base import Binary, installer_of
from quorumkit.engines.binaries import only_for
from quorumkit.errors import EngineError
from quorumkit.model.engine import engine_profile
from quorumkit.util.reporting import silent
from support.networks import RunningNetwork, destroy
from support.required import unavailable


@pytest.fixture(scope="session")
def geth() -> Binary:
    """The Clique client in the user's cache, built by the first run that needs it."""
    return installer_of("geth", "clique").install(engine_profile("geth", "clique").default_version, progress=silent)


@pytest.fixture(scope="session")
def bft() -> Binary:
    """Current geth and CometBFT, from QUORUMKIT_BFT_GETH or the cache.

    If they are unavailable, tests are skipped, or fail in CI.
    """
    named = os.environ.get("QUORUMKIT_BFT_GETH")
    try:
        return only_for((), installer_of("geth", "bft")).install(
            engine_profile("geth", "bft").default_version, override=Path(named) if named else None, progress=silent
        )
    except EngineError as error:
        unavailable(f"{error.message}; {error.hint}")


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
