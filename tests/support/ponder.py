"""Runs the indexer Ponder on ERC-20 tokens."""

import json
import os
import shutil
import subprocess
import urllib.request
from contextlib import contextmanager, suppress
from pathlib import Path

from support.networks import TIMEOUT
from support.ports import free_ports
from support.tools import NPM, install_or_skip

FINALITY = 30
"""Ponder backfills only blocks that are this deep, and reads newer ones as it follows the head."""


def install_ponder(path):
    shutil.copytree(Path(__file__).parents[1] / "data/ponder", path, dirs_exist_ok=True)
    install_or_skip("Ponder", NPM, path)


@contextmanager
def running_ponder(path, tokens, name="ponder"):
    """Yields a function that returns the rows of Ponder's table, or None before it is ready. `tokens` are the settings
    for ponder.config.ts. Each name has its own database."""
    [port], log = free_ports(1), path / f"{name}.log"
    # With the address of a database in its environment, Ponder would use that one.
    environment = {"PATH": os.environ["PATH"], "PONDER_TELEMETRY_DISABLED": "1"}
    environment |= {"TOKENS": json.dumps(tokens), "NAME": name}
    # Optimising the WebAssembly of its database takes longer than a test gains by it.
    program = ["node", "--liftoff-only", path / "node_modules/.bin/ponder"]
    command = [*program, "start", "--schema", "test", "-H", "127.0.0.1", "-p", str(port)]

    def rows():
        assert ponder.poll() is None, "Ponder has exited"
        try:
            urllib.request.urlopen(f"http://127.0.0.1:{port}/ready", timeout=TIMEOUT).close()
        except OSError:
            return None
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/transfers", timeout=TIMEOUT) as answer:
            names = ("token", "kind", "hash", "sender", "target", "amount")
            return sorted(tuple(row[name] for name in names) for row in json.load(answer))

    # Linux shares the processors between sessions (sched(7), autogroup). Each node has its own, all tests only one.
    options = {"cwd": path, "env": environment, "start_new_session": True}
    with log.open("w") as out, subprocess.Popen(command, stdout=out, stderr=out, **options) as ponder:
        with suppress(PermissionError):  # in CI's control group, priorities count instead of sessions
            os.setpriority(os.PRIO_PROCESS, ponder.pid, -10)
        try:
            yield rows
        finally:
            ponder.kill()
            print(log.read_text()[-8000:])  # pytest shows it after a failure
    assert "Inconsistent RPC response" not in log.read_text()
