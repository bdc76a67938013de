"""Handles a missing program or service that CI must have."""

import os

import pytest


def unavailable(reason):
    """Skips the test. In CI it fails, as a run without any container, pod or client must not be green."""
    if os.environ.get("CI"):
        pytest.fail(reason, pytrace=False)
    pytest.skip(reason)
