"""Atomic and private file writes, JSON files, and the user's cache directory."""

from __future__ import annotations

import contextlib
import errno
import json
import os
import stat
import tempfile
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, BinaryIO

from quorumkit.errors import CorruptFileError, UsageError
from quorumkit.util.text import read_path_variable

SECRET_MODE = 0o600
PUBLIC_MODE = 0o644
PRIVATE_DIRECTORY_MODE = 0o700
PARTIAL = ".partial"
"""Suffix of temporary files and directories."""

_SYNCS_AT_ONCE = 16


def write_atomic(path: Path, content: bytes, *, mode: int = PUBLIC_MODE, durable: bool = True) -> None:
    """Replaces the file `path` in one step.

    The content is flushed to disk before the file gets its name, unless `durable` is off (for files that can be created
    again). The temporary file has mode 0600, so that a secret is never readable by others. If the process is killed,
    the temporary file `.NAME.*.partial` remains; `remove_leftovers` deletes such files.
    """
    descriptor, temporary = tempfile.mkstemp(dir=path.parent, prefix=f".{path.name}.", suffix=PARTIAL)
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.write(content)
            file.flush()
            os.fchmod(file.fileno(), mode)
            if durable:
                os.fsync(file.fileno())
        Path(temporary).replace(path)
    except BaseException:
        with contextlib.suppress(FileNotFoundError):
            Path(temporary).unlink()
        raise


def write_new(path: Path, content: bytes, *, mode: int = PUBLIC_MODE) -> None:
    """Writes a file in a directory that no other process uses yet, such as a staged one. `sync_trees` flushes it to
    disk.

    Raises:
        FileExistsError: the file already exists.
    """
    with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, SECRET_MODE), "wb") as file:
        os.fchmod(file.fileno(), mode)
        file.write(content)


def write_if_changed(path: Path, content: bytes, *, keep: Callable[[bytes, bytes], bytes] | None = None) -> bool:
    """Writes a file that can be created again, but only if its content differs. Returns whether it was written.

    `keep` merges the existing content with the new `content`. Its exceptions are passed on. Only a replacement is
    flushed to disk, so that a loss of power takes no file that was there before.
    """
    try:
        existing = path.read_bytes()
    except FileNotFoundError:
        write_atomic(path, content, durable=False)
        return True
    content = keep(existing, content) if keep else content
    if existing != content:
        write_atomic(path, content)
    return existing != content


def discard_if_damaged(path: Path) -> None:
    """Deletes a JSON file that is about to be written again, if it is empty, cut off or otherwise no JSON."""
    try:
        json.loads(path.read_bytes())
    except ValueError:
        path.unlink(missing_ok=True)
    except OSError:
        pass  # its reader reports that


def private_directory(path: Path) -> Path:
    """Creates a directory that only its owner can enter, and its parents if they are missing."""
    try:
        path.mkdir(mode=PRIVATE_DIRECTORY_MODE, exist_ok=True)
    except FileNotFoundError:
        private_directory(path.parent)
        path.mkdir(mode=PRIVATE_DIRECTORY_MODE, exist_ok=True)
    return path


def allow_writing(paths: Iterable[Path]) -> list[Path]:
    """Lets the owner write these files, as after a copy from a read-only medium. Returns those that were read-only."""
    changed = []
    for path in paths:
        with contextlib.suppress(OSError):
            if not (mode := path.lstat().st_mode) & stat.S_IWUSR:
                path.chmod(mode | stat.S_IWUSR)
                changed.append(path)
    return changed


def state_directory(path: Path) -> Path:
    """Like `private_directory`, for locks and logs, which are of no use unless they can be written."""
    allow_writing([*private_directory(path).glob("*.lock"), *path.glob("*.log"), *path.glob("logs/*.log")])
    return path


def close_to_others(path: Path) -> bool:
    """Removes all access of other users to a file, or to a directory with its content, if every user of the machine has
    access. Returns whether that was the case.

    Raises:
        OSError: every user still has access, because the path belongs to another user, or because the file system has
            no permissions.
    """
    try:
        mode = path.lstat().st_mode
    except FileNotFoundError:
        return False
    if stat.S_ISLNK(mode) or not mode & stat.S_IRWXO:
        return False
    path.chmod(mode & stat.S_IRWXU)
    if path.stat().st_mode & stat.S_IRWXO:
        raise PermissionError(errno.EPERM, "the file system does not support permissions", str(path))
    if stat.S_ISDIR(mode):
        for entry in path.iterdir():
            with contextlib.suppress(OSError):  # already protected by its directory
                close_to_others(entry)
    return True


def read_json(path: Path, *, what: str, hint: str | None = None) -> Any:
    """Reads a JSON file. A CorruptFileError names the file and its expected content, `what`."""
    try:
        return json.loads(path.read_bytes())
    except ValueError as error:
        raise CorruptFileError(f"{path}: not a valid {what} ({error})", hint=hint) from error


