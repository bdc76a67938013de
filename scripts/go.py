"""Runs `go test` or `go vet` in rpc/, with the flags of Quorumkit's own builds. Go then reuses the packages that it
compiled for geth, which saves minutes. Does nothing if no supported Go is on PATH.

    .venv/bin/python scripts/go.py test ./...
    .venv/bin/python scripts/go.py test-quick     # or test-costly: the two parts in scripts/go_tests.py
"""

from __future__ import annotations

import subprocess
import sys
import tempfile
from pathlib import Path

from go_tests import selections
from quorumkit.engines.geth_common.install import SERVER
from quorumkit.engines.go_flags import flags_for, links_c
from quorumkit.engines.go_toolchain import go_on_path, supported

MODULE = Path(__file__).resolve().parent.parent / "rpc"


def main(command: str, *arguments: str) -> int:
    runs: list[list[str]] = [[]]
    if command in ("test-quick", "test-costly"):
        command, runs = "test", selections(MODULE, costly=command == "test-costly")
    go = go_on_path(SERVER.oldest_go)
    if go is None:
        print(f"go {command}: skipped, as PATH has no {supported(SERVER.oldest_go)}")
        return 0
    with tempfile.TemporaryDirectory() as folder:
        flags, environment = flags_for(SERVER, go, Path(folder), c=links_c(Path(folder)))
    if command == "test":
        flags.append("-vet=off")  # `make lint` runs it
        flags.append("-timeout=20m")  # `private` shares two cores with pytest, and then takes most of the default of 10
        flags.append("-exec=env -u GOGC -u GOMEMLIMIT")  # these are for the compiler, not for the tests
    commands = [[go.command, command, *flags, *arguments, *selection] for selection in runs]
    return max(abs(subprocess.call(each, cwd=MODULE, env=environment)) for each in commands)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
