"""Command line of the transaction manager: `python -m quorumkit.tm [--recover] TM.CONF`."""

from __future__ import annotations

import atexit
import gc
import sys
from pathlib import Path

from quorumkit.errors import QuorumkitError, UsageError
from quorumkit.tm.config import read_config
from quorumkit.tm.errors import kind_and_place
from quorumkit.tm.server import run


def main(arguments: list[str]) -> int:
    """Runs the transaction manager; returns the exit code."""
    try:
        paths = [argument for argument in arguments if argument != "--recover"]
        if len(paths) != 1:
            raise UsageError("usage: python -m quorumkit.tm [--recover] TM.CONF")
        run(read_config(Path(paths[0])), recover="--recover" in arguments)
    except QuorumkitError as error:
        print(f"Error: {error.message}", file=sys.stderr)
        if error.hint:
            print(f"Hint: {error.hint}", file=sys.stderr)
        return error.exit_code
    except Exception as error:
        print(f"Error: {kind_and_place(error)}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    atexit.register(gc.freeze)  # skips Python's last garbage collection, which goes through all imported modules
    sys.exit(main(sys.argv[1:]))
