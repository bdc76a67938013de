"""The package as users install it."""

from __future__ import annotations

import zipfile
from pathlib import Path

import pytest

import clients_wheel
import release
from quorumkit.engines.base import Binary

pytestmark = pytest.mark.network


@pytest.fixture(scope="module")
def built(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, Path]:
    """A wheel and a source distribution."""
    return release.build(tmp_path_factory.mktemp("dist"))


def test_wheel_contains_all_data_files(built: tuple[Path, Path]) -> None:
    names = set(zipfile.ZipFile(built[0]).namelist())
    module = ("go.mod", "go.sum", "geth.go")
    assert {f"quorumkit/engines/clique/module/{name}" for name in module} <= names
    assert {f"quorumkit/ethereum/solidity/{name}" for name in ("Storage.json", "Storage.sol", "storage.js")} <= names
    assert {f"quorumkit/engines/bft/validators/Validators.{kind}" for kind in ("json", "sol")} <= names
    assert {
        f"quorumkit/platforms/chart/{name}" for name in ("Chart.yaml", "values.yaml", "templates/statefulset.yaml")
    } <= names
    assert "quorumkit/py.typed" in names
    assert not [name for name in names if name.startswith(("tests/", "benchmarks/"))]


def test_source_distribution_gives_the_same_wheel(built: tuple[Path, Path], tmp_path: Path) -> None:
    wheel, source = built
    assert release.contents(release.wheel_of(source, tmp_path)) == release.contents(wheel)


@pytest.fixture(scope="module")
def installed(built: tuple[Path, Path], tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with an environment in which the wheel is installed, away from the source."""
    folder = tmp_path_factory.mktemp("installed")
    release.check_installed(built[0], folder)
    return folder


def test_installed_wheel_works_without_the_source(installed: Path) -> None:
    assert (installed / "bank/quorumkit.yaml").is_file()


def test_with_the_clients_wheel_nothing_is_compiled(installed: Path, bft: Binary, tmp_path: Path) -> None:
    """`bft` has the cache filled, so that building the wheel compiles nothing either."""
    release.check_clients(clients_wheel.build_clients(tmp_path), installed)
