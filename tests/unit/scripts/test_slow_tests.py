"""The shares of the slow tests, and runs that are continued."""

import json
import shutil
import subprocess
import sys
from itertools import chain

import pytest

from slow_tests import SHARE_SECONDS, lanes_of, seconds_of, split
from support.paths import ROOT
from support.required import unavailable


def test_each_test_is_in_one_share_of_about_five_minutes():
    groups = [(f"tests/{folder}/test_a.py::{number}",) for folder in ("network", "compose") for number in range(60)]
    durations = {test: 3 + 37 * place % 200 for place, (test,) in enumerate(groups[::2])}
    groups.append(("tests/kubernetes/test_b.py::second_in_the_alphabet", "tests/kubernetes/test_b.py::first"))

    shares = split(groups, durations)

    assert sorted(chain(*shares)) == sorted(groups)
    assert shares == split(groups[::-1], durations)
    for share in shares:
        assert max(seconds_of(lane, durations) for lane in lanes_of(share).values()) < 1.25 * SHARE_SECONDS


TESTS = """
import os, pathlib, pytest
pytestmark = pytest.mark.slow

@pytest.fixture(scope="module")
def network(): return []
def test_writes(network): network.append(1)
def test_reads(network): assert network == [1]
def test_fails(): assert pathlib.Path("mended").exists()
def test_is_killed(): pathlib.Path("mended").exists() or os._exit(0)
"""


@pytest.mark.costly
def test_run_is_green_only_when_every_test_has_passed(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    for folder in ("scripts", ".ci"):
        (tmp_path / folder).mkdir()
    script, durations = (
        shutil.copy(ROOT / "scripts/slow_tests.py", tmp_path / "scripts"),
        tmp_path / ".ci/slow-seconds.json",
    )
    (tmp_path / "pytest.ini").write_text("[pytest]\npythonpath = scripts\nmarkers = slow\n")
    (tmp_path / "test_a.py").write_text(TESTS)
    durations.write_text(json.dumps({f"test_a.py::test_{name}": 300 for name in ("writes", "reads", "fails", "gone")}))

    def run(*words):
        done = subprocess.run([sys.executable, script, *words], capture_output=True, text=True, check=False)
        return done.returncode, done.stdout.splitlines()[-1].removeprefix("slow tests: ").partition(";")[0]

    assert run("--limit", "1") == (3, "2 passed, 2 not run")
    assert run("--continue") == (1, "2 passed, 1 failed, 1 not run")
    (tmp_path / "mended").touch()
    assert run("--continue") == (1, "3 passed, 1 failed")
    assert run("--again", "--write") == (0, "4 passed")
    assert len((tmp_path / "build/slow/slow-all.jsonl").read_text().splitlines()) == 5, "only one ran twice"
    assert [seconds < 300 for seconds in json.loads(durations.read_text()).values()] == [True] * 4


@pytest.mark.parametrize(("ci", "outcome"), [("true", pytest.fail), ("", pytest.skip)])
def test_missing_platform_fails_only_in_ci(monkeypatch, ci, outcome):
    monkeypatch.setenv("CI", ci)
    with pytest.raises((pytest.fail.Exception, pytest.skip.Exception)) as raised:
        unavailable("docker is not on PATH")
    assert raised.type is outcome.Exception
