"""Runs earlier releases of Quorumkit, from the history of this checkout.

quorumkit("up", path, env=release_environment())
RunningNetwork(path, release=LAST_WITHOUT_TAGS).up()
running_members(tmp_path, 3, earlier={"insurer"})

To upgrade such a network: `down()`, set `release` to None, and `up()`.
"""

from __future__ import annotations

import functools
import importlib.util
import os
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
from filelock import FileLock

from support.paths import ROOT

PREVIOUS = "6ebca81f"
"""The newest commit whose nodes must work beside today's."""

LAST_WITHOUT_TAGS = "85bb729df"
"""It also lacks links, histories and CometBFT 0.40.1, so most tests of mixed networks run this one."""

FIRST_WITH_TAGS = "92355c00"

_BUILD = """
from quorumkit.engines.base import installer_of
from quorumkit.model.engine import engine_profile
installer_of("geth", "bft").install(engine_profile("geth", "bft").default_version, progress=lambda *_: None)
"""


def release_environment(commit: str | None = LAST_WITHOUT_TAGS) -> dict[str, str]:
    """Returns the variables with which a command and the nodes that it starts run that commit's code, in Python and in
    Go. The Python libraries are today's. None stands for this checkout."""
    return {"PYTHONPATH": str(checkout(commit) / "src")} if commit else {}


@functools.cache
def checkout(commit: str) -> Path:
    """Unpacks a commit in build/releases and builds its clients. If it is missing, tests skip."""
    folder = ROOT / "build/releases" / commit
    folder.parent.mkdir(parents=True, exist_ok=True)
    with FileLock(f"{folder}.lock"):
        if not folder.exists():
            _unpack(commit, folder)
        _declare_dependencies(folder)
    subprocess.run([sys.executable, "-P", "-c", _BUILD], env=os.environ | {"PYTHONPATH": f"{folder}/src"}, check=True)
    return folder


def _declare_dependencies(folder: Path) -> None:
    """Writes the release's own metadata, from which it chooses the packages of its node image."""
    needed = tomllib.loads((folder / "pyproject.toml").read_text())["project"]["dependencies"]
    if any(each.startswith("coincurve") for each in needed) and not importlib.util.find_spec("coincurve"):
        pytest.skip(f"the release {folder.name} needs Python 3.13 or older")
    path = folder / "src/quorumkit-0.dist-info/METADATA"
    if not path.exists():
        path.parent.mkdir(exist_ok=True)
        lines = ["Metadata-Version: 2.1", "Name: quorumkit", "Version: 0"]
        path.write_text("\n".join([*lines, *(f"Requires-Dist: {each}" for each in needed), ""]))


def _unpack(commit: str, folder: Path) -> None:
    archive = subprocess.run(["git", "-C", ROOT, "archive", commit], capture_output=True, check=False)
    if archive.returncode:
        pytest.skip(f"this checkout lacks the commit {commit}: run `git fetch --unshallow`")
    partial = Path(f"{folder}.partial")
    shutil.rmtree(partial, ignore_errors=True)
    partial.mkdir()
    subprocess.run(["tar", "-x", "-C", partial], input=archive.stdout, check=True)
    (partial / "src/quorumkit/COMMIT").write_text(commit)  # nodes report it in their version
    partial.rename(folder)
