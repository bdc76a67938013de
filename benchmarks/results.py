"""Writes the output of benchmarks into README.md. Pure.

The output of `NAME.py` stands between the comments `<!-- NAME -->` and `<!-- end -->`. The block `machine` names the
machine and the commit.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

EARLIER = "These figures are from an earlier commit."

_BLOCK = re.compile(r"^<!-- (?P<name>\w+) -->\n(?P<text>.*?)^<!-- end -->$", re.MULTILINE | re.DOTALL)


def blocks(page: str) -> dict[str, str]:
    """Returns the text of each block of the page, by name."""
    return {match["name"]: match["text"].strip() for match in _BLOCK.finditer(page)}


def with_results(page: str, machine: str, outputs: Mapping[str, str]) -> str:
    """Returns the page with new outputs. If the machine or commit has changed, marks all other tables as earlier."""
    is_same_run = blocks(page)["machine"] == machine

    def replaced(match: re.Match[str]) -> str:
        name = match["name"]
        text = {**outputs, "machine": machine}.get(name, match["text"]).strip()
        if name not in {*outputs, "machine"} and not is_same_run and "|" in text and not text.endswith(EARLIER):
            text += f"\n\n{EARLIER}"
        return f"<!-- {name} -->\n\n{text}\n\n<!-- end -->"

    return _BLOCK.sub(replaced, page)
