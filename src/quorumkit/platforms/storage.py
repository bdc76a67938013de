"""Reads and writes node directories: on this machine, on container volumes and on pods' claims.

Commands in a container with the node image read and write volumes and claims.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import stat
import subprocess
import tempfile
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from io import BufferedIOBase
from pathlib import Path, PurePosixPath
from typing import IO, cast

from quorumkit.errors import NodeError, UsageError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.key_files import KINDS, NODEKEY, key_files
from quorumkit.model.network_id import NETWORK_ID_NAME
from quorumkit.model.node_record import RECORD_NAME
from quorumkit.util.commands import not_on_path, reason_in, running, start
from quorumkit.util.files import PARTIAL, remove_tree, sha256_of
from quorumkit.util.tar import DIGESTS, NoHeader, PathFilter, Tree, Writer, files_in, padding, read_header

Inside = Callable[[Sequence[str]], Sequence[str]]
"""Returns the command that runs a given command in a container with the node's directory at /node, with our stdin and
stdout."""

# `lost+found` belongs to the file system, not to the node. Links are listed, so that the reader can refuse them.
_LIST = r"cd /node && busybox find . -name lost+found -prune -o \( -type f -o -type l \) -print0"
_READ = """
import contextlib, os, sys, tarfile
os.chdir("/node")
with tarfile.open(fileobj=sys.stdout.buffer, mode="w|", bufsize=1 << 20, format=tarfile.GNU_FORMAT) as tar:
    for name in filter(None, os.fsdecode(sys.stdin.buffer.read()).split("\\0")):
        with contextlib.suppress(FileNotFoundError):  # deleted since it was listed
            tar.add(name, recursive=False)
"""
_DIGEST = 'if [ -e "$0" ]; then busybox sha256sum "$0"; fi'
# An interrupted copy may have left an empty file.
_KEY_DIGESTS = f"""
set -e; cd /node
for file in {" ".join(kind.pattern for kind in KINDS)}; do
    if [ -f "$file" ] && [ -s "$file" ]; then busybox sha256sum "$file"; fi
done
"""
_GIVE = f"""
set -e; cd /node
busybox cat >"$0{PARTIAL}"
echo "$1  $0{PARTIAL}" | busybox sha256sum -c >/dev/null
busybox sync; busybox mv "$0{PARTIAL}" "$0"
"""
# A directory without a nodekey holds no node, so the nodekey gets its final name last.
_WRITE = f"""
set -e; umask 077; cd /node
busybox tar -x -o -f -
busybox sha256sum -c {DIGESTS} >/dev/null
busybox rm {DIGESTS}; busybox sync
busybox mv "$0{PARTIAL}" "$0"; busybox sync
"""


@dataclass(frozen=True)
class VolumeFiles:
    """Files of a node on a volume. See `Files`."""

    inside: Inside
    name: str
    """The node's name, for messages."""

    def add_to(self, writer: Writer, below: PurePosixPath, is_included: PathFilter) -> None:
        with _running(self.inside(["sh", "-c", _LIST]), self.name) as process:
            _send_all(process, b"")
            listed = _output(process).read().decode("utf-8", "surrogateescape")
        paths = sorted(PurePosixPath(name) for name in listed.split("\0") if name)
        names = [str(path) for path in paths if all(map(is_included, [*path.parents][:-1])) and is_included(path)]
        if not names:
            return
        with _running(self.inside(["python3", "-I", "-c", _READ]), self.name) as process:
            _send_all(process, "\0".join(names).encode("utf-8", "surrogateescape"))
            stream = _output(process)
            while head := read_header(stream):
                writer.add_from(replace(head, name=str(below / head.name)), stream.read)
                stream.read(len(padding(head.size)))
            stream.read()  # read the padding of the tar's last record too: otherwise its writer fails with EPIPE


async def copy_to_storage(inside: Inside, directory: Path, *, name: str, volume: str) -> None:
    """Copies a node's directory to its volume. The volume must be empty, or have the same node from an earlier call.
    The nodekey is written last, after the digests of all other files were checked and the files are on disk. Ctrl-C
    ends the copy.

    Raises:
        NodeError: the volume has another node or other keys, or cannot be written.
    """
    with _running(inside(["sh", "-c", _KEY_DIGESTS]), name) as process:
        _send_all(process, b"")
        lines = (await asyncio.to_thread(_output(process).read)).decode(errors="replace").splitlines()
    present = {file: digest for digest, _, file in (line.partition("  ") for line in lines)}
    own = {str(path.relative_to(directory)): sha256_of(path) for _, path in key_files(directory)}
    other = [file for file, digest in present.items() if own.get(file.removesuffix(PARTIAL)) != digest]
    if str(NODEKEY) in present:
        if str(NODEKEY) in other:
            raise NodeError(f"{name}: {volume} already has another node", hint="move that node's files away first")
        return
    if other:
        raise NodeError(
            f"{name}: {volume} has keys that are not in the backup: {', '.join(other)}",
            hint="move its files away first; nothing was overwritten",
        )
    with _running(inside(["sh", "-c", _WRITE, str(NODEKEY)]), name) as process:
        await asyncio.to_thread(_send, process, directory)


