"""Private unix sockets, and HTTP requests over them."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import socket
import tempfile
from collections.abc import Iterator
from pathlib import Path

from quorumkit.errors import RpcError

CALL_TIMEOUT = 10.0
"""Default seconds for the answer to one request."""

MAX_RESPONSE_SIZE = 64 * 2**20
"""Maximum bytes of an answer, which can hold the traces of a whole block."""

_MAX_HEAD_LENGTH = 2**16


async def unix_http_get(socket: Path, target: str, *, timeout: float | None = CALL_TIMEOUT) -> tuple[int, bytes]:
    """Sends `GET TARGET` and returns the answer's status and body. `target` must already be percent-encoded. With HTTP
    1.0 the server closes the connection after its answer and does not send chunks (RFC 1945).

    Raises:
        RpcError: nothing listens on the socket, the answer is not HTTP, or it did not arrive in time.
    """
    writer = None
    try:
        async with asyncio.timeout(timeout):
            with short_socket_path(socket) as name:
                reader, writer = await asyncio.open_unix_connection(name, limit=_MAX_HEAD_LENGTH)
            writer.write(f"GET {target} HTTP/1.0\r\nHost: localhost\r\n\r\n".encode())
            return await _answer(reader)
    except TimeoutError:
        raise RpcError(f"{socket}: no answer in {timeout:g} s") from None
    except OSError as error:
        raise RpcError(f"{socket}: not reachable ({error.strerror or error})") from None
    except (asyncio.IncompleteReadError, asyncio.LimitOverrunError, ValueError, LookupError):
        raise RpcError(f"{socket}: not an HTTP answer") from None
    finally:
        if writer is not None:
            writer.close()


async def _answer(reader: asyncio.StreamReader) -> tuple[int, bytes]:
    head = await reader.readuntil(b"\r\n\r\n")
    version, status = head.split(maxsplit=2)[:2]
    if not version.startswith(b"HTTP/1."):
        raise ValueError("another protocol")
    body = bytearray()
    while part := await reader.read(2**16):
        body += part
        if len(body) > MAX_RESPONSE_SIZE:
            raise ValueError("the answer is too large")
    return int(status), bytes(body)


async def is_answered(socket: Path, path: str, word: str) -> bool:
    """Whether a request for `path` is answered with status 200 and a body that contains `word`."""
    with contextlib.suppress(RpcError):
        status, body = await unix_http_get(socket, path, timeout=5.0)
        return status == 200 and word.encode() in body
    return False


# Unix sockets that only their owner can open, also in deep directories.
#
# A socket's path can have at most 107 bytes (unix(7), sun_path). Longer paths are reached through the descriptor of
# their directory, which has a short name under /proc. macOS allows 103 bytes, and gets a symbolic link instead.


_MAX_LENGTH = 100

_NO_SOCKETS = (errno.EPERM, errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOSYS, errno.EINVAL)
"""Errors of `bind` and `chmod` on a file system without sockets: EPERM on exFAT (fs/namei.c, vfs_mknod), ENOTSUP on
WSL's /mnt/c, EINVAL in a folder shared by Docker Desktop. In another user's directory the error is EACCES."""


class NoSocketsError(OSError):
    """The file system does not support unix sockets."""

    hint = (
        "keep the network on a disk with a Linux file system, such as your home directory; exFAT, FAT and WSL's /mnt/c "
        "have no sockets"
    )

    def __init__(self, path: Path) -> None:
        super().__init__(errno.ENOTSUP, "this disk does not support unix sockets, which nodes need", str(path))


@contextlib.contextmanager
def short_socket_path(path: Path) -> Iterator[str]:
    """A name for `path` that fits into a socket address. Valid for bind or connect inside the block."""
    name = os.fspath(path)
    if len(os.fsencode(name)) <= _MAX_LENGTH:
        yield name
    elif hasattr(os, "O_PATH"):
        directory = os.open(path.parent, os.O_PATH | os.O_DIRECTORY)
        try:
            yield f"/proc/self/fd/{directory}/{path.name}"
        finally:
            os.close(directory)
    else:
        with tempfile.TemporaryDirectory(prefix="quorumkit-socket-", dir="/tmp") as folder:  # TMPDIR may be too long
            Path(folder, "to").symlink_to(path.parent.absolute())
            yield f"{folder}/to/{path.name}"


def bound_socket(path: Path) -> socket.socket:
    """Creates a unix socket to which only its owner can connect. It does not listen yet, so nobody can connect before
    its mode is set.

    Raises:
        NoSocketsError: the file system does not support unix sockets.
        OSError: the socket cannot be created, or the path already exists.
    """
    bound = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        with short_socket_path(path) as name:
            bound.bind(name)
            Path(name).chmod(0o600)
    except BaseException as error:
        bound.close()
        if isinstance(error, OSError) and error.errno in _NO_SOCKETS:
            raise NoSocketsError(path) from error
        raise
    return bound
