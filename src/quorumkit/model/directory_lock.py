"""The lock that lets only one command at a time write to a network directory."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from quorumkit.errors import NodeError, NotANetworkError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.genesis_state import STATE_NAME
from quorumkit.util.files import (
    PARTIAL,
    state_directory,
)

_LOCK_TIMEOUT = 30.0  # seconds


@contextmanager
def locked(directory: NetworkDirectory) -> Iterator[None]:
    """Holds the lock of a network directory.

    Raises:
        NotANetworkError: the directory is not empty and not a network.
        NodeError: another command held the lock for 30 s.
    """
    from filelock import FileLock, Timeout

    path = directory.path
    if path.exists() and not directory.exists():
        if not path.is_dir():
            raise NotANetworkError(f"{path}: not a directory", hint="choose another path")
        known = {directory.state.name, directory.nodes.name, directory.mnemonic.name, STATE_NAME}
        foreign = sorted(
            entry.name for entry in path.iterdir() if entry.name not in known and not entry.name.endswith(PARTIAL)
        )
        # Checks again, as another command may have created the network in between; it writes the spec first.
        if foreign and not directory.exists():
            directory.check_spec_is_not_lost()
            raise NotANetworkError(
                f"{path}: not a network, and not empty ({', '.join(foreign[:3])}{' …' if len(foreign) > 3 else ''})",
                hint="choose a new or empty directory",
            )
    path.mkdir(parents=True, exist_ok=True)
    state_directory(directory.state)
    try:
        with FileLock(directory.state / "directory.lock", timeout=_LOCK_TIMEOUT):
            yield
    except Timeout:
        raise NodeError(
            f"{path}: another command is changing this network",
            hint="wait for that command to finish, or stop it",
        ) from None
