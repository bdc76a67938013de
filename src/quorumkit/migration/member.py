"""Imports one member's private export into its own node: `quorumkit migrate FILE DIR`."""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from quorumkit.errors import UsageError
from quorumkit.ethereum.rpc import IpcRpc
from quorumkit.migration.agreement import Agreement
from quorumkit.migration.contracts import Contract, contracts_in, origin_of, read_private_export
from quorumkit.migration.findings import block_number_findings, find_changes, regulator_findings
from quorumkit.migration.history import add_history
from quorumkit.migration.importer import Importer
from quorumkit.migration.plan import check_choices
from quorumkit.migration.report import ContractResult, Report
from quorumkit.migration.times import TimeChoices, time_findings, write_converted
from quorumkit.model.tm_keys import TmKeyError, format_public_key, parse_public_key
from quorumkit.node.prepare import read_genesis
from quorumkit.operations.exports.state import StateHeader
from quorumkit.platforms.handle import Connections
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.files import new_file
from quorumkit.util.reporting import Progress


@dataclass(frozen=True)
class MemberOptions:
    """The member's choices. Addresses are in lower case."""

    use: Mapping[str, Path] = field(default_factory=dict)
    """Another party's export whose version of a contract moves, by address."""
    parties: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """Keys or names of the other parties, by address."""
    leave: Collection[str] = ()
    times: TimeChoices = field(default_factory=TimeChoices)
    dry_run: bool = False
    timeout: float = 0.0
    """Seconds to wait for the other members."""
    history: Sequence[Path] = ()
    """The member's own files of `quorumkit export history`."""


def import_member(export: Path, network: OpenNetwork, options: MemberOptions, progress: Progress) -> Report:
    """Proposes and approves the imports of a member's contracts on its running node, until all have moved, the rest
    needs a decision, or the time is over.

    Raises:
        UsageError: the file is of another network or member, or the node has no private transactions.
        CorruptFileError: the file is damaged.
        RpcError, NodeError: the node does not run, or refuses a proposal.
    """
    path, spec = network.directory.path, network.spec
    if len(network.plan.nodes) > 1:
        raise UsageError(
            f"{path} is not the directory of a node", hint=f"name your own node's, such as {path}/nodes/node2"
        )
    (node,) = network.plan.nodes
    key, name, own = node.identity.tm_key, network.label(node.name), network.directory.node(node.name)
    if spec.consensus.kind != "bft" or key is None:
        hint = "create its network with --private"
        raise UsageError(f"{path} is not a bft node with private transactions", hint=hint)
    with tempfile.TemporaryDirectory(prefix="quorumkit-") as folder:
        header, contracts = _with_versions(export, options, Path(folder), progress)
        if header.chain_id != spec.chain_id:
            raise UsageError(f"{export} is of chain {header.chain_id}, and {name} of chain {spec.chain_id}")
        report, origin = Report(header.block, header.block_hash, options.dry_run), origin_of(export)
        options.times.check(origin, contracts)
        if origin.nanoseconds:
            wanted = (each for each in contracts.values() if each.address not in options.leave)
            report.findings = time_findings(wanted, options.times)

        async def run() -> None:
            if options.history and not options.dry_run:
                await add_history(network, [node.name], options.history, progress, trusted=True)
                report.history = True
            # Only the socket stages contracts, and the handle would reach a container by HTTP.
            async with await IpcRpc.connect(own / spec.engine_profile.ipc, where=name) as rpc:
                importer = Importer(Connections({node.name: rpc}, nodes=network), node.name)
                await _agree(importer, contracts, options, report, progress)

        asyncio.run(run())
        moving = {
            each.address: replace(contracts[each.address], parties=each.parties)
            for each in report.contracts
            if each.address in contracts and each.status != "left"
        }
        first_block = read_genesis(own).first_block
        always = [network.label(each) for each in network.always_for]
        covered = [key, *(each for each, label in report.names.items() if label in always)]
        report.findings += regulator_findings(name, origin, covered, report.names)
        report.findings += find_changes((), moving)
        report.findings += block_number_findings(moving.values(), old_block=header.block, first_block=first_block)
    return report


async def _agree(
    node: Importer, contracts: Mapping[str, Contract], options: MemberOptions, report: Report, progress: Progress
) -> None:
    """Applies the member's choices of parties, runs the imports, and completes the report."""
    members, proposed = await node.members(), {each for change in await node.imports() for each in change.contracts}
    check_choices(contracts, {*options.use, *options.parties}, {*options.leave} - (proposed - contracts.keys()))
    wanted = {address: contract for address, contract in contracts.items() if address not in options.leave}
    label = node.clients.nodes.label
    for address, others in options.parties.items():
        keys = {node.key, *(_key_of(label(text.strip()), members) for text in others)}
        if needed := {*wanted[address].mandatory} & members.keys() - keys:
            raise UsageError(f"--parties: {members[min(needed)]} is a mandatory recipient of {address}")
        wanted[address] = replace(wanted[address], parties=tuple(sorted(keys)), extended_to=())
    if foreign := [each.address for each in wanted.values() if each.parties and node.key not in each.parties]:
        raise UsageError(
            f"the key of {label(node.name)}, {node.key}, is not a party of {foreign[0]}",
            hint="import your own export, into a node that has your old transaction manager's key (--tm-key)",
        )
    undecided = {finding.address for finding in report.findings if finding.slots}
    agreement = Agreement(node, wanted, options.leave, undecided, progress)
    if not options.dry_run:
        await agreement.run(options.timeout)
    results = await agreement.results(dry_run=options.dry_run)
    results += [
        ContractResult(each, "left", contracts[each].parties if each in contracts else ()) for each in options.leave
    ]
    report.contracts = sorted(results, key=lambda result: result.address)
    report.names = await node.members()


def _with_versions(
    export: Path, options: MemberOptions, folder: Path, progress: Progress
) -> tuple[StateHeader, dict[str, Contract]]:
    """Returns the export's block and contracts, in the chosen versions and with the chosen times converted."""

    def read(path: Path, times: TimeChoices) -> tuple[StateHeader, dict[str, Contract]]:
        header = read_private_export(path, progress)
        copy = folder / f"{len([*folder.iterdir()])}.state"
        with new_file(copy) as file:
            write_converted(path, file, times)
        return header, contracts_in(copy)

    def only(addresses: Collection[str]) -> TimeChoices:
        return TimeChoices({each: places for each, places in options.times.convert.items() if each in addresses})

    header, own = read(export, only(options.times.convert.keys() - options.use.keys()))
    contracts = dict(own)
    for path in {*options.use.values()}:
        chosen = [address for address, file in options.use.items() if file == path]
        other, versions = read(path, only(chosen))
        if other.block_hash != header.block_hash:
            raise UsageError(f"{path} is of another block than your export, which is of block {header.block}")
        for address in chosen:
            if address not in versions:
                raise UsageError(f"{path} does not have {address}")
            parties, extended_to = (own[address].parties, own[address].extended_to) if address in own else ((), ())
            contracts[address] = replace(versions[address], parties=parties, extended_to=extended_to)
    return header, contracts


def _key_of(party: str, members: Mapping[str, str]) -> str:
    """Returns the key of a party that is given by its key or by a member's name."""
    for key, label in members.items():
        if party == label:
            return key
    try:
        return format_public_key(parse_public_key(party))
    except TmKeyError:
        hint = f"the members so far are {', '.join(members.values())}"
        raise UsageError(f"--parties: {party} is neither a TM public key nor a member", hint=hint) from None