async def give_file(inside: Inside, file: Path, digest: str, *, name: str) -> None:
    """Copies a file with that SHA-256 digest to the top of a node's volume, unless the volume has it.

    Raises:
        NodeError: the volume cannot be written, or the file has another digest.
    """
    with _running(inside(["sh", "-c", _DIGEST, f"/node/{file.name}"]), name) as process:
        _send_all(process, b"")
        if (await asyncio.to_thread(_output(process).read)).decode().startswith(digest):
            return
    with file.open("rb") as source, _running(inside(["sh", "-c", _GIVE, file.name, digest]), name) as process:
        assert process.stdin is not None
        with process.stdin as stream:
            await asyncio.to_thread(shutil.copyfileobj, source, stream)


def restored_nodes(directory: NetworkDirectory) -> list[str]:
    """Returns the nodes whose keys are in the network directory, by ordinal."""
    nodes = [path.parents[len(NODEKEY.parts) - 1].name for path in directory.nodes.glob(f"node*/{NODEKEY}")]
    return sorted(nodes, key=lambda name: (len(name), name))


def forget_restored(directory: NetworkDirectory) -> None:
    """Deletes the files of nodes that now run on their volumes from the network directory, except their records."""
    for name in restored_nodes(directory):
        for path in directory.node(name).iterdir():
            if path.is_dir():
                remove_tree(path)
            elif path.name != RECORD_NAME:
                path.unlink()


def _send(process: subprocess.Popen[bytes], directory: Path) -> None:
    assert process.stdin is not None
    with process.stdin as stream:
        writer = Writer(cast("BufferedIOBase", stream))
        for path, descriptor in files_in(Tree(directory, follows_links=False), lambda path: path.parts[0] != ".state"):
            writer.add_file(f"{path}{PARTIAL}" if path == PurePosixPath(NODEKEY) else str(path), descriptor)
        writer.finish()


def _send_all(process: subprocess.Popen[bytes], content: bytes) -> None:
    assert process.stdin is not None
    with process.stdin as stream:
        stream.write(content)


def _output(process: subprocess.Popen[bytes]) -> BufferedIOBase:
    return cast("BufferedIOBase", process.stdout)


