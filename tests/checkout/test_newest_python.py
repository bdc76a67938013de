"""Unit tests on the machine's newest Python. All other tests run on the oldest one that Quorumkit supports."""

import subprocess

import pytest

from newest_python import newest
from support.paths import ROOT

FOLDERS = [f"tests/unit/{name}" for name in ("backup", "node", "tm", "util")]
"""They use the parts of Python that change most between versions: asyncio, ssl, subprocess and tarfile."""


@pytest.mark.release
def test_unit_tests_pass_on_the_newest_python(tmp_path):
    python = newest() or pytest.skip("needs a newer Python than the running one")
    subprocess.run([python, ROOT / "scripts/setup.py", "--dev", "--venv", tmp_path], check=True)
    command = [tmp_path / "bin/python", "-m", "pytest", "-q", "-n", "2", "-p", "no:cacheprovider", *FOLDERS]
    assert subprocess.run(command, cwd=ROOT, check=False).returncode == 0
