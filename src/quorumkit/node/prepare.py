"""Prepares a node's start: client binary, keys, and the chain from the genesis."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import json
import os
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from quorumkit.engines.base import CHAIN_LOST, Binary, Engine, engine_of
from quorumkit.engines.binaries import installer_for
from quorumkit.engines.go_cache import hold
from quorumkit.engines.node_files import check_state_scheme
from quorumkit.engines.process_spec import PartSpec, ProcessSpec, TaskContext, TaskSpec, client_of
from quorumkit.engines.transaction_managers import manager_of
from quorumkit.errors import CorruptFileError, EngineError, GenesisMismatchError, NodeError
from quorumkit.ethereum.hashing import genesis_block_hash
from quorumkit.ethereum.rpc import Rpc, expecting
from quorumkit.model.genesis_state import (
    DIGEST_FIELD,
    FIRST_BLOCK_FIELD,
    GENESIS_MARKER,
    PREVIOUS_HASH_FIELD,
    STATE_NAME,
    own_or_shared,
    write_whole_genesis,
)
from quorumkit.model.node_keys import check_identity
from quorumkit.model.node_record import ClientBuild, NodeRecord
from quorumkit.model.stores import ANY_NODE, repair_command
from quorumkit.node.log import ErrorReporter, LogSink, format_log_line
from quorumkit.node.process import Process
from quorumkit.util.files import private_directory, sha256_of, write_atomic
from quorumkit.util.reporting import one_line

_FETCH_AGAIN = repair_command(ANY_NODE, "chain")

_COMMAND_TIMEOUT = 5.0
"""Grace period, in seconds, for a setup command when the node should stop. The next start repeats the command."""

_POLL_INTERVAL = 0.2
"""Seconds between checks whether a transaction manager has recovered its payloads."""


@dataclass(frozen=True)
class Prepared:
    """The parts of a node that is ready to start."""

    parts: Sequence[PartSpec]
    genesis: Genesis
    client: str
    """Name of the client's process."""
    build: ClientBuild | None = None
    """The client's build."""
    programs: Sequence[Path] = ()
    """The files of the client and its helper programs."""


