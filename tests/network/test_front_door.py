"""The tutorial's part with processes, and the example specs."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

from quorumkit.engines.base import Binary
from support import tutorial
from support.commands import COMMAND
from support.networks import destroy
from support.paths import ROOT
from support.ports import free_ports

pytestmark = pytest.mark.network

EXAMPLES = sorted(path.parent.name for path in ROOT.glob("examples/*/quorumkit.yaml"))


def test_tutorial_with_processes(bft: Binary, tmp_path: Path) -> None:
    try:
        tutorial.follow("Start five nodes", "Run it with Docker Compose", tmp_path, {})
        assert not (tmp_path / "tutorial").exists()
    finally:
        destroy(tmp_path / "tutorial")


@pytest.mark.parametrize("name", EXAMPLES)
def test_example_spec_is_accepted(name: str, tmp_path: Path) -> None:
    directory = shutil.copytree(ROOT / "examples" / name, tmp_path / name)
    # Another test's network may have the port that an example asks for.
    spec = directory / "quorumkit.yaml"
    spec.write_text(spec.read_text().replace("rpc: 8545", f"rpc: {free_ports(1)[0]}"))
    done = subprocess.run([*COMMAND, "init", directory], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
