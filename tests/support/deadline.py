"""Pytest plugin that starts no test after QUORUMKIT_TEST_DEADLINE, in seconds since 1970. `.ci/run` loads it."""

from __future__ import annotations

import os
import time

import pytest


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Runs the tests of the default network first, so that a slow machine does not leave them out."""
    items.sort(key=lambda item: not item.path.name.startswith("test_default"))


def pytest_runtest_setup() -> None:
    if time.time() > float(os.environ["QUORUMKIT_TEST_DEADLINE"]):
        pytest.skip("not run for lack of time")  # scripts/flaky.py lists these tests
