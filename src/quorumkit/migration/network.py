"""Migrates a whole network directory: `quorumkit migrate OLD NEW`.

Each run exports the old state again and does the steps that are missing, so a killed run can be repeated. The new
directory records the block and the choices, which later runs use too.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import tempfile
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from itertools import chain
from pathlib import Path

from quorumkit.engines.transaction_managers import TM_SOCKET
from quorumkit.errors import CorruptFileError, NodeError, UsageError
from quorumkit.migration import network_history, old_node
from quorumkit.migration.contracts import Contract, Origin, contracts_in, each_contract, origin_of
from quorumkit.migration.export import StorageRoots, export_private
from quorumkit.migration.findings import block_number_findings, find_changes, preimage_findings, regulator_findings
from quorumkit.migration.history import RECORD
from quorumkit.migration.importer import Importer, batches
from quorumkit.migration.new_network import (
    check_first_block,
    check_keys,
    check_preimages,
    copy_keys,
    filler_cost,
    new_spec,
)
from quorumkit.migration.old_manager import OldManager
from quorumkit.migration.plan import Plan, plan_contracts
from quorumkit.migration.report import Finding, Report
from quorumkit.migration.times import TimeChoices, convert_file, time_findings
from quorumkit.model.advice import with_directory
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.directory_lock import locked
from quorumkit.model.network import Node
from quorumkit.model.spec import NetworkSpec
from quorumkit.operations.exports.alloc import copy_state
from quorumkit.operations.exports.state import MissingPreimagesError, StateHeader, export_state, read_header
from quorumkit.operations.lifecycle.create import write_spec
from quorumkit.operations.lifecycle.up import start_network
from quorumkit.platforms.nodes import OpenNetwork, open_nodes
from quorumkit.util.files import PARTIAL, mark_in_use, private_directory, read_json, remove_tree, to_json, write_atomic
from quorumkit.util.reporting import Progress

_EXPORTS = "migration"


@dataclass(frozen=True)
class Options:
    """The operator's choices. Addresses are in lower case."""

    height: int | None = None
    node: str | None = None
    """The node to read the public state from."""
    use: Mapping[str, str] = field(default_factory=dict)
    """The node whose version of a contract moves, by address."""
    leave: Collection[str] = ()
    drop_later: bool = False
    """Whether transactions after the block may be lost."""
    dry_run: bool = False
    first_block: int | None = None
    """Number of the new chain's first block, if it is not to follow the old chain's."""
    times: TimeChoices = field(default_factory=TimeChoices)
    history: bool = True
    """Whether the old blocks, receipts and logs move too."""


@dataclass(frozen=True)
class _Record:
    """The block and the choices with which a new network was created."""

    header: StateHeader
    use: Mapping[str, str]
    leave: Collection[str]
    is_complete: bool = False
    """Whether a run with these choices has reached its end."""
    times: TimeChoices | None = None
    """None in the records of earlier releases, which moved all times as they were."""
    has_history: bool = False

    def write(self, new: NetworkDirectory) -> None:
        write_atomic(new.state / RECORD, to_json(asdict(self)))


@dataclass
class _MissingPreimages:
    """Collects the missing preimages of all nodes in a dry run (`noted`). Otherwise the first is an error."""

    noted: bool
    header: StateHeader | None = None
    findings: list[Finding] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)

    @contextlib.contextmanager
    def note(self, *, private: bool) -> Iterator[None]:
        try:
            yield
        except MissingPreimagesError as error:
            if not self.noted:
                raise
            self.header = error.header
            self.findings += preimage_findings(error, private=private)
            self.problems.append(f"{error.message}; {error.hint}")


def prepare_migration(old: OpenNetwork, new: NetworkDirectory, node: str | None, progress: Progress) -> int:
    """Exports the history while the old network works, and returns its last block. Raises like `migrate_network`."""
    _check_old(old, new)
    _earlier_run(new, None)
    with _export_directory(new, dry_run=False):
        return asyncio.run(network_history.export_all(old, new, old.node(node).name if node else None, progress))


