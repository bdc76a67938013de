"""Files in memory, for secrets that a program or library reads only from a path. They need Linux."""

from __future__ import annotations

import contextlib
import ctypes
import errno
import os
from collections.abc import Iterator

_CLOSE_ON_EXEC = 1
"""`MFD_CLOEXEC` in linux/memfd.h."""


@contextlib.contextmanager
def memory_file(content: bytes) -> Iterator[tuple[int, str]]:
    """Yields the descriptor of a file in memory, and its path here and in a child that inherits it. Calls the C
    library, as Pythons that were built for old systems, such as conda-forge's, lack `os.memfd_create`."""
    if (create := getattr(ctypes.CDLL(None, use_errno=True), "memfd_create", None)) is None:
        raise OSError(errno.ENOSYS, "the C library has no memfd_create")
    if (descriptor := create(b"key", _CLOSE_ON_EXEC)) < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    with os.fdopen(descriptor, "wb", buffering=0) as file:
        file.write(content)
        yield descriptor, f"/proc/self/fd/{descriptor}"
