"""Keeps built and packaged Go programs in the user's cache."""

from __future__ import annotations

import fcntl
import json
import os
import shutil
import time
from contextlib import suppress
from pathlib import Path

from quorumkit.engines.base import Binary
from quorumkit.engines.go_program import GoProgram, program_path
from quorumkit.util.files import cache_directory, to_json, write_atomic

_DAY = 24 * 3600
_UNUSED = 7 * _DAY
"""Seconds after which a program in the cache counts as unused."""


def find_built(program: GoProgram, version: str) -> Binary | None:
    """Returns a program from the cache: the one built here, or else one from an installed package. Ignores files that
    have changed since."""
    built = program_path(program.name, version, machine=program.machine)
    packaged = sorted(built.parent.parent.glob(f"{built.parent.name}-*/{program.name}"))
    return next((found for path in (built, *packaged) if (found := read_kept(path))), None)


def read_kept(path: Path) -> Binary | None:
    """Returns the program at that path of the cache, if it exists and is unchanged."""
    record = path.with_suffix(".json")
    try:
        recorded = json.loads(record.read_bytes())
        now = path.stat()
        # Compare size and time, not the digest, as every command runs this.
        if [now.st_size, now.st_mtime_ns] != [recorded["size"], recorded["mtime_ns"]]:
            return None
        if time.time() - record.stat().st_mtime > _DAY:
            with suppress(OSError):
                os.utime(record)  # for `remove_unused`
        return Binary(path, str(recorded["version"]), str(recorded["sha256"]))
    except (OSError, ValueError, KeyError, TypeError):
        return None


def keep(path: Path, source: Path, record: dict[str, object], *, link: bool = False) -> None:
    """Puts a program into the cache at `path`, with a record for `read_kept` next to it. With `link`, saves the space
    of a copy if the file system allows it."""
    partial = path.with_suffix(".partial")
    partial.unlink(missing_ok=True)
    if link:
        with suppress(OSError):
            os.link(source.resolve(), partial)
    if not partial.exists():
        shutil.copyfile(source, partial)
    if not os.access(partial, os.X_OK):
        partial.chmod(0o755)
    partial.replace(path)
    written = path.stat()
    record |= {"size": written.st_size, "mtime_ns": written.st_mtime_ns}
    write_atomic(path.with_suffix(".json"), to_json(record))


_held: dict[Path, int] = {}
"""Locked directories of the programs that this process starts, with their descriptors."""


def hold(binary: Binary) -> None:
    """Keeps a client and its helper programs from `remove_unused` until this process ends."""
    cache = cache_directory()
    for folder in {each.path.parent for each in (binary, *binary.helpers.values())} - _held.keys():
        if folder.is_relative_to(cache):
            with suppress(OSError):  # a file system without locks
                _held[folder] = os.open(folder, os.O_RDONLY)
                fcntl.flock(_held[folder], fcntl.LOCK_SH)


def remove_unused(program: GoProgram) -> None:
    """Removes old builds of a program that belongs to Quorumkit, as every change of its source adds one to the cache.
    Keeps those that a command used in the last week, or that a node program holds. Clients stay, as existing networks
    may need a version that can no longer be built."""
    if program.source is None:
        return
    for record in program.path.parent.parent.glob(f"{program.name}-*/{program.name}.json"):
        with suppress(OSError):
            descriptor = os.open(record.parent, os.O_RDONLY)
            try:
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
                if time.time() - record.stat().st_mtime > _UNUSED:
                    shutil.rmtree(record.parent)
            finally:
                os.close(descriptor)


def lacks_c(program: GoProgram, binary: Binary) -> bool:
    """Returns whether a program in the cache would be faster if there had been a C compiler when it was built."""
    record = json.loads(binary.path.with_suffix(".json").read_bytes())
    return program.faster_with_c and not record.get("c")
