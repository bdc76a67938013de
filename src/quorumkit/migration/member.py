"""Imports one member's private export into its own node: `quorumkit migrate FILE NODE`.

The member that knows the parties of a contract proposes its import. The other parties learn them from the proposal, and
their nodes approve it only if they have the same state. No run waits for other members: each does what it can.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from quorumkit.errors import RpcError, UsageError
from quorumkit.ethereum.hashing import keccak256, rlp_encode
from quorumkit.ethereum.rpc import IpcRpc
from quorumkit.migration.contracts import Contract, read_private_export
from quorumkit.migration.findings import find_changes
from quorumkit.migration.importer import Importer, batches
from quorumkit.migration.plan import check_choices
from quorumkit.migration.report import ContractResult, Report
from quorumkit.model.node_record import RECORD_NAME, read_record
from quorumkit.operations.state import StateHeader
from quorumkit.util.reporting import Progress

_MAX_CHILDREN = 1_000_000


@dataclass(frozen=True)
class MemberOptions:
    """The member's choices. Addresses are in lower case."""

    use: Mapping[str, Path] = field(default_factory=dict)
    """Another party's export whose version of a contract moves, by address."""
    parties: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """Keys of the other parties, by address."""
    leave: Collection[str] = ()
    dry_run: bool = False


def import_member(export: Path, node: Path, options: MemberOptions, progress: Progress) -> Report:
    """Proposes and approves the imports of a member's contracts on the running node in the directory `node`.

    Raises:
        UsageError: the file is of another network or member, or the node has no private transactions.
        CorruptFileError: the file is damaged.
        RpcError, NodeError: the node does not run, or refuses a proposal.
    """
    if not (node / RECORD_NAME).is_file():
        raise UsageError(f"{node} is not the directory of a node", hint="name your own node's, such as new/nodes/node2")
    record = read_record(node)
    key = record.identity.tm_key
    if record.consensus.kind != "bft" or record.tm is None or key is None:
        raise UsageError(
            f"{node} is not a bft node with private transactions", hint="create its network with --private"
        )
    header, contracts = read_private_export(export, progress)
    if header.chain_id != record.chain_id:
        raise UsageError(f"{export} is of chain {header.chain_id}, and {record.name} of chain {record.chain_id}")
    contracts = _with_choices(header, contracts, key, options, progress)
    wanted = {address: contract for address, contract in contracts.items() if address not in options.leave}
    if foreign := [each.address for each in wanted.values() if each.parties and key not in each.parties]:
        raise UsageError(
            f"{export}: the key of {record.name}, {key}, is not a party of {foreign[0]}",
            hint="import your own export, into a node that has your old transaction manager's key",
        )

    async def run() -> list[ContractResult]:
        async with await IpcRpc.connect(node / record.engine_profile.ipc, where=record.name) as rpc:
            importer = Importer(record.name, key, rpc)
            refusals = {} if options.dry_run else await _import(importer, wanted, progress)
            return await _results(importer, wanted, refusals, dry_run=options.dry_run)

    results = asyncio.run(run())
    with_parties = {each.address: replace(wanted[each.address], parties=each.parties) for each in results}
    results += [ContractResult(address, "left", contracts[address].parties) for address in options.leave]
    report = Report(header.block, header.block_hash, options.dry_run, findings=find_changes((), with_parties))
    report.contracts = sorted(results, key=lambda result: result.address)
    return report


