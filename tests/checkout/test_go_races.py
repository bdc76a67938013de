"""Go's tests with the race detector.

They take several times as long with it, and the largest package would take more than a run of CI has to spare. So each
case has a part of one package, and a package that grows gets more parts.
"""

import math
import re
import subprocess
import sys

import pytest

from support.paths import ROOT

TESTS_IN_A_PART = 25


def parts():
    for folder in sorted({path.parent for path in ROOT.glob("rpc/**/*_test.go")}):
        text = "".join(path.read_text(encoding="utf-8") for path in sorted(folder.glob("*_test.go")))
        names = re.findall(r"^func ((?!TestMain\()(?:Test|Fuzz|Example)\w*)\(", text, re.MULTILINE)
        package, count = str(folder.relative_to(ROOT)), math.ceil(len(names) / TESTS_IN_A_PART)
        for part in range(count):
            yield pytest.param(package, names[part::count], id=f"{package}-{part + 1}")


@pytest.mark.parametrize(("package", "names"), [*parts()])
def test_package_has_no_data_race(package, names):
    # The processor is the limit here. More tests at once would only bring each of them nearer to its time limits.
    flags = ["-race", "-short", "-parallel=2", "-count=1", f"-run=^({'|'.join(names)})$"]
    command = [sys.executable, ROOT / "scripts/go.py", "test", *flags, f".{package.removeprefix('rpc')}"]
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    if done.stdout.startswith("go test: skipped"):
        pytest.skip(done.stdout.strip())
    assert done.returncode == 0 and done.stdout.startswith("ok") and "no tests to run" not in done.stdout, done.stdout
