"""Processes that do nothing, for tests of the code that recognises a process by its arguments or its environment."""

import subprocess
import sys
from contextlib import contextmanager

_CODE = "import sys, time; print('started', file=sys.stderr, flush=True); time.sleep(600)"


@contextmanager
def idle_process(*arguments, **options):
    """Yields a process that has started, and kills it at the end. `options` are those of `subprocess.Popen`.

    `Popen` returns while Linux is still loading the program. Until that is done, the process has an empty command line
    and an empty environment, so this waits for the program's first line.
    """
    with subprocess.Popen([sys.executable, "-c", _CODE, *arguments], stderr=subprocess.PIPE, **options) as process:
        try:
            assert process.stderr.readline() == b"started\n"
            yield process
        finally:
            process.kill()
