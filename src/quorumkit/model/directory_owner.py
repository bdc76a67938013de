"""Keeps a network's files usable by their owner if root runs a command, as with `sudo`."""

from __future__ import annotations

import contextlib
import os
import pwd
import stat
import time
from collections.abc import Iterator
from pathlib import Path

from quorumkit.errors import UsageError
from quorumkit.model.advice import quoted
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_directory import NodeDirectory

_ROOT = 0
_CLOCK_TICK = 0.05  # seconds by which a file's time may be behind the clock


def _owner_of(directory: NetworkDirectory) -> os.stat_result | None:
    """Goes by the nodes' files, as a user may have made the directory or the spec for a network of root."""
    for path in [directory.path] if isinstance(directory, NodeDirectory) else [directory.nodes, directory.spec]:
        with contextlib.suppress(OSError):
            return path.stat()
    return None


def _other_owner(directory: NetworkDirectory) -> os.stat_result | None:
    """Returns the owner if root runs this command for another user's network."""
    owner = _owner_of(directory) if os.geteuid() == _ROOT else None
    return owner if owner and owner.st_uid != _ROOT else None


def user_name(uid: int) -> str:
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)


def check_may_start(directory: NetworkDirectory) -> None:
    """Refuses to start another user's nodes as root, as they would write files that their owner cannot use.

    Raises:
        UsageError: root runs this command.
    """
    if owner := _other_owner(directory):
        user = user_name(owner.st_uid)
        raise UsageError(
            f"{directory.path}: belongs to {user}, who could not use the files of nodes that root starts",
            hint=f"run the same command as {user}, without sudo",
        )


@contextlib.contextmanager
def keeping_owner(directory: NetworkDirectory) -> Iterator[None]:
    """Gives the files that root writes in another user's network during the block to that user."""
    owner, began = _other_owner(directory), time.time() - _CLOCK_TICK
    try:
        yield
    finally:
        for folder, name, file in _entries(directory.path) if owner else ():
            # A hard link could lead to one of root's own files.
            is_plain = file.st_nlink == 1 or stat.S_ISDIR(file.st_mode)
            if owner and file.st_uid == _ROOT and file.st_mtime >= began and is_plain:
                with contextlib.suppress(OSError):
                    os.chown(name, owner.st_uid, owner.st_gid, dir_fd=folder, follow_symlinks=False)


def ownership_hint(directory: NetworkDirectory) -> str | None:
    """Returns the way out of a "permission denied" if root has left files in this user's network."""
    with contextlib.suppress(OSError):
        if (uid := os.geteuid()) != _ROOT and directory.path.stat().st_uid == uid:
            files = (file for _, name, file in _entries(directory.path) if name != "lost+found")
            if any(file.st_uid == _ROOT for file in files):
                command = f"sudo chown -R {user_name(uid)}: {quoted(directory.path)}"
                return f"files in it belong to root: stop nodes that root has started, and run `{command}`"
    return None


def _entries(top: Path) -> Iterator[tuple[int, str, os.stat_result]]:
    """Yields all files and folders, each with the descriptor of its folder. Follows no link below `top`."""
    with contextlib.suppress(FileNotFoundError):
        for _, folders, names, folder in os.fwalk(top.resolve()):
            for name in (*folders, *names):
                with contextlib.suppress(OSError):
                    yield folder, name, os.stat(name, dir_fd=folder, follow_symlinks=False)
