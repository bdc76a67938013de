"""Finds and converts the times that contracts stored on a raft network.

Raft gives contracts their time in nanoseconds, and `bft` in seconds. So a stored time would never come. But an amount
of 1.7 ether looks just like such a time: this module only lists candidates, and converts what the operators name.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from itertools import groupby, islice
from operator import attrgetter
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple, cast

import orjson

from quorumkit.errors import UsageError
from quorumkit.ethereum.hashing import TrieRoot, encode_account, rlp_encode
from quorumkit.migration.bytecode import CALLCODE, DELEGATECALL, TIMESTAMP
from quorumkit.migration.contracts import Contract, Origin, first_row, is_predeploy, origin_of
from quorumkit.migration.report import Finding
from quorumkit.operations.exports.state import MAX_LISTED, read_header, read_rows
from quorumkit.util.files import new_file

NANOSECONDS = 10**9
ALL = "all"
"""Stands for all slots of a contract whose whole value looks like a time."""

_TIMES = range(1_451_606_400 * NANOSECONDS, 4_102_444_800 * NANOSECONDS)  # 2016 to 2100
_PACKED_TIMES = range(_TIMES.start, 2_208_988_800 * NANOSECONDS)  # to 2040, as more bytes match by chance
_OFFSETS = (0, 8, 16, 20, 24)
"""Bytes at which Solidity usually packs a `uint64`: after other such numbers, or after an address."""
_ADDRESSES = range(2**144, 2**160)
_FIELD = 2**64 - 1
_SHOWN = 4


class Place(NamedTuple):
    """A storage slot, or eight bytes of it."""

    slot: int
    offset: int | None = None
    """Bytes from the low end, as in Solidity's storage layout; None for the whole slot."""

    def __str__(self) -> str:
        return hex(self.slot) + ("" if self.offset is None else f"@{self.offset}")

    @classmethod
    def parse(cls, text: str) -> Place:
        """Parses `SLOT` or `SLOT@OFFSET`. Raises UsageError."""
        slot, is_packed, offset = text.strip().lower().partition("@")
        try:
            place = cls(int(slot, 16 if slot.startswith("0x") else 10), int(offset) if is_packed else None)
        except ValueError:
            place = cls(-1)
        if not 0 <= place.slot < 2**256 or not 0 <= (place.offset or 0) <= 24:
            raise UsageError(f"--convert-times: {text} is no slot", hint=f"write 0x3, 0x3@8 for packed bytes, or {ALL}")
        return place

    def read(self, word: int) -> int:
        return word if self.offset is None else word >> 8 * self.offset & _FIELD

    def in_seconds(self, word: int) -> int:
        """Returns the slot's value with this part converted."""
        time = self.read(word)
        return word - (time - time // NANOSECONDS << 8 * (self.offset or 0))


@dataclass(frozen=True)
class TimeChoices:
    """The operators' decisions. Addresses are in lower case."""

    convert: Mapping[str, Collection[str]] = field(default_factory=dict)
    """Texts of places, or `ALL`, by address."""
    keep: Collection[str] = field(default_factory=list)

    @property
    def decided(self) -> set[str]:
        return {*self.convert, *self.keep}

    def check(self, origin: Origin, addresses: Collection[str]) -> None:
        """Refuses choices that would have no effect."""
        if self.decided and not origin.nanoseconds:
            raise UsageError("--convert-times and --keep-times: only for raft, whose times are in nanoseconds")
        if unknown := self.decided - {*addresses}:
            raise UsageError(f"{min(unknown)} is not a contract of this state", hint="the notes name the contracts")
        if both := {*self.convert} & {*self.keep}:
            raise UsageError(f"the times of {min(both)} cannot both be converted and kept")


def time_findings(contracts: Iterable[Contract], choices: TimeChoices) -> list[Finding]:
    """Returns a finding for each contract that reads the time. Those with `slots` need a decision."""
    findings = []
    for contract in (each for each in contracts if not is_predeploy(each.address)):
        opcodes = contract.opcodes()
        reads = TIMESTAMP in opcodes
        # A proxy stores what the code of another contract reads.
        is_open = contract.address not in choices.decided and (reads or opcodes & {DELEGATECALL, CALLCODE})
        found = dict(islice(_candidates(contract), MAX_LISTED)) if is_open else {}
        if found:
            shown = [f"{place} ({_date(time)})" for place, time in islice(found.items(), _SHOWN)]
            more = f" and {len(found) - _SHOWN} more" if len(found) > _SHOWN else ""
            message = f"may have times in nanoseconds in the slots {', '.join(shown)}{more}"
            findings.append(Finding(contract.address, "time", message, tuple(map(str, found))))
        elif reads:
            message = "reads the time, which is in seconds now: check the durations in its code and storage"
            findings.append(Finding(contract.address, "time", message))
    return findings


def undecided_words(count: int) -> str:
    """Says how to decide on the contracts that may have times in nanoseconds."""
    return (
        f"{count} contract(s) may have times in nanoseconds: run again with --convert-times ADDRESS=SLOT,SLOT "
        f"(or ADDRESS={ALL}) or --keep-times ADDRESS for each"
    )


def _candidates(contract: Contract) -> Iterator[tuple[Place, int]]:
    for key, word in contract.storage():
        slot = int(key or "0", 16)
        if word in _TIMES:
            yield Place(slot), word
        elif word > _FIELD and word.to_bytes(32).count(0) >= 4:  # a hash has hardly any zeros
            places = [place for offset in _OFFSETS if (place := Place(slot, offset)).read(word) in _PACKED_TIMES]
            if len(places) > 1 or word not in _ADDRESSES:  # one address in twelve has bytes that look like a time
                yield from ((place, place.read(word)) for place in places)


def _date(time: int) -> str:
    return f"{datetime.fromtimestamp(time // NANOSECONDS, UTC):%Y-%m-%d %H:%M}"


def convert_file(export: Path, choices: TimeChoices, *, origin: Origin | None = None) -> None:
    """Replaces a temporary export by the result of `write_converted`."""
    converted = export.with_name(f"{export.name}.converted")
    with new_file(converted) as file:
        write_converted(export, file, choices, origin=origin)
    converted.replace(export)


def write_converted(export: Path, to: BinaryIO, choices: TimeChoices, *, origin: Origin | None = None) -> None:
    """Checks an export and writes it again, with the chosen times in seconds and with the roots that follow from that.
    `origin` replaces the export's.

    Raises:
        UsageError: a chosen place has no time in nanoseconds.
        CorruptFileError, NewerFormatError: the export is damaged.
    """
    header, trie = read_header(export), TrieRoot()
    origin = origin or origin_of(export)
    to.write(first_row(header, origin))
    for digest, rows in groupby(read_rows(export), attrgetter("account")):
        lines = (row.fields for row in rows)
        account, slots = dict(next(lines)), cast("Iterable[Mapping[str, Any]]", lines)
        if (places := choices.convert.get(account.get("address", "").lower())) is not None and "code" in account:
            slots = _convert(account, slots, places)
        to.write(orjson.dumps(account) + b"\n")
        to.writelines(orjson.dumps(slot) + b"\n" for slot in slots)
        trie.add(bytes.fromhex(digest[2:]), encode_account(account))
    to.seek(0)
    to.write(first_row(replace(header, state_root=f"0x{trie.root().hex()}"), origin))  # of the same length


def _convert(
    account: dict[str, Any], rows: Iterable[Mapping[str, Any]], chosen: Collection[str]
) -> list[Mapping[str, Any]]:
    """Returns a contract's converted slots, and sets its storage root."""
    slots = {int(row["key"], 16): dict(row) for row in rows}
    places = {Place.parse(text) for text in chosen if text != ALL}
    if ALL in chosen:
        places |= {Place(number) for number, slot in slots.items() if int(slot["value"], 16) in _TIMES}
    if not places:
        raise UsageError(f"{account['address']}: no whole slot looks like a time", hint="name the slots")
    for place in places:
        word = int(slots[place.slot]["value"], 16) if place.slot in slots else 0
        if not NANOSECONDS <= place.read(word) <= _FIELD:
            raise UsageError(f"{account['address']}: slot {place} has {place.read(word)}, which is no time or duration")
        slots[place.slot]["value"] = hex(place.in_seconds(word))
    storage = TrieRoot()
    for slot in slots.values():
        storage.add(bytes.fromhex(slot["slot"][2:]), rlp_encode(int(slot["value"], 16)))
    account["storage_root"] = f"0x{storage.root().hex()}"
    return [*slots.values()]
