"""A network of transaction managers, stopped at the end of the test."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from support.tm_processes import Network


@pytest.fixture
def network() -> Iterator[Network]:
    # pytest's own directories are too deep for the path of a unix socket.
    with tempfile.TemporaryDirectory(prefix="qktm-") as root:
        made = Network(Path(root))
        try:
            yield made
        finally:
            made.close()
