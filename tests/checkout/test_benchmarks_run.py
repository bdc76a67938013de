"""Each benchmark still works. One small round runs, and no figure is checked."""

import os
import subprocess
import sys

import pytest

from all import NAMES
from measuring import SKIPPED
from support.paths import ROOT

pytestmark = pytest.mark.release


@pytest.mark.parametrize("name", NAMES)
def test_benchmark_runs(name, tmp_path_factory):
    command = [sys.executable, ROOT / f"benchmarks/{name}.py", "--quick"]
    # A benchmark that fails leaves its network in this folder, from which the logs are then kept.
    environment = os.environ | {"TMPDIR": str(tmp_path_factory.mktemp("b"))}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    for line in done.stdout.splitlines():
        if line.startswith(SKIPPED):
            pytest.skip(line.removeprefix(SKIPPED))
