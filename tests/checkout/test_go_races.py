"""Go's tests with the race detector. They take several times as long with it, so each package is a test of its own."""

import subprocess
import sys

import pytest

from support.paths import ROOT

PACKAGES = sorted({str(path.parent.relative_to(ROOT)) for path in ROOT.glob("rpc/**/*_test.go")})


@pytest.mark.parametrize("package", PACKAGES)
def test_package_has_no_data_race(package):
    command = [sys.executable, ROOT / "scripts/go.py", "test", "-race", "-count=1", f".{package.removeprefix('rpc')}"]
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    if done.stdout.startswith("go test: skipped"):
        pytest.skip(done.stdout.strip())
    assert done.returncode == 0 and done.stdout.startswith("ok"), done.stdout
