"""The GoQuorum binary for tests, from the environment."""

from __future__ import annotations

import os

import pytest

GOQUORUM = os.environ.get("QUORUMKIT_GOQUORUM")
"""Path of GoQuorum 24.4.1."""

needs_goquorum = pytest.mark.skipif(GOQUORUM is None, reason="QUORUMKIT_GOQUORUM names no GoQuorum binary")
