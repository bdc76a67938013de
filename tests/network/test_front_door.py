"""The tutorial's part with processes, the README's example and the example specs."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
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


def test_readme_example_passes(bft: Binary, tmp_path: Path) -> None:
    [example] = re.findall(r"```python\n(.*?)```", (ROOT / "README.md").read_text(encoding="utf-8"), re.DOTALL)
    (tmp_path / "test_example.py").write_text(f"from web3 import Web3\n{example}")
    done = subprocess.run([sys.executable, "-m", "pytest"], cwd=tmp_path, capture_output=True, text=True, check=False)
    assert "1 passed" in done.stdout, done.stdout


@pytest.mark.parametrize("name", EXAMPLES)
def test_example_spec_is_accepted(name: str, tmp_path: Path) -> None:
    directory = shutil.copytree(ROOT / "examples" / name, tmp_path / name)
    # Another test's network may have the port that an example asks for.
    spec = directory / "quorumkit.yaml"
    spec.write_text(spec.read_text().replace("rpc: 8545", f"rpc: {free_ports(1)[0]}"))
    done = subprocess.run([*COMMAND, "init", directory], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
