"""A founder's container that Docker starts again after its directory was emptied."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from support.compose_projects import eventually, quorumkit

pytestmark = [pytest.mark.compose, pytest.mark.slow]


def test_container_with_an_empty_directory_founds_no_second_ledger(engine: None, tmp_path: Path) -> None:
    bank, host = tmp_path / "bank", f"127.{1 + os.getpid() // 256 % 250}.{os.getpid() % 256}.33"
    node = bank / "nodes/node1"

    def compose(*words: str) -> str:
        done = subprocess.run(["docker", "compose", *words], cwd=bank, capture_output=True, text=True, check=True)
        return done.stdout

    try:
        founder = ("--name", f"qk{os.getpid()}-once", "--member", "bank", "--host", host)
        quorumkit("up", bank, "-n", "1", *founder, "--runtime", "compose")
        compose("stop")
        for path in node.iterdir():
            shutil.rmtree(path) if path.is_dir() else path.unlink()
        compose("start")
        eventually(lambda: "its data is lost" in compose("logs"), "the node names the loss", pause=1)
        assert not (node / "genesis.json").exists()
    finally:
        quorumkit("destroy", bank, "--yes", code=None)
