"""The files of the dashboard's page: complete, small, and with unmodified third-party code."""

from __future__ import annotations

import hashlib
import re
from pathlib import Path

from quorumkit import dashboard
from quorumkit.dashboard.server import page_files

PAGE = Path(str(dashboard.__file__)).parent / "page"

UPLOT = {
    "uPlot.iife.min.js": "19c8d4c6ad88929a79f4ae49d6f7161566dfd0ba3d15cc495e974f787eb78f1f",
    "uPlot.min.css": "df630c6a8d6f8eeaff264b50f73ce5b114f646ffd9a0bb74f049b0a00135fa04",
}
"""SHA-256 of the files in `dist/` of uplot 1.6.32 on npm, whose own digest there is
sha512-KIMVnG68zvu5XXUbC4LQEPnhwOxBuLyW1AHtpm6IKTXImkbLgkMy+jabjLgSLMasNuGGzQm/ep3tOkyTxpiQIw==."""


def test_uplot_is_unmodified() -> None:
    found = {name: hashlib.sha256((PAGE / "uplot" / name).read_bytes()).hexdigest() for name in UPLOT}
    assert found == UPLOT
    assert "MIT License" in (PAGE / "uplot/LICENSE").read_text(encoding="utf-8")


def test_page_is_small() -> None:
    assert sum(len(file.content) for file in page_files().values()) < 300_000


def test_all_referenced_files_exist() -> None:
    """The page refers to no other host."""
    files = page_files()
    for path, file in files.items():
        text = file.content.decode()
        if "uplot" in path:
            continue
        named = re.findall(r'(?:src|href)="(/[^"#]+)"|from "\.(/[^"]+)"', text)
        assert {one or other for one, other in named} <= set(files), path
        assert not re.search(r"https?://(?!www\.w3\.org/2000/svg)", text.replace("/^http:\\/\\//", "")), path


def test_page_builds_no_commands() -> None:
    """They come from the server, which adds the network's directory."""
    assert [path for path, file in page_files().items() if re.search(rb"quorumkit [a-z$]", file.content)] == []


def test_page_never_turns_text_into_markup() -> None:
    for path, file in page_files().items():
        if path.endswith(".js"):
            assert not re.search(
                rb"innerHTML|outerHTML|insertAdjacentHTML|document\.write|\beval\b|new Function", file.content
            )
