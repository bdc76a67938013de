"""Every relative link and anchor in the documentation exists."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from support.paths import ROOT

PAGES = [
    page
    for pattern in ("*.md", "benchmarks/*.md", "charts/**/*.md", "docs/**/*.md", "tests/**/*.md")
    for page in sorted(ROOT.glob(pattern))
]
LINK = re.compile(r"\]\((?!\w+:)(?P<path>[^)#\s]*)(?:#(?P<anchor>[^)\s]+))?\)")
SOURCES = {".go", ".in", ".js", ".json", ".py", ".tpl", ".txt", ".yaml"}
MENTION = re.compile(r"\b(?P<path>docs/[\w/.-]+\.(?:md|yaml|json|txt|png|svg))\b")


def without_code(text: str) -> str:
    return re.sub(r"^ *```.*?^ *```", "", text, flags=re.MULTILINE | re.DOTALL)


def anchors(page: Path) -> set[str]:
    """Anchors of a page's headings, as GitHub makes them."""
    found: set[str] = set()
    for heading in re.findall(r"^#+ (.+)$", without_code(page.read_text(encoding="utf-8")), re.MULTILINE):
        text = re.sub(r"\[([^]]*)\]\([^)]*\)", r"\1", heading).lower()
        anchor = re.sub(r"[^\w\- ]", "", text).replace(" ", "-")
        number = sum(1 for each in found if re.fullmatch(rf"{re.escape(anchor)}(-\d+)?", each))
        found.add(f"{anchor}-{number}" if number else anchor)
    return found


def broken_links(page: Path) -> list[str]:
    broken = []
    for link in LINK.finditer(without_code(page.read_text(encoding="utf-8"))):
        target = (page.parent / link["path"]).resolve() if link["path"] else page
        if not target.exists() or (link["anchor"] and target.suffix == ".md" and link["anchor"] not in anchors(target)):
            broken.append(link[0])
    return broken


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_links_of_a_page_exist(page: Path) -> None:
    assert broken_links(page) == []


def test_index_lists_every_page() -> None:
    """The index is also the site's sidebar, so no reader would find a page that it lacks."""
    index = ROOT / "docs/README.md"
    listed = {(index.parent / link["path"]).resolve() for link in LINK.finditer(index.read_text(encoding="utf-8"))}
    assert set(ROOT.glob("docs/*/*.md")) - listed == set()


def test_broken_links_are_found(tmp_path: Path) -> None:
    (tmp_path / "other.md").write_text("# A `first` page\n```\n# No heading\n```\n")
    page = tmp_path / "page.md"
    page.write_text(
        "[a](other.md#a-first-page) [b](other.md#no-heading) [c](gone.md) [d](#gone) [e](https://example.org)"
    )
    assert broken_links(page) == ["](other.md#no-heading)", "](gone.md)", "](#gone)"]


def test_pages_that_other_files_name_exist() -> None:
    """Messages, docstrings, the chart and scripts name pages by their path."""
    gone = {}
    for folder in ("benchmarks", "charts", "docs", "scripts", "src", "tests"):
        for path in (ROOT / folder).rglob("*.*"):
            if path.suffix not in SOURCES or not path.is_file() or path.is_relative_to(ROOT / "tests/data"):
                continue
            for mention in MENTION.finditer(path.read_text(encoding="utf-8")):
                if not (ROOT / mention["path"]).exists():
                    gone[str(path.relative_to(ROOT))] = mention["path"]
    assert gone == {}


def test_chart_has_no_links_outside_the_chart() -> None:
    """A packaged chart has only its own folder."""
    folder = ROOT / "charts/quorumkit"
    for page in folder.rglob("*.md"):
        paths = [link["path"] for link in LINK.finditer(without_code(page.read_text(encoding="utf-8")))]
        assert [path for path in paths if path and folder not in (page.parent / path).resolve().parents] == []
