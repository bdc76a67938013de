"""Exports the public or private state of a GoQuorum node that is known only by its URL.

Both files have the format of `operations/exports/state.py`. The first line also has the fields of `Origin`. The state
root of a private export is that of the node's private state, and a contract's line has the fields of
`PartySearch.find` and its `mandatory` recipients.
"""

from __future__ import annotations

import hashlib
import shutil
import tempfile
from collections.abc import AsyncIterator, Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import orjson

from quorumkit.errors import NodeError, RpcError, UsageError
from quorumkit.ethereum.hashing import EMPTY_ROOT, TrieRoot, encode_account, keccak256, keccak256_hex, rlp_encode
from quorumkit.ethereum.rpc import expecting
from quorumkit.migration.contracts import Origin, each_contract, first_row
from quorumkit.migration.old_manager import OldManager
from quorumkit.migration.old_node import Dump, OldNode
from quorumkit.migration.parties import PartySearch
from quorumkit.migration.report import Finding
from quorumkit.migration.times import TimeChoices, convert_file, time_findings
from quorumkit.operations.exports.state import (
    MAX_LISTED,
    Exported,
    Form,
    MissingPreimagesError,
    StateHeader,
    read_rows,
    write_alloc,
)
from quorumkit.util.files import file_exists_error, new_file
from quorumkit.util.reporting import Progress

_METHOD_NOT_FOUND = -32601

StorageRoots = dict[bytes, str]
"""Storage roots by a digest of the slots. Exports that share them check a contract once, not once for each party."""


async def export_public(
    node: OldNode, to: Path | None, height: int | None, progress: Progress, *, form: Form, times: TimeChoices
) -> tuple[Exported, list[Finding]]:
    """Writes the public state after a block to a new file, and checks it against the block's state root. Also returns
    the findings about times in nanoseconds. Converted times give the file another root than the block's.

    Raises:
        UsageError: the file exists, or a choice is wrong.
        NodeError, RpcError: the node does not have the whole state.
    """
    header, origin = await _header(node, height)
    path = to or Path(f"chain{header.chain_id}-{header.block}.{'state' if form == 'state' else 'alloc.json'}")
    times.check(origin, times.decided)
    accounts = node.public_accounts(header.block)
    if form == "state" and not origin.nanoseconds:
        return await _write(node, path, header, origin, accounts, progress), []
    findings: list[Finding] = []
    with new_file(path) as file, tempfile.TemporaryDirectory(dir=path.parent, prefix=".export.") as folder:
        state = Path(folder) / "state"
        exported = await _write(node, state, header, origin, accounts, progress)
        if origin.nanoseconds:
            times.check(origin, [contract.address for contract in each_contract(state)])
            findings = time_findings(each_contract(state), times)
            undecided = sum(bool(finding.slots) for finding in findings)
            convert_file(state, times, origin=replace(origin, undecided_times=undecided))
        if form == "state":
            with state.open("rb") as source:
                shutil.copyfileobj(source, file)
        else:
            write_alloc(read_rows(state), (), file)
    return replace(exported, file=str(path.absolute())), findings


async def export_private(
    node: OldNode,
    to: Path | None,
    height: int | None,
    progress: Progress,
    *,
    manager: OldManager | None,
    history: Path | None = None,
    children: bool = True,
    only: Collection[str] = (),
    roots: StorageRoots | None = None,
) -> Exported:
    """Writes the node's private state after a block to a new file with mode 0600, and checks it against the node's
    private state root. For `manager`, `history` and `children` see `PartySearch`. `only` selects contracts, which are
    then checked against their storage roots. Raises like `export_public`."""
    header, origin = await _header(node, height)
    path = to or Path(f"chain{header.chain_id}-{header.block}.private.state")
    if path.exists():
        raise file_exists_error(path)
    if manager:
        await manager.check()
    progress(f"listing the private accounts of {node.name}")
    addresses = await node.private_addresses(header.block)
    codes = await node.private_codes(addresses, header.block)
    parties: dict[str, dict[str, list[str]]] = {}
    if manager:
        search = PartySearch(node, manager, header.block, progress, history)
        parties, always = await search.find(codes, children=children), await manager.always_sends_to()
        last = await search.last_recipients() if always is None else ()
        origin = replace(origin, always_sent_to=always or (), last_sent_to=last)
    for address in codes:
        if mandatory := await node.mandatory_recipients(address):
            parties.setdefault(address, {})["mandatory"] = mandatory
    if only:
        dumps = [each async for each in node.private_accounts(addresses & {*only}, header.block) if each[1].get("code")]
        if missing := {*only} - {address for address, _ in dumps}:
            raise UsageError(f"{min(missing)} is not a private contract of {node.name} at block {header.block}")
        root, accounts = _state_root(dumps), _each(dumps)
    else:
        root = await node.rpc.call("debug_privateStateRoot", hex(header.block))
        accounts = node.private_accounts(addresses, header.block)
    header, origin = replace(header, state_root=root), replace(origin, private=True)
    return await _write(node, path, header, origin, accounts, progress, parties, roots)


