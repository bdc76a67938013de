"""Reads contract ABIs from files and directories."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from quorumkit.errors import UsageError
from quorumkit.ethereum.abi import Interfaces, is_abi
from quorumkit.ethereum.contracts import contract_abis
from quorumkit.util.text import UnreadableTextError, read_text

_MAX_SIZE = 32 * 2**20  # bytes of one file
_MAX_FILES = 5_000

_PARTY_VOTES = (
    {"name": "doVote", "inputs": [{"name": "approves", "type": "bool"}, {"name": "uuid", "type": "string"}]},
    {"name": "finish", "inputs": []},
)
"""The calls with which parties vote on a change of parties, and withdraw it. GoQuorum has the same."""


def read_interfaces(paths: Sequence[Path]) -> Interfaces:
    """Reads contracts' interfaces from ABI files, from the output of Hardhat, Foundry, Truffle, solc and Vyper, and
    from directories of such files. Ignores other files in a directory.

    Raises:
        UsageError: a given file is not an ABI or artifact, or a directory has none.
    """
    abis: list[Sequence[Mapping[str, Any]]] = [*contract_abis(), _PARTY_VOTES]
    for path in paths:
        if path.is_dir():
            found = [abi for file in _files(path) for abi in _abis_or_none(file)]
            if not found:
                raise UsageError(f"--abi {path}: no file below it holds an ABI")
        else:
            found = _abis(path)
        abis += found
    return Interfaces(abis)


def _files(directory: Path) -> list[Path]:
    files = sorted(path for path in directory.rglob("*") if path.suffix in (".json", ".abi") and path.is_file())
    if len(files) > _MAX_FILES:
        raise UsageError(
            f"--abi {directory}: {len(files)} JSON files below it, more than {_MAX_FILES}",
            hint="name the directory of the artifacts alone",
        )
    return files


def _abis_or_none(path: Path) -> list[Sequence[Mapping[str, Any]]]:
    try:
        return _abis(path)
    except UsageError:
        return []


def _abis(path: Path) -> list[Sequence[Mapping[str, Any]]]:
    """Raises:
    UsageError: the file has no ABI, is not JSON, or does not exist.
    """
    reason = ""
    try:
        if found := [*_abis_in(json.loads(read_text(path, max_size=_MAX_SIZE)))]:
            return found
    except FileNotFoundError:
        raise UsageError(f"--abi {path}: there is no such file") from None
    except UnreadableTextError as error:
        raise UsageError(f"--abi {error.message}", hint=error.hint) from None
    except (RecursionError, ValueError) as error:
        reason = f" ({error})"
    raise UsageError(
        f"--abi {path}: not an ABI{reason}", hint="name a JSON file with the ABI, or an artifact with `abi` in it"
    )


def _abis_in(value: Any) -> Iterator[Sequence[Mapping[str, Any]]]:
    """The ABIs in a JSON value: an ABI, an artifact, or mappings of them, such as a compiler's output."""
    if is_abi(value):
        yield value
    elif isinstance(value, dict):
        abi = value.get("abi")  # a text in solc's combined JSON before 0.8
        parts = [json.loads(abi) if isinstance(abi, str) else abi] if "abi" in value else value.values()
        for part in parts:
            yield from _abis_in(part)