@contextlib.contextmanager
def _running(command: Sequence[str], name: str) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a command that should exit by the end of the block.

    Raises:
        NodeError: the command failed; the message has its error output.
        RuntimeUnavailableError: the command is missing.
    """
    problem: Exception | None = None
    with tempfile.TemporaryFile() as errors:
        try:
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors)
        except OSError:
            raise not_on_path(command[0]) from None
        with contextlib.suppress(BrokenPipeError), process:
            try:
                yield process
            # the command may have failed, and printed the reason
            except (NoHeader, NodeError, BrokenPipeError) as error:
                problem = error
            except BaseException:
                process.terminate()
                raise
        errors.seek(0)
        reason = reason_in(errors.read())
    if isinstance(problem, NodeError):
        raise problem
    # If we stopped reading, the command fails with EPIPE; report our error, not that one.
    was_left = problem is not None and reason.startswith("BrokenPipeError")
    if process.returncode != 0 and not was_left:
        raise NodeError(f"{name}: its files cannot be copied: {reason}")
    if problem is not None:
        raise NodeError(f"{name}: its files cannot be copied: {problem}")


# Copies single files out of a node's directory, on this machine or through a command in the node's container.


_CHUNK = 1 << 20


def checked(name: str) -> PurePosixPath:
    """Returns `name` as a path below a node's directory.

    Raises:
        UsageError: the path leads out of the directory.
    """
    path = PurePosixPath(name)
    if path.is_absolute() or ".." in path.parts or not path.parts:
        raise UsageError(f"{name!r} is not a path in a node's directory", hint="for example node.json")
    return path


def copy_local(directory: Path, name: str, to: Path) -> None:
    """Copies a file of a node directory on this machine. Follows no links: a container may have written them, and the
    link's target would be read with our rights.

    Raises:
        NodeError: the file does not exist.
        OSError: the file cannot be read, or `to` cannot be written.
    """
    path = checked(name)
    folder = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        for part in path.parts[:-1]:
            inner = os.open(part, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=folder)
            os.close(folder)
            folder = inner
        # Non-blocking, as the path may be a pipe that nobody writes to.
        source = os.open(path.name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=folder)
    except OSError as error:
        raise NodeError(f"{directory / path}: {error.strerror}") from None
    finally:
        os.close(folder)
    if not stat.S_ISREG(os.fstat(source).st_mode):
        os.close(source)
        raise NodeError(f"{directory / path}: not a file")
    with os.fdopen(source, "rb") as reader, _written(to) as writer:
        while data := reader.read(_CHUNK):
            writer.write(data)


def read_command(name: str) -> list[str]:
    """Returns the command that prints a file's size in a line, then its content; run it in the node's container,
    through `copy_through`. If the file grows meanwhile, only the first `size` bytes are printed."""
    script = 'size=$(busybox stat -L -c %s "$0") && echo "$size" && busybox head -c "$size" "$0"'
    return ["sh", "-c", script, f"/node/{checked(name)}"]


async def copy_through(command: Sequence[str], to: Path, *, what: str) -> None:
    """Runs a command that contains `read_command`, and writes the file's content to `to`.

    Raises:
        NodeError: the file does not exist, or arrived incomplete.
        RuntimeUnavailableError: the command is missing.
    """
    async with running(await start(command)) as process:
        assert process.stdout is not None and process.stderr is not None
        errors = asyncio.create_task(process.stderr.read())
        try:
            size = (await process.stdout.readline()).strip()
            with _written(to) as writer:
                count = 0
                while data := await process.stdout.read(_CHUNK):
                    count += len(data)
                    await asyncio.to_thread(writer.write, data)
                await process.wait()
                if process.returncode != 0 or not size.isdigit():
                    raise NodeError(f"{what}: cannot be copied: {reason_in(await errors)}")
                if count != int(size):
                    raise NodeError(f"{what}: cut off after {count} of {int(size)} bytes")
        finally:
            errors.cancel()


@contextlib.contextmanager
def _written(to: Path) -> Iterator[IO[bytes]]:
    """Opens a file that only its owner can read. It gets its final name at the end of the block."""
    descriptor, temporary = tempfile.mkstemp(dir=to.parent, prefix=f".{to.name}.", suffix=PARTIAL)
    try:
        with os.fdopen(descriptor, "wb") as writer:
            yield writer
            writer.flush()
            os.fsync(writer.fileno())
        Path(temporary).replace(to)
    finally:
        Path(temporary).unlink(missing_ok=True)


# Existing storage of nodes that keep their keys on their own volumes (containers) or claims (pods).


@dataclass(frozen=True)
class Inventory:
    """Storage of the nodes, as found before anything is started."""

    lost: Sequence[str] = ()
    """Known nodes whose storage is gone."""
    running: bool = False
    """Whether anything of the network runs."""
    unlabelled: frozenset[str] = frozenset()
    """Nodes whose volumes are named in the old way, without a network id."""
    is_unproven: bool = False
    """Whether it is unknown until the nodes run if some of the storage belongs to the network."""


def find_lost_storage(
    directory: NetworkDirectory,
    nodes: Iterable[str],
    present: Container[str],
    *,
    what: str,
    unknown: Sequence[str] = (),
) -> list[str]:
    """Returns the nodes in the network directory whose storage is gone, if other nodes still have theirs. `present` are
    the nodes with existing storage. `what` is the word for the storage in messages. `unknown` is storage with this
    network's name and another network id.

    Raises:
        NodeError: the storage of all nodes is gone; new nodes would be a new network.
    """
    known = [node for node in nodes if (directory.node(node) / RECORD_NAME).exists()]
    lost = [node for node in known if node not in present]
    if lost and len(lost) == len(known):
        lost_id = (
            f"; if only {NETWORK_ID_NAME} was lost and {unknown[0]} belongs to this network, write the id in that name "
            f"to {NETWORK_ID_NAME}"
            if unknown
            else ""
        )
        raise NodeError(
            f"{directory.path}: the nodes' {what} are gone, and with them the keys and the chain",
            hint=f"restore them from a backup; or delete the network: quorumkit destroy{lost_id}",
        )
    return lost