class Preparation:
    """Prepares one start of a node."""

    def __init__(
        self,
        directory: Path,
        record: NodeRecord,
        log: LogSink,
        reporter: ErrorReporter,
        *,
        on_progress: Callable[[str], None] = lambda text: None,
    ) -> None:
        self._on_progress = on_progress
        self._directory = directory
        self._record = record
        self._engine = engine_of(record)
        self._log = log
        self._reporter = reporter
        self._is_stopped = False
        self._command: Process | None = None

    def stop(self) -> None:
        """Makes `run` return, and ends its current command if there is one."""
        self._is_stopped = True
        if self._command is not None:
            self._command.stop(_COMMAND_TIMEOUT)

    async def run(self, *, override: Path | None, tm_override: Path | None) -> Prepared | None:
        """Checks keys and genesis, and creates the chain if there is none. `override` and `tm_override` are a client
        and a transaction manager to run instead of the default ones. Returns None if `stop` was called.

        Raises:
            CorruptFileError: a key or the genesis is damaged.
            EngineError: the binary is missing or invalid.
            GenesisMismatchError: the chain was created from another genesis.
            NodeError: the client rejected the genesis, or the transaction manager cannot run in this directory.
        """
        binary = await asyncio.to_thread(self.find_binary, override)
        await asyncio.to_thread(self.check_identity)
        genesis = await asyncio.to_thread(read_genesis, self._directory)
        is_new = must_create_chain(self._directory, self._engine, self._record, genesis)
        # Only now: until the checks above have passed, the unfinished files may still be useful.
        await asyncio.to_thread(self._engine.clear_unfinished, self._directory)
        if is_new:
            await self._create_chain(binary, genesis)
        for command in () if self._is_stopped else self._engine.commands_before_start(binary, self._directory):
            if (failure := await self._run_to_end(command)) and not self._is_stopped:
                raise NodeError(
                    f"the chain cannot be prepared: {failure}",
                    hint=f"if other nodes have it, {_FETCH_AGAIN}",
                )
        if self._is_stopped:
            return None
        processes = self._engine.processes(binary, self._record)
        companions = companion_parts(self._record, self._directory, override=tm_override)
        # These parts must be ready before the client starts.
        names = tuple(spec.name for spec in companions)
        after: list[PartSpec] = [replace(spec, after=(*spec.after, *names)) for spec in processes]
        return Prepared(
            [*after, *companions],
            genesis,
            client=client_of(processes).name,
            build=self._build_of(binary, override),
            programs=[each.path for each in (binary, *binary.helpers.values())],
        )

    def find_binary(self, override: Path | None) -> Binary:
        """Finds the client to run: `override`, the binary that the record names, or the cached one."""
        engine = self._record.engine
        if override is None and engine.binary:
            # Resolved without following links: the node's directory may be a link to another disk.
            override = Path(os.path.normpath(self._directory.joinpath(Path(engine.binary).expanduser())))
        installer = installer_for(self._record)
        binary = installer.find(engine.version, override=override, image=engine.image)
        if binary is None:
            raise EngineError(
                f"{engine.kind} {engine.version} is not installed",
                hint="`quorumkit up` installs it, or choose a binary with --engine-binary",
            )
        hold(binary)
        return binary

    def _build_of(self, binary: Binary, override: Path | None) -> ClientBuild:
        engine = self._record.engine
        named = str(override) if override else engine.binary
        return ClientBuild(engine.version, named, engine.image, binary.sha256, engine.cometbft, binary.cometbft_digests)

    def check_identity(self) -> None:
        """Checks that the keys match the node's record."""
        check_identity(self._directory, self._record.identity, self._engine.further_keys)

    async def _create_chain(self, binary: Binary, genesis: Genesis) -> None:
        marker = self._directory / GENESIS_MARKER
        if marker.exists():
            text = f"{self._engine.chain} is missing: creating it again from the genesis, and syncing the blocks"
            self._log.line(format_log_line("WARN", text))
            write_atomic(self._directory / CHAIN_LOST, b"")
            marker.unlink()  # until the new chain is complete
        whole = self._directory / _WHOLE_GENESIS
        try:
            if genesis.state_digest:
                await asyncio.to_thread(self._add_state, genesis, whole)
            path = whole if genesis.state_digest else genesis.path
            for command in self._engine.setup_commands(binary.path, self._record, str(path)):
                failure = await self._run_to_end(command)
                if self._is_stopped:
                    return  # the next start repeats all commands
                if failure is not None:
                    raise NodeError(f"the client rejected {genesis.path.name}: {failure}")
        finally:
            whole.unlink(missing_ok=True)
        if genesis.first_block > 1:
            command = self._engine.fill_command(binary, genesis.first_block - 1)
            failure = await self._run_to_end(command, _ProgressLog(self._log, self._on_progress))
            if self._is_stopped:
                return
            if failure is not None:
                raise NodeError(f"the filler blocks before block {genesis.first_block} cannot be written: {failure}")
        write_atomic(marker, (genesis.digest + "\n").encode())

    def _add_state(self, genesis: Genesis, to: Path) -> None:
        """Writes the genesis with the accounts of `genesis.state`."""
        state = state_file_of(self._directory)
        if not state.is_file() or sha256_of(state) != genesis.state_digest:
            problem = "does not have the digest in genesis.state_sha256" if state.is_file() else "is missing"
            raise CorruptFileError(
                f"{STATE_NAME} {problem}",
                hint=f"copy the network's {STATE_NAME} to {self._directory}, or to the network directory",
            )
        private_directory(to.parent)
        with to.open("wb") as file:
            write_whole_genesis(json.loads(genesis.path.read_bytes()), state, self._engine.built_in_contracts(), file)

    async def _run_to_end(self, command: list[str], log: LogSink | None = None) -> str | None:
        """Runs a client command that is expected to end. Returns the error if it failed."""
        spec = ProcessSpec(
            self._record.engine.kind, tuple(command), title="client", exit_reason=self._engine.exit_reason
        )
        self._command = Process(spec, self._directory, log or self._log, self._reporter)
        if self._is_stopped:
            self._command.stop(_COMMAND_TIMEOUT)
        try:
            return await self._command.run_to_end()
        finally:
            self._command = None


