"""Finds out whether nodes could start from a backup, without the room for a restore.

While the backup is written or read, its files appear in a temporary directory, for `check_start`. Large files that
it does not read only get their sizes there. On Linux, keys stay in memory.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import tempfile
from collections.abc import Callable, Iterator, Sequence
from io import BufferedIOBase
from pathlib import Path, PurePosixPath
from typing import IO, Self

from quorumkit.backup.contents import CHAIN, NODES, BackupSummary
from quorumkit.backup.resources import allow_all_descriptors, scratch_directory
from quorumkit.errors import NewerFormatError, QuorumkitError
from quorumkit.membership.start_check import PAYLOADS, check_start
from quorumkit.model.device_key import device_keys
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.key_files import KINDS
from quorumkit.platforms.identities import check_network_files
from quorumkit.platforms.launch import read_launch
from quorumkit.util.files import private_directory
from quorumkit.util.tar import Header, Writer

_MEMORY, _DESCRIPTORS = Path("/dev/shm"), Path("/proc/self/fd")  # noqa: S108 - its files have no names
_SMALL = 1 << 16  # bytes
_BEGINNING = 100
"""Bytes that a large file keeps: SQLite's header."""


class Outline(contextlib.ExitStack):
    """The outline of one backup, below the directory `room`. Unless it `needs_payloads`, it leaves out a payload store
    that would take over half of the free room, as a snapshot has checked the original."""

    def __init__(self, backed_up: BackupSummary, room: Path, *, needs_payloads: bool, only: Sequence[str] = ()) -> None:
        super().__init__()
        self._backed_up, self._room, self._needs_payloads = backed_up, room, needs_payloads
        self._nodes = only or backed_up.nodes
        self._source = self._nodes[0] if only and backed_up.chain_of else backed_up.chain_of
        """The node that gets the shared chain."""
        self._without_payloads: set[str] = set()

    def __enter__(self) -> Self:
        allow_all_descriptors()
        self._path = self.enter_context(scratch_directory(self._room / f"quorumkit-outline-{os.getuid()}"))
        return self

    @contextlib.contextmanager
    def receiving(self, name: str, size: int, *, stored: Path | None = None) -> Iterator[Callable[[bytes], object]]:
        """Adds a file of the backup, and yields the function that takes its content. `stored` is the place to which a
        restore writes that file anyway.

        Raises:
            QuorumkitError: there is no room for a payload store.
        """
        file = PurePosixPath(name)
        if file.is_relative_to(CHAIN):
            file = NODES / (self._source or "") / file.relative_to(CHAIN)
        path = private_directory((self._path / file).parent) / file.name
        if stored and (size > _SMALL or file.match(f"{PAYLOADS}*")):
            path.symlink_to(stored.absolute())
            yield len
            return
        kept = size if self._keeps(file, size) else _BEGINNING
        with self._created(path, in_memory=size <= _SMALL and _may_be_secret(file)) as copy:
            yield lambda data: copy.write(data[: kept - copy.tell()])
            copy.truncate(size)

    def fault(self) -> str | None:
        """Returns the reason why a node could not start from the files so far; None if all could.

        Raises:
            NewerFormatError: only a newer Quorumkit can tell.
        """
        try:
            if not self._backed_up.node_directory:
                check_network_files(NetworkDirectory(self._path))
            for name in self._nodes:
                node = self._path / NODES / name
                check_start(node, chain=self._source in (None, name), thorough=name not in self._without_payloads)
                read_launch(node)
        except NewerFormatError:
            raise
        except QuorumkitError as error:
            return error.message.replace(f"{self._path}/", "")
        return None

    def devices(self) -> list[str]:
        """Returns the addresses of the validator keys that the backup only names. Call it if there is no `fault`."""
        return [key.address for name in self._nodes for key in device_keys(self._path / NODES / name)]

    def _keeps(self, file: PurePosixPath, size: int) -> bool:
        if not file.match(f"{NODES}/*/{PAYLOADS}*"):
            return size <= _SMALL or file.suffix in (".json", ".yaml", ".conf") or file.name.startswith("MANIFEST-")
        if file.parts[1] not in self._nodes:
            return False
        if size < shutil.disk_usage(self._path).free // 2:
            return True
        if self._needs_payloads:
            raise QuorumkitError(
                f"{self._room}: too little room to check {file} ({size // 1_000_000} MB)",
                hint="set TMPDIR to a directory with twice that room",
            )
        self._without_payloads.add(file.parts[1])
        return False

    def _created(self, path: Path, *, in_memory: bool) -> contextlib.AbstractContextManager[IO[bytes]]:
        if not (in_memory and _DESCRIPTORS.is_dir() and os.access(_MEMORY, os.W_OK)):
            return path.open("xb")
        file = self.enter_context(tempfile.TemporaryFile(dir=_MEMORY, buffering=0))  # noqa: SIM115
        path.symlink_to(_DESCRIPTORS / str(file.fileno()))
        return contextlib.nullcontext(file)


def _may_be_secret(file: PurePosixPath) -> bool:
    """Whether a file is a key, or outside the databases. A keystore is encrypted, and would not count as a link."""
    is_data = "data" in file.parts or file.match(f"{PAYLOADS}*")
    return not is_data or any(file.match(kind.pattern) for kind in KINDS if kind.name != "account")


class OutlineWriter(Writer):
    """A `Writer` that also gives its files to an outline."""

    def __init__(self, stream: BufferedIOBase, seen: Callable[[int], None], outline: Outline) -> None:
        super().__init__(stream, seen)
        self._outline = outline

    def add_from(self, head: Header, read: Callable[[int], bytes]) -> None:
        with self._outline.receiving(head.name, head.size) as take:

            def read_for_both(size: int) -> bytes:
                take(data := read(size))
                return data

            super().add_from(head, read_for_both)
