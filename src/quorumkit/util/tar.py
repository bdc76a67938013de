"""Tar streams with digests and headers of limited size."""

from __future__ import annotations

import hashlib
import os
import stat
import tarfile
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from io import BufferedIOBase
from pathlib import Path, PurePosixPath
from typing import Protocol

from quorumkit.errors import CorruptFileError, NodeError

DIGESTS = "SHA256SUMS"
"""Name of the digest file, which `sha256sum --check` can read."""

_CHUNK = 1 << 20
_MAX_SIZE_IN_MEMORY = 256 << 20  # bytes; enough for the digests of more than a million files


class Writer:
    """Writes files into a tar stream, in chunks."""

    def __init__(self, stream: BufferedIOBase, seen: Callable[[int], None] = lambda size: None) -> None:
        """`seen` is called with the size of each written chunk, in bytes."""
        self._stream = stream
        self._seen = seen
        self._digests: dict[str, str] = {}
        self.size = 0
        """Total bytes of all files so far."""

    def add(self, name: str, content: bytes) -> None:
        """Adds a file from memory."""
        self._stream.write(header(name, len(content)) + content + padding(len(content)))
        self._note(name, hashlib.sha256(content).hexdigest(), len(content))

    def add_file(self, name: str, descriptor: int) -> None:
        """Adds an open file with its current size. Data that is appended meanwhile is left out.

        Raises:
            NodeError: the file became shorter meanwhile, or its name is too long.
        """
        status = os.fstat(descriptor)
        head = Header(name, status.st_size, private=not status.st_mode & 0o077, time=status.st_mtime)
        self.add_from(head, partial(os.read, descriptor))

    def add_from(self, head: Header, read: Callable[[int], bytes]) -> None:
        """Adds a file from a `read` function, which returns at most the requested number of bytes, and none at the end.

        Raises:
            NodeError: see `add_file`.
        """
        try:
            block = header(head.name, head.size, private=head.private, time=head.time)
        except ValueError as error:
            raise NodeError(f"{head.name}: cannot be backed up: {error}", hint="move the file elsewhere") from None
        digest, remaining = hashlib.sha256(), head.size
        self._stream.write(block)
        while remaining:
            if not (data := read(min(remaining, _CHUNK))):
                raise NodeError(f"{head.name}: became shorter while it was read", hint="run the same command again")
            digest.update(data)
            self._stream.write(data)
            self._seen(len(data))
            remaining -= len(data)
        self._stream.write(padding(head.size))
        self._note(head.name, digest.hexdigest(), head.size)

    def finish(self) -> None:
        """Writes the digests and the end of the archive. No file can be added afterwards."""
        content = _sums(self._digests)
        self._stream.write(header(DIGESTS, len(content)) + content + padding(len(content)) + END)

    def _note(self, name: str, digest: str, size: int) -> None:
        self._digests[name] = digest
        self.size += size


PathFilter = Callable[[PurePosixPath], bool]
"""Whether to read a file, by its path relative to its directory. If it refuses a directory, the directory is not
entered."""


class Files(Protocol):
    """The files of a directory, on this machine or elsewhere."""

    def add_to(self, writer: Writer, below: PurePosixPath, is_included: PathFilter) -> None:
        """Adds the files to a backup, below the path `below`.

        Raises:
            NodeError: there is a link that is not followed, or a file changed meanwhile.
            OSError, QuorumkitError: a file cannot be read.
        """
        ...


@dataclass(frozen=True)
class Tree:
    """A directory of this machine; implements `Files`."""

    path: Path
    follows_links: bool
    """Whether links are followed. Otherwise a link is an error: the user who can write to the directory may not be
    allowed to read the link's target."""

    def add_to(self, writer: Writer, below: PurePosixPath, is_included: PathFilter) -> None:
        for path, descriptor in files_in(self, is_included):
            writer.add_file(str(below / path), descriptor)


def files_in(
    tree: Tree, is_included: PathFilter, *, without: tuple[str, ...] = ()
) -> Iterator[tuple[PurePosixPath, int]]:
    """Yields the files below a directory in the order of their names, each with a descriptor that stays open until the
    next file. `is_included` is called for every path; directories that it refuses are not entered. Files with the
    suffixes `without` are left out at almost no cost.

    Raises:
        NodeError: there is a link that is not followed, or a link without a target, as on a disk that is not mounted.
        OSError: a file cannot be read.
    """
    entered: dict[PurePosixPath, tuple[int, int]] = {}
    for folder, folders, names, descriptor in os.fwalk(tree.path, follow_symlinks=tree.follows_links, onerror=_raise):
        relative, identity = PurePosixPath(folder).relative_to(tree.path), os.fstat(descriptor)
        if (identity.st_dev, identity.st_ino) in map(entered.get, relative.parents):  # a link to a parent directory
            folders.clear()
            continue
        entered[relative] = identity.st_dev, identity.st_ino
        folders[:] = sorted(name for name in folders if is_included(relative / name))
        names[:] = [name for name in names if not name.endswith(without)]
        for name in sorted(name for name in [*names, *folders] if is_included(relative / name)):
            flags = os.O_RDONLY | os.O_NONBLOCK | (0 if tree.follows_links else os.O_NOFOLLOW)
            try:
                mode = os.stat(name, dir_fd=descriptor, follow_symlinks=tree.follows_links).st_mode
                if stat.S_ISLNK(mode):
                    raise NodeError(
                        f"{tree.path / relative / name}: a link, which is not supported here", hint="remove it"
                    )
                if not stat.S_ISREG(mode):
                    continue
                file = os.open(name, flags, dir_fd=descriptor)
            except FileNotFoundError:
                if (tree.path / relative / name).is_symlink():
                    raise NodeError(
                        f"{tree.path / relative / name}: a link whose target is missing",
                        hint="mount its disk, or remove it",
                    ) from None
                continue  # a temporary file that was deleted meanwhile
            try:
                yield relative / name, file
            finally:
                os.close(file)


