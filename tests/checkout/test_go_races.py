"""Go's tests with the race detector.

They take several times as long with it, and the largest package would take more than a run of CI has to spare. So each
case has a part of one package, and a package that grows gets more parts.
"""

import math
import subprocess
import sys
from pathlib import Path

import pytest

import go_tests
from support.paths import ROOT

TESTS_IN_A_PART = 20


def parts():
    for folder, names in go_tests.tests_by_package(ROOT / "rpc").items():
        package, count = str(Path("rpc", folder)), math.ceil(len(names) / TESTS_IN_A_PART)
        for part in range(count):
            yield pytest.param(package, names[part::count], id=f"{package}-{part + 1}")


@pytest.mark.parametrize(("package", "names"), [*parts()])
def test_package_has_no_data_race(package, names):
    # The processor is the limit here. More tests at once would only bring each of them nearer to its time limits.
    flags = ["-race", "-short", "-parallel=2", "-count=1", f"-run={go_tests.pattern(names)}"]
    command = [sys.executable, ROOT / "scripts/go.py", "test", *flags, f".{package.removeprefix('rpc')}"]
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    if done.stdout.startswith("go test: skipped"):
        pytest.skip(done.stdout.strip())
    assert done.returncode == 0 and done.stdout.startswith("ok") and "no tests to run" not in done.stdout, done.stdout