@dataclass(frozen=True)
class _ProgressLog:
    """Reports a command's lines of the level INFO as progress, and logs the others."""

    log: LogSink
    on_progress: Callable[[str], None]

    def line(self, text: str) -> None:
        if text.startswith("INFO "):
            self.on_progress(text.removeprefix("INFO "))
        else:
            self.log.line(text)

    def close(self) -> None:
        """Leaves the node's log open."""


def companion_parts(record: NodeRecord, directory: Path, *, override: Path | None) -> list[PartSpec]:
    """The parts that run next to a node's client: its transaction manager, if it has one, and a task that waits until
    lost payloads are recovered. `override` is the program to run instead of the default one.

    Raises:
        EngineError: the transaction manager's program is missing.
        NodeError: the transaction manager cannot run in this directory.
    """
    if record.tm is None:
        return []
    manager = manager_of(record.tm.kind)
    if record.tm.apart:
        return [manager.process(None, apart=True)]
    manager.check_place(directory)
    process = manager.process(manager.find(override=override))
    support = record.engine_profile.private_transactions
    takes_late = support is not None and support.takes_late_payloads
    if takes_late or manager.recover is None or not (directory / manager.recover).exists():
        return [process]
    waiting = partial(_wait_for_payloads, manager.recover)
    return [process, TaskSpec(name="payloads", run=waiting, title="private payloads", after=(process.name,))]


async def _wait_for_payloads(marker: Path, context: TaskContext) -> None:
    """Holds back the client until the file `marker` in the node's directory is gone. If a payload is missing when its
    block arrives, the client permanently treats the transaction as private to others."""
    last = None
    with contextlib.suppress(FileNotFoundError):
        while True:
            missing_from = await asyncio.to_thread((context.directory / marker).read_text)
            if missing_from != last:
                last = missing_from
                source = missing_from or "the other nodes"
                text = f"not recovered yet from {source} (to start without them, remove {marker})"
                context.log("INFO", text)
                context.publish("waits_for", f"its private payloads are {text}")
            await asyncio.sleep(_POLL_INTERVAL)
    context.publish("waits_for", None)
    context.ready()
    await asyncio.Event().wait()


# A node's chain: created from the network's genesis, and checked against it.


_WHOLE_GENESIS = Path("data/whole-genesis.json")
"""The genesis with the accounts of `genesis.state`. It exists only while the client creates the chain."""


@dataclass(frozen=True)
class Genesis:
    """The network's genesis file."""

    path: Path
    digest: str
    block_hash: str | None
    """Hash of the first block; None if it cannot be derived from the genesis."""
    state_digest: str | None = None
    """Digest of `genesis.state`, if the first block has its accounts."""
    first_block: int = 1
    """Number of the first block after the filler blocks."""
    previous_hash: str | None = None


def genesis_of(directory: Path) -> Path:
    """The genesis file of a node: the node's own copy, or the one in its network directory."""
    return own_or_shared(directory, "genesis.json")


def state_file_of(directory: Path) -> Path:
    """Like `genesis_of`, for `genesis.state`. Most networks do not have that file."""
    return own_or_shared(directory, STATE_NAME)


