"""A new engine needs only its folder and an entry in the list, as docs/explanation/architecture.md promises."""

from __future__ import annotations

from pathlib import Path

import pytest

from quorumkit.engines.base import driver_of, installer_of
from quorumkit.errors import SpecError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.engine import engine_profile, engine_profiles, kinds
from quorumkit.model.node_record import read_record
from quorumkit.model.spec_file import parse_spec, read_spec
from quorumkit.operations.lifecycle.create import generate
from quorumkit.util.reporting import silent
from support import fake_engine
from support.paths import ROOT
from support.samples import fixed_addresses

FOLDER = Path(fake_engine.__file__).parent


@pytest.fixture(autouse=True)
def fake(monkeypatch: pytest.MonkeyPatch) -> None:
    fake_engine.register(monkeypatch)


def test_spec_accepts_the_engine_with_its_defaults_and_limits() -> None:
    spec = parse_spec({"name": "bank", "engine": {"kind": "fake"}})
    assert (spec.engine.version, spec.consensus.kind, spec.gas_is_free) == ("1.0.0", "clique", True)
    parse_spec({"name": "bank", "engine": {"kind": "fake"}, "rpc": {"http": {"modules": ["eth", "txpool"]}}})
    with pytest.raises(SpecError, match=r"consensus\.kind: fake .* raft .* clique.* engine\.kind goquorum"):
        parse_spec({"name": "bank", "engine": {"kind": "fake"}, "consensus": {"kind": "raft"}})
    with pytest.raises(SpecError, match=r"transaction_manager: fake has no private transactions"):
        parse_spec({"name": "bank", "engine": {"kind": "fake"}, "transaction_manager": {}})


def test_network_is_planned_written_and_read_back(tmp_path: Path) -> None:
    directory = NetworkDirectory(tmp_path / "bank")
    spec = parse_spec({"name": "bank", "nodes": {"validators": 2}, "engine": {"kind": "fake"}})
    network = generate(directory, spec, fixed_addresses, silent)
    assert read_spec(directory.spec) == spec
    assert directory.load() == network
    assert (directory.node("node1") / "peers").read_text() == "node2"
    assert read_record(directory.node("node2")).engine.kind == "fake"


def test_engine_is_one_folder_of_three_modules() -> None:
    """The package does not mention the engine; what its processes run does not count."""
    assert {path.name for path in FOLDER.glob("*.py")} == {
        "__init__.py",
        "engine.py",
        "driver.py",
        "install.py",
        "process.py",
    }
    package = ROOT / "src/quorumkit"
    assert not [path for path in package.rglob("*.py") if "fake_engine" in path.read_text()]
    page = (ROOT / "docs/explanation/architecture.md").read_text()
    assert '    process("store", "engine", python=python, restarts_alone=True),' in page
    assert (
        '            process("store", "engine", python=python, restarts_alone=True),'
        in (FOLDER / "engine.py").read_text()
    )


@pytest.mark.parametrize("kind", kinds())
def test_each_engine_has_a_profile_a_driver_and_an_installer(kind: str) -> None:
    for profile in engine_profiles(kind):
        assert profile.kind == kind
        assert profile.consensus
        for consensus in profile.consensus:
            assert engine_profile(kind, consensus) is profile
            assert driver_of(kind, consensus)
            assert installer_of(kind, consensus)
