"""Begins a network with an exported state (`--alloc`)."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Any

from quorumkit.errors import UsageError
from quorumkit.migration.bytecode import NUMBER, analyse
from quorumkit.migration.contracts import is_predeploy, origin_of
from quorumkit.migration.times import undecided_words
from quorumkit.model.genesis_state import accounts_in
from quorumkit.model.spec import NetworkSpec
from quorumkit.operations.exports.state import read_header


def default_fields(export: Path, *, is_member: bool, first_block: int | None = None) -> dict[str, Any]:
    """Returns the fields that a new network takes from an export of GoQuorum, unless the user gives others.

    Raises:
        UsageError: the export may still have times in nanoseconds.
        CorruptFileError, NewerFormatError: the file is no export.
    """
    header, origin = read_header(export), origin_of(export)
    if not origin.goquorum or origin.private:
        return {}
    if origin.undecided_times:
        raise UsageError(f"{export} is from raft", hint=f"in `export state`, {undecided_words(origin.undecided_times)}")
    fields: dict[str, Any] = {"chain_id": header.chain_id, "genesis.first_block": header.block + 1}
    if header.block and first_block in (None, header.block + 1):
        fields["genesis.previous_hash"] = header.block_hash
    return fields | ({"genesis.node_balance": 0} if is_member else {})  # nobody gets ether by founding


def keeps_chain_id(export: Path, spec: NetworkSpec) -> bool:
    """Returns whether a network continues the chain of an export, whose applications need its chain id."""
    continues = origin_of(export).goquorum or spec.genesis.first_block > 1
    return continues and read_header(export).chain_id == spec.chain_id


def warnings_about(export: Path, spec: NetworkSpec) -> list[str]:
    """Says what the contracts of a checked export lose in a network with this spec."""
    header, warnings = read_header(export), []
    if origin_of(export).goquorum and header.chain_id != spec.chain_id:
        warnings.append(
            f"{export} is of chain {header.chain_id}, not {spec.chain_id}: signatures for the old chain are void, and "
            "`migrate` refuses its private contracts"
        )
    codes = ((each["address"], each["code"]) for each in accounts_in(export) if "code" in each)
    if spec.genesis.first_block <= header.block and (readers := _number_readers(codes, spec)):
        warnings.append(
            f"block numbers go back from {header.block} to {spec.genesis.first_block}, and these contracts read "
            f"them: {readers}; to continue the numbers, give --first-block {header.block + 1}"
        )
    return warnings


def warnings_about_alloc(spec: NetworkSpec) -> list[str]:
    """Names the contracts in `genesis.alloc` that may have stored a block number. A list of accounts does not say which
    block it is from."""
    codes = ((address, each.code) for address, each in spec.genesis.alloc.items() if each.code and each.storage)
    if spec.genesis.first_block > 1 or not (readers := _number_readers(codes, spec)):
        return []
    return [
        f"block numbers start again at 1, and these contracts read them: {readers}; if they are from another chain, "
        "continue its numbers with --first-block, on bft"
    ]


def _number_readers(codes: Iterable[tuple[str, str]], spec: NetworkSpec) -> str:
    """Lists the contracts whose code reads the block number, without the engine's own and the well-known ones."""
    built_in = spec.engine_profile.built_in_contracts()
    return ", ".join(
        address
        for address, code in codes
        if address.lower() not in built_in
        and not is_predeploy(address)
        and NUMBER in analyse(bytes.fromhex(code[2:])).opcodes
    )