def migrate_network(old: OpenNetwork, new: NetworkDirectory, options: Options, progress: Progress) -> Report:
    """Creates and starts the new network with the state of the running old one, which it only reads. Creates nothing
    if the report has problems or differences.

    Raises:
        UsageError: the old network cannot be migrated, or the new directory is in use.
        NotRunningError, NodeError, RpcError: an old node does not answer, or lacks state.
    """
    _check_old(old, new)
    use = {address: old.node(name).name for address, name in options.use.items()}
    source = old.node(options.node).name if options.node else None
    earlier = _earlier_run(new, options.height)
    use, leave = _with_earlier_choices(earlier, use, options.leave, new) if earlier else (use, options.leave)
    with _export_directory(new, dry_run=options.dry_run) as folder:
        public = folder / "public.state"
        height = earlier.header.block if earlier else options.height
        missing = _MissingPreimages(noted=options.dry_run)
        with missing.note(private=False):
            exported = asyncio.run(export_state(old, public, progress, height=height, node=source))
            check_preimages(public, exported.node)
        header = missing.header or read_header(public)
        if earlier and earlier.header != header:
            raise UsageError(f"{new.path} was migrated from another network", hint="name a new directory")
        exports = asyncio.run(_export_private(old, new, header, folder, missing, progress))
        report = Report(header.block, header.block_hash, options.dry_run, header.state_root)
        if missing.problems:  # without all of the state, the parties and versions of contracts would be a guess
            return replace(report, findings=missing.findings, problems=missing.problems)
        times = _time_choices(earlier, options.times, new)
        origin = Origin(nanoseconds=asyncio.run(_counts_nanoseconds(old, exported.node, header.block)))
        if times and times.decided:
            _convert_times([public, *exports.values()], times, origin)
        keys = {node.name: node.identity.tm_key for node in old.plan.nodes if node.identity.tm_key}
        plan = plan_contracts({name: contracts_in(path) for name, path in exports.items()}, keys, use, leave)

        progress("checking the contracts")
        first_block = options.first_block or header.block + 1
        spec = (
            new.read_spec() if earlier else new_spec(old.spec, new, exported, first_block, _regulators(exports, keys))
        )
        if options.first_block not in (None, spec.genesis.first_block):
            raise UsageError(f"{new.path} begins with block {spec.genesis.first_block}", hint=_start_over(new))
        witness = old.node(exported.node)
        report.accounts, report.slots, report.contracts = exported.accounts, exported.slots, plan.results
        report.first_block = spec.genesis.first_block
        report.filler_bytes, report.filler_seconds = filler_cost(report.first_block)
        report.findings = _findings(
            public, plan, header.block, report.first_block, times if origin.nanoseconds else None
        ) + _lost_regulators(exports, keys, spec)
        asyncio.run(_check_later_transactions(old, witness, report, options))
        report.history = bool(earlier and earlier.has_history)
        complete = _Record(header, use, sorted(leave), is_complete=True, times=times, has_history=report.history)
        report.already_moved = earlier == complete
        if report.already_moved:
            report.mark_moved()
        if options.dry_run or not report.ok:
            return report

        with_history = options.history and not report.history and report.first_block == header.block + 1 > 1
        if with_history:
            asyncio.run(network_history.export_all(old, new, exported.node, progress))
        progress("checking the new network" if earlier else "creating the new network")
        replace(complete, is_complete=report.already_moved).write(new)
        _finish(_start(old, new, spec, public, progress), plan, report, complete, progress, with_history=with_history)
    report.mark_moved()
    asyncio.run(_check_later_transactions(old, witness, report, options))
    return report


def _findings(public: Path, plan: Plan, old_block: int, first_block: int, times: TimeChoices | None) -> list[Finding]:
    """Returns all findings. `times` is None if the old network has no times in nanoseconds to decide on."""

    def moving() -> Iterator[Contract]:
        return chain(each_contract(public), plan.moving.values())

    return [
        *find_changes(each_contract(public), plan.moving),
        *plan.findings,
        *block_number_findings(moving(), old_block=old_block, first_block=first_block),
        *(time_findings(moving(), times) if times else ()),
    ]


def _regulators(exports: Mapping[str, Path], keys: Mapping[str, str]) -> list[str]:
    """Returns the nodes that all other nodes' managers added to every transaction. `always_for` applies to all nodes,
    so it must not name a node from which some kept their transactions."""
    added = {name: origin_of(path).always_sent_to for name, path in exports.items()}
    return [
        name for name, key in keys.items() if {key in each for other, each in added.items() if other != name} == {True}
    ]


def _lost_regulators(exports: Mapping[str, Path], keys: Mapping[str, str], spec: NetworkSpec) -> list[Finding]:
    always = spec.transaction_manager.always_for if spec.transaction_manager else ()
    names, findings = {key: name for name, key in keys.items()}, []
    for name, path in exports.items():
        findings += regulator_findings(name, origin_of(path), [keys.get(each, "") for each in (name, *always)], names)
    return findings