def _with_choices(
    header: StateHeader, own: Mapping[str, Contract], key: str, options: MemberOptions, progress: Progress
) -> dict[str, Contract]:
    """Applies the member's choices, and gives a factory's parties to its children."""
    contracts = dict(own)
    for path in {*options.use.values()}:
        other, versions = read_private_export(path, progress)
        if other.block_hash != header.block_hash:
            raise UsageError(f"{path} is of another block than your export, which is of block {header.block}")
        for address in (address for address, chosen in options.use.items() if chosen == path):
            if address not in versions:
                raise UsageError(f"{path} does not have {address}")
            contracts[address] = replace(versions[address], parties=own[address].parties if address in own else ())
    check_choices(contracts, {*options.use, *options.parties}, options.leave)
    for address, keys in options.parties.items():
        contracts[address] = replace(contracts[address], parties=tuple(sorted({key, *keys})))
    factories = [contract for contract in contracts.values() if contract.parties]
    while factories:
        factory = factories.pop()
        for nonce in range(1, min(factory.nonce, _MAX_CHILDREN)):
            address = "0x" + keccak256(rlp_encode([bytes.fromhex(factory.address[2:]), nonce]))[12:].hex()
            if address in contracts and not contracts[address].parties:
                contracts[address] = replace(contracts[address], parties=factory.parties)
                factories.append(contracts[address])
    return contracts


def _addresses(change: Mapping[str, Any]) -> list[str]:
    return [address.lower() for address in change["contracts"]]


async def _open_imports(node: Importer, contracts: Mapping[str, Contract]) -> list[dict[str, Any]]:
    """Returns the open imports that have only these contracts, with the parties that this member knows for them."""

    def matches(change: Mapping[str, Any], address: str) -> bool:
        return address in contracts and contracts[address].parties in ((), tuple(sorted(change["add"])))

    changes = [change for change in await node.imports() if change["state"] == "open"]
    return [change for change in changes if all(matches(change, address) for address in _addresses(change))]


async def _import(node: Importer, wanted: Mapping[str, Contract], progress: Progress) -> dict[str, str]:
    """Approves the other members' proposals, and proposes the remaining contracts whose parties are known. Returns the
    reasons why the node refused to approve, by address."""
    present = await node.present()
    missing = {address: contract for address, contract in wanted.items() if address not in present}
    refusals: dict[str, str] = {}
    proposed: set[str] = set()
    for change in await _open_imports(node, missing):
        if change["proposer"] == node.key:
            continue  # proposed again below, in case the member has chosen another version since
        progress("approving private contracts")
        await node.stage([replace(missing[each], parties=tuple(sorted(change["add"]))) for each in _addresses(change)])
        try:
            await node.approve(change["address"])
        except RpcError as error:
            if error.code is None:
                raise
            refusals |= dict.fromkeys(_addresses(change), error.message.replace("quorumkit_votePartyChange: ", ""))
        proposed.update(_addresses(change))
        await _finish(node)
    await _finish(node)
    proposed.update(await node.present())
    for batch in batches(each for each in missing.values() if each.parties and each.address not in proposed):
        progress("proposing private contracts")
        await node.stage(batch)
        await node.propose(batch)
    await _finish(node)
    if wanted.keys() <= (await node.present()).keys():
        await node.discard()
    return refusals


async def _finish(node: Importer) -> None:
    """Waits for the state of the imports that all parties have approved."""
    for change in await node.imports():
        if change["state"] == "approved":
            await node.wait_until_done(change["address"])


async def _results(
    node: Importer, wanted: Mapping[str, Contract], refusals: Mapping[str, str], *, dry_run: bool
) -> list[ContractResult]:
    changes = await _open_imports(node, wanted)
    present = await node.present()
    changes.sort(key=lambda change: node.key not in change["missing"])  # an approved change replaces a refused one
    change_of = {address: change for change in changes for address in _addresses(change)}
    results = []
    for address, contract in wanted.items():
        change = change_of.get(address)
        parties = present.get(address) or (tuple(sorted(change["add"])) if change else contract.parties)
        result = ContractResult(address, "waiting", parties, contract.storage_root)
        if address in present:
            result = replace(result, status="moved")
        elif not parties:
            result = replace(result, detail="for the member that deployed it, or for --parties")
        elif change and node.key not in change["missing"]:
            result = replace(result, detail=f"for the approval of {', '.join(change['missing'])}")
        elif dry_run:
            result = replace(result, status="ready")
        elif address in refusals.get(address, "").lower():
            result = replace(result, status="differs", detail=refusals[address])
        else:
            result = replace(result, detail="for a decision on another contract in the same proposal")
        results.append(result)
    return results
