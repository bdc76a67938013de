"""What all tests share."""

from __future__ import annotations

import os
import signal

import pytest
from hypothesis import settings

# How long an example takes says more about what else the machine does than about the code.
settings.register_profile("quorumkit", deadline=None, derandomize=True)
settings.load_profile("quorumkit")

# A shell has what it starts in the background ignore Ctrl-C, and all that is started from there too: tests of it would
# wait for ever.
if signal.getsignal(signal.SIGINT) == signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_auto_num_workers() -> int:
    """Returns two workers for each processor, as most tests wait for half of their time."""
    return 2 * (os.cpu_count() or 1)
