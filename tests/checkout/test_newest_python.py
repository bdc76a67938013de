"""The newest supported Python. All other tests of CI run on the oldest one."""

import os
import shutil
import subprocess

import pytest

import wheels
from setup import PYTHONS
from support.networks import destroy
from support.paths import ROOT


def install(venv, *options):
    name = f"python3.{PYTHONS[-1]}"
    python = os.environ.get("QUORUMKIT_NEWEST_PYTHON") or shutil.which(name)
    if not python:
        pytest.skip(f"no {name} on PATH or in QUORUMKIT_NEWEST_PYTHON")
    subprocess.run([python, ROOT / "scripts/setup.py", "--venv", venv, *options], check=True)
    return venv / "bin" / name


def test_locked_packages_have_wheels_for_each_supported_python():
    assert wheels.main() is None


@pytest.mark.network
def test_private_network_is_verified_on_the_newest_python(tmp_path):
    program = install(tmp_path / "venv").with_name("quorumkit")
    try:
        output = subprocess.check_output(
            [program, "up", "-n", "2", "--private", "--verify", tmp_path / "net"], text=True
        )
        assert "holds 42 on all 2 nodes" in output
    finally:
        destroy(tmp_path / "net")


@pytest.mark.release
@pytest.mark.timeout(3600)
def test_unit_tests_pass_on_the_newest_python(tmp_path):
    command = [
        install(tmp_path, "--dev"),
        "-m",
        "pytest",
        "-q",
        "-n",
        "2",
        "-p",
        "no:cacheprovider",
        "-m",
        "not slow",
        "tests/unit",
    ]
    assert subprocess.run(command, cwd=ROOT, check=False).returncode == 0
