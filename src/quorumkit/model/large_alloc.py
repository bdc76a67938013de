"""Writes and reads a large `genesis.alloc` in quorumkit.yaml quickly.

The YAML library needs 20 s to read 100,000 slots, and every command reads the spec. So each account of a large alloc is
one line of JSON, which is valid YAML too. These lines are cut out of the text, and parsed as JSON.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any

from quorumkit.model.values import load_yaml

PLACEHOLDER = "accounts-as-json"
"""Stands for the accounts while the YAML library handles the rest of the spec."""

_LARGE = 1000  # accounts and slots
_LINES = re.compile(r'^  alloc:\n((?:    "0x[0-9a-fA-F]{40}": .*\n)++)', re.MULTILINE)


def is_large(alloc: Mapping[str, Any]) -> bool:
    """Whether the accounts should be written as JSON."""
    return len(alloc) + sum(len(each.get("storage", ())) for each in alloc.values() if isinstance(each, dict)) > _LARGE


def insert_accounts(text: str, alloc: Mapping[str, Any]) -> str:
    """Replaces the placeholder in a spec's text by the accounts."""
    lines = "".join(f"    {json.dumps(address)}: {json.dumps(account)}\n" for address, account in alloc.items())
    return text.replace(f"\n  alloc: {PLACEHOLDER}\n", f"\n  alloc:\n{lines}", 1)


def cut_accounts(text: str) -> tuple[str, dict[str, Any] | None]:
    """Returns a spec's text with the placeholder, and the accounts. Returns the unchanged text and None if
    `genesis.alloc` has anything but lines of JSON, such as after an edit."""
    from ruamel.yaml.error import YAMLError

    if (found := _LINES.search(text)) is None:
        return text, None
    rest = f"{text[: found.start()]}  alloc: {PLACEHOLDER}\n{text[found.end() :]}"
    try:
        document = "{" + found[1].rstrip("\n").replace("\n", ",") + "}"
        alloc = json.loads(document, object_pairs_hook=_distinct, parse_float=int)  # YAML must read 1e21
        return (rest, alloc) if load_yaml(rest)["genesis"]["alloc"] == PLACEHOLDER else (text, None)
    except (ValueError, YAMLError, LookupError, TypeError, RecursionError):
        return text, None


def load_spec_text(text: str) -> Any:
    """Like `load_yaml`, and fast for accounts that are lines of JSON."""
    rest, alloc = cut_accounts(text)
    value = load_yaml(rest)
    if alloc is not None:
        value["genesis"]["alloc"] = alloc
    return value


def _distinct(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    fields = dict(pairs)
    if len(fields) < len(pairs):
        raise ValueError("a repeated key")
    return fields