def read_genesis(directory: Path) -> Genesis:
    """Raises:
    CorruptFileError: the genesis is missing or invalid.
    """
    path = genesis_of(directory)
    try:
        content = path.read_bytes()
    except FileNotFoundError:
        raise CorruptFileError(f"{path}: the genesis is missing", hint="run `quorumkit up`") from None
    try:
        fields = json.loads(content)
        block_hash, first_block = genesis_block_hash(fields), int(fields.get(FIRST_BLOCK_FIELD, 1))
    except (ValueError, TypeError, AttributeError, LookupError, RecursionError):
        raise CorruptFileError(
            f"{path}: not a genesis", hint="remove it: the next `quorumkit up` recreates it from the spec"
        ) from None
    digest = hashlib.sha256(content).hexdigest()
    return Genesis(path, digest, block_hash, fields.get(DIGEST_FIELD), first_block, fields.get(PREVIOUS_HASH_FIELD))


def must_create_chain(directory: Path, engine: Engine, record: NodeRecord, genesis: Genesis) -> bool:
    """Whether the chain must be created from the genesis, because it never was, or because it is missing.

    The marker file only shows which genesis the chain was created from, not that the chain still exists. A client
    without a chain would start one of its own, on Ethereum's main network.

    Raises:
        CorruptFileError: the chain is corrupted, or it is missing and the node cannot safely start a new one.
        GenesisMismatchError: the chain was created from another genesis, or with an incompatible `engine.state`.
    """
    try:
        created_from = (directory / GENESIS_MARKER).read_text(encoding="ascii", errors="replace").strip()
    except FileNotFoundError:
        created_from = None
    if not re.fullmatch("[0-9a-f]{64}", created_from or "") and engine.has_chain(directory):
        created_from = None  # the marker is damaged; the client compares the genesis with its chain too
    if created_from not in (None, genesis.digest):
        raise GenesisMismatchError(
            f"{genesis.path}: not the genesis from which the chain of {record.name} was created",
            hint="restore the old genesis, or delete the network with its chain: quorumkit destroy",
        )
    if created_from is not None and (damage := engine.chain_damage(directory)):
        raise CorruptFileError(
            f"{directory}: {damage}",
            hint=f"{_FETCH_AGAIN}, or restore a backup",
        )
    check_state_scheme(engine, record.engine.state, [directory])
    if engine.has_chain(directory):
        return created_from is None  # the first attempt was interrupted; repeating it is safe
    if reason := chain_reset_problem(directory, record, had_chain=created_from is not None):
        instead = "replace the node: quorumkit node replace NODE" if record.peers else "start over: quorumkit destroy"
        raise CorruptFileError(
            f"{directory}: the chain is missing, and {reason}",
            hint=f"restore the whole data directory from one backup, or {instead}",
        )
    return True


def chain_reset_problem(directory: Path, record: NodeRecord, *, had_chain: bool) -> str | None:
    """The reason why the node must not start with a new chain; None if it may. See `Engine.chain_reset_problem`. The
    only node of a network must not either, unless another of its files has the blocks."""
    if had_chain and not record.peers and not engine_of(record).keeps_blocks(directory):
        return "no other node has a copy"
    return engine_of(record).chain_reset_problem(directory, record, had_chain=had_chain)


async def check_first_block(rpc: Rpc, genesis: Genesis, name: str, chain: Path) -> None:
    """Compares block 0 of the running client with the network's genesis. `chain` is the directory of the client's
    chain, below the node's directory.

    Raises:
        GenesisMismatchError: the client has another block 0.
        RpcError: the client cannot be reached.
    """
    if genesis.block_hash is None:
        return
    block = await rpc.call("eth_getBlockByNumber", "0x0", False)
    if block is None:
        raise GenesisMismatchError(f"{name}: its client has lost block 0", hint=_FETCH_AGAIN)
    with expecting(name):
        actual = str(block["hash"]).lower()
    if actual != genesis.block_hash:
        raise GenesisMismatchError(
            f"{name}: its client has another chain: block 0 is {one_line(actual, max_length=66)}, but {genesis.path} "
            f"gives {genesis.block_hash}",
            hint=f"{_FETCH_AGAIN}, which creates {chain} again from the network's genesis",
        )
