"""Reads from a contract's code what the contract can do, without running it."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from functools import lru_cache

TIMESTAMP, NUMBER, CHAINID = 0x42, 0x43, 0x46
CREATE, CALL, CALLCODE, DELEGATECALL, CREATE2, SELFDESTRUCT = 0xF0, 0xF1, 0xF2, 0xF4, 0xF5, 0xFF

_PUSH1, _PUSH4, _PUSH20, _PUSH32 = 0x60, 0x63, 0x73, 0x7F
_JUMPDEST = 0x5B
_HALTS = (0x00, 0x56, 0xF3, 0xFD, 0xFE, SELFDESTRUCT)  # STOP, JUMP, RETURN, REVERT, INVALID
_METADATA = re.compile(rb"[\xa1-\xa3](?:\x64ipfs|\x65bzzr|\x64solc).{,100}\Z", re.DOTALL)


@dataclass(frozen=True)
class Code:
    """The instructions and constants in a contract's code."""

    size: int
    opcodes: frozenset[int]
    selectors: frozenset[bytes]
    """Constants of four bytes, among them the selectors of its functions."""
    addresses: frozenset[int]
    """Constants of 20 bytes or more."""


@lru_cache(maxsize=256)
def analyse(code: bytes) -> Code:
    instructions = [*_instructions(_METADATA.sub(b"", code))]
    return Code(
        len(code),
        frozenset(opcode for opcode, _ in instructions),
        frozenset(data for opcode, data in instructions if opcode == _PUSH4),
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
