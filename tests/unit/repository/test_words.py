"""Each word that users read has one meaning, and is the usual word of the field."""

from __future__ import annotations

import re

import pytest

from support.messages import PACKAGE, messages
from support.paths import ROOT

RETIRED = {
    r"duty|duties": "health check",
    r"mend(s|ed|ing)?": "fix",
    r"(is|are|was|were|stays?|not) green": "healthy",
    r"held|hold(s|ing)? (\w+ ){1,2}groups?": "paused, or to pause",
    r"same holds|holds? for": "applies to",
    r"node('s)? records?": "node file",
    r"records? of \w+ last (vote|signature)|signing records?": "last vote",
}
"""The words to avoid, and what to write in their place."""

_ANY = rf"(?i)\b(?:{'|'.join(RETIRED)})\b"
_NAMES = re.compile(r"`[^`\n]*`|\]\([^)]*\)")
"""Names in JSON, flags, codes and files stay as they are."""


def faults_in(text: str) -> list[str]:
    prose = " ".join(_NAMES.sub("…", text).split())
    return [
        f"{found[0]!r}: write {better!r}"
        for words, better in RETIRED.items()
        for found in re.finditer(rf"(?i)\b(?:{words})\b", prose)
    ]


def test_messages_have_no_retired_words():
    sentences = [(path, text) for path, text in messages(_ANY) if " " in text]
    assert [f"{path.relative_to(ROOT)}: {fault}" for path, text in sentences for fault in faults_in(text)] == []


def test_help_alerts_and_pages_have_no_retired_words():
    """The reference pages have all help texts and problems."""
    patterns = ("*.md", "*/README.md", "docs/**/*.md", "charts/**/*.md", "charts/**/*.yaml", "charts/**/*.t*")
    paths = [path for pattern in patterns for path in ROOT.glob(pattern)]
    texts = {path: path.read_text(encoding="utf-8") for path in paths}
    for script in (PACKAGE / "dashboard/page").glob("*.js"):
        texts[script] = " | ".join(
            text for text in re.findall(r'"([^"\n]*)"', script.read_text("utf-8")) if " " in text
        )
    assert [f"{path.relative_to(ROOT)}: {fault}" for path, text in texts.items() for fault in faults_in(text)] == []


@pytest.mark.parametrize(
    ("text", "is_retired"),
    [
        ("the group is held", True),
        ("it holds\nthat group", True),
        ("not a valid node record", True),
        ("the state is `held`", False),
        ("contract 0x8a holds 42 on all 5 nodes", False),
        ("we recommend a backup", False),
    ],
)
def test_retired_words_are_found(text, is_retired):
    assert bool(faults_in(text)) == is_retired
