"""Temporary directories and file descriptors for the work on a backup."""

from __future__ import annotations

import contextlib
import os
import resource
import tempfile
from collections.abc import Iterator
from pathlib import Path

from quorumkit.util.files import PARTIAL, mark_in_use, remove_abandoned


@contextlib.contextmanager
def scratch_directory(name: Path) -> Iterator[Path]:
    """Creates a hidden, private directory beside `name` for the `with` block. First removes those of killed calls."""
    remove_abandoned(name)
    with tempfile.TemporaryDirectory(dir=name.parent, prefix=f".{name.name}.", suffix=PARTIAL) as folder:
        held = mark_in_use(Path(folder))
        try:
            yield Path(folder).absolute()
        finally:
            os.close(held)


def allow_all_descriptors() -> int:
    """Lets this process open as many files as the system allows, and returns that number."""
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    with contextlib.suppress(ValueError, OSError):  # macOS refuses its own unlimited maximum
        resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    return resource.getrlimit(resource.RLIMIT_NOFILE)[0]
