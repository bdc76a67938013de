"""Runs `go test` or `go vet` in rpc/, with the flags of Quorumkit's own builds. Go then reuses the packages that it
compiled for geth, which saves minutes. Does nothing if no recent Go is on PATH.

    .venv/bin/python scripts/go.py test ./...
"""

from __future__ import annotations

import subprocess
import sys
import tempfile
from pathlib import Path

from quorumkit.engines.geth_common.install import SERVER
from quorumkit.engines.go_build import flags_for, go_on_path, links_c

MODULE = Path(__file__).resolve().parent.parent / "rpc"


def main(command: str, *arguments: str) -> int:
    go = go_on_path(SERVER.oldest_go)
    if go is None:
        print(f"go {command}: skipped, as PATH has no Go {'.'.join(map(str, SERVER.oldest_go))} or newer")
        return 0
    with tempfile.TemporaryDirectory() as folder:
        flags, environment = flags_for(SERVER, go, Path(folder), c=links_c(Path(folder)))
    if command == "test":
        flags.append("-vet=off")  # `make lint` runs it
    return subprocess.run(
        [go.command, command, *flags, *arguments], cwd=MODULE, env=environment, check=False
    ).returncode


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