def _start(old: OpenNetwork, new: NetworkDirectory, spec: NetworkSpec, public: Path, progress: Progress) -> OpenNetwork:
    """Creates what the new network lacks, starts it, and checks its public state."""
    write_spec(new, spec)
    with locked(new):
        if spec.genesis.state_sha256:
            copy_state(public, new)
        copy_keys(old, new, spec)
    network = open_nodes(new, spec)
    start_network(network, progress)
    progress("comparing the state root")
    asyncio.run(check_first_block(network, public))
    return network


def _finish(
    network: OpenNetwork, plan: Plan, report: Report, complete: _Record, progress: Progress, *, with_history: bool
) -> None:
    """Gives the running nodes their private contracts and their history, and records that."""
    if plan.moving:
        report.already_moved &= asyncio.run(_import(network, plan.moving.values(), progress)) == 0
    if with_history:
        asyncio.run(network_history.add_all(network, progress))
        report.history, report.already_moved = True, False
    replace(complete, has_history=report.history).write(network.directory)
    network_history.discard(network.directory)


def _start_over(new: NetworkDirectory) -> str:
    return with_directory("name a new directory, or remove it first: quorumkit destroy", new.path)


def _time_choices(earlier: _Record | None, given: TimeChoices, new: NetworkDirectory) -> TimeChoices | None:
    """Returns the decisions on times. A repeated run has those of the first, as the genesis follows from them."""
    if earlier is None:
        return given
    if given.decided and given != earlier.times:
        raise UsageError("an earlier run moved the contracts with other choices for their times", hint=_start_over(new))
    return earlier.times


async def _counts_nanoseconds(old: OpenNetwork, name: str, height: int) -> bool:
    async with _connect(old, old.node(name)) as connection:
        return await connection.counts_nanoseconds(height)


def _convert_times(exports: Sequence[Path], times: TimeChoices, origin: Origin) -> None:
    times.check(origin, [contract.address for path in exports for contract in each_contract(path)])
    for path in exports:
        convert_file(path, times)


def _check_old(old: OpenNetwork, new: NetworkDirectory) -> None:
    spec, path = old.spec, old.directory.path
    if spec.consensus.kind == "bft":
        raise UsageError(f"{path} is a bft network already", hint="only GoQuorum and Clique networks need a migration")
    if new.path.resolve().is_relative_to(path.resolve()):
        raise UsageError(f"{new.path} is in the old network's directory", hint="name a directory next to it")
    if spec.identities != "generated":
        raise UsageError(
            f"{path} does not have its nodes' keys, as each node created its own",
            hint="each member exports its node with `export state --rpc`: see docs/how-to/leave-goquorum.md",
        )
    if spec.nodes.denied:
        raise UsageError(
            f"node{spec.nodes.denied[0]} is denied, and would be a member of the new network",
            hint="remove it with `node remove`, or allow it with `members allow`",
        )
    check_keys(old)


def _earlier_run(new: NetworkDirectory, height: int | None) -> _Record | None:
    """Returns the record of the run that created the new network; None if there is no network yet."""
    record = new.state / RECORD
    if not new.exists():
        if new.path.is_file() or any(each != new.state and each.suffix != PARTIAL for each in new.path.glob("*")):
            raise UsageError(f"{new.path} exists and is not an empty directory", hint="name a new directory")
        return None
    if not record.exists():
        raise UsageError(f"{new.path} is a network already", hint="name a new directory")
    try:
        fields = read_json(record, what="migration file")
        header, use, leave = StateHeader(**fields["header"]), dict(fields["use"]), list(fields["leave"])
        times = TimeChoices(**fields["times"]) if fields.get("times") else None
    except (TypeError, KeyError, ValueError):
        raise CorruptFileError(f"{record}: not a migration file") from None
    if height not in (None, header.block):
        raise UsageError(
            f"{new.path} has the state after block {header.block}, not {height}",
            hint=_start_over(new),
        )
    return _Record(
        header,
        use,
        leave,
        is_complete=fields.get("is_complete") is True,
        times=times,
        has_history=fields.get("has_history") is True,
    )


def _with_earlier_choices(
    earlier: _Record, use: Mapping[str, str], leave: Collection[str], new: NetworkDirectory
) -> tuple[dict[str, str], Collection[str]]:
    """Returns the choices for a repeated run. Only a contract that was left behind can get another choice."""
    changed = {address for address, name in use.items() if earlier.use.get(address) != name} | {*leave}
    if moved := changed - {*earlier.leave}:
        raise UsageError(
            f"{min(moved)}: an earlier run moved it with another choice",
            hint=_start_over(new),
        )
    return {**earlier.use, **use}, {*earlier.leave} - {*use} | {*leave}


