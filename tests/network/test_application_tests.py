"""The examples of docs/how-to/test-your-application.md, and Python programs that are killed."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from quorumkit.engines.base import Binary
from support.networks import eventually

pytestmark = pytest.mark.network

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs/how-to/test-your-application.md").read_text(encoding="utf-8")
EXAMPLES = re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL)
ARTIFACT = json.loads((ROOT / "tests/data/Counter.json").read_text(encoding="utf-8"))

WAITS = """
import time
from quorumkit import start_network

with start_network(nodes=1):
    print("up", flush=True)
    time.sleep(600)
"""


@pytest.fixture
def work(tmp_path: Path, bft: Binary) -> Path:
    """A directory for programs, with one for their temporary files."""
    (tmp_path / "tmp").mkdir()
    return tmp_path


def run(work: Path, *arguments: str) -> str:
    command = [sys.executable, *arguments]
    done = subprocess.run(command, cwd=work, env=environment(work), capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert nothing_left(work)
    return done.stdout


def environment(work: Path) -> dict[str, str]:
    return {**os.environ, "TMPDIR": str(work / "tmp")}


def nothing_left(work: Path) -> bool:
    """Returns whether no process uses this directory and no temporary network remains in it."""
    for process in psutil.process_iter():
        try:
            if process.cwd().startswith(str(work)) or str(work) in " ".join(process.cmdline()):
                return False
        except (psutil.Error, OSError):
            continue
    return not list((work / "tmp").glob("quorumkit-*"))


def test_pytest_examples(work: Path) -> None:
    assert ARTIFACT["source"] in PAGE  # the page shows the compiled source
    artifact = work / "out/Counter.sol/Counter.json"
    artifact.parent.mkdir(parents=True)
    artifact.write_text(json.dumps(ARTIFACT))
    [private] = [example for example in EXAMPLES if "private_url" in example]
    (work / "test_private.py").write_text(private)
    others = [example for example in EXAMPLES if example != private]
    tests = [example for example in others if "def test_" in example]
    (work / "test_counter.py").write_text("\n\n".join(tests))
    [marker] = [example for example in others if "pytest.mark" in example]
    test = "def test(quorum_network):\n    assert [len(quorum_network.nodes), quorum_network.chain_id] == [2, 31337]\n"
    (work / "test_marked.py").write_text(f"import pytest\n{marker}\n{test}")
    assert "4 passed" in run(work, "-m", "pytest", "-q", "-p", "no:cacheprovider")


def test_script_examples(work: Path) -> None:
    first, second = (example for example in EXAMPLES if "start_network" in example and "pytest" not in example)
    assert run(work, "-c", first).startswith("http://127.0.0.1:")
    states = run(work, "-c", second)
    assert states.startswith("['stopped', ")
    assert (work / "mynet/quorumkit.yaml").exists()


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM, signal.SIGINT])
def test_killed_program_leaves_nothing_behind(work: Path, number: signal.Signals) -> None:
    program = subprocess.Popen(
        [sys.executable, "-c", WAITS], env=environment(work), stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
    )
    with program:
        assert program.stdout is not None
        assert program.stdout.readline() == b"up\n"
        program.send_signal(number)
    eventually(lambda: nothing_left(work), "its node program ends too")
