"""A tiny engine with three processes per node, started in order: `engine`, `store` and `client`.

Like a real engine, it is a package with an engine, a driver and an installer, and an entry in the list of engines.
"""

from __future__ import annotations

import pytest

from quorumkit.model import engine as engines

KIND = "fake"


def register(monkeypatch: pytest.MonkeyPatch) -> None:
    """Adds the engine to the list for the duration of the test."""
    monkeypatch.setitem(engines.PACKAGES, KIND, (__name__,))
