"""Installs the tools of application developers from their registries."""

import subprocess

from support.networks import TIMEOUT
from support.required import require, unavailable

NPM = ("npm", "install", "--no-audit", "--no-fund", "--prefer-offline")


def install_or_skip(tool, command, path):
    """Runs a command that installs a tool in a directory. Without the installer or its registry, the test skips,
    or fails in CI."""
    require(command[0])
    done = subprocess.run(command, cwd=path, capture_output=True, text=True, timeout=5 * TIMEOUT, check=False)
    if done.returncode:
        unavailable(f"{tool} cannot be installed: {done.stderr.strip()[-300:]}")
