"""Decodes contract calls, events and errors.

The data is untrusted: it can claim any length and point anywhere. So the number and the length of decoded values are
limited. The library eth-abi has no such limits: it makes 92 MB of 14 kB that name the same bytes again and again.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, TypeGuard

from quorumkit.ethereum.hashing import checksum_address, keccak256_hex
from quorumkit.util.reporting import one_line

WORD = 32  # bytes; the ABI's unit

_MAX_VALUES = 2_000
"""Maximum number of decoded values per call. Several offsets can point to the same data, so that a few bytes describe
endlessly many values."""
_MAX_TEXT_LENGTH = 2_000  # maximum characters of a decoded value
_ARRAY = re.compile(r"(.*)\[(\d*)\]")
_STATIC = re.compile(r"(u?int\d*|address|bool|bytes\d+|function)")
_TYPE = re.compile(rf"({_STATIC.pattern}|bytes|string|tuple)(\[\d*\])*")

_BUILT_IN = (
    {"type": "error", "name": "Error", "inputs": [{"name": "reason", "type": "string"}]},
    {"type": "error", "name": "Panic", "inputs": [{"name": "code", "type": "uint256"}]},
)
"""The errors with which Solidity itself reverts."""

Value = str | list["Value"] | dict[str, "Value"]
"""A readable value: numbers in decimal, bytes in 0x-hex, tuples as mappings by name."""


@dataclass(frozen=True)
class Parameter:
    """A parameter of a function, an event or an error."""

    name: str
    type: str
    """The type, with tuples expanded: `(address,uint256)[]`."""
    parts: tuple[Parameter, ...] = ()
    """The components of a tuple, or of the tuples in an array."""
    indexed: bool = False

    @classmethod
    def of(cls, value: Mapping[str, Any]) -> Parameter:
        """Raises:
        KeyError, TypeError, ValueError: the value is not a parameter of an ABI.
        """
        parts = tuple(map(cls.of, value.get("components", ())))
        kind = str(value["type"])
        if not _TYPE.fullmatch(kind):
            raise ValueError(f"not an ABI type: {kind}")
        if kind.startswith("tuple"):
            kind = f"({','.join(part.type for part in parts)}){kind.removeprefix('tuple')}"
        return cls(str(value.get("name", "")), kind, parts, bool(value.get("indexed")))


@dataclass(frozen=True)
class Entry:
    """A function, event or error of an ABI."""

    kind: str
    name: str
    inputs: tuple[Parameter, ...]

    @classmethod
    def of(cls, value: Any) -> Entry | None:
        """Parses an entry of a JSON ABI. Returns None if it cannot be used for decoding, such as a constructor. A
        library's function may use types of its own, such as an enum, whose encoding the ABI does not describe."""
        try:
            kind = str(value.get("type", "function"))
            if kind in ("function", "event", "error"):
                return cls(kind, str(value["name"]), tuple(map(Parameter.of, value.get("inputs", ()))))
        except (AttributeError, KeyError, RecursionError, TypeError, ValueError):
            pass
        return None

    @property
    def signature(self) -> str:
        return f"{self.name}({','.join(each.type for each in self.inputs)})"

    @property
    def digest(self) -> str:
        """Keccak hash of the signature in 0x-hex. It is the first topic of an event; its first 4 bytes are the selector
        of a function or error."""
        return keccak256_hex(self.signature.encode())


@dataclass(frozen=True)
class Decoded:
    """A decoded call, event or error."""

    name: str
    signature: str
    arguments: tuple[tuple[str, str, Value], ...]
    """Name, type and value of each argument."""

    def __str__(self) -> str:
        """The call as in source code, with the arguments' names."""
        arguments = (f"{name}: {_in_line(value)}" if name else _in_line(value) for name, _, value in self.arguments)
        return f"{self.name}({', '.join(arguments)})"

    def to_json(self) -> dict[str, Any]:
        arguments = [{"name": name, "type": kind, "value": value} for name, kind, value in self.arguments]
        return {"name": self.name, "signature": self.signature, "arguments": arguments}


class Interfaces:
    """The ABIs of any number of contracts. Entries are found by selector or topic, without the contract's address."""

    def __init__(self, abis: Iterable[Sequence[Mapping[str, Any]]] = ()) -> None:
        self._entries: dict[tuple[str, str], dict[str, Entry]] = {}
        for value in (*_BUILT_IN, *(value for abi in abis for value in abi)):
            if entry := Entry.of(value):
                length = None if entry.kind == "event" else 10
                # Two events can differ only in their indexed parameters, such as Transfer of ERC-20 and ERC-721.
                indexed = ",".join(str(each.indexed) for each in entry.inputs)
                self._entries.setdefault((entry.kind, entry.digest[:length]), {})[indexed] = entry

    @property
    def most_event_arguments(self) -> int:
        """The number of arguments of the event that has the most."""
        events = (entries for (kind, _), entries in self._entries.items() if kind == "event")
        return max((len(entry.inputs) for entries in events for entry in entries.values()), default=0)

    def call(self, data: str) -> Decoded | None:
        """Decodes a transaction's data as a function call; None if no ABI has the function."""
        return self._by_selector("function", data)

    def error(self, data: str) -> Decoded | None:
        """Decodes a contract's revert data; None if no ABI has the error."""
        return self._by_selector("error", data)

    def event(self, topics: Sequence[str], data: str) -> Decoded | None:
        """Decodes a log; None if no ABI has the event."""
        if not topics:
            return None
        for entry in self._entries.get(("event", topics[0].lower()), {}).values():
            if sum(each.indexed for each in entry.inputs) != len(topics) - 1:
                continue
            try:
                values = iter(_read([each for each in entry.inputs if not each.indexed], _bytes(data)))
                indexed = iter(topics[1:])
                return Decoded(
                    entry.name,
                    entry.signature,
                    tuple(
                        (each.name, each.type, _indexed(each, next(indexed)) if each.indexed else next(values))
                        for each in entry.inputs
                    ),
                )
            except ValueError:
                continue
        return None

    def _by_selector(self, kind: str, data: str) -> Decoded | None:
        for entry in self._entries.get((kind, data[:10].lower()), {}).values():
            try:
                values = _read(entry.inputs, _bytes(data)[4:])
            except ValueError:
                continue
            arguments = tuple((each.name, each.type, value) for each, value in zip(entry.inputs, values, strict=True))
            return Decoded(entry.name, entry.signature, arguments)
        return None


