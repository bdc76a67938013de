"""Runs of CI on a small project: their verdicts, their summaries, and runs that are continued."""

import json
import shutil
import subprocess
import sys

import pytest

import ci_tests
from ci_plan import Case
from ci_results import Result, summarise
from support.paths import ROOT

TESTS = {
    "unit/test_unit.py": "def test_unit(): pass",
    "network/test_backup.py": """
import pytest
@pytest.fixture(scope="module")
def network(): return []
def test_writes(network): network.append(1)
def test_reads(network): assert network == [1]
""",
    "network/test_fails.py": "import os\ndef test_fails(): assert os.path.exists('fixed')",
    "network/test_dies.py": "import os\ndef test_dies(): os.path.exists('fixed') or os._exit(0)",
    "checkout/test_long.py": "import pytest\n@pytest.mark.release\ndef test_long(): pass",
}


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Returns a function that runs the script on that project, and returns its exit code and summary."""
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    files = {f"tests/{name}": text for name, text in TESTS.items()}
    files["pytest.ini"] = "[pytest]\npythonpath = scripts\nmarkers = release\n"
    durations = {f"tests/network/test_{name}.py::test_{name}": 240 for name in ("fails", "dies", "gone")}
    for name, text in (files | {".ci/seconds.json": json.dumps(durations)}).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    (tmp_path / "scripts").mkdir()
    for script in ROOT.glob("scripts/ci_*.py"):
        shutil.copy(script, tmp_path / "scripts")

    def run(*words):
        command = [sys.executable, "scripts/ci_tests.py", "--results=results.jsonl", *words]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
        assert not done.stderr
        return done.returncode, (tmp_path / "summary.txt").read_text()

    return run


def make_test(project):
    command = [sys.executable, "-m", "pytest", "-p", "ci_results", "--results=results.jsonl", "tests/unit"]
    subprocess.run(command, cwd=project, capture_output=True, check=True)


@pytest.mark.costly
def test_all_is_green_only_when_every_collected_test_has_passed(run, tmp_path):
    code, summary = run("all")
    assert (code, summary.splitlines()[-1]) == (1, "3 passed, 2 failed, 0 skipped")
    assert "test_dies: pytest ended with the code 0" in summary

    (tmp_path / "fixed").touch()
    assert run("all", "--continue")[0] == 1, "a failed test gets no second try"
    code, summary = run("all", "--again")
    assert code == 3 and "1 tests NOT RUN, although this run must have them:\n  tests/unit: test_unit(1)" in summary
    assert "good after an earlier failure: tests/network/test_fails.py::test_fails" in summary

    make_test(tmp_path)
    code, summary = run("all", "--continue", "--write")
    assert (code, summary.splitlines()[-1]) == (0, "6 passed, 0 failed, 0 skipped")
    assert len((tmp_path / "results.jsonl").read_text().splitlines()) == 8, "only the failed tests ran twice"
    assert [each < 240 for each in json.loads((tmp_path / ".ci/seconds.json").read_text()).values()] == [True] * 5


@pytest.mark.costly
def test_usual_run_names_what_it_left_out_and_runs_changed_tests_if_there_is_time(run, tmp_path):
    (tmp_path / "fixed").touch()
    subprocess.run(["git", "init", "--quiet"], cwd=tmp_path, check=True)  # all files are new, and so count as changed
    make_test(tmp_path)

    code, summary = run("commit", "--turn=0", "--seconds=100")
    assert code == 0
    assert summary.splitlines()[:3] == [
        "2 tests left out; `.ci/run all` runs them:",
        "  tests/checkout: test_long(1)",
        "  tests/network: test_fails(1)",
    ]
    code, summary = run("commit", "--turn=0", "--seconds=1000", "--continue")
    assert (code, summary.splitlines()[0]) == (0, "1 tests left out; `.ci/run all` runs them:")


def test_slowest_unit_tests_become_costly_and_others_return(tmp_path, monkeypatch):
    monkeypatch.setattr(ci_tests, "COSTLY", tmp_path / "costly.txt")
    listed = ["costly", "measured_costly"]
    rows = [("marked", 9, ["costly"]), ("network", 9, ["smoke"]), ("still", 5, listed), ("improved", 1, listed)]
    rows += [(f"table[{number}]", 1, []) for number in range(3)] + [(f"usual{number}", 2, []) for number in range(12)]
    cases = [Case(f"tests/unit/a.py::{name}", frozenset(markers)) for name, _, markers in rows]
    results = [Result(f"tests/unit/a.py::{name}", seconds=seconds) for name, seconds, _ in rows]

    ci_tests.store_costly(cases, results[:-1])
    assert not ci_tests.COSTLY.exists(), "an incomplete run says nothing about the other tests"
    ci_tests.store_costly(cases, results)
    assert ci_tests.COSTLY.read_text().split() == ["tests/unit/a.py::still", "tests/unit/a.py::table"]


@pytest.mark.parametrize(
    ("reason", "code"),
    [
        ("QUORUMKIT_GOQUORUM names no GoQuorum binary", 0),
        ("root may write anywhere", 0),
        ("docker is not on PATH", 1),
        ("no vault on PATH or in QUORUMKIT_VAULT", 1),
        ("ponder cannot be installed: see /root/.npm/debug.log", 1),
    ],
)
def test_skip_for_lack_of_a_program_fails_the_run(reason, code):
    found, lines = summarise(["a.py::test"], [], [Result("a.py::test", "skipped", reason=reason)])
    assert found == code
    assert reason in lines[0]
