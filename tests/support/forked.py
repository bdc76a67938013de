"""Runs commands in processes that are forked from one which has imported Quorumkit.

Imports are nine tenths of a short command's processor time, and the tests run thousands of commands. Each command still
has its own process, environment and pipes. The node programs that it starts are new interpreters, and so are the
commands of `support.networks.begin` and of the tests of the installation.
"""

from __future__ import annotations

import contextlib
import functools
import gc
import multiprocessing
import os
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from multiprocessing import forkserver
from multiprocessing.connection import wait
from pathlib import Path

from support import evidence
from support.commands import COMMAND
from support.paths import ROOT

_READ_AT_START = ("PYTHON", "SSL_", "LANG", "LC_", "TZ")
"""Prefixes of the environment variables that an interpreter or a library reads only once."""

# Starting a process collects the exit codes of the others, and only one thread may read such a code.
_lock = threading.Lock()


def _read_at_start(environment):
    return {name: value for name, value in environment.items() if name.startswith(_READ_AT_START)}


_USUAL = _read_at_start(os.environ)


@functools.cache
def _context():
    context = multiprocessing.get_context("forkserver")
    context.set_forkserver_preload([__name__, "support.preloaded", "ruamel.yaml"])
    # Python 3.11 does not pass `sys.path` to the server, and ignores the modules that it cannot find.
    before = os.environ.get("PYTHONPATH")
    os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, [before, str(ROOT / "tests")]))
    try:
        forkserver.ensure_running()
    finally:
        if before is None:
            del os.environ["PYTHONPATH"]
        else:
            os.environ["PYTHONPATH"] = before
    return context


def run_command(arguments, *, env=None, input=None, cwd=None, timeout):
    """Does what `subprocess.run` does for `quorumkit` with these arguments, with text and captured output."""
    words, environment = [*map(str, arguments)], dict(os.environ if env is None else env)
    evidence.before(words)
    if _read_at_start(environment) != _USUAL or _read_at_start(os.environ) != _USUAL:
        options = {"env": environment, "input": input or "", "cwd": cwd, "timeout": timeout}
        return subprocess.run([*COMMAND, *words], capture_output=True, text=True, check=False, **options)
    (its_input, stdin), (stdout, its_output), (stderr, its_errors) = (multiprocessing.Pipe(False) for _ in range(3))
    its_ends = (its_input, its_output, its_errors)
    with _lock:
        process = _context().Process(target=_run, args=(words, environment, Path(cwd or ".").absolute(), its_ends))
        process.start()
    for end in its_ends:
        end.close()
    with ThreadPoolExecutor(3) as threads:
        threads.submit(_write, stdin, input or "")
        outputs = [threads.submit(_read, end) for end in (stdout, stderr)]
        has_ended = False
        try:
            has_ended = bool(wait([process.sentinel], timeout))
        finally:
            if not has_ended:
                os.kill(process.pid, signal.SIGKILL)
            with _lock:
                process.join()
    out, err = (each.result() for each in outputs)
    if not has_ended:
        raise subprocess.TimeoutExpired(words, timeout, out, err)
    return subprocess.CompletedProcess(words, process.exitcode, out, err)


def _write(end, text):
    with end, contextlib.suppress(BrokenPipeError), open(end.fileno(), "w", closefd=False) as file:
        file.write(text)


def _read(end):
    with end, open(end.fileno(), closefd=False) as file:
        return file.read()


def _run(words, environment, directory, ends):
    gc.freeze()  # a collection would copy the pages of all modules
    for number, end in enumerate(ends):
        os.dup2(end.fileno(), number)
        end.close()
    sys.stdin, sys.stdout = open(0, closefd=False), open(1, "w", closefd=False)  # noqa: SIM115
    sys.stderr = open(2, "w", buffering=1, errors="backslashreplace", closefd=False)  # noqa: SIM115
    os.chdir(directory)
    os.environ.clear()
    os.environ.update(environment)
    sys.argv = ["quorumkit", *words]
    from quorumkit.cli.main import main

    main()