def is_abi(value: Any) -> TypeGuard[list[Mapping[str, Any]]]:
    """Whether a JSON value is a contract's ABI."""
    named, unnamed = ("function", "event", "error"), ("constructor", "fallback", "receive")
    return isinstance(value, list) and any(
        each.get("type") in (named if "name" in each else unnamed) for each in value if isinstance(each, dict)
    )


def _in_line(value: Value) -> str:
    if isinstance(value, list):
        return f"[{', '.join(map(_in_line, value))}]"
    if isinstance(value, dict):
        return f"({', '.join(f'{name}: {_in_line(part)}' for name, part in value.items())})"
    return value


def _bytes(text: str) -> bytes:
    return bytes.fromhex(text.removeprefix("0x"))


def _indexed(parameter: Parameter, topic: str) -> Value:
    """The value of an indexed parameter. For dynamic types the topic contains only a hash."""
    if not _STATIC.fullmatch(parameter.type):
        return topic
    return _read([parameter], _bytes(topic))[0]


def _read(parameters: Sequence[Parameter], data: bytes) -> list[Value]:
    """Raises:
    ValueError: the data is too short, or has too many values.
    """
    return list(_Reader(data).sequence([(each.type, each.parts) for each in parameters], 0))


class _Reader:
    def __init__(self, data: bytes) -> None:
        self._data = data
        self._remaining = _MAX_VALUES

    def sequence(self, types: Sequence[tuple[str, tuple[Parameter, ...]]], start: int) -> Iterator[Value]:
        """Decodes consecutive values. Their offsets are relative to `start`."""
        position = start
        for kind, parts in types:
            if _is_dynamic(kind, parts):
                yield self._value(kind, parts, start + self._number(position))
                position += WORD
            else:
                yield self._value(kind, parts, position)
                position += _size(kind, parts)

    def _value(self, kind: str, parts: tuple[Parameter, ...], position: int) -> Value:
        self._remaining -= 1
        if self._remaining < 0:
            raise ValueError("too many values")
        if array := _ARRAY.fullmatch(kind):
            length = int(array[2]) if array[2] else self._number(position)
            if length > self._remaining:
                raise ValueError("too many values")
            return list(self.sequence([(array[1], parts)] * length, position if array[2] else position + WORD))
        if kind.startswith("("):
            values = self.sequence([(part.type, part.parts) for part in parts], position)
            return {
                part.name or str(index): value for index, (part, value) in enumerate(zip(parts, values, strict=True))
            }
        if kind in ("bytes", "string"):
            content = self._slice(position + WORD, self._number(position))
            return one_line(content if kind == "string" else "0x" + content.hex(), max_length=_MAX_TEXT_LENGTH)
        return _word(kind, self._slice(position, WORD))

    def _number(self, position: int) -> int:
        return int.from_bytes(self._slice(position, WORD), "big")

    def _slice(self, position: int, length: int) -> bytes:
        if position + length > len(self._data):
            raise ValueError("the data is too short")
        return self._data[position : position + length]


def _word(kind: str, word: bytes) -> str:
    if kind == "address":
        return checksum_address(word[12:].hex())
    if kind == "bool":
        return "true" if any(word) else "false"
    if kind.startswith("bytes"):
        return "0x" + word[: int(kind.removeprefix("bytes"))].hex()
    if kind == "function":
        return "0x" + word[:24].hex()
    return str(int.from_bytes(word, "big", signed=kind.startswith("int")))


def _is_dynamic(kind: str, parts: tuple[Parameter, ...]) -> bool:
    if array := _ARRAY.fullmatch(kind):
        return not array[2] or _is_dynamic(array[1], parts)
    return kind in ("bytes", "string") or any(_is_dynamic(part.type, part.parts) for part in parts)


def _size(kind: str, parts: tuple[Parameter, ...]) -> int:
    """Encoded size of a static value in bytes."""
    if array := _ARRAY.fullmatch(kind):
        return int(array[2]) * _size(array[1], parts)
    return sum(_size(part.type, part.parts) for part in parts) if kind.startswith("(") else WORD
