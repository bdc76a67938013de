"""Finds contracts that behave differently on `bft`, from their code and storage."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import lru_cache
from itertools import chain

from quorumkit.ethereum.hashing import keccak256
from quorumkit.migration.contracts import Contract
from quorumkit.migration.report import Finding
from quorumkit.operations.state import MissingPreimagesError

MAX_CODE_SIZE = 24_576  # bytes; EIP-170

_PUSH1, _PUSH4, _PUSH20, _PUSH32 = 0x60, 0x63, 0x73, 0x7F
_JUMPDEST, _SELFDESTRUCT = 0x5B, 0xFF
_HALTS = (0x00, 0x56, 0xF3, 0xFD, 0xFE, _SELFDESTRUCT)  # STOP, JUMP, RETURN, REVERT, INVALID
_METADATA = re.compile(rb"[\xa1-\xa3](?:\x64ipfs|\x65bzzr|\x64solc).{,100}\Z", re.DOTALL)
_PERMISSION_SELECTORS = {
    keccak256(name)[:4] for name in (b"getPermImpl()", b"getPermissionsImpl()", b"getNetworkBootStatus()")
}
"""Functions of GoQuorum's PermissionsUpgradable, PermissionsInterface and PermissionsImplementation."""


@dataclass(frozen=True)
class _Code:
    size: int
    has_selfdestruct: bool
    is_permissions: bool
    addresses: frozenset[int]


def find_changes(public: Iterable[Contract], private: Mapping[str, Contract]) -> list[Finding]:
    """Returns the findings for all contracts that move."""
    findings: list[Finding] = []
    by_number = {int(address, 16): contract for address, contract in private.items()}
    for contract in chain(public, private.values()):
        code = _analyse(contract.code())
        findings += _code_findings(contract.address, code)
        if contract.parties:
            findings += _references(contract, code, by_number)
    return sorted(findings, key=lambda finding: (finding.kind, finding.address, finding.message))


def preimage_findings(error: MissingPreimagesError, *, private: bool) -> list[Finding]:
    """Returns a finding for each account whose address or storage keys a node lacks."""
    state = f"the {'private' if private else 'public'} state of {error.node}"
    return [
        Finding(account, "preimage", f"cannot move: {state} has only the hash of its address or of a storage key")
        for account in error.accounts
    ] or [Finding("", "preimage", f"{state} has accounts whose addresses the node does not know")]


def _code_findings(address: str, code: _Code) -> Iterator[Finding]:
    if code.size > MAX_CODE_SIZE:
        message = f"has {code.size} bytes of code: it runs, but cannot be deployed again before the Amsterdam fork"
        yield Finding(address, "size", message)
    if code.has_selfdestruct:
        yield Finding(address, "selfdestruct", "has SELFDESTRUCT, which no longer deletes a contract (EIP-6780)")
    if code.is_permissions:
        yield Finding(address, "permissions", "looks like a GoQuorum permission contract: bft nodes do not enforce it")


def _references(contract: Contract, code: _Code, private: Mapping[int, Contract]) -> Iterator[Finding]:
    """Finds addresses of contracts with other parties in the code, and in the low 20 bytes of storage values."""
    stored = (value % 2**160 for _, value in contract.storage())
    for number in {number for number in stored if number in private} | (code.addresses & private.keys()):
        other = private[number]
        if other.parties and other.parties != contract.parties:
            effect = "read it, but not write to it" if {*other.parties} > {*contract.parties} else "no longer call it"
            message = f"refers to {other.address}, which has other parties: it can {effect}"
            yield Finding(contract.address, "other_parties", message)


@lru_cache(maxsize=256)
def _analyse(code: bytes) -> _Code:
    instructions = [*_instructions(_METADATA.sub(b"", code))]
    return _Code(
        len(code),
        any(opcode == _SELFDESTRUCT for opcode, _ in instructions),
        any(opcode == _PUSH4 and data in _PERMISSION_SELECTORS for opcode, data in instructions),
        frozenset(int.from_bytes(data) for opcode, data in instructions if opcode >= _PUSH20 and data),
    )


def _instructions(code: bytes) -> Iterator[tuple[int, bytes]]:
    """Yields opcodes with their push data. Skips bytes that cannot run: those between a halt and a jump target."""
    position, reachable = 0, True
    while position < len(code):
        opcode = code[position]
        end = position + 1 + (opcode - _PUSH1 + 1 if _PUSH1 <= opcode <= _PUSH32 else 0)
        if reachable or opcode == _JUMPDEST:
            yield opcode, code[position + 1 : end]
            reachable = opcode not in _HALTS
        position = end