async def _header(node: OldNode, height: int | None) -> tuple[StateHeader, Origin]:
    """Returns the block, after checking that the node is a GoQuorum with the debug API, and has that block's state."""
    header = await node.header(height)
    try:
        await node.rpc.call("debug_privateStateRoot", hex(header.block))
    except RpcError as error:
        if "missing trie node" in error.message:
            raise NodeError(
                f"{node.name} no longer has the state of block {header.block}: it keeps only the last 128",
                hint="stop the blocks first, by stopping more than a third of the validators, and export the last one; "
                "or use a node with --gcmode archive",
            ) from None
        if error.code != _METHOD_NOT_FOUND:
            raise
        raise NodeError(
            f"{node.name} does not serve GoQuorum's debug API",
            hint="give the path of the node's geth.ipc, or add `debug` to its --http.api",
        ) from None
    return header, Origin(goquorum=True, nanoseconds=await node.counts_nanoseconds(header.block))


async def _write(
    node: OldNode,
    path: Path,
    header: StateHeader,
    origin: Origin,
    accounts: AsyncIterator[tuple[str, Dump]],
    progress: Progress,
    parties: Mapping[str, Mapping[str, Any]] | None = None,
    roots: StorageRoots | None = None,
) -> Exported:
    """Writes a state, and checks it against its root."""
    stage = f"reading the {'private' if origin.private else 'public'} state of {node.name}"
    progress(stage)
    trie, count, slots = TrieRoot(), 0, 0
    incomplete: list[str] = []
    with new_file(path) as file, expecting(node.name):
        file.write(first_row(header, origin))
        async for address, dump in accounts:
            account, rows = _account_row(address, dump), [*_slot_rows(dump)]
            if parties and address in parties:
                account |= parties[address]
            file.writelines(orjson.dumps(row) + b"\n" for row in (account, *rows))
            trie.add(bytes.fromhex(account["account"][2:]), encode_account(account))
            count, slots = count + 1, slots + len(rows)
            if _storage_root(rows, {} if roots is None else roots) != dump["root"] and len(incomplete) < MAX_LISTED:
                incomplete.append(address)
            progress(stage, int(account["account"][2:4], 16) * 100 // 256, 100)
        if incomplete or f"0x{trie.root().hex()}" != header.state_root:
            what = f"the storage of {incomplete[0]}" if incomplete else "the list of accounts"
            raise MissingPreimagesError(
                f"{node.name} lacks preimages (addresses or storage keys): {what} is not all there",
                node.name,
                header,
                incomplete,
                hint="let the node run all blocks again (full sync from an empty chain), which stores them",
            )
    return Exported(node.name, header.block, header.block_hash, header.state_root, count, slots, str(path.absolute()))


def _storage_root(slots: Sequence[Mapping[str, str]], roots: StorageRoots) -> str:
    """Returns the root of sorted slots, from `roots` if it was computed before."""
    digest = hashlib.sha256(orjson.dumps(slots)).digest()
    if digest not in roots:
        trie = TrieRoot()
        for slot in slots:
            trie.add(bytes.fromhex(slot["slot"][2:]), rlp_encode(int(slot["value"], 16)))
        roots[digest] = trie.root().hex()
    return roots[digest]


def _account_row(address: str, dump: Dump) -> dict[str, Any]:
    row = {
        "account": keccak256_hex(bytes.fromhex(address[2:])),
        "address": address,
        "nonce": hex(dump["nonce"]),
        "balance": hex(int(dump["balance"])),
    }
    if dump.get("code"):
        row["code"] = "0x" + dump["code"]
    if dump["root"] != EMPTY_ROOT.hex():
        row["storage_root"] = "0x" + dump["root"]
    return row


def _slot_rows(dump: Dump) -> Iterator[dict[str, str]]:
    slots = ((keccak256_hex(bytes.fromhex(key[2:])), key, value) for key, value in (dump.get("storage") or {}).items())
    for digest, key, value in sorted(slots):
        yield {"slot": digest, "key": key, "value": hex(int(value, 16))}


def _state_root(dumps: Sequence[tuple[str, Dump]]) -> str:
    """Returns the root of a state with only these accounts."""
    trie = TrieRoot()
    for address, dump in dumps:
        trie.add(keccak256(bytes.fromhex(address[2:])), encode_account(_account_row(address, dump)))
    return "0x" + trie.root().hex()


async def _each(dumps: Sequence[tuple[str, Dump]]) -> AsyncIterator[tuple[str, Dump]]:
    for dump in dumps:
        yield dump