def is_whole_secret(path: Path) -> bool:
    """Whether a file has content, and no run of zeros. A secret that was saved as UTF-16 has single zeros."""
    return path.is_file() and bool(content := path.read_bytes()) and bytes(4) not in content


def sha256_of(path: Path) -> str:
    """A file's SHA-256 digest in hex."""
    import hashlib

    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def to_json(value: Any) -> bytes:
    """Formats JSON for readers and diffs: indented, keys in the given order, with a newline at the end."""
    return (json.dumps(value, indent=2, ensure_ascii=False) + "\n").encode()


@contextlib.contextmanager
def staged_directory(target: Path) -> Iterator[Path]:
    """Creates a private directory next to `target`, and renames it to `target` in one step when the block succeeds.

    A process that is killed inside the block leaves a hidden `.NAME.*.partial` directory, never an incomplete `target`;
    `remove_leftovers` deletes such directories.
    """
    stage = Path(tempfile.mkdtemp(dir=target.parent, prefix=f".{target.name}.", suffix=PARTIAL))
    try:
        yield stage
        stage.rename(target)
    except BaseException:
        remove_tree(stage)
        raise


def sync_trees(roots: Iterable[Path]) -> None:
    """Flushes every file below `roots` to disk. Flushes run in parallel, so that the disk can combine the writes."""
    files = [Path(folder) / name for root in roots for folder, _, names in os.walk(root) for name in names]
    with ThreadPoolExecutor(_SYNCS_AT_ONCE) as pool:
        for _ in pool.map(sync_file, files):
            pass


def sync_directory(path: Path) -> None:
    """Flushes the names in a directory to disk, so that a rename survives a power failure."""
    sync_file(path)


def sync_file(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def remove_leftovers(parent: Path) -> None:
    """Deletes temporary files and directories of killed processes in `parent`. No process may be writing there."""
    for leftover in parent.glob(f".*{PARTIAL}"):
        if leftover.is_dir():
            remove_tree(leftover)
        else:
            leftover.unlink(missing_ok=True)


def mark_in_use(path: Path) -> int:
    """Locks a temporary file or directory, so that `remove_abandoned` keeps it while the returned descriptor is
    open."""
    import fcntl

    descriptor = os.open(path, os.O_RDONLY)
    fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    return descriptor


def remove_abandoned(target: Path) -> None:
    """Deletes temporary files of `target` that killed processes left. Keeps those that are locked with `mark_in_use`,
    so other processes may be writing."""
    import glob

    for leftover in target.parent.glob(f".{glob.escape(target.name)}.*{PARTIAL}"):
        with contextlib.suppress(BlockingIOError, FileNotFoundError):
            descriptor = mark_in_use(leftover)
            try:
                remove_tree(leftover) if leftover.is_dir() else leftover.unlink()
            finally:
                os.close(descriptor)


@contextlib.contextmanager
def new_file(path: Path) -> Iterator[BinaryIO]:
    """Opens a new private file for writing and reading. The file gets its name only after the block has succeeded and
    the content is flushed to disk; otherwise it is deleted. Also deletes what a killed process left for the same name.

    Raises:
        UsageError: the file already exists, or was created during the block.
        OSError: the file cannot be written.
    """
    if path.exists():
        raise file_exists_error(path)
    remove_abandoned(path)
    descriptor, temporary = tempfile.mkstemp(dir=path.parent, prefix=f".{path.name}.", suffix=PARTIAL)
    os.close(descriptor)
    lock = mark_in_use(Path(temporary))
    try:
        with Path(temporary).open("w+b") as file:
            yield file
            file.flush()
            os.fsync(file.fileno())
        _rename_new(Path(temporary), path)
    finally:
        Path(temporary).unlink(missing_ok=True)
        os.close(lock)


def file_exists_error(path: Path) -> UsageError:
    """The error for an existing file, as files of the user are never overwritten."""
    return UsageError(f"{path} already exists", hint="choose another file name")


def _rename_new(temporary: Path, path: Path) -> None:
    """Renames a file without replacing an existing one, if the file system supports that."""
    try:
        os.link(temporary, path)
    except FileExistsError:
        raise file_exists_error(path) from None
    except OSError as error:
        if error.errno not in (errno.EPERM, errno.ENOTSUP, errno.EMLINK, errno.ENOSYS):
            raise
        if path.exists():
            raise file_exists_error(path) from None
        temporary.rename(path)
    folder = os.open(path.parent, os.O_RDONLY)
    try:
        os.fsync(folder)
    finally:
        os.close(folder)


def remove_tree(path: Path) -> None:
    """Deletes a directory with its content. Does nothing if it does not exist."""
    import shutil

    with contextlib.suppress(FileNotFoundError):
        shutil.rmtree(path)


# The user's cache, for files that can be built or downloaded again.


def cache_directory() -> Path:
    """`$QUORUMKIT_CACHE`, or the platform's cache directory (XDG Base Directory specification)."""
    if chosen := read_path_variable("QUORUMKIT_CACHE"):
        return chosen.expanduser().absolute()
    import platformdirs

    return platformdirs.user_cache_path("quorumkit")
