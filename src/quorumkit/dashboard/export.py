"""Writes events as CSV (RFC 4180) in which users' text stays text, also in a spreadsheet."""

from __future__ import annotations

import csv
import io
import json
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from quorumkit.dashboard.decoding import Decoder, topics_of
from quorumkit.dashboard.events import Event
from quorumkit.model.rules import format_time

_BOM = "\ufeff"
"""Excel reads a file as UTF-8 only if it begins with this mark."""

_FORMULA_AFTER_SEMICOLON = re.compile(r"""(;[\s"]*)(?=[=+\-@＝＋－＠])""")
"""A spreadsheet that expects semicolons between cells begins a new cell there, whatever the quotes."""


class EventTable:
    """The lines of one contract's events. Each argument has two columns, for its name and its value."""

    def __init__(self, decoder: Decoder, address: str) -> None:
        self._decoder = decoder
        self._width = 2 * decoder.most_arguments(address)

    def head(self) -> bytes:
        """Returns the start of the file, with the names of the columns."""
        arguments = [f"{part}_{number + 1}" for number in range(self._width // 2) for part in ("name", "value")]
        columns = ["block", "time", "transaction", "contract", "event", *arguments, "topics", "data"]
        return _BOM.encode() + _lines([columns])

    def lines(self, events: Sequence[Event]) -> bytes:
        """Returns a line for each event."""
        return _lines(map(self._cells, events))

    def _cells(self, event: Event) -> list[str]:
        log = event.log
        decoded = self._decoder.event(log) or {"name": "", "arguments": []}
        arguments = [cell for each in decoded["arguments"] for cell in (as_text(each["name"]), _value(each))]
        return [
            str(event.position.block),
            format_time(int(log["blockTimestamp"], 16)),
            _hex(log["transactionHash"]),
            _hex(log["address"]),
            as_text(decoded["name"]),
            *arguments,
            *[""] * (self._width - len(arguments)),
            " ".join(map(_hex, topics_of(log))),
            _hex(log["data"]),
        ]


def as_text(text: str) -> str:
    """Marks a text of one line with an apostrophe if a spreadsheet could take it for a formula, a number or a date."""
    return _without_formulas(text if not text or text[0].isalpha() or text[0] == "_" else f"'{text}")


def _without_formulas(text: str) -> str:
    return _FORMULA_AFTER_SEMICOLON.sub(r"\1'", text)


def _value(argument: Mapping[str, Any]) -> str:
    value = argument["value"]
    if not isinstance(value, str):
        return _without_formulas(json.dumps(value, ensure_ascii=False))
    return as_text(value) if argument["type"] == "string" else value


def _hex(text: str) -> str:
    """Raises:
    ValueError: a node has sent something else than hexadecimal digits.
    """
    return "0x" + bytes.fromhex(text.removeprefix("0x")).hex()


def _lines(rows: Iterable[Sequence[str]]) -> bytes:
    text = io.StringIO()
    csv.writer(text).writerows(rows)
    return text.getvalue().encode()
