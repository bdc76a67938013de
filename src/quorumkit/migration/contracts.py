"""Lists the contracts in an exported state, and reads one of them at a time."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, fields
from pathlib import Path
from typing import Any

import orjson

from quorumkit.errors import CorruptFileError, UsageError
from quorumkit.ethereum.contracts import predeploys
from quorumkit.ethereum.hashing import EMPTY_ROOT, keccak256
from quorumkit.migration.bytecode import analyse
from quorumkit.model.genesis_state import first_line
from quorumkit.model.tm_keys import TmKeyError, format_public_key, parse_public_key
from quorumkit.operations.exports.state import StateHeader, is_private, read_header, read_rows
from quorumkit.util.reporting import Progress


@dataclass(frozen=True)
class Origin:
    """The further fields in the first line of an export from GoQuorum."""

    goquorum: bool = False
    """Whether the state is meant to move, so that a new network takes its chain id and continues its numbers."""
    private: bool = False
    nanoseconds: bool = False
    """Whether contracts got their time in nanoseconds, as with raft."""
    undecided_times: int = 0
    """Number of public contracts that may still have such times, and on which nobody has decided."""
    always_sent_to: Sequence[str] = ()
    """Keys that the node's transaction manager added to every transaction."""
    last_sent_to: Sequence[str] = ()
    """If the manager does not tell these: the participants of its last transaction, who include them."""


def origin_of(export: Path) -> Origin:
    """Reads the origin of an export whose header was read before."""
    header = json.loads(first_line(export))
    return Origin(**{each.name: header[each.name] for each in fields(Origin) if each.name in header})


def first_row(header: StateHeader, origin: Origin) -> bytes:
    """Returns the first line of an export."""
    further = {name: value for name, value in asdict(origin).items() if value}
    return orjson.dumps(json.loads(header.line()) | further) + b"\n"


@dataclass(frozen=True)
class Contract:
    """A contract in an export. Its code and storage stay in the file."""

    address: str
    """In lower case."""
    nonce: int
    code_hash: bytes
    storage_root: str
    parties: tuple[str, ...]
    """Keys of the parties; empty if they are unknown, or if the contract is public."""
    path: Path
    offset: int
    extended_to: tuple[str, ...] = ()
    """Keys of the parties that this node added to a contract whose other parties it does not know."""
    mandatory: tuple[str, ...] = ()
    """Keys of the parties that cannot be removed."""

    @property
    def version(self) -> tuple[str, bytes, int]:
        """The values that are equal for two parties with the same state of the contract."""
        return self.storage_root, self.code_hash, self.nonce

    def code(self) -> bytes:
        with self.path.open("rb") as file:
            file.seek(self.offset)
            return bytes.fromhex(orjson.loads(file.readline())["code"][2:])

    def opcodes(self) -> frozenset[int]:
        return analyse(self.code()).opcodes

    def storage(self) -> Iterator[tuple[str | None, int]]:
        """Yields keys and values. A key is None if its preimage is missing."""
        with self.path.open("rb") as file:
            file.seek(self.offset)
            file.readline()
            for line in file:
                row = orjson.loads(line)
                if "slot" not in row:
                    return
                yield row.get("key"), int(row["value"], 16)


def is_predeploy(address: str) -> bool:
    """Returns whether the address has a well-known contract. These store no time and no block number, and only pass
    them on, so an operator has nothing to check."""
    return any(address.lower() == each.address.lower() for each in predeploys().values())


def contracts_in(path: Path) -> dict[str, Contract]:
    """Returns the contracts of a checked export, by address."""
    return {contract.address: contract for contract in each_contract(path)}


def each_contract(path: Path) -> Iterator[Contract]:
    """Yields the contracts of a checked export. Skips accounts without code: GoQuorum creates them in the private state
    of nodes that are not parties."""
    with path.open("rb") as file:
        offset = len(file.readline())
        for line in file:
            if b'"code"' in line and "address" in (row := orjson.loads(line)):
                yield Contract(
                    row["address"].lower(),
                    int(row["nonce"], 16),
                    keccak256(bytes.fromhex(row["code"][2:])),
                    row.get("storage_root", "0x" + EMPTY_ROOT.hex()),
                    _keys(row.get("parties", ())),
                    path,
                    offset,
                    _keys(row.get("extended_to", ())),
                    _keys(row.get("mandatory", ())),
                )
            offset += len(line)


def _keys(texts: Iterable[str]) -> tuple[str, ...]:
    return tuple(sorted(format_public_key(parse_public_key(text)) for text in texts))


def read_private_export(path: Path, progress: Progress) -> StateHeader:
    """Checks a private export against its state root, and returns its block.

    Raises:
        CorruptFileError, NewerFormatError: the file is damaged, or not an export.
        UsageError: the file has public state.
    """
    header = read_header(path)
    if not is_private(path):
        raise UsageError(
            f"{path} has public state, not private contracts",
            hint="export them with `quorumkit export state --rpc URL --private`",
        )
    for row in read_rows(path):
        if ("key" if row.slot else "address") not in row.fields:
            raise CorruptFileError(f"{path}: an address or storage key is missing", hint="export the state again")
        if not row.slot:
            _check_parties(row.fields, path)
            progress(f"checking {path}", int(row.account[2:4], 16) * 100 // 256, 100)
    return header


def _check_parties(account: Mapping[str, Any], path: Path) -> None:
    try:
        _keys([*account.get("parties", ()), *account.get("extended_to", ())])
    except (TmKeyError, TypeError, AttributeError, ValueError):
        raise CorruptFileError(f"{path}: the parties of a contract are not TM public keys") from None
