"""No file or command output is decoded with the locale's encoding."""

from __future__ import annotations

import re
from pathlib import Path

import quorumkit

BY_LOCALE = re.compile(r"\b(text|universal_newlines)=True")
"""Ruff checks this for files (PLW1514)."""


def test_every_subprocess_call_names_its_encoding() -> None:
    found = [
        f"{path.name}:{number}: {line.strip()}"
        for path in Path(quorumkit.__file__).parent.rglob("*.py")
        for number, line in enumerate(path.read_text(encoding="utf-8").split("\n"), 1)
        if BY_LOCALE.search(line)
    ]
    assert found == []
