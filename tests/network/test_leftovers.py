"""A pytest that is killed leaves no nodes behind, on any platform."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
from contextlib import contextmanager

import pytest

from support.leftovers import output_lines, own_containers
from support.networks import eventually, processes_of
from support.paths import ROOT

TESTS = """
import signal, subprocess
from pathlib import Path

import pytest

from support.leftovers import PREFIX
from support.networks import quorumkit


def wait_for_the_end():
    Path("started").touch()
    signal.pause()


def test_processes():
    assert quorumkit("up", "bank", "-n", "1").code == 0
    wait_for_the_end()


@pytest.mark.compose
def test_containers():
    assert quorumkit("up", "bank", "-n", "1", "--runtime", "compose", "--name", f"{PREFIX}left").code == 0
    wait_for_the_end()


@pytest.mark.cluster
def test_pods():
    subprocess.run(["kubectl", "create", "namespace", f"{PREFIX}left"], check=True)
    wait_for_the_end()
"""


@contextmanager
def killed_afterwards(test, folder):
    """Runs a test in a pytest of its own, and kills its process group after the block. Yields that pytest's prefix."""
    (folder / "test_it.py").write_text(TESTS)
    shutil.copy(ROOT / "tests/conftest.py", folder)
    command = [sys.executable, "-m", "pytest", "-p", "no:quorumkit", "--basetemp", folder / "t", f"test_it.py::{test}"]
    environment = os.environ | {"PYTHONPATH": f"{ROOT}/tests:{ROOT}/scripts"}
    with subprocess.Popen(command, cwd=folder, env=environment, start_new_session=True) as process:
        try:
            eventually(lambda: (folder / "started").exists() or process.poll() is not None, "the start", timeout=600)
            assert process.poll() is None
            yield f"qk{process.pid}-"
        finally:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)


@pytest.mark.network
def test_processes_are_killed(bft, tmp_path):
    with killed_afterwards("test_processes", tmp_path):
        assert len(processes_of(tmp_path / "bank")) > 2
    eventually(lambda: not processes_of(tmp_path / "bank"), "the end of all processes")


@pytest.mark.compose
def test_containers_and_their_network_are_removed(bft, tmp_path):
    if not output_lines(["docker", "network", "ls", "--quiet"]):
        pytest.skip("no Docker engine")

    def networks():
        return [name for name in output_lines(["docker", "network", "ls", "--format", "{{.Name}}"]) if prefix in name]

    with killed_afterwards("test_containers", tmp_path) as prefix:
        assert own_containers(prefix, tmp_path) and networks()
    eventually(lambda: not own_containers(prefix, tmp_path) and not networks(), "their removal", pause=0.5)


@pytest.mark.cluster
def test_namespaces_are_deleted(tmp_path):
    def active():
        return output_lines(["kubectl", "get", "namespaces", "--field-selector=status.phase=Active", "--output=name"])

    if not active():
        pytest.skip("no cluster")
    with killed_afterwards("test_pods", tmp_path) as prefix:
        assert f"namespace/{prefix}left" in active()
    eventually(lambda: f"namespace/{prefix}left" not in active(), "its deletion", pause=0.5)
