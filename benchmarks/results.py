"""Writes the output of benchmarks into README.md. Pure.

The output of `NAME.py` stands between the comments `<!-- NAME -->` and `<!-- end -->`. Its last line names the
command, the machine and the commit, so that a run of one benchmark leaves the other blocks true.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence

_BLOCK = re.compile(r"^<!-- (?P<name>\w+) -->\n(?P<text>.*?)^<!-- end -->$", re.MULTILINE | re.DOTALL)


def blocks(page: str) -> dict[str, str]:
    """Returns the text of each block of the page, by name."""
    return {match["name"]: match["text"].strip() for match in _BLOCK.finditer(page)}


def with_result(page: str, name: str, options: Sequence[str], machine: str, output: str) -> str:
    """Returns the page with the whole block of one benchmark replaced."""
    command = shlex.join([f"{name}.py", *options])
    block = f"<!-- {name} -->\n\n{output.strip()}\n\n`{command}`. {machine}\n\n<!-- end -->"
    return _BLOCK.sub(lambda match: block if match["name"] == name else match[0], page)
