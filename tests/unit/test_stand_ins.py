"""The guard in conftest.py, which fails a unit test that runs Docker, Helm, Node.js or the like."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest

pytest_plugins = ["pytester"]

TESTS = """
import contextlib, shutil, subprocess
import pytest
from quorumkit.util.commands import docker

def test_ignores_the_error():
    with contextlib.suppress(Exception):
        docker("ps")

def test_calls_from_a_child():
    subprocess.run(["sh", "-c", "helm list; true"], check=True)

def test_skips_afterwards():
    if subprocess.run(["kubectl", "version"]).returncode:
        pytest.skip("no cluster")

@pytest.fixture(scope="module")
def installed():
    subprocess.run(["npm", "ls"])

def test_calls_in_a_fixture(installed): pass

@pytest.fixture
def cleaned():
    yield
    subprocess.run(["podman", "rm"])

def test_calls_in_a_teardown(cleaned): pass

def test_only_looks():
    assert "stand-ins" in shutil.which("docker")

@pytest.mark.costly
@pytest.mark.real_programs("node")
def test_asks():
    assert subprocess.check_output(["node"]) == b"real\\n"

@pytest.mark.costly
@pytest.mark.real_programs("node")
def test_asks_for_another_program():
    subprocess.run(["docker", "info"])

@pytest.mark.real_programs("node")
def test_asks_in_make_test(): pass

@pytest.mark.costly
@pytest.mark.real_programs("npx")
def test_asks_for_a_missing_program(): pass
"""


@pytest.mark.parametrize("installed", [["node"], ["node", "docker", "helm", "kubectl", "npm"]])
def test_call_fails_the_test_whether_or_not_the_program_is_installed(pytester, monkeypatch, installed):
    programs = pytester.mkdir("bin")
    (programs / "sh").symlink_to(shutil.which("sh"))
    for name in installed:
        (programs / name).write_text("#!/bin/sh\necho real\n")
        (programs / name).chmod(0o755)
    monkeypatch.setenv("PATH", str(programs))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    pytester.makeini("[pytest]\nmarkers = costly")
    pytester.makeconftest(Path(__file__).with_name("conftest.py").read_text(encoding="utf-8"))
    pytester.makepyfile(TESTS)

    reports = pytester.inline_run("--assert=plain").getreports("pytest_runtest_logreport")

    failures = {each.head_line: each.longreprtext for each in reports if each.failed}
    expected = {
        "test_ignores_the_error": "ran `docker ps`",
        "test_calls_from_a_child": "ran `helm list`",
        "test_skips_afterwards": "ran `kubectl version`",
        "test_calls_in_a_fixture": "ran `npm ls`",
        "test_calls_in_a_teardown": "ran `podman rm`",
        "test_asks_for_another_program": "ran `docker info`",
        "test_asks_in_make_test": "must be `costly` too",
    }
    assert failures.keys() == expected.keys()
    for name, text in expected.items():
        assert text in failures[name]
    assert [each.head_line for each in reports if each.skipped] == ["test_asks_for_a_missing_program"]
    assert os.environ["PATH"] == str(programs), "tests outside tests/unit need the real programs"
