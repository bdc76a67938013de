"""A test that fails leaves the logs and statuses of its nodes, and none of their keys."""

from __future__ import annotations

import json
import os
import subprocess
import sys

import pytest

from support.paths import ROOT

pytestmark = [pytest.mark.network, pytest.mark.usefixtures("bft")]

TESTS = """
import json
from pathlib import Path

import pytest

from support import evidence
from support.networks import brought_up, quorumkit

HERE = Path(__file__).parent
evidence.FAILURES = HERE / "failures"


@pytest.fixture
def member(tmp_path):
    # On 127.0.0.1, a member could take the port of another test's node while that node restarts.
    with brought_up(tmp_path / "bank", "-n", "1", "--member", "bank", "--host", "127.0.0.61") as network:
        keys = [*network.keys().values(), *(file.read_bytes() for file in network.path.rglob("join-secret"))]
        (HERE / "keys.json").write_text(json.dumps([key.decode().strip() for key in keys]))
        yield network


def test_fixture_removes_the_nodes(member):
    assert False


def test_finally_removes_the_nodes(tmp_path):
    with brought_up(tmp_path / "bank", "-n", "1"):
        assert False


def test_expected_error(tmp_path):
    with pytest.raises(KeyError):
        try:
            raise KeyError
        finally:
            quorumkit("down", tmp_path)
"""


def test_failed_tests_keep_logs_and_statuses_but_no_keys(tmp_path):
    (tmp_path / "test_it.py").write_text(TESTS)
    (tmp_path / "conftest.py").write_text((ROOT / "tests/conftest.py").read_text())
    command = [sys.executable, "-m", "pytest", "-p", "no:quorumkit", "--basetemp", tmp_path / "t", "test_it.py"]
    environment = os.environ | {"PYTHONPATH": f"{ROOT}/tests:{ROOT}/scripts"}
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert "2 failed, 1 passed" in done.stdout, done.stdout

    folders = sorted((tmp_path / "failures").iterdir())
    assert [each.name for each in folders] == [
        f"test_it.py-test_{who}_removes_the_nodes.1" for who in ("finally", "fixture")
    ]
    keys = json.loads((tmp_path / "keys.json").read_text())
    assert len(keys) >= 3
    for folder in folders:
        assert str(folder) in done.stdout
        [status], [log] = folder.glob("*/bank/status.json"), folder.rglob("node1.log")
        assert json.loads(status.read_text())["nodes"][0]["state"] == "running"
        assert "INFO" in log.read_text()
        files = [file for file in folder.rglob("*") if file.is_file()]
        assert {file.name for file in files} == {"status.json", "node1.log", "supervisor.log"}
        assert not [file for file in files for key in keys if key in file.read_text()]