@contextlib.contextmanager
def _export_directory(new: NetworkDirectory, *, dry_run: bool) -> Iterator[Path]:
    """Yields a private directory for the exports, and removes it afterwards. It also keeps a second run out."""
    if dry_run:
        with tempfile.TemporaryDirectory(prefix="quorumkit-") as temporary:
            yield Path(temporary)
        return
    new.path.mkdir(parents=True, exist_ok=True)
    folder = private_directory(private_directory(new.state) / _EXPORTS)
    try:
        lock = mark_in_use(folder)
    except BlockingIOError:
        raise NodeError(f"another migration to {new.path} is running", hint="wait for it, or stop it") from None
    try:
        for leftover in folder.iterdir():
            leftover.unlink()
        yield folder
    finally:
        remove_tree(folder)
        os.close(lock)
        with contextlib.suppress(OSError):  # they are empty only if no network was created
            new.state.rmdir()
            new.path.rmdir()


def _connect(old: OpenNetwork, node: Node) -> contextlib.AbstractAsyncContextManager[old_node.OldNode]:
    endpoint = old.platform.route(node.name).client_socket or node.endpoints.rpc_url
    return old_node.connect(endpoint, node.name, network_history.datadir_of(old, node.name))


async def _export_private(
    old: OpenNetwork,
    new: NetworkDirectory,
    header: StateHeader,
    folder: Path,
    missing: _MissingPreimages,
    progress: Progress,
) -> dict[str, Path]:
    """Exports each node's private contracts. All nodes must run, as any of them may be a party."""
    if old.spec.transaction_manager is None:
        return {}
    if stopped := [status.name for status in await old.status() if not status.started]:
        raise NodeError(
            f"{stopped[0]} does not run, so its private contracts are unknown",
            hint=with_directory(f"quorumkit node start {stopped[0]}", old.directory.path),
        )
    exports = {}
    roots: StorageRoots = {}
    for node in old.plan.nodes:
        path = folder / f"{node.name}.state"
        async with _connect(old, node) as connection:
            if (await connection.header(header.block)).block_hash != header.block_hash:
                hint = with_directory("quorumkit check", old.directory.path)
                raise NodeError(f"{node.name} has another block {header.block} than the others", hint=hint)
            with missing.note(private=True):
                manager = OldManager(old.directory.node(node.name) / TM_SOCKET)
                history = network_history.private_history(new, node.name)
                await export_private(
                    connection,
                    path,
                    header.block,
                    progress,
                    manager=manager,
                    history=history,
                    children=False,
                    roots=roots,
                )
                exports[node.name] = path
    return exports


async def _check_later_transactions(old: OpenNetwork, node: Node, report: Report, options: Options) -> None:
    async with _connect(old, node) as connection:
        report.later_transactions = await connection.transactions_after(report.block)
    if report.later_transactions and not options.drop_later:
        report.problems.append(
            f"the old network has {report.later_transactions} transaction(s) after block {report.block}: stop its "
            "applications and migrate to a new directory, or accept the loss with --drop-later"
        )


async def _import(network: OpenNetwork, contracts: Collection[Contract], progress: Progress) -> int:
    """Imports the contracts that their parties do not have yet, one change after the other. Returns their number."""
    async with network.connections() as clients:
        nodes = {network.tm_keys[name]: Importer(clients, name) for name in clients.of_all()}
        present: set[str] = set()
        for importer in nodes.values():
            for change in await importer.imports():
                if change.state == "approved":  # a killed run left it
                    await importer.approve(change.address, change.parties)
            present.update(await importer.present())
        missing = [contract for contract in contracts if contract.address not in present]
        done = len(contracts) - len(missing)
        for batch in batches(missing):
            progress("importing private contracts", done, len(contracts))
            if not nodes.keys() >= {*batch[0].parties}:
                raise NodeError(f"a party of {batch[0].address} is no longer a member of {network.spec.name}")
            parties = [nodes[key] for key in batch[0].parties]
            await asyncio.gather(*(party.stage(batch) for party in parties))
            await parties[0].approve(await parties[0].propose(batch), batch[0].parties)
            done += len(batch)
        for importer in nodes.values():
            for change in await importer.imports():
                if change.state == "open" and change.proposer == importer.key:  # of a killed run with other choices
                    await importer.decline(change)
            await importer.discard()
    return len(missing)
