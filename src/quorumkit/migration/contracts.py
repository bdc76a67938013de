"""Lists the contracts in an exported state, and reads one of them at a time."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import orjson

from quorumkit.errors import CorruptFileError, UsageError
from quorumkit.ethereum.hashing import EMPTY_ROOT, keccak256
from quorumkit.model.tm_keys import TmKeyError, format_public_key, parse_public_key
from quorumkit.operations.state import StateHeader, is_private, read_header, read_rows
from quorumkit.util.reporting import Progress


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

    @property
    def version(self) -> tuple[str, bytes, int]:
        """The values that are equal for two parties with the same state of the contract."""
        return self.storage_root, self.code_hash, self.nonce

    def code(self) -> bytes:
        with self.path.open("rb") as file:
            file.seek(self.offset)
            return bytes.fromhex(orjson.loads(file.readline())["code"][2:])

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
                    tuple(sorted(format_public_key(parse_public_key(key)) for key in row.get("parties", ()))),
                    path,
                    offset,
                )
            offset += len(line)


def read_private_export(path: Path, progress: Progress) -> tuple[StateHeader, dict[str, Contract]]:
    """Checks a private export against its state root, and returns its block and contracts.

    Raises:
        CorruptFileError, NewerFormatError: the file is damaged, or not an export.
        UsageError: the file has public state.
    """
    header = read_header(path)
    if not is_private(path):
        raise UsageError(
            f"{path} has public state, not private contracts",
            hint="export them with `quorumkit export state --url URL --private`",
        )
    for row in read_rows(path):
        if ("key" if row.slot else "address") not in row.fields:
            raise CorruptFileError(f"{path}: an address or storage key is missing", hint="export the state again")
        if not row.slot:
            progress(f"checking {path}", int(row.account[2:4], 16) * 100 // 256, 100)
    try:
        return header, contracts_in(path)
    except (TmKeyError, TypeError, AttributeError, ValueError):
        raise CorruptFileError(f"{path}: the parties of a contract are not TM public keys") from None
