"""Fixes those files of a node that need no decision of its operator, and names the remedy for the others."""

from __future__ import annotations

import contextlib
import os
import re
import stat
from pathlib import Path

from quorumkit.model.node_keys import NODEKEY
from quorumkit.model.stores import ANY_NODE, PAYLOADS_LOST, SET_ASIDE, Storage
from quorumkit.util.files import allow_writing, remove_tree, write_atomic
from quorumkit.util.reporting import LogFunction

MIN_FREE_SPACE = 64 * 1024
"""Bytes of free disk space below which a node cannot work."""

_MAX_COPY = 2**20  # bytes
_OWN_FOLDERS = ("data", "tm", "cometbft/data")
_ROOM = re.compile(
    r"no space left on device|disk quota exceeded|no space left on the disk|low disk space|file too large",
    re.IGNORECASE,
)


class Upkeep:
    """Looks after one node's directory. Its errors are left to the start or probe that meets them."""

    def __init__(self, directory: Path, log: LogFunction) -> None:
        self._directory, self._log = directory, log
        self.storage = Storage()
        self._copies: dict[Path, tuple[bytes, int]] = {}

    def keep_configuration(self) -> None:
        """Copies the configuration into memory, and puts back a file that is lost. Otherwise a client that crashes
        would stay down until somebody runs `up`. A file that was edited stays as it is."""
        if not os.path.exists(self._directory / NODEKEY):  # noqa: PTH110  the whole node is lost, or is being replaced
            self._copies.clear()
        for name in self.storage.configuration:
            with contextlib.suppress(OSError):
                path = self._directory / name
                content = _start_of(path)
                if len(content) > _MAX_COPY:
                    continue
                if content and b"\0\0" not in content:
                    self._copies[name] = content, stat.S_IMODE(path.stat().st_mode)
                elif name in self._copies:
                    content, mode = self._copies[name]
                    write_atomic(path, content, mode=mode)
                    self._log("WARN", f"{name} was missing or damaged, and is written again")

    def allow_writing(self) -> None:
        """Makes the databases writable. Keys may be read-only on purpose."""
        for top in _OWN_FOLDERS:
            for folder, folders, names in os.walk(self._directory / top):
                folders[:] = set(folders) - {SET_ASIDE, "keystore"}
                paths = (Path(folder, name) for name in ("", *names) if not name.endswith(("key", ".secret")))
                for path in allow_writing(paths):
                    self._log("WARN", f"{path} was read-only, and is writable again")

    def note_lost_payloads(self) -> None:
        """Call it before the transaction manager creates an empty store."""
        stores, top = {store.name: store for store in self.storage.stores}, self._directory
        with contextlib.suppress(OSError, KeyError):
            file, repair = top / stores["payloads"].paths[0], stores["payloads"].marker
            is_expected = (top / stores["private-state"].paths[0]).exists() and not (repair and (top / repair).exists())
            if is_expected and not (file.exists() and file.stat().st_size):
                (top / PAYLOADS_LOST).touch()

    def clear_scratch(self) -> None:
        """Deletes the files without value, in case one of them keeps a program from starting."""
        for path in [each for pattern in self.storage.scratch for each in self._directory.glob(pattern)]:
            with contextlib.suppress(OSError):
                (remove_tree if path.is_dir() else Path.unlink)(path)


def _start_of(path: Path) -> bytes:
    with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
        return file.read(_MAX_COPY + 1)
    return b""


def explain_disk_problem(reason: str, directory: Path, storage: Storage, *, free: int, can_sync: bool) -> str:
    """Adds a disk problem and its remedy to the reason for which a node exited. `free` is in bytes. `can_sync` says
    whether the node may start with a new chain."""
    if _ROOM.search(reason) or free < MIN_FREE_SPACE:
        return f"{directory}: no space left on the disk: {reason} (free some space and run `quorumkit up` again)"
    if (store := storage.blamed_for(reason)) is None:
        if can_sync and (store := storage.suspected_for(reason)):
            return f"{reason} (if this lasts, its files may be damaged: {store.remedy(ANY_NODE)})"
        return reason
    remedy = store.remedy(ANY_NODE)
    if store.name == "chain" and not can_sync:
        remedy = "restore it from a backup, or replace the node: quorumkit node replace NODE"
    return f"{directory}: files on the disk are corrupted: {reason} ({remedy})"
