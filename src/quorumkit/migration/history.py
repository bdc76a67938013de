"""Exports the old chain's blocks, transactions, receipts and logs, and gives them to the new nodes.

`quorumkit-rpc` does the work (rpc/internal/history), and reports in lines of JSON.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import sys
import tempfile
from asyncio.subprocess import PIPE, Process
from collections.abc import AsyncGenerator, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import orjson

from quorumkit.engines.base import installer_of
from quorumkit.engines.binaries import only_for
from quorumkit.errors import NodeError, UsageError
from quorumkit.migration.old_node import OldNode
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.engine import engine_profile
from quorumkit.model.node_directory import NodeDirectory
from quorumkit.node.prepare import read_genesis, state_file_of
from quorumkit.operations.exports.state import read_header
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.commands import reason_in, running, start
from quorumkit.util.reporting import Progress, one_line
from quorumkit.util.text import read_path_variable

RECORD = "migration.json"
"""File in the `.state` of a network directory that `quorumkit migrate` has created."""

_STDIN = Path("-")
_PRIVATE_LINE = b"quorumkit history 1 private\n"
_CHUNK = 1 << 20  # bytes

_RELAY = """
import os, socket, sys, threading
def send():
    while data := os.read(0, 1 << 20):
        server.sendall(data)
    server.shutdown(socket.SHUT_WR)
server = socket.socket(socket.AF_UNIX)
if server.connect_ex("data/history.ipc"):
    sys.exit("its JSON-RPC server does not run, or is of an earlier release: see `quorumkit status`")
server.sendall(sys.argv[1].encode() + b"\\n")
threading.Thread(target=send, daemon=True).start()
while data := server.recv(1 << 16):
    os.write(1, data)
"""
"""Runs in a node's directory, on any platform, and connects its standard input and output to the node."""


@dataclass(frozen=True)
class ExportedHistory:
    """The last block in the files, and what this run has added."""

    block: int
    block_hash: str
    new_blocks: int
    new_transactions: int
    new_private_transactions: int
    unproven_blocks: int
    """Blocks from before Byzantium with private transactions, whose receipts no header proves."""


@dataclass(frozen=True)
class AddedHistory:
    """The outcome for one file and node."""

    node: str
    private: bool
    changed: bool
    block: int
    block_hash: str


async def export_history(
    endpoint: str | Path, public: Path | None, private: Path | None, progress: Progress, *, datadir: Path | None = None
) -> ExportedHistory:
    """Creates or continues the files, up to the old node's latest block. For `datadir` see `OldNode`.

    Raises:
        NodeError: the node fails, or a file is of another chain.
    """
    with _naming(endpoint, datadir) as node:
        request = node | {"public": str(public or ""), "private": str(private or "")}
        [line] = [each async for each in _run(request, progress)]
    return ExportedHistory(**line["result"])


@contextlib.contextmanager
def _naming(endpoint: str | Path, datadir: Path | None) -> Iterator[dict[str, Any]]:
    """Yields the fields that name an old node in a request. A socket gets a link, as its own path may be too long for
    another process to connect."""
    if isinstance(endpoint, str):
        yield {"node": endpoint, "datadir": str(datadir or "")}
        return
    with tempfile.TemporaryDirectory(prefix="quorumkit-") as folder:
        (link := Path(folder) / endpoint.name).symlink_to(endpoint.absolute())
        yield {"node": str(link), "datadir": str(datadir or endpoint.parent)}


def list_private(history: Path, progress: Progress) -> AsyncGenerator[dict[str, Any]]:
    """Yields `own` with the hash, fields and receipt of each private transaction in a file, and then `result` with
    the file's last block. Raises NodeError."""
    return _run({"list": str(history)}, progress)


async def list_private_of_node(
    node: OldNode, first: int, last: int, progress: Progress
) -> AsyncGenerator[dict[str, Any]]:
    """Is like `list_private` for some blocks of a node, also for those of which it gives no receipts."""
    with _naming(node.endpoint, node.datadir) as request:
        async for line in _run(request | {"blocks": [first, last]}, progress):
            yield line


async def _run(request: dict[str, Any], progress: Progress) -> AsyncGenerator[dict[str, Any]]:
    version, chosen = engine_profile("geth", "bft").default_version, read_path_variable("QUORUMKIT_ENGINE_BINARY")
    installer = only_for((), installer_of("geth", "bft"))
    server = installer.install(version, override=chosen, progress=progress).helpers["quorumkit-rpc"]
    async with running(await start([str(server.path), "history"], stdin=PIPE)) as process:
        assert process.stdin is not None
        process.stdin.write(json.dumps(request).encode())
        async for line in _lines(process, progress, ""):
            yield line


