"""Adds the accounts of `genesis.state` to a genesis, one line at a time.

That file is an exported state (`operations/exports/state.py`) that is too large for `genesis.alloc`. The spec and
`genesis.json` have only its digest, so commands never read it, and nodes that agree on the genesis agree on the file.
"""

from __future__ import annotations

import codecs
from collections.abc import Collection, Iterator, Mapping
from itertools import islice
from pathlib import Path
from typing import Any, BinaryIO, TextIO

import orjson

GENESIS_MARKER = Path("data/genesis.sha256")
"""File with the digest of the genesis from which the chain was created. It is written when that is complete."""

STATE_NAME = "genesis.state"
"""Name of the file, in the network's directory or in a node's."""

DIGEST_FIELD = "stateSha256"
"""The field of `genesis.json` with the file's digest."""

FIRST_BLOCK_FIELD = "firstBlock"
"""The field of `genesis.json` with `genesis.first_block`, if that is not 1. Clients ignore it."""
PREVIOUS_HASH_FIELD = "previousHash"
"""The same for `genesis.previous_hash`."""

_MAX_HEADER = 4096


def own_or_shared(directory: Path, name: str) -> Path:
    """Returns a file of the genesis for the node in that directory: its own copy, or else the network's."""
    own = directory / name
    return own if own.exists() else directory.parent.parent / name


def _open(state: Path) -> TextIO:
    """Opens an export as editors and shells save it: with any line ends, in UTF-8, or in UTF-16 with a byte-order
    mark."""
    with state.open("rb") as file:
        is_utf16 = file.read(2) in (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)
    return state.open(encoding="utf-16" if is_utf16 else "utf-8-sig", errors="replace")


def first_line(state: Path) -> str:
    """Returns the start of the first line that is not blank: an export's header."""
    with _open(state) as file:
        return file.read(_MAX_HEADER).lstrip().partition("\n")[0]


def numbered_lines(state: Path) -> Iterator[tuple[int, str]]:
    """Yields the lines after an export's header that are not blank, with their numbers."""
    with _open(state) as file:
        lines = ((number, line) for number, line in enumerate(file, 1) if not line.isspace())
        yield from islice(lines, 1, None)


def rows_in(state: Path) -> Iterator[dict[str, Any]]:
    """Yields the accounts and slots of an export that was checked before."""
    return (orjson.loads(line) for _, line in numbered_lines(state))


def accounts_in(state: Path) -> Iterator[dict[str, Any]]:
    """Like `rows_in`, without the slots."""
    return (orjson.loads(line) for _, line in numbered_lines(state) if '"account"' in line)


def write_whole_genesis(genesis: Mapping[str, Any], state: Path, built_in: Collection[str], to: BinaryIO) -> None:
    """Writes the genesis for the client. An account of the state replaces the one in the genesis, but the client's own
    contracts (`built_in`, lower-case addresses) get only its balance."""
    own = {f"0x{name.lower().removeprefix('0x')}": account for name, account in genesis["alloc"].items()}
    fields = {name: value for name, value in genesis.items() if name not in ("alloc", DIGEST_FIELD)}
    to.write(orjson.dumps(fields)[:-1] + b',"alloc":{')
    separator = b""
    slot_separator: bytes | None = None  # None while slots are skipped
    for row in rows_in(state):
        if "slot" in row:
            if slot_separator is not None:
                digits = row["value"][2:]
                to.write(slot_separator + f'"{row["key"]}":"0x{"0" * (len(digits) % 2)}{digits}"'.encode())
                slot_separator = b","
        elif (address := row["address"].lower()) in built_in:
            own[address], slot_separator = {**own[address], "balance": row["balance"]}, None
        else:
            own.pop(address, None)
            account = {"balance": row["balance"], "nonce": row["nonce"], "code": row.get("code", "0x")}
            to.write(separator + f'\n"{address}":'.encode() + orjson.dumps(account)[:-1] + b',"storage":{')
            separator, slot_separator = b"}},", b""
    to.write((separator if own else separator[:-1]) + b"\n" + orjson.dumps(own)[1:] + b"}\n")
