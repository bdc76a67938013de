"""The snapshot of a node in a container, for a command outside. Run inside, this module prints a tar stream."""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
import tempfile
from collections.abc import Callable
from io import BufferedIOBase
from pathlib import Path, PurePosixPath
from typing import IO, Self, cast

from quorumkit.backup.contents import is_own, is_shared
from quorumkit.backup.snapshot import rules_of, snapshot_of
from quorumkit.errors import CorruptFileError, NodeError, QuorumkitError
from quorumkit.model.node_directory import NODE_VARIABLE
from quorumkit.platforms.base import Platform
from quorumkit.util.commands import reason_in
from quorumkit.util.tar import Entry, Header, PathFilter, Writer, entries
from quorumkit.util.text import read_path_variable

_MODULE = "quorumkit.backup.in_container"
_END_OF_CHAIN = ".end-of-chain"
_EXIT_TIMEOUT = 10.0  # seconds


def can_take_snapshot(platform: Platform, name: str) -> bool:
    """Returns whether a node's container runs, and has this module, which images of earlier releases lack."""
    script = f"import importlib.util, sys; sys.exit(not importlib.util.find_spec('{_MODULE}'))"
    with _python_in(platform, name, "-c", script, errors=subprocess.DEVNULL) as process:
        return process.wait() == 0


class ContainerSnapshot(contextlib.ExitStack):
    """See `Files`. Ask for the chain first, and then for the node's own files, as they arrive in that order."""

    def __init__(self, platform: Platform, name: str, *, with_chain: bool) -> None:
        super().__init__()
        self._platform, self._name, self._part = platform, name, "all" if with_chain else "own"

    def __enter__(self) -> Self:
        self._errors = self.enter_context(tempfile.TemporaryFile())
        self._process = self.enter_context(
            _python_in(self._platform, self._name, "-m", _MODULE, self._part, errors=self._errors)
        )
        self.callback(self._process.terminate)
        self._entries = entries(cast("BufferedIOBase", self._process.stdout))
        return self

    def add_to(self, writer: Writer, below: PurePosixPath, is_included: PathFilter) -> None:
        try:
            for entry in self._entries:
                if entry.name == _END_OF_CHAIN:
                    return
                if is_included(PurePosixPath(entry.name)):
                    writer.add_from(Header(str(below / entry.name), entry.size, entry.private), _reader(entry))
        except CorruptFileError as error:
            with contextlib.suppress(subprocess.TimeoutExpired):
                self._process.wait(_EXIT_TIMEOUT)
            self._errors.seek(0)
            reason = reason_in(self._errors.read() or error.message.encode())
            raise NodeError(f"{self._name}: its files cannot be copied: {reason}") from None


def _reader(entry: Entry) -> Callable[[int], bytes]:
    pieces = entry.pieces()  # they have the sizes that the writer asks for
    return lambda size: next(pieces, b"")


def _python_in(platform: Platform, name: str, *arguments: str, errors: int | IO[bytes]) -> subprocess.Popen[bytes]:
    command = platform.command(name, ["python3", "-P", *arguments], {})
    return subprocess.Popen(
        command.arguments,
        cwd=command.directory,
        env=os.environ | command.environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=errors,
    )


def main() -> None:
    writer, with_chain = Writer(cast("BufferedIOBase", sys.stdout.buffer)), sys.argv[1] == "all"
    node = read_path_variable(NODE_VARIABLE) or Path("/node")
    try:
        rules = rules_of(node)
        with snapshot_of(node, with_chain=with_chain) as files:
            if with_chain:
                files.add_to(writer, PurePosixPath(), lambda path: is_shared(path, rules))
                writer.add(_END_OF_CHAIN, b"")
            files.add_to(writer, PurePosixPath(), lambda path: is_own(path, rules))
        writer.finish()
    except (QuorumkitError, OSError) as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