async def _lines(process: Process, progress: Progress, subject: str) -> AsyncGenerator[dict[str, Any]]:
    """Shows a process's progress, and yields its other lines up to the result. Raises NodeError."""
    assert process.stdout is not None and process.stderr is not None
    rest = b""
    while chunk := await process.stdout.read(_CHUNK):
        *lines, rest = (rest + chunk).split(b"\n")
        for line in (orjson.loads(each) for each in lines if each.startswith(b"{")):
            if "error" in line:
                raise NodeError(subject + one_line(line["error"], max_length=500))
            if "progress" in line:
                stage, done, total = line["progress"]
                progress(subject + stage, *((done, total) if total else ()))
                continue
            yield line
            if "result" in line:
                return
    raise NodeError(f"{subject}{reason_in(await process.stderr.read() or b'interrupted')}", hint="run it again")


def last_old_hash(network: OpenNetwork) -> str | None:
    """Returns the hash of the block that a network continues; None if it has not recorded that.

    Raises:
        UsageError: the network does not continue the numbers of another chain.
    """
    directory, genesis = network.directory, network.spec.genesis
    first, known, state = genesis.first_block, genesis.previous_hash, directory.genesis_state
    if isinstance(directory, NodeDirectory):
        own = read_genesis(directory.path)
        first, known, state = own.first_block, own.previous_hash, state_file_of(directory.path)
    block, recorded = _moved_block(directory, state) or (first - 1, None)
    if first == 1 or (not known and block != first - 1):
        raise UsageError(
            f"{network.spec.name} does not continue the block numbers of another chain, so it has no place for one",
            hint="keep a node of the old network for its history",
        )
    return known or recorded


def _moved_block(directory: NetworkDirectory, state: Path) -> tuple[int, str] | None:
    """Finds the block of a move with an earlier release, which set no `genesis.previous_hash`."""
    if state.exists():
        header = read_header(state)
        return header.block, header.block_hash
    with contextlib.suppress(OSError, ValueError, LookupError, TypeError):
        fields = json.loads((directory.state / RECORD).read_bytes())["header"]
        return fields["block"], fields["block_hash"]
    return None


async def add_history(
    network: OpenNetwork,
    names: Sequence[str],
    files: Sequence[Path],
    progress: Progress,
    *,
    trusted: bool,
    forced: bool = False,
) -> list[AddedHistory]:
    """Gives files to running nodes. Each node checks all blocks against their headers, unless the files are `trusted`.
    It takes a private file that names another node's account only if that is `forced`.

    Raises:
        UsageError: the network takes no history, or a private one would reach several nodes.
        NodeError: a node refuses a file.
    """
    offer = {"hash": last_old_hash(network), "trusted": trusted, "forced": forced}
    private = [file for file in files if _may_be_private(file)]
    if private and len(names) > 1:
        raise UsageError(f"{private[0]}: a private history, or a pipe, is for one node", hint="name it with --node")
    await network.require_running()
    added: list[AddedHistory] = []
    for file in sorted(files, key=private.__contains__):
        answers = await network.each(partial(_add, network, file, offer, progress), names)
        added += answers.of_all().values()
    await network.each(lambda name: network.call(name, "node_probe", name), names)  # ends a problem of a damaged file
    return added


def _may_be_private(path: Path) -> bool:
    if not path.is_file():  # a pipe can be read only once
        return True
    with path.open("rb") as file:
        return file.read(len(_PRIVATE_LINE)) == _PRIVATE_LINE


async def _add(network: OpenNetwork, path: Path, offer: dict[str, Any], progress: Progress, name: str) -> AddedHistory:
    python = sys.executable if network.platform.route(name).client_socket else "python3"
    with await asyncio.to_thread(lambda: os.fdopen(os.dup(0), "rb") if path == _STDIN else path.open("rb")) as file:
        words = [python, "-I", "-S", "-c", _RELAY, json.dumps(offer | {"size": os.fstat(file.fileno()).st_size})]
        command = await asyncio.to_thread(network.platform.command, name, words, {})
        async with running(await start(command.arguments, stdin=file.fileno(), directory=command.directory)) as process:
            [line] = [each async for each in _lines(process, progress, f"{network.label(name)}: {path.name}: ")]
    return AddedHistory(name, **line["result"])
