"""Handles a missing program or service that CI must have."""

import os
import shutil

import pytest


def unavailable(reason):
    """Skips the test. In CI it fails, as a run without any container, pod or client must not be green."""
    if os.environ.get("CI"):
        pytest.fail(reason, pytrace=False)
    pytest.skip(reason)


def require(*programs):
    """Calls `unavailable` unless all these programs are on PATH."""
    if missing := [name for name in programs if not shutil.which(name)]:
        unavailable(f"no {', '.join(missing)} on PATH")


def skip_unless(found, reason):
    """Returns a marker that skips a test before its fixtures start. In CI it skips nothing, so the code that needs the
    program must also call `unavailable`."""
    return pytest.mark.skipif(not found and not os.environ.get("CI"), reason=reason)
