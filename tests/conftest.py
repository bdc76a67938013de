"""Settings for all tests."""

from __future__ import annotations

import os
import signal

import pytest
from hypothesis import settings

# No deadline: the time of an example depends more on the machine's load than on the code.
settings.register_profile("quorumkit", deadline=None, derandomize=True)
settings.load_profile("quorumkit")

# A shell makes background jobs and their children ignore Ctrl-C, so tests of Ctrl-C would wait forever.
if signal.getsignal(signal.SIGINT) == signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_auto_num_workers() -> int:
    """Returns two workers for each processor, as most tests wait for half of their time."""
    return 2 * (os.cpu_count() or 1)
