"""Skips tests that need a missing program. Such a skip fails a run of CI (scripts/ci_results.py)."""

import shutil

import pytest


def require(*programs):
    """Skips the test unless all these programs are on PATH."""
    if missing := [name for name in programs if not shutil.which(name)]:
        pytest.skip(f"no {', '.join(missing)} on PATH")