def _raise(error: OSError) -> None:
    raise error


class Entry:
    """A file in a backup. Read it before the next one is requested; unread content is still verified."""

    def __init__(self, head: Header, stream: BufferedIOBase) -> None:
        self.name, self.size, self.private = head.name, head.size, head.private
        self._stream = stream
        self._remaining = head.size
        self._digest = hashlib.sha256()

    def pieces(self) -> Iterator[bytes]:
        """Yields the file's content in chunks."""
        while self._remaining:
            data = self._stream.read(min(self._remaining, _CHUNK))
            if not data:
                raise CorruptFileError(f"the backup ends in the middle of {self.name}", hint="use another backup")
            self._remaining -= len(data)
            self._digest.update(data)
            yield data

    def content(self) -> bytes:
        """The whole content.

        Raises:
            CorruptFileError: the file is too large to hold in memory.
        """
        if self.size > _MAX_SIZE_IN_MEMORY:
            raise CorruptFileError(
                f"the backup's {self.name} is larger than such a file can be", hint="use another backup"
            )
        return b"".join(self.pieces())

    def finish(self) -> str:
        """Reads the rest of the file, and returns the digest of the whole content."""
        for _ in self.pieces():
            pass
        self._stream.read(len(padding(self.size)))
        return self._digest.hexdigest()


def entries(stream: BufferedIOBase, may_repeat: PathFilter = lambda path: False) -> Iterator[Entry]:
    """Yields all files of a backup. If the iteration ends without an error, all files match their digests and none is
    missing. Of a file that `may_repeat`, the first is yielded, and only the last has a digest.

    Raises:
        CorruptFileError: the backup is damaged or has unexpected content.
    """
    found: dict[str, str] = {}
    while True:
        try:
            head = read_header(stream)
        except NoHeader as error:
            raise CorruptFileError(
                f"the backup has content that Quorumkit never writes: {error}",
                hint="do not restore it, and check where it comes from",
            ) from None
        if head is None:
            raise CorruptFileError("the backup has no digests", hint="use another backup")
        entry = Entry(head, stream)
        if head.name == DIGESTS:
            break
        if head.name not in found:
            yield entry
        elif not may_repeat(PurePosixPath(head.name)):
            raise CorruptFileError(f"the backup has {head.name} twice", hint="use another backup")
        found[head.name] = entry.finish()
    written = entry.content()
    if written != _sums(found):
        lines = set(written.splitlines(keepends=True))
        wrong = next((name for name, digest in found.items() if _sums({name: digest}) not in lines), DIGESTS)
        raise CorruptFileError(f"the backup's {wrong} does not match its digest", hint="use another backup")
    entry.finish()
    if stream.read(len(END) + 1) != END:
        raise CorruptFileError("the backup has data after its end", hint="use another backup")


def _sums(digests: Mapping[str, str]) -> bytes:
    lines = (f"{digest}  {name}\n" for name, digest in digests.items())
    return "".join(lines).encode("utf-8", "surrogateescape")


# Tar headers (POSIX.1-1988, ustar) of one block each. Only regular files are written or accepted: no links, no devices,
# and none of tar's extensions, whose headers can have any size. `tarfile` would accept all of them.


BLOCK = tarfile.BLOCKSIZE
END = bytes(2 * BLOCK)

_MAX_SIZE = 8 << 30
"""File size in bytes from which on GNU tar's size format is used, which all tar programs can read."""
_MAX_LENGTH = 255
"""Maximum characters of a name in an error message."""


@dataclass(frozen=True)
class Header:
    """A file in a tar archive. Its fields are untrusted."""

    name: str
    size: int
    private: bool
    """Whether only the owner may read the file."""
    time: float = 0.0
    """Time of the last change, in seconds since 1970."""


class NoHeader(Exception):
    """The data is not a header that this module writes."""


def header(name: str, size: int, *, private: bool = True, time: float = 0.0) -> bytes:
    """Raises:
    ValueError: the name is too long.
    """
    info = tarfile.TarInfo(name)
    info.size, info.mtime, info.mode = size, int(time), 0o600 if private else 0o644
    block = info.tobuf(tarfile.USTAR_FORMAT if size < _MAX_SIZE else tarfile.GNU_FORMAT, "utf-8", "surrogateescape")
    if len(block) != BLOCK:
        raise ValueError("name is too long")
    return block


def padding(size: int) -> bytes:
    """The zero bytes that fill up the last block of a file's content."""
    return bytes(-size % BLOCK)


def read_header(stream: BufferedIOBase) -> Header | None:
    """Reads the next header; None at the end of the archive.

    Raises:
        NoHeader: the entry is not a regular file, or its name leads out of the archive.
    """
    block = stream.read(BLOCK)
    if block == bytes(BLOCK):
        return None
    try:
        info = tarfile.TarInfo.frombuf(block, "utf-8", "surrogateescape")
    except tarfile.HeaderError as error:
        raise NoHeader(str(error)) from None
    if info.type != tarfile.REGTYPE or info.size < 0:
        raise NoHeader(f"{info.name[:_MAX_LENGTH]!r} is not a regular file")
    parts = info.name.split("/")
    if any(part in ("", ".", "..") for part in parts) or "\0" in info.name:
        raise NoHeader(f"{info.name!r} leads out of the archive")
    return Header(info.name, info.size, private=not info.mode & 0o077, time=info.mtime)
