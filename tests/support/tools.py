"""Installs the tools of application developers from their registries."""

import subprocess

import pytest

from support.networks import TIMEOUT
from support.required import require

NPM = ("npm", "install", "--no-audit", "--no-fund", "--prefer-offline")


def install_or_skip(tool, command, path):
    """Runs a command that installs a tool in a directory. Skips the test without the installer or its registry."""
    require(command[0])
    done = subprocess.run(command, cwd=path, capture_output=True, text=True, timeout=5 * TIMEOUT, check=False)
    if done.returncode:
        pytest.skip(f"{tool} cannot be installed: {done.stderr.strip()[-300:]}")
